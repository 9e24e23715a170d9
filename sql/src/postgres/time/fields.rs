//! `extract`, `date_trunc` and `date_bin`.

use datafusion::common::{DataFusionError, Result, exec_datafusion_err, exec_err};
use jiff::civil::Date;
use jiff::tz::TimeZone;

use super::Interval;
use super::calendar::{
    DAY, EPOCH_JULIAN_DAY, HOUR, MICROSECOND, MINUTE, SECOND, add_months, date_start, make_local, offset_at,
    time_of_day, to_civil, to_instant, to_local, to_timestamp,
};
use super::interval::{Unit, length};

/// The days from 1970-01-01 to the next Monday.
pub(super) const FIRST_MONDAY: i64 = 4;

/// The fields of a timestamp, date, time or interval.
#[derive(Default)]
pub(super) struct TimeFields<'a> {
    pub(super) year: i64,
    pub(super) month: i64,
    pub(super) day: i64,
    /// The nanoseconds of the hours and the smaller fields.
    pub(super) time: i64,
    /// The instant, the local time or the length of the interval.
    pub(super) epoch: i128,
    /// The date, unless the value is a time or an interval.
    pub(super) date: Option<Date>,
    /// The time zone of a `timestamptz`.
    pub(super) zone: Option<&'a TimeZone>,
    /// The nanoseconds that `zone` is east of UTC.
    pub(super) offset: i64,
}

impl<'a> TimeFields<'a> {
    pub(super) fn from_local(local: i128) -> Result<Self> {
        let date = to_civil(local)?.date();
        Ok(Self {
            year: date.year().into(),
            month: date.month().into(),
            day: date.day().into(),
            time: time_of_day(local),
            epoch: local,
            date: Some(date),
            ..Self::default()
        })
    }

    pub(super) fn from_instant(instant: i64, zone: &'a TimeZone) -> Result<Self> {
        let offset = offset_at(instant, zone);
        let local = Self::from_local(i128::from(instant) + i128::from(offset))?;
        Ok(Self { epoch: instant.into(), zone: Some(zone), offset, ..local })
    }

    /// Returns the start of a date in `zone`, or without a zone if it is outside the range of timestamps.
    pub(super) fn from_date(days: i64, zone: &'a TimeZone) -> Result<Self> {
        match to_instant(date_start(days), zone) {
            Ok(instant) => Self::from_instant(instant, zone),
            Err(_) => Self::from_local(date_start(days)),
        }
    }

    pub(super) fn from_time(time: i64) -> Self {
        Self::from_interval(Interval::new(0, 0, time))
    }

    pub(super) fn from_interval(span: Interval) -> Self {
        let year = i64::from(span.months / 12);
        // The epoch of an interval counts 365.25 days per year instead of 360.
        let epoch = length(span) + i128::from(year) * i128::from(5 * DAY + 6 * HOUR);
        let month = i64::from(span.months % 12);
        Self { year, month, day: span.days.into(), time: span.nanoseconds, epoch, ..Self::default() }
    }

    pub(super) fn julian_day(&self) -> i64 {
        (self.epoch + i128::from(self.offset)).div_euclid(DAY.into()) as i64 + EPOCH_JULIAN_DAY
    }
}

/// Converts nanoseconds to the nearest float of seconds.
pub(super) fn to_seconds(nanos: i64) -> f64 {
    // The count of microseconds is exact as a float, so the quotient is rounded only once.
    if nanos % MICROSECOND == 0 { (nanos / MICROSECOND) as f64 / 1e6 } else { nanos as f64 / 1e9 }
}

/// Returns the hours or the minutes of a time, or its seconds with their fraction in a smaller unit.
pub(super) fn clock_field(time: i64, unit: i64) -> f64 {
    match unit {
        HOUR => (time / HOUR) as f64,
        MINUTE => (time / MINUTE % 60) as f64,
        _ => (time % MINUTE) as f64 / unit as f64,
    }
}

pub(super) fn unsupported_unit(unit: &str) -> DataFusionError {
    exec_datafusion_err!("the unit \"{unit}\" is not supported for this type")
}

