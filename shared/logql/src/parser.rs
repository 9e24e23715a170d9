//! Reads LogQL: from text to a checked tree, with the error texts and positions of Loki.
//!
//! It is written by hand and descends recursively, so nesting and height of a tree are bounded here: whatever walks a
//! tree later may recurse too.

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

/// The longest query that is read, in bytes.
pub(crate) const MAX_QUERY_BYTES: usize = 128 << 10;

/// The most levels that a tree has, and the most brackets in one another; `a + b + c` has one level per operator.
pub(crate) const MAX_DEPTH: usize = 256;

/// The most regular expressions in one query, as each takes memory.
const MAX_REGEXES: usize = 1000;

/// What is wrong with a query, in the words that Loki has for it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ParseError(pub String);

impl ParseError {
    /// An error that belongs to no place in the text.
    fn anywhere(message: impl std::fmt::Display) -> Self {
        Self(format!("parse error : {message}"))
    }
}

/// Reads a query, and checks all that can be checked without data: regular expressions, templates, patterns.
///
/// # Errors
/// [`ParseError`]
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

/// Reads a query that [`parse`] has checked where it came in. Whoever runs it prepares what the check would prepare as well:
/// regular expressions are compiled once.
///
/// # Errors
/// [`ParseError`] where its syntax is wrong.
pub fn parse_checked(query: &str) -> Result<Expr, ParseError> {
    within_budget(|| read(query)).map(|(expr, _)| expr)
}

/// The tree of a query, and how many regular expressions were compiled for it.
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

/// Reads a selector alone, as lists of labels and series take it.
///
/// # Errors
/// [`ParseError`], also where a pipeline follows.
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
    /// Recursion at hand.
    nesting: usize,
    /// The levels of the tree that was returned last.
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

    /// What comes that many tokens behind the one at hand.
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

    /// Takes a word, or reports what stands in its place; `expected` is what Loki would have taken there.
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

    /// An unsigned number, as written.
    fn number(&mut self, expected: &str) -> Parsed<&'a str> {
        let Kind::Number(text) = *self.peek() else { return Err(self.unexpected(expected)) };
        self.bump();
        Ok(text)
    }

    /// `(a, b)` behind `by`, `on` and their kin.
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

    /// Runs a rule one level deeper in the recursion.
    fn nested<T>(&mut self, rule: impl FnOnce(&mut Self) -> Parsed<T>) -> Parsed<T> {
        if self.nesting >= MAX_DEPTH {
            return Err(too_deep());
        }
        self.nesting += 1;
        let result = rule(self);
        self.nesting -= 1;
        result
    }

    /// Notes a tree's height, given that of what it is made of.
    fn grow(&mut self, below: usize) -> Parsed<()> {
        self.height = below + 1;
        if self.height > MAX_DEPTH { Err(too_deep()) } else { Ok(()) }
    }

    /// An error about the token at hand.
    fn unexpected(&self, expected: &str) -> ParseError {
        // The stages of a selector end before an `unwrap`, and it is that word which does not belong there.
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

/// A token as Loki names it.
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
