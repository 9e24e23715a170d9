//! Go's time layouts, which describe a format by how it prints the reference time
//! `Mon Jan 2 15:04:05 MST 2006`.

use std::fmt::Write as _;

use jiff::civil::DateTime;

use super::GoTime;

/// An element of a Go time layout. For numeric elements, `true` means a fixed width of two or three digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part {
    Year,
    ShortYear,
    MonthName,
    ShortMonthName,
    Month(bool),
    DayName,
    ShortDayName,
    Day(bool),
    /// The day, padded with a space.
    SpacedDay,
    YearDay,
    SpacedYearDay,
    Hour,
    Hour12(bool),
    Minute(bool),
    Second(bool),
    /// `AM` or `PM`. `true` means uppercase.
    Meridiem(bool),
    ZoneName,
    Offset(Offset),
    /// Fractional seconds. Unless `keep_zeros` is set, trailing zeros are omitted, and so is the separator if
    /// no digit remains.
    Fraction {
        digits: usize,
        always: bool,
        mark: char,
    },
}

/// The format of a UTC offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Offset {
    /// Whether UTC is written as `Z`.
    pub(super) z: bool,
    pub(super) colons: bool,
    pub(super) minutes: bool,
    pub(super) seconds: bool,
}

const PARTS: [(&str, Part); 25] = [
    ("January", Part::MonthName),
    ("Jan", Part::ShortMonthName),
    ("Monday", Part::DayName),
    ("Mon", Part::ShortDayName),
    ("MST", Part::ZoneName),
    ("002", Part::YearDay),
    ("01", Part::Month(true)),
    ("02", Part::Day(true)),
    ("03", Part::Hour12(true)),
    ("04", Part::Minute(true)),
    ("05", Part::Second(true)),
    ("06", Part::ShortYear),
    ("15", Part::Hour),
    ("1", Part::Month(false)),
    ("2006", Part::Year),
    ("2", Part::Day(false)),
    ("__2", Part::SpacedYearDay),
    ("_2", Part::SpacedDay),
    ("3", Part::Hour12(false)),
    ("4", Part::Minute(false)),
    ("5", Part::Second(false)),
    ("PM", Part::Meridiem(true)),
    ("pm", Part::Meridiem(false)),
    ("-", Part::Offset(Offset { z: false, colons: false, minutes: false, seconds: false })),
    ("Z", Part::Offset(Offset { z: true, colons: false, minutes: false, seconds: false })),
];

/// The offset layouts after the sign, longest first, and whether each has colons, minutes and seconds.
const OFFSETS: [(&str, bool, bool, bool); 5] = [
    ("070000", false, true, true),
    ("07:00:00", true, true, true),
    ("0700", false, true, false),
    ("07:00", true, true, false),
    ("07", false, false, false),
];

/// Splits a layout into the literal text before its first element, that element and the rest.
pub(super) fn next(layout: &str) -> (&str, Option<Part>, &str) {
    for (at, first) in layout.char_indices() {
        let here = &layout[at..];
        if matches!(first, '.' | ',')
            && let Some((part, length)) = fraction(here, first)
        {
            return (&layout[..at], Some(part), &here[length..]);
        }
        // `_2006` is an underscore followed by a year, not a padded day.
        if let Some(after) = here.strip_prefix("_2006") {
            return (&layout[..=at], Some(Part::Year), after);
        }
        for (written, part) in PARTS {
            let Some(after) = here.strip_prefix(written) else { continue };
            let part = match part {
                // `Janet` and `Month` are literal text.
                Part::ShortMonthName | Part::ShortDayName
                    if after.starts_with(|next: char| next.is_ascii_lowercase()) =>
                {
                    break;
                }
                Part::Offset(offset) => {
                    let found = OFFSETS.iter().find(|(digits, ..)| after.starts_with(digits));
                    let Some(&(digits, colons, minutes, seconds)) = found else { break };
                    let part = Part::Offset(Offset { colons, minutes, seconds, ..offset });
                    return (&layout[..at], Some(part), &after[digits.len()..]);
                }
                part => part,
            };
            return (&layout[..at], Some(part), after);
        }
    }
    (layout, None, "")
}