pub(super) fn extract(field: &str, moment: &TimeFields<'_>) -> Result<f64> {
    let unsupported = || unsupported_unit(field);
    let date = || moment.date.ok_or_else(unsupported);
    let offset = || moment.zone.map(|_| moment.offset).ok_or_else(unsupported);

    let value: i64 = match field.to_ascii_lowercase().trim_matches(['\'', '"']) {
        "epoch" => {
            return Ok(i64::try_from(moment.epoch).map_or((moment.epoch / 1_000) as f64 / 1e6, to_seconds));
        }
        "julian" => return date().map(|_| moment.julian_day() as f64 + moment.time as f64 / DAY as f64),
        "dow" => date()?.weekday().to_sunday_zero_offset().into(),
        "isodow" => date()?.weekday().to_monday_one_offset().into(),
        "doy" => date()?.day_of_year().into(),
        "isoyear" => date()?.iso_week_date().year().into(),
        "timezone" => offset()? / SECOND,
        "timezone_hour" => offset()? / HOUR,
        "timezone_minute" => offset()? / MINUTE % 60,
        name => match (Unit::parse(name)?, moment.date.is_some()) {
            (Unit::Nanos(unit), _) => return Ok(clock_field(moment.time, unit)),
            (Unit::Days(1), _) => moment.day,
            (Unit::Days(_), _) => date()?.iso_week_date().week().into(),
            (Unit::Months(1), _) => moment.month,
            (Unit::Months(3), true) => (moment.month + 2) / 3,
            (Unit::Months(3), false) => moment.month / 3 + 1,
            // Centuries and millennia start with the year 1.
            (Unit::Months(months @ 1_200..), true) => (moment.year - 1) / (months / 12) + 1,
            (Unit::Months(months), _) => moment.year / (months / 12),
        },
    };
    Ok(value as f64)
}

/// Returns the start of the unit that contains a local time.
pub(super) fn truncate_local(unit: Unit, local: i128) -> Result<i128> {
    Ok(match unit {
        Unit::Nanos(width) => local - local.rem_euclid(width.into()),
        Unit::Days(days) => local - (local - date_start(FIRST_MONDAY)).rem_euclid(date_start(days)),
        Unit::Months(months) => {
            let time = to_civil(local)?;
            let month = i64::from(time.year()) * 12 + i64::from(time.month()) - 1;
            let origin = if months >= 1_200 { 12 } else { 0 };
            let start = month - (month - origin) % months;
            make_local([start / 12, start % 12 + 1, 1], 0)?
        }
    })
}

/// Truncates an instant. Units below a day keep the instant's offset, so a repeated hour stays separate.
pub(super) fn truncate(unit: &str, instant: i64, zone: &TimeZone) -> Result<i64> {
    let unit = Unit::parse(unit)?;
    let local = to_local(instant, zone);
    let start = truncate_local(unit, local)?;
    match unit {
        Unit::Nanos(_) => to_timestamp(i128::from(instant) - (local - start)),
        _ => to_instant(start, zone),
    }
}

/// Sets the fields of an interval that are smaller than `unit` to zero.
///
/// # Errors
/// Fails if the unit is unknown or a week.
pub fn truncate_interval(unit: &str, span: Interval) -> Result<Interval> {
    Ok(match Unit::parse(unit)? {
        Unit::Months(months) => Interval::new(span.months - span.months % months as i32, 0, 0),
        Unit::Days(1) => Interval { nanoseconds: 0, ..span },
        Unit::Days(_) => return Err(unsupported_unit(unit)),
        Unit::Nanos(width) => Interval { nanoseconds: span.nanoseconds - span.nanoseconds % width, ..span },
    })
}

/// Returns the start of the bin that contains `time`. Unlike in PostgreSQL, the stride can be whole months.
pub(super) fn bin(stride: Interval, time: i64, origin: i64) -> Result<i64> {
    let [time, origin] = [time, origin].map(i128::from);
    if length(stride) <= 0 || (stride.months != 0 && (stride.days != 0 || stride.nanoseconds != 0)) {
        return exec_err!(
            "the stride of date_bin() must be positive, and cannot mix months with smaller units"
        );
    }
    if stride.months == 0 {
        return to_timestamp(time - (time - origin).rem_euclid(length(stride)));
    }

    let month = |local| TimeFields::from_local(local).map(|moment| moment.year * 12 + moment.month);
    let elapsed = month(time)? - month(origin)?;
    let whole_months = elapsed - i64::from(add_months(origin, elapsed)? > time);
    to_timestamp(add_months(origin, whole_months - whole_months.rem_euclid(stride.months.into()))?)
}
