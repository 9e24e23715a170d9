//! Parses PromQL into a type-checked syntax tree. Error messages and positions match those of Prometheus.
//!
//! This is a recursive descent parser. It limits the depth and size of a query, so later passes can recurse
//! over the tree without overflowing the stack.

mod duration;
mod error;
mod expr;
mod literal;
mod modifiers;
mod selector;
mod typecheck;

pub use error::ParseError;

use crate::ast::{Expr, ExprKind, Pos};
use crate::lexer::{self, Token, TokenKind, TokenList};
use tricord_model::{Matcher, with_regex_budget};

/// Maximum length of a query in bytes, without the patterns after `=~` and `!~`.
pub const MAX_QUERY_BYTES: usize = 1 << 20;

/// Maximum depth of a syntax tree. A chain such as `a + b + c` adds one level per operator.
pub const MAX_DEPTH: usize = 512;

/// Maximum nesting of parentheses, calls and unary operators.
const MAX_NESTING: usize = 192;

/// Maximum number of regex matchers in a query. It limits the memory for compiled regexes.
pub const MAX_REGEX_MATCHERS: usize = 1000;

/// Selects the optional language features that the parser accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ParserOptions {
    /// Functions and aggregations marked experimental.
    pub experimental_functions: bool,
    /// Arithmetic in ranges, steps and offsets.
    pub duration_expressions: bool,
    /// `anchored` and `smoothed`.
    pub extended_range_modifiers: bool,
    /// `fill`, `fill_left` and `fill_right`.
    pub binop_fill: bool,
}

impl Default for ParserOptions {
    fn default() -> Self {
        Self {
            experimental_functions: true,
            duration_expressions: true,
            extended_range_modifiers: true,
            binop_fill: true,
        }
    }
}

/// Parses and type-checks a query.
///
/// # Errors
/// Returns the [`ParseError`] that Prometheus would report first.
pub fn parse(input: &str, options: &ParserOptions) -> Result<Expr, ParseError> {
    parse_with_regex_budget(input, || parse_query(input, options))
}

/// Runs `parse_input` with one memory budget shared by all regexes in the input.
fn parse_with_regex_budget<T>(
    input: &str,
    parse_input: impl FnOnce() -> Result<T, ParseError>,
) -> Result<T, ParseError> {
    with_regex_budget(parse_input)
        .map_err(|error| ParseError::new(input, Pos::default(), error.to_string()))?
}

fn parse_query(input: &str, options: &ParserOptions) -> Result<Expr, ParseError> {
    let tokens = tokenize_checked(input)?;
    let mut parser = Parser::new(input, &tokens, options);
    if parser.peek() == TokenKind::Eof {
        return Err(parser.error(Pos::default(), "no expression found in input"));
    }
    let mut expr = parser.parse_expr()?;
    if parser.peek() != TokenKind::Eof {
        return Err(parser.unexpected_in_context());
    }
    parser.check_strings_are_utf8()?;
    typecheck::check(input, &mut expr)?;
    Ok(expr)
}

/// Parses a selector without a range, `offset` or `@`, such as the `match[]` parameter of the HTTP API, and
/// returns its matchers. The caller must check that at least one matcher does not match the empty string.
///
/// # Errors
/// Returns the first [`ParseError`].
pub fn parse_selector(input: &str) -> Result<Vec<Matcher>, ParseError> {
    parse_with_regex_budget(input, || parse_selector_matchers(input))
}

fn parse_selector_matchers(input: &str) -> Result<Vec<Matcher>, ParseError> {
    let tokens = tokenize_checked(input)?;
    let options = ParserOptions::default();
    let mut parser = Parser::new(input, &tokens, &options);
    let expr = parser.parse_vector_selector()?;
    if parser.peek() != TokenKind::Eof {
        return Err(parser.unexpected_in_context());
    }
    parser.check_strings_are_utf8()?;
    match expr.kind {
        ExprKind::VectorSelector(selector) => Ok(selector.matchers),
        _ => Ok(Vec::new()),
    }
}

fn tokenize_checked(input: &str) -> Result<TokenList, ParseError> {
    lexer::tokenize(input, MAX_QUERY_BYTES).ok_or_else(|| {
        let message = format!("query of {} bytes is longer than {MAX_QUERY_BYTES} bytes", input.len());
        ParseError::new(input, Pos::default(), message)
    })
}

/// The two variable parts of the message "unexpected ... in CONTEXT, expected ALTERNATIVES".
type ErrorContext = (&'static str, &'static str);

struct Parser<'a> {
    input: &'a str,
    tokens: &'a TokenList,
    token_index: usize,
    options: &'a ParserOptions,
    /// The current recursion depth.
    nesting: usize,
    /// The height of the most recently parsed subtree.
    height: usize,
    /// End offset of the last consumed token that can end an expression.
    last_closing_end: u32,
    context: ErrorContext,
    regex_count: usize,
    /// Number of operators in the current duration expression.
    duration_operator_count: usize,
    /// String literals whose escapes produce invalid UTF-8, each with its position and its quoted form for
    /// the error message.
    invalid_strings: Vec<(Pos, String)>,
}

