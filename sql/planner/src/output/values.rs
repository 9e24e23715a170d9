//! Writes single values as JSON or as CSV cells.
//!
//! The `csv` crate is not used, because it cannot quote the empty string and leave NULL unquoted.

use std::fmt;
use std::io::Write;

use datafusion::arrow::array::{Array, AsArray, StringViewArray};
use datafusion::arrow::buffer::NullBuffer;
use datafusion::arrow::datatypes::{
    DataType, Fields, Float32Type, Float64Type, Int64Type, IntervalMonthDayNano, IntervalMonthDayNanoType,
};
use datafusion::arrow::error::ArrowError;
use datafusion::arrow::util::display::{ArrayFormatter, FormatOptions};
use serde::Serialize;
use tricord_correlation::tags::is_formula;

const NANOS_PER_SECOND: u64 = 1_000_000_000;

/// Writes the values of a column that has an output type of the text formats.
pub(super) struct ColumnWriter<'a> {
    nulls: Option<NullBuffer>,
    values: ColumnValues<'a>,
}

enum ColumnValues<'a> {
    Text(&'a StringViewArray),
    Int64(&'a [i64]),
    Float32(&'a [f32]),
    Float64(&'a [f64]),
    Interval(&'a [IntervalMonthDayNano]),
    /// Booleans and other numbers, whose text is valid JSON.
    Literal(ArrayFormatter<'a>),
    /// Dates, times and hexadecimal bytes, whose text needs no escaping.
    Formatted(ArrayFormatter<'a>),
    /// The offsets and items of lists. A map is a list of entries.
    List(&'a [i32], Box<ColumnWriter<'a>>),
    Struct(&'a Fields, Vec<ColumnWriter<'a>>),
}

impl<'a> ColumnWriter<'a> {
    pub(super) fn new(array: &'a dyn Array) -> Result<Self, ArrowError> {
        let values = match array.data_type() {
            DataType::Utf8View => ColumnValues::Text(array.as_string_view()),
            DataType::Int64 => ColumnValues::Int64(array.as_primitive::<Int64Type>().values()),
            DataType::Float32 => ColumnValues::Float32(array.as_primitive::<Float32Type>().values()),
            DataType::Float64 => ColumnValues::Float64(array.as_primitive::<Float64Type>().values()),
            DataType::Interval(_) => {
                ColumnValues::Interval(array.as_primitive::<IntervalMonthDayNanoType>().values())
            }
            DataType::List(_) => {
                let list = array.as_list::<i32>();
                ColumnValues::List(list.value_offsets(), Box::new(Self::new(list.values().as_ref())?))
            }
            DataType::Map(..) => {
                let map = array.as_map();
                ColumnValues::List(map.value_offsets(), Box::new(Self::new(map.entries())?))
            }
            DataType::Struct(fields) => {
                let columns = array.as_struct().columns().iter().map(|column| Self::new(column.as_ref()));
                ColumnValues::Struct(fields, columns.collect::<Result<_, _>>()?)
            }
            other => {
                let formatter = ArrayFormatter::try_new(array, &FormatOptions::new())?;
                if other.is_numeric() || *other == DataType::Boolean {
                    ColumnValues::Literal(formatter)
                } else {
                    ColumnValues::Formatted(formatter)
                }
            }
        };
        Ok(Self { nulls: array.logical_nulls(), values })
    }

    fn is_null(&self, row: usize) -> bool {
        self.nulls.as_ref().is_some_and(|nulls| nulls.is_null(row))
    }

    pub(super) fn write_json(&self, out: &mut Vec<u8>, row: usize) -> Result<(), ArrowError> {
        if self.is_null(row) {
            out.extend_from_slice(b"null");
            return Ok(());
        }
        self.write_value(out, row, b"\"")
    }

    /// Writes a cell. NULL is an empty cell, and lists and structs are JSON text.
    pub(super) fn write_csv(
        &self,
        out: &mut Vec<u8>,
        row: usize,
        escape_formulas: bool,
    ) -> Result<(), ArrowError> {
        match &self.values {
            _ if self.is_null(row) => {}
            ColumnValues::Text(text) => write_csv_text(out, text.value(row), escape_formulas),
            ColumnValues::List(..) | ColumnValues::Struct(..) => {
                let mut json = Vec::new();
                self.write_json(&mut json, row)?;
                write_csv_text(out, &String::from_utf8_lossy(&json), escape_formulas);
            }
            _ => self.write_value(out, row, b"")?,
        }
        Ok(())
    }

    /// Writes a value as JSON, except that `quote` surrounds the strings that need no escaping.
    fn write_value(&self, out: &mut Vec<u8>, row: usize, quote: &[u8]) -> Result<(), ArrowError> {
        match &self.values {
            ColumnValues::Text(text) => write_json_scalar(out, text.value(row)),
            ColumnValues::Int64(values) => write_json_scalar(out, values[row]),
            ColumnValues::Float32(values) => write_float(out, values[row], quote),
            ColumnValues::Float64(values) => write_float(out, values[row], quote),
            ColumnValues::Literal(formatter) => formatter.value(row).write(&mut TextSink(out))?,
            ColumnValues::Formatted(formatter) => {
                out.extend_from_slice(quote);
                formatter.value(row).write(&mut TextSink(out))?;
                out.extend_from_slice(quote);
            }
            ColumnValues::Interval(values) => {
                out.extend_from_slice(quote);
                write_interval(out, values[row])?;
                out.extend_from_slice(quote);
            }
            ColumnValues::List(offsets, items) => {
                out.push(b'[');
                for (index, item) in (offsets[row] as usize..offsets[row + 1] as usize).enumerate() {
                    write_separator(out, index);
                    items.write_json(out, item)?;
                }
                out.push(b']');
            }
            ColumnValues::Struct(fields, columns) => write_json_object(out, fields, columns, row)?,
        }
        Ok(())
    }
}

/// Lets a formatter append to a byte buffer.
struct TextSink<'a>(&'a mut Vec<u8>);

impl fmt::Write for TextSink<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.0.extend_from_slice(text.as_bytes());
        Ok(())
    }
}

/// Writes the comma before the item at `index`.
pub(super) fn write_separator(out: &mut Vec<u8>, index: usize) {
    if index > 0 {
        out.push(b',');
    }
}

pub(super) fn write_json_object(
    out: &mut Vec<u8>,
    fields: &Fields,
    columns: &[ColumnWriter<'_>],
    row: usize,
) -> Result<(), ArrowError> {
    out.push(b'{');
    for (index, (field, column)) in fields.iter().zip(columns).enumerate() {
        write_separator(out, index);
        write_json_scalar(out, field.name());
        out.push(b':');
        column.write_json(out, row)?;
    }
    out.push(b'}');
    Ok(())
}

fn write_json_scalar(out: &mut Vec<u8>, value: impl Serialize) {
    // Writing a string or a number to a vector cannot fail.
    let _ = serde_json::to_writer(out, &value);
}

fn write_float(out: &mut Vec<u8>, value: impl Serialize + Into<f64> + Copy, quote: &[u8]) {
    let number: f64 = value.into();
    let name: &[u8] = match number {
        _ if number.is_finite() => return write_json_scalar(out, value),
        _ if number.is_nan() => b"NaN",
        _ if number > 0.0 => b"+Inf",
        _ => b"-Inf",
    };
    out.extend_from_slice(&[quote, name, quote].concat());
}

/// Writes an ISO 8601 duration such as `P1M2DT3.5S`. As in PostgreSQL, each component has its own sign.
fn write_interval(out: &mut Vec<u8>, interval: IntervalMonthDayNano) -> std::io::Result<()> {
    let IntervalMonthDayNano { months, days, nanoseconds } = interval;
    out.push(b'P');
    for (count, unit) in [(months, 'M'), (days, 'D')] {
        if count != 0 {
            write!(out, "{count}{unit}")?;
        }
    }
    if nanoseconds != 0 || (months, days) == (0, 0) {
        let (sign, nanos) = (if nanoseconds < 0 { "-" } else { "" }, nanoseconds.unsigned_abs());
        let seconds = format!("{}.{:09}", nanos / NANOS_PER_SECOND, nanos % NANOS_PER_SECOND);
        write!(out, "T{sign}{}S", seconds.trim_end_matches('0').trim_end_matches('.'))?;
    }
    Ok(())
}

pub(super) fn write_csv_text(out: &mut Vec<u8>, text: &str, escape_formulas: bool) {
    // Spreadsheets may trim whitespace before they look for a formula, and may split at semicolons and tabs.
    let needs_escape = escape_formulas && (text.starts_with(['\t', '\r']) || is_formula(text.trim_start()));
    let is_special = |byte: u8| matches!(byte, b',' | b'"' | b'\n' | b'\r' | b';' | b'\t');
    if !needs_escape && !text.is_empty() && !text.bytes().any(is_special) {
        out.extend_from_slice(text.as_bytes());
        return;
    }
    out.push(b'"');
    if needs_escape {
        out.push(b'\'');
    }
    for part in text.split_inclusive('"') {
        out.extend_from_slice(part.as_bytes());
        if part.ends_with('"') {
            out.push(b'"');
        }
    }
    out.push(b'"');
}
