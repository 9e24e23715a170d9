//! Scans and converts number, duration, byte size and string literals.

use tricord_model::duration::{parse_go_duration_ns, parse_prometheus_duration_ms};
use tricord_model::text::{EscapeError, parse_escape};
use tricord_model::time_units::NANOS_PER_MS;

use crate::print::quoted as quote;

/// Returns the length of the Go number literal at the start of `text`.
pub(super) fn number_len(text: &str) -> Result<usize, String> {
    let byte = |offset: usize| text.as_bytes().get(offset).copied().unwrap_or(0).to_ascii_lowercase();
    let (name, mut offset) = match (byte(0), byte(1)) {
        (b'0', b'x') => ("hexadecimal literal", 2),
        (b'0', b'o') => ("octal literal", 2),
        (b'0', b'b') => ("binary literal", 2),
        _ => ("decimal literal", 0),
    };
    let hex = byte(1) == b'x' && offset == 2;
    let decimal = offset == 0;
    let is_digit = |b: u8| if hex { b.is_ascii_hexdigit() } else { b.is_ascii_digit() };
    let skip_digits = |mut offset: usize| {
        while is_digit(byte(offset)) || byte(offset) == b'_' {
            offset += 1;
        }
        offset
    };
    let mantissa_start = offset;
    offset = skip_digits(offset);
    let is_float = byte(offset) == b'.';
    if is_float {
        offset = skip_digits(offset + 1);
    }
    let mantissa = &text[mantissa_start..offset];
    if !mantissa.bytes().any(is_digit) {
        return Err(format!("{name} has no digits"));
    }
    let exponent_marker = byte(offset);
    if matches!(exponent_marker, b'e' | b'p') {
        let (allowed, required_base) =
            if exponent_marker == b'e' { (decimal, "decimal") } else { (hex, "hexadecimal") };
        if !allowed {
            let letter = char::from(text.as_bytes()[offset]);
            return Err(format!("'{letter}' exponent requires {required_base} mantissa"));
        }
        offset += 1;
        if matches!(byte(offset), b'+' | b'-') {
            offset += 1;
        }
        let exponent = offset;
        while byte(offset).is_ascii_digit() || byte(offset) == b'_' {
            offset += 1;
        }
        if !text[exponent..offset].bytes().any(|b| b.is_ascii_digit()) {
            return Err("exponent has no digits".to_owned());
        }
    } else if hex && is_float {
        return Err("hexadecimal mantissa requires a 'p' exponent".to_owned());
    } else if decimal && !is_float && text.starts_with('0') {
        // A leading zero makes the literal octal for validation, although its value is parsed as decimal.
        if let Some(digit) = mantissa.chars().find(|c| matches!(c, '8' | '9')) {
            return Err(format!("invalid digit '{digit}' in octal literal"));
        }
    }
    if !underscores_separate_digits(&text[..offset], !decimal) {
        return Err("'_' must separate successive digits".to_owned());
    }
    Ok(offset)
}

/// Returns whether every underscore is between two digits, or between a prefix such as `0x` and a digit.
fn underscores_separate_digits(text: &str, prefixed: bool) -> bool {
    let bytes = text.as_bytes();
    let is_digit = |b: &u8| if prefixed { b.is_ascii_hexdigit() } else { b.is_ascii_digit() };
    let is_digit_at =
        |offset: Option<usize>| offset.and_then(|offset| bytes.get(offset)).is_some_and(is_digit);
    bytes.iter().enumerate().filter(|(_, b)| **b == b'_').all(|(offset, _)| {
        is_digit_at(Some(offset + 1)) && (is_digit_at(offset.checked_sub(1)) || (prefixed && offset == 2))
    })
}

/// Converts a literal that [`number_len`] has scanned to its value.
pub(super) fn parse_float(text: &str) -> Result<f64, String> {
    let parse_error = |reason: &str| format!("strconv.ParseFloat: parsing {}: {reason}", quote(text));
    let normalized = text.replace('_', "").to_ascii_lowercase();
    let value = match normalized.strip_prefix("0x") {
        Some(hex) => parse_hex_float(hex),
        None => normalized.parse().ok(),
    };
    match value {
        Some(value) if f64::is_finite(value) => Ok(value),
        Some(_) => Err(parse_error("value out of range")),
        None => Err(parse_error("invalid syntax")),
    }
}

