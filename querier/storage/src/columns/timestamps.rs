//! Parses and formats timestamps that appear in strings, such as `2025-11-24T10:00:00.123Z`. Most are equal
//! to or slightly earlier than the row's timestamp, so a column stores only the difference.

use super::ascii::is_word;

/// The format that all timestamps of a column share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TimestampFormat {
    /// The byte between the date and the time: `T` or a space.
    pub(crate) middle: u8,
    /// The separator before the fractional seconds, or 0 if there are none.
    pub(crate) point: u8,
    /// The number of fractional digits, or [`TRIMMED`].
    pub(crate) digits: u8,
    /// The time zone suffix, padded with zero bytes: empty, `Z`, or a UTC offset.
    zone: [u8; ZONE],
}

/// Marks a fraction of up to nine digits without trailing zeros.
pub(super) const TRIMMED: u8 = 10;
/// Length of a timestamp without fraction and time zone.
const LEN: usize = 19;
/// Maximum length of a time zone, as in `+01:00`.
const ZONE: usize = 6;
const DAY: i64 = 86_400;
const SECOND: i64 = 1_000_000_000;
/// The range of Unix seconds with four-digit years.
const SECONDS: std::ops::Range<i64> = -62_167_219_200..253_402_300_800;

/// Returns the length of the timestamp at the start of `bytes`, if there is one.
pub(crate) fn len(bytes: &[u8]) -> Option<usize> {
    const SHAPE: &[u8; LEN] = b"0000-00-00T00:00:00";
    let start = bytes.first_chunk::<LEN>()?;
    let is_right = |(byte, shape): (&u8, &u8)| match shape {
        b'0' => byte.is_ascii_digit(),
        b'T' => matches!(byte, b'T' | b' '),
        _ => byte == shape,
    };
    if !start.iter().zip(SHAPE).all(is_right) {
        return None;
    }
    let mut len = LEN;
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
    (!bytes.get(len).is_some_and(|byte| is_word(*byte))).then_some(len)
}

impl TimestampFormat {
    /// Creates a format, or returns `None` if the arguments are invalid.
    pub(crate) fn new(middle: u8, point: u8, digits: u8, zone: &str) -> Option<Self> {
        let mut form = Self { middle, point, digits, zone: [0; ZONE] };
        form.zone.get_mut(..zone.len())?.copy_from_slice(zone.as_bytes());
        let are_signs = middle.is_ascii() && point.is_ascii() && zone.is_ascii();
        (are_signs && digits <= TRIMMED).then_some(form)
    }

    pub(crate) fn zone(&self) -> &[u8] {
        let len = self.zone.iter().position(|byte| *byte == 0).unwrap_or(ZONE);
        &self.zone[..len]
    }

    /// Returns the format of `text` if all of it is one timestamp.
    pub(crate) fn of(text: &str) -> Option<Self> {
        if len(text.as_bytes()) != Some(text.len()) {
            return None;
        }
        let rest = text.get(LEN..)?;
        let has_fraction = rest.starts_with(['.', ',']);
        let digits = if has_fraction { rest[1..].bytes().take_while(u8::is_ascii_digit).count() } else { 0 };
        let zone = if has_fraction { &rest[1 + digits..] } else { rest };
        let point = if has_fraction { rest.as_bytes()[0] } else { 0 };
        Self::new(text.as_bytes()[10], point, digits as u8, zone)
    }

    /// Returns a candidate format for all of `texts`. [`TimestampFormat::read`] checks that each one fits.
    pub(crate) fn common(texts: &[&str]) -> Option<Self> {
        let mut common = Self::of(texts.first()?)?;
        for text in texts {
            let form = Self::of(text)?;
            if form.digits != common.digits {
                common.digits = TRIMMED;
                common.point = common.point.max(form.point);
            }
        }
        Some(common)
    }

    /// Returns whether a timestamp in this format can be written in `other`.
    fn fits(&self, other: &Self) -> bool {
        let is_trimmed = other.digits == TRIMMED && (self.point == 0 || self.point == other.point);
        self == other || (is_trimmed && self.middle == other.middle && self.zone == other.zone)
    }

    /// Returns the format's resolution in nanoseconds.
    pub(crate) fn step(&self) -> i64 {
        10i64.pow(9 - u32::from(self.digits.min(9)))
    }

    /// Parses a timestamp into ticks of the format's resolution since the Unix epoch, or returns `None` if it
    /// does not have this format.
    pub(crate) fn read(&self, text: &str) -> Option<i64> {
        let form = TimestampFormat::of(text)?;
        let digits = usize::from(form.digits);
        if !form.fits(self) || (self.digits == TRIMMED && digits > 0 && text.as_bytes()[LEN + digits] == b'0')
        {
            return None;
        }
        let number = |from: usize, to: usize| {
            text[from..to].bytes().fold(0, |n, digit| n * 10 + i64::from(digit - b'0'))
        };
        let (year, month, day) = (number(0, 4), number(5, 7), number(8, 10));
        let (hour, minute, second) = (number(11, 13), number(14, 16), number(17, 19));
        if !(1..=12).contains(&month) || hour > 23 || minute > 59 || second > 59 {
            return None;
        }
        let days = days(year, month, day);
        // A day that does not exist in its month converts back to a different date.
        if date(days) != (year, month, day) {
            return None;
        }
        let fraction =
            if digits == 0 { 0 } else { number(LEN + 1, LEN + 1 + digits) * (form.step() / self.step()) };
        let seconds = days * DAY + hour * 3600 + minute * 60 + second;
        seconds.checked_mul(SECOND / self.step())?.checked_add(fraction)
    }

