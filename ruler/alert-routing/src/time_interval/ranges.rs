//! Parses the ranges of a time interval, such as `monday:friday` or `-3:-1`.

use std::ops::{Range, RangeInclusive};

pub(super) const MINUTES_PER_DAY: i32 = 24 * 60;
const SHORTEST_MONTH_DAYS: i32 = 28;
const WEEKDAYS: [&str; 7] = ["sunday", "monday", "tuesday", "wednesday", "thursday", "friday", "saturday"];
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

/// Parses two times of day into minutes since midnight. With `allows_overnight`, an end that is not after the start
/// is on the next day.
pub(super) fn parse_times(start: &str, end: &str, allows_overnight: bool) -> Result<Range<i32>, String> {
    let parse = |text| {
        parse_time_of_day(text)
            .ok_or_else(|| format!("invalid time {text:?}; expected HH:MM from 00:00 to 24:00"))
    };
    let mut minutes = parse(start)?..parse(end)?;
    if allows_overnight && minutes.is_empty() && minutes.start < MINUTES_PER_DAY {
        minutes.end += MINUTES_PER_DAY;
    }
    if minutes.is_empty() {
        return Err(format!(
            "start_time {start} is not before end_time {end}; split a range that crosses midnight at 24:00"
        ));
    }
    Ok(minutes)
}

fn parse_time_of_day(text: &str) -> Option<i32> {
    let parse = |digits: &str| {
        let is_valid = digits.len() == 2 && digits.bytes().all(|byte| byte.is_ascii_digit());
        digits.parse::<i32>().ok().filter(|_| is_valid)
    };
    let (hour, minute) = text.split_once(':')?;
    let minutes = parse(hour)? * 60 + parse(minute).filter(|minute| *minute < 60)?;
    (minutes <= MINUTES_PER_DAY).then_some(minutes)
}

pub(super) fn parse_weekdays(text: &str) -> Result<RangeInclusive<i32>, String> {
    let range = parse_range(text, |name| find_name(&WEEKDAYS, name));
    check_order(range.ok_or("expected a weekday or a range such as monday:friday")?)
        .map_err(|reason| format!("{reason}; the week starts on Sunday, so list sunday separately"))
}

pub(super) fn parse_days_of_month(text: &str) -> Result<RangeInclusive<i32>, String> {
    let range = parse_range(text, |day| day.parse().ok().filter(|day| matches!(day, -31..=-1 | 1..=31)))
        .ok_or("expected a day from 1 to 31 or from -31 to -1, or a range such as 1:7")?;
    let (start, end) = (*range.start(), *range.end());
    if start < 0 && end > 0 {
        return Err("the end must be negative if the start is negative".to_owned());
    }
    let in_shortest_month = |day: i32| if day < 0 { SHORTEST_MONTH_DAYS + day } else { day };
    check_order(in_shortest_month(start)..=in_shortest_month(end)).map(|_| range)
}

pub(super) fn parse_months(text: &str) -> Result<RangeInclusive<i32>, String> {
    let parse = |month: &str| find_name(&MONTHS, month).map(|index| index + 1).or_else(|| month.parse().ok());
    check_order(parse_range(text, parse).ok_or("expected a month or a range such as january:march or 1:3")?)
}

pub(super) fn parse_years(text: &str) -> Result<RangeInclusive<i32>, String> {
    let range = parse_range(text, |year| year.parse().ok());
    check_order(range.ok_or("expected a year or a range such as 2030:2032")?)
}

/// Parses `START:END`, or a single value.
fn parse_range(text: &str, parse: impl Fn(&str) -> Option<i32>) -> Option<RangeInclusive<i32>> {
    let (start, end) = text.split_once(':').unwrap_or((text, text));
    Some(parse(start)?..=parse(end)?)
}

fn find_name(names: &[&str], name: &str) -> Option<i32> {
    (0..).zip(names).find_map(|(index, candidate)| candidate.eq_ignore_ascii_case(name).then_some(index))
}

fn check_order(range: RangeInclusive<i32>) -> Result<RangeInclusive<i32>, String> {
    if range.is_empty() { Err("the range ends before it starts".to_owned()) } else { Ok(range) }
}
