//! Time arguments and time ranges.

use jiff::Timestamp;
use serde_json::Value;
use tricord_api::client::seconds_to_ms;
use tricord_api::time::TimeParam;
use tricord_model::parse_duration_ms;
pub(crate) use tricord_model::time_units::{HOUR_MS, MINUTE_MS};

/// The year 2255. Every API can represent the times from 1970 until then in nanoseconds.
const MAX_TIME_MS: i64 = 9_000_000_000_000;

/// A time range in Unix milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TimeRange {
    pub(crate) start_ms: i64,
    pub(crate) end_ms: i64,
}

impl TimeRange {
    /// Reads the `start` and `end` of a correlation response, which are in seconds.
    pub(crate) fn from_response(period: &Value) -> Self {
        let time_ms = |seconds: &Value| seconds.as_f64().map_or(0, seconds_to_ms);
        Self { start_ms: time_ms(&period["start"]), end_ms: time_ms(&period["end"]) }
    }

    /// Returns the parameters `start` and `end` of the compatibility APIs.
    pub(crate) fn to_pairs(self) -> [(&'static str, String); 2] {
        [("start", format_seconds(self.start_ms)), ("end", format_seconds(self.end_ms))]
    }

    pub(crate) fn start(self) -> TimeParam {
        TimeParam(self.start_ms)
    }

    pub(crate) fn end(self) -> TimeParam {
        TimeParam(self.end_ms)
    }

    pub(crate) fn duration_ms(self) -> i64 {
        self.end_ms - self.start_ms
    }
}

/// Returns the current time, rounded up to a second, because roll-ups can only serve whole seconds.
pub(crate) fn now_ms() -> i64 {
    (Timestamp::now().as_second() + 1) * 1000
}

/// Parses `now`, `now-DURATION`, RFC 3339, or a Unix time in seconds, milliseconds, microseconds or nanoseconds.
pub(crate) fn parse_time(text: &str, now_ms: i64) -> Option<i64> {
    let time_ms = if text == "now" {
        now_ms
    } else if let Some(duration) = text.strip_prefix("now-") {
        now_ms - i64::try_from(parse_duration_ms(duration)?).ok()?
    } else if let Ok(number) = text.parse::<f64>() {
        let units = [(1e11, 1e3), (1e14, 1.0), (1e17, 1e-3), (1e20, 1e-6)];
        let (_, unit_ms) = units.into_iter().find(|(limit, _)| number < *limit)?;
        (number * unit_ms).round() as i64
    } else {
        text.parse::<Timestamp>().ok()?.as_millisecond()
    };
    (0..MAX_TIME_MS).contains(&time_ms).then_some(time_ms)
}

/// Formats a time as Unix seconds, which all APIs and the UI accept.
pub(crate) fn format_seconds(time_ms: i64) -> String {
    (time_ms as f64 / 1000.0).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_relative_and_absolute_times() {
        const NOW_MS: i64 = 1_700_000_000_000;
        for (text, expected) in [
            ("now", Some(NOW_MS)),
            ("now-1h30m", Some(NOW_MS - 90 * MINUTE_MS)),
            ("2023-11-14T23:13:20.25+01:00", Some(NOW_MS + 250)),
            ("1700000000.5", Some(NOW_MS + 500)),
            ("1700000000001", Some(NOW_MS + 1)),
            ("1700000000002000", Some(NOW_MS + 2)),
            ("1700000000003000000", Some(NOW_MS + 3)),
            ("now-100y", None),
            ("now-", None),
            ("yesterday", None),
            ("2023-11-14 23:13", None),
            ("-5", None),
            ("NaN", None),
        ] {
            assert_eq!(parse_time(text, NOW_MS), expected, "{text}");
        }
    }
}
