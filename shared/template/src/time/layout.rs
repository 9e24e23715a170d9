//! Go's time layouts, which describe a format by how it prints the reference time
//! `Mon Jan 2 15:04:05 MST 2006`.

use std::fmt::Write as _;

use jiff::civil::DateTime;

use super::{GoTime, GoZone};

/// An element of a Go time layout. For numeric elements, `true` means zero-padded to two digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LayoutElement {
    Year,
    ShortYear,
    MonthName,
    ShortMonthName,
    Month(bool),
    DayName,
    ShortDayName,
    Day(bool),
    /// The day, padded with a space.
    SpacePaddedDay,
    YearDay,
    SpacePaddedYearDay,
    Hour,
    Hour12(bool),
    Minute(bool),
    Second(bool),
    /// `AM` or `PM`. `true` means uppercase.
    Meridiem(bool),
    ZoneName,
    Offset(OffsetFormat),
    /// Fractional seconds. Unless `keep_zeros` is set, trailing zeros are omitted, and so is the separator if
    /// no digit remains.
    Fraction {
        digits: usize,
        keep_zeros: bool,
        separator: char,
    },
}

/// The format of a UTC offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct OffsetFormat {
    /// Whether UTC is written as `Z`.
    pub(super) utc_as_z: bool,
    pub(super) colons: bool,
    pub(super) minutes: bool,
    pub(super) seconds: bool,
}

const ELEMENTS: [(&str, LayoutElement); 25] = [
    ("January", LayoutElement::MonthName),
    ("Jan", LayoutElement::ShortMonthName),
    ("Monday", LayoutElement::DayName),
    ("Mon", LayoutElement::ShortDayName),
    ("MST", LayoutElement::ZoneName),
    ("002", LayoutElement::YearDay),
    ("01", LayoutElement::Month(true)),
    ("02", LayoutElement::Day(true)),
    ("03", LayoutElement::Hour12(true)),
    ("04", LayoutElement::Minute(true)),
    ("05", LayoutElement::Second(true)),
    ("06", LayoutElement::ShortYear),
    ("15", LayoutElement::Hour),
    ("1", LayoutElement::Month(false)),
    ("2006", LayoutElement::Year),
    ("2", LayoutElement::Day(false)),
    ("__2", LayoutElement::SpacePaddedYearDay),
    ("_2", LayoutElement::SpacePaddedDay),
    ("3", LayoutElement::Hour12(false)),
    ("4", LayoutElement::Minute(false)),
    ("5", LayoutElement::Second(false)),
    ("PM", LayoutElement::Meridiem(true)),
    ("pm", LayoutElement::Meridiem(false)),
    (
        "-",
        LayoutElement::Offset(OffsetFormat {
            utc_as_z: false,
            colons: false,
            minutes: false,
            seconds: false,
        }),
    ),
    (
        "Z",
        LayoutElement::Offset(OffsetFormat { utc_as_z: true, colons: false, minutes: false, seconds: false }),
    ),
];

/// The offset layouts after the sign, longest first, and whether each has colons, minutes and seconds.
const OFFSET_FORMATS: [(&str, bool, bool, bool); 5] = [
    ("070000", false, true, true),
    ("07:00:00", true, true, true),
    ("0700", false, true, false),
    ("07:00", true, true, false),
    ("07", false, false, false),
];

/// Splits a layout into the literal text before its first element, that element and the rest.
pub(super) fn next_element(layout: &str) -> (&str, Option<LayoutElement>, &str) {
    for (position, first) in layout.char_indices() {
        let rest = &layout[position..];
        if matches!(first, '.' | ',')
            && let Some((element, length)) = match_fraction(rest, first)
        {
            return (&layout[..position], Some(element), &rest[length..]);
        }
        // `_2006` is an underscore followed by a year, not a padded day.
        if let Some(after) = rest.strip_prefix("_2006") {
            return (&layout[..=position], Some(LayoutElement::Year), after);
        }
        for (pattern, element) in ELEMENTS {
            let Some(after) = rest.strip_prefix(pattern) else { continue };
            let element = match element {
                // `Janet` and `Month` are literal text.
                LayoutElement::ShortMonthName | LayoutElement::ShortDayName
                    if after.starts_with(|next: char| next.is_ascii_lowercase()) =>
                {
                    break;
                }
                LayoutElement::Offset(offset) => {
                    let found = OFFSET_FORMATS.iter().find(|(digits, ..)| after.starts_with(digits));
                    let Some(&(digits, colons, minutes, seconds)) = found else { break };
                    let element = LayoutElement::Offset(OffsetFormat { colons, minutes, seconds, ..offset });
                    return (&layout[..position], Some(element), &after[digits.len()..]);
                }
                element => element,
            };
            return (&layout[..position], Some(element), after);
        }
    }
    (layout, None, "")
}

