//! Parses times with Go's layouts, as `time.ParseInLocation` does.

use jiff::SignedDuration;
use jiff::civil::{Date, DateTime, Time};
use jiff::tz::TimeZone;

use super::GoTime;
use super::layout::{self, DAYS, MONTHS, Part};

/// The fields parsed so far. Fields that the layout omits default to the start of year 0.
#[derive(Default)]
struct Fields {
    year: i16,
    month: Option<i8>,
    day: Option<i8>,
    year_day: Option<i16>,
    hour: i8,
    minute: i8,
    second: i8,
    nanosecond: i32,
    half: Option<Meridiem>,
    offset_s: Option<i32>,
    is_utc: bool,
    zone: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Meridiem {
    Am,
    Pm,
}

/// Parses `text`, in `zone` unless it names another. Returns `None` if it does not match `layout` or is not a
/// valid date.
pub fn parse(layout: &str, text: &str, zone: &TimeZone) -> Option<GoTime> {
    let mut fields = Fields::default();
    let mut text = text;
    let mut layout = layout;
    loop {
        let (before, part, after) = layout::next(layout);
        skip(&mut text, before)?;
        let Some(part) = part else { break };
        field(&mut fields, part, &mut text)?;
        // Seconds may have a fraction even if the layout has none.
        if matches!(part, Part::Second(_)) && !matches!(layout::next(after).1, Some(Part::Fraction { .. })) {
            fraction(&mut fields, &mut text);
        }
        layout = after;
    }
    if text.is_empty() { fields.into_time(zone) } else { None }
}

/// Consumes the literal text `expected`. A run of spaces matches any non-empty run of spaces.
fn skip(text: &mut &str, mut expected: &str) -> Option<()> {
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
fn number(text: &mut &str, is_filled: bool) -> Option<i8> {
    let two = text.as_bytes().get(1).is_some_and(u8::is_ascii_digit);
    if is_filled && !two {
        return None;
    }
    digits(text, if two { 2 } else { 1 })
}

fn digits<T: std::str::FromStr>(text: &mut &str, count: usize) -> Option<T> {
    let digits = text.get(..count).filter(|digits| digits.bytes().all(|byte| byte.is_ascii_digit()))?;
    *text = &text[count..];
    digits.parse().ok()
}

fn up_to(number: i8, limit: i8) -> Option<i8> {
    (number < limit).then_some(number)
}

/// Parses one of `names`, ignoring case, and returns its index. If `is_short` is set, only three letters are
/// matched.
fn name(text: &mut &str, names: &[&str], is_short: bool) -> Option<i8> {
    for (index, name) in names.iter().enumerate() {
        let name = if is_short { &name[..3] } else { name };
        if text.get(..name.len()).is_some_and(|start| start.eq_ignore_ascii_case(name)) {
            *text = &text[name.len()..];
            return i8::try_from(index).ok();
        }
    }
    None
}

fn fraction(fields: &mut Fields, text: &mut &str) {
    let Some(after) = text.strip_prefix(['.', ',']) else { return };
    let count = after.bytes().take_while(u8::is_ascii_digit).count();
    if count > 0 {
        let nine = format!("{:0<9}", &after[..count.min(9)]);
        fields.nanosecond = nine.parse().unwrap_or_default();
        *text = &after[count..];
    }
}

fn field(fields: &mut Fields, part: Part, text: &mut &str) -> Option<()> {
    match part {
        Part::Year => fields.year = digits(text, 4)?,
        Part::ShortYear => {
            let year: i16 = digits(text, 2)?;
            fields.year = if year >= 69 { 1900 + year } else { 2000 + year };
        }
        Part::MonthName => fields.month = Some(name(text, &MONTHS, false)? + 1),
        Part::ShortMonthName => fields.month = Some(name(text, &MONTHS, true)? + 1),
        Part::Month(filled) => fields.month = Some(number(text, filled)?),
        // The weekday is parsed but not checked against the date.
        Part::DayName => drop(name(text, &DAYS, false)?),
        Part::ShortDayName => drop(name(text, &DAYS, true)?),
        Part::Day(filled) => fields.day = Some(number(text, filled)?),
        Part::SpacedDay => {
            *text = text.strip_prefix(' ').unwrap_or(text);
            fields.day = Some(number(text, false)?);
        }
        Part::YearDay => fields.year_day = Some(digits(text, 3)?),
        Part::SpacedYearDay => {
            let spaces = text.len() - text.trim_start_matches(' ').len();
            *text = &text[spaces.min(2)..];
            fields.year_day = Some(digits(text, 3 - spaces.min(2))?);
        }
        Part::Hour => fields.hour = up_to(number(text, false)?, 24)?,
        Part::Hour12(filled) => fields.hour = up_to(number(text, filled)?, 13)?,
        Part::Minute(filled) => fields.minute = up_to(number(text, filled)?, 60)?,
        Part::Second(filled) => fields.second = up_to(number(text, filled)?, 60)?,
        Part::Meridiem(large) => {
            let (am, pm) = if large { ("AM", "PM") } else { ("am", "pm") };
            let is_pm = text.starts_with(pm);
            *text = text.strip_prefix(if is_pm { pm } else { am })?;
            fields.half = Some(if is_pm { Meridiem::Pm } else { Meridiem::Am });
        }
        Part::Fraction { digits, always: true, .. } => {
            let after = text.strip_prefix(['.', ','])?;
            let is_exact = after.get(..digits)?.bytes().all(|byte| byte.is_ascii_digit());
            let (part, rest) = is_exact.then(|| text.split_at(digits + 1))?;
            fraction(fields, &mut &*part);
            *text = rest;
        }
        Part::Fraction { .. } => fraction(fields, text),
        Part::Offset(form) => offset(fields, form, text)?,
        Part::ZoneName => zone_name(fields, text)?,
    }
    Some(())
}

fn offset(fields: &mut Fields, form: layout::Offset, text: &mut &str) -> Option<()> {
    if form.z
        && let Some(rest) = text.strip_prefix('Z')
    {
        *text = rest;
        fields.is_utc = true;
        return Some(());
    }
    let is_west = text.starts_with('-');
    *text = text.strip_prefix(['-', '+'])?;
    let mut total = digits::<i32>(text, 2).filter(|&hours| hours <= 24)? * 3600;
    for (is_there, unit_s) in [(form.minutes, 60), (form.seconds, 1)] {
        if is_there {
            if form.colons {
                *text = text.strip_prefix(':')?;
            }
            total += digits::<i32>(text, 2).filter(|&part| part < 60)? * unit_s;
        }
    }
    fields.offset_s = Some(if is_west { -total } else { total });
    Some(())
}

/// Parses a zone abbreviation such as `CEST`, `GMT+2` or `+03`.
fn zone_name(fields: &mut Fields, text: &mut &str) -> Option<()> {
    if let Some(rest) = text.strip_prefix("UTC") {
        *text = rest;
        fields.is_utc = true;
        return Some(());
    }
    let letters = text.bytes().take_while(u8::is_ascii_uppercase).count();
    let offset = |text: &str| {
        let digits = text.strip_prefix(['+', '-'])?.bytes().take_while(u8::is_ascii_digit).count();
        let is_known = digits > 0 && text[1..=digits].parse::<u32>().is_ok_and(|hours| hours < 24);
        is_known.then_some(digits + 1)
    };
    // These are the only abbreviations of four or five letters that do not need to end in `T`.
    let length = if ["ChST", "MeST", "WITA"].iter().any(|name| text.starts_with(name)) {
        4
    } else if let Some(after) = text.strip_prefix("GMT") {
        3 + offset(after).unwrap_or_default()
    } else if text.starts_with(['+', '-']) {
        offset(text)?
    } else {
        let is_name = letters == 3 || matches!(letters, 4 | 5) && text[..letters].ends_with('T');
        is_name.then_some(letters)?
    };
    let (name, rest) = text.split_at(length);
    fields.zone = Some(name.into());
    *text = rest;
    Some(())
}

impl Fields {
    fn into_time(self, zone: &TimeZone) -> Option<GoTime> {
        let hour = match self.half {
            Some(Meridiem::Pm) if self.hour < 12 => self.hour + 12,
            Some(Meridiem::Am) if self.hour == 12 => 0,
            _ => self.hour,
        };
        let date = match self.year_day {
            Some(day) => {
                let first = Date::new(self.year, 1, 1).ok()?;
                let date = first.checked_add(SignedDuration::from_hours(24 * (i64::from(day) - 1))).ok()?;
                let fits = date.year() == self.year
                    && self.month.is_none_or(|month| month == date.month())
                    && self.day.is_none_or(|day| day == date.day());
                fits.then_some(date)?
            }
            None => Date::new(self.year, self.month.unwrap_or(1), self.day.unwrap_or(1)).ok()?,
        };
        let time = date.to_datetime(Time::new(hour, self.minute, self.second, self.nanosecond).ok()?);
        if self.is_utc {
            return GoTime::in_zone(time, &TimeZone::UTC);
        }
        if let Some(offset_s) = self.offset_s {
            let parsed = GoTime::at_offset(time, offset_s, None)?;
            let info = zone.to_offset_info(parsed.at);
            let is_known = info.offset().seconds() == offset_s
                && self.zone.as_ref().is_none_or(|name| name == info.abbreviation());
            let name =
                if is_known { info.abbreviation().into() } else { self.zone.unwrap_or_default().into() };
            return Some(GoTime { zone: (name != "UTC".into()).then_some(name), ..parsed });
        }
        match self.zone {
            Some(name) => named(time, &name, zone),
            None => GoTime::in_zone(time, zone),
        }
    }
}

/// Resolves an abbreviation for the standard or daylight saving time of `zone`. With any other abbreviation,
/// the time is interpreted as UTC and displayed under that name.
fn named(time: DateTime, name: &str, zone: &TimeZone) -> Option<GoTime> {
    let near = GoTime::in_zone(time, zone)?.at;
    for days in [0, 182, -182] {
        let Ok(at) = near.checked_add(SignedDuration::from_hours(24 * days)) else { continue };
        let info = zone.to_offset_info(at);
        if info.abbreviation() == name {
            let at = GoTime::at_offset(time, info.offset().seconds(), None)?.at;
            return Some(GoTime::at_zone(at, zone));
        }
    }
    let hours: i32 = name.strip_prefix("GMT").and_then(|hours| hours.parse().ok()).unwrap_or_default();
    Some(GoTime { offset_s: hours * 3600, zone: Some(name.into()), ..GoTime::in_zone(time, &TimeZone::UTC)? })
}
