//! The TraceQL lexer.

use std::borrow::Cow;

use super::ParseError;
use crate::ast::{Attribute, PARENT, Scope, ends_name};
use crate::value::{Value, read_duration};

/// A token with its byte range in the query.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Token<'a> {
    pub(super) word: Word<'a>,
    pub(super) start: usize,
    pub(super) end: usize,
}

/// The kind and content of a token.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Word<'a> {
    /// Punctuation or an operator.
    Sign(&'static str),
    /// A number, duration or string literal.
    Value(Value<'static>),
    /// A named attribute such as `span.http.route`.
    Attribute(Attribute),
    /// A keyword, intrinsic or function name, such as `name`, `span:kind` or `rate`.
    Name(&'a str),
    End,
}

/// All punctuation and operators. Each symbol precedes its prefixes, so the first match is the longest.
const SIGNS: [&str; 39] = [
    "&>>", "&<<", "!>>", "!<<", "&&", "||", "&>", "&<", "&~", "!>", "!<", "!~", "!=", "=~", "<=", ">=", ">>",
    "<<", "=", "<", ">", "~", "!", "+", "-", "*", "/", "%", "^", "(", ")", "{", "}", "|", ",", "[", "]", ";",
    "&",
];

/// Splits a query into tokens. The last token is always `End`.
pub(super) fn tokens(text: &str) -> Result<Vec<Token<'_>>, ParseError> {
    let mut lexer = Lexer { text, at: 0 };
    let mut tokens = Vec::new();
    loop {
        lexer.skip_blanks();
        let start = lexer.at;
        let word = lexer.next()?;
        let is_last = word == Word::End;
        tokens.push(Token { word, start, end: lexer.at });
        if is_last {
            return Ok(tokens);
        }
    }
}

struct Lexer<'a> {
    text: &'a str,
    at: usize,
}

impl<'a> Lexer<'a> {
    fn rest(&self) -> &'a str {
        &self.text[self.at..]
    }

    fn skip_blanks(&mut self) {
        loop {
            let rest = self.rest();
            self.at += rest.len() - rest.trim_start().len();
            if !self.rest().starts_with("//") {
                return;
            }
            self.at += self.rest().find('\n').unwrap_or(self.rest().len());
        }
    }

    fn wrong<T>(&self, start: usize, message: impl Into<String>) -> Result<T, ParseError> {
        Err(ParseError::at(self.text, start, message))
    }

    fn next(&mut self) -> Result<Word<'a>, ParseError> {
        let rest = self.rest();
        let mut chars = rest.chars();
        let Some(first) = chars.next() else { return Ok(Word::End) };
        let second_is_digit = chars.next().is_some_and(|c| c.is_ascii_digit());
        if first.is_ascii_digit() || (first == '.' && second_is_digit) {
            return self.number();
        }
        if first == '"' || first == '`' {
            return Ok(Word::Value(Value::Text(Cow::Owned(self.quoted()?))));
        }
        if let Some(of_parent) = rest.strip_prefix(PARENT) {
            let scopes = [Scope::Span, Scope::Resource];
            let scope = scopes.into_iter().find(|scope| of_parent.starts_with(scope.prefix()));
            self.at += PARENT.len() + scope.map_or(0, |scope| scope.prefix().len());
            let of = Attribute::Named(scope.unwrap_or(Scope::Any), self.name()?);
            return Ok(Word::Attribute(Attribute::OfParent(Box::new(of))));
        }
        if let Some((scope, prefix)) = Scope::PREFIXES.iter().find(|(_, prefix)| rest.starts_with(prefix)) {
            self.at += prefix.len();
            return Ok(Word::Attribute(Attribute::Named(*scope, self.name()?)));
        }
        if let Some(sign) = SIGNS.iter().find(|sign| rest.starts_with(**sign)) {
            self.at += sign.len();
            return Ok(Word::Sign(sign));
        }
        let is_part = |c: char| c.is_alphanumeric() || c == '_' || c == ':';
        let end = rest.find(|c| !is_part(c)).unwrap_or(rest.len());
        if end == 0 {
            return self.wrong(self.at, format!("{first:?} has no meaning here"));
        }
        self.at += end;
        Ok(Word::Name(&rest[..end]))
    }

    /// Reads an attribute name. Quoted parts may contain any character.
    fn name(&mut self) -> Result<String, ParseError> {
        let (start, mut name) = (self.at, String::new());
        loop {
            let rest = self.rest();
            if rest.starts_with('"') {
                name.push_str(&self.quoted()?);
                continue;
            }
            let end = rest.find(|c| ends_name(c) || c == '"').unwrap_or(rest.len());
            if end == 0 {
                break;
            }
            name.push_str(&rest[..end]);
            self.at += end;
        }
        if name.is_empty() {
            return self.wrong(start, "the attribute has no name");
        }
        Ok(name)
    }

    /// Reads a string literal. Strings in backticks have no escape sequences.
    fn quoted(&mut self) -> Result<String, ParseError> {
        let start = self.at;
        let rest = self.rest();
        let mut chars = rest.char_indices();
        let quote = chars.next().map_or('"', |(_, c)| c);
        let mut out = String::new();
        while let Some((at, c)) = chars.next() {
            match c {
                _ if c == quote => {
                    self.at += at + 1;
                    return Ok(out);
                }
                '\\' if quote == '"' => match escaped(&mut chars) {
                    Some(c) => out.push(c),
                    None => {
                        return self.wrong(
                            start + at,
                            "there is no such escape: write \\\\ for a backslash, or put the text between backticks",
                        );
                    }
                },
                c => out.push(c),
            }
        }
        self.wrong(start, "the text has no closing quote")
    }

    /// Reads an integer, float or duration.
    fn number(&mut self) -> Result<Word<'a>, ParseError> {
        let (start, rest) = (self.at, self.rest());
        let is_part = |c: char| c.is_alphanumeric() || c == '.';
        let mut end = rest.find(|c| !is_part(c)).unwrap_or(rest.len());
        // Include a signed exponent, as in `1e-9`.
        let mantissa = rest[..end].strip_suffix(['e', 'E']);
        if mantissa.is_some_and(|digits| digits.chars().all(|c| c.is_ascii_digit() || c == '.'))
            && let Some(exponent) = rest[end..].strip_prefix(['-', '+'])
        {
            end += 1 + exponent.find(|c: char| !c.is_ascii_digit()).unwrap_or(exponent.len());
        }
        let text = &rest[..end];
        self.at += end;
        let value = if text.bytes().all(|byte| byte.is_ascii_digit()) {
            match text.parse() {
                Ok(number) => Value::Int(number),
                Err(_) => {
                    return self.wrong(start, format!("{text} is too large: whole numbers have 64 bits"));
                }
            }
        } else if let Some(number) = text.parse().ok().filter(|number: &f64| number.is_finite()) {
            Value::Float(number)
        } else if let Some(nanos) = read_duration(text) {
            Value::Duration(nanos)
        } else {
            return self.wrong(start, format!("{text} is neither a number nor a duration such as 100ms"));
        };
        Ok(Word::Value(value))
    }
}

/// Reads an escape sequence after its backslash and returns the character.
fn escaped(chars: &mut std::str::CharIndices<'_>) -> Option<char> {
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
    let is_whole = text.len() == digits;
    is_whole.then(|| u32::from_str_radix(&text, 16).ok()).flatten().and_then(char::from_u32)
}
