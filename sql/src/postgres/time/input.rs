//! Parses the text of dates, times and timestamps, in PostgreSQL's default date style `ISO, MDY`.

use datafusion::common::{Result, ScalarValue, exec_datafusion_err, internal_err};
use jiff::tz::TimeZone;

use super::calendar::{DAY, HOUR, MINUTE, SECOND, make_local, to_date, to_instant, to_timestamp};
use super::interval_input::parse_interval;
use super::pattern::{MONTHS, WEEKDAYS};
use crate::postgres::SqlType;
use crate::postgres::zone::{fixed_zone, parse_offset, parse_zone_argument};
use crate::schema::TIME_ZONE;

/// Parses a value of a date, time or interval type. A `timestamptz` without a zone of its own is in `zone`.
///
/// # Errors
/// Fails if the text is malformed or out of range, and for other types.
pub fn parse_value(text: &str, sql_type: SqlType, zone: &TimeZone) -> Result<ScalarValue> {
    Ok(match sql_type {
        SqlType::Date => ScalarValue::Date32(Some(parse_date(text)? as i32)),
        SqlType::Time => ScalarValue::Time64Nanosecond(Some(parse_time(text)?)),
        SqlType::Timestamp => ScalarValue::TimestampNanosecond(Some(parse_timestamp(text, None)?), None),
        SqlType::TimestampTz => {
            ScalarValue::TimestampNanosecond(Some(parse_timestamp(text, Some(zone))?), Some(TIME_ZONE.into()))
        }
        SqlType::Interval => ScalarValue::IntervalMonthDayNano(Some(parse_interval(text)?)),
        other => return internal_err!("{} is not a date or time type", other.name()),
    })
}

/// Returns the first or last timestamp if `text` is infinite, or a time beyond it in every zone.
#[must_use]
pub fn clamp_distant_time(text: &str) -> Option<i64> {
    let date = match text.trim().to_ascii_lowercase().as_str() {
        "infinity" | "+infinity" => i128::MAX,
        "-infinity" => i128::MIN,
        _ => parse_with(text, "timestamp", TextFields::into_time).ok()?.date,
    };

    let is_distant = date.saturating_abs() > i128::from(i64::MAX) + 2 * i128::from(DAY);
    is_distant.then_some(if date > 0 { i64::MAX } else { i64::MIN })
}

pub(super) fn parse_date(text: &str) -> Result<i64> {
    to_date(parse_with(text, "date", TextFields::into_time)?.date)
}

pub(super) fn parse_time(text: &str) -> Result<i64> {
    parse_with(text, "time", |fields| fields.time.map(Ok))
}

/// Parses an instant if there is a default zone. Otherwise, it parses a local time and ignores the text's zone.
pub(super) fn parse_timestamp(text: &str, default_zone: Option<&TimeZone>) -> Result<i64> {
    let parsed = parse_with(text, "timestamp", TextFields::into_time)?;
    match default_zone {
        Some(zone) => parsed.instant(zone),
        None => to_timestamp(parsed.date + i128::from(parsed.time)),
    }
}

fn parse_with<T>(text: &str, type_name: &str, finish: fn(TextFields) -> Option<Result<T>>) -> Result<T> {
    let value = TextFields::read(&text.to_ascii_lowercase()).and_then(finish);
    value.ok_or_else(|| exec_datafusion_err!("invalid input syntax for type {type_name}: \"{text}\""))?
}

/// A timestamp as it was written.
pub(super) struct ParsedTime {
    /// The local time at which the date starts.
    pub(super) date: i128,
    pub(super) time: i64,
    pub(super) zone: Option<TimeZone>,
}

impl ParsedTime {
    pub(super) fn instant(&self, default_zone: &TimeZone) -> Result<i64> {
        to_instant(self.date + i128::from(self.time), self.zone.as_ref().unwrap_or(default_zone))
    }
}

#[derive(Default)]
struct TextFields {
    /// The numbers of the date, each with its count of digits.
    numbers: Vec<(i64, usize)>,
    named_month: Option<i64>,
    time: Option<i64>,
    zone: Option<TimeZone>,
}

impl TextFields {
    fn read(mut rest: &str) -> Option<Self> {
        let mut fields = Self::default();
        loop {
            take_while(&mut rest, |character| character.is_whitespace() || character == ',');
            let earlier_parts = fields.date_parts();
            match rest.chars().next() {
                None => return Some(fields),
                Some('0'..='9') => fields.read_number(&mut rest)?,
                Some('+' | '-') => fields.read_offset(&mut rest)?,
                Some(_) => fields.read_word(&mut rest)?,
            }
            match fields.date_parts() {
                1 | 2 if fields.date_parts() > earlier_parts => {
                    rest = rest.strip_prefix(['-', '/', '.']).unwrap_or(rest)
                }
                0..=3 => {}
                _ => return None,
            }
        }
    }

    fn date_parts(&self) -> usize {
        self.numbers.len() + usize::from(self.named_month.is_some())
    }