/// Parses a hexadecimal float such as `1.8p3`, without its prefix. Go requires the exponent.
fn parse_hex_float(text: &str) -> Option<f64> {
    let (mantissa, exponent) = text.split_once('p')?;
    let (integer, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = integer.chars().chain(fraction.chars()).filter_map(|c| c.to_digit(16));
    let value = digits.fold(0.0, |value, digit| value * 16.0 + f64::from(digit));
    let exponent: i32 = exponent.parse().ok()?;
    let fraction_bits = i32::try_from(fraction.len()).ok()?.checked_mul(4)?;
    Some(value * 2f64.powi(exponent.checked_sub(fraction_bits)?))
}

/// Scans a duration at the start of `text`, whose leading number ends at `number_end`. Returns the
/// nanoseconds and the length of the literal.
pub(super) fn scan_duration(text: &str, number_end: usize) -> Option<(i64, usize)> {
    let is_unit_char = |c: char| c.is_numeric() || ".nuµmshdwy".contains(c);
    let len = number_end + text[number_end..].find(|c| !is_unit_char(c)).unwrap_or(text.len() - number_end);
    let text = &text[..len];
    // Without a unit, even 0 is a number.
    if !text.ends_with(char::is_alphabetic) {
        return None;
    }
    parse_go_duration_ns(text).or_else(|_| parse_range_duration(text)).ok().map(|duration| (duration, len))
}

/// Scans a byte size at the start of `text`, whose leading number ends at `number_end`. Returns the bytes and
/// the length of the literal.
pub(super) fn scan_bytes(text: &str, number_end: usize) -> Option<(u64, usize)> {
    let is_unit_char = |c: char| c.is_ascii_digit() || ".BikKMGTP".contains(c);
    let text = &text
        [..number_end + text[number_end..].find(|c| !is_unit_char(c)).unwrap_or(text.len() - number_end)];
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.')?);
    let unit = unit.to_ascii_lowercase();
    let unit = unit.strip_suffix('b').unwrap_or(&unit);
    let (prefix, base) = unit.strip_suffix('i').map_or((unit, 1000u128), |prefix| (prefix, 1024));
    let power = match prefix {
        "" if base == 1000 => 0,
        "k" => 1,
        "m" => 2,
        "g" => 3,
        "t" => 4,
        "p" => 5,
        _ => return None,
    };
    let value = scale_decimal(number, base.pow(power))?;
    u64::try_from(value).ok().map(|bytes| (bytes, text.len()))
}

/// Multiplies a decimal number by `unit` and rounds down.
fn scale_decimal(number: &str, unit: u128) -> Option<u128> {
    let (integer, fraction) = number.split_once('.').unwrap_or((number, ""));
    if integer.is_empty() && fraction.is_empty() {
        return None;
    }
    // Further digits are below the resolution of every unit.
    let fraction = fraction.get(..fraction.len().min(18))?;
    let parse_digits = |text: &str| {
        if text.bytes().all(|b| b.is_ascii_digit()) { format!("0{text}").parse::<u128>().ok() } else { None }
    };
    let scaled_fraction =
        parse_digits(fraction)?.checked_mul(unit)? / 10u128.pow(u32::try_from(fraction.len()).ok()?);
    parse_digits(integer)?.checked_mul(unit)?.checked_add(scaled_fraction)
}

/// Parses a range duration into nanoseconds. The numbers must be integers, and each unit may appear once.
pub(super) fn parse_range_duration(text: &str) -> Result<i64, String> {
    parse_prometheus_duration_ms(text).map(|ms| ms * NANOS_PER_MS).map_err(|error| error.to_string())
}

/// Scans a string in backticks at the start of `text`. Returns its value and the length of the literal.
pub(super) fn scan_raw_string(text: &str) -> Result<(String, usize), String> {
    let end = text[1..].find('`').ok_or("literal not terminated")?;
    // Go drops carriage returns.
    Ok((text[1..=end].replace('\r', ""), end + 2))
}

/// Scans a quoted string at the start of `text` and resolves its escapes. Returns its value and the length of
/// the literal.
pub(super) fn scan_quoted_string(text: &str, quote: char) -> Result<(String, usize), String> {
    let mut out = Vec::new();
    let mut chars = text[1..].chars();
    while let Some(c) = chars.next() {
        match c {
            '\n' => break,
            '\\' => {
                let (value, rest) = parse_escape(chars.as_str(), quote).map_err(|error| match error {
                    EscapeError::Syntax => "invalid char escape",
                    EscapeError::Range => "invalid syntax",
                })?;
                value.append_to(&mut out);
                chars = rest.chars();
            }
            c if c == quote => {
                // Ingestion replaces invalid UTF-8 in log lines in the same way.
                return Ok((String::from_utf8_lossy(&out).into_owned(), text.len() - chars.as_str().len()));
            }
            c => out.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    Err("literal not terminated".to_owned())
}
