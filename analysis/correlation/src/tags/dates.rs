//! Parses the bounds of validity intervals, in the date formats that spreadsheets save.

use jiff::Timestamp;
use jiff::civil::{Date, DateTime, Time};
use jiff::tz::{Offset, TimeZone};
use tricord_engine::Error;
pub(super) use tricord_model::time_units::DAY_MS;

/// The cells that mean an open bound, in lowercase.
const OPEN_BOUNDS: [&str; 7] = ["", "-", "null", "none", "na", "n/a", "nat"];
const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];
const WEEKDAYS: [&str; 7] = ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];
/// The serial number of 1970-01-01 in Excel's 1900 date system.
const EXCEL_EPOCH_DAYS: f64 = 25_569.0;
/// The serial number of 9999-12-31.
const EXCEL_MAX_DAYS: &str = "2958465";
/// The start of the year 1700. Earlier times are probably typing errors.
const MIN_TIME_MS: i64 = -8_520_336_000_000;
/// The start of the year 9999, which databases use for an open end.
const OPEN_END_MS: i64 = 253_370_764_800_000;
const INVALID_DATE: &str = "is not a valid date; use a form such as 2026-11-01 or 2026-11-01T09:30:00Z";

/// The order of the numbers in a date that does not start with a four-digit year.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DateOrder {
    Dmy,
    Mdy,
    Ymd,
}

/// The parameters that resolve ambiguous dates.
#[derive(Clone, Debug)]
pub struct DateOptions {
    /// The order that the client has specified.
    order: Option<DateOrder>,
    /// The order that the file's unambiguous dates have in common.
    inferred_order: Option<DateOrder>,
    /// The time zone of times without a UTC offset.
    zone: TimeZone,
}

impl Default for DateOptions {
    fn default() -> Self {
        Self { order: None, inferred_order: None, zone: TimeZone::UTC }
    }
}

impl DateOptions {
    /// Parses the parameters `date_order` and `timezone`. Either may be empty.
    ///
    /// # Errors
    /// [`Error::BadData`] if a value is invalid.
    pub fn from_parameters(date_order: &str, timezone: &str) -> Result<Self, Error> {
        let order = match date_order {
            "" => None,
            "dmy" => Some(DateOrder::Dmy),
            "mdy" => Some(DateOrder::Mdy),
            "ymd" => Some(DateOrder::Ymd),
            _ => return Err(Error::invalid_parameter("date_order", "expected dmy, mdy or ymd")),
        };
        let zone = match timezone {
            "" => Some(TimeZone::UTC),
            _ => parse_offset(&timezone.to_ascii_lowercase()).or_else(|| TimeZone::get(timezone).ok()),
        };
        let expected = "expected a name such as Europe/Berlin or an offset such as -05:00";
        let zone = zone.ok_or_else(|| Error::invalid_parameter("timezone", expected))?;
        Ok(Self { order, inferred_order: None, zone })
    }

    /// Returns options that also know the order of day and month, if the dates in `cells` prove it.
    pub(super) fn with_inferred_order(&self, cells: &[&str]) -> Self {
        let proven_order = |cell: &&str| {
            let text = cell.to_ascii_lowercase();
            match split_date(split_time(&text).0)[..] {
                [first, second, year] if first.len() <= 2 && year.len() == 4 => {
                    find_only_order(first.parse().ok()?, second.parse().ok()?)
                }
                _ => None,
            }
        };
        let orders: Vec<DateOrder> = cells.iter().filter_map(proven_order).collect();
        let inferred_order =
            orders.first().copied().filter(|first| orders.iter().all(|order| order == first));
        Self { inferred_order, ..self.clone() }
    }

    /// Returns a time in Unix milliseconds, or `None` for an empty cell. The years 1 and 9999 become
    /// `i64::MIN` and `i64::MAX`. An error is a predicate whose subject is the cell.
    pub(super) fn parse_time(&self, cell: &str) -> Result<Option<i64>, String> {
        let text = cell.to_ascii_lowercase();
        if OPEN_BOUNDS.contains(&text.as_str()) {
            return Ok(None);
        }
        let digits = text.split(['.', ',']).next().unwrap_or_default();
        let is_integer_part = digits.bytes().all(|byte| byte.is_ascii_digit());
        let time_ms = match text.replace(',', ".").parse::<f64>() {
            Ok(number) if is_integer_part => self.parse_number(digits, number),
            _ => self.parse_text(&text)?,
        };
        match time_ms {
            Some(OPEN_END_MS..) => Ok(Some(i64::MAX)),
            Some(i64::MIN | MIN_TIME_MS..) => Ok(time_ms),
            _ => Err(INVALID_DATE.to_owned()),
        }
    }

