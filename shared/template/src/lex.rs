//! The lexer: splits a template into literal text and the tokens inside actions.

use tricord_model::text::{is_printable, quote};

use crate::dialect::ErrorStyle;

/// The type of a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TokenKind {
    /// Text between actions.
    Text,
    /// `{{`
    LeftDelimiter,
    /// `}}`
    RightDelimiter,
    Space,
    /// `|`
    Pipe,
    /// `,` or any other printable ASCII character without a token type.
    Punctuation,
    /// `(`
    OpenParen,
    /// `)`
    CloseParen,
    /// `:=`
    Declare,
    /// `=`
    Assign,
    /// `.`
    Dot,
    /// `.name`
    Field,
    /// `$name`
    Variable,
    Identifier,
    Keyword,
    Bool,
    Number,
    Char,
    /// `"…"`
    QuotedString,
    /// A string between backticks.
    RawString,
    /// A lexical error, which is always the last token. [`lex`] returns the message separately.
    Error,
    Eof,
}

/// A token and its byte offset in the template.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Token<'t> {
    pub(crate) kind: TokenKind,
    pub(crate) offset: usize,
    pub(crate) text: &'t str,
}

const WHITESPACE: [char; 4] = [' ', '\t', '\r', '\n'];
const KEYWORDS: [&str; 11] =
    ["block", "break", "continue", "define", "else", "end", "if", "nil", "range", "template", "with"];

/// Splits a template into tokens. On an error, the last token is [`TokenKind::Error`] and the returned string
/// is the error message. Otherwise the string is empty.
pub(crate) fn lex(text: &str, style: ErrorStyle) -> (Vec<Token<'_>>, String) {
    let mut lexer = TemplateLexer { text, style, offset: 0, paren_depth: 0, tokens: Vec::new() };
    let error = lexer.lex_template().err();
    let kind = if error.is_some() { TokenKind::Error } else { TokenKind::Eof };
    lexer.tokens.push(Token { kind, offset: lexer.offset.min(text.len()), text: "" });
    (lexer.tokens, error.unwrap_or_default())
}

struct TemplateLexer<'t> {
    text: &'t str,
    style: ErrorStyle,
    offset: usize,
    paren_depth: usize,
    tokens: Vec<Token<'t>>,
}

