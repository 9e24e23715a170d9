//! The PromQL lexer. Its rules and error messages match those of Prometheus.
//!
//! The lexer has three modes: top level, inside braces (label matchers) and inside brackets (durations).

use tricord_model::QueryLengthLimit;
use tricord_model::text::quote_char;

mod literal;

use crate::ast::{AggregateOp, BinaryOp, Pos};

/// The type of a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TokenKind {
    /// The end of the input.
    Eof,
    /// Invalid input. This is always the last token, and [`TokenList::error`] holds the message.
    Error,
    Comma,
    Colon,
    LeftParen,
    RightParen,
    LeftBrace,
    RightBrace,
    LeftBracket,
    RightBracket,
    /// `=`
    Eql,
    /// `=~`
    EqlRegex,
    /// `!~`
    NeqRegex,
    /// `@`
    At,
    Number,
    Duration,
    String,
    /// An identifier without a colon.
    Identifier,
    /// An identifier that contains a colon, which is only valid as a metric name.
    MetricIdentifier,
    Op(BinaryOp),
    Aggregate(AggregateOp),
    Keyword(Keyword),
    Start,
    End,
    Step,
    Range,
}

/// The modifier keywords.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Keyword {
    Offset,
    Anchored,
    Smoothed,
    By,
    Without,
    On,
    Ignoring,
    GroupLeft,
    GroupRight,
    Fill,
    FillLeft,
    FillRight,
    Bool,
}

/// A token and its position in the query.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Token {
    pub(crate) kind: TokenKind,
    pub(crate) pos: Pos,
}

/// The tokens of a query. The last token is [`TokenKind::Eof`] or [`TokenKind::Error`].
#[derive(Debug)]
pub(crate) struct TokenList {
    pub(crate) list: Vec<Token>,
    /// The error message, if the last token is an error.
    pub(crate) error: Option<String>,
}

/// Splits a query into tokens, or returns `None` if it exceeds a [`QueryLengthLimit`] of `max_bytes`.
pub(crate) fn tokenize(input: &str, max_bytes: usize) -> Option<TokenList> {
    let mut lexer = Lexer {
        input,
        pos: 0,
        start: 0,
        paren_depth: 0,
        brace_open: false,
        bracket_open: false,
        seen_colon: false,
        bracket_empty: true,
        after_value: false,
        list: Vec::with_capacity(input.len().min(max_bytes) / 4 + 2),
        limit: QueryLengthLimit::new(max_bytes),
    };
    let error = lexer.run().err();
    if lexer.limit.is_exceeded_at(lexer.pos) {
        return None;
    }

    if error.is_some() {
        let pos = Pos { start: lexer.start as u32, end: input.len() as u32 };
        lexer.list.push(Token { kind: TokenKind::Error, pos });
    }
    Some(TokenList { list: lexer.list, error })
}

struct Lexer<'a> {
    input: &'a str,
    pos: usize,
    /// Byte offset of the start of the current token.
    start: usize,
    paren_depth: usize,
    brace_open: bool,
    bracket_open: bool,
    /// Whether the open brackets contain a colon so far.
    seen_colon: bool,
    /// Whether the open brackets contain no token so far.
    bracket_empty: bool,
    /// Whether the open brackets contain a number or duration so far. After that, the top-level rules apply,
    /// except that the only valid identifiers are the duration keywords.
    after_value: bool,
    list: Vec<Token>,
    limit: QueryLengthLimit,
}

type LexResult = Result<(), String>;

