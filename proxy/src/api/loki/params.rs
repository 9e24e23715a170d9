//! Parses the time, step and limit parameters of the Loki API.

use tricord_api::time::parse_rfc3339;
use tricord_engine::Error;
use tricord_engine::plan::logql::LogRange;
use tricord_model::time_units::{NANOS_PER_MS, NANOS_PER_SECOND};

use crate::api::context::RequestContext;
use crate::api::params::RequestParams;

/// Maximum number of lines that one query may request.
pub(super) const MAX_LINES: u64 = 50_000;
const DEFAULT_LINE_LIMIT: u64 = 100;
/// Maximum number of steps in a range query.
const MAX_STEPS: i64 = 11_000;
/// Length of the time range if neither `start` nor `since` is set.
const DEFAULT_SINCE_MS: i64 = 3_600_000;
/// Approximate number of steps if `step` is not set.
const DEFAULT_STEPS: i64 = 250;

/// Returns the time of the request, in Unix nanoseconds.
pub(super) fn now_ns(context: &RequestContext) -> i64 {
    context.now_ms.saturating_mul(NANOS_PER_MS)
}

/// Parses a time parameter as Unix nanoseconds. Returns `None` if it is not set.
pub(super) fn parse_time_param(params: &RequestParams, name: &str) -> Result<Option<i64>, Error> {
    match params.get(name) {
        "" => Ok(None),
        text => parse_time(text).map(Some).ok_or_else(|| {
            let reason =
                format!("cannot parse {text:?} as a time: use Unix seconds, Unix nanoseconds or RFC 3339");
            Error::invalid_parameter(name, reason)
        }),
    }
}

/// Parses RFC 3339 or a Unix time. A number is in seconds if it has a decimal point or at most ten digits,
/// and in nanoseconds otherwise.
fn parse_time(text: &str) -> Option<i64> {
    if text.contains('.')
        && let Ok(seconds) = text.parse::<f64>()
    {
        // Round to milliseconds, because an `f64` represents current Unix times only to about 0.2 µs.
        let (whole_seconds, millis) = (seconds.trunc(), (seconds.fract() * 1000.0).round());
        let nanos = whole_seconds * NANOS_PER_SECOND as f64;
        let is_representable = nanos.is_finite() && nanos.abs() < i64::MAX as f64;
        return is_representable.then(|| {
            (whole_seconds as i64)
                .saturating_mul(NANOS_PER_SECOND)
                .saturating_add(millis as i64 * NANOS_PER_MS)
        });
    }
    match text.parse::<i64>() {
        Ok(seconds) if text.len() <= 10 => Some(seconds.saturating_mul(NANOS_PER_SECOND)),
        Ok(nanos) => Some(nanos),
        Err(_) => i64::try_from(parse_rfc3339(text)?.as_nanosecond()).ok(),
    }
}

/// Parses the time range from `start`, `end` and `since`.
pub(super) fn parse_range(context: &RequestContext) -> Result<LogRange, Error> {
    let end_ns = parse_time_param(&context.params, "end")?.unwrap_or_else(|| now_ns(context));
    parse_range_ending_at(context, end_ns)
}

/// Parses `start` and `since` for a range that ends at `end_ns`.
pub(super) fn parse_range_ending_at(context: &RequestContext, end_ns: i64) -> Result<LogRange, Error> {
    let now_ns = now_ns(context);
    let since_ms = context.params.duration("since")?.unwrap_or(DEFAULT_SINCE_MS);
    // If the range ends in the future, count `since` back from now, because the future has no data.
    let start_ns = parse_time_param(&context.params, "start")?
        .unwrap_or_else(|| end_ns.min(now_ns).saturating_sub(since_ms.saturating_mul(NANOS_PER_MS)));
    if end_ns < start_ns {
        Err(Error::invalid_parameter("end", "end must not be before start"))
    } else {
        Ok(LogRange { start_ns, end_ns })
    }
}

/// Parses `step` in nanoseconds, or derives a default from `range`.
pub(super) fn parse_step(context: &RequestContext, range: LogRange) -> Result<i64, Error> {
    let length_ns = range.end_ns.saturating_sub(range.start_ns);
    let step_ns = match context.params.duration("step")? {
        None => (length_ns / DEFAULT_STEPS / NANOS_PER_SECOND).max(1) * NANOS_PER_SECOND,
        Some(millis) if millis <= 0 => {
            return Err(Error::invalid_parameter("step", "must be greater than zero"));
        }
        Some(millis) => millis.saturating_mul(NANOS_PER_MS),
    };
    if length_ns / step_ns > MAX_STEPS {
        let reason =
            format!("the query exceeds the limit of {MAX_STEPS} steps: use a longer step or a shorter range");
        return Err(Error::invalid_parameter("step", reason));
    }
    Ok(step_ns)
}

/// Parses `interval` in nanoseconds. Zero, the default, returns every line.
pub(super) fn parse_interval(params: &RequestParams) -> Result<i64, Error> {
    match params.duration("interval")? {
        Some(millis) if millis < 0 => Err(Error::invalid_parameter("interval", "must not be negative")),
        millis => Ok(millis.unwrap_or(0).saturating_mul(NANOS_PER_MS)),
    }
}

