//! Parses LogQL into a validated syntax tree. Error messages and positions match those of Loki.
//!
//! This is a recursive descent parser. It limits the nesting and height of the tree, so later passes can
//! recurse over it without overflowing the stack.

mod expr;
mod filter;
mod lexer;
mod literal;
pub(crate) mod path;
mod pattern;
mod range;
mod stage;
mod validate;

use tricord_model::{MatchOp, Matcher, with_regex_budget};

use crate::ast::Expr;
use lexer::{Token, TokenKind};

/// Maximum length of a query in bytes, without the patterns after `=~` and `!~`.
const MAX_QUERY_BYTES: usize = 128 << 10;

/// Maximum height of a syntax tree, and maximum nesting of parentheses. `a + b + c` has one level per
/// operator.
pub(crate) const MAX_DEPTH: usize = 256;

/// Maximum number of regexes in a query. It limits the memory for compiled regexes.
const MAX_REGEXES: usize = 1000;

/// An invalid query. The message is worded as in Loki.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ParseError(pub String);

impl ParseError {
    /// Creates an error without a line and column.
    fn without_position(message: impl std::fmt::Display) -> Self {
        Self(format!("parse error : {message}"))
    }
}

/// Parses a query and validates everything that does not depend on data, including regexes, templates and
/// patterns.
///
/// # Errors
/// Returns a [`ParseError`] if the query is invalid or exceeds a limit.
pub fn parse(query: &str) -> Result<Expr, ParseError> {
    with_query_regex_budget(|| {
        let (expr, regex_count) = parse_syntax(query)?;
        validate::validate_query(&expr, regex_count)?;
        Ok(expr)
    })
}

/// Runs `work` with one memory budget for all regular expressions that it compiles.
pub(crate) fn with_query_regex_budget<T>(
    work: impl FnOnce() -> Result<T, ParseError>,
) -> Result<T, ParseError> {
    with_regex_budget(work).map_err(ParseError::without_position)?
}

/// Parses a query that [`parse`] already validated when it was received. It skips validation, because
/// building the pipeline compiles the same regexes and would otherwise repeat that work.
///
/// # Errors
/// Returns a [`ParseError`] if the syntax is invalid.
pub fn parse_checked(query: &str) -> Result<Expr, ParseError> {
    with_query_regex_budget(|| parse_syntax(query)).map(|(expr, _)| expr)
}

/// Returns the syntax tree and the number of regexes that were compiled while parsing.
fn parse_syntax(query: &str) -> Result<(Expr, usize), ParseError> {
    let Some(tokens) = lexer::tokenize(query) else {
        let message = format!("input size too long ({} > {MAX_QUERY_BYTES})", query.len());
        return Err(ParseError::without_position(message));
    };

    let mut parser = Parser::new(query, tokens);
    let expr = parser.parse_expr()?;
    if *parser.peek() != TokenKind::End {
        return Err(parser.unexpected_token(""));
    }
    Ok((*expr, parser.regex_count))
}

/// Parses a stream selector without a pipeline, as the label and series APIs accept it.
///
/// # Errors
/// Returns a [`ParseError`] if the input is invalid or contains more than a selector.
pub fn parse_selector(selector: &str) -> Result<Vec<Matcher>, ParseError> {
    match parse(selector)? {
        Expr::Log(log) if log.stages.is_empty() => Ok(log.matchers),
        _ => Err(ParseError("only label matchers are supported".to_owned())),
    }
}

type ParseResult<T> = Result<T, ParseError>;

struct Parser<'a> {
    input: &'a str,
    tokens: Vec<Token<'a>>,
    token_index: usize,
    /// The current recursion depth.
    nesting: usize,
    /// The height of the most recently parsed subtree.
    height: usize,
    regex_count: usize,
}

impl<'a> Parser<'a> {
    fn new(input: &'a str, tokens: Vec<Token<'a>>) -> Self {
        Self { input, tokens, token_index: 0, nesting: 0, height: 0, regex_count: 0 }
    }

