//! `to_char` for numbers.

use std::iter::repeat;

use datafusion::common::{Result, exec_err};

const MAX_PATTERN_BYTES: usize = 1000;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Token {
    /// `9`, or `0` if it is also written as a leading or trailing zero.
    Digit {
        keeps_zero: bool,
    },
    Point,
    Separator,
    /// `S`, which is next to the number.
    Sign,
    /// `MI`, which keeps its position.
    Minus,
    Literal(char),
}

/// Returns the tokens of a pattern, and whether it has `FM`, which removes all padding.
fn parse_pattern(pattern: &str) -> Result<(Vec<Token>, bool)> {
    if pattern.len() > MAX_PATTERN_BYTES {
        return exec_err!("the pattern of to_char() is too long: the limit is {MAX_PATTERN_BYTES} bytes");
    }
    let mut tokens = Vec::new();
    let mut is_compact = false;
    let mut characters = pattern.chars().peekable();
    while let Some(character) = characters.next() {
        let mut is_next = |letter| characters.next_if(|next| next.eq_ignore_ascii_case(&letter)).is_some();
        let has_sign = tokens.contains(&Token::Sign) || tokens.contains(&Token::Minus);
        match character.to_ascii_uppercase() {
            'F' if is_next('M') => is_compact = true,
            '9' | '0' => tokens.push(Token::Digit { keeps_zero: character == '0' }),
            '.' | 'D' if !tokens.contains(&Token::Point) => tokens.push(Token::Point),
            ',' | 'G' if !tokens.contains(&Token::Point) => tokens.push(Token::Separator),
            'M' if !has_sign && is_next('I') => tokens.push(Token::Minus),
            'S' if !has_sign && !is_next('G') => tokens.push(Token::Sign),
            '"' => tokens.extend(characters.by_ref().take_while(|next| *next != '"').map(Token::Literal)),
            'A'..='Z' | '.' | ',' | '\\' => {
                return exec_err!(
                    "to_char() does not support the number pattern \"{pattern}\" at \"{character}\""
                );
            }
            _ => tokens.push(Token::Literal(character)),
        }
    }
    Ok((tokens, is_compact))
}

/// Returns how many of the 15 reliable digits of a float follow the decimal point.
pub(super) fn float_scale(value: f64) -> usize {
    (f64::DIGITS as usize).saturating_sub(format!("{:.0}", value.abs()).len())
}

/// Formats a number. `digits` returns its text, rounded to the given number of digits after the decimal point.
/// The result ends at the first digit beyond `max_scale`.
pub(super) fn format_number(
    pattern: &str,
    max_scale: usize,
    digits: impl FnOnce(usize) -> String,
) -> Result<String> {
    let (tokens, is_compact) = parse_pattern(pattern)?;
    let point = tokens.iter().position(|token| *token == Token::Point).unwrap_or(tokens.len());
    let is_digit = |token: &&Token| matches!(token, Token::Digit { .. });
    let places: Vec<&Token> = tokens.iter().filter(is_digit).collect();
    let width = tokens[..point].iter().filter(is_digit).count();
    let scale = places.len() - width;
    if places.is_empty() {
        return exec_err!("the number pattern \"{pattern}\" of to_char() has no digits");
    }

    let text = digits(scale.min(max_scale));
    let is_negative = text.starts_with('-');
    let unsigned = text.trim_start_matches('-');
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
    let is_zero_place = |place: &&Token| **place == Token::Digit { keeps_zero: true };
    let last_zero = places.iter().rposition(is_zero_place).map_or(0, |place| place + 1);
    let shortest_end = last_zero.max(width + fraction.trim_end_matches('0').len());
    let has_fraction = if is_compact { shortest_end > width } else { scale > 0 };
    let whole = if whole == "0" && has_fraction && width > 0 { "" } else { whole };

    // The digits from `first` to before `end` are written. The others are padding.
    let padded = format!("{whole:0>width$}{fraction:0<scale$}");
    let overflows = whole.len() > width;
    let mut digits = padded.chars().filter(|_| !overflows).chain(repeat('#'));
    let first = places.iter().position(is_zero_place).unwrap_or(width).min(width.saturating_sub(whole.len()));
    let end = if is_compact && !overflows { shortest_end } else { places.len() };

    let padding = if is_compact { "" } else { " " };
    let minus = if is_negative { "-" } else { padding };
    let plus_or_minus = if is_negative { "-" } else { "+" };
    let mut sign = match tokens.iter().position(|token| matches!(token, Token::Sign | Token::Minus)) {
        None => minus,
        Some(index)
            if tokens[index] == Token::Sign && !tokens[..index].iter().any(|token| is_digit(&token)) =>
        {
            plus_or_minus
        }
        Some(_) => "",
    };

    let mut result = String::new();
    let mut place = 0;
    for token in &tokens {
        if *token == Token::Point || (is_digit(&token) && place == first) {
            result.push_str(std::mem::take(&mut sign));
        }
        match token {
            Token::Digit { .. } if (width.saturating_add(max_scale)..end).contains(&place) => break,
            Token::Digit { .. } => {
                match digits.next() {
                    _ if place < first => result.push_str(padding),
                    digit => result.extend(digit.filter(|_| place < end)),
                }
                place += 1;
            }
            Token::Point if whole.ends_with(char::is_alphabetic) && !overflows => break,
            Token::Point => result.extend((scale > 0).then_some('.')),
            Token::Separator => result.push_str(if place > first { "," } else { padding }),
            Token::Sign => result.push_str(if place > 0 { plus_or_minus } else { "" }),
            Token::Minus => result.push_str(minus),
            Token::Literal(character) => result.push(*character),
        }
    }
    Ok(result)
}
