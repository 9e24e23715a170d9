//! The LogQL lexer. It reproduces the quirks that Loki inherits from Go's `text/scanner`: `//` starts a
//! comment, an unknown character is an identifier, and `0B` starts a binary literal.

use tricord_model::QueryLengthLimit;

use super::{MAX_QUERY_BYTES, literal};
use crate::ast::{RangeOp, VectorOp};

/// The type and value of a token.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum TokenKind<'a> {
    /// The end of the input.
    End,
    /// Invalid input, with the error message. This is always the last token.
    Error(String),
    Ident(&'a str),
    Str(String),
    /// The source text of a number.
    Number(&'a str),
    /// `5m`, in nanoseconds.
    Duration(i64),
    /// `5KB`
    Bytes(u64),
    /// `[5m]`, in nanoseconds.
    Range(i64),
    /// `--strict` or `--keep-empty`
    Flag(&'static str),
    /// A keyword, an operator or a bracket, in lowercase.
    Word(&'static str),
    /// A function name that is followed by its arguments, in lowercase.
    Function(&'static str),
}

/// A token and its position in the query.
#[derive(Clone, Debug)]
pub(super) struct Token<'a> {
    pub(super) kind: TokenKind<'a>,
    /// The byte offset of the token.
    pub(super) start: usize,
    /// Whether Loki assembles this token from several scanner tokens. It reports errors at such tokens "at
    /// line 0".
    pub(super) is_composite: bool,
}

const FLAGS: [&str; 2] = ["--strict", "--keep-empty"];

/// Two-character symbols come first, so that the longest match wins.
const SYMBOLS: [&str; 26] = [
    "|=", "|~", "|>", "!=", "!~", "!>", "=~", "==", ">=", "<=", "=", ">", "<", "|", "{", "}", "(", ")", ",",
    "+", "-", "*", "/", "%", "^", "]",
];

const KEYWORDS: [&str; 22] = [
    "and",
    "bool",
    "by",
    "decolorize",
    "drop",
    "group_left",
    "group_right",
    "ignoring",
    "json",
    "keep",
    "label_format",
    "line_format",
    "logfmt",
    "offset",
    "on",
    "or",
    "pattern",
    "regexp",
    "unless",
    "unpack",
    "unwrap",
    "without",
];

/// The functions that are neither a [`RangeOp`] nor a [`VectorOp`].
const OTHER_FUNCTIONS: [&str; 7] =
    ["bytes", "duration", "duration_seconds", "ip", "label_replace", "variants", "vector"];

/// Splits a query into tokens. The last token is [`TokenKind::End`] or [`TokenKind::Error`]. Returns `None` if the
/// query is too long.
pub(super) fn tokenize(input: &str) -> Option<Vec<Token<'_>>> {
    let mut tokens: Vec<Token<'_>> = Vec::with_capacity(input.len().min(MAX_QUERY_BYTES) / 4 + 2);
    let mut limit = QueryLengthLimit::new(MAX_QUERY_BYTES);
    let mut offset = 0;
    loop {
        let (start, lexed) = match skip_whitespace_and_comments(input, offset) {
            Ok(start) => (start, lex_token(input, start)),
            Err((start, message)) => {
                (start, LexedToken { kind: TokenKind::Error(message), end: start, is_composite: false })
            }
        };

        let is_pattern = tokens.last().is_some_and(|last| matches!(last.kind, TokenKind::Word("=~" | "!~")));
        if is_pattern && matches!(lexed.kind, TokenKind::Str(_)) {
            limit.exclude_pattern(lexed.end - start);
        }
        if limit.is_exceeded_at(lexed.end) {
            return None;
        }

        let is_last = matches!(lexed.kind, TokenKind::End | TokenKind::Error(_));
        tokens.push(Token { kind: lexed.kind, start, is_composite: lexed.is_composite });
        if is_last {
            break;
        }
        offset = lexed.end;
    }
    mark_function_names(&mut tokens);
    Some(tokens)
}

/// A token and the byte offset of its end.
struct LexedToken<'a> {
    kind: TokenKind<'a>,
    end: usize,
    is_composite: bool,
}

/// Returns the offset of the next token. Fails with the offset and a message if a block comment is
/// unterminated.
fn skip_whitespace_and_comments(input: &str, mut offset: usize) -> Result<usize, (usize, String)> {
    loop {
        let rest = &input[offset..];
        let whitespace_len = rest.len() - rest.trim_start_matches([' ', '\t', '\n', '\r']).len();
        if whitespace_len > 0 {
            offset += whitespace_len;
        } else if rest.starts_with('#') || rest.starts_with("//") {
            offset += rest.find('\n').unwrap_or(rest.len());
        } else if rest.starts_with("/*") {
            let end = rest.get(2..).and_then(|inner| inner.find("*/"));
            offset += end.ok_or_else(|| (offset, "comment not terminated".to_owned()))? + 4;
        } else {
            return Ok(offset);
        }
    }
}

fn lex_token(input: &str, start: usize) -> LexedToken<'_> {
    let rest = &input[start..];
    let Some(first) = rest.chars().next() else {
        return LexedToken { kind: TokenKind::End, end: start, is_composite: false };
    };
    let token = |kind, len: usize, is_composite| LexedToken { kind, end: start + len, is_composite };
    let string_token = |result: Result<(String, usize), String>| match result {
        Ok((text, len)) => token(TokenKind::Str(text), len, false),
        Err(message) => token(TokenKind::Error(message), 0, false),
    };
    match first {
        '"' => return string_token(literal::scan_quoted_string(rest, '"')),
        '`' => return string_token(literal::scan_raw_string(rest)),
        '\'' => {
            return match literal::scan_quoted_string(rest, '\'') {
                // A quoted character is an identifier, like any other unknown character.
                Ok((text, len)) if text.chars().count() == 1 => {
                    token(TokenKind::Ident(&rest[..len]), len, false)
                }
                Ok(_) => token(TokenKind::Error("invalid char literal".to_owned()), 0, false),
                Err(message) => token(TokenKind::Error(message), 0, false),
            };
        }
        '[' => return lex_range(rest, start),
        '\0' => return token(TokenKind::Error("invalid character NUL".to_owned()), 0, false),
        _ => {}
    }
    let is_number = first.is_ascii_digit()
        || (first == '.' && rest[1..].starts_with(|second: char| second.is_ascii_digit()));
    if is_number {
        return lex_number(rest, start);
    }
    if first == '-' {
        if let Some(flag) = FLAGS.iter().find(|flag| rest.starts_with(**flag)) {
            return token(TokenKind::Flag(flag), flag.len(), true);
        }
        if let Some((duration, len)) = literal::scan_duration(rest, 1) {
            return token(TokenKind::Duration(duration), len, true);
        }
    }
    if let Some(symbol) = SYMBOLS.iter().find(|symbol| rest.starts_with(**symbol)) {
        return token(TokenKind::Word(symbol), symbol.len(), symbol.len() > 1);
    }
    if first == '!' && rest[1..].trim_start().starts_with(['=', '>']) {
        // As an identifier, this `!` would be printed without the space and parse as an operator.
        return token(TokenKind::Error("unexpected '!'".to_owned()), 0, false);
    }
    let is_word = first == '_' || first.is_alphabetic();
    let len = if is_word {
        rest.find(|c: char| c != '_' && !c.is_alphanumeric()).unwrap_or(rest.len())
    } else {
        first.len_utf8()
    };
    let word = &rest[..len];
    let keyword = KEYWORDS.iter().find(|keyword| keyword.eq_ignore_ascii_case(word));
    token(keyword.map_or(TokenKind::Ident(word), |keyword| TokenKind::Word(keyword)), len, false)
}

