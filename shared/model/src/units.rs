//! Human-readable durations, sizes and timestamps for settings, flags and messages.
//!
//! Parsing accepts all common notations; formatting uses one canonical notation.

use std::fmt::{self, Display, Formatter};
use std::marker::PhantomData;
use std::str::FromStr;
use std::time::Duration;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::{Deserializer, Visitor};
use serde::{Deserialize, Serialize, Serializer};

use crate::duration::{PROMETHEUS_UNITS, parse_duration_ms};

/// Size units with their sizes in bytes, largest first.
const SIZE_UNITS: [(&str, u64); 5] =
    [("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10), ("B", 1)];

/// A duration with millisecond precision, such as `30d`, `1h30m` or `250ms`. Every value except 0 needs a
/// unit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HumanDuration {
    /// At most `i64::MAX`, so that it can be subtracted from a timestamp.
    ms: u64,
}

/// The error for a string that is not a valid duration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a duration; use a value such as 30s, 15m, 12h or 30d")]
pub struct DurationError(String);

impl HumanDuration {
    /// The zero duration.
    pub const ZERO: Self = Self { ms: 0 };

    /// Creates a duration from milliseconds, saturating at `i64::MAX`.
    #[must_use]
    pub const fn from_millis(ms: u64) -> Self {
        Self { ms: if ms > i64::MAX as u64 { i64::MAX as u64 } else { ms } }
    }

    /// Creates a duration from seconds.
    #[must_use]
    pub const fn from_secs(seconds: u64) -> Self {
        Self::from_millis(seconds.saturating_mul(1_000))
    }

    /// Creates a duration from days.
    #[must_use]
    pub const fn from_days(days: u64) -> Self {
        Self::from_millis(days.saturating_mul(86_400_000))
    }

    /// Returns the duration in milliseconds.
    #[must_use]
    pub const fn as_millis(self) -> u64 {
        self.ms
    }

    /// Returns whether the duration is zero, which many settings use to mean "never".
    #[must_use]
    pub const fn is_zero(self) -> bool {
        self.ms == 0
    }
}

impl From<HumanDuration> for Duration {
    fn from(duration: HumanDuration) -> Self {
        Self::from_millis(duration.ms)
    }
}

impl FromStr for HumanDuration {
    type Err = DurationError;

    fn from_str(text: &str) -> Result<Self, DurationError> {
        let text = text.trim();
        if text == "0" {
            return Ok(Self::ZERO);
        }
        let ms = parse_duration_ms(text).filter(|ms| i64::try_from(*ms).is_ok());
        ms.map(Self::from_millis).ok_or_else(|| DurationError(text.to_owned()))
    }
}

/// Formats a single number with the longest unit, up to days, that divides the duration evenly: `30d`, `90m`,
/// `1250ms`.
impl Display for HumanDuration {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        let display_units = PROMETHEUS_UNITS.iter().filter(|(name, _)| !matches!(*name, "y" | "w"));
        let unit = display_units.into_iter().find(|(_, ms)| self.ms > 0 && self.ms.is_multiple_of(*ms));
        let (name, ms) = unit.unwrap_or(&("s", 1_000));
        write!(out, "{}{name}", self.ms / ms)
    }
}

/// A size in bytes, such as `64MiB`, `1.5GB` or `1024`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ByteSize {
    bytes: u64,
}

/// The error for a string that is not a valid size.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a size; use a value such as 4GiB or 500MiB, or a number of bytes")]
pub struct SizeError(String);

impl ByteSize {
    /// Creates a size from bytes.
    #[must_use]
    pub const fn new(bytes: u64) -> Self {
        Self { bytes }
    }

    /// Creates a size from KiB.
    #[must_use]
    pub const fn kib(count: u64) -> Self {
        Self::new(count << 10)
    }

    /// Creates a size from MiB.
    #[must_use]
    pub const fn mib(count: u64) -> Self {
        Self::new(count << 20)
    }

    /// Returns the size in bytes.
    #[must_use]
    pub const fn as_u64(self) -> u64 {
        self.bytes
    }

    /// Returns the size in bytes, saturating at `usize::MAX`.
    #[must_use]
    pub fn as_usize(self) -> usize {
        usize::try_from(self.bytes).unwrap_or(usize::MAX)
    }
}

impl FromStr for ByteSize {
    type Err = SizeError;

    fn from_str(text: &str) -> Result<Self, SizeError> {
        let text = text.trim();
        let invalid = || SizeError(text.to_owned());
        let end = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
        let (number, unit) = text.split_at(end);
        let factor: u64 = match unit.trim().to_ascii_lowercase().as_str() {
            "" | "b" => 1,
            "k" | "kib" => 1 << 10,
            "m" | "mib" => 1 << 20,
            "g" | "gib" => 1 << 30,
            "t" | "tib" => 1 << 40,
            "kb" => 1_000,
            "mb" => 1_000_000,
            "gb" => 1_000_000_000,
            "tb" => 1_000_000_000_000,
            _ => return Err(invalid()),
        };
        let bytes = match number.parse::<u64>() {
            Ok(integer) => integer.checked_mul(factor).ok_or_else(invalid)?,
            Err(_) => (number.parse::<f64>().map_err(|_| invalid())? * factor as f64) as u64,
        };
        Ok(Self { bytes })
    }
}