    /// Parses a number, whose meaning follows from the length of `digits`, its integer part.
    fn parse_number(&self, digits: &str, number: f64) -> Option<i64> {
        match digits.len() {
            // An Excel serial date: days in local time, with the time of day as the fraction.
            5 if number < 100_000.0 => {
                let seconds = ((number - EXCEL_EPOCH_DAYS) * 86_400.0).round() as i64;
                to_unix_ms(Offset::UTC.to_datetime(Timestamp::from_second(seconds).ok()?), &self.zone)
            }
            7 if digits == EXCEL_MAX_DAYS => Some(i64::MAX),
            8 => {
                let date = build_date(&digits[..4], digits[4..6].parse().ok()?, &digits[6..])?;
                to_unix_ms(date.to_datetime(Time::midnight()), &self.zone)
            }
            10 => Some((number * 1000.0).round() as i64),
            13 => Some(number as i64),
            _ => None,
        }
    }

    /// Parses a date with an optional time of day. Returns `None` if it is invalid, and an error if it is
    /// ambiguous.
    fn parse_text(&self, text: &str) -> Result<Option<i64>, String> {
        let (date, time) = split_time(text);
        let Some((date, (time, zone))) = self.parse_date(date)?.zip(parse_time_of_day(time)) else {
            return Ok(None);
        };
        Ok(to_unix_ms(date.to_datetime(time), zone.as_ref().unwrap_or(&self.zone)))
    }

    fn parse_date(&self, text: &str) -> Result<Option<Date>, String> {
        let [first, second, third] = split_date(text)[..] else { return Ok(None) };
        let order = if first.len() == 4 && parse_month(first).is_none() {
            DateOrder::Ymd
        } else if find_name(&MONTHS, first).is_some() {
            DateOrder::Mdy
        } else if find_name(&MONTHS, second).is_some() {
            self.order.filter(|order| *order == DateOrder::Ymd && third.len() < 4).unwrap_or(DateOrder::Dmy)
        } else if let Some(order) = self.order {
            order
        } else {
            let (Ok(a), Ok(b)) = (first.parse::<u8>(), second.parse::<u8>()) else { return Ok(None) };
            // With a two-digit year, even 13/02/26 has two readings. Dates with dots start with the day.
            let by_number = find_only_order(a, b).or(self.inferred_order).filter(|_| third.len() == 4);
            let is_day_first = text.contains('.') || a == b && third.len() == 4;
            by_number.or(is_day_first.then_some(DateOrder::Dmy)).ok_or(
                "is ambiguous, because the order of day, month and year is unknown; set the parameter \
                 date_order to dmy, mdy or ymd",
            )?
        };
        let (year, month, day) = match order {
            DateOrder::Dmy => (third, second, first),
            DateOrder::Mdy => (third, first, second),
            DateOrder::Ymd => (first, second, third),
        };
        Ok(parse_month(month).and_then(|month| build_date(year, month, day)))
    }
}

/// Returns the order of a date that starts with these numbers, if only one of them can be a month.
fn find_only_order(first: u8, second: u8) -> Option<DateOrder> {
    match (first > 12, second > 12) {
        (true, false) => Some(DateOrder::Dmy),
        (false, true) => Some(DateOrder::Mdy),
        _ => None,
    }
}

/// Splits a cell into its date and its time of day, which starts with the digits before the first colon.
fn split_time(text: &str) -> (&str, &str) {
    let Some((before, _)) = text.split_once(':') else { return (text, "") };
    let (date, time) = text.split_at(before.trim_end_matches(|c: char| c.is_ascii_digit()).len());
    (date.strip_suffix('t').unwrap_or(date), time)
}

/// Returns the numbers and month names of a date.
fn split_date(text: &str) -> Vec<&str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric());
    words.filter(|word| !word.is_empty() && find_name(&WEEKDAYS, word).is_none()).collect()
}

/// Returns the index of the name that `word` spells or abbreviates.
fn find_name(names: &[&str], word: &str) -> Option<usize> {
    names.iter().position(|name| word.len() >= 3 && name.starts_with(word))
}

fn parse_month(word: &str) -> Option<i8> {
    match find_name(&MONTHS, word) {
        Some(index) => Some(index as i8 + 1),
        None => word.parse().ok().filter(|_| word.len() <= 2),
    }
}

fn build_date(year: &str, month: i8, day: &str) -> Option<Date> {
    let year = match (year.len(), year.parse::<i16>().ok()?) {
        (4, year) => year,
        (2, year @ ..70) => 2000 + year,
        (2, year) => 1900 + year,
        _ => return None,
    };
    Date::new(year, month, day.parse().ok()?).ok()
}

