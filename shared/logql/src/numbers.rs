//! Parses numbers, durations and byte sizes in label values, with the syntax of Go's standard library and
//! `go-humanize`.

/// Duration units and their length. Days and weeks are only valid in query text, not in label values.
const DURATION_UNITS_NS: [(&str, u64); 8] = [
    ("ns", 1),
    ("us", 1_000),
    ("µs", 1_000),
    ("μs", 1_000),
    ("ms", 1_000_000),
    ("s", 1_000_000_000),
    ("m", 60_000_000_000),
    ("h", 3_600_000_000_000),
];

const SIZE_PREFIXES: &[u8] = b"kmgtpe";

/// Parses a float.
pub(crate) fn parse_number(text: &str) -> Result<f64, String> {
    let value: f64 = text.parse().map_err(|_| parse_float_error(text, "invalid syntax"))?;
    // An explicit `Inf` is valid, but overflowing to infinity is an error.
    if value.is_infinite() && text.bytes().any(|byte| byte.is_ascii_digit()) {
        return Err(parse_float_error(text, "value out of range"));
    }
    Ok(value)
}

fn parse_float_error(text: &str, reason: &str) -> String {
    format!("strconv.ParseFloat: parsing {text:?}: {reason}")
}

/// Parses a duration such as `1h30m` into nanoseconds.
///
/// # Errors
/// Returns Go's error message if `text` is not a valid duration.
pub fn parse_duration(text: &str) -> Result<i64, String> {
    let invalid = || format!("time: invalid duration {}", quote_ascii(text));
    let negative = text.starts_with('-');
    let mut rest = text.strip_prefix(['-', '+']).unwrap_or(text);
    if rest == "0" {
        return Ok(0);
    }
    if rest.is_empty() {
        return Err(invalid());
    }
    let mut total = 0i128;
    while !rest.is_empty() {
        let (integer, after) = split_digits(rest);
        let (fraction_digits, after) = after.strip_prefix('.').map_or(("", after), split_digits);
        if integer.is_empty() && fraction_digits.is_empty() {
            return Err(invalid());
        }
        let unit = &after[..after.find(|c: char| c == '.' || c.is_ascii_digit()).unwrap_or(after.len())];
        if unit.is_empty() {
            return Err(format!("time: missing unit in duration {}", quote_ascii(text)));
        }
        let Some((_, ns)) = DURATION_UNITS_NS.iter().find(|(name, _)| *name == unit) else {
            return Err(format!(
                "time: unknown unit {} in duration {}",
                quote_ascii(unit),
                quote_ascii(text)
            ));
        };
        // Further digits are below one nanosecond in every unit.
        let fraction_digits = &fraction_digits[..fraction_digits.len().min(18)];
        let integer: i128 = if integer.is_empty() { 0 } else { integer.parse().map_err(|_| invalid())? };
        let fraction: i128 =
            if fraction_digits.is_empty() { 0 } else { fraction_digits.parse().map_err(|_| invalid())? };
        let ns = i128::from(*ns);
        let integer = integer.checked_mul(ns).ok_or_else(invalid)?;
        total = total
            .checked_add(integer + fraction * ns / 10i128.pow(fraction_digits.len() as u32))
            .filter(|total| *total <= i128::from(i64::MAX))
            .ok_or_else(invalid)?;
        rest = &after[unit.len()..];
    }
    let total = i64::try_from(total).map_err(|_| invalid())?;
    Ok(if negative { -total } else { total })
}

/// Quotes a string as Go does in duration errors, with control and non-ASCII bytes escaped.
fn quote_ascii(text: &str) -> String {
    let mut out = String::from('"');
    for byte in text.bytes() {
        match byte {
            b'"' | b'\\' => out.extend(['\\', char::from(byte)]),
            b' '..0x80 => out.push(char::from(byte)),
            _ => out.push_str(&format!("\\x{byte:02x}")),
        }
    }
    out + "\""
}

fn split_digits(text: &str) -> (&str, &str) {
    text.split_at(text.bytes().take_while(u8::is_ascii_digit).count())
}

/// Parses a size such as `1.5MB` or `10 KiB` into bytes.
///
/// # Errors
/// Returns an error message if the number or unit is invalid, or if the size overflows 64 bits.
pub fn parse_bytes(text: &str) -> Result<u64, String> {
    let end = text.bytes().take_while(|byte| byte.is_ascii_digit() || matches!(byte, b'.' | b',')).count();
    let (amount, unit) = text.split_at(end);
    let amount =
        if amount.contains(',') { parse_number(&amount.replace(',', ""))? } else { parse_number(amount)? };
    let factor = unit_multiplier(unit.trim())
        .ok_or_else(|| format!("unhandled size name: {}", unit.trim().to_lowercase()))?;
    let size = amount * factor;
    // Compare with 2^64, because a float cannot represent `u64::MAX`.
    if size >= 2f64.powi(64) { Err(format!("too large: {text}")) } else { Ok(size as u64) }
}

fn unit_multiplier(unit: &str) -> Option<f64> {
    let mut lower = [0u8; 3];
    let lower = lower.get_mut(..unit.len())?;
    lower.copy_from_slice(unit.as_bytes());
    lower.make_ascii_lowercase();
    let (first, rest) = match &*lower {
        [] | [b'b'] => return Some(1.0),
        [first, rest @ ..] => (first, rest),
    };
    let power = SIZE_PREFIXES.iter().position(|name| name == first)? as i32 + 1;
    match rest {
        [] | [b'b'] => Some(1000f64.powi(power)),
        [b'i'] | [b'i', b'b'] => Some(1024f64.powi(power)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_durations() {
        let valid = [("1s", 1_000_000_000), ("-2s", -2_000_000_000), ("0", 0), ("1h30m", 5_400_000_000_000)];
        for (text, ns) in valid {
            assert_eq!(parse_duration(text), Ok(ns), "{text}");
        }
        assert_eq!(parse_duration("1.5s"), Ok(1_500_000_000));
        assert_eq!(parse_duration("+.5µs"), Ok(500));
        assert_eq!(parse_duration("1d").unwrap_err(), "time: unknown unit \"d\" in duration \"1d\"");
        assert_eq!(parse_duration("90").unwrap_err(), "time: missing unit in duration \"90\"");
        for text in
            ["", "fast", "-", ".s", "1s ", "99999999999h", "9999999999999999999999999999999999999999h"]
        {
            assert!(parse_duration(text).is_err(), "{text}");
        }
    }

    #[test]
    fn parses_byte_sizes() {
        let valid =
            [("1KB", 1000), ("1KiB", 1024), ("10 MB", 10_000_000), ("0.5kb", 500), ("3b", 3), ("1k", 1000)];
        for (text, size) in valid {
            assert_eq!(parse_bytes(text), Ok(size), "{text}");
        }
        assert_eq!(parse_bytes("1,024"), Ok(1024));
        for text in ["", "huge", "-1KB", "1 kilo", "1zb", "99999EB", "1µ", "1kic"] {
            assert!(parse_bytes(text).is_err(), "{text}");
        }
    }

    #[test]
    fn parses_numbers() {
        assert_eq!(parse_number("1e3"), Ok(1000.0));
        assert_eq!(parse_number("+Inf"), Ok(f64::INFINITY));
        for text in ["", "1_000", "1e999", "true", " 1"] {
            assert!(parse_number(text).is_err(), "{text}");
        }
    }
}
