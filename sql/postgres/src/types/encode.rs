//! Encodes Arrow columns in PostgreSQL's text and binary formats.

use std::fmt::Write;
use std::sync::Arc;

use bytes::{BufMut, BytesMut};
use jiff::tz::TimeZone;
use tricord_sql::postgres::number::{float_text, real_text};
use tricord_sql::postgres::time::{format_interval, format_time, format_timestamp, justify_hours};
use tricord_sql_planner::datafusion::arrow::array::{Array, ArrayRef, AsArray, ListArray, StringViewArray};
use tricord_sql_planner::datafusion::arrow::compute::{CastOptions, cast_with_options};
use tricord_sql_planner::datafusion::arrow::datatypes::{
    DataType, Date32Type, Float32Type, Float64Type, Int16Type, Int32Type, Int64Type, IntervalMonthDayNano,
    IntervalMonthDayNanoType, Time64MicrosecondType, TimeUnit, TimestampMicrosecondType, UInt32Type,
};
use tricord_sql_planner::datafusion::arrow::error::ArrowError;
use tricord_sql_planner::datafusion::arrow::temporal_conversions::{
    date32_to_datetime, timestamp_us_to_datetime,
};
use tricord_sql_planner::datafusion::arrow::util::display::{ArrayFormatter, FormatOptions};

use super::{BaseType, EPOCH_OFFSET_DAYS, EPOCH_OFFSET_US, PgType, numeric};
use crate::error::{Error, Result, sqlstate};

/// Encodes the values of one column of a batch. The private methods return `None` for a value that
/// PostgreSQL's format cannot represent.
pub(crate) struct ColumnEncoder {
    base: BaseType,
    is_binary: bool,
    /// The time zone of `timestamptz` values in text format.
    zone: TimeZone,
    /// The values or array elements, in the Arrow type that [`convert`] returns for `base`.
    values: ArrayRef,
    /// For a column of arrays, the ranges of `values` that form them.
    lists: Option<ListArray>,
}

impl ColumnEncoder {
    pub(crate) fn new(array: &ArrayRef, pg_type: PgType, is_binary: bool, zone: TimeZone) -> Result<Self> {
        let PgType { base, is_array } = pg_type;
        if !is_array {
            return Ok(Self { base, is_binary, zone, values: convert(array, base)?, lists: None });
        }
        let list_type = match array.data_type() {
            DataType::List(element) | DataType::LargeList(element) | DataType::FixedSizeList(element, _) => {
                DataType::List(Arc::clone(element))
            }
            _ => DataType::new_list(base.to_arrow(TimeUnit::Microsecond), true),
        };
        let lists = cast(array, &list_type)?.as_list::<i32>().clone();
        Ok(Self { base, is_binary, zone, values: convert(lists.values(), base)?, lists: Some(lists) })
    }

    /// Writes the length and the value of a row's field.
    pub(crate) fn write_field(&self, row: usize, out: &mut BytesMut) -> Result<()> {
        let written = match &self.lists {
            None => self.write_element(row, out),
            Some(lists) => {
                write_with_length(lists.is_null(row), out, |out| self.write_array(lists, row, out))
            }
        };
        written.ok_or_else(|| {
            Error::new(
                sqlstate::DATA_EXCEPTION,
                format!("a value is out of range for type {}", self.base.info().name),
            )
        })
    }

    fn write_element(&self, index: usize, out: &mut BytesMut) -> Option<()> {
        write_with_length(self.values.is_null(index), out, |out| {
            if self.is_binary { self.write_binary(index, out) } else { self.write_text(index, out) }
        })
    }

