//! Converts number, duration and string literals to their values.

use tricord_model::duration::parse_prometheus_duration_ms;
use tricord_model::text::{quote, quote_bytes, unquote};

use super::{ParseResult, Parser};
use crate::ast::{NumberLiteral, Pos};
use crate::lexer::{Token, TokenKind};

impl Parser<'_> {
    /// Consumes the current token, which must be a number or a duration.
    pub(super) fn parse_number_literal(&mut self) -> ParseResult<(NumberLiteral, Pos)> {
        let token = self.bump();
        let text = self.text(token.pos);
        let duration = token.kind == TokenKind::Duration;
        let value = if duration { parse_seconds(text) } else { parse_number(text) };
        match value {
            Ok(value) => Ok((NumberLiteral { value, duration }, token.pos)),
            Err(message) => Err(self.error(token.pos, message)),
        }
    }

    /// Returns the value of a string token. Invalid UTF-8 is recorded and rejected later, because the error
    /// message depends on how the string is used.
    pub(super) fn unquote(&mut self, token: Token) -> String {
        // The lexer has already validated the escape sequences.
        let bytes = unquote(self.text(token.pos)).unwrap_or_default();
        match String::from_utf8(bytes) {
            Ok(value) => value,
            Err(invalid) => {
                self.invalid_strings.push((token.pos, quote_bytes(invalid.as_bytes())));
                String::from_utf8_lossy(invalid.as_bytes()).into_owned()
            }
        }
    }
}

/// Parses a number in Go syntax: decimal, octal with a leading zero, hexadecimal, floating-point, `Inf` or
/// `NaN`.
fn parse_number(text: &str) -> Result<f64, String> {
    let parse_error =
        |reason: &str| format!("error parsing number: strconv.ParseFloat: parsing {}: {reason}", quote(text));
    if !underscores_separate_digits(text) {
        return Err(parse_error("invalid syntax"));
    }
    let stripped: String = text.chars().filter(|c| *c != '_').collect();
    let lower = stripped.to_ascii_lowercase();
    if let Some(digits) = lower.strip_prefix("0x") {
        return i64::from_str_radix(digits, 16).map(|n| n as f64).map_err(|_| parse_error("invalid syntax"));
    }
    if lower.len() > 1
        && lower.starts_with('0')
        && let Ok(octal) = i64::from_str_radix(&lower, 8)
    {
        return Ok(octal as f64);
    }
    if let Ok(integer) = lower.parse::<i64>() {
        return Ok(integer as f64);
    }
    match lower.parse::<f64>() {
        Ok(value) if value.is_infinite() && lower != "inf" => Err(parse_error("value out of range")),
        Ok(value) => Ok(value),
        Err(_) => Err(parse_error("invalid syntax")),
    }
}

/// Returns whether every underscore is between two digits, or between the prefix `0x` and a digit.
fn underscores_separate_digits(text: &str) -> bool {
    let hex = text.len() > 2 && text[..2].eq_ignore_ascii_case("0x");
    let is_digit =
        |b: Option<&u8>| b.is_some_and(|b| if hex { b.is_ascii_hexdigit() } else { b.is_ascii_digit() });
    let bytes = text.as_bytes();
    bytes.iter().enumerate().filter(|(_, b)| **b == b'_').all(|(offset, _)| {
        let previous = offset.checked_sub(1).and_then(|previous| bytes.get(previous));
        is_digit(bytes.get(offset + 1)) && (is_digit(previous) || (hex && offset == 2))
    })
}

/// Parses a duration such as `1h30m` into seconds.
fn parse_seconds(text: &str) -> Result<f64, String> {
    parse_prometheus_duration_ms(text).map(|ms| ms as f64 / 1000.0).map_err(|error| error.to_string())
}
