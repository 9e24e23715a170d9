//! Conversions between instants, local times and calendar dates, and arithmetic on them.

use datafusion::common::{DataFusionError, Result, exec_datafusion_err, exec_err};
use jiff::civil::{Date, DateTime, Time};
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};
use jiff::{SignedDuration, Span, Timestamp};

use super::Interval;
use super::interval::{negate, new_interval};

pub(super) const MICROSECOND: i64 = 1_000;
pub(super) const MILLISECOND: i64 = 1_000_000;
pub(super) const SECOND: i64 = 1_000_000_000;
pub(super) const MINUTE: i64 = 60 * SECOND;
pub(super) const HOUR: i64 = 60 * MINUTE;
pub(super) const DAY: i64 = 24 * HOUR;
/// The Julian day number of 1970-01-01.
pub(super) const EPOCH_JULIAN_DAY: i64 = 2_440_588;

/// The days from 1970 to 2000, the year from which PostgreSQL counts.
const ORIGIN_DAYS: i64 = 10_957;
const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
/// The days from 0001-01-01 to 9999-12-31.
const DATE_RANGE: std::ops::RangeInclusive<i128> = -719_162..=2_932_896;

fn date_out_of_range() -> DataFusionError {
    exec_datafusion_err!("the date is out of range: the years 1 to 9999 are supported")
}

/// Checks that an instant or local time is in the range of timestamps.
pub(super) fn to_timestamp(nanos: i128) -> Result<i64> {
    i64::try_from(nanos).map_err(|_| {
        exec_datafusion_err!("the timestamp is out of range: the years 1678 to 2261 are supported")
    })
}

/// Returns the date of a local time, in days since 1970.
pub(super) fn to_date(local: i128) -> Result<i64> {
    let days = local.div_euclid(DAY.into());
    DATE_RANGE.contains(&days).then_some(days as i64).ok_or_else(date_out_of_range)
}

pub(super) fn date_start(days: i64) -> i128 {
    i128::from(days) * i128::from(DAY)
}

pub(super) fn time_of_day(local: impl Into<i128>) -> i64 {
    local.into().rem_euclid(DAY.into()) as i64
}

pub(super) fn to_civil(local: i128) -> Result<DateTime> {
    let midnight = SignedDuration::from_hours(to_date(local)? * 24);
    EPOCH
        .checked_add(midnight + SignedDuration::from_nanos(time_of_day(local)))
        .map_err(|_| date_out_of_range())
}

pub(super) fn from_civil(time: DateTime) -> i128 {
    time.duration_since(EPOCH).as_nanos()
}

pub(super) fn to_jiff(instant: i64) -> Timestamp {
    // The range of `Timestamp` contains every `i64` of nanoseconds.
    Timestamp::from_nanosecond(instant.into()).unwrap_or_default()
}

fn offset_nanos(offset: Offset) -> i64 {
    i64::from(offset.seconds()) * SECOND
}

/// Returns the nanoseconds that `zone` is east of UTC at an instant.
pub(super) fn offset_at(instant: i64, zone: &TimeZone) -> i64 {
    offset_nanos(zone.to_offset(to_jiff(instant.saturating_sub(instant.rem_euclid(SECOND)))))
}

pub(super) fn to_local(instant: i64, zone: &TimeZone) -> i128 {
    i128::from(instant) + i128::from(offset_at(instant, zone))
}

/// Returns the instant of a local time. A time that a clock change skips or repeats gets the later instant.
pub(super) fn to_instant(local: i128, zone: &TimeZone) -> Result<i64> {
    let (AmbiguousOffset::Unambiguous { offset }
    | AmbiguousOffset::Gap { before: offset, .. }
    | AmbiguousOffset::Fold { after: offset, .. }) = zone.to_ambiguous_timestamp(to_civil(local)?).offset();
    to_timestamp(local - i128::from(offset_nanos(offset)))
}

