//! Infers the type of a detected field's value from its text.

use tricord_logql::pipeline::{parse_bytes, parse_duration};
use tricord_model::named_enum;

named_enum! {
    /// The type of a field value. More specific types come first.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub(super) enum FieldValueType {
        Int = "int",
        Float = "float",
        Boolean = "boolean",
        Duration = "duration",
        Bytes = "bytes",
        String = "string",
    }
}

impl FieldValueType {
    pub(super) fn infer_from(value: &str) -> Self {
        if value.parse::<i64>().is_ok() {
            Self::Int
        } else if value.bytes().any(|byte| byte.is_ascii_digit()) && value.parse::<f64>().is_ok() {
            Self::Float
        } else if value.eq_ignore_ascii_case("true") || value.eq_ignore_ascii_case("false") {
            Self::Boolean
        } else if !value.starts_with(|c: char| c.is_ascii_digit() || matches!(c, '+' | '-' | '.' | ',')) {
            Self::String
        } else if parse_duration(value).is_ok() {
            Self::Duration
        } else if parse_bytes(value).is_ok() {
            Self::Bytes
        } else {
            Self::String
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn infers_type_from_value() {
        for (expected, values) in [
            (FieldValueType::Int, &["0", "-5", "200"][..]),
            (FieldValueType::Float, &["1.50", "1e3", "12345678901234567890"]),
            (FieldValueType::Boolean, &["true", "FALSE"]),
            (FieldValueType::Duration, &["87ms", "1h30m", "-1.5s", "250µs", "0s", "113m53s", "1m"]),
            (FieldValueType::Bytes, &["474B", "1kB", "10 MB", "0.5kb", "3MiB", "1k"]),
            (
                FieldValueType::String,
                &["", "GET", "58%", "1h30", "ms", "NaN", "10.0.0.1", "1.2.3s", "-", "3x"],
            ),
        ] {
            for value in values {
                assert_eq!(FieldValueType::infer_from(value), expected, "{value}");
            }
        }
    }
}
