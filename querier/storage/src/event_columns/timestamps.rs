//! Parses and formats timestamps that appear in strings, such as `2025-11-24T10:00:00.123Z`. Most are equal
//! to or slightly earlier than the row's timestamp, so a column stores only the difference.

use tricord_model::time_units::NANOS_PER_SECOND;

use super::ascii::is_word_byte;

/// The format that all timestamps of a column share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TimestampFormat {
    /// The byte between the date and the time: `T` or a space.
    pub(crate) separator: u8,
    /// The separator before the fractional seconds, or 0 if there are none.
    pub(crate) decimal_mark: u8,
    /// The number of fractional digits, or [`TRIMMED`].
    pub(crate) digits: u8,
    /// The time zone suffix, padded with zero bytes: empty, `Z`, or a UTC offset.
    zone: [u8; MAX_ZONE_LEN],
}

/// Marks a fraction of up to nine digits without trailing zeros.
pub(super) const TRIMMED: u8 = 10;
/// Length of a timestamp without fraction and time zone.
const BASE_LEN: usize = 19;
/// Maximum length of a time zone, as in `+01:00`.
const MAX_ZONE_LEN: usize = 6;
const SECONDS_PER_DAY: i64 = 86_400;
/// The range of Unix seconds with four-digit years.
const VALID_SECONDS: std::ops::Range<i64> = -62_167_219_200..253_402_300_800;

/// Returns the length of the timestamp at the start of `bytes`, if there is one.
pub(crate) fn match_len(bytes: &[u8]) -> Option<usize> {
    const PATTERN: &[u8; BASE_LEN] = b"0000-00-00T00:00:00";
    let start = bytes.first_chunk::<BASE_LEN>()?;
    let matches_pattern = |(byte, expected): (&u8, &u8)| match expected {
        b'0' => byte.is_ascii_digit(),
        b'T' => matches!(byte, b'T' | b' '),
        _ => byte == expected,
    };
    if !start.iter().zip(PATTERN).all(matches_pattern) {
        return None;
    }

    let mut len = BASE_LEN;
    if let Some(b'.' | b',') = bytes.get(len) {
        let digits = bytes[len + 1..].iter().take_while(|byte| byte.is_ascii_digit()).count();
        len += if (1..=9).contains(&digits) { digits + 1 } else { 0 };
    }

    len += match bytes[len..] {
        [b'Z', ..] => 1,
        [b'+' | b'-', a, b, b':', c, d, ..] if [a, b, c, d].iter().all(u8::is_ascii_digit) => 6,
        [b'+' | b'-', a, b, c, d, ..] if [a, b, c, d].iter().all(u8::is_ascii_digit) => 5,
        _ => 0,
    };
    (!bytes.get(len).is_some_and(|byte| is_word_byte(*byte))).then_some(len)
}

impl TimestampFormat {
    /// Creates a format, or returns `None` if the arguments are invalid.
    pub(crate) fn new(separator: u8, decimal_mark: u8, digits: u8, zone: &str) -> Option<Self> {
        let mut format = Self { separator, decimal_mark, digits, zone: [0; MAX_ZONE_LEN] };
        format.zone.get_mut(..zone.len())?.copy_from_slice(zone.as_bytes());
        let is_ascii = separator.is_ascii() && decimal_mark.is_ascii() && zone.is_ascii();
        (is_ascii && digits <= TRIMMED).then_some(format)
    }

    pub(crate) fn zone(&self) -> &[u8] {
        let len = self.zone.iter().position(|byte| *byte == 0).unwrap_or(MAX_ZONE_LEN);
        &self.zone[..len]
    }

    /// Returns the format of `text` if all of it is one timestamp.
    pub(crate) fn detect(text: &str) -> Option<Self> {
        if match_len(text.as_bytes()) != Some(text.len()) {
            return None;
        }
        let rest = text.get(BASE_LEN..)?;
        let has_fraction = rest.starts_with(['.', ',']);
        let digits = if has_fraction { rest[1..].bytes().take_while(u8::is_ascii_digit).count() } else { 0 };
        let zone = if has_fraction { &rest[1 + digits..] } else { rest };
        let decimal_mark = if has_fraction { rest.as_bytes()[0] } else { 0 };
        Self::new(text.as_bytes()[10], decimal_mark, digits as u8, zone)
    }