impl Lexer<'_> {
    fn run(&mut self) -> LexResult {
        while !self.limit.is_exceeded_at(self.pos) {
            self.skip_whitespace();
            self.start = self.pos;
            let Some(c) = self.next() else {
                self.check_end_of_input()?;
                self.emit(TokenKind::Eof);
                return Ok(());
            };
            if self.brace_open {
                self.lex_in_braces(c)?;
            } else if self.bracket_open && !self.after_value {
                self.lex_in_brackets(c)?;
            } else {
                self.lex_top_level(c)?;
            }
        }
        Ok(())
    }

    fn skip_whitespace(&mut self) {
        loop {
            match self.peek() {
                Some(' ' | '\t' | '\n' | '\r') => self.pos += 1,
                Some('#') if self.brace_open || !self.bracket_open || self.after_value => {
                    let rest = &self.input[self.pos..];
                    self.pos += rest.find(['\n', '\r']).unwrap_or(rest.len());
                }
                _ => return,
            }
        }
    }

    fn check_end_of_input(&self) -> LexResult {
        if self.brace_open {
            return Err("unexpected end of input inside braces".into());
        }
        if self.bracket_open && !self.after_value {
            return Err("unexpected end of input in duration expression".into());
        }
        if self.paren_depth > 0 {
            return Err("unclosed left parenthesis".into());
        }
        if self.bracket_open {
            return Err("unclosed left bracket".into());
        }
        Ok(())
    }

    fn lex_top_level(&mut self, c: char) -> LexResult {
        let kind = match c {
            ',' => TokenKind::Comma,
            '*' => TokenKind::Op(BinaryOp::Mul),
            '/' => TokenKind::Op(BinaryOp::Div),
            '%' => TokenKind::Op(BinaryOp::Mod),
            '+' => TokenKind::Op(BinaryOp::Add),
            '-' => TokenKind::Op(BinaryOp::Sub),
            '^' => TokenKind::Op(BinaryOp::Pow),
            '@' => TokenKind::At,
            '=' | '!' | '<' | '>' => self.lex_comparison(c)?,
            '"' | '\'' => return self.lex_string(c),
            '`' => return self.lex_raw_string(),
            '(' => self.open_paren(),
            ')' => return self.close_paren(),
            '{' => {
                self.brace_open = true;
                TokenKind::LeftBrace
            }
            ':' if self.bracket_open && self.seen_colon => {
                return Err(format!("unexpected colon {}", quote_char(c)));
            }
            ':' if self.bracket_open => {
                self.seen_colon = true;
                TokenKind::Colon
            }
            '[' if self.bracket_open => return Err(format!("unexpected left bracket {}", quote_char(c))),
            ']' if self.bracket_open => {
                self.bracket_open = false;
                self.after_value = false;
                TokenKind::RightBracket
            }
            '[' => {
                self.bracket_open = true;
                self.seen_colon = false;
                self.bracket_empty = true;
                self.after_value = false;
                TokenKind::LeftBracket
            }
            ']' => return Err(format!("unexpected right bracket {}", quote_char(c))),
            _ if c.is_ascii_digit() || (c == '.' && self.peek_is(|n| n.is_ascii_digit())) => {
                return self.lex_number_or_duration();
            }
            _ if is_alpha(c) && self.bracket_open => return self.lex_duration_keyword(c),
            _ if is_alpha(c) || c == ':' => return self.lex_word(),
            _ => return Err(format!("unexpected character: {}", quote_char(c))),
        };
        self.emit(kind);
        Ok(())
    }

    fn lex_comparison(&mut self, c: char) -> Result<TokenKind, String> {
        let next = self.peek();
        let (kind, is_two_chars) = match (c, next) {
            ('=', Some('=')) => (TokenKind::Op(BinaryOp::Eql), true),
            ('=', Some('~')) => return Err(format!("unexpected character after '=': {}", quote_char('~'))),
            ('=', _) => (TokenKind::Eql, false),
            ('!', Some('=')) => (TokenKind::Op(BinaryOp::Neq), true),
            ('!', other) => {
                return Err(format!(
                    "unexpected character after '!': {}",
                    quote_char(other.unwrap_or('\u{fffd}'))
                ));
            }
            ('<', Some('=')) => (TokenKind::Op(BinaryOp::Lte), true),
            ('<', Some('/')) => (TokenKind::Op(BinaryOp::TrimUpper), true),
            ('<', _) => (TokenKind::Op(BinaryOp::Lss), false),
            (_, Some('=')) => (TokenKind::Op(BinaryOp::Gte), true),
            (_, Some('/')) => (TokenKind::Op(BinaryOp::TrimLower), true),
            (_, _) => (TokenKind::Op(BinaryOp::Gtr), false),
        };
        if is_two_chars {
            self.pos += 1;
        }
        Ok(kind)
    }

    fn open_paren(&mut self) -> TokenKind {
        self.paren_depth += 1;
        TokenKind::LeftParen
    }

    fn close_paren(&mut self) -> LexResult {
        if self.paren_depth == 0 {
            self.start = self.pos;
            return Err(format!("unexpected right parenthesis {}", quote_char(')')));
        }
        self.paren_depth -= 1;
        self.emit(TokenKind::RightParen);
        Ok(())
    }

    fn lex_in_braces(&mut self, c: char) -> LexResult {
        let kind = match c {
            ',' => TokenKind::Comma,
            '"' | '\'' => return self.lex_string(c),
            '`' => return self.lex_raw_string(),
            '=' if self.peek_is(|n| n == '~') => {
                self.pos += 1;
                TokenKind::EqlRegex
            }
            '=' => TokenKind::Eql,
            '!' => match self.next() {
                Some('~') => TokenKind::NeqRegex,
                Some('=') => TokenKind::Op(BinaryOp::Neq),
                other => {
                    let found = quote_char(other.unwrap_or('\u{fffd}'));
                    return Err(format!("unexpected character after '!' inside braces: {found}"));
                }
            },
            '{' => return Err(format!("unexpected left brace {}", quote_char(c))),
            '}' => {
                self.brace_open = false;
                TokenKind::RightBrace
            }
            _ if is_alpha(c) => {
                self.take_while(is_alphanumeric);
                TokenKind::Identifier
            }
            _ => return Err(format!("unexpected character inside braces: {}", quote_char(c))),
        };
        self.emit(kind);
        Ok(())
    }

    /// Lexes a token inside brackets, before the first number or duration.
    fn lex_in_brackets(&mut self, c: char) -> LexResult {
        let was_empty = std::mem::replace(&mut self.bracket_empty, false);
        let kind = match c {
            ']' => {
                self.bracket_open = false;
                TokenKind::RightBracket
            }
            ':' if was_empty => {
                self.start = self.pos;
                return Err("unexpected colon before duration in duration expression".into());
            }
            ':' if self.seen_colon => return Err(format!("unexpected colon {}", quote_char(c))),
            ':' => {
                self.seen_colon = true;
                TokenKind::Colon
            }
            '(' => self.open_paren(),
            ')' => return self.close_paren(),
            '+' => TokenKind::Op(BinaryOp::Add),
            '-' => TokenKind::Op(BinaryOp::Sub),
            '*' => TokenKind::Op(BinaryOp::Mul),
            '/' => TokenKind::Op(BinaryOp::Div),
            '%' => TokenKind::Op(BinaryOp::Mod),
            '^' => TokenKind::Op(BinaryOp::Pow),
            ',' => TokenKind::Comma,
            _ if c.is_ascii_digit() || (c == '.' && self.peek_is(|n| n.is_ascii_digit())) => {
                self.after_value = true;
                return self.lex_number_or_duration();
            }
            _ if is_alpha(c) => return self.lex_duration_keyword(c),
            _ => return Err(format!("unexpected character in duration expression: {}", quote_char(c))),
        };
        self.emit(kind);
        Ok(())
    }

    fn lex_duration_keyword(&mut self, first: char) -> LexResult {
        self.take_while(is_alpha);
        let word = &self.input[self.start..self.pos];
        let kind = match word.to_ascii_lowercase().as_str() {
            "step" => TokenKind::Step,
            "range" => TokenKind::Range,
            "min_of" | "max_of" => TokenKind::Identifier,
            _ if self.after_value => {
                return Err(format!(
                    "unexpected character: {}, expected {}",
                    quote_char(first),
                    quote_char(':')
                ));
            }
            _ => return Err(format!("unexpected character in duration expression: {}", quote_char(first))),
        };
        self.emit(kind);
        Ok(())
    }

    fn lex_word(&mut self) -> LexResult {
        self.take_while(|c| is_alphanumeric(c) || c == ':');
        let word = &self.input[self.start..self.pos];
        let kind = match lookup_keyword(&word.to_ascii_lowercase()) {
            // The `fill` modifiers are keywords only before a parenthesis, so that they remain valid metric
            // names.
            Some(TokenKind::Keyword(Keyword::Fill | Keyword::FillLeft | Keyword::FillRight))
                if !self.input[self.pos..].trim_start_matches([' ', '\t', '\n', '\r']).starts_with('(') =>
            {
                TokenKind::Identifier
            }
            Some(kind) => kind,
            None if word.contains(':') => TokenKind::MetricIdentifier,
            None => TokenKind::Identifier,
        };
        self.emit(kind);
        Ok(())
    }

    fn next(&mut self) -> Option<char> {
        let c = self.peek()?;
        self.pos += c.len_utf8();
        Some(c)
    }

    fn peek(&self) -> Option<char> {
        self.input[self.pos..].chars().next()
    }

    fn peek_is(&self, predicate: impl FnOnce(char) -> bool) -> bool {
        self.peek().is_some_and(predicate)
    }

    fn accept(&mut self, set: &str) -> bool {
        let found = self.peek_is(|c| set.contains(c));
        if found {
            self.pos += 1;
        }
        found
    }

    fn take_while(&mut self, predicate: impl Fn(char) -> bool) {
        while self.peek_is(&predicate) {
            self.next();
        }
    }

    fn emit(&mut self, kind: TokenKind) {
        let previous = self.list.last().map(|token| token.kind);
        if kind == TokenKind::String && matches!(previous, Some(TokenKind::EqlRegex | TokenKind::NeqRegex)) {
            self.limit.exclude_pattern(self.pos - self.start);
        }

        let pos = Pos { start: self.start as u32, end: self.pos as u32 };
        self.list.push(Token { kind, pos });
    }
}

