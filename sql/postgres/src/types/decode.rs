//! Decodes bound parameters from PostgreSQL's text and binary formats. Errors are the reason as text.

use jiff::tz::TimeZone;
use tricord_sql::postgres::SqlType;
use tricord_sql::postgres::array::parse_array;
use tricord_sql::postgres::time::parse_value;
use tricord_sql_planner::datafusion::arrow::datatypes::{DataType, IntervalMonthDayNano, TimeUnit};
use tricord_sql_planner::datafusion::scalar::ScalarValue;

use super::{BaseType, EPOCH_OFFSET_DAYS, EPOCH_OFFSET_US, PgType, UTC, numeric};

const MAX_ARRAY_ELEMENTS: usize = 65_536;
const MAX_DECIMAL_DIGITS: u8 = 38;

/// The encoded elements of an array, with `None` for NULL.
type ArrayElements = Vec<Option<Vec<u8>>>;

/// Decodes a parameter of the type `oid`. A text value of an unknown type stays text, and a
/// `timestamptz` without a time zone is in `zone`.
pub(crate) fn decode_parameter(
    oid: u32,
    is_binary: bool,
    bytes: Option<&[u8]>,
    zone: &TimeZone,
) -> Result<ScalarValue, String> {
    let PgType { base, is_array } = match PgType::from_oid(oid) {
        Some(pg_type) => pg_type,
        None if is_binary && bytes.is_some() => {
            return Err(format!("the binary format of type OID {oid} is not supported; send text"));
        }
        None => PgType::TEXT,
    };
    if !is_array {
        return decode_value(base, is_binary, bytes, zone);
    }
    let element_type = base.to_arrow(TimeUnit::Nanosecond);
    let Some(bytes) = bytes else { return cast(&ScalarValue::Null, &DataType::new_list(element_type, true)) };
    let elements = if is_binary { split_binary_array(bytes) } else { split_text_array(bytes) };
    let elements = elements.ok_or_else(|| {
        format!("expected a one-dimensional array with at most {MAX_ARRAY_ELEMENTS} elements")
    })?;
    let mut values = Vec::with_capacity(elements.len());
    for element in &elements {
        values.push(cast(&decode_value(base, is_binary, element.as_deref(), zone)?, &element_type)?);
    }
    Ok(ScalarValue::List(ScalarValue::new_list_nullable(&values, &element_type)))
}

fn cast(value: &ScalarValue, data_type: &DataType) -> Result<ScalarValue, String> {
    let result = match value {
        ScalarValue::Null => ScalarValue::try_new_null(data_type),
        _ if value.data_type() == *data_type => Ok(value.clone()),
        _ => value.cast_to(data_type),
    };
    result.map_err(|error| error.strip_backtrace())
}

fn decode_value(
    base: BaseType,
    is_binary: bool,
    bytes: Option<&[u8]>,
    zone: &TimeZone,
) -> Result<ScalarValue, String> {
    let data_type = base.to_arrow(TimeUnit::Nanosecond);
    let malformed = || format!("malformed or out-of-range value of type {}", base.info().name);
    let Some(bytes) = bytes else { return cast(&ScalarValue::Null, &data_type) };
    if is_binary {
        return decode_binary(base, bytes).ok_or_else(malformed);
    }
    let text = std::str::from_utf8(bytes).map_err(|_| "the text is not valid UTF-8".to_owned())?;
    let parse = |sql_type| parse_value(text, sql_type, zone).map_err(|error| error.message().into_owned());
    let value = match base {
        BaseType::Bytea => match text.strip_prefix("\\x") {
            Some(digits) => hex::decode(digits).ok().map(|bytes| ScalarValue::Binary(Some(bytes))),
            None => (!text.contains('\\')).then(|| ScalarValue::Binary(Some(bytes.to_vec()))),
        },
        BaseType::Numeric => parse_numeric(text),
        // The JDBC driver appends a UTC offset to dates and times.
        BaseType::Date => return cast(&text_value(text.split(' ').next().unwrap_or(text)), &data_type),
        BaseType::Time => {
            return cast(&text_value(text.split(['+', '-']).next().unwrap_or(text)), &data_type);
        }
        BaseType::Timestamp => return parse(SqlType::Timestamp),
        BaseType::TimestampTz => return parse(SqlType::TimestampTz),
        BaseType::Interval => return parse(SqlType::Interval),
        _ => return cast(&text_value(text), &data_type),
    };
    value.ok_or_else(malformed)
}

fn text_value(text: &str) -> ScalarValue {
    ScalarValue::Utf8(Some(text.to_owned()))
}