impl<'t> TemplateLexer<'t> {
    fn rest(&self) -> &'t str {
        &self.text[self.offset..]
    }

    fn push(&mut self, kind: TokenKind, length: usize) {
        self.tokens.push(Token {
            kind,
            offset: self.offset,
            text: &self.text[self.offset..self.offset + length],
        });
        self.offset += length;
    }

    fn lex_template(&mut self) -> Result<(), String> {
        let mut trim_next = false;
        loop {
            let rest = self.rest();
            if trim_next {
                self.offset += rest.len() - rest.trim_start_matches(WHITESPACE).len();
            }
            let rest = self.rest();
            let Some(open) = rest.find("{{") else {
                if !rest.is_empty() {
                    self.push(TokenKind::Text, rest.len());
                }
                return Ok(());
            };
            let action = &rest[open + 2..];
            let trims = action.starts_with('-') && action[1..].starts_with(WHITESPACE);
            let text = if trims { rest[..open].trim_end_matches(WHITESPACE) } else { &rest[..open] };
            if !text.is_empty() {
                self.push(TokenKind::Text, text.len());
            }
            self.offset += open - text.len();
            let trim_marker_length = if trims { 2 } else { 0 };
            if action[trim_marker_length..].starts_with("/*") {
                self.offset += 2 + trim_marker_length;
                trim_next = self.skip_comment()?;
                continue;
            }
            self.push(TokenKind::LeftDelimiter, 2);
            self.offset += trim_marker_length;
            self.paren_depth = 0;
            trim_next = self.lex_action()?;
        }
    }

    /// Skips a comment and its right delimiter. Returns whether the delimiter trims the following whitespace.
    fn skip_comment(&mut self) -> Result<bool, String> {
        let rest = self.rest();
        let Some(end) = rest[2..].find("*/") else { return Err("unclosed comment".into()) };
        let Some((length, trims)) = match_right_delimiter(&rest[end + 4..]) else {
            return Err("comment ends before closing delimiter".into());
        };
        self.offset += end + 4 + length;
        Ok(trims)
    }

    /// Lexes an action up to and including its right delimiter. Returns whether the delimiter trims the
    /// following whitespace.
    fn lex_action(&mut self) -> Result<bool, String> {
        loop {
            let rest = self.rest();
            if let Some((length, trims)) = match_right_delimiter(rest) {
                if self.paren_depth > 0 {
                    return Err("unclosed left paren".into());
                }
                self.offset += length - 2;
                self.push(TokenKind::RightDelimiter, 2);
                return Ok(trims);
            }
            let Some(first) = rest.chars().next() else { return Err("unclosed action".into()) };
            match first {
                ' ' | '\t' | '\r' | '\n' => self.lex_space(),
                '=' => self.push(TokenKind::Assign, 1),
                ':' if rest.starts_with(":=") => self.push(TokenKind::Declare, 2),
                ':' => return Err("expected :=".into()),
                '|' => self.push(TokenKind::Pipe, 1),
                '"' => self.lex_quoted('"', TokenKind::QuotedString)?,
                '\'' => self.lex_quoted('\'', TokenKind::Char)?,
                '`' => {
                    let Some(end) = rest[1..].find('`') else {
                        return Err("unterminated raw quoted string".into());
                    };
                    self.push(TokenKind::RawString, end + 2);
                }
                '$' => self.lex_identifier(TokenKind::Variable)?,
                '.' if rest[1..].starts_with(|next: char| !next.is_ascii_digit()) => {
                    self.lex_identifier(TokenKind::Field)?
                }
                '.' | '+' | '-' | '0'..='9' => self.lex_number()?,
                '(' => {
                    self.push(TokenKind::OpenParen, 1);
                    self.paren_depth += 1;
                }
                ')' => {
                    // Go 1.19, which Loki's dialect follows, emits a token for an unmatched `)` before the
                    // lexer error. The parser's error for that token therefore takes precedence.
                    if self.paren_depth > 0 || self.style.is_loki() {
                        self.push(TokenKind::CloseParen, 1);
                    }
                    self.paren_depth = self.paren_depth.checked_sub(1).ok_or("unexpected right paren")?;
                }
                _ if is_identifier_char(first) => self.lex_identifier(TokenKind::Identifier)?,
                // The parser reports punctuation that is misplaced.
                _ if first.is_ascii_graphic() => self.push(TokenKind::Punctuation, 1),
                _ => return Err(format!("unrecognized character in action: {}", describe_char(first))),
            }
        }
    }

    /// Lexes a run of whitespace, except for a last character that belongs to the delimiter ` -}}`.
    fn lex_space(&mut self) {
        let rest = self.rest();
        let mut length = rest.len() - rest.trim_start_matches(WHITESPACE).len();
        if length > 1 && rest[length..].starts_with("-}}") {
            length -= 1;
        }
        self.push(TokenKind::Space, length);
    }

    fn lex_quoted(&mut self, quote: char, kind: TokenKind) -> Result<(), String> {
        let mut escaped = false;
        for (offset, character) in self.rest().char_indices().skip(1) {
            if character == '\n' {
                break;
            }
            if character == quote && !escaped {
                self.push(kind, offset + 1);
                return Ok(());
            }
            escaped = character == '\\' && !escaped;
        }
        let description = if quote == '"' { "quoted string" } else { "character constant" };
        Err(format!("unterminated {description}"))
    }

    /// Lexes an identifier, keyword, field or variable, including any leading `.` or `$`.
    fn lex_identifier(&mut self, kind: TokenKind) -> Result<(), String> {
        let rest = self.rest();
        let prefix_length = usize::from(kind != TokenKind::Identifier);
        let length = rest[prefix_length..]
            .find(|next: char| !is_identifier_char(next))
            .map_or(rest.len(), |end| end + prefix_length);
        let next = &rest[length..];
        let is_terminated = next.starts_with([' ', '\t', '\r', '\n', '.', ',', '|', ':', ')', '(']);
        if let Some(invalid) = next.chars().next().filter(|_| !is_terminated && !next.starts_with("}}")) {
            return Err(format!("bad character {}", describe_char(invalid)));
        }
        let kind = match kind {
            TokenKind::Field if length == 1 => TokenKind::Dot,
            TokenKind::Identifier if KEYWORDS.contains(&&rest[..length]) => TokenKind::Keyword,
            TokenKind::Identifier if matches!(&rest[..length], "true" | "false") => TokenKind::Bool,
            _ => kind,
        };
        self.push(kind, length);
        Ok(())
    }

    /// Lexes a token that looks like a number. The parser validates it.
    fn lex_number(&mut self) -> Result<(), String> {
        let rest = self.rest();
        let mut length = number_length(rest)?;
        if rest[length..].starts_with(['+', '-']) {
            // A complex number has two parts.
            length += number_length(&rest[length..])?;
            if !rest[..length].ends_with('i') {
                return Err(bad_number_error(&rest[..length]));
            }
        }
        self.push(TokenKind::Number, length);
        Ok(())
    }
}

/// If `rest` starts with a right delimiter, returns its length and whether it trims the following whitespace.
fn match_right_delimiter(rest: &str) -> Option<(usize, bool)> {
    if rest.starts_with("}}") {
        return Some((2, false));
    }
    (rest.starts_with(WHITESPACE) && rest[1..].starts_with("-}}")).then_some((4, true))
}

fn number_length(text: &str) -> Result<usize, String> {
    const DECIMAL: &[u8] = b"0123456789_";
    let bytes = text.as_bytes();
    let mut offset = 0;
    let mut accept = |set: &[u8], repeat: bool| {
        let start = offset;
        while bytes.get(offset).is_some_and(|byte| set.contains(byte)) && (repeat || offset == start) {
            offset += 1;
        }
        offset > start
    };
    let mut digits = DECIMAL;
    let mut exponent: &[u8] = b"eE";
    accept(b"+-", false);
    if accept(b"0", false) {
        if accept(b"xX", false) {
            digits = b"0123456789abcdefABCDEF_";
            exponent = b"pP";
        } else if accept(b"oO", false) {
            digits = b"01234567_";
            exponent = b"";
        } else if accept(b"bB", false) {
            digits = b"01_";
            exponent = b"";
        }
    }
    accept(digits, true);
    if accept(b".", false) {
        accept(digits, true);
    }
    if accept(exponent, false) {
        accept(b"+-", false);
        accept(DECIMAL, true);
    }
    accept(b"i", false);
    match text[offset..].chars().next().filter(|&next| is_identifier_char(next)) {
        Some(next) => Err(bad_number_error(&text[..offset + next.len_utf8()])),
        None => Ok(offset),
    }
}

fn bad_number_error(text: &str) -> String {
    format!("bad number syntax: {}", quote(text))
}

fn is_identifier_char(character: char) -> bool {
    character == '_' || character.is_alphanumeric()
}

/// Formats a character as in Go's error messages, such as `U+0041 'A'`.
fn describe_char(character: char) -> String {
    let number = format!("U+{:04X}", u32::from(character));
    if is_printable(character) { format!("{number} '{character}'") } else { number }
}
