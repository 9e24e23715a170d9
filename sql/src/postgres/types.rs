//! PostgreSQL's types, their Arrow types, and the implicit conversions between them.

use datafusion::arrow::datatypes::{DataType, IntervalUnit, TimeUnit};

use crate::schema::{TEXT, timestamp_type};

/// The cost of a conversion that changes only the width or unit of a type.
pub(super) const SAME_TYPE_COST: u32 = 1;

/// The type of a function's argument or result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SqlType {
    /// `boolean`.
    Bool,
    /// `smallint`.
    Int2,
    /// `integer`.
    Int4,
    /// `bigint`. As an argument, it accepts all integers.
    Int8,
    /// `real`.
    Float4,
    /// `double precision`.
    Float8,
    /// `text`, which also holds JSON.
    Text,
    /// `bytea`.
    Bytea,
    /// `date`, in days since 1970.
    Date,
    /// `time`, in nanoseconds since midnight.
    Time,
    /// `timestamp`, in nanoseconds since 1970 on a clock without a time zone.
    Timestamp,
    /// `timestamptz`, in Unix nanoseconds.
    TimestampTz,
    /// `interval`.
    Interval,
    /// `text[]`.
    TextArray,
    /// `bigint[]`.
    Int8Array,
    /// An array of `text[]` values, as a result.
    TextArrays,
    /// An argument that keeps its type, and that the function also receives if it is NULL.
    Any,
}

impl SqlType {
    /// Returns the type of values with this Arrow type, whatever their unit or encoding.
    #[must_use]
    pub fn from_arrow(data_type: &DataType) -> Option<Self> {
        Some(match data_type {
            DataType::Boolean => Self::Bool,
            DataType::Int8 | DataType::UInt8 | DataType::Int16 => Self::Int2,
            DataType::UInt16 | DataType::Int32 => Self::Int4,
            DataType::UInt32 | DataType::Int64 | DataType::UInt64 => Self::Int8,
            DataType::Float16 | DataType::Float32 => Self::Float4,
            DataType::Float64 => Self::Float8,
            DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View => Self::Text,
            DataType::Binary | DataType::LargeBinary | DataType::BinaryView => Self::Bytea,
            DataType::Date32 | DataType::Date64 => Self::Date,
            DataType::Time32(_) | DataType::Time64(_) => Self::Time,
            DataType::Timestamp(_, None) => Self::Timestamp,
            DataType::Timestamp(_, Some(_)) => Self::TimestampTz,
            DataType::Interval(_) | DataType::Duration(_) => Self::Interval,
            DataType::List(item) | DataType::LargeList(item) | DataType::FixedSizeList(item, _) => {
                match Self::from_arrow(item.data_type())? {
                    Self::Text => Self::TextArray,
                    Self::Int2 | Self::Int4 | Self::Int8 => Self::Int8Array,
                    _ => return None,
                }
            }
            _ => return None,
        })
    }

    /// Returns the Arrow type in which functions receive and return this type.
    #[must_use]
    pub fn arrow_type(self) -> DataType {
        match self {
            Self::Bool => DataType::Boolean,
            Self::Int2 => DataType::Int16,
            Self::Int4 => DataType::Int32,
            Self::Int8 => DataType::Int64,
            Self::Float4 => DataType::Float32,
            Self::Float8 => DataType::Float64,
            Self::Text => TEXT,
            Self::Bytea => DataType::Binary,
            Self::Date => DataType::Date32,
            Self::Time => DataType::Time64(TimeUnit::Nanosecond),
            Self::Timestamp => DataType::Timestamp(TimeUnit::Nanosecond, None),
            Self::TimestampTz => timestamp_type(),
            Self::Interval => DataType::Interval(IntervalUnit::MonthDayNano),
            Self::TextArray => DataType::new_list(TEXT, true),
            Self::Int8Array => DataType::new_list(DataType::Int64, true),
            Self::TextArrays => DataType::new_list(Self::TextArray.arrow_type(), true),
            Self::Any => DataType::Null,
        }
    }

    /// Returns PostgreSQL's short name of the type.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Bool => "bool",
            Self::Int2 => "int2",
            Self::Int4 => "int4",
            Self::Int8 => "int8",
            Self::Float4 => "float4",
            Self::Float8 => "float8",
            Self::Text => "text",
            Self::Bytea => "bytea",
            Self::Date => "date",
            Self::Time => "time",
            Self::Timestamp => "timestamp",
            Self::TimestampTz => "timestamptz",
            Self::Interval => "interval",
            Self::TextArray | Self::TextArrays => "_text",
            Self::Int8Array => "_int8",
            Self::Any => "any",
        }
    }

    /// Returns the cost of converting an argument to this type, or `None` if that needs an explicit cast.
    pub(super) fn conversion_cost(self, from: &DataType) -> Option<u32> {
        let Some(source) = Self::from_arrow(from).filter(|_| self != Self::Any) else {
            let is_decimal_to_float = from.is_decimal() && self == Self::Float8;
            return match self {
                Self::Any => Some(SAME_TYPE_COST),
                _ => (from.is_null() || is_decimal_to_float).then_some(2),
            };
        };

        Some(match (source, self) {
            _ if source == self => 0,
            (Self::Int2, Self::Int4) | (Self::Int2 | Self::Int4, Self::Int8) => SAME_TYPE_COST,
            (Self::Float4, Self::Float8) => SAME_TYPE_COST,
            (Self::Int2 | Self::Int4 | Self::Int8, Self::Float8) => 2,
            (Self::Date | Self::Timestamp, Self::TimestampTz) => 2,
            (Self::Date, Self::Timestamp) => 3,
            // Only literals have the type `Utf8`. In PostgreSQL, their context determines their type.
            (Self::Text, _) if *from == DataType::Utf8 => 4,
            // Parameters without a declared type are text.
            (Self::Text, _) => 10,
            _ => return None,
        })
    }
}
