//! Time ranges of correlation queries.

use serde::{Serialize, Serializer};
use tricord_proxy_engine::Error;

pub(crate) const NANOS_PER_MS: i64 = 1_000_000;
pub(crate) const MINUTE_MS: i64 = 60_000;
/// The latest time whose nanosecond timestamp fits an `i64`.
const MAX_TIME_MS: i64 = i64::MAX / NANOS_PER_MS;

/// A non-empty time range in Unix milliseconds. It is serialized as `start` and `end` in Unix seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Period {
    #[serde(rename = "start", serialize_with = "serialize_seconds")]
    pub(crate) start_ms: i64,
    #[serde(rename = "end", serialize_with = "serialize_seconds")]
    pub(crate) end_ms: i64,
}

pub(crate) fn serialize_seconds<S: Serializer>(time_ms: &i64, serializer: S) -> Result<S::Ok, S::Error> {
    match time_ms % 1000 {
        0 => serializer.serialize_i64(time_ms / 1000),
        _ => serializer.serialize_f64(*time_ms as f64 / 1000.0),
    }
}

impl Period {
    /// Creates a period. `name` identifies it in the error message.
    ///
    /// # Errors
    /// [`Error::BadData`] if the period is empty, or is not between the years 1970 and 2262.
    pub fn new(name: &str, start_ms: i64, end_ms: i64) -> Result<Self, Error> {
        if start_ms >= end_ms {
            return Err(Error::BadData(format!("the {name} must start before it ends")));
        }
        if start_ms < 0 || end_ms > MAX_TIME_MS {
            return Err(Error::BadData(format!("the {name} must be between the years 1970 and 2262")));
        }
        Ok(Self { start_ms, end_ms })
    }

    pub(crate) fn duration_ms(self) -> i64 {
        self.end_ms - self.start_ms
    }

    pub(crate) fn start_ns(self) -> i64 {
        self.start_ms * NANOS_PER_MS
    }

    pub(crate) fn end_ns(self) -> i64 {
        self.end_ms * NANOS_PER_MS
    }

    /// Extends the period on both sides, within the valid range of times.
    pub(crate) fn widen(self, before_ms: i64, after_ms: i64) -> Self {
        Self {
            start_ms: (self.start_ms - before_ms).max(0),
            end_ms: (self.end_ms + after_ms).min(MAX_TIME_MS),
        }
    }

    /// Splits the period into up to `count` consecutive slices of equal length.
    pub(crate) fn slices(self, count: i64) -> impl Iterator<Item = Self> {
        let boundary = move |index: i64| self.start_ms + self.duration_ms() * index / count;
        let slices =
            (0..count).map(move |index| Self { start_ms: boundary(index), end_ms: boundary(index + 1) });
        slices.filter(|slice| slice.duration_ms() > 0)
    }
}
