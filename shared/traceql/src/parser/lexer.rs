//! The TraceQL lexer.

use std::borrow::Cow;

use tricord_model::QueryLengthLimit;

use super::{MAX_QUERY_BYTES, ParseError};
use crate::ast::{Attribute, PARENT_PREFIX, Scope, is_name_terminator};
use crate::value::{Value, parse_duration_literal};

/// A token with its byte range in the query.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Token<'a> {
    pub(super) kind: TokenKind<'a>,
    pub(super) start: usize,
    pub(super) end: usize,
}

/// The kind and content of a token.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum TokenKind<'a> {
    /// Punctuation or an operator.
    Symbol(&'static str),
    /// A number, duration or string literal.
    Value(Value<'static>),
    /// A named attribute such as `span.http.route`.
    Attribute(Attribute),
    /// A keyword, intrinsic or function name, such as `name`, `span:kind` or `rate`.
    Name(&'a str),
    End,
}

/// All punctuation and operators. A longer symbol is listed before any symbol that it starts with, so the
/// first match is the longest.
const SYMBOLS: [&str; 39] = [
    "&>>", "&<<", "!>>", "!<<", "&&", "||", "&>", "&<", "&~", "!>", "!<", "!~", "!=", "=~", "<=", ">=", ">>",
    "<<", "=", "<", ">", "~", "!", "+", "-", "*", "/", "%", "^", "(", ")", "{", "}", "|", ",", "[", "]", ";",
    "&",
];

/// Splits a query into tokens. The last token is always `End`.
pub(super) fn tokenize(text: &str) -> Result<Vec<Token<'_>>, ParseError> {
    let mut lexer = Lexer { text, offset: 0 };
    let mut tokens: Vec<Token<'_>> = Vec::new();
    let mut limit = QueryLengthLimit::new(MAX_QUERY_BYTES);
    loop {
        lexer.skip_whitespace_and_comments();
        let start = lexer.offset;
        let kind = lexer.next_token()?;

        let is_pattern =
            tokens.last().is_some_and(|last| matches!(last.kind, TokenKind::Symbol("=~" | "!~")));
        if is_pattern && matches!(kind, TokenKind::Value(Value::Text(_))) {
            limit.exclude_pattern(lexer.offset - start);
        }
        if limit.is_exceeded_at(lexer.offset) {
            return Err(ParseError(format!("query exceeds the maximum length of {MAX_QUERY_BYTES} bytes")));
        }

        let is_last = kind == TokenKind::End;
        tokens.push(Token { kind, start, end: lexer.offset });
        if is_last {
            return Ok(tokens);
        }
    }
}

struct Lexer<'a> {
    text: &'a str,
    offset: usize,
}

