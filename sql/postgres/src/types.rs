//! PostgreSQL's types and their Arrow counterparts.

pub(crate) mod decode;
pub(crate) mod encode;
mod numeric;

use tricord_sql_planner::datafusion::arrow::datatypes::{DataType, IntervalUnit, TimeUnit};

/// The binary format counts from 2000-01-01 instead of 1970-01-01.
const EPOCH_OFFSET_DAYS: i32 = 10_957;
const EPOCH_OFFSET_US: i64 = EPOCH_OFFSET_DAYS as i64 * 86_400_000_000;
/// The time zone of the SQL engine's timestamps.
const UTC: &str = "+00:00";

/// A type that is not an array, in the order of [`BASE_TYPES`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BaseType {
    Bool,
    Bytea,
    Int2,
    Int4,
    Int8,
    Oid,
    Float4,
    Float8,
    Numeric,
    Text,
    Date,
    Time,
    Timestamp,
    TimestampTz,
    Interval,
}

/// A type's entry in PostgreSQL's catalog.
struct TypeInfo {
    base: BaseType,
    name: &'static str,
    oid: u32,
    array_oid: u32,
    /// The size of a value in bytes, or -1 if it varies.
    size: i16,
}

const fn info(base: BaseType, name: &'static str, oid: u32, array_oid: u32, size: i16) -> TypeInfo {
    TypeInfo { base, name, oid, array_oid, size }
}

static BASE_TYPES: [TypeInfo; 15] = [
    info(BaseType::Bool, "boolean", 16, 1000, 1),
    info(BaseType::Bytea, "bytea", 17, 1001, -1),
    info(BaseType::Int2, "smallint", 21, 1005, 2),
    info(BaseType::Int4, "integer", 23, 1007, 4),
    info(BaseType::Int8, "bigint", 20, 1016, 8),
    info(BaseType::Oid, "oid", 26, 1028, 4),
    info(BaseType::Float4, "real", 700, 1021, 4),
    info(BaseType::Float8, "double precision", 701, 1022, 8),
    info(BaseType::Numeric, "numeric", 1700, 1231, -1),
    info(BaseType::Text, "text", 25, 1009, -1),
    info(BaseType::Date, "date", 1082, 1182, 4),
    info(BaseType::Time, "time without time zone", 1083, 1183, 8),
    info(BaseType::Timestamp, "timestamp without time zone", 1114, 1115, 8),
    info(BaseType::TimestampTz, "timestamp with time zone", 1184, 1185, 8),
    info(BaseType::Interval, "interval", 1186, 1187, 16),
];

/// The OIDs of `name`, `json`, `char(n)` and `varchar` and of their arrays. They are encoded like `text`.
const TEXT_ALIASES: [(u32, u32); 4] = [(19, 1003), (114, 199), (1042, 1014), (1043, 1015)];

/// Returns whether a parameter's OID leaves its type to the server.
pub(crate) fn is_unspecified(oid: u32) -> bool {
    const UNKNOWN_OID: u32 = 705;
    oid == 0 || oid == UNKNOWN_OID
}

impl BaseType {
    fn info(self) -> &'static TypeInfo {
        &BASE_TYPES[self as usize]
    }

    /// Returns the type as which Arrow values are sent. Types without a counterpart are sent as text.
    fn from_arrow(data_type: &DataType) -> Self {
        match data_type {
            DataType::Boolean => Self::Bool,
            DataType::Binary
            | DataType::LargeBinary
            | DataType::BinaryView
            | DataType::FixedSizeBinary(_) => Self::Bytea,
            DataType::Int8 | DataType::UInt8 | DataType::Int16 => Self::Int2,
            DataType::UInt16 | DataType::Int32 => Self::Int4,
            DataType::UInt32 => Self::Oid,
            DataType::Int64 | DataType::UInt64 => Self::Int8,
            DataType::Float16 | DataType::Float32 => Self::Float4,
            DataType::Float64 => Self::Float8,
            DataType::Decimal32(..)
            | DataType::Decimal64(..)
            | DataType::Decimal128(..)
            | DataType::Decimal256(..) => Self::Numeric,
            DataType::Date32 | DataType::Date64 => Self::Date,
            DataType::Time32(_) | DataType::Time64(_) => Self::Time,
            DataType::Timestamp(_, None) => Self::Timestamp,
            DataType::Timestamp(_, Some(_)) => Self::TimestampTz,
            DataType::Interval(_) | DataType::Duration(_) => Self::Interval,
            DataType::Dictionary(_, values) => Self::from_arrow(values),
            _ => Self::Text,
        }
    }

    /// Returns the Arrow type that holds this type's values, with times in `unit`.
    fn to_arrow(self, unit: TimeUnit) -> DataType {
        match self {
            Self::Bool => DataType::Boolean,
            Self::Bytea => DataType::Binary,
            Self::Int2 => DataType::Int16,
            Self::Int4 => DataType::Int32,
            Self::Int8 => DataType::Int64,
            Self::Oid => DataType::UInt32,
            Self::Float4 => DataType::Float32,
            Self::Float8 => DataType::Float64,
            Self::Numeric => DataType::Decimal128(38, 10),
            Self::Text => DataType::Utf8,
            Self::Date => DataType::Date32,
            Self::Time => DataType::Time64(unit),
            Self::Timestamp => DataType::Timestamp(unit, None),
            Self::TimestampTz => DataType::Timestamp(unit, Some(UTC.into())),
            Self::Interval => DataType::Interval(IntervalUnit::MonthDayNano),
        }
    }
}

/// A base type or a one-dimensional array of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PgType {
    pub(crate) base: BaseType,
    pub(crate) is_array: bool,
}

impl PgType {
    pub(crate) const TEXT: Self = Self { base: BaseType::Text, is_array: false };

    pub(crate) fn from_arrow(data_type: &DataType) -> Self {
        match data_type {
            DataType::List(element) | DataType::LargeList(element) | DataType::FixedSizeList(element, _) => {
                Self { base: BaseType::from_arrow(element.data_type()), is_array: true }
            }
            _ => Self { base: BaseType::from_arrow(data_type), is_array: false },
        }
    }

    fn from_oid(oid: u32) -> Option<Self> {
        let aliases = TEXT_ALIASES.iter().map(|(oid, array_oid)| (BaseType::Text, *oid, *array_oid));
        let mut known = BASE_TYPES.iter().map(|info| (info.base, info.oid, info.array_oid)).chain(aliases);
        let (base, _, array_oid) =
            known.find(|(_, base_oid, array_oid)| oid == *base_oid || oid == *array_oid)?;
        Some(Self { base, is_array: oid == array_oid })
    }

    pub(crate) fn oid(self) -> u32 {
        if self.is_array { self.base.info().array_oid } else { self.base.info().oid }
    }

    pub(crate) fn size(self) -> i16 {
        if self.is_array { -1 } else { self.base.info().size }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oids_map_back_to_their_types() {
        for info in &BASE_TYPES {
            for is_array in [false, true] {
                let pg_type = PgType { base: info.base, is_array };
                assert_eq!(PgType::from_oid(pg_type.oid()), Some(pg_type));
            }
        }
    }
}