fn is_alpha(c: char) -> bool {
    c == '_' || c.is_ascii_alphabetic()
}

fn is_alphanumeric(c: char) -> bool {
    is_alpha(c) || c.is_ascii_digit()
}

fn lookup_keyword(word: &str) -> Option<TokenKind> {
    use Keyword as K;
    Some(match word {
        "and" => TokenKind::Op(BinaryOp::And),
        "or" => TokenKind::Op(BinaryOp::Or),
        "unless" => TokenKind::Op(BinaryOp::Unless),
        "atan2" => TokenKind::Op(BinaryOp::Atan2),
        "offset" => TokenKind::Keyword(K::Offset),
        "anchored" => TokenKind::Keyword(K::Anchored),
        "smoothed" => TokenKind::Keyword(K::Smoothed),
        "by" => TokenKind::Keyword(K::By),
        "without" => TokenKind::Keyword(K::Without),
        "on" => TokenKind::Keyword(K::On),
        "ignoring" => TokenKind::Keyword(K::Ignoring),
        "group_left" => TokenKind::Keyword(K::GroupLeft),
        "group_right" => TokenKind::Keyword(K::GroupRight),
        "fill" => TokenKind::Keyword(K::Fill),
        "fill_left" => TokenKind::Keyword(K::FillLeft),
        "fill_right" => TokenKind::Keyword(K::FillRight),
        "bool" => TokenKind::Keyword(K::Bool),
        "start" => TokenKind::Start,
        "end" => TokenKind::End,
        "step" => TokenKind::Step,
        "range" => TokenKind::Range,
        "inf" | "nan" => TokenKind::Number,
        _ => TokenKind::Aggregate(AggregateOp::from_name(word)?),
    })
}