    fn read_number(&mut self, rest: &mut &str) -> Option<()> {
        let is_clock = rest.trim_start_matches(|digit: char| digit.is_ascii_digit()).starts_with(':');
        if is_clock || self.date_parts() == 3 {
            let clock = take_while(rest, |character| matches!(character, '0'..='9' | ':' | '.'));
            let time = match clock.len() {
                _ if is_clock => parse_clock(clock)?,
                4 => parse_clock(&format!("{}:{}", &clock[..2], &clock[2..]))?,
                _ if clock.find('.').unwrap_or(clock.len()) != 6 => return None,
                _ => parse_clock(&format!("{}:{}:{}", &clock[..2], &clock[2..4], &clock[4..]))?,
            };
            return set_once(&mut self.time, i64::try_from(time).ok().filter(|time| *time <= DAY)?);
        }

        let digits = take_while(rest, |digit| digit.is_ascii_digit());
        let number: i64 = digits.parse().ok()?;
        match digits.len() {
            8 => self.numbers.extend([(number / 10_000, 4), (number / 100 % 100, 2), (number % 100, 2)]),
            count => self.numbers.push((number, count)),
        }
        Some(())
    }

    fn read_offset(&mut self, rest: &mut &str) -> Option<()> {
        let mut offset =
            take_while(rest, |character| matches!(character, '+' | '-' | '0'..='9' | ':')).to_owned();
        if offset.len() > 3 && !offset.contains(':') {
            offset.insert(offset.len() - 2, ':');
        }
        let seconds = parse_offset(&offset).filter(|seconds| seconds.abs() < 16 * 3_600)?;
        set_once(&mut self.zone, fixed_zone(seconds).ok()?)
    }

    fn read_word(&mut self, rest: &mut &str) -> Option<()> {
        let start = *rest;
        let word = take_while(rest, |letter| letter.is_ascii_alphabetic());
        let is_word = |name: &&str| {
            (word.len() == 3 || word.len() == name.len() || word == "sept")
                && name.get(..word.len()).is_some_and(|prefix| prefix.eq_ignore_ascii_case(word))
        };
        if let Some(index) = MONTHS.iter().position(is_word) {
            return set_once(&mut self.named_month, index as i64 + 1);
        }

        match word {
            "t" | "at" | "ad" => {}
            _ if WEEKDAYS.iter().any(is_word) => {}
            "am" | "pm" => {
                let time = self.time.filter(|time| *time < 13 * HOUR)? % (12 * HOUR);
                self.time = Some(if word == "pm" { time + 12 * HOUR } else { time });
            }
            "epoch" => {
                self.numbers.extend([(1970, 4), (1, 2), (1, 2)]);
                self.zone = Some(TimeZone::UTC);
            }
            _ => {
                *rest = start;
                let name = take_while(rest, |character| !character.is_whitespace());
                set_once(&mut self.zone, parse_zone_argument(name).ok()?)?;
            }
        }
        Some(())
    }

    fn into_time(self) -> Option<Result<ParsedTime>> {
        let ((year, year_digits), month, day) = match (self.named_month, &self.numbers[..]) {
            (None, &[year @ (_, 3..), (month, ..=2), (day, _)] | &[(month, ..=2), (day, _), year]) => {
                (year, month, day)
            }
            (Some(month), &[year @ (_, 3..), (day, _)] | &[(day, _), year]) => (year, month, day),
            _ => return None,
        };
        let year = if year_digits <= 2 { year_near_2020(year) } else { year };
        let time = self.time.unwrap_or(0);
        Some(make_local([year, month, day], 0).map(|date| ParsedTime { date, time, zone: self.zone }))
    }
}

/// Completes a year with two digits.
pub(super) fn year_near_2020(year: i64) -> i64 {
    if year < 70 { year + 2000 } else { year + 1900 }
}

fn set_once<T>(field: &mut Option<T>, value: T) -> Option<()> {
    field.replace(value).is_none().then_some(())
}

/// Removes and returns the longest prefix whose characters pass `test`.
pub(super) fn take_while<'a>(rest: &mut &'a str, test: impl Fn(char) -> bool) -> &'a str {
    let text = *rest;
    let (taken, remainder) = text.split_at(text.find(|character| !test(character)).unwrap_or(text.len()));
    *rest = remainder;
    taken
}

/// Parses `h:m`, `h:m:s[.fraction]` or `m:s.fraction` as nanoseconds.
pub(super) fn parse_clock(text: &str) -> Option<i128> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let parts: Vec<u32> = whole.splitn(3, ':').map(|part| part.parse().ok()).collect::<Option<_>>()?;
    let [hours, minutes, seconds] = match parts[..] {
        [minutes, seconds] if text.contains('.') => [0, minutes, seconds],
        [hours, minutes] => [hours, minutes, 0],
        _ => parts.try_into().ok()?,
    };

    let nanos: i64 = format!("{fraction:0<9.9}").parse().ok()?;
    let within_hour =
        (minutes < 60 && seconds <= 60).then(|| i64::from(minutes) * MINUTE + i64::from(seconds) * SECOND)?;
    Some(i128::from(hours) * i128::from(HOUR) + i128::from(within_hour + nanos))
}
