//! Parses a date or a timestamp with a pattern.

use std::collections::BTreeMap;

use datafusion::common::{Result, exec_datafusion_err};
use jiff::civil::{ISOWeekDate, Time, Weekday};

use super::calendar::{
    DAY, EPOCH_JULIAN_DAY, SECOND, date_start, from_civil, make_local, make_time, to_civil,
};
use super::input::{ParsedTime, take_while, year_near_2020};
use super::pattern::{MONTHS, PatternField, Token, WEEKDAYS, tokenize};
use super::to_char::fraction_digits;
use crate::postgres::CallContext;
use crate::postgres::zone::fixed_zone;

/// The values that have been read, by the main keyword of their field.
type FieldValues = BTreeMap<&'static str, i64>;

pub(super) fn parse(text: &str, pattern: &str, context: &CallContext<'_>) -> Result<ParsedTime> {
    let tokens = context.parse_once(pattern, tokenize)?;
    read_fields(text, &tokens).and_then(|values| to_time(&values)).ok_or_else(|| {
        exec_datafusion_err!("\"{text}\" is out of range or invalid for the pattern \"{pattern}\"")
    })
}

/// Reads fields until the text or the pattern ends. Spaces around fields and separators are optional.
fn read_fields(text: &str, tokens: &[Token]) -> Option<FieldValues> {
    let is_separator = |character: char| character.is_ascii() && !character.is_ascii_alphanumeric();
    let mut values = FieldValues::new();
    let mut rest = text.trim_start();
    // The spaces after the last field, for which the pattern may have literal characters.
    let mut spare_spaces = text.len() - rest.len();

    for (index, token) in tokens.iter().enumerate() {
        let Some(next) = rest.chars().next() else { break };
        match *token {
            Token::Field(field) if field.keyword == "FX" => {}
            Token::Field(field) => {
                // A separator of the pattern may have consumed the sign of an offset.
                let follows_minus = spare_spaces > 0 && text[..text.len() - rest.len()].ends_with('-');
                let is_delimited = match tokens.get(index + 1) {
                    Some(Token::Field(next)) => number_width(next.keyword).is_none(),
                    Some(Token::Literal(next) | Token::Quoted(next)) => !next.is_ascii_digit(),
                    None => true,
                };
                rest = rest.trim_start();
                if field.keyword == "TZH" {
                    let sign = take_while(&mut rest, |sign| matches!(sign, '+' | '-'));
                    values.insert("-", i64::from(sign == "-" || (sign.is_empty() && follows_minus)));
                }

                let (key, value) = read_field(&mut rest, field, is_delimited)?;
                if values.insert(key, value).is_some_and(|earlier| earlier != value) {
                    return None;
                }
                spare_spaces = take_while(&mut rest, char::is_whitespace).len();
            }
            Token::Literal(literal) if is_separator(literal) && is_separator(next) => rest = &rest[1..],
            Token::Literal(literal) if is_separator(literal) => spare_spaces = spare_spaces.saturating_sub(1),
            _ if spare_spaces > 0 => spare_spaces -= 1,
            _ => rest = &rest[next.len_utf8()..],
        }
    }
    Some(values)
}

/// Returns the digits that a number has if another number follows it directly.
fn number_width(keyword: &str) -> Option<usize> {
    match keyword {
        "D" | "ID" | "Q" => Some(1),
        "HH24" | "HH12" | "HH" | "MI" | "SS" | "MM" | "DD" | "IW" | "YY" | "TZM" => Some(2),
        "DDD" => Some(3),
        "YYYY" | "IYYY" | "SSSS" | "SSSSS" | "J" => Some(keyword.len()),
        _ => fraction_digits(keyword),
    }
}