/// Formats a single number with the largest unit that divides the size evenly: `64MiB`, `1000B`.
impl Display for ByteSize {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        let unit = SIZE_UNITS.iter().find(|(_, bytes)| self.bytes > 0 && self.bytes.is_multiple_of(*bytes));
        let (name, bytes) = unit.unwrap_or(&("B", 1));
        write!(out, "{}{name}", self.bytes / bytes)
    }
}

/// Formats a millisecond timestamp as RFC 3339 in UTC, with fractional digits only as needed.
#[must_use]
pub fn format_timestamp(time_ms: i64) -> String {
    jiff::Timestamp::from_millisecond(time_ms)
        .map_or_else(|_| format!("{time_ms} ms"), |time| time.to_string())
}

/// Deserializes a string or an integer by parsing it with `T`'s `FromStr` implementation.
///
/// # Errors
/// The parse error of `T`, or a type error for any other kind of value.
pub fn deserialize_scalar<'de, T, D>(deserializer: D) -> Result<T, D::Error>
where
    T: FromStr<Err: Display>,
    D: Deserializer<'de>,
{
    struct ScalarVisitor<T>(PhantomData<T>);

    impl<T: FromStr<Err: Display>> Visitor<'_> for ScalarVisitor<T> {
        type Value = T;

        fn expecting(&self, out: &mut Formatter<'_>) -> fmt::Result {
            out.write_str("a number with a unit")
        }

        fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<T, E> {
            text.parse().map_err(E::custom)
        }

        fn visit_u64<E: serde::de::Error>(self, number: u64) -> Result<T, E> {
            self.visit_str(&number.to_string())
        }

        fn visit_i64<E: serde::de::Error>(self, number: i64) -> Result<T, E> {
            self.visit_str(&number.to_string())
        }
    }

    deserializer.deserialize_any(ScalarVisitor(PhantomData))
}

/// Implements serde and `JsonSchema` through `Display` and `FromStr`. `x-value` is the value placeholder
/// shown in `--help`.
macro_rules! impl_string_serde {
    ($name:ident, $value:literal) => {
        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                deserialize_scalar(deserializer)
            }
        }

        impl JsonSchema for $name {
            fn inline_schema() -> bool {
                true
            }

            fn schema_name() -> std::borrow::Cow<'static, str> {
                stringify!($name).into()
            }

            fn json_schema(_: &mut SchemaGenerator) -> Schema {
                json_schema!({ "type": "string", "x-value": $value })
            }
        }
    };
}

impl_string_serde!(HumanDuration, "DURATION");
impl_string_serde!(ByteSize, "BYTES");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_and_normalizes_durations() {
        for (text, ms, formatted) in [
            ("0", 0, "0s"),
            ("0d", 0, "0s"),
            ("250ms", 250, "250ms"),
            ("1250ms", 1_250, "1250ms"),
            (" 90s ", 90_000, "90s"),
            ("60m", 3_600_000, "1h"),
            ("1h30m", 5_400_000, "90m"),
            ("1d2h3m4s5ms", 93_784_005, "93784005ms"),
            ("2w", 14 * 86_400_000, "14d"),
            ("1y", 365 * 86_400_000, "365d"),
        ] {
            let parsed: HumanDuration = text.parse().unwrap();
            assert_eq!((parsed.as_millis(), parsed.to_string().as_str()), (ms, formatted), "{text}");
            assert_eq!(formatted.parse(), Ok(parsed), "{text}");
        }
        for invalid in
            ["", "d", "30", "1.5d", "-1d", "3 d", "1m1h", "1m1m", "1h30", "99999999999999999y", "soon"]
        {
            let error = invalid.parse::<HumanDuration>().unwrap_err().to_string();
            assert!(error.contains("not a duration"), "{invalid}: {error}");
        }
    }

    #[test]
    fn parses_and_normalizes_sizes() {
        for (text, bytes, formatted) in [
            ("0", 0, "0B"),
            ("1000", 1_000, "1000B"),
            ("65536", 65_536, "64KiB"),
            ("1.5GiB", 3 << 29, "1536MiB"),
            (" 500 mb", 500_000_000, "500000000B"),
            ("4G", 4 << 30, "4GiB"),
            ("2KB", 2_000, "2000B"),
            ("18446744073709551615", u64::MAX, "18446744073709551615B"),
        ] {
            let parsed: ByteSize = text.parse().unwrap();
            assert_eq!((parsed.as_u64(), parsed.to_string().as_str()), (bytes, formatted), "{text}");
            assert_eq!(formatted.parse(), Ok(parsed), "{text}");
        }
        for invalid in ["", "GiB", "4 apples", "-1", "1.2.3", "auto", "18446744073709551615K"] {
            let error = invalid.parse::<ByteSize>().unwrap_err().to_string();
            assert!(error.contains("not a size"), "{invalid}: {error}");
        }
    }
}
