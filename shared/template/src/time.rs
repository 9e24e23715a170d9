//! A time, as Go's `time.Time` in UTC.

use std::fmt::{self, Display, Formatter};

use jiff::civil::{Date, DateTime, Time};
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};

use crate::layout;

/// From the first moment of the year 1, which for Go is no time, to the Unix epoch.
const BEFORE_EPOCH_S: i64 = 62_135_596_800;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Moment(Timestamp);

/// A float as Go on x86 makes it a whole number: what does not fit is the least of all.
pub(crate) fn to_whole(value: f64) -> i64 {
    // 2^63 itself is the first that does not fit; the comparison is false for NaN.
    if value >= i64::MIN as f64 && value < -(i64::MIN as f64) { value as i64 } else { i64::MIN }
}

impl Moment {
    /// From seconds since the Unix epoch; milliseconds are kept.
    pub(crate) fn from_seconds(seconds: f64) -> Result<Self, String> {
        if !seconds.is_finite() {
            return Err("value is NaN or Inf".into());
        }
        let ns = seconds * 1e9;
        if ns.abs() > i64::MAX as f64 {
            let shown = crate::float::format(seconds, 'g', None);
            return Err(format!(
                "{shown} cannot be represented as a nanoseconds timestamp since it overflows int64"
            ));
        }
        let at = Timestamp::from_millisecond(to_whole(ns) / 1_000_000);
        at.map(Self).map_err(|_| out_of_range())
    }

    /// What a clock shows.
    pub(crate) fn civil(self) -> DateTime {
        TimeZone::UTC.to_datetime(self.0)
    }

    pub(crate) fn nanoseconds(self) -> i128 {
        self.0.as_nanosecond()
    }

    /// Whether it is Go's time before any was set.
    pub(crate) fn is_zero(self) -> bool {
        self.nanoseconds() == -i128::from(BEFORE_EPOCH_S) * 1_000_000_000
    }

    pub(crate) fn after(self, ns: i64) -> Result<Self, String> {
        self.0.checked_add(SignedDuration::from_nanos(ns)).map(Self).map_err(|_| out_of_range())
    }

    /// How much later it is than another time, as far as a length of time reaches.
    pub(crate) fn since(self, other: Self) -> i64 {
        let ns = self.nanoseconds() - other.nanoseconds();
        i64::try_from(ns).unwrap_or(if ns < 0 { i64::MIN } else { i64::MAX })
    }

    /// The time in another year, month and day. There is no 31st of June: it is the first of July.
    pub(crate) fn shifted(self, years: i64, months: i64, days: i64) -> Result<Self, String> {
        let now = self.civil();
        let month = (i64::from(now.month()) - 1).saturating_add(months);
        let year = i64::from(now.year()).saturating_add(years).saturating_add(month.div_euclid(12));
        let day = i64::from(now.day()) - 1;
        let first = || {
            let date =
                Date::new(year.try_into().ok()?, (month.rem_euclid(12) + 1).try_into().ok()?, 1).ok()?;
            let midnight = TimeZone::UTC.to_timestamp(date.to_datetime(Time::midnight())).ok()?;
            let passed_ns = self.nanoseconds().rem_euclid(86_400_000_000_000);
            let days_s = day.checked_add(days)?.checked_mul(86_400)?;
            let passed = SignedDuration::from_nanos(i64::try_from(passed_ns).ok()?);
            midnight.checked_add(SignedDuration::from_secs(days_s)).ok()?.checked_add(passed).ok()
        };
        first().map(Self).ok_or_else(out_of_range)
    }

    /// How far it is behind the last multiple of a length of time, counted from the year 1.
    pub(crate) fn behind(self, step_ns: i64) -> i64 {
        let ns = self.nanoseconds() + i128::from(BEFORE_EPOCH_S) * 1_000_000_000;
        // Smaller than the step.
        i64::try_from(ns.rem_euclid(step_ns.max(1).into())).unwrap_or_default()
    }
}

fn out_of_range() -> String {
    "time is out of range: years are -9999 to 9999".into()
}

impl Display for Moment {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        out.write_str(&layout::format(*self, "2006-01-02 15:04:05.999999999 -0700 MST"))
    }
}