impl<'a> Lexer<'a> {
    fn rest(&self) -> &'a str {
        &self.text[self.offset..]
    }

    fn skip_whitespace_and_comments(&mut self) {
        loop {
            let rest = self.rest();
            self.offset += rest.len() - rest.trim_start().len();
            if !self.rest().starts_with("//") {
                return;
            }
            self.offset += self.rest().find('\n').unwrap_or(self.rest().len());
        }
    }

    fn error<T>(&self, start: usize, message: impl Into<String>) -> Result<T, ParseError> {
        Err(ParseError::at_offset(self.text, start, message))
    }

    fn next_token(&mut self) -> Result<TokenKind<'a>, ParseError> {
        let rest = self.rest();
        let mut chars = rest.chars();
        let Some(first) = chars.next() else { return Ok(TokenKind::End) };
        let second_is_digit = chars.next().is_some_and(|c| c.is_ascii_digit());
        if first.is_ascii_digit() || (first == '.' && second_is_digit) {
            return self.lex_number();
        }
        if first == '"' || first == '`' {
            return Ok(TokenKind::Value(Value::Text(Cow::Owned(self.lex_string()?))));
        }
        if let Some(after_parent) = rest.strip_prefix(PARENT_PREFIX) {
            let scopes = [Scope::Span, Scope::Resource];
            let scope = scopes.into_iter().find(|scope| after_parent.starts_with(scope.prefix()));
            self.offset += PARENT_PREFIX.len() + scope.map_or(0, |scope| scope.prefix().len());
            let attribute = Attribute::Named(scope.unwrap_or(Scope::Any), self.lex_attribute_name()?);
            return Ok(TokenKind::Attribute(Attribute::OfParent(Box::new(attribute))));
        }
        if let Some((scope, prefix)) = Scope::PREFIXES.iter().find(|(_, prefix)| rest.starts_with(prefix)) {
            self.offset += prefix.len();
            return Ok(TokenKind::Attribute(Attribute::Named(*scope, self.lex_attribute_name()?)));
        }
        if let Some(symbol) = SYMBOLS.iter().find(|symbol| rest.starts_with(**symbol)) {
            self.offset += symbol.len();
            return Ok(TokenKind::Symbol(symbol));
        }
        let is_token_char = |c: char| c.is_alphanumeric() || c == '_' || c == ':';
        let end = rest.find(|c| !is_token_char(c)).unwrap_or(rest.len());
        if end == 0 {
            return self.error(self.offset, format!("unexpected character {first:?}"));
        }
        self.offset += end;
        Ok(TokenKind::Name(&rest[..end]))
    }

    /// Reads an attribute name. Quoted parts may contain any character.
    fn lex_attribute_name(&mut self) -> Result<String, ParseError> {
        let (start, mut name) = (self.offset, String::new());
        loop {
            let rest = self.rest();
            if rest.starts_with('"') {
                name.push_str(&self.lex_string()?);
                continue;
            }
            let end = rest.find(|c| is_name_terminator(c) || c == '"').unwrap_or(rest.len());
            if end == 0 {
                break;
            }
            name.push_str(&rest[..end]);
            self.offset += end;
        }
        if name.is_empty() {
            return self.error(start, "missing attribute name");
        }
        Ok(name)
    }

    /// Reads a string literal. Strings in backticks have no escape sequences.
    fn lex_string(&mut self) -> Result<String, ParseError> {
        let start = self.offset;
        let rest = self.rest();
        let mut chars = rest.char_indices();
        let quote = chars.next().map_or('"', |(_, c)| c);
        let mut out = String::new();
        while let Some((offset, c)) = chars.next() {
            match c {
                _ if c == quote => {
                    self.offset += offset + 1;
                    return Ok(out);
                }
                '\\' if quote == '"' => match lex_escape(&mut chars) {
                    Some(c) => out.push(c),
                    None => {
                        return self.error(
                            start + offset,
                            "invalid escape sequence; write \\\\ for a backslash, or put the string in \
                             backticks",
                        );
                    }
                },
                c => out.push(c),
            }
        }
        self.error(start, "string has no closing quote")
    }

    /// Reads an integer, float or duration.
    fn lex_number(&mut self) -> Result<TokenKind<'a>, ParseError> {
        let (start, rest) = (self.offset, self.rest());
        let is_token_char = |c: char| c.is_alphanumeric() || c == '.';
        let mut end = rest.find(|c| !is_token_char(c)).unwrap_or(rest.len());
        // Include a signed exponent, as in `1e-9`.
        let mantissa = rest[..end].strip_suffix(['e', 'E']);
        if mantissa.is_some_and(|digits| digits.chars().all(|c| c.is_ascii_digit() || c == '.'))
            && let Some(exponent) = rest[end..].strip_prefix(['-', '+'])
        {
            end += 1 + exponent.find(|c: char| !c.is_ascii_digit()).unwrap_or(exponent.len());
        }
        let text = &rest[..end];
        self.offset += end;
        let value = if text.bytes().all(|byte| byte.is_ascii_digit()) {
            match text.parse() {
                Ok(number) => Value::Int(number),
                Err(_) => {
                    return self.error(start, format!("{text} is too large for a 64-bit integer"));
                }
            }
        } else if let Some(number) = text.parse().ok().filter(|number: &f64| number.is_finite()) {
            Value::Float(number)
        } else if let Some(nanos) = parse_duration_literal(text) {
            Value::Duration(nanos)
        } else {
            return self.error(start, format!("{text} is neither a number nor a duration such as 100ms"));
        };
        Ok(TokenKind::Value(value))
    }
}

/// Reads an escape sequence after its backslash and returns the character.
fn lex_escape(chars: &mut std::str::CharIndices<'_>) -> Option<char> {
    let digits = match chars.next()?.1 {
        'n' => return Some('\n'),
        't' => return Some('\t'),
        'r' => return Some('\r'),
        'a' => return Some('\u{7}'),
        'b' => return Some('\u{8}'),
        'f' => return Some('\u{c}'),
        'v' => return Some('\u{b}'),
        c @ ('"' | '\\') => return Some(c),
        'x' => 2,
        'u' => 4,
        'U' => 8,
        _ => return None,
    };
    let text: String = chars.by_ref().take(digits).map(|(_, c)| c).collect();
    let is_complete = text.len() == digits;
    is_complete.then(|| u32::from_str_radix(&text, 16).ok()).flatten().and_then(char::from_u32)
}