    fn write_array(&self, lists: &ListArray, row: usize, out: &mut BytesMut) -> Option<()> {
        let (start, end) = (lists.value_offsets()[row] as usize, lists.value_offsets()[row + 1] as usize);
        if self.is_binary {
            // The dimension count, the NULL flag and the element type, then each dimension's size and first index.
            out.put_i32(i32::from(end > start));
            out.put_i32(i32::from((start..end).any(|index| self.values.is_null(index))));
            out.put_u32(self.base.info().oid);
            if end > start {
                out.put_i32((end - start) as i32);
                out.put_i32(1);
            }
            return (start..end).try_for_each(|index| self.write_element(index, out));
        }
        let mut element = BytesMut::new();
        out.put_u8(b'{');
        for index in start..end {
            if index > start {
                out.put_u8(b',');
            }
            if self.values.is_null(index) {
                out.put_slice(b"NULL");
            } else {
                element.clear();
                self.write_text(index, &mut element)?;
                write_array_element(&element, out);
            }
        }
        out.put_u8(b'}');
        Some(())
    }

    fn write_text(&self, index: usize, out: &mut BytesMut) -> Option<()> {
        let values = &self.values;
        let written = match self.base {
            BaseType::Bool => out.write_str(if values.as_boolean().value(index) { "t" } else { "f" }),
            BaseType::Bytea => write!(out, "\\x{}", hex::encode(values.as_binary::<i32>().value(index))),
            BaseType::Int2 => write!(out, "{}", values.as_primitive::<Int16Type>().value(index)),
            BaseType::Int4 => write!(out, "{}", values.as_primitive::<Int32Type>().value(index)),
            BaseType::Int8 => {
                out.write_str(itoa::Buffer::new().format(values.as_primitive::<Int64Type>().value(index)))
            }
            BaseType::Oid => write!(out, "{}", values.as_primitive::<UInt32Type>().value(index)),
            BaseType::Float4 => out.write_str(&real_text(values.as_primitive::<Float32Type>().value(index))),
            BaseType::Float8 => out.write_str(&float_text(values.as_primitive::<Float64Type>().value(index))),
            // PostgreSQL's text cannot contain NUL, and libpq would truncate the value there.
            BaseType::Numeric | BaseType::Text => match values.as_string_view().value(index) {
                text if text.contains('\0') => out.write_str(&text.replace('\0', "\u{fffd}")),
                text => out.write_str(text),
            },
            BaseType::Date => {
                write!(
                    out,
                    "{}",
                    date32_to_datetime(values.as_primitive::<Date32Type>().value(index))?.date()
                )
            }
            BaseType::Time => {
                let time_us = values.as_primitive::<Time64MicrosecondType>().value(index);
                out.write_str(&format_time(time_us.checked_mul(1_000)?))
            }
            BaseType::Timestamp | BaseType::TimestampTz => {
                let time_us = values.as_primitive::<TimestampMicrosecondType>().value(index);
                let zone = (self.base == BaseType::TimestampTz).then_some(&self.zone);
                match time_us.checked_mul(1_000) {
                    Some(time_ns) => out.write_str(&format_timestamp(time_ns, zone).ok()?),
                    None => {
                        write!(out, "{}{}", timestamp_us_to_datetime(time_us)?, zone.map_or("", |_| "+00"))
                    }
                }
            }
            BaseType::Interval => {
                let interval = values.as_primitive::<IntervalMonthDayNanoType>().value(index);
                let nanoseconds = interval.nanoseconds / 1_000 * 1_000;
                out.write_str(&format_interval(IntervalMonthDayNano { nanoseconds, ..interval }))
            }
        };
        written.ok()
    }

