//! Go's number and character literals. Functions that convert strings to numbers use the same syntax.

use std::borrow::Cow;

use tricord_model::text::{EscapedValue, parse_escape, quote};

use crate::dialect::ErrorStyle;
use crate::pattern::CompiledPattern;

#[derive(Debug)]
pub(crate) enum Literal {
    Bool(bool),
    Int(i64),
    /// An integer that fits `uint64` but not `int`. Evaluating it fails.
    Overflow,
    Float(f64),
    Text(Box<[u8]>),
    Regex(CompiledPattern),
}

/// The reason why a string is not a number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NumberError {
    /// The string is malformed.
    Syntax,
    /// The number is too large.
    Range,
}

/// Parses a number literal. It is an integer if it has neither a decimal point nor an exponent.
pub(crate) fn parse_number(text: &str, style: ErrorStyle) -> Result<Literal, String> {
    let integer = parse_integer(text);
    if let Some(value) = integer.and_then(|value| i64::try_from(value).ok()) {
        return Ok(Literal::Int(value));
    }
    if integer.is_some() && !style.is_loki() {
        return Ok(Literal::Overflow);
    }
    let quoted = quote(text);
    if text.ends_with('i') {
        return Err(format!("complex numbers are not supported: {quoted}"));
    }
    match parse_float(text) {
        Ok(_) if !text.contains(['.', 'e', 'E', 'p', 'P']) => Err(format!("integer overflow: {quoted}")),
        Ok(value) => Ok(Literal::Float(value)),
        Err(_) => Err(format!("illegal number syntax: {quoted}")),
    }
}

/// Removes digit separators. Returns `None` if an underscore is doubled, starts or ends `text`, or is next to
/// a sign or decimal point.
fn strip_underscores(text: &str) -> Option<Cow<'_, str>> {
    if !text.contains('_') {
        return Some(text.into());
    }
    let misplaced = text.ends_with('_') || text.starts_with('_') || text.contains("__");
    let is_sign_or_point = |character: char| matches!(character, '.' | '+' | '-');
    let touches_sign_or_point =
        text.split('_').any(|part| part.starts_with(is_sign_or_point) || part.ends_with(is_sign_or_point));
    (!misplaced && !touches_sign_or_point).then(|| text.replace('_', "").into())
}

/// Parses an integer that fits `i64` or `u64`. A prefix selects the base: `010` is 8.
pub fn parse_integer(text: &str) -> Option<i128> {
    let text = strip_underscores(text)?;
    let (negative, digits) = match text.as_bytes().first()? {
        b'-' => (true, &text[1..]),
        b'+' => (false, &text[1..]),
        _ => (false, &*text),
    };
    let (base, digits) = match digits.get(..2).map(str::to_ascii_lowercase).as_deref() {
        Some("0x") => (16, &digits[2..]),
        Some("0o") => (8, &digits[2..]),
        Some("0b") => (2, &digits[2..]),
        Some(_) if digits.starts_with('0') => (8, &digits[1..]),
        _ => (10, digits),
    };
    if digits.starts_with(['+', '-']) {
        return None;
    }
    let value = i128::from(u64::from_str_radix(digits, base).ok()?);
    let value = if negative { -value } else { value };
    (value >= i128::from(i64::MIN)).then_some(value)
}

/// Parses a float, including `0x1p-2`, `inf` and `nan`.
pub fn parse_float(text: &str) -> Result<f64, NumberError> {
    let text = strip_underscores(text).ok_or(NumberError::Syntax)?;
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(&text);
    let is_number = unsigned.starts_with(|first: char| first.is_ascii_digit() || first == '.');
    let value = match unsigned.strip_prefix("0x").or_else(|| unsigned.strip_prefix("0X")) {
        Some(digits) => {
            let value = parse_hex_float(digits).ok_or(NumberError::Syntax)?;
            if text.starts_with('-') { -value } else { value }
        }
        None => text.parse().map_err(|_| NumberError::Syntax)?,
    };
    if value.is_nan() && unsigned.len() < text.len() {
        return Err(NumberError::Syntax);
    }
    if is_number && !value.is_finite() { Err(NumberError::Range) } else { Ok(value) }
}

fn parse_hex_float(digits: &str) -> Option<f64> {
    let (digits, exponent) = digits.split_once(['p', 'P'])?;
    let (integer_part, fraction_part) = digits.split_once('.').unwrap_or((digits, ""));
    let mantissa = u64::from_str_radix(&format!("{integer_part}{fraction_part}"), 16).ok()?;
    let exponent: i32 = exponent.parse().ok()?;
    let shift = exponent.checked_sub(i32::try_from(fraction_part.len() * 4).ok()?)?;
    Some(mantissa as f64 * 2f64.powi(shift))
}

/// Parses a character literal, which evaluates to its code point.
pub(crate) fn parse_char(source: &str) -> Result<Literal, String> {
    let inner = &source[1..source.len() - 1];
    let (value, rest) = match inner.strip_prefix('\\') {
        Some(escaped) => match parse_escape(escaped, '\'').map_err(|_| "invalid syntax")? {
            (EscapedValue::Byte(byte), rest) => (u32::from(byte), rest),
            (EscapedValue::Char(character), rest) => (u32::from(character), rest),
        },
        None => {
            let first = inner.chars().next().ok_or("invalid syntax")?;
            (u32::from(first), &inner[first.len_utf8()..])
        }
    };
    if rest.is_empty() {
        Ok(Literal::Int(value.into()))
    } else {
        Err(format!("malformed character constant: {source}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_go_floats() {
        assert_eq!(parse_float("0x1p4"), Ok(16.0));
        assert_eq!(parse_float("1_000.5"), Ok(1000.5));
        assert_eq!(parse_float("-Inf"), Ok(f64::NEG_INFINITY));
        for (invalid, reason) in
            [("1e400", NumberError::Range), ("+nan", NumberError::Syntax), ("0x10", NumberError::Syntax)]
        {
            assert_eq!(parse_float(invalid), Err(reason), "{invalid}");
        }
        assert!(
            [" 1", "", "1__0", "1e"].iter().all(|invalid| parse_float(invalid) == Err(NumberError::Syntax))
        );
    }
}
