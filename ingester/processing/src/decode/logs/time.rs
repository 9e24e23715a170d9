//! Parses the timestamp formats that log clients send.
//!
//! jiff provides the calendar. Its RFC 3339 parser is two to three times slower than [`parse_rfc3339`], and rejects
//! long fractions and several of the zones.

use jiff::civil::Date;

const UNIX_EPOCH: Date = Date::constant(1970, 1, 1);

/// Parses an RFC 3339 timestamp into nanoseconds since the Unix epoch.
///
/// As in Elasticsearch's default date format, the seconds, the minutes or the whole time of day may be
/// omitted, and the default zone is UTC. A space may replace the `T` or precede the zone.
pub(crate) fn parse_rfc3339(text: &str) -> Option<i64> {
    let bytes = text.trim().as_bytes();
    let number = |from: usize, digits: usize| -> Option<i64> {
        bytes
            .get(from..from + digits)?
            .iter()
            .try_fold(0, |value, byte| byte.is_ascii_digit().then(|| value * 10 + i64::from(byte - b'0')))
    };

    if bytes.get(4) != Some(&b'-') || bytes.get(7) != Some(&b'-') {
        return None;
    }
    let mut seconds = midnight_seconds(number(0, 4)? as i16, number(5, 2)? as i8, number(8, 2)? as i8)?;

    let mut end: usize = 10;
    for (separator, max, unit_seconds) in [(b'T', 23, 3600), (b':', 59, 60), (b':', 60, 1)] {
        match bytes.get(end) {
            Some(byte) if *byte == separator => {}
            Some(b't' | b' ') if separator == b'T' => {}
            _ => break,
        }
        seconds += number(end + 1, 2).filter(|value| *value <= max)? * unit_seconds;
        end += 3;
    }

    let mut rest = &bytes[end..];
    let mut nanos = 0;
    let has_seconds = end == 19;
    if has_seconds && let Some(fraction) = rest.strip_prefix(b".").or_else(|| rest.strip_prefix(b",")) {
        (nanos, rest) = split_fraction(fraction);
    }

    let zone = rest.trim_ascii_start();
    if zone != b"UTC" {
        seconds -= parse_zone(zone)?;
    }
    seconds.checked_mul(1_000_000_000)?.checked_add(nanos)
}

/// Parses the digits after a decimal point. Returns their value in billionths and the remaining bytes.
fn split_fraction(bytes: &[u8]) -> (i64, &[u8]) {
    let (digits, rest) = bytes.split_at(bytes.iter().take_while(|byte| byte.is_ascii_digit()).count());
    let padded = digits.iter().chain(std::iter::repeat(&b'0')).take(9);
    (padded.fold(0, |value, byte| value * 10 + i64::from(byte - b'0')), rest)
}

/// Parses `Z`, `+01:00`, `+0100` or `+01` into seconds east of UTC. An empty zone is UTC.
fn parse_zone(zone: &[u8]) -> Option<i64> {
    let (sign, digits) = match zone.split_first() {
        None | Some((b'Z' | b'z', [])) => return Some(0),
        Some((b'+', digits)) => (1, digits),
        Some((b'-', digits)) => (-1, digits),
        _ => return None,
    };
    let number = |digits: &[u8]| -> Option<i64> {
        std::str::from_utf8(digits).ok()?.parse::<u8>().ok().map(i64::from)
    };
    let (hours, minutes) = match digits {
        [_, _] => (digits, &b"0"[..]),
        [hours @ .., _, _] if hours.len() == 2 => (hours, &digits[2..]),
        [hours @ .., b':', _, _] if hours.len() == 2 => (hours, &digits[3..]),
        _ => return None,
    };
    Some(sign * (number(hours)? * 3600 + number(minutes)? * 60))
}

/// Like [`parse_zone`], but rejects an empty string.
pub(super) fn parse_utc_offset(zone: &str) -> Option<i64> {
    parse_zone(zone.as_bytes()).filter(|_| !zone.is_empty())
}