fn match_fraction(rest: &str, separator: char) -> Option<(LayoutElement, usize)> {
    let digit = rest[1..].chars().next().filter(|digit| matches!(digit, '0' | '9'))?;
    let after = rest[1..].trim_start_matches(digit);
    let digits = rest.len() - 1 - after.len();
    let is_terminated = !after.starts_with(|next: char| next.is_ascii_digit());
    is_terminated
        .then_some((LayoutElement::Fraction { digits, keep_zeros: digit == '0', separator }, digits + 1))
}

pub(crate) const MONTH_NAMES: [&str; 12] = [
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
pub(crate) const WEEKDAY_NAMES: [&str; 7] =
    ["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"];

pub(super) fn month_name(time: DateTime) -> &'static str {
    MONTH_NAMES[usize::from(time.month().unsigned_abs()) - 1]
}

pub(super) fn weekday_name(time: DateTime) -> &'static str {
    WEEKDAY_NAMES[usize::from(time.weekday().to_sunday_zero_offset().unsigned_abs())]
}

/// Returns the name at the zero-based `index`.
pub(crate) fn name_at(names: &[&str], index: i64) -> Option<String> {
    names.get(usize::try_from(index).ok()?).map(|&name| name.to_owned())
}

pub(super) fn format(go_time: &GoTime, layout: &str) -> String {
    let time = go_time.civil();
    let mut out = String::with_capacity(layout.len() + 10);
    let mut rest = layout;
    loop {
        let (literal, element, after) = next_element(rest);
        out.push_str(literal);
        let Some(element) = element else { return out };
        write_element(&mut out, element, time, go_time);
        rest = after;
    }
}

fn write_element(out: &mut String, element: LayoutElement, time: DateTime, go_time: &GoTime) {
    let mut number = |number: i16, is_padded: bool| {
        // Writing to a `String` cannot fail.
        let _ = if is_padded { write!(out, "{number:02}") } else { write!(out, "{number}") };
    };
    let hour12 = if time.hour() % 12 == 0 { 12 } else { time.hour() % 12 };
    match element {
        LayoutElement::Year => {
            let _ = write!(out, "{:04}", time.year());
        }
        LayoutElement::ShortYear => number(time.year().rem_euclid(100), true),
        LayoutElement::MonthName => out.push_str(month_name(time)),
        LayoutElement::ShortMonthName => out.push_str(&month_name(time)[..3]),
        LayoutElement::Month(is_padded) => number(time.month().into(), is_padded),
        LayoutElement::DayName => out.push_str(weekday_name(time)),
        LayoutElement::ShortDayName => out.push_str(&weekday_name(time)[..3]),
        LayoutElement::Day(is_padded) => number(time.day().into(), is_padded),
        LayoutElement::SpacePaddedDay => {
            let _ = write!(out, "{:2}", time.day());
        }
        LayoutElement::YearDay => {
            let _ = write!(out, "{:03}", time.date().day_of_year());
        }
        LayoutElement::SpacePaddedYearDay => {
            let _ = write!(out, "{:3}", time.date().day_of_year());
        }
        LayoutElement::Hour => number(time.hour().into(), true),
        LayoutElement::Hour12(is_padded) => number(hour12.into(), is_padded),
        LayoutElement::Minute(is_padded) => number(time.minute().into(), is_padded),
        LayoutElement::Second(is_padded) => number(time.second().into(), is_padded),
        LayoutElement::Meridiem(is_uppercase) => out.push_str(match (time.hour() >= 12, is_uppercase) {
            (true, true) => "PM",
            (true, false) => "pm",
            (false, true) => "AM",
            (false, false) => "am",
        }),
        LayoutElement::ZoneName => match &go_time.zone {
            GoZone::Rules(zone) => out.push_str(zone.to_offset_info(go_time.timestamp).abbreviation()),
            GoZone::Fixed(name) if name.is_empty() => {
                write_offset(
                    out,
                    OffsetFormat { utc_as_z: false, colons: false, minutes: true, seconds: false },
                    go_time.offset_s,
                );
            }
            GoZone::Fixed(name) => out.push_str(name),
        },
        LayoutElement::Offset(offset) => write_offset(out, offset, go_time.offset_s),
        LayoutElement::Fraction { digits, keep_zeros, separator } => {
            let all_digits = format!("{:09}", time.subsec_nanosecond());
            let fraction = &all_digits[..digits.min(9)];
            let fraction = if keep_zeros { fraction } else { fraction.trim_end_matches('0') };
            if !fraction.is_empty() {
                out.push(separator);
                out.push_str(fraction);
            }
        }
    }
}

fn write_offset(out: &mut String, format: OffsetFormat, offset_s: i32) {
    if format.utc_as_z && offset_s == 0 {
        out.push('Z');
        return;
    }
    let magnitude = offset_s.unsigned_abs();
    let colon = if format.colons { ":" } else { "" };
    let _ = write!(out, "{}{:02}", if offset_s < 0 { '-' } else { '+' }, magnitude / 3600);
    if format.minutes {
        let _ = write!(out, "{colon}{:02}", magnitude / 60 % 60);
    }
    if format.seconds {
        let _ = write!(out, "{colon}{:02}", magnitude % 60);
    }
}