fn fraction(here: &str, mark: char) -> Option<(Part, usize)> {
    let digit = here[1..].chars().next().filter(|digit| matches!(digit, '0' | '9'))?;
    let after = here[1..].trim_start_matches(digit);
    let digits = here.len() - 1 - after.len();
    let ends = !after.starts_with(|next: char| next.is_ascii_digit());
    ends.then_some((Part::Fraction { digits, always: digit == '0', mark }, digits + 1))
}

pub(crate) const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];
pub(crate) const DAYS: [&str; 7] =
    ["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"];

pub(super) fn month(time: DateTime) -> &'static str {
    MONTHS[usize::from(time.month().unsigned_abs()) - 1]
}

pub(super) fn day(time: DateTime) -> &'static str {
    DAYS[usize::from(time.weekday().to_sunday_zero_offset().unsigned_abs())]
}

/// Returns the name at the zero-based `index`.
pub(crate) fn name(names: &[&str], number: i64) -> Option<String> {
    names.get(usize::try_from(number).ok()?).map(|&name| name.to_owned())
}

pub(super) fn format(go_time: &GoTime, layout: &str) -> String {
    let time = go_time.civil();
    let mut out = String::with_capacity(layout.len() + 10);
    let mut rest = layout;
    loop {
        let (before, part, after) = next(rest);
        out.push_str(before);
        let Some(part) = part else { return out };
        write(&mut out, part, time, go_time);
        rest = after;
    }
}

fn write(out: &mut String, part: Part, time: DateTime, go_time: &GoTime) {
    let mut number = |number: i16, is_filled: bool| {
        // Writing to a `String` cannot fail.
        let _ = if is_filled { write!(out, "{number:02}") } else { write!(out, "{number}") };
    };
    let hour12 = if time.hour() % 12 == 0 { 12 } else { time.hour() % 12 };
    match part {
        Part::Year => {
            let _ = write!(out, "{:04}", time.year());
        }
        Part::ShortYear => number(time.year().rem_euclid(100), true),
        Part::MonthName => out.push_str(month(time)),
        Part::ShortMonthName => out.push_str(&month(time)[..3]),
        Part::Month(filled) => number(time.month().into(), filled),
        Part::DayName => out.push_str(day(time)),
        Part::ShortDayName => out.push_str(&day(time)[..3]),
        Part::Day(filled) => number(time.day().into(), filled),
        Part::SpacedDay => {
            let _ = write!(out, "{:2}", time.day());
        }
        Part::YearDay => {
            let _ = write!(out, "{:03}", time.date().day_of_year());
        }
        Part::SpacedYearDay => {
            let _ = write!(out, "{:3}", time.date().day_of_year());
        }
        Part::Hour => number(time.hour().into(), true),
        Part::Hour12(filled) => number(hour12.into(), filled),
        Part::Minute(filled) => number(time.minute().into(), filled),
        Part::Second(filled) => number(time.second().into(), filled),
        Part::Meridiem(large) => out.push_str(match (time.hour() >= 12, large) {
            (true, true) => "PM",
            (true, false) => "pm",
            (false, true) => "AM",
            (false, false) => "am",
        }),
        Part::ZoneName => match go_time.zone.as_deref() {
            None => out.push_str("UTC"),
            Some("") => {
                write_offset(
                    out,
                    Offset { z: false, colons: false, minutes: true, seconds: false },
                    go_time.offset_s,
                );
            }
            Some(name) => out.push_str(name),
        },
        Part::Offset(offset) => write_offset(out, offset, go_time.offset_s),
        Part::Fraction { digits, always, mark } => {
            let all = format!("{:09}", time.subsec_nanosecond());
            let shown = &all[..digits.min(9)];
            let shown = if always { shown } else { shown.trim_end_matches('0') };
            if !shown.is_empty() {
                out.push(mark);
                out.push_str(shown);
            }
        }
    }
}

fn write_offset(out: &mut String, form: Offset, offset_s: i32) {
    if form.z && offset_s == 0 {
        out.push('Z');
        return;
    }
    let size = offset_s.unsigned_abs();
    let colon = if form.colons { ":" } else { "" };
    let _ = write!(out, "{}{:02}", if offset_s < 0 { '-' } else { '+' }, size / 3600);
    if form.minutes {
        let _ = write!(out, "{colon}{:02}", size / 60 % 60);
    }
    if form.seconds {
        let _ = write!(out, "{colon}{:02}", size % 60);
    }
}