    fn peek(&self) -> &TokenKind<'a> {
        self.lookahead(0)
    }

    /// Returns the token `distance` positions after the current token.
    fn lookahead(&self, distance: usize) -> &TokenKind<'a> {
        self.tokens.get(self.token_index + distance).map_or(&TokenKind::End, |token| &token.kind)
    }

    fn bump(&mut self) {
        if !matches!(self.peek(), TokenKind::End | TokenKind::Error(_)) {
            self.token_index += 1;
        }
    }

    fn is_at(&self, word: &str) -> bool {
        matches!(self.peek(), TokenKind::Word(found) if *found == word)
    }

    fn eat(&mut self, word: &str) -> bool {
        let found = self.is_at(word);
        if found {
            self.bump();
        }
        found
    }

    /// Consumes `word`, or reports the current token as unexpected. `expected` lists the alternatives that
    /// Loki's message would name.
    fn expect(&mut self, word: &str, expected: &str) -> ParseResult<()> {
        if self.eat(word) { Ok(()) } else { Err(self.unexpected_token(expected)) }
    }

    fn expect_string(&mut self, expected: &str) -> ParseResult<String> {
        let TokenKind::Str(text) = self.peek() else { return Err(self.unexpected_token(expected)) };
        let text = text.clone();
        self.bump();
        Ok(text)
    }

    fn expect_identifier(&mut self, expected: &str) -> ParseResult<String> {
        let TokenKind::Ident(name) = *self.peek() else { return Err(self.unexpected_token(expected)) };
        self.bump();
        Ok(name.to_owned())
    }

    /// Consumes an unsigned number and returns its source text.
    fn expect_number(&mut self, expected: &str) -> ParseResult<&'a str> {
        let TokenKind::Number(text) = *self.peek() else { return Err(self.unexpected_token(expected)) };
        self.bump();
        Ok(text)
    }

    /// Parses the `(a, b)` after a keyword such as `by` or `on`.
    fn parse_label_list(&mut self) -> ParseResult<Vec<String>> {
        self.expect("(", "(")?;
        let mut labels = Vec::new();
        if self.eat(")") {
            return Ok(labels);
        }
        labels.push(self.expect_identifier("IDENTIFIER or )")?);
        while self.eat(",") {
            labels.push(self.expect_identifier("IDENTIFIER")?);
        }
        self.expect(")", ", or )")?;
        Ok(labels)
    }

    fn build_matcher(&mut self, name: &str, op: MatchOp, value: &str) -> ParseResult<Matcher> {
        if matches!(op, MatchOp::Regex | MatchOp::NotRegex) {
            self.regex_count += 1;
            validate::check_regex_count(self.regex_count)?;
        }
        Matcher::new(name, op, value).map_err(ParseError::without_position)
    }

    /// Runs a grammar rule one recursion level deeper, and enforces [`MAX_DEPTH`].
    fn nested<T>(&mut self, rule: impl FnOnce(&mut Self) -> ParseResult<T>) -> ParseResult<T> {
        if self.nesting >= MAX_DEPTH {
            return Err(depth_limit_error());
        }
        self.nesting += 1;
        let result = rule(self);
        self.nesting -= 1;
        result
    }

    /// Records a new node whose tallest child has `child_height`, and enforces [`MAX_DEPTH`].
    fn record_height(&mut self, child_height: usize) -> ParseResult<()> {
        self.height = child_height + 1;
        if self.height > MAX_DEPTH { Err(depth_limit_error()) } else { Ok(()) }
    }

    /// Builds the error for an unexpected current token.
    fn unexpected_token(&self, expected: &str) -> ParseError {
        // A pipeline ends before `| unwrap`. The unexpected token is then `unwrap`, not the `|`.
        let skipped = usize::from(self.is_at("|") && *self.lookahead(1) == TokenKind::Word("unwrap"));
        let message = match self.lookahead(skipped) {
            TokenKind::Error(message) => message.clone(),
            kind => {
                let expecting = if expected.is_empty() { "" } else { ", expecting " };
                format!("syntax error: unexpected {}{expecting}{expected}", describe_token(kind))
            }
        };
        let token = self.tokens.get(self.token_index + skipped).or(self.tokens.last());
        let (start, is_composite) = token.map_or((0, false), |token| (token.start, token.is_composite));
        if self.input.is_empty() {
            return ParseError::without_position(message);
        }
        let prefix = self.input.get(..start).unwrap_or_default();
        let line = if is_composite { 0 } else { prefix.matches('\n').count() + 1 };
        let column = prefix.rsplit('\n').next().unwrap_or_default().chars().count() + 1;
        ParseError(format!("parse error at line {line}, col {column}: {message}"))
    }
}

fn depth_limit_error() -> ParseError {
    ParseError::without_position(format!(
        "expression is nested too deeply, at most {MAX_DEPTH} levels are allowed"
    ))
}

/// Returns the name that Loki's error messages use for a token.
fn describe_token(kind: &TokenKind<'_>) -> String {
    match kind {
        TokenKind::End | TokenKind::Error(_) => "$end".to_owned(),
        TokenKind::Ident(_) => "IDENTIFIER".to_owned(),
        TokenKind::Str(_) => "STRING".to_owned(),
        TokenKind::Number(_) => "NUMBER".to_owned(),
        TokenKind::Duration(_) => "DURATION".to_owned(),
        TokenKind::Bytes(_) => "BYTES".to_owned(),
        TokenKind::Range(_) => "RANGE".to_owned(),
        TokenKind::Flag(_) => "PARSER_FLAG".to_owned(),
        TokenKind::Word(word) => (*word).to_owned(),
        TokenKind::Function("ip") => "ip".to_owned(),
        TokenKind::Function(name @ ("bytes" | "duration" | "duration_seconds")) => {
            format!("{}_CONV", name.to_uppercase())
        }
        TokenKind::Function(name) => name.to_uppercase(),
    }
}
