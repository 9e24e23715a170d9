//! Parses LogQL into a validated syntax tree. Error messages and positions match those of Loki.
//!
//! This is a recursive descent parser. It limits the nesting and height of the tree, so later passes can
//! recurse over it without overflowing the stack.

mod check;
mod expr;
mod filter;
mod lexer;
mod literal;
pub(crate) mod path;
mod pattern;
mod range;
mod stage;

use tricord_model::{MatchOp, Matcher, with_regex_budget};

use crate::ast::Expr;
use lexer::{Kind, Token};

/// Maximum length of a query, in bytes.
pub(crate) const MAX_QUERY_BYTES: usize = 128 << 10;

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
    fn anywhere(message: impl std::fmt::Display) -> Self {
        Self(format!("parse error : {message}"))
    }
}

/// Parses a query and validates everything that does not depend on data, including regexes, templates and
/// patterns.
///
/// # Errors
/// Returns a [`ParseError`] if the query is invalid or exceeds a limit.
pub fn parse(query: &str) -> Result<Expr, ParseError> {
    within_budget(|| {
        let (expr, regexes) = read(query)?;
        check::check(&expr, regexes)?;
        Ok(expr)
    })
}

/// Runs `work` with one memory budget for all regular expressions that it compiles.
pub(crate) fn within_budget<T>(work: impl FnOnce() -> Result<T, ParseError>) -> Result<T, ParseError> {
    with_regex_budget(work).map_err(ParseError::anywhere)?
}

/// Parses a query that [`parse`] already validated when it was received. It skips validation, because
/// building the pipeline compiles the same regexes and would otherwise repeat that work.
///
/// # Errors
/// Returns a [`ParseError`] if the syntax is invalid.
pub fn parse_checked(query: &str) -> Result<Expr, ParseError> {
    within_budget(|| read(query)).map(|(expr, _)| expr)
}

/// Returns the syntax tree and the number of regexes that were compiled while parsing.
fn read(query: &str) -> Result<(Expr, usize), ParseError> {
    if query.len() > MAX_QUERY_BYTES {
        let message = format!("input size too long ({} > {MAX_QUERY_BYTES})", query.len());
        return Err(ParseError::anywhere(message));
    }
    let mut parser = Parser::new(query);
    let expr = parser.expr()?;
    if *parser.peek() != Kind::End {
        return Err(parser.unexpected(""));
    }
    Ok((*expr, parser.regexes))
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

type Parsed<T> = Result<T, ParseError>;

struct Parser<'a> {
    input: &'a str,
    tokens: Vec<Token<'a>>,
    at: usize,
    /// The current recursion depth.
    nesting: usize,
    /// The height of the most recently parsed subtree.
    height: usize,
    regexes: usize,
}

impl<'a> Parser<'a> {
    fn new(input: &'a str) -> Self {
        Self { input, tokens: lexer::tokenize(input), at: 0, nesting: 0, height: 0, regexes: 0 }
    }