/// Parses a line limit between 1 and [`MAX_LINES`].
pub(super) fn parse_line_limit(params: &RequestParams, name: &str) -> Result<u32, Error> {
    match parse_positive_count(params, name, DEFAULT_LINE_LIMIT)? {
        lines if lines > MAX_LINES => Err(Error::invalid_parameter(
            name,
            format!("at most {MAX_LINES} lines can be requested per query"),
        )),
        lines => Ok(lines as u32),
    }
}

/// Parses a count of at least one. Returns `default` if the parameter is not set.
pub(super) fn parse_positive_count(params: &RequestParams, name: &str, default: u64) -> Result<u64, Error> {
    match params.get(name) {
        "" => Ok(default),
        _ => match params.count(name)? {
            0 => Err(Error::invalid_parameter(name, "must be greater than zero")),
            count => Ok(count),
        },
    }
}

/// Returns whether `direction` requests the oldest lines first.
pub(super) fn is_forward(params: &RequestParams) -> Result<bool, Error> {
    match params.get("direction").to_ascii_lowercase().as_str() {
        "" | "backward" => Ok(false),
        "forward" => Ok(true),
        other => Err(Error::invalid_parameter(
            "direction",
            format!("unknown direction {other:?}: use forward or backward"),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: i64 = 1_700_000_000_000;

    fn context(text: &str) -> RequestContext {
        RequestContext { now_ms: NOW_MS, ..RequestContext::from_query_string(text) }
    }

    fn range_in_seconds(text: &str) -> Option<(i64, i64)> {
        let LogRange { start_ns, end_ns } = parse_range(&context(text)).ok()?;
        Some((start_ns / NANOS_PER_SECOND, end_ns / NANOS_PER_SECOND))
    }

    #[test]
    fn infers_time_unit_from_digit_count() {
        for (text, expected) in [
            ("4000000000", Some(4_000_000_000_000_000_000)),
            ("1700000000", Some(1_700_000_000_000_000_000)),
            ("1700000000123456789", Some(1_700_000_000_123_456_789)),
            // Milliseconds are interpreted as nanoseconds, as in Loki.
            ("1700000000123", Some(1_700_000_000_123)),
            ("1700000000.5", Some(1_700_000_000_500_000_000)),
            ("2023-11-14T22:13:20Z", Some(1_700_000_000_000_000_000)),
            ("2023-11-15T00:13:20.000000001+02:00", Some(1_700_000_000_000_000_001)),
            ("9999999999", Some(i64::MAX)),
            ("9223372036.999", Some(i64::MAX)),
            ("1e300.5", None),
            ("1.5e300", None),
            ("x", None),
            ("NaN.", None),
        ] {
            assert_eq!(parse_time(text), expected, "{text}");
        }
    }

    #[test]
    fn range_defaults_to_one_hour() {
        let now = NOW_MS / 1000;
        assert_eq!(range_in_seconds(""), Some((now - 3600, now)));
        assert_eq!(range_in_seconds("since=1m&end=1000"), Some((940, 1000)));
        assert_eq!(range_in_seconds("since=1m&start=5&end=1000"), Some((5, 1000)));
        assert_eq!(range_in_seconds("end=1800000000"), Some((now - 3600, 1_800_000_000)));
        assert_eq!(range_in_seconds("start=7&end=7"), Some((7, 7)));
        assert_eq!(range_in_seconds("start=8&end=7"), None);
        assert_eq!(range_in_seconds("start=x"), None);
    }

    #[test]
    fn derives_default_step_and_limits_step_count() {
        let step_for = |step: &str, length: i64| {
            let range = LogRange { start_ns: 0, end_ns: length * NANOS_PER_SECOND };
            step_ms(&context(step), range)
        };
        fn step_ms(context: &RequestContext, range: LogRange) -> Option<i64> {
            parse_step(context, range).ok().map(|nanos| nanos / NANOS_PER_MS)
        }
        assert_eq!(step_for("", 6400), Some(25_000));
        assert_eq!(step_for("", 10), Some(1000));
        assert_eq!(step_for("step=60", 600), Some(60_000));
        assert_eq!(step_for("step=1m0s", 600), Some(60_000));
        assert_eq!(step_for("step=0.5", 600), Some(500));
        assert_eq!(step_for("step=5ms", 1), Some(5));
        for invalid in ["step=0", "step=-1", "step=x", "step=1ms"] {
            assert_eq!(step_for(invalid, 600), None, "{invalid}");
        }
    }

    #[test]
    fn validates_limit_direction_and_interval() {
        let limit = |text: &str| parse_line_limit(&context(text).params, "limit").ok();
        assert_eq!([limit(""), limit("limit=7"), limit("limit=50000")], [Some(100), Some(7), Some(50_000)]);
        assert!(["limit=0", "limit=-1", "limit=x", "limit=50001"].iter().all(|text| limit(text).is_none()));
        let forward = |text: &str| is_forward(&context(text).params).ok();
        let queries = ["", "direction=FORWARD", "direction=Backward", "direction=sideways"];
        assert_eq!(queries.map(forward), [Some(false), Some(true), Some(false), None]);
        let interval = |text: &str| parse_interval(&context(text).params).ok();
        assert_eq!(
            [interval(""), interval("interval=15s"), interval("interval=-1")],
            [Some(0), Some(15 * NANOS_PER_SECOND), None]
        );
    }
}
