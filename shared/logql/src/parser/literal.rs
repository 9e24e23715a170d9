//! Scans and converts number, duration, byte size and string literals.

use crate::print::quoted as quote;

/// The units of Go durations and their length.
const GO_UNITS: [(&str, u128); 8] = [
    ("ns", 1),
    ("us", 1000),
    ("µs", 1000),
    ("μs", 1000),
    ("ms", 1_000_000),
    ("s", 1_000_000_000),
    ("m", 60_000_000_000),
    ("h", 3_600_000_000_000),
];

/// The units of range durations and their length, in the descending order in which they must appear.
const RANGE_UNITS: [(&str, u128); 7] = [
    ("y", 365 * 86_400_000_000_000),
    ("w", 7 * 86_400_000_000_000),
    ("d", 86_400_000_000_000),
    ("h", 3_600_000_000_000),
    ("m", 60_000_000_000),
    ("s", 1_000_000_000),
    ("ms", 1_000_000),
];

/// Returns the length of the Go number literal at the start of `text`.
pub(super) fn number_len(text: &str) -> Result<usize, String> {
    let byte = |at: usize| text.as_bytes().get(at).copied().unwrap_or(0).to_ascii_lowercase();
    let (name, mut at) = match (byte(0), byte(1)) {
        (b'0', b'x') => ("hexadecimal literal", 2),
        (b'0', b'o') => ("octal literal", 2),
        (b'0', b'b') => ("binary literal", 2),
        _ => ("decimal literal", 0),
    };
    let hex = byte(1) == b'x' && at == 2;
    let decimal = at == 0;
    let is_digit = |b: u8| if hex { b.is_ascii_hexdigit() } else { b.is_ascii_digit() };
    let digits = |mut at: usize| {
        while is_digit(byte(at)) || byte(at) == b'_' {
            at += 1;
        }
        at
    };
    let begin = at;
    at = digits(at);
    let is_float = byte(at) == b'.';
    if is_float {
        at = digits(at + 1);
    }
    let mantissa = &text[begin..at];
    if !mantissa.bytes().any(is_digit) {
        return Err(format!("{name} has no digits"));
    }
    let sign_of_exponent = byte(at);
    if matches!(sign_of_exponent, b'e' | b'p') {
        let (allowed, wanted) =
            if sign_of_exponent == b'e' { (decimal, "decimal") } else { (hex, "hexadecimal") };
        if !allowed {
            let letter = char::from(text.as_bytes()[at]);
            return Err(format!("'{letter}' exponent requires {wanted} mantissa"));
        }
        at += 1;
        if matches!(byte(at), b'+' | b'-') {
            at += 1;
        }
        let exponent = at;
        while byte(at).is_ascii_digit() || byte(at) == b'_' {
            at += 1;
        }
        if !text[exponent..at].bytes().any(|b| b.is_ascii_digit()) {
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
    if !underscores_separate_digits(&text[..at], !decimal) {
        return Err("'_' must separate successive digits".to_owned());
    }
    Ok(at)
}

/// Returns whether every underscore is between two digits, or between a prefix such as `0x` and a digit.
fn underscores_separate_digits(text: &str, prefixed: bool) -> bool {
    let bytes = text.as_bytes();
    let is_digit = |b: &u8| if prefixed { b.is_ascii_hexdigit() } else { b.is_ascii_digit() };
    let digit = |at: Option<usize>| at.and_then(|at| bytes.get(at)).is_some_and(is_digit);
    bytes
        .iter()
        .enumerate()
        .filter(|(_, b)| **b == b'_')
        .all(|(at, _)| digit(Some(at + 1)) && (digit(at.checked_sub(1)) || (prefixed && at == 2)))
}

/// Converts a literal that [`number_len`] has scanned to its value.
pub(super) fn float(text: &str) -> Result<f64, String> {
    let wrong = |why: &str| format!("strconv.ParseFloat: parsing {}: {why}", quote(text));
    let plain = text.replace('_', "").to_ascii_lowercase();
    let value = match plain.strip_prefix("0x") {
        Some(hex) => hex_float(hex),
        None => plain.parse().ok(),
    };
    match value {
        Some(value) if f64::is_finite(value) => Ok(value),
        Some(_) => Err(wrong("value out of range")),
        None => Err(wrong("invalid syntax")),
    }
}

/// Parses a hexadecimal float such as `1.8p3`, without its prefix. Go requires the exponent.
fn hex_float(text: &str) -> Option<f64> {
    let (mantissa, exponent) = text.split_once('p')?;
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = whole.chars().chain(fraction.chars()).filter_map(|c| c.to_digit(16));
    let value = digits.fold(0.0, |value, digit| value * 16.0 + f64::from(digit));
    let exponent: i32 = exponent.parse().ok()?;
    let places = i32::try_from(fraction.len()).ok()?.checked_mul(4)?;
    Some(value * 2f64.powi(exponent.checked_sub(places)?))
}

/// Scans a duration at the start of `text`, whose leading number ends at `number_end`. Returns the
/// nanoseconds and the length of the literal.
pub(super) fn duration_after(text: &str, number: usize) -> Option<(i64, usize)> {
    let in_unit = |c: char| c.is_numeric() || ".nuµmshdwy".contains(c);
    let len = number + text[number..].find(|c| !in_unit(c)).unwrap_or(text.len() - number);
    if len == number {
        return None;
    }
    let text = &text[..len];
    go_duration(text).or_else(|| range_duration(text).ok()).map(|duration| (duration, len))
}

/// Scans a byte size at the start of `text`, whose leading number ends at `number_end`. Returns the bytes and
/// the length of the literal.
pub(super) fn bytes_after(text: &str, number: usize) -> Option<(u64, usize)> {
    let in_unit = |c: char| c.is_ascii_digit() || ".BikKMGTP".contains(c);
    let text = &text[..number + text[number..].find(|c| !in_unit(c)).unwrap_or(text.len() - number)];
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
    let value = scaled(number, base.pow(power))?;
    u64::try_from(value).ok().map(|bytes| (bytes, text.len()))
}

/// Multiplies a decimal number by `unit` and rounds down.
fn scaled(number: &str, unit: u128) -> Option<u128> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if whole.is_empty() && fraction.is_empty() {
        return None;
    }
    // Further digits are below the resolution of every unit.
    let fraction = fraction.get(..fraction.len().min(18))?;
    let digits = |text: &str| {
        if text.bytes().all(|b| b.is_ascii_digit()) { format!("0{text}").parse::<u128>().ok() } else { None }
    };
    let part = digits(fraction)?.checked_mul(unit)? / 10u128.pow(u32::try_from(fraction.len()).ok()?);
    digits(whole)?.checked_mul(unit)?.checked_add(part)
}

/// Parses a Go duration, such as `-1h30m` or `1.5s`.
fn go_duration(text: &str) -> Option<i64> {
    let (negative, mut rest) = text.strip_prefix('-').map_or((false, text), |rest| (true, rest));
    let mut total = 0u128;
    if rest.is_empty() {
        return None;
    }
    while !rest.is_empty() {
        let (number, after) = rest.split_at(rest.find(|c: char| !c.is_ascii_digit() && c != '.')?);
        let unit_len = after.find(|c: char| c.is_ascii_digit() || c == '.').unwrap_or(after.len());
        let (unit, after) = after.split_at(unit_len);
        let (_, length) = GO_UNITS.iter().find(|(name, _)| *name == unit)?;
        total = total.checked_add(scaled(number, *length)?)?;
        rest = after;
    }
    let total = i128::try_from(total).ok()?;
    i64::try_from(if negative { -total } else { total }).ok()
}

/// Parses a range duration. The numbers must be integers, and each unit may appear once.
pub(super) fn range_duration(text: &str) -> Result<i64, String> {
    if text == "0" {
        return Ok(0);
    }
    if text.is_empty() {
        return Err("empty duration string".to_owned());
    }
    let invalid = || format!("not a valid duration string: {}", quote(text));
    let mut rest = text;
    let mut total = 0u128;
    let mut allowed = 0;
    while !rest.is_empty() {
        let (count, after) = rest.split_at(rest.find(|c: char| !c.is_ascii_digit()).ok_or_else(invalid)?);
        if count.is_empty() {
            return Err(invalid());
        }
        let (unit, after) = after.split_at(after.find(|c: char| c.is_ascii_digit()).unwrap_or(after.len()));
        let place = RANGE_UNITS
            .iter()
            .position(|(name, _)| *name == unit)
            .ok_or_else(|| format!("unknown unit {} in duration {}", quote(unit), quote(text)))?;
        if place < allowed {
            return Err(invalid());
        }
        allowed = place + 1;
        let count: u64 = count.parse().map_err(|_| invalid())?;
        total += u128::from(count) * RANGE_UNITS[place].1;
        rest = after;
    }
    i64::try_from(total).map_err(|_| "duration out of range".to_owned())
}

/// Scans a string in backticks at the start of `text`. Returns its value and the length of the literal.
pub(super) fn raw(text: &str) -> Result<(String, usize), String> {
    let end = text[1..].find('`').ok_or("literal not terminated")?;
    // Go drops carriage returns.
    Ok((text[1..=end].replace('\r', ""), end + 2))
}

/// Scans a quoted string at the start of `text` and resolves its escapes. Returns its value and the length of
/// the literal.
pub(super) fn quoted(text: &str, quote: char) -> Result<(String, usize), String> {
    let mut out = Vec::new();
    let mut chars = text.char_indices().skip(1);
    while let Some((at, c)) = chars.next() {
        match c {
            '\n' => break,
            '\\' => {
                let rest = &text[at + 1..];
                let taken = escape(rest, quote, &mut out)?;
                for _ in 0..taken {
                    chars.next();
                }
            }
            c if c == quote => {
                // Ingestion replaces invalid UTF-8 in log lines in the same way.
                return Ok((String::from_utf8_lossy(&out).into_owned(), at + 1));
            }
            c => out.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    Err("literal not terminated".to_owned())
}

/// Appends the value of an escape sequence to `out`, and returns the number of characters after the
/// backslash.
fn escape(text: &str, quote: char, out: &mut Vec<u8>) -> Result<usize, String> {
    let invalid = || "invalid char escape".to_owned();
    let first = text.chars().next().ok_or_else(invalid)?;
    let (skipped, digits, base) = match first {
        'a' => return Ok(plain(7, out)),
        'b' => return Ok(plain(8, out)),
        'f' => return Ok(plain(12, out)),
        'n' => return Ok(plain(b'\n', out)),
        'r' => return Ok(plain(b'\r', out)),
        't' => return Ok(plain(b'\t', out)),
        'v' => return Ok(plain(11, out)),
        '\\' => return Ok(plain(b'\\', out)),
        c if c == quote => return Ok(plain(c as u8, out)),
        '0'..='7' => (0, 3, 8),
        'x' => (1, 2, 16),
        'u' => (1, 4, 16),
        'U' => (1, 8, 16),
        _ => return Err(invalid()),
    };
    let mut value = 0u32;
    for place in 0..digits {
        let digit = text.chars().nth(skipped + place).and_then(|c| c.to_digit(base)).ok_or_else(invalid)?;
        value = value.wrapping_mul(base) + digit;
    }
    let wrong = || "invalid syntax".to_owned();
    if matches!(first, 'u' | 'U') {
        let c = char::from_u32(value).ok_or_else(wrong)?;
        out.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
    } else {
        out.push(u8::try_from(value).map_err(|_| wrong())?);
    }
    Ok(skipped + digits)
}

fn plain(byte: u8, out: &mut Vec<u8>) -> usize {
    out.push(byte);
    1
}
