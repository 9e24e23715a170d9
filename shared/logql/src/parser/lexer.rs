//! The LogQL lexer. It reproduces the quirks that Loki inherits from Go's `text/scanner`: `//` starts a
//! comment, an unknown character is an identifier, and `0B` starts a binary literal.

use super::literal;

/// The type and value of a token.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Kind<'a> {
    /// The end of the input.
    End,
    /// Invalid input, with the error message. This is always the last token.
    Wrong(String),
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
    pub(super) kind: Kind<'a>,
    /// The byte offset of the token.
    pub(super) start: usize,
    /// Whether Loki assembles this token from several scanner tokens. It reports errors at such tokens "at
    /// line 0".
    pub(super) joined: bool,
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

/// Names that are functions only before `(`, `by (` or `without (`. Anywhere else, they are label names.
const FUNCTIONS: [&str; 34] = [
    "absent_over_time",
    "approx_topk",
    "avg",
    "avg_over_time",
    "bottomk",
    "bytes",
    "bytes_over_time",
    "bytes_rate",
    "count",
    "count_over_time",
    "duration",
    "duration_seconds",
    "first_over_time",
    "ip",
    "label_replace",
    "last_over_time",
    "max",
    "max_over_time",
    "min",
    "min_over_time",
    "quantile_over_time",
    "rate",
    "rate_counter",
    "sort",
    "sort_desc",
    "stddev",
    "stddev_over_time",
    "stdvar",
    "stdvar_over_time",
    "sum",
    "sum_over_time",
    "topk",
    "variants",
    "vector",
];

/// Splits a query into tokens. The last token is [`Kind::End`] or [`TokenKind::Error`].
pub(super) fn tokenize(input: &str) -> Vec<Token<'_>> {
    let mut tokens = Vec::with_capacity(input.len() / 4 + 2);
    let mut at = 0;
    loop {
        let (start, read) = match skip_blanks(input, at) {
            Ok(start) => (start, next(input, start)),
            Err((start, message)) => (start, Read { kind: Kind::Wrong(message), end: start, joined: false }),
        };
        let last = matches!(read.kind, Kind::End | Kind::Wrong(_));
        tokens.push(Token { kind: read.kind, start, joined: read.joined });
        if last {
            break;
        }
        at = read.end;
    }
    name_functions(&mut tokens);
    tokens
}

/// A token and the byte offset of its end.
struct Read<'a> {
    kind: Kind<'a>,
    end: usize,
    joined: bool,
}

/// Returns the offset of the next token. Fails with the offset and a message if a block comment is
/// unterminated.
fn skip_blanks(input: &str, mut at: usize) -> Result<usize, (usize, String)> {
    loop {
        let rest = &input[at..];
        let blanks = rest.len() - rest.trim_start_matches([' ', '\t', '\n', '\r']).len();
        if blanks > 0 {
            at += blanks;
        } else if rest.starts_with('#') || rest.starts_with("//") {
            at += rest.find('\n').unwrap_or(rest.len());
        } else if rest.starts_with("/*") {
            let end = rest.get(2..).and_then(|inner| inner.find("*/"));
            at += end.ok_or_else(|| (at, "comment not terminated".to_owned()))? + 4;
        } else {
            return Ok(at);
        }
    }
}

fn next(input: &str, start: usize) -> Read<'_> {
    let rest = &input[start..];
    let Some(first) = rest.chars().next() else { return Read { kind: Kind::End, end: start, joined: false } };
    let read = |kind, len: usize, joined| Read { kind, end: start + len, joined };
    let string = |result: Result<(String, usize), String>| match result {
        Ok((text, len)) => read(Kind::Str(text), len, false),
        Err(message) => read(Kind::Wrong(message), 0, false),
    };
    match first {
        '"' => return string(literal::quoted(rest, '"')),
        '`' => return string(literal::raw(rest)),
        '\'' => {
            return match literal::quoted(rest, '\'') {
                // A quoted character is an identifier, like any other unknown character.
                Ok((text, len)) if text.chars().count() == 1 => read(Kind::Ident(&rest[..len]), len, false),
                Ok(_) => read(Kind::Wrong("invalid char literal".to_owned()), 0, false),
                Err(message) => read(Kind::Wrong(message), 0, false),
            };
        }
        '[' => return range(rest, start),
        '\0' => return read(Kind::Wrong("invalid character NUL".to_owned()), 0, false),
        _ => {}
    }
    let is_number = first.is_ascii_digit()
        || (first == '.' && rest[1..].starts_with(|second: char| second.is_ascii_digit()));
    if is_number {
        return number(rest, start);
    }
    if first == '-' {
        if let Some(flag) = FLAGS.iter().find(|flag| rest.starts_with(**flag)) {
            return read(Kind::Flag(flag), flag.len(), true);
        }
        if let Some((duration, len)) = literal::duration_after(rest, 1) {
            return read(Kind::Duration(duration), len, true);
        }
    }
    if let Some(symbol) = SYMBOLS.iter().find(|symbol| rest.starts_with(**symbol)) {
        return read(Kind::Word(symbol), symbol.len(), symbol.len() > 1);
    }
    if first == '!' && rest[1..].trim_start().starts_with(['=', '>']) {
        // As an identifier, this `!` would be printed without the space and parse as an operator.
        return read(Kind::Wrong("unexpected '!'".to_owned()), 0, false);
    }
    let is_word = first == '_' || first.is_alphabetic();
    let len = if is_word {
        rest.find(|c: char| c != '_' && !c.is_alphanumeric()).unwrap_or(rest.len())
    } else {
        first.len_utf8()
    };
    let word = &rest[..len];
    let keyword = KEYWORDS.iter().find(|keyword| keyword.eq_ignore_ascii_case(word));
    read(keyword.map_or(Kind::Ident(word), |keyword| Kind::Word(keyword)), len, false)
}

fn range(rest: &str, start: usize) -> Read<'_> {
    let (kind, len) = match rest.find(']') {
        Some(end) => match literal::range_duration(&rest[1..end]) {
            Ok(range) => (Kind::Range(range), end + 1),
            Err(message) => (Kind::Wrong(message), 0),
        },
        None => (Kind::Wrong("missing closing ']' in duration".to_owned()), 0),
    };
    Read { kind, end: start + len, joined: true }
}

/// Lexes a number. If a unit follows directly, the token is a duration or a byte size.
fn number(rest: &str, start: usize) -> Read<'_> {
    let read = |kind, len: usize, joined| Read { kind, end: start + len, joined };
    let len = match literal::number_len(rest) {
        Ok(len) => len,
        Err(message) => return read(Kind::Wrong(message), 0, false),
    };
    if let Some((duration, len)) = literal::duration_after(rest, len) {
        return read(Kind::Duration(duration), len, true);
    }
    if let Some((bytes, len)) = literal::bytes_after(rest, len) {
        return read(Kind::Bytes(bytes), len, true);
    }
    read(Kind::Number(&rest[..len]), len, false)
}

fn name_functions(tokens: &mut [Token<'_>]) {
    for at in 0..tokens.len() {
        let Some(Token { kind: Kind::Ident(word), .. }) = tokens.get(at) else { continue };
        let Some(name) = FUNCTIONS.iter().find(|name| name.eq_ignore_ascii_case(word)) else { continue };
        let is_word =
            |at: usize, wanted| tokens.get(at).is_some_and(|token| token.kind == Kind::Word(wanted));
        let grouped = is_word(at + 1, "by") || is_word(at + 1, "without");
        if is_word(at + 1, "(") || (grouped && is_word(at + 2, "(")) {
            tokens[at].kind = Kind::Function(name);
        }
    }
}