/// Returns the Unix time at which a day starts in UTC, or `None` if the date is invalid.
pub(super) fn midnight_seconds(year: i16, month: i8, day: i8) -> Option<i64> {
    Some(Date::new(year, month, day).ok()?.duration_since(UNIX_EPOCH).as_secs())
}

/// Parses a Unix timestamp into nanoseconds. The unit (seconds, milliseconds, microseconds or nanoseconds) is
/// inferred from the magnitude.
pub(crate) fn parse_epoch_timestamp(number: &str) -> Option<i64> {
    // Formatting a float removes its exponent.
    parse_decimal_epoch(number).or_else(|| parse_decimal_epoch(&number.parse::<f64>().ok()?.to_string()))
}

/// [`parse_epoch_timestamp`] for a number without an exponent. Uses integers, because a float cannot
/// represent nanoseconds exactly.
fn parse_decimal_epoch(number: &str) -> Option<i64> {
    let (integer, fraction) = number.split_once('.').unwrap_or((number, ""));
    let integer = integer.parse::<i64>().ok()?;
    let (billionths, []) = split_fraction(fraction.as_bytes()) else { return None };
    let factor = match integer.unsigned_abs() {
        0..100_000_000_000 => 1_000_000_000,
        100_000_000_000..100_000_000_000_000 => 1_000_000,
        100_000_000_000_000..100_000_000_000_000_000 => 1000,
        _ => 1,
    };
    let nanos = billionths * factor / 1_000_000_000;
    integer.checked_mul(factor)?.checked_add(if number.starts_with('-') { -nanos } else { nanos })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_supported_timestamp_formats() {
        const T: i64 = 1_734_480_000_000_000_000;
        for text in [
            "2024-12-18T00:00:00Z",
            "2024-12-18 00:00:00",
            "2024-12-18T01:30:00+01:30",
            "2024-12-17T19:00:00.000-0500",
            "2024-12-18T00:00:00,0z",
            "2024-12-18T00:00",
            "2024-12-18T05:30+05:30",
            "2024-12-18T00Z",
            "2024-12-18",
            "2024-12-18 01:00:00 +0100",
            "2024-12-18 00:00:00.000 UTC",
            "2024-12-17T23:59:60Z",
        ] {
            assert_eq!(parse_rfc3339(text), Some(T), "{text}");
        }
        assert_eq!(parse_rfc3339("2024-12-18T00:00:00.1234567891Z"), Some(T + 123_456_789));
        assert_eq!(parse_rfc3339("1969-12-31T23:59:59.5Z"), Some(-500_000_000));
        for text in [
            "",
            "2024-12-18T",
            "2024-12-18T00:0",
            "2024-12-18T00:00:00X",
            "2024-12-18T00:00:00+1:0",
            "x024-12-18T00:00:00Z",
            "2024-12-18T24:00:00Z",
            "9999-12-18T00:00:00Z",
            "2024-12-18T00:00.5",
            "20241218T000000Z",
            "2024-12-18T00:00:00Z[UTC]",
            "2023-02-29",
            "1900-02-29",
            "2024-13-01",
            "2024-00-01",
            "2024-04-31",
        ] {
            assert_eq!(parse_rfc3339(text), None, "{text}");
        }
        for number in
            ["1734480000", "1734480000000", "1734480000000000", "1734480000000000000", "1734480000.0"]
        {
            assert_eq!(parse_epoch_timestamp(number), Some(T), "{number}");
        }
        assert_eq!(parse_epoch_timestamp("x"), None);
    }

    #[test]
    fn fractional_epoch_timestamps_are_exact_in_every_unit() {
        const T: i64 = 1_734_480_000_000_000_000;
        for (number, expected) in [
            ("1734480000.123456789", Some(T + 123_456_789)),
            ("1734480000000.25", Some(T + 250_000)),
            ("1734480000000000.5", Some(T + 500)),
            ("1.73448E12", Some(T)),
            ("-0.5", Some(-500_000_000)),
            ("1.5s", None),
            ("1e300", None),
            ("NaN", None),
        ] {
            assert_eq!(parse_epoch_timestamp(number), expected, "{number}");
        }
    }
}
