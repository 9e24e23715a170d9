//! The proleptic Gregorian calendar in UTC, for the date functions and for timestamps in annotations.

/// A calendar date and time of day in UTC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CivilDateTime {
    pub(crate) year: i64,
    /// 1 to 12.
    pub(crate) month: u32,
    /// 1 to 31.
    pub(crate) day: u32,
    pub(crate) hour: u32,
    pub(crate) minute: u32,
    pub(crate) second: u32,
    /// 0 is Sunday.
    pub(crate) weekday: u32,
    /// 1 to 366.
    pub(crate) day_of_year: u32,
}

const SECONDS_PER_DAY: i128 = 86_400;

fn is_leap_year(year: i64) -> bool {
    (year % 4 == 0 && year % 100 != 0) || year % 400 == 0
}

/// Returns the number of days in a month.
pub(crate) fn days_in_month(year: i64, month: u32) -> u32 {
    match month {
        2 if is_leap_year(year) => 29,
        2 => 28,
        4 | 6 | 9 | 11 => 30,
        _ => 31,
    }
}

/// The number of seconds from the earliest time that Go's calendar can represent to the Unix epoch.
const GO_EPOCH_OFFSET_S: i128 = 9_223_372_028_741_760_000;

/// Converts a sample value, in Unix seconds, to a date in the same way as Prometheus.
///
/// NaN and values outside the `i64` range become `i64::MIN`, which matches Go's conversion on x86-64. Times
/// before the start of Go's calendar wrap around to the far future.
pub(crate) fn civil_from_sample(value: f64) -> CivilDateTime {
    let fits = value >= i64::MIN as f64 && value < i64::MAX as f64;
    let unix_s = i128::from(if fits { value as i64 } else { i64::MIN });
    civil_from_i128(if unix_s < -GO_EPOCH_OFFSET_S { unix_s + (1 << 64) } else { unix_s })
}

/// Converts a Unix time in seconds to a date.
pub(crate) fn civil_from_unix(unix_s: i64) -> CivilDateTime {
    civil_from_i128(i128::from(unix_s))
}

fn civil_from_i128(unix_s: i128) -> CivilDateTime {
    let days = unix_s.div_euclid(SECONDS_PER_DAY) as i64;
    let second_of_day = unix_s.rem_euclid(SECONDS_PER_DAY) as u32;
    // Days are counted from 1 March of year 0 in eras of 400 years, so that leap days come last.
    let shifted = days + 719_468;
    let era = shifted.div_euclid(146_097);
    let day_of_era = shifted.rem_euclid(146_097);
    let year_of_era = (day_of_era - day_of_era / 1460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_from_march = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let month_from_march = (5 * day_from_march + 2) / 153;
    let day = (day_from_march - (153 * month_from_march + 2) / 5 + 1) as u32;
    let month = if month_from_march < 10 { month_from_march + 3 } else { month_from_march - 9 } as u32;
    let year = year_of_era + era * 400 + i64::from(month <= 2);
    let day_of_year = (1..month).map(|m| days_in_month(year, m)).sum::<u32>() + day;
    CivilDateTime {
        year,
        month,
        day,
        hour: second_of_day / 3600,
        minute: second_of_day / 60 % 60,
        second: second_of_day % 60,
        weekday: (days + 4).rem_euclid(7) as u32,
        day_of_year,
    }
}

/// Formats a Unix time in seconds like `2006-01-02T15:04:05Z`.
pub(crate) fn format_rfc3339(unix_s: i64) -> String {
    let c = civil_from_unix(unix_s);
    format!("{:04}-{:02}-{:02}T{:02}:{:02}:{:02}Z", c.year, c.month, c.day, c.hour, c.minute, c.second)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn converts_known_dates() {
        assert_eq!(format_rfc3339(0), "1970-01-01T00:00:00Z");
        assert_eq!(format_rfc3339(951_782_399), "2000-02-28T23:59:59Z");
        assert_eq!(format_rfc3339(951_868_799), "2000-02-29T23:59:59Z");
        assert_eq!(format_rfc3339(-1), "1969-12-31T23:59:59Z");
        let c = civil_from_unix(1_700_000_000);
        assert_eq!((c.year, c.month, c.day, c.weekday, c.day_of_year), (2023, 11, 14, 2, 318));
    }

    #[test]
    fn converts_invalid_timestamps_like_prometheus() {
        for value in [f64::NAN, f64::INFINITY, f64::NEG_INFINITY, 1e30] {
            let c = civil_from_sample(value);
            assert_eq!((c.hour, c.minute, c.day_of_year), (15, 30, 339), "{value}");
        }
        assert_eq!(civil_from_sample(-0.9), civil_from_unix(0));
        assert_eq!(civil_from_sample(1_700_000_000.9), civil_from_unix(1_700_000_000));
    }
}