/// Adds months to a local time. A day that the resulting month lacks becomes its last day.
pub(super) fn add_months(local: i128, months: i64) -> Result<i128> {
    let time = to_civil(local)?;
    let sum = Span::new().try_months(months).and_then(|span| time.checked_add(span));
    sum.map(from_civil).map_err(|_| date_out_of_range())
}

/// Adds the months and then the days on the calendar of `zone`, and the rest as elapsed time.
pub(super) fn add_interval(mut instant: i64, span: Interval, zone: &TimeZone) -> Result<i64> {
    if span.months != 0 {
        instant = to_instant(add_months(to_local(instant, zone), span.months.into())?, zone)?;
    }
    if span.days != 0 {
        instant = to_instant(to_local(instant, zone) + date_start(span.days.into()), zone)?;
    }
    to_timestamp(i128::from(instant) + i128::from(span.nanoseconds))
}

/// Subtracts two instants field by field. A borrowed month has as many days as the earlier instant's month.
pub(super) fn age(end: i64, start: i64, zone: &TimeZone) -> Result<Interval> {
    if end < start {
        return negate(age(start, end, zone)?);
    }
    let end = to_civil(to_local(end, zone))?;
    let start = to_civil(to_local(start, zone))?;

    let nanos = end.time().duration_since(start.time()).as_nanos();
    let days = i128::from(end.day() - start.day()) - i128::from(nanos < 0);
    let months = i128::from(end.year() - start.year()) * 12 + i128::from(end.month() - start.month());
    let borrowed = i128::from(days < 0);
    new_interval(
        months - borrowed,
        days + borrowed * i128::from(start.days_in_month()),
        time_of_day(nanos).into(),
    )
}

/// Rounds nanoseconds to `digits` decimal places of a second, away from zero in a tie.
pub(super) fn round(nanos: i128, digits: i64) -> i128 {
    let unit = 10_i128.pow(9 - digits.clamp(0, 9) as u32);
    (nanos + nanos.signum() * (unit / 2)) / unit * unit
}

/// Rounds a timestamp. As in PostgreSQL, ties round away from the year 2000.
pub(super) fn round_timestamp(time: i64, digits: i64) -> Result<i64> {
    let origin = date_start(ORIGIN_DAYS);
    to_timestamp(origin + round(i128::from(time) - origin, digits))
}

/// Converts seconds to nanoseconds. It rounds to microseconds, because a float has no more precision today.
pub(super) fn seconds_to_nanos(seconds: f64) -> Result<i128> {
    if seconds.is_nan() || seconds.abs() > 1e15 {
        return exec_err!("{seconds} seconds are out of range");
    }
    Ok((seconds * 1e6).round_ties_even() as i128 * i128::from(MICROSECOND))
}

/// Converts Unix seconds to an instant, with the same rounding errors as PostgreSQL.
pub(super) fn from_unix_seconds(seconds: f64) -> Result<i64> {
    to_timestamp(date_start(ORIGIN_DAYS) + seconds_to_nanos(seconds - (ORIGIN_DAYS * 86_400) as f64)?)
}

pub(super) fn make_time(hour: i64, minute: i64, second: f64) -> Result<i64> {
    let has_valid_fields =
        (0..=24).contains(&hour) && (0..60).contains(&minute) && (0.0..=60.0).contains(&second);
    let nanos = seconds_to_nanos(second)? as i64;
    let time = has_valid_fields.then(|| hour * HOUR + minute * MINUTE + nanos).filter(|time| *time <= DAY);
    time.ok_or_else(|| exec_datafusion_err!("time field value out of range: {hour}:{minute:02}:{second:02}"))
}

/// Returns the local time that is `time` nanoseconds after the start of a date.
pub(super) fn make_local([year, month, day]: [i64; 3], time: i64) -> Result<i128> {
    let date = || Date::new(year.try_into().ok()?, month.try_into().ok()?, day.try_into().ok()?).ok();
    match date().filter(|_| year > 0) {
        Some(date) => Ok(from_civil(date.to_datetime(Time::midnight())) + i128::from(time)),
        None => exec_err!("date field value out of range: {year}-{month:02}-{day:02}"),
    }
}