fn lex_range(rest: &str, start: usize) -> LexedToken<'_> {
    let (kind, len) = match rest.find(']') {
        Some(end) => match literal::parse_range_duration(&rest[1..end]) {
            Ok(range) => (TokenKind::Range(range), end + 1),
            Err(message) => (TokenKind::Error(message), 0),
        },
        None => (TokenKind::Error("missing closing ']' in duration".to_owned()), 0),
    };
    LexedToken { kind, end: start + len, is_composite: true }
}

/// Lexes a number. If a unit follows directly, the token is a duration or a byte size.
fn lex_number(rest: &str, start: usize) -> LexedToken<'_> {
    let token = |kind, len: usize, is_composite| LexedToken { kind, end: start + len, is_composite };
    let len = match literal::number_len(rest) {
        Ok(len) => len,
        Err(message) => return token(TokenKind::Error(message), 0, false),
    };
    if let Some((duration, len)) = literal::scan_duration(rest, len) {
        return token(TokenKind::Duration(duration), len, true);
    }
    if let Some((bytes, len)) = literal::scan_bytes(rest, len) {
        return token(TokenKind::Bytes(bytes), len, true);
    }
    token(TokenKind::Number(&rest[..len]), len, false)
}

/// Returns the function name that equals `word`, ignoring case.
fn lookup_function(word: &str) -> Option<&'static str> {
    let range_ops = RangeOp::ALL.iter().map(|op| op.as_str());
    let vector_ops = VectorOp::ALL.iter().map(|op| op.as_str());
    range_ops.chain(vector_ops).chain(OTHER_FUNCTIONS).find(|name| name.eq_ignore_ascii_case(word))
}

/// Marks the function names before `(`, `by (` or `without (`. Anywhere else, they are label names.
fn mark_function_names(tokens: &mut [Token<'_>]) {
    for index in 0..tokens.len() {
        let Some(Token { kind: TokenKind::Ident(word), .. }) = tokens.get(index) else { continue };
        let Some(name) = lookup_function(word) else { continue };
        let is_word = |index: usize, expected| {
            tokens.get(index).is_some_and(|token| token.kind == TokenKind::Word(expected))
        };
        let has_grouping = is_word(index + 1, "by") || is_word(index + 1, "without");
        if is_word(index + 1, "(") || (has_grouping && is_word(index + 2, "(")) {
            tokens[index].kind = TokenKind::Function(name);
        }
    }
}
