//! The arguments and the result of a function in one row.

use std::borrow::Cow;
use std::sync::Arc;

use datafusion::arrow::array::{
    Array, ArrayRef, AsArray, BinaryArray, BooleanArray, Float64Array, Int64Array, IntervalMonthDayNanoArray,
    ListArray, StringViewArray, new_null_array,
};
use datafusion::arrow::buffer::{NullBuffer, OffsetBuffer};
use datafusion::arrow::compute::{CastOptions, cast_with_options};
use datafusion::arrow::datatypes::{DataType, Field, IntervalMonthDayNano};
use datafusion::common::{Result, exec_datafusion_err};

use super::time::justify_hours;
use super::types::SqlType;

/// An argument. Dates and times are integers, with the units that [`SqlType`] documents.
#[derive(Clone, Copy, Debug)]
pub enum Input<'a> {
    /// NULL.
    Null,
    /// A boolean.
    Bool(bool),
    /// An integer, date, time or timestamp.
    Int(i64),
    /// A float.
    Float(f64),
    /// Text. An argument of type [`SqlType::Any`] that has no other variant, such as a decimal, is its text.
    Text(&'a str),
    /// Bytes.
    Bytes(&'a [u8]),
    /// An interval.
    Interval(IntervalMonthDayNano),
    /// An array.
    List(ListInput<'a>),
}

/// The elements of an array argument.
#[derive(Clone, Copy, Debug)]
pub struct ListInput<'a> {
    elements: &'a InputColumn,
    start: usize,
    end: usize,
}

impl<'a> ListInput<'a> {
    /// Returns the elements.
    pub fn iter(self) -> impl ExactSizeIterator<Item = Input<'a>> + Clone {
        (self.start..self.end).map(move |row| self.elements.get(row))
    }

    /// Returns the elements of a text array.
    pub fn texts(self) -> impl ExactSizeIterator<Item = Option<&'a str>> + Clone {
        self.iter().map(|element| if let Input::Text(text) = element { Some(text) } else { None })
    }
}

/// One argument of a call, for all rows of a batch.
#[derive(Debug)]
pub(super) struct InputColumn {
    nulls: Option<NullBuffer>,
    values: ColumnValues,
}

#[derive(Debug)]
enum ColumnValues {
    Bool(BooleanArray),
    Int(Int64Array),
    Float(Float64Array),
    Text(StringViewArray),
    Bytes(BinaryArray),
    Interval(IntervalMonthDayNanoArray),
    List(OffsetBuffer<i32>, Box<InputColumn>),
}

impl InputColumn {
    pub(super) fn new(array: &ArrayRef) -> Result<Self> {
        let nulls = array.logical_nulls();
        if let Some(list) = array.as_list_opt::<i32>() {
            let elements = Box::new(Self::new(list.values())?);
            return Ok(Self { nulls, values: ColumnValues::List(list.offsets().clone(), elements) });
        }

        let sql_type = SqlType::from_arrow(array.data_type()).unwrap_or(SqlType::Text);
        let is_duration = matches!(array.data_type(), DataType::Duration(_));
        let array = cast(array, &sql_type.arrow_type())?;
        let values = match sql_type {
            SqlType::Bool => ColumnValues::Bool(array.as_boolean().clone()),
            SqlType::Float4 | SqlType::Float8 => {
                ColumnValues::Float(cast(&array, &DataType::Float64)?.as_primitive().clone())
            }
            SqlType::Text => ColumnValues::Text(array.as_string_view().clone()),
            SqlType::Bytea => ColumnValues::Bytes(array.as_binary().clone()),
            SqlType::Interval if is_duration => {
                let durations: &IntervalMonthDayNanoArray = array.as_primitive();
                ColumnValues::Interval(durations.try_unary(justify_hours)?)
            }
            SqlType::Interval => ColumnValues::Interval(array.as_primitive().clone()),
            SqlType::TextArray | SqlType::Int8Array => return Self::new(&array),
            _ => ColumnValues::Int(cast(&array, &DataType::Int64)?.as_primitive().clone()),
        };
        Ok(Self { nulls, values })
    }

    pub(super) fn get(&self, row: usize) -> Input<'_> {
        if self.nulls.as_ref().is_some_and(|nulls| nulls.is_null(row)) {
            return Input::Null;
        }
        match &self.values {
            ColumnValues::Bool(values) => Input::Bool(values.value(row)),
            ColumnValues::Int(values) => Input::Int(values.value(row)),
            ColumnValues::Float(values) => Input::Float(values.value(row)),
            ColumnValues::Text(values) => Input::Text(values.value(row)),
            ColumnValues::Bytes(values) => Input::Bytes(values.value(row)),
            ColumnValues::Interval(values) => Input::Interval(values.value(row)),
            ColumnValues::List(offsets, elements) => Input::List(ListInput {
                elements,
                start: offsets[row] as usize,
                end: offsets[row + 1] as usize,
            }),
        }
    }
}

