//! Time conversion and arithmetic for templates. A result is in the time zone of its operand.

use jiff::civil::Date;
use jiff::{SignedDuration, Timestamp};

use crate::time::{GoTime, ZERO_TIME_S};

/// Converts a float as Go does on x86: NaN and out-of-range values become `i64::MIN`.
pub(crate) fn to_int64(value: f64) -> i64 {
    // 2^63 is already out of range. Both comparisons are false for NaN.
    if value >= i64::MIN as f64 && value < -(i64::MIN as f64) { value as i64 } else { i64::MIN }
}

/// Converts seconds since the Unix epoch, with millisecond precision.
pub(crate) fn from_seconds(seconds: f64) -> Result<GoTime, String> {
    if !seconds.is_finite() {
        return Err("value is NaN or Inf".into());
    }
    let ns = seconds * 1e9;
    if ns.abs() > i64::MAX as f64 {
        let formatted = crate::float::format(seconds, 'g', None);
        return Err(format!(
            "{formatted} cannot be represented as a nanoseconds timestamp since it overflows int64"
        ));
    }
    let timestamp = Timestamp::from_millisecond(to_int64(ns) / 1_000_000);
    timestamp.map(GoTime::utc).map_err(|_| out_of_range())
}

pub(super) fn add(time: &GoTime, ns: i64) -> Result<GoTime, String> {
    let timestamp = time.timestamp.checked_add(SignedDuration::from_nanos(ns)).map_err(|_| out_of_range())?;
    Ok(time.with_timestamp(timestamp))
}

/// Returns `time - other` in nanoseconds, saturating.
pub(super) fn subtract(time: &GoTime, other: &GoTime) -> i64 {
    let ns = time.timestamp.as_nanosecond() - other.timestamp.as_nanosecond();
    i64::try_from(ns).unwrap_or(if ns < 0 { i64::MIN } else { i64::MAX })
}

/// Adds calendar units and normalizes the result: June 31 becomes July 1.
pub(super) fn add_date(time: &GoTime, years: i64, months: i64, days: i64) -> Result<GoTime, String> {
    let civil = time.civil();
    let month = (i64::from(civil.month()) - 1).saturating_add(months);
    let year = i64::from(civil.year()).saturating_add(years).saturating_add(month.div_euclid(12));
    let day = i64::from(civil.day()) - 1;
    let compute = || {
        let date = Date::new(year.try_into().ok()?, (month.rem_euclid(12) + 1).try_into().ok()?, 1).ok()?;
        let first_of_month = date.to_datetime(civil.time());
        let days_s = day.checked_add(days)?.checked_mul(86_400)?;
        first_of_month.checked_add(SignedDuration::from_secs(days_s)).ok()
    };
    compute().and_then(|civil| time.with_civil(civil)).ok_or_else(out_of_range)
}

/// Returns the nanoseconds since the last multiple of `step_ns`, counted from Go's zero time.
pub(super) fn remainder(time: &GoTime, step_ns: i64) -> i64 {
    let ns = time.timestamp.as_nanosecond() - i128::from(ZERO_TIME_S) * 1_000_000_000;
    // The remainder is less than the step, so it fits.
    i64::try_from(ns.rem_euclid(step_ns.max(1).into())).unwrap_or_default()
}

fn out_of_range() -> String {
    "time is out of range: years are -9999 to 9999".into()
}