    /// Returns a candidate format for all of `texts`. [`TimestampFormat::parse`] checks that each one fits.
    pub(crate) fn detect_common(texts: &[&str]) -> Option<Self> {
        let mut common = Self::detect(texts.first()?)?;
        for text in texts {
            let format = Self::detect(text)?;
            if format.digits != common.digits {
                common.digits = TRIMMED;
                common.decimal_mark = common.decimal_mark.max(format.decimal_mark);
            }
        }
        Some(common)
    }

    /// Returns whether a timestamp in this format can be written in `other`.
    fn is_compatible_with(&self, other: &Self) -> bool {
        let is_trimmed =
            other.digits == TRIMMED && (self.decimal_mark == 0 || self.decimal_mark == other.decimal_mark);
        self == other || (is_trimmed && self.separator == other.separator && self.zone == other.zone)
    }

    /// Returns the format's resolution in nanoseconds.
    pub(crate) fn resolution_ns(&self) -> i64 {
        10i64.pow(9 - u32::from(self.digits.min(9)))
    }

    /// Parses a timestamp into ticks of the format's resolution since the Unix epoch, or returns `None` if it
    /// does not have this format.
    pub(crate) fn parse(&self, text: &str) -> Option<i64> {
        let format = TimestampFormat::detect(text)?;
        let digits = usize::from(format.digits);
        if !format.is_compatible_with(self)
            || (self.digits == TRIMMED && digits > 0 && text.as_bytes()[BASE_LEN + digits] == b'0')
        {
            return None;
        }

        let number = |from: usize, to: usize| {
            text[from..to].bytes().fold(0, |n, digit| n * 10 + i64::from(digit - b'0'))
        };
        let year = number(0, 4);
        let month = number(5, 7);
        let day = number(8, 10);
        let hour = number(11, 13);
        let minute = number(14, 16);
        let second = number(17, 19);
        if !(1..=12).contains(&month) || hour > 23 || minute > 59 || second > 59 {
            return None;
        }

        let days = days_from_date(year, month, day);
        // A day that does not exist in its month converts back to a different date.
        if date_from_days(days) != (year, month, day) {
            return None;
        }

        let fraction = if digits == 0 {
            0
        } else {
            number(BASE_LEN + 1, BASE_LEN + 1 + digits) * (format.resolution_ns() / self.resolution_ns())
        };
        let seconds = days * SECONDS_PER_DAY + hour * 3600 + minute * 60 + second;
        seconds.checked_mul(NANOS_PER_SECOND / self.resolution_ns())?.checked_add(fraction)
    }

    /// Appends the timestamp for `ticks`, or returns `None` if its year does not have four digits.
    pub(crate) fn write(&self, ticks: i64, out: &mut Vec<u8>) -> Option<()> {
        let resolution_ns = self.resolution_ns();
        let per_second = NANOS_PER_SECOND / resolution_ns;
        let seconds = ticks.div_euclid(per_second);
        let fraction = ticks.rem_euclid(per_second) * resolution_ns;
        if !VALID_SECONDS.contains(&seconds) {
            return None;
        }

        let mut text = *b"0000-00-00T00:00:00";
        text[10] = self.separator;
        let mut write_two_digits = |offset: usize, number: i64| {
            text[offset] = b'0' + (number / 10) as u8;
            text[offset + 1] = b'0' + (number % 10) as u8;
        };

        let second_of_day = seconds.rem_euclid(SECONDS_PER_DAY);
        let (year, month, day) = date_from_days(seconds.div_euclid(SECONDS_PER_DAY));
        write_two_digits(0, year / 100);
        write_two_digits(2, year % 100);
        write_two_digits(5, month);
        write_two_digits(8, day);
        write_two_digits(11, second_of_day / 3600);
        write_two_digits(14, second_of_day / 60 % 60);
        write_two_digits(17, second_of_day % 60);

        out.extend_from_slice(&text);
        if self.decimal_mark > 0 {
            self.write_fraction(fraction as u32, out);
        }
        out.extend_from_slice(self.zone());
        Some(())
    }

