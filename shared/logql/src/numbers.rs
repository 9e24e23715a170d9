//! Parses numbers, durations and byte sizes in label values, with the syntax of Go's standard library and
//! `go-humanize`.

use tricord_model::duration::parse_go_duration_ns;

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
    parse_go_duration_ns(text).map_err(|error| error.to_string())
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