fn cast(array: &ArrayRef, to: &DataType) -> Result<ArrayRef> {
    Ok(cast_with_options(array, to, &CastOptions { safe: false, ..CastOptions::default() })?)
}

/// A result. Dates and times are integers, with the units that [`SqlType`] documents.
#[derive(Clone, Debug, PartialEq)]
pub enum Output<'a> {
    /// NULL.
    Null,
    /// A boolean.
    Bool(bool),
    /// An integer, date, time or timestamp. It is an error if it does not fit in the result's type.
    Int(i64),
    /// A float.
    Float(f64),
    /// Text.
    Text(Cow<'a, str>),
    /// Bytes.
    Bytes(Cow<'a, [u8]>),
    /// An interval.
    Interval(IntervalMonthDayNano),
    /// An array.
    List(Vec<Output<'a>>),
}

macro_rules! output_from {
    ($($variant:ident($($source:ty),+))+) => {$($(
        impl<'a> From<$source> for Output<'a> {
            fn from(value: $source) -> Self {
                Self::$variant(value.into())
            }
        }
    )+)+};
}

output_from! {
    Bool(bool) Int(i32, i64) Float(f64) Interval(IntervalMonthDayNano)
    Text(&'a str, String, Cow<'a, str>) Bytes(&'a [u8], Vec<u8>) List(Vec<Output<'a>>)
}

impl<'a, T: Into<Output<'a>>> From<Option<T>> for Output<'a> {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Null, Into::into)
    }
}

impl<'a, T: Into<Output<'a>>> FromIterator<T> for Output<'a> {
    fn from_iter<I: IntoIterator<Item = T>>(elements: I) -> Self {
        Self::List(elements.into_iter().map(Into::into).collect())
    }
}

impl Output<'_> {
    /// Returns the bytes that the value needs in addition to its fixed size.
    pub(super) fn variable_size(&self) -> usize {
        match self {
            Self::Text(text) => text.len(),
            Self::Bytes(bytes) => bytes.len(),
            Self::List(elements) => {
                elements.iter().map(|item| size_of::<Self>() + item.variable_size()).sum()
            }
            _ => 0,
        }
    }
}

/// Builds a column of results.
pub(super) fn output_array(rows: Vec<Output<'_>>, sql_type: SqlType) -> Result<ArrayRef> {
    macro_rules! collect {
        ($variant:ident, $array:ty) => {{
            let values = rows.into_iter().map(|row| match row {
                Output::$variant(value) => Some(value),
                _ => None,
            });
            Arc::new(values.collect::<$array>())
        }};
    }

    let array: ArrayRef = match sql_type {
        SqlType::Bool => collect!(Bool, BooleanArray),
        SqlType::Float4 | SqlType::Float8 => collect!(Float, Float64Array),
        SqlType::Text => collect!(Text, StringViewArray),
        SqlType::Bytea => collect!(Bytes, BinaryArray),
        SqlType::Interval => collect!(Interval, IntervalMonthDayNanoArray),
        SqlType::TextArray => list_array(rows, SqlType::Text)?,
        SqlType::Int8Array => list_array(rows, SqlType::Int8)?,
        SqlType::TextArrays => list_array(rows, SqlType::TextArray)?,
        SqlType::Any => new_null_array(&DataType::Null, rows.len()),
        _ => collect!(Int, Int64Array),
    };
    cast(&array, &sql_type.arrow_type())
        .map_err(|_| exec_datafusion_err!("the result is out of range for type {}", sql_type.name()))
}

fn list_array(rows: Vec<Output<'_>>, element_type: SqlType) -> Result<ArrayRef> {
    let nulls: NullBuffer = rows.iter().map(|row| matches!(row, Output::List(_))).collect();
    let lists: Vec<Vec<Output<'_>>> = rows
        .into_iter()
        .map(|row| if let Output::List(elements) = row { elements } else { Vec::new() })
        .collect();

    let offsets = OffsetBuffer::from_lengths(lists.iter().map(Vec::len));
    let elements = output_array(lists.into_iter().flatten().collect(), element_type)?;
    let field = Field::new_list_field(elements.data_type().clone(), true);
    Ok(Arc::new(ListArray::try_new(Arc::new(field), offsets, elements, Some(nulls))?))
}
