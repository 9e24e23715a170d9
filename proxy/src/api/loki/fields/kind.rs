//! Infers the type of a detected field's value from its text.

use tricord_logql::pipeline::{bytes, duration};

/// The type of a field value. More specific types come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Int,
    Float,
    Boolean,
    Duration,
    Bytes,
    String,
}

/// All types, in declaration order.
pub(super) const KINDS: [Kind; 6] =
    [Kind::Int, Kind::Float, Kind::Boolean, Kind::Duration, Kind::Bytes, Kind::String];

impl Kind {
    /// Returns the type's name in responses.
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Int => "int",
            Self::Float => "float",
            Self::Boolean => "boolean",
            Self::Duration => "duration",
            Self::Bytes => "bytes",
            Self::String => "string",
        }
    }

    pub(super) fn of(value: &str) -> Self {
        if value.parse::<i64>().is_ok() {
            Self::Int
        } else if value.bytes().any(|byte| byte.is_ascii_digit()) && value.parse::<f64>().is_ok() {
            Self::Float
        } else if value.eq_ignore_ascii_case("true") || value.eq_ignore_ascii_case("false") {
            Self::Boolean
        } else if duration(value).is_ok() {
            Self::Duration
        } else if bytes(value).is_ok() {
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
    fn values_have_the_kind_that_they_look_like() {
        for (kind, values) in [
            (Kind::Int, &["0", "-5", "200"][..]),
            (Kind::Float, &["1.50", "1e3", "12345678901234567890"]),
            (Kind::Boolean, &["true", "FALSE"]),
            (Kind::Duration, &["87ms", "1h30m", "-1.5s", "250µs", "0s", "113m53s", "1m"]),
            (Kind::Bytes, &["474B", "1kB", "10 MB", "0.5kb", "3MiB", "1k"]),
            (Kind::String, &["", "GET", "58%", "1h30", "ms", "NaN", "10.0.0.1", "1.2.3s", "-", "3x"]),
        ] {
            for value in values {
                assert_eq!(Kind::of(value), kind, "{value}");
            }
        }
    }
}