/// Parses a decimal with its own scale. Exponents, special values and long numbers become floats.
fn parse_numeric(text: &str) -> Option<ScalarValue> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let digit_count = whole.trim_start_matches('-').len() + fraction.len();
    match format!("{whole}{fraction}").parse::<i128>() {
        Ok(unscaled) if digit_count <= usize::from(MAX_DECIMAL_DIGITS) => {
            Some(ScalarValue::Decimal128(Some(unscaled), digit_count as u8, fraction.len() as i8))
        }
        _ => Some(ScalarValue::Float64(Some(text.parse().ok()?))),
    }
}

fn decode_binary(base: BaseType, bytes: &[u8]) -> Option<ScalarValue> {
    let int4 = |bytes: &[u8]| bytes.try_into().ok().map(i32::from_be_bytes);
    let int8 = |bytes: &[u8]| bytes.try_into().ok().map(i64::from_be_bytes);
    Some(match base {
        BaseType::Bool => ScalarValue::Boolean(Some(u8::from_be_bytes(bytes.try_into().ok()?) != 0)),
        BaseType::Bytea => ScalarValue::Binary(Some(bytes.to_vec())),
        BaseType::Int2 => ScalarValue::Int16(Some(i16::from_be_bytes(bytes.try_into().ok()?))),
        BaseType::Int4 => ScalarValue::Int32(Some(int4(bytes)?)),
        BaseType::Int8 => ScalarValue::Int64(Some(int8(bytes)?)),
        BaseType::Oid => ScalarValue::UInt32(Some(u32::from_be_bytes(bytes.try_into().ok()?))),
        BaseType::Float4 => ScalarValue::Float32(Some(f32::from_be_bytes(bytes.try_into().ok()?))),
        BaseType::Float8 => ScalarValue::Float64(Some(f64::from_be_bytes(bytes.try_into().ok()?))),
        BaseType::Numeric => parse_numeric(&numeric::decode(bytes)?)?,
        BaseType::Text => text_value(std::str::from_utf8(bytes).ok()?),
        BaseType::Date => ScalarValue::Date32(Some(int4(bytes)?.checked_add(EPOCH_OFFSET_DAYS)?)),
        BaseType::Time => ScalarValue::Time64Nanosecond(Some(int8(bytes)?.checked_mul(1_000)?)),
        BaseType::Timestamp | BaseType::TimestampTz => {
            let time_ns = int8(bytes)?.checked_add(EPOCH_OFFSET_US)?.checked_mul(1_000)?;
            ScalarValue::TimestampNanosecond(
                Some(time_ns),
                (base == BaseType::TimestampTz).then(|| UTC.into()),
            )
        }
        BaseType::Interval => {
            let nanoseconds = int8(bytes.get(..8)?)?.checked_mul(1_000)?;
            let (days, months) = (int4(bytes.get(8..12)?)?, int4(bytes.get(12..)?)?);
            ScalarValue::IntervalMonthDayNano(Some(IntervalMonthDayNano::new(months, days, nanoseconds)))
        }
    })
}

fn take_int4(bytes: &mut &[u8]) -> Option<i32> {
    let (value, rest) = (*bytes).split_first_chunk::<4>()?;
    *bytes = rest;
    Some(i32::from_be_bytes(*value))
}

fn split_binary_array(mut bytes: &[u8]) -> Option<ArrayElements> {
    let dimensions = take_int4(&mut bytes)?;
    // Skip the NULL flag and the element type.
    bytes = bytes.get(8..)?;
    if dimensions != 1 {
        return (dimensions == 0).then(Vec::new);
    }
    let count = usize::try_from(take_int4(&mut bytes)?).ok().filter(|count| *count <= MAX_ARRAY_ELEMENTS)?;
    let _first_index = take_int4(&mut bytes)?;
    let mut elements = Vec::new();
    for _ in 0..count {
        match usize::try_from(take_int4(&mut bytes)?) {
            Ok(length) => {
                let (element, rest) = bytes.split_at_checked(length)?;
                elements.push(Some(element.to_vec()));
                bytes = rest;
            }
            Err(_) => elements.push(None),
        }
    }
    bytes.is_empty().then_some(elements)
}

/// Splits text such as `{a,"b, c",NULL}`.
fn split_text_array(bytes: &[u8]) -> Option<ArrayElements> {
    let elements = parse_array(std::str::from_utf8(bytes).ok()?).ok()?;
    let is_allowed = elements.len() <= MAX_ARRAY_ELEMENTS;
    is_allowed.then(|| elements.into_iter().map(|element| element.map(String::into_bytes)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn splits_text_arrays() {
        let element = |text: &str| Some(text.as_bytes().to_vec());
        let expected = vec![element("a"), element("b, \"c"), None, element("NULL")];
        assert_eq!(split_text_array(br#"{a, "b, \"c" ,NULL,"NULL"}"#), Some(expected));
        assert_eq!(split_text_array(b"{}"), Some(Vec::new()));
        for malformed in ["a", "{{1},{2}}", "{\"a}"] {
            assert_eq!(split_text_array(malformed.as_bytes()), None, "{malformed}");
        }
    }
}
