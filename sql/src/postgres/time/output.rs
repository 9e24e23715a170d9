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
    let mut text = String::new();
    push_time(nanos, &mut text);
    text
}

fn push_time(nanos: i64, text: &mut String) {
    push_hours(nanos, text);
    for part in [nanos / MINUTE, nanos / SECOND] {
        text.push(':');
        push_two_digits(part % 60, text);
    }

    let mut fraction = (nanos % SECOND).abs();
    text.extend((fraction > 0).then_some('.'));
    while fraction > 0 {
        text.push(last_digit(fraction * 10 / SECOND));
        fraction = fraction * 10 % SECOND;
    }
}

fn push_hours(nanos: i64, text: &mut String) {
    match (nanos / HOUR).abs() {
        hours @ ..100 => push_two_digits(hours, text),
        hours => text.push_str(itoa::Buffer::new().format(hours)),
    }
}

/// Appends the last two digits of a number. With `format!`, timestamps would take half the time of an export.
fn push_two_digits(number: i64, text: &mut String) {
    text.push(last_digit(number / 10));
    text.push(last_digit(number));
}

fn last_digit(number: i64) -> char {
    char::from(b'0' + (number.unsigned_abs() % 10) as u8)
}

/// Formats a `timestamptz` in `zone` as `2025-03-04 17:05:06+09`, or a `timestamp` if there is no zone.
///
/// # Errors
/// Fails outside the years 1 to 9999.
pub fn format_timestamp(nanos: i64, zone: Option<&TimeZone>) -> Result<String> {
    let offset = zone.map(|zone| offset_at(nanos, zone));
    let local = i128::from(nanos) + i128::from(offset.unwrap_or(0));
    let date = to_civil(local)?.date();

    let mut text = String::with_capacity("2025-03-04 17:05:06.123456789+09:00:00.000000000".len());
    push_two_digits(i64::from(date.year() / 100), &mut text);
    for (part, separator) in [(date.year(), '-'), (date.month().into(), '-'), (date.day().into(), ' ')] {
        push_two_digits(part.into(), &mut text);
        text.push(separator);
    }
    push_time(time_of_day(local), &mut text);
    offset.into_iter().for_each(|offset| push_offset(offset, &mut text));
    Ok(text)
}

/// Formats nanoseconds east of UTC as `+09` or `-03:30`.
pub(super) fn format_offset(nanos: i64) -> String {
    let mut text = String::new();
    push_offset(nanos, &mut text);
    text
}

fn push_offset(nanos: i64, text: &mut String) {
    text.push(if nanos < 0 { '-' } else { '+' });
    if nanos % HOUR == 0 {
        return push_hours(nanos, text);
    }
    push_time(nanos, text);
    text.truncate(text.trim_end_matches(":00").len());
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
