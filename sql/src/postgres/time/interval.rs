//! Arithmetic on intervals, and the units of time.

use datafusion::common::{DataFusionError, Result, exec_datafusion_err, exec_err};

use super::Interval;
use super::calendar::{DAY, HOUR, MICROSECOND, MILLISECOND, MINUTE, SECOND, date_start};

pub(super) const DAYS_PER_MONTH: i64 = 30;

/// A unit of time, as a multiple of one of the three fields of an interval.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unit {
    Months(i64),
    Days(i64),
    Nanos(i64),
}

impl Unit {
    pub(super) fn parse(name: &str) -> Result<Self> {
        Ok(match name.to_ascii_lowercase().as_str() {
            "millennium" | "millenniums" | "millennia" | "mil" | "mils" => Self::Months(12_000),
            "century" | "centuries" | "cent" | "cents" | "c" => Self::Months(1_200),
            "decade" | "decades" | "dec" | "decs" => Self::Months(120),
            "year" | "years" | "yr" | "yrs" | "y" => Self::Months(12),
            "quarter" | "qtr" => Self::Months(3),
            "month" | "months" | "mon" | "mons" => Self::Months(1),
            "week" | "weeks" | "w" => Self::Days(7),
            "day" | "days" | "d" => Self::Days(1),
            "hour" | "hours" | "hr" | "hrs" | "h" => Self::Nanos(HOUR),
            "minute" | "minutes" | "min" | "mins" | "m" => Self::Nanos(MINUTE),
            "second" | "seconds" | "sec" | "secs" | "s" => Self::Nanos(SECOND),
            "millisecond" | "milliseconds" | "msecond" | "mseconds" | "msec" | "msecs" | "ms" => {
                Self::Nanos(MILLISECOND)
            }
            "microsecond" | "microseconds" | "usecond" | "useconds" | "usec" | "usecs" | "us" => {
                Self::Nanos(MICROSECOND)
            }
            "nanosecond" | "nanoseconds" | "ns" => Self::Nanos(1),
            _ => return exec_err!("the unit \"{name}\" is not recognized"),
        })
    }
}

fn out_of_range() -> DataFusionError {
    exec_datafusion_err!("the interval is out of range")
}

/// Returns an interval, or an error if a field is out of range.
pub(crate) fn new_interval(months: i128, days: i128, nanos: i128) -> Result<Interval> {
    let span = || Some(Interval::new(months.try_into().ok()?, days.try_into().ok()?, nanos.try_into().ok()?));
    span().ok_or_else(out_of_range)
}

/// Returns the nanoseconds by which intervals are compared. A month has 30 days, and a day has 24 hours.
pub(crate) fn length(span: Interval) -> i128 {
    date_start(i64::from(span.months) * DAYS_PER_MONTH + i64::from(span.days)) + i128::from(span.nanoseconds)
}

/// Returns the interval with this [`length`] and the most months and days. Arrow compares intervals field by
/// field, which orders these intervals by their length.
pub(crate) fn from_length(nanos: i128) -> Result<Interval> {
    let days = nanos / i128::from(DAY);
    new_interval(
        days / i128::from(DAYS_PER_MONTH),
        days % i128::from(DAYS_PER_MONTH),
        nanos % i128::from(DAY),
    )
}

pub(super) fn saturate(nanos: i128) -> i64 {
    nanos.clamp(i64::MIN.into(), i64::MAX.into()) as i64
}

/// Converts each 24 hours to a day, as PostgreSQL does for the difference of two timestamps.
///
/// # Errors
/// Fails if the days are out of range.
pub fn justify_hours(span: Interval) -> Result<Interval> {
    let nanos = length(Interval { months: 0, ..span });
    new_interval(span.months.into(), nanos / i128::from(DAY), nanos % i128::from(DAY))
}

pub(super) fn justify_days(span: Interval) -> Result<Interval> {
    let whole_days = from_length(length(Interval { nanoseconds: 0, ..span }))?;
    Ok(Interval { nanoseconds: span.nanoseconds, ..whole_days })
}

/// Negates all fields of an interval.
///
/// # Errors
/// Fails if the result is out of range.
pub fn negate(span: Interval) -> Result<Interval> {
    span.checked_neg().ok_or_else(out_of_range)
}

pub(super) fn add_intervals(left: Interval, right: Interval) -> Result<Interval> {
    left.checked_add(right).ok_or_else(out_of_range)
}

pub(super) fn multiply_exactly(span: Interval, factor: i64) -> Result<Interval> {
    let scale = |field: i64| i128::from(field) * i128::from(factor);
    new_interval(scale(span.months.into()), scale(span.days.into()), scale(span.nanoseconds))
}

pub(super) fn multiply(span: Interval, factor: f64) -> Result<Interval> {
    scale_fields(span, |field| field * factor)
}

/// Divides an interval by a number.
pub(crate) fn divide(span: Interval, divisor: f64) -> Result<Interval> {
    if divisor == 0.0 {
        return exec_err!("division by zero");
    }
    scale_fields(span, |field| field / divisor)
}

/// Scales each field, and carries the fractions of months and days over to the next smaller field. The result
/// is rounded to microseconds, unless the interval has nanoseconds.
fn scale_fields(span: Interval, scale: impl Fn(f64) -> f64) -> Result<Interval> {
    let round = |value: f64| (value * 1e6).round_ties_even() / 1e6;
    let months = scale(span.months.into());
    let days = scale(span.days.into());
    let carried_days = round(months.fract() * DAYS_PER_MONTH as f64);
    let carried_seconds = round((days.fract() + carried_days.fract()) * 86_400.0);
    let whole_days = days.trunc() + carried_days.trunc() + (carried_seconds / 86_400.0).trunc();

    let tick = if span.nanoseconds % MICROSECOND == 0 { MICROSECOND } else { 1 };
    let ticks = scale((span.nanoseconds / tick) as f64) + carried_seconds % 86_400.0 * (SECOND / tick) as f64;
    if !ticks.is_finite() {
        return Err(out_of_range());
    }
    new_interval(
        months as i128,
        whole_days as i128,
        (ticks.round_ties_even() as i128).saturating_mul(tick.into()),
    )
}