/// Parses `h:mm[:ss[.fff]] [am|pm] [offset]`. The empty string is midnight.
fn parse_time_of_day(text: &str) -> Option<(Time, Option<TimeZone>)> {
    if text.is_empty() {
        return Some((Time::midnight(), None));
    }
    let clock_len = text.find(|c: char| !c.is_ascii_digit() && !matches!(c, ':' | '.' | ','));
    let (clock, suffix) = text.split_at(clock_len.unwrap_or(text.len()));
    let (hour, rest) = clock.split_once(':')?;
    let (hour, suffix) = (hour.parse::<u8>().ok()?, suffix.trim_start());
    let (hour, offset) = match (suffix.strip_prefix("am"), suffix.strip_prefix("pm")) {
        (Some(offset), _) if hour <= 12 => (hour % 12, offset),
        (_, Some(offset)) if hour <= 12 => (hour % 12 + 12, offset),
        _ => (hour, suffix),
    };
    let time: Time = format!("{hour:02}:{rest}").parse().ok()?;
    match offset.trim() {
        "" => Some((time, None)),
        offset => Some((time, Some(parse_offset(offset)?))),
    }
}

/// Parses `z`, `utc`, `gmt`, or an offset such as `+1`, `+0100` or `utc+01:00`.
fn parse_offset(text: &str) -> Option<TimeZone> {
    let offset = ["utc", "gmt", "z"].into_iter().find_map(|name| text.strip_prefix(name)).unwrap_or(text);
    if offset.is_empty() {
        return Some(TimeZone::UTC);
    }
    let digits = offset.strip_prefix(['+', '-'])?.replace(':', "");
    let number = i32::from(digits.parse::<u16>().ok()?);
    let (hours, minutes) = if digits.len() <= 2 { (number, 0) } else { (number / 100, number % 100) };
    let sign = if offset.starts_with('-') { -1 } else { 1 };
    let offset = Offset::from_seconds(sign * (hours * 3600 + minutes * 60)).ok();
    offset.filter(|_| minutes < 60).map(TimeZone::fixed)
}

fn to_unix_ms(time: DateTime, zone: &TimeZone) -> Option<i64> {
    match time.year() {
        1 => Some(i64::MIN),
        9999 => Some(i64::MAX),
        _ => Some(zone.to_timestamp(time).ok()?.as_millisecond()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(options: &DateOptions, cell: &str, expected: &str) {
        let expected = expected.parse::<Timestamp>().unwrap().as_millisecond();
        assert_eq!(options.parse_time(cell), Ok(Some(expected)), "{cell}");
    }

    #[test]
    fn parses_spreadsheet_formats() {
        let options = DateOptions::default();
        for cell in [
            "2026-11-01",
            "2026/11/1",
            "2026年11月1日",
            "20261101",
            "01.11.2026",
            "1.11.26",
            "1-Nov-26",
            "Sunday, November 1, 2026",
            "46327",
            "1793491200",
            "1793491200000",
            "2026-11-01T01:00:00+01:00",
            "2026-11-01 00:00:00.000 UTC",
            "10/31/2026 7:00 PM -0500",
            "Nov 1, 2026 12:00 AM",
        ] {
            check(&options, cell, "2026-11-01T00:00:00Z");
        }
        check(&options, "46327,5", "2026-11-01T12:00:00Z");
        assert_eq!(options.parse_time("31.12.9999"), Ok(Some(i64::MAX)));
        assert_eq!(options.parse_time("NULL"), Ok(None));
        for invalid in
            ["2026", "2026-02-30", "soon", "2026-11-01 25:00", "2026-11-01 10:00 EST", "1e9", "inf"]
        {
            assert_eq!(options.parse_time(invalid), Err(INVALID_DATE.to_owned()), "{invalid}");
        }
    }

    #[test]
    fn ambiguous_date_needs_a_parameter_or_an_unambiguous_neighbor() {
        let options = DateOptions::default();
        let is_ambiguous =
            |options: &DateOptions, cell: &str| options.parse_time(cell).unwrap_err().contains("date_order");
        assert!(is_ambiguous(&options, "01/02/2026") && is_ambiguous(&options, "13/02/26"));
        assert!(is_ambiguous(&options.with_inferred_order(&["13/02/2026", "02/13/2026"]), "01/02/2026"));
        check(&options.with_inferred_order(&["", "13/02/2026"]), "01/02/2026", "2026-02-01T00:00:00Z");
        check(&DateOptions::from_parameters("mdy", "").unwrap(), "01/02/2026", "2026-01-02T00:00:00Z");
        check(&DateOptions::from_parameters("dmy", "+01:00").unwrap(), "01/02/26", "2026-01-31T23:00:00Z");
    }
}
