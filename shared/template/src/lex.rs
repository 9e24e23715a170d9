//! The lexer: splits a template into literal text and the tokens inside actions.

use crate::dialect::ErrorStyle;
use crate::escape::{is_printable, quote};

/// The type of a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Text between actions.
    Text,
    /// `{{`
    Open,
    /// `}}`
    Close,
    Space,
    /// `|`
    Bar,
    /// `,` or any other printable ASCII character without a token type.
    Mark,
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
    Quoted,
    /// A string between backticks.
    Raw,
    /// A lexical error, which is always the last token. [`lex`] returns the message separately.
    Broken,
    End,
}

/// A token and its byte offset in the template.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Token<'t> {
    pub(crate) kind: Kind,
    pub(crate) at: usize,
    pub(crate) text: &'t str,
}

const SPACES: [char; 4] = [' ', '\t', '\r', '\n'];
const KEYWORDS: [&str; 11] =
    ["block", "break", "continue", "define", "else", "end", "if", "nil", "range", "template", "with"];

/// Splits a template into tokens. On an error, the last token is [`TokenKind::Error`] and the returned string
/// is the error message. Otherwise the string is empty.
pub(crate) fn lex(text: &str, style: ErrorStyle) -> (Vec<Token<'_>>, String) {
    let mut lexer = Lexer { text, style, at: 0, parens: 0, tokens: Vec::new() };
    let broken = lexer.outside().err();
    let kind = if broken.is_some() { Kind::Broken } else { Kind::End };
    lexer.tokens.push(Token { kind, at: lexer.at.min(text.len()), text: "" });
    (lexer.tokens, broken.unwrap_or_default())
}

struct Lexer<'t> {
    text: &'t str,
    style: ErrorStyle,
    at: usize,
    parens: usize,
    tokens: Vec<Token<'t>>,
}

