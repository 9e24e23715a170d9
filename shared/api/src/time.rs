//! The formats of times and durations in requests.

use std::fmt;
use std::str::FromStr;

use tricord_model::parse_duration_ms;

/// The earliest time that a parameter can specify, in Unix milliseconds.
pub const MIN_TIME_MS: i64 = i64::MIN / 4;
/// The latest time that a parameter can specify, in Unix milliseconds.
pub const MAX_TIME_MS: i64 = i64::MAX / 4;

/// An invalid time or duration. The messages are worded as in Prometheus.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum TimeError {
    /// The text is not a time.
    #[error("cannot parse {0:?} to a valid timestamp")]
    InvalidTime(String),
    /// The text is not a duration.
    #[error("cannot parse {0:?} to a valid duration")]
    InvalidDuration(String),
    /// The duration is too long.
    #[error("cannot parse {0:?} to a valid duration. It overflows int64")]
    DurationOverflow(String),
}

/// A time in Tricord's own APIs, in Unix milliseconds. It is parsed from RFC 3339, from Unix seconds, or from
/// Unix nanoseconds if the number is too large to be seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeParam(pub i64);

impl FromStr for TimeParam {
    type Err = TimeError;

    fn from_str(text: &str) -> Result<Self, TimeError> {
        let from_nanos = |error| text.parse::<i64>().map(|nanos| nanos / 1_000_000).map_err(|_| error);
        parse_time(text).or_else(from_nanos).map(Self)
    }
}

impl fmt::Display for TimeParam {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}", self.0 as f64 / 1000.0)
    }
}

/// A duration in Tricord's own APIs, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DurationParam(pub i64);

impl FromStr for DurationParam {
    type Err = TimeError;

    fn from_str(text: &str) -> Result<Self, TimeError> {
        parse_duration(text).map(Self)
    }
}

impl fmt::Display for DurationParam {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}ms", self.0)
    }
}

/// Parses fractional Unix seconds or RFC 3339, and returns Unix milliseconds.
pub fn parse_time(text: &str) -> Result<i64, TimeError> {
    if let Ok(seconds) = text.parse::<f64>() {
        // As in Prometheus, round the fraction to milliseconds separately from the seconds.
        let millis = seconds.trunc() * 1000.0 + (seconds.fract() * 1000.0).round();
        if millis.is_finite() && (MIN_TIME_MS as f64..=MAX_TIME_MS as f64).contains(&millis) {
            return Ok(millis as i64);
        }
    }
    match text {
        // The minimum and maximum times as Prometheus clients format them.
        "-292273086-05-16T16:47:06Z" => Ok(MIN_TIME_MS),
        "292277025-08-18T07:12:54.999999999Z" => Ok(MAX_TIME_MS),
        _ => parse_rfc3339_ms(text).ok_or_else(|| TimeError::InvalidTime(text.to_owned())),
    }
}

fn parse_rfc3339_ms(text: &str) -> Option<i64> {
    parse_rfc3339(text).map(jiff::Timestamp::as_millisecond)
}

/// Parses a time such as `2026-11-22T01:02:03.5Z`. Also accepts a space instead of the `+` of an offset such
/// as `+02:00`, because an unescaped `+` in a URL decodes to a space.
#[must_use]
pub fn parse_rfc3339(text: &str) -> Option<jiff::Timestamp> {
    text.parse().or_else(|_| text.replace(' ', "+").parse()).ok()
}

/// Parses fractional seconds or a duration such as `1h30m`, and returns milliseconds.
///
/// # Errors
/// If the duration is invalid or too large.
pub fn parse_duration(text: &str) -> Result<i64, TimeError> {
    if let Ok(seconds) = text.parse::<f64>() {
        let millis = seconds * 1000.0;
        if millis.is_nan() || millis.abs() > 9.2e12 * 1000.0 {
            return Err(TimeError::DurationOverflow(text.to_owned()));
        }
        return Ok(millis as i64);
    }
    let ms = parse_duration_ms(text).and_then(|ms| i64::try_from(ms).ok());
    ms.ok_or_else(|| TimeError::InvalidDuration(text.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_seconds_and_rfc3339_times() {
        for (text, expected) in [
            ("1435781451.781", Some(1_435_781_451_781)),
            ("-1.5", Some(-1500)),
            ("2015-07-01T20:10:51.781Z", Some(1_435_781_451_781)),
            ("2015-07-01T22:10:51.781+02:00", Some(1_435_781_451_781)),
            ("2015-07-01T22:10:51.781 02:00", Some(1_435_781_451_781)),
            ("1970-01-01T00:00:00Z", Some(0)),
            ("2024-02-29T00:00:00Z", Some(1_709_164_800_000)),
            ("2023-02-29T00:00:00Z", None),
            ("1763500000000", Some(1_763_500_000_000_000)),
            ("NaN", None),
            ("", None),
            ("2015-07-01", None),
        ] {
            assert_eq!(parse_time(text).ok(), expected, "{text}");
        }
        assert_eq!(parse_time("x").unwrap_err().to_string(), "cannot parse \"x\" to a valid timestamp");
    }

    #[test]
    fn parses_seconds_and_unit_durations() {
        for (text, expected) in [
            ("15", Some(15_000)),
            ("0.5", Some(500)),
            ("1h30m", Some(5_400_000)),
            ("1d5ms", Some(86_400_005)),
            ("1m1h", None),
            ("", None),
            ("5", Some(5000)),
            ("x", None),
            ("1e300", None),
        ] {
            assert_eq!(parse_duration(text).ok(), expected, "{text}");
        }
    }
}