    fn write_fraction(&self, mut nanoseconds: u32, out: &mut Vec<u8>) {
        let mut digits = [self.decimal_mark; 10];
        for digit in digits[1..].iter_mut().rev() {
            *digit = b'0' + (nanoseconds % 10) as u8;
            nanoseconds /= 10;
        }
        let mut len = usize::from(self.digits.min(9));
        if self.digits == TRIMMED {
            len = digits[1..].iter().rposition(|digit| *digit != b'0').map_or(0, |offset| offset + 1);
        }
        if len > 0 {
            out.extend_from_slice(&digits[..=len]);
        }
    }
}

/// Converts a date to days since 1970. The calculation starts years in March, so that a leap day is the last
/// day of its year.
fn days_from_date(year: i64, month: i64, day: i64) -> i64 {
    let (year, month) = if month > 2 { (year, month - 3) } else { (year - 1, month + 9) };
    let era = year.div_euclid(400);
    let year_of_era = year.rem_euclid(400);
    era * 146_097 + year_of_era * 365 + year_of_era / 4 - year_of_era / 100 + (month * 153 + 2) / 5 + day
        - 719_469
}

/// Converts days since 1970 to year, month and day.
fn date_from_days(days: i64) -> (i64, i64, i64) {
    let era = (days + 719_468).div_euclid(146_097);
    let day = (days + 719_468).rem_euclid(146_097);
    let year = (day - day / 1460 + day / 36_524 - day / 146_096) / 365;
    let day = day - (365 * year + year / 4 - year / 100);
    let month = (5 * day + 2) / 153;
    let day = day - (153 * month + 2) / 5 + 1;
    let year = era * 400 + year;
    let month = if month < 10 { month + 3 } else { month - 9 };
    (year + i64::from(month < 3), month, day)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn parses_valid_and_rejects_invalid_timestamps() {
        for (text, ticks) in [
            ("1970-01-01T00:00:00Z", 0),
            ("2000-02-29 23:59:59,999", 951_868_799_999),
            ("2025-11-24T10:00:00.000001+01:00", 1_763_978_400_000_001),
            ("0000-01-01T00:00:00", -62_167_219_200),
            ("9999-12-31T23:59:59", 253_402_300_799),
        ] {
            assert_eq!(TimestampFormat::detect(text).unwrap().parse(text), Some(ticks), "{text}");
        }
        for text in
            ["2025-02-29T10:00:00Z", "2025-01-00T10:00:00Z", "2025-13-01T10:00:00Z", "2025-01-01T24:00:00Z"]
        {
            assert_eq!(TimestampFormat::detect(text).unwrap().parse(text), None, "{text}");
        }
        let trimmed = ["2025-11-24T10:00:00.12Z", "2025-11-24T10:00:00Z", "2025-11-24T10:00:00.000000001Z"];
        let format = TimestampFormat::detect_common(&trimmed).unwrap();
        for text in trimmed {
            let mut out = Vec::new();
            format.write(format.parse(text).unwrap(), &mut out).unwrap();
            assert_eq!(String::from_utf8(out).unwrap(), text);
        }
        assert_eq!(format.parse("2025-11-24T10:00:00.120Z"), None);
        assert_eq!(match_len(b"2025-11-24T10:00:00.Z"), Some(BASE_LEN));
        assert_eq!(match_len(b"2025-11-24_10:00:00"), None);
    }

    proptest! {
        #[test]
        fn parsed_timestamps_round_trip(
            text in "[0-9]{4}-[01][0-9]-[0-3][0-9][T ][0-2][0-9]:[0-5][0-9]:[0-5][0-9]([.,][0-9]{1,9})?(Z|[+-][0-9]{2}:?[0-9]{2})?"
        ) {
            let format = TimestampFormat::detect(&text).unwrap();
            if let Some(ticks) = format.parse(&text) {
                let mut out = Vec::new();
                format.write(ticks, &mut out).unwrap();
                prop_assert_eq!(String::from_utf8(out).unwrap(), text);
            }
        }
    }
}