fn read_field(rest: &mut &str, field: PatternField, is_delimited: bool) -> Option<(&'static str, i64)> {
    let keyword = field.keyword;
    let width = match keyword {
        "MONTH" | "MON" => return Some(("MM", read_name(rest, &MONTHS, keyword == "MON")? + 1)),
        "DAY" | "DY" => return Some(("DAY", read_name(rest, &WEEKDAYS, keyword == "DY")?)),
        "AM" | "PM" => return Some(("PM", read_name(rest, &["AM", "PM"], false)?)),
        "A.M." | "P.M." => return Some(("PM", read_name(rest, &["A.M.", "P.M."], false)?)),
        "TZH" => 2,
        _ => number_width(keyword)?,
    };

    let available = rest.bytes().take_while(u8::is_ascii_digit).count();
    let has_any_width = is_delimited || !field.is_padded || field.ordinal.is_some();
    let count = if has_any_width { available } else { (available >= width).then_some(width)? };
    let value = i64::from(rest[..count].parse::<i32>().ok()?);
    *rest = rest.get(count + if field.ordinal.is_some() { 2 } else { 0 }..).unwrap_or("");

    Some(match keyword {
        "YY" if count < 4 => ("YYYY", year_near_2020(Some(value).filter(|year| *year < 100)?)),
        "YY" => ("YYYY", value),
        "HH" => ("HH12", value),
        "SSSSS" => ("SSSS", value),
        _ if fraction_digits(keyword).is_some() => {
            ("US", (count <= width).then(|| value * 10_i64.pow(9 - count as u32))?)
        }
        _ => (keyword, value),
    })
}

/// Reads one of `names` or of their first three letters, and returns its index.
fn read_name(rest: &mut &str, names: &[&str], is_abbreviated: bool) -> Option<i64> {
    let text = *rest;
    let (index, remainder) = names.iter().enumerate().find_map(|(index, name)| {
        let name = if is_abbreviated { &name[..3] } else { *name };
        let (start, remainder) = text.split_at_checked(name.len())?;
        start.eq_ignore_ascii_case(name).then_some((index, remainder))
    })?;
    *rest = remainder;
    Some(index as i64)
}

fn to_time(values: &FieldValues) -> Option<ParsedTime> {
    let get = |keyword: &str| values.get(keyword).copied();
    let or_zero = |keyword: &str| get(keyword).unwrap_or(0);

    let mut hour = get("HH12").unwrap_or(or_zero("HH24"));
    if get("HH12").or(get("PM")).is_some() {
        hour = (1..=12).contains(&hour).then_some(hour % 12 + 12 * or_zero("PM"))?;
    }
    let clock = make_time(hour, or_zero("MI"), or_zero("SS") as f64).ok().filter(|_| or_zero("SS") < 60)?;
    let time = get("SSSS").map_or(clock, |seconds| seconds * SECOND) + or_zero("US");

    let date = if let Some(day) = get("J") {
        date_start(day - EPOCH_JULIAN_DAY)
    } else if let Some(year) = get("IYYY") {
        let weekday = Weekday::from_monday_one_offset(get("ID").unwrap_or(1).try_into().ok()?).ok()?;
        let week = ISOWeekDate::new(year.try_into().ok()?, get("IW")?.try_into().ok()?, weekday).ok()?;
        from_civil(week.date().to_datetime(Time::midnight()))
    } else if let Some(day) = get("DDD") {
        let date = make_local([get("YYYY")?, 1, 1], 0).ok()? + date_start(day - 1);
        (i64::from(to_civil(date).ok()?.year()) == get("YYYY")?).then_some(date)?
    } else {
        let year = get("YYYY").filter(|_| get("IW").is_none())?;
        make_local([year, or_zero("MM").max(1), or_zero("DD").max(1)], 0).ok()?
    };

    let offset = (or_zero("TZH") * 60 + or_zero("TZM")) * if or_zero("-") == 1 { -60 } else { 60 };
    let zone = get("TZH").map(|_| fixed_zone(offset)).transpose().ok()?;
    (time < DAY).then_some(ParsedTime { date, time, zone })
}