    fn peek(&self) -> &Kind<'a> {
        self.ahead(0)
    }

    /// Returns the token `distance` positions after the current token.
    fn ahead(&self, by: usize) -> &Kind<'a> {
        self.tokens.get(self.at + by).map_or(&Kind::End, |token| &token.kind)
    }

    fn bump(&mut self) {
        if !matches!(self.peek(), Kind::End | Kind::Wrong(_)) {
            self.at += 1;
        }
    }

    fn is_at(&self, word: &str) -> bool {
        matches!(self.peek(), Kind::Word(found) if *found == word)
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
    fn expect(&mut self, word: &str, expected: &str) -> Parsed<()> {
        if self.eat(word) { Ok(()) } else { Err(self.unexpected(expected)) }
    }

    fn string(&mut self, expected: &str) -> Parsed<String> {
        let Kind::Str(text) = self.peek() else { return Err(self.unexpected(expected)) };
        let text = text.clone();
        self.bump();
        Ok(text)
    }

    fn name(&mut self, expected: &str) -> Parsed<String> {
        let Kind::Ident(name) = *self.peek() else { return Err(self.unexpected(expected)) };
        self.bump();
        Ok(name.to_owned())
    }

    /// Consumes an unsigned number and returns its source text.
    fn number(&mut self, expected: &str) -> Parsed<&'a str> {
        let Kind::Number(text) = *self.peek() else { return Err(self.unexpected(expected)) };
        self.bump();
        Ok(text)
    }

    /// Parses the `(a, b)` after a keyword such as `by` or `on`.
    fn labels(&mut self) -> Parsed<Vec<String>> {
        self.expect("(", "(")?;
        let mut labels = Vec::new();
        if self.eat(")") {
            return Ok(labels);
        }
        labels.push(self.name("IDENTIFIER or )")?);
        while self.eat(",") {
            labels.push(self.name("IDENTIFIER")?);
        }
        self.expect(")", ", or )")?;
        Ok(labels)
    }

    fn matcher(&mut self, name: &str, op: MatchOp, value: &str) -> Parsed<Matcher> {
        if matches!(op, MatchOp::Regex | MatchOp::NotRegex) {
            self.regexes += 1;
            check::count(self.regexes)?;
        }
        Matcher::new(name, op, value).map_err(ParseError::anywhere)
    }

    /// Runs a grammar rule one recursion level deeper, and enforces [`MAX_DEPTH`].
    fn nested<T>(&mut self, rule: impl FnOnce(&mut Self) -> Parsed<T>) -> Parsed<T> {
        if self.nesting >= MAX_DEPTH {
            return Err(too_deep());
        }
        self.nesting += 1;
        let result = rule(self);
        self.nesting -= 1;
        result
    }

    /// Records a new node whose tallest child has `child_height`, and enforces [`MAX_DEPTH`].
    fn grow(&mut self, below: usize) -> Parsed<()> {
        self.height = below + 1;
        if self.height > MAX_DEPTH { Err(too_deep()) } else { Ok(()) }
    }

    /// Builds the error for an unexpected current token.
    fn unexpected(&self, expected: &str) -> ParseError {
        // A pipeline ends before `| unwrap`. The unexpected token is then `unwrap`, not the `|`.
        let ahead = usize::from(self.is_at("|") && *self.ahead(1) == Kind::Word("unwrap"));
        let message = match self.ahead(ahead) {
            Kind::Wrong(message) => message.clone(),
            kind => {
                let expecting = if expected.is_empty() { "" } else { ", expecting " };
                format!("syntax error: unexpected {}{expecting}{expected}", describe(kind))
            }
        };
        let token = self.tokens.get(self.at + ahead).or(self.tokens.last());
        let (start, joined) = token.map_or((0, false), |token| (token.start, token.joined));
        if self.input.is_empty() {
            return ParseError::anywhere(message);
        }
        let before = self.input.get(..start).unwrap_or_default();
        let line = if joined { 0 } else { before.matches('\n').count() + 1 };
        let column = before.rsplit('\n').next().unwrap_or_default().chars().count() + 1;
        ParseError(format!("parse error at line {line}, col {column}: {message}"))
    }
}

fn too_deep() -> ParseError {
    ParseError::anywhere(format!("expression is nested too deeply, at most {MAX_DEPTH} levels are allowed"))
}

/// Returns the name that Loki's error messages use for a token.
fn describe(kind: &Kind<'_>) -> String {
    match kind {
        Kind::End | Kind::Wrong(_) => "$end".to_owned(),
        Kind::Ident(_) => "IDENTIFIER".to_owned(),
        Kind::Str(_) => "STRING".to_owned(),
        Kind::Number(_) => "NUMBER".to_owned(),
        Kind::Duration(_) => "DURATION".to_owned(),
        Kind::Bytes(_) => "BYTES".to_owned(),
        Kind::Range(_) => "RANGE".to_owned(),
        Kind::Flag(_) => "PARSER_FLAG".to_owned(),
        Kind::Word(word) => (*word).to_owned(),
        Kind::Function("ip") => "ip".to_owned(),
        Kind::Function(name @ ("bytes" | "duration" | "duration_seconds")) => {
            format!("{}_CONV", name.to_uppercase())
        }
        Kind::Function(name) => name.to_uppercase(),
    }
}
