//! Parses times with Go's layouts, as `time.ParseInLocation` does.

use jiff::SignedDuration;
use jiff::civil::{Date, DateTime, Time};
use jiff::tz::TimeZone;

use super::layout::{self, LayoutElement, MONTH_NAMES, WEEKDAY_NAMES};
use super::{GoTime, GoZone};

/// The fields parsed so far. Fields that the layout omits default to the start of year 0.
#[derive(Default)]
struct TimeFields {
    year: i16,
    month: Option<i8>,
    day: Option<i8>,
    year_day: Option<i16>,
    hour: i8,
    minute: i8,
    second: i8,
    nanosecond: i32,
    meridiem: Option<Meridiem>,
    offset_s: Option<i32>,
    is_utc: bool,
    zone: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Meridiem {
    Am,
    Pm,
}

/// Parses `text` with a Go layout. The time is in `zone` unless `text` specifies a zone or an offset. Returns
/// `None` if `text` does not match `layout` or is not a valid date.
pub fn parse(layout: &str, text: &str, zone: &TimeZone) -> Option<GoTime> {
    let mut fields = TimeFields::default();
    let mut text = text;
    let mut layout = layout;
    loop {
        let (literal, element, after) = layout::next_element(layout);
        skip_literal(&mut text, literal)?;
        let Some(layout_element) = element else { break };
        parse_element(&mut fields, layout_element, &mut text)?;
        // Seconds may have a fraction even if the layout has none.
        if matches!(layout_element, LayoutElement::Second(_))
            && !matches!(layout::next_element(after).1, Some(LayoutElement::Fraction { .. }))
        {
            parse_fraction(&mut fields, &mut text);
        }
        layout = after;
    }
    if text.is_empty() { fields.into_time(zone) } else { None }
}

/// Consumes the literal text `expected`. A run of spaces matches any non-empty run of spaces.
fn skip_literal(text: &mut &str, mut expected: &str) -> Option<()> {
    while let Some(first) = expected.chars().next() {
        if first == ' ' {
            if !text.is_empty() && !text.starts_with(' ') {
                return None;
            }
            expected = expected.trim_start_matches(' ');
            *text = text.trim_start_matches(' ');
            continue;
        }
        *text = text.strip_prefix(first)?;
        expected = &expected[first.len_utf8()..];
    }
    Some(())
}

/// Parses one or two digits, or exactly two if `is_padded` is set.
fn parse_number(text: &mut &str, is_padded: bool) -> Option<i8> {
    let has_two_digits = text.as_bytes().get(1).is_some_and(u8::is_ascii_digit);
    if is_padded && !has_two_digits {
        return None;
    }
    parse_digits(text, if has_two_digits { 2 } else { 1 })
}

fn parse_digits<T: std::str::FromStr>(text: &mut &str, count: usize) -> Option<T> {
    let digits = text.get(..count).filter(|digits| digits.bytes().all(|byte| byte.is_ascii_digit()))?;
    *text = &text[count..];
    digits.parse().ok()
}

fn check_below(number: i8, limit: i8) -> Option<i8> {
    (number < limit).then_some(number)
}

/// Parses one of `names`, ignoring case, and returns its index. If `is_short` is set, only three letters are
/// matched.
fn parse_name(text: &mut &str, names: &[&str], is_short: bool) -> Option<i8> {
    for (index, name) in names.iter().enumerate() {
        let name = if is_short { &name[..3] } else { name };
        if text.get(..name.len()).is_some_and(|start| start.eq_ignore_ascii_case(name)) {
            *text = &text[name.len()..];
            return i8::try_from(index).ok();
        }
    }
    None
}

fn parse_fraction(fields: &mut TimeFields, text: &mut &str) {
    let Some(after) = text.strip_prefix(['.', ',']) else { return };
    let count = after.bytes().take_while(u8::is_ascii_digit).count();
    if count > 0 {
        let nanosecond_digits = format!("{:0<9}", &after[..count.min(9)]);
        fields.nanosecond = nanosecond_digits.parse().unwrap_or_default();
        *text = &after[count..];
    }
}

fn parse_element(fields: &mut TimeFields, element: LayoutElement, text: &mut &str) -> Option<()> {
    match element {
        LayoutElement::Year => fields.year = parse_digits(text, 4)?,
        LayoutElement::ShortYear => {
            let year: i16 = parse_digits(text, 2)?;
            fields.year = if year >= 69 { 1900 + year } else { 2000 + year };
        }
        LayoutElement::MonthName => fields.month = Some(parse_name(text, &MONTH_NAMES, false)? + 1),
        LayoutElement::ShortMonthName => fields.month = Some(parse_name(text, &MONTH_NAMES, true)? + 1),
        LayoutElement::Month(is_padded) => fields.month = Some(parse_number(text, is_padded)?),
        // The weekday is parsed but not checked against the date.
        LayoutElement::DayName => drop(parse_name(text, &WEEKDAY_NAMES, false)?),
        LayoutElement::ShortDayName => drop(parse_name(text, &WEEKDAY_NAMES, true)?),
        LayoutElement::Day(is_padded) => fields.day = Some(parse_number(text, is_padded)?),
        LayoutElement::SpacePaddedDay => {
            *text = text.strip_prefix(' ').unwrap_or(text);
            fields.day = Some(parse_number(text, false)?);
        }
        LayoutElement::YearDay => fields.year_day = Some(parse_digits(text, 3)?),
        LayoutElement::SpacePaddedYearDay => {
            let spaces = text.len() - text.trim_start_matches(' ').len();
            *text = &text[spaces.min(2)..];
            fields.year_day = Some(parse_digits(text, 3 - spaces.min(2))?);
        }
        LayoutElement::Hour => fields.hour = check_below(parse_number(text, false)?, 24)?,
        LayoutElement::Hour12(is_padded) => fields.hour = check_below(parse_number(text, is_padded)?, 13)?,
        LayoutElement::Minute(is_padded) => fields.minute = check_below(parse_number(text, is_padded)?, 60)?,
        LayoutElement::Second(is_padded) => fields.second = check_below(parse_number(text, is_padded)?, 60)?,
        LayoutElement::Meridiem(is_uppercase) => {
            let (am, pm) = if is_uppercase { ("AM", "PM") } else { ("am", "pm") };
            let is_pm = text.starts_with(pm);
            *text = text.strip_prefix(if is_pm { pm } else { am })?;
            fields.meridiem = Some(if is_pm { Meridiem::Pm } else { Meridiem::Am });
        }
        LayoutElement::Fraction { digits, keep_zeros: true, .. } => {
            let after = text.strip_prefix(['.', ','])?;
            let is_exact = after.get(..digits)?.bytes().all(|byte| byte.is_ascii_digit());
            let (fraction_text, rest) = is_exact.then(|| text.split_at(digits + 1))?;
            parse_fraction(fields, &mut &*fraction_text);
            *text = rest;
        }
        LayoutElement::Fraction { .. } => parse_fraction(fields, text),
        LayoutElement::Offset(format) => parse_offset(fields, format, text)?,
        LayoutElement::ZoneName => parse_zone_name(fields, text)?,
    }
    Some(())
}

fn parse_offset(fields: &mut TimeFields, format: layout::OffsetFormat, text: &mut &str) -> Option<()> {
    if format.utc_as_z
        && let Some(rest) = text.strip_prefix('Z')
    {
        *text = rest;
        fields.is_utc = true;
        return Some(());
    }
    let is_west = text.starts_with('-');
    *text = text.strip_prefix(['-', '+'])?;
    let mut total = parse_digits::<i32>(text, 2).filter(|&hours| hours <= 24)? * 3600;
    for (is_present, unit_s) in [(format.minutes, 60), (format.seconds, 1)] {
        if is_present {
            if format.colons {
                *text = text.strip_prefix(':')?;
            }
            total += parse_digits::<i32>(text, 2).filter(|&value| value < 60)? * unit_s;
        }
    }
    fields.offset_s = Some(if is_west { -total } else { total });
    Some(())
}

/// Parses a zone abbreviation such as `CEST`, `GMT+2` or `+03`.
fn parse_zone_name(fields: &mut TimeFields, text: &mut &str) -> Option<()> {
    if let Some(rest) = text.strip_prefix("UTC") {
        *text = rest;
        fields.is_utc = true;
        return Some(());
    }
    let letters = text.bytes().take_while(u8::is_ascii_uppercase).count();
    let offset_length = |text: &str| {
        let digits = text.strip_prefix(['+', '-'])?.bytes().take_while(u8::is_ascii_digit).count();
        let is_valid = digits > 0 && text[1..=digits].parse::<u32>().is_ok_and(|hours| hours < 24);
        is_valid.then_some(digits + 1)
    };
    // These are the only abbreviations of four or five letters that do not need to end in `T`.
    let length = if ["ChST", "MeST", "WITA"].iter().any(|name| text.starts_with(name)) {
        4
    } else if let Some(after) = text.strip_prefix("GMT") {
        3 + offset_length(after).unwrap_or_default()
    } else if text.starts_with(['+', '-']) {
        offset_length(text)?
    } else {
        let is_name = letters == 3 || matches!(letters, 4 | 5) && text[..letters].ends_with('T');
        is_name.then_some(letters)?
    };
    let (name, rest) = text.split_at(length);
    fields.zone = Some(name.into());
    *text = rest;
    Some(())
}

impl TimeFields {
    fn into_time(self, zone: &TimeZone) -> Option<GoTime> {
        let hour = match self.meridiem {
            Some(Meridiem::Pm) if self.hour < 12 => self.hour + 12,
            Some(Meridiem::Am) if self.hour == 12 => 0,
            _ => self.hour,
        };
        let date = match self.year_day {
            Some(day) => {
                let first = Date::new(self.year, 1, 1).ok()?;
                let date = first.checked_add(SignedDuration::from_hours(24 * (i64::from(day) - 1))).ok()?;
                let is_consistent = date.year() == self.year
                    && self.month.is_none_or(|month| month == date.month())
                    && self.day.is_none_or(|day| day == date.day());
                is_consistent.then_some(date)?
            }
            None => Date::new(self.year, self.month.unwrap_or(1), self.day.unwrap_or(1)).ok()?,
        };
        let time = date.to_datetime(Time::new(hour, self.minute, self.second, self.nanosecond).ok()?);
        if self.is_utc {
            return GoTime::from_civil_in_zone(time, &TimeZone::UTC);
        }
        if let Some(offset_s) = self.offset_s {
            let parsed =
                GoTime::from_civil_with_offset(time, offset_s, self.zone.as_deref().unwrap_or_default())?;
            let info = zone.to_offset_info(parsed.timestamp);
            let matches_zone = info.offset().seconds() == offset_s
                && self.zone.as_ref().is_none_or(|name| name == info.abbreviation());
            return Some(if matches_zone {
                GoTime::from_timestamp_in_zone(parsed.timestamp, zone)
            } else {
                parsed
            });
        }
        match self.zone {
            Some(name) => resolve_abbreviation(time, &name, zone),
            None => GoTime::from_civil_in_zone(time, zone),
        }
    }
}

/// Resolves an abbreviation for the standard or daylight saving time of `zone`. With any other abbreviation,
/// the time is interpreted as UTC and displayed under that name.
fn resolve_abbreviation(time: DateTime, name: &str, zone: &TimeZone) -> Option<GoTime> {
    let estimate = GoTime::from_civil_in_zone(time, zone)?.timestamp;
    for days in [0, 182, -182] {
        let Ok(timestamp) = estimate.checked_add(SignedDuration::from_hours(24 * days)) else { continue };
        let info = zone.to_offset_info(timestamp);
        if info.abbreviation() == name {
            let timestamp = GoTime::from_civil_with_offset(time, info.offset().seconds(), name)?.timestamp;
            return Some(GoTime::from_timestamp_in_zone(timestamp, zone));
        }
    }
    let hours: i32 = name.strip_prefix("GMT").and_then(|hours| hours.parse().ok()).unwrap_or_default();
    Some(GoTime {
        offset_s: hours * 3600,
        zone: GoZone::Fixed(name.into()),
        ..GoTime::from_civil_in_zone(time, &TimeZone::UTC)?
    })
}
