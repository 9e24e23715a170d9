//! Time ranges of correlation queries.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::time_units::NANOS_PER_MS;

/// The latest time whose nanosecond timestamp fits an `i64`.
const MAX_TIME_MS: i64 = i64::MAX / NANOS_PER_MS;

/// A non-empty time range. JSON has its bounds in Unix seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Period {
    /// The start of the range.
    #[serde(rename = "start", with = "unix_seconds")]
    #[schemars(with = "f64")]
    pub start_ms: i64,
    /// The end of the range.
    #[serde(rename = "end", with = "unix_seconds")]
    #[schemars(with = "f64")]
    pub end_ms: i64,
}

/// A period that is empty or out of range.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct InvalidPeriod(String);

/// Serde format of a time that is Unix milliseconds in memory and Unix seconds in JSON.
pub mod unix_seconds {
    use serde::{Deserialize, Deserializer, Serializer};

    /// Writes whole seconds as an integer, and other times as a fraction.
    pub fn serialize<S: Serializer>(time_ms: &i64, serializer: S) -> Result<S::Ok, S::Error> {
        match time_ms % 1000 {
            0 => serializer.serialize_i64(time_ms / 1000),
            _ => serializer.serialize_f64(*time_ms as f64 / 1000.0),
        }
    }

    /// Reads seconds and rounds them to milliseconds.
    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<i64, D::Error> {
        f64::deserialize(deserializer).map(|seconds| (seconds * 1000.0).round() as i64)
    }
}

impl Period {
    /// Creates a period. `name` identifies it in the error message.
    ///
    /// # Errors
    /// If the period is empty, or is not between the years 1970 and 2262.
    pub fn new(name: &str, start_ms: i64, end_ms: i64) -> Result<Self, InvalidPeriod> {
        if start_ms >= end_ms {
            return Err(InvalidPeriod(format!("the {name} must start before it ends")));
        }
        if start_ms < 0 || end_ms > MAX_TIME_MS {
            return Err(InvalidPeriod(format!("the {name} must be between the years 1970 and 2262")));
        }
        Ok(Self { start_ms, end_ms })
    }

    /// Returns the length in milliseconds.
    #[inline]
    pub fn duration_ms(self) -> i64 {
        self.end_ms - self.start_ms
    }

    /// Returns the start in Unix nanoseconds.
    #[inline]
    pub fn start_ns(self) -> i64 {
        self.start_ms * NANOS_PER_MS
    }

    /// Returns the end in Unix nanoseconds.
    #[inline]
    pub fn end_ns(self) -> i64 {
        self.end_ms * NANOS_PER_MS
    }

    /// Extends the period on both sides, within the valid range of times.
    pub fn widen(self, before_ms: i64, after_ms: i64) -> Self {
        Self {
            start_ms: (self.start_ms - before_ms).max(0),
            end_ms: (self.end_ms + after_ms).min(MAX_TIME_MS),
        }
    }

    /// Splits the period into up to `count` consecutive slices of equal length.
    pub fn slices(self, count: i64) -> impl Iterator<Item = Self> {
        let boundary = move |index: i64| self.start_ms + self.duration_ms() * index / count;
        let slices =
            (0..count).map(move |index| Self { start_ms: boundary(index), end_ms: boundary(index + 1) });
        slices.filter(|slice| slice.duration_ms() > 0)
    }
}