    fn write_binary(&self, index: usize, out: &mut BytesMut) -> Option<()> {
        let values = &self.values;
        match self.base {
            BaseType::Bool => out.put_u8(u8::from(values.as_boolean().value(index))),
            BaseType::Bytea => out.put_slice(values.as_binary::<i32>().value(index)),
            BaseType::Int2 => out.put_i16(values.as_primitive::<Int16Type>().value(index)),
            BaseType::Int4 => out.put_i32(values.as_primitive::<Int32Type>().value(index)),
            BaseType::Int8 => out.put_i64(values.as_primitive::<Int64Type>().value(index)),
            BaseType::Oid => out.put_u32(values.as_primitive::<UInt32Type>().value(index)),
            BaseType::Float4 => out.put_f32(values.as_primitive::<Float32Type>().value(index)),
            BaseType::Float8 => out.put_f64(values.as_primitive::<Float64Type>().value(index)),
            BaseType::Numeric => numeric::encode(values.as_string_view().value(index), out)?,
            BaseType::Text => self.write_text(index, out)?,
            BaseType::Date => {
                out.put_i32(values.as_primitive::<Date32Type>().value(index).checked_sub(EPOCH_OFFSET_DAYS)?);
            }
            BaseType::Time => out.put_i64(values.as_primitive::<Time64MicrosecondType>().value(index)),
            BaseType::Timestamp | BaseType::TimestampTz => {
                let time_us = values.as_primitive::<TimestampMicrosecondType>().value(index);
                out.put_i64(time_us.checked_sub(EPOCH_OFFSET_US)?);
            }
            BaseType::Interval => {
                let interval = values.as_primitive::<IntervalMonthDayNanoType>().value(index);
                out.put_i64(interval.nanoseconds / 1_000);
                out.put_i32(interval.days);
                out.put_i32(interval.months);
            }
        }
        Some(())
    }
}

/// Casts an array, and fails instead of producing NULL for a value that does not fit.
fn cast(array: &ArrayRef, data_type: &DataType) -> Result<ArrayRef, ArrowError> {
    cast_with_options(array.as_ref(), data_type, &CastOptions { safe: false, ..CastOptions::default() })
}

/// Converts text and numeric values to `Utf8View`, and all others to the Arrow type of `base`.
fn convert(array: &ArrayRef, base: BaseType) -> Result<ArrayRef, ArrowError> {
    if matches!(array.data_type(), DataType::Duration(_)) {
        let hours = cast(array, &base.to_arrow(TimeUnit::Microsecond))?;
        if let Some(hours) = hours.as_primitive_opt::<IntervalMonthDayNanoType>() {
            return Ok(Arc::new(hours.try_unary::<_, IntervalMonthDayNanoType, _>(justify_hours)?));
        }
    }
    if !matches!(base, BaseType::Text | BaseType::Numeric) {
        return cast(array, &base.to_arrow(TimeUnit::Microsecond));
    }
    if matches!(array.data_type(), DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View) {
        return cast(array, &DataType::Utf8View);
    }
    let (nulls, options) = (array.logical_nulls(), FormatOptions::default().with_null("NULL"));
    let formatter = ArrayFormatter::try_new(array.as_ref(), &options)?;
    let texts = (0..array.len()).map(|index| {
        if nulls.as_ref().is_some_and(|nulls| nulls.is_null(index)) {
            Ok(None)
        } else {
            formatter.value(index).try_to_string().map(Some)
        }
    });
    let texts = texts.collect::<Result<StringViewArray, ArrowError>>()?;
    Ok(Arc::new(texts))
}

/// Writes a value after its length in bytes, or only the length -1 for NULL.
fn write_with_length(
    is_null: bool,
    out: &mut BytesMut,
    write: impl FnOnce(&mut BytesMut) -> Option<()>,
) -> Option<()> {
    out.put_i32(-1);
    if !is_null {
        let start = out.len();
        write(out)?;
        let length = i32::try_from(out.len() - start).ok()?;
        out[start - 4..start].copy_from_slice(&length.to_be_bytes());
    }
    Some(())
}

/// Writes an element of an array in text format, in quotes if it could be misread.
fn write_array_element(element: &[u8], out: &mut BytesMut) {
    let is_special = |byte: &u8| *byte <= b' ' || b"{},\"\\".contains(byte);
    if !element.is_empty() && !element.eq_ignore_ascii_case(b"null") && !element.iter().any(is_special) {
        return out.put_slice(element);
    }
    out.put_u8(b'"');
    for byte in element {
        if matches!(*byte, b'"' | b'\\') {
            out.put_u8(b'\\');
        }
        out.put_u8(*byte);
    }
    out.put_u8(b'"');
}
