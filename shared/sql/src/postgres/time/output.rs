//! Formats dates, times and intervals in PostgreSQL's default styles. Nanoseconds are kept if there are any.

use datafusion::common::Result;
use jiff::tz::TimeZone;

use super::Interval;
use super::calendar::{HOUR, MINUTE, SECOND, date_start, offset_at, time_of_day, to_civil};

/// Formats days since 1970 as `2025-03-04`.
///
/// # Errors
/// Fails outside the years 1 to 9999.
pub fn format_date(days: i64) -> Result<String> {
    Ok(to_civil(date_start(days))?.date().to_string())
}

/// Formats the magnitude of nanoseconds as `17:05:06.5`.
#[must_use]
pub fn format_time(nanos: i64) -> String {
    let [hours, minutes, seconds, fraction] =
        [nanos / HOUR, nanos / MINUTE % 60, nanos / SECOND % 60, nanos % SECOND].map(i64::abs);
    let mut text = format!("{hours:02}:{minutes:02}:{seconds:02}.{fraction:09}");
    text.truncate(text.trim_end_matches('0').trim_end_matches('.').len());
    text
}

/// Formats a `timestamptz` in `zone` as `2025-03-04 17:05:06+09`, or a `timestamp` if there is no zone.
///
/// # Errors
/// Fails outside the years 1 to 9999.
pub fn format_timestamp(nanos: i64, zone: Option<&TimeZone>) -> Result<String> {
    let offset = zone.map(|zone| offset_at(nanos, zone));
    let local = i128::from(nanos) + i128::from(offset.unwrap_or(0));
    let offset = offset.map(format_offset).unwrap_or_default();
    Ok(format!("{} {}{offset}", to_civil(local)?.date(), format_time(time_of_day(local))))
}

/// Formats nanoseconds east of UTC as `+09` or `-03:30`.
pub(super) fn format_offset(nanos: i64) -> String {
    format!("{}{}", if nanos < 0 { '-' } else { '+' }, format_time(nanos).trim_end_matches(":00"))
}

/// Formats an interval as `1 year 2 mons -3 days +04:05:06.5`.
#[must_use]
pub fn format_interval(span: Interval) -> String {
    let mut parts = Vec::new();
    // A positive part has a sign if it follows a negative part.
    let mut plus = "";
    for (count, unit) in [(span.months / 12, "year"), (span.months % 12, "mon"), (span.days, "day")] {
        if count != 0 {
            let sign = if count > 0 { plus } else { "" };
            parts.push(format!("{sign}{count} {unit}{}", if count == 1 { "" } else { "s" }));
            plus = if count < 0 { "+" } else { "" };
        }
    }

    if span.nanoseconds != 0 || parts.is_empty() {
        let sign = if span.nanoseconds < 0 { "-" } else { plus };
        parts.push(format!("{sign}{}", format_time(span.nanoseconds)));
    }
    parts.join(" ")
}