    /// Appends the timestamp for `ticks`, or returns `None` if its year does not have four digits.
    pub(crate) fn write(&self, steps: i64, out: &mut Vec<u8>) -> Option<()> {
        let step = self.step();
        let per_second = SECOND / step;
        let (seconds, fraction) = (steps.div_euclid(per_second), steps.rem_euclid(per_second) * step);
        if !SECONDS.contains(&seconds) {
            return None;
        }
        let mut text = *b"0000-00-00T00:00:00";
        text[10] = self.middle;
        let mut two = |at: usize, number: i64| {
            text[at] = b'0' + (number / 10) as u8;
            text[at + 1] = b'0' + (number % 10) as u8;
        };
        let (second, (year, month, day)) = (seconds.rem_euclid(DAY), date(seconds.div_euclid(DAY)));
        two(0, year / 100);
        two(2, year % 100);
        two(5, month);
        two(8, day);
        two(11, second / 3600);
        two(14, second / 60 % 60);
        two(17, second % 60);
        out.extend_from_slice(&text);
        if self.point > 0 {
            self.write_fraction(fraction as u32, out);
        }
        out.extend_from_slice(self.zone());
        Some(())
    }

    fn write_fraction(&self, mut nanoseconds: u32, out: &mut Vec<u8>) {
        let mut digits = [self.point; 10];
        for digit in digits[1..].iter_mut().rev() {
            *digit = b'0' + (nanoseconds % 10) as u8;
            nanoseconds /= 10;
        }
        let mut len = usize::from(self.digits.min(9));
        if self.digits == TRIMMED {
            len = digits[1..].iter().rposition(|digit| *digit != b'0').map_or(0, |at| at + 1);
        }
        if len > 0 {
            out.extend_from_slice(&digits[..=len]);
        }
    }
}

/// Converts a date to days since 1970. The calculation starts years in March, so that a leap day is the last
/// day of its year.
fn days(year: i64, month: i64, day: i64) -> i64 {
    let (year, month) = if month > 2 { (year, month - 3) } else { (year - 1, month + 9) };
    let (era, of_era) = (year.div_euclid(400), year.rem_euclid(400));
    era * 146_097 + of_era * 365 + of_era / 4 - of_era / 100 + (month * 153 + 2) / 5 + day - 719_469
}

/// Converts days since 1970 to year, month and day.
fn date(days: i64) -> (i64, i64, i64) {
    let (era, day) = ((days + 719_468).div_euclid(146_097), (days + 719_468).rem_euclid(146_097));
    let year = (day - day / 1460 + day / 36_524 - day / 146_096) / 365;
    let day = day - (365 * year + year / 4 - year / 100);
    let month = (5 * day + 2) / 153;
    let day = day - (153 * month + 2) / 5 + 1;
    let (year, month) = (era * 400 + year, if month < 10 { month + 3 } else { month - 9 });
    (year + i64::from(month < 3), month, day)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn known_times() {
        for (text, steps) in [
            ("1970-01-01T00:00:00Z", 0),
            ("2000-02-29 23:59:59,999", 951_868_799_999),
            ("2025-11-24T10:00:00.000001+01:00", 1_763_978_400_000_001),
            ("0000-01-01T00:00:00", -62_167_219_200),
            ("9999-12-31T23:59:59", 253_402_300_799),
        ] {
            assert_eq!(TimestampFormat::of(text).unwrap().read(text), Some(steps), "{text}");
        }
        for text in
            ["2025-02-29T10:00:00Z", "2025-01-00T10:00:00Z", "2025-13-01T10:00:00Z", "2025-01-01T24:00:00Z"]
        {
            assert_eq!(TimestampFormat::of(text).unwrap().read(text), None, "{text}");
        }
        let trimmed = ["2025-11-24T10:00:00.12Z", "2025-11-24T10:00:00Z", "2025-11-24T10:00:00.000000001Z"];
        let form = TimestampFormat::common(&trimmed).unwrap();
        for text in trimmed {
            let mut out = Vec::new();
            form.write(form.read(text).unwrap(), &mut out).unwrap();
            assert_eq!(String::from_utf8(out).unwrap(), text);
        }
        assert_eq!(form.read("2025-11-24T10:00:00.120Z"), None);
        assert_eq!(len(b"2025-11-24T10:00:00.Z"), Some(LEN));
        assert_eq!(len(b"2025-11-24_10:00:00"), None);
    }

    proptest! {
        #[test]
        fn what_is_read_is_written_again(
            text in "[0-9]{4}-[01][0-9]-[0-3][0-9][T ][0-2][0-9]:[0-5][0-9]:[0-5][0-9]([.,][0-9]{1,9})?(Z|[+-][0-9]{2}:?[0-9]{2})?"
        ) {
            let form = TimestampFormat::of(&text).unwrap();
            if let Some(steps) = form.read(&text) {
                let mut out = Vec::new();
                form.write(steps, &mut out).unwrap();
                prop_assert_eq!(String::from_utf8(out).unwrap(), text);
            }
        }
    }
}
