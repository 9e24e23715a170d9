//! Formats a time or an interval with a pattern.

use datafusion::common::{Result, exec_datafusion_err};

use super::calendar::{HOUR, MINUTE, SECOND, to_jiff};
use super::fields::TimeFields;
use super::output::format_offset;
use super::pattern::{MONTHS, PatternField, Token, WEEKDAYS, tokenize};
use crate::postgres::CallContext;

const ROMAN_MONTHS: [&str; 12] = ["I", "II", "III", "IV", "V", "VI", "VII", "VIII", "IX", "X", "XI", "XII"];

/// Returns the formatted value, or NULL for an empty pattern.
pub(super) fn format(
    moment: &TimeFields<'_>,
    pattern: &str,
    context: &CallContext<'_>,
) -> Result<Option<String>> {
    let mut text = String::new();
    for token in context.parse_once(pattern, tokenize)?.iter() {
        match *token {
            Token::Literal(character) | Token::Quoted(character) => text.push(character),
            Token::Field(field) => {
                let formatted = format_number(moment, field).or_else(|| format_word(moment, field));
                text += &formatted.ok_or_else(|| {
                    exec_datafusion_err!(
                        "the pattern {} is not supported for times and intervals",
                        field.keyword
                    )
                })?;
            }
        }
    }
    Ok((!pattern.is_empty()).then_some(text))
}

fn format_number(moment: &TimeFields<'_>, field: PatternField) -> Option<String> {
    let TimeFields { year, month, day, time, date, .. } = *moment;
    let keyword = field.keyword;
    let last_digits =
        |year: i64| if keyword.len() < 4 { year % 10_i64.pow(keyword.len() as u32) } else { year };
    let iso_week = || date.map(|date| date.iso_week_date());

    let (value, digits): (i64, usize) = match keyword {
        "HH24" => (time / HOUR, 2),
        "HH12" | "HH" => (if time / HOUR % 12 == 0 { 12 } else { time / HOUR % 12 }, 2),
        "MI" => (time / MINUTE % 60, 2),
        "SS" => (time / SECOND % 60, 2),
        "SSSS" | "SSSSS" => (time / SECOND, 0),
        "YYYY" | "YYY" | "YY" | "Y" => (last_digits(year), keyword.len()),
        "IYYY" | "IYY" | "IY" | "I" => (last_digits(iso_week()?.year().into()), keyword.len()),
        "CC" => (date.map(|_| (year + 99) / 100)?, 2),
        "Q" => (date.map(|_| (month + 2) / 3)?, 0),
        "MM" => (month, 2),
        "WW" => ((i64::from(date?.day_of_year()) + 6) / 7, 2),
        "IW" => (iso_week()?.week().into(), 2),
        "W" => ((day - 1) / 7 + 1, 0),
        "DDD" => (date.map_or((year * 12 + month) * 30 + day, |date| date.day_of_year().into()), 3),
        "IDDD" => {
            (i64::from(iso_week()?.week() - 1) * 7 + i64::from(date?.weekday().to_monday_one_offset()), 3)
        }
        "DD" => (day, 2),
        "D" => (date?.weekday().to_sunday_one_offset().into(), 0),
        "ID" => (date?.weekday().to_monday_one_offset().into(), 0),
        "J" => (date.map(|_| moment.julian_day())?, 0),
        _ => {
            let digits = fraction_digits(keyword)?;
            (time % SECOND / 10_i64.pow(9 - digits as u32), digits)
        }
    };

    let is_fraction = fraction_digits(keyword).is_some();
    let has_extra_sign = value < 0 && !is_fraction && !keyword.starts_with('D');
    let width = if field.is_padded || is_fraction { digits + usize::from(has_extra_sign) } else { 0 };
    let suffix = match (value.abs() % 100, value.abs() % 10) {
        (11..=13, _) | (_, 0 | 4..) => "th",
        (_, 1) => "st",
        (_, 2) => "nd",
        _ => "rd",
    };
    Some(format!("{value:0width$}{}", field.ordinal.map(|case| case.apply(suffix)).unwrap_or_default()))
}

/// Returns the number of digits if a keyword stands for the fraction of a second.
pub(super) fn fraction_digits(keyword: &str) -> Option<usize> {
    match keyword {
        "MS" => Some(3),
        "US" => Some(6),
        _ => keyword.strip_prefix("FF")?.parse().ok(),
    }
}

fn format_word(moment: &TimeFields<'_>, field: PatternField) -> Option<String> {
    let month = moment.date.map(|date| date.month() as usize - 1);
    let weekday = moment.date.map(|date| WEEKDAYS[date.weekday().to_sunday_zero_offset() as usize]);
    let pad =
        |word: &str, width: usize| if field.is_padded { format!("{word:width$}") } else { word.to_owned() };
    let is_afternoon = moment.time / HOUR % 24 >= 12;
    let offset = format_offset(moment.offset / MINUTE * MINUTE);

    let word = match field.keyword {
        "MONTH" => pad(MONTHS[month?], 9),
        "MON" => MONTHS[month?][..3].to_owned(),
        "RM" => pad(ROMAN_MONTHS[month?], 4),
        "DAY" => pad(weekday?, 9),
        "DY" => weekday?[..3].to_owned(),
        "AM" | "PM" => (if is_afternoon { "PM" } else { "AM" }).to_owned(),
        "A.M." | "P.M." => (if is_afternoon { "P.M." } else { "A.M." }).to_owned(),
        "AD" | "BC" => moment.date.map(|_| "AD".to_owned())?,
        "A.D." | "B.C." => moment.date.map(|_| "A.D.".to_owned())?,
        "Y,YYY" => format!("{},{:03}", moment.year / 1_000, moment.year % 1_000),
        "OF" if !field.is_padded => offset.replacen("+0", "+", 1).replacen("-0", "-", 1),
        "OF" => offset,
        "TZH" => offset[..3].to_owned(),
        "TZM" => format!("{:02}", moment.offset.abs() / MINUTE % 60),
        "TZ" => match moment.zone {
            Some(zone) => zone.to_offset_info(to_jiff(moment.epoch as i64)).abbreviation().to_owned(),
            None => moment.date.map(|_| String::new())?,
        },
        "FX" => String::new(),
        _ => return None,
    };
    Some(field.case.apply(&word))
}