impl<'t> Lexer<'t> {
    fn rest(&self) -> &'t str {
        &self.text[self.at..]
    }

    fn push(&mut self, kind: Kind, length: usize) {
        self.tokens.push(Token { kind, at: self.at, text: &self.text[self.at..self.at + length] });
        self.at += length;
    }

    fn outside(&mut self) -> Result<(), String> {
        let mut trim = false;
        loop {
            let rest = self.rest();
            if trim {
                self.at += rest.len() - rest.trim_start_matches(SPACES).len();
            }
            let rest = self.rest();
            let Some(open) = rest.find("{{") else {
                if !rest.is_empty() {
                    self.push(Kind::Text, rest.len());
                }
                return Ok(());
            };
            let inside = &rest[open + 2..];
            let trims = inside.starts_with('-') && inside[1..].starts_with(SPACES);
            let text = if trims { rest[..open].trim_end_matches(SPACES) } else { &rest[..open] };
            if !text.is_empty() {
                self.push(Kind::Text, text.len());
            }
            self.at += open - text.len();
            let marker = if trims { 2 } else { 0 };
            if inside[marker..].starts_with("/*") {
                self.at += 2 + marker;
                trim = self.comment()?;
                continue;
            }
            self.push(Kind::Open, 2);
            self.at += marker;
            self.parens = 0;
            trim = self.inside()?;
        }
    }

    /// Skips a comment and its right delimiter. Returns whether the delimiter trims the following whitespace.
    fn comment(&mut self) -> Result<bool, String> {
        let rest = self.rest();
        let Some(end) = rest[2..].find("*/") else { return Err("unclosed comment".into()) };
        let Some((length, trims)) = closing(&rest[end + 4..]) else {
            return Err("comment ends before closing delimiter".into());
        };
        self.at += end + 4 + length;
        Ok(trims)
    }

    /// Lexes an action up to and including its right delimiter. Returns whether the delimiter trims the
    /// following whitespace.
    fn inside(&mut self) -> Result<bool, String> {
        loop {
            let rest = self.rest();
            if let Some((length, trims)) = closing(rest) {
                if self.parens > 0 {
                    return Err("unclosed left paren".into());
                }
                self.at += length - 2;
                self.push(Kind::Close, 2);
                return Ok(trims);
            }
            let Some(first) = rest.chars().next() else { return Err("unclosed action".into()) };
            match first {
                ' ' | '\t' | '\r' | '\n' => self.space(),
                '=' => self.push(Kind::Assign, 1),
                ':' if rest.starts_with(":=") => self.push(Kind::Declare, 2),
                ':' => return Err("expected :=".into()),
                '|' => self.push(Kind::Bar, 1),
                '"' => self.quoted('"', Kind::Quoted)?,
                '\'' => self.quoted('\'', Kind::Char)?,
                '`' => {
                    let Some(end) = rest[1..].find('`') else {
                        return Err("unterminated raw quoted string".into());
                    };
                    self.push(Kind::Raw, end + 2);
                }
                '$' => self.word(Kind::Variable)?,
                '.' if rest[1..].starts_with(|next: char| !next.is_ascii_digit()) => {
                    self.word(Kind::Field)?
                }
                '.' | '+' | '-' | '0'..='9' => self.number()?,
                '(' => {
                    self.push(Kind::OpenParen, 1);
                    self.parens += 1;
                }
                ')' => {
                    // Go 1.19 emits an unmatched parenthesis, so the parser reports it first.
                    if self.parens > 0 || self.style.is_loki() {
                        self.push(Kind::CloseParen, 1);
                    }
                    self.parens = self.parens.checked_sub(1).ok_or("unexpected right paren")?;
                }
                _ if is_word(first) => self.word(Kind::Identifier)?,
                // The parser reports punctuation that is misplaced.
                _ if first.is_ascii_graphic() => self.push(Kind::Mark, 1),
                _ => return Err(format!("unrecognized character in action: {}", unicode(first))),
            }
        }
    }

    /// Lexes a run of whitespace, except for a last character that belongs to the delimiter ` -}}`.
    fn space(&mut self) {
        let rest = self.rest();
        let mut length = rest.len() - rest.trim_start_matches(SPACES).len();
        if length > 1 && rest[length..].starts_with("-}}") {
            length -= 1;
        }
        self.push(Kind::Space, length);
    }

    fn quoted(&mut self, quote: char, kind: Kind) -> Result<(), String> {
        let mut escaped = false;
        for (at, character) in self.rest().char_indices().skip(1) {
            if character == '\n' {
                break;
            }
            if character == quote && !escaped {
                self.push(kind, at + 1);
                return Ok(());
            }
            escaped = character == '\\' && !escaped;
        }
        let what = if quote == '"' { "quoted string" } else { "character constant" };
        Err(format!("unterminated {what}"))
    }

    /// Lexes an identifier, keyword, field or variable, including any leading `.` or `$`.
    fn word(&mut self, kind: Kind) -> Result<(), String> {
        let rest = self.rest();
        let sign = usize::from(kind != Kind::Identifier);
        let length = rest[sign..].find(|next: char| !is_word(next)).map_or(rest.len(), |end| end + sign);
        let next = &rest[length..];
        let ends = next.starts_with([' ', '\t', '\r', '\n', '.', ',', '|', ':', ')', '(']);
        if let Some(bad) = next.chars().next().filter(|_| !ends && !next.starts_with("}}")) {
            return Err(format!("bad character {}", unicode(bad)));
        }
        let kind = match kind {
            Kind::Field if length == 1 => Kind::Dot,
            Kind::Identifier if KEYWORDS.contains(&&rest[..length]) => Kind::Keyword,
            Kind::Identifier if matches!(&rest[..length], "true" | "false") => Kind::Bool,
            _ => kind,
        };
        self.push(kind, length);
        Ok(())
    }

    /// Lexes a token that looks like a number. The parser validates it.
    fn number(&mut self) -> Result<(), String> {
        let rest = self.rest();
        let mut length = number_length(rest)?;
        if rest[length..].starts_with(['+', '-']) {
            // A complex number has two parts.
            length += number_length(&rest[length..])?;
            if !rest[..length].ends_with('i') {
                return Err(bad_number(&rest[..length]));
            }
        }
        self.push(Kind::Number, length);
        Ok(())
    }
}

/// If `rest` starts with a right delimiter, returns its length and whether it trims the following whitespace.
fn closing(rest: &str) -> Option<(usize, bool)> {
    if rest.starts_with("}}") {
        return Some((2, false));
    }
    (rest.starts_with(SPACES) && rest[1..].starts_with("-}}")).then_some((4, true))
}

fn number_length(text: &str) -> Result<usize, String> {
    const DECIMAL: &[u8] = b"0123456789_";
    let bytes = text.as_bytes();
    let mut at = 0;
    let mut accept = |set: &[u8], many: bool| {
        let begin = at;
        while bytes.get(at).is_some_and(|byte| set.contains(byte)) && (many || at == begin) {
            at += 1;
        }
        at > begin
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
    match text[at..].chars().next().filter(|&next| is_word(next)) {
        Some(next) => Err(bad_number(&text[..at + next.len_utf8()])),
        None => Ok(at),
    }
}

fn bad_number(read: &str) -> String {
    format!("bad number syntax: {}", quote(read.as_bytes(), '"', false))
}

fn is_word(character: char) -> bool {
    character == '_' || character.is_alphanumeric()
}

/// Formats a character as in Go's error messages, such as `U+0041 'A'`.
fn unicode(character: char) -> String {
    let number = format!("U+{:04X}", u32::from(character));
    if is_printable(character) { format!("{number} '{character}'") } else { number }
}
