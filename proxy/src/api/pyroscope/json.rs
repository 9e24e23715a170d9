//! Serde adapters for the JSON mapping of protobuf: 64-bit integers are written as strings, numbers are read
//! from strings or numbers, and enum values are read from names or numbers.

use std::fmt::Display;
use std::str::FromStr;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serializer};
use serde_json::Value;

/// The names of `ProfileFormat`, by number.
const FORMATS: [&str; 5] = [
    "PROFILE_FORMAT_UNSPECIFIED",
    "PROFILE_FORMAT_FLAMEGRAPH",
    "PROFILE_FORMAT_TREE",
    "PROFILE_FORMAT_DOT",
    "PROFILE_FORMAT_PPROF",
];
/// The names of `TimeSeriesAggregationType`, by number.
const AGGREGATIONS: [&str; 2] = ["TIME_SERIES_AGGREGATION_TYPE_SUM", "TIME_SERIES_AGGREGATION_TYPE_AVERAGE"];
/// The names of `ExemplarType`, by number.
const EXEMPLAR_TYPES: [&str; 4] =
    ["EXEMPLAR_TYPE_UNSPECIFIED", "EXEMPLAR_TYPE_NONE", "EXEMPLAR_TYPE_INDIVIDUAL", "EXEMPLAR_TYPE_SPAN"];

pub(super) fn is_zero(value: &i64) -> bool {
    *value == 0
}

pub(super) fn write_integer<S: Serializer>(value: &i64, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(value)
}

pub(super) fn write_integers<S: Serializer>(values: &[i64], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(values.iter().map(i64::to_string))
}

pub(super) fn read_number<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: FromStr,
    T::Err: Display,
{
    let text = read_text(deserializer)?;
    let number = text.strip_suffix(".0").unwrap_or(&text).parse::<T>();
    number.map_err(|error| D::Error::custom(format!("invalid number {text:?}: {error}")))
}

pub(super) fn read_format<'de, D: Deserializer<'de>>(deserializer: D) -> Result<i32, D::Error> {
    read_enum(deserializer, &FORMATS)
}

pub(super) fn read_aggregation<'de, D: Deserializer<'de>>(deserializer: D) -> Result<i32, D::Error> {
    read_enum(deserializer, &AGGREGATIONS)
}

pub(super) fn read_exemplar_type<'de, D: Deserializer<'de>>(deserializer: D) -> Result<i32, D::Error> {
    read_enum(deserializer, &EXEMPLAR_TYPES)
}

fn read_enum<'de, D: Deserializer<'de>>(deserializer: D, names: &[&str]) -> Result<i32, D::Error> {
    let text = read_text(deserializer)?;
    match names.iter().position(|name| *name == text) {
        Some(number) => Ok(number as i32),
        None => text.parse::<i32>().map_err(|_| D::Error::custom(format!("unknown enum value {text:?}"))),
    }
}

/// Returns a string or a number as text. Null is 0.
fn read_text<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    match Value::deserialize(deserializer)? {
        Value::Null => Ok("0".to_owned()),
        Value::Number(number) => Ok(number.to_string()),
        Value::String(text) => Ok(text),
        _ => Err(D::Error::custom("expected a number or a string")),
    }
}