type ParseResult<T> = Result<T, ParseError>;

impl<'a> Parser<'a> {
    fn new(input: &'a str, tokens: &'a TokenList, options: &'a ParserOptions) -> Self {
        Self {
            input,
            tokens,
            token_index: 0,
            options,
            nesting: 0,
            height: 0,
            last_closing_end: 0,
            context: ("", ""),
            regex_count: 0,
            duration_operator_count: 0,
            invalid_strings: Vec::new(),
        }
    }

    fn token(&self) -> Token {
        self.lookahead(0)
    }

    /// Returns the token `distance` positions after the current token. Past the end, returns the last token.
    fn lookahead(&self, distance: usize) -> Token {
        let end = Token { kind: TokenKind::Eof, pos: Pos::default() };
        let list = &self.tokens.list;
        list.get(self.token_index + distance).or(list.last()).copied().unwrap_or(end)
    }

    fn peek(&self) -> TokenKind {
        self.token().kind
    }

    fn peek_second(&self) -> TokenKind {
        self.lookahead(1).kind
    }

    fn bump(&mut self) -> Token {
        let token = self.token();
        if !matches!(token.kind, TokenKind::Eof | TokenKind::Error) {
            self.token_index += 1;
        }
        if matches!(
            token.kind,
            TokenKind::RightBrace
                | TokenKind::RightParen
                | TokenKind::RightBracket
                | TokenKind::Duration
                | TokenKind::Number
        ) {
            self.last_closing_end = token.pos.end;
        }
        token
    }

    fn eat(&mut self, kind: TokenKind) -> Option<Token> {
        (self.peek() == kind).then(|| self.bump())
    }

    /// Consumes a token of type `kind`, or reports the current token as unexpected.
    fn expect(&mut self, kind: TokenKind) -> ParseResult<Token> {
        self.eat(kind).ok_or_else(|| self.unexpected_in_context())
    }

    fn text(&self, pos: Pos) -> &'a str {
        self.input.get(pos.start as usize..pos.end as usize).unwrap_or("")
    }

    fn error(&self, pos: Pos, message: impl Into<String>) -> ParseError {
        ParseError::new(self.input, pos, message.into())
    }

    fn unexpected_in_context(&self) -> ParseError {
        let (context, expected) = self.context;
        self.unexpected_token(context, expected)
    }

    /// Builds the error for an unexpected current token. A lexer error takes precedence.
    fn unexpected_token(&self, context: &str, expected: &str) -> ParseError {
        let token = self.token();
        if token.kind == TokenKind::Error {
            return self.error(token.pos, self.tokens.error.clone().unwrap_or_default());
        }
        let mut message = format!("unexpected {}", error::describe_token(token.kind, self.text(token.pos)));
        if !context.is_empty() {
            message.push_str(" in ");
            message.push_str(context);
        }
        if !expected.is_empty() {
            message.push_str(", expected ");
            message.push_str(expected);
        }
        self.error(token.pos, message)
    }

    /// Runs a grammar rule with `context` as the context of its error messages.
    fn with_context<T>(
        &mut self,
        context: ErrorContext,
        rule: impl FnOnce(&mut Self) -> ParseResult<T>,
    ) -> ParseResult<T> {
        let outer = std::mem::replace(&mut self.context, context);
        let result = rule(self);
        self.context = outer;
        result
    }

    /// Runs a grammar rule one recursion level deeper, and enforces [`MAX_NESTING`].
    fn nested<T>(&mut self, rule: impl FnOnce(&mut Self) -> ParseResult<T>) -> ParseResult<T> {
        if self.nesting >= MAX_NESTING {
            let message =
                format!("expression is nested too deeply, at most {MAX_NESTING} levels are allowed");
            return Err(self.error(self.token().pos, message));
        }
        self.nesting += 1;
        let result = rule(self);
        self.nesting -= 1;
        result
    }

    /// Records a new node whose tallest child has the given `height`, and enforces [`MAX_DEPTH`].
    fn record_height(&mut self, height: usize, pos: Pos) -> ParseResult<()> {
        if height >= MAX_DEPTH {
            let message = format!("expression has too many levels, at most {MAX_DEPTH} are allowed");
            return Err(self.error(pos, message));
        }
        self.height = height + 1;
        Ok(())
    }

    fn check_strings_are_utf8(&self) -> ParseResult<()> {
        match self.invalid_strings.first() {
            Some((pos, text)) => Err(self.error(*pos, format!("invalid UTF-8 in string {text}"))),
            None => Ok(()),
        }
    }
}

fn join_positions(a: Pos, b: Pos) -> Pos {
    Pos { start: a.start, end: b.end }
}

#[cfg(test)]
mod tests;
