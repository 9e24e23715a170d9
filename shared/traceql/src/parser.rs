//! The TraceQL parser, which produces a type-checked syntax tree.
//!
//! It is a hand-written recursive descent parser. It limits the nesting depth and the number of operators, so
//! code that walks the tree can also use recursion safely.

mod check;
mod expr;
mod lexer;
mod series;
#[cfg(test)]
mod tests;

use tricord_model::with_regex_budget;

use crate::ast::{
    Aggregate, Attribute, Body, Form, Function, Intrinsic, Op, Query, Relation, Spans, SpansOp, Stage,
};
use crate::value::Value;
use lexer::{Token, Word, tokens};

/// Maximum query length in bytes.
const MAX_QUERY_BYTES: usize = 128 << 10;
/// Maximum nesting depth of parentheses and unary operators.
const MAX_NESTING: usize = 100;
/// Maximum total number of operators and stages.
const MAX_OPERATORS: usize = 1000;

/// A syntax or type error in a query.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ParseError(pub String);

impl ParseError {
    /// Creates an error that reports the line and column of a byte offset in `text`.
    fn at(text: &str, place: usize, message: impl Into<String>) -> Self {
        let before = text.get(..place).unwrap_or(text);
        let (line, start) = (before.matches('\n').count() + 1, before.rfind('\n').map_or(0, |at| at + 1));
        let column = before[start..].chars().count() + 1;
        Self(format!("line {line}, character {column}: {}", message.into()))
    }
}

type Parsed<T> = Result<T, ParseError>;

/// Parses a query. An empty query matches every trace.
///
/// # Errors
/// [`ParseError`] if the query is invalid or exceeds a limit.
pub fn parse(text: &str) -> Parsed<Query> {
    with_regex_budget(|| read_query(text)).map_err(|error| ParseError(error.to_string()))?
}

fn read_query(text: &str) -> Parsed<Query> {
    if text.len() > MAX_QUERY_BYTES {
        return Err(ParseError(format!("the query is longer than {MAX_QUERY_BYTES} bytes")));
    }
    if text.trim().is_empty() {
        let all = Stage::Spans(Spans::Filter(crate::ast::Expr::Value(Value::Bool(true))));
        return Ok(Query { body: Body::Spans(vec![all]), hints: Vec::new() });
    }
    let mut parser = Parser { text, tokens: tokens(text)?, at: 0, nesting: 0, operators: 0 };
    let body = parser.body()?;
    let hints = if parser.takes_name("with") { parser.hints()? } else { Vec::new() };
    match parser.word() {
        Word::End => Ok(Query { body, hints }),
        _ => Err(parser.unexpected("`|` or the end")),
    }
}

/// Parses an attribute name such as `resource.service.name`, `name` or `span:kind`.
///
/// # Errors
/// [`ParseError`] if the text is not a valid attribute or intrinsic.
pub fn parse_attribute(text: &str) -> Parsed<Attribute> {
    let mut parser = Parser { text, tokens: tokens(text)?, at: 0, nesting: 0, operators: 0 };
    let attribute = parser.attribute()?;
    match parser.word() {
        Word::End => Ok(attribute),
        _ => Err(parser.unexpected("the end of the name")),
    }
}

struct Parser<'a> {
    text: &'a str,
    tokens: Vec<Token<'a>>,
    at: usize,
    nesting: usize,
    operators: usize,
}

/// An operand of a binary operator outside braces.
enum Node {
    Spans(Spans),
    Series(crate::ast::Series),
}

impl<'a> Parser<'a> {
    fn word(&self) -> &Word<'a> {
        self.tokens.get(self.at).map_or(&Word::End, |token| &token.word)
    }

    fn bump(&mut self) {
        self.at += 1;
    }

    fn takes(&mut self, sign: &str) -> bool {
        let is_it = matches!(self.word(), Word::Sign(found) if *found == sign);
        self.at += usize::from(is_it);
        is_it
    }

    fn takes_name(&mut self, name: &str) -> bool {
        let is_it = matches!(self.word(), Word::Name(found) if *found == name);
        self.at += usize::from(is_it);
        is_it
    }

    fn expect(&mut self, sign: &str) -> Parsed<()> {
        if self.takes(sign) { Ok(()) } else { Err(self.unexpected(&format!("`{sign}`"))) }
    }

    /// Creates an error at the current token.
    fn wrong(&self, message: impl Into<String>) -> ParseError {
        let start = self.tokens.get(self.at).map_or(self.text.len(), |token| token.start);
        ParseError::at(self.text, start, message)
    }

    fn unexpected(&self, wanted: &str) -> ParseError {
        let found = match self.tokens.get(self.at) {
            Some(Token { start, end, .. }) if start < end => format!("`{}`", &self.text[*start..*end]),
            _ => "the end".to_owned(),
        };
        self.wrong(format!("found {found} where {wanted} should be"))
    }

    /// Counts an operator or stage against `MAX_OPERATORS`.
    fn count(&mut self) -> Parsed<()> {
        self.operators += 1;
        match self.operators > MAX_OPERATORS {
            true => Err(self.wrong(format!("the query has more than {MAX_OPERATORS} operators"))),
            false => Ok(()),
        }
    }

    /// Runs `parse` one nesting level deeper, enforcing `MAX_NESTING`.
    fn nested<T>(&mut self, read: impl FnOnce(&mut Self) -> Parsed<T>) -> Parsed<T> {
        self.nesting += 1;
        if self.nesting > MAX_NESTING {
            return Err(self.wrong(format!("there are more than {MAX_NESTING} brackets in one another")));
        }
        let read = read(self)?;
        self.nesting -= 1;
        Ok(read)
    }

    /// Parses a spanset pipeline or a metrics expression.
    fn body(&mut self) -> Parsed<Body> {
        let mut stages = Vec::new();
        match self.word() {
            Word::Name("coalesce") => return Err(self.wrong("coalesce() has no sets of spans to join here")),
            Word::Name(name) if self.is_stage(name) => stages.push(self.stage()?),
            _ => match self.joined(0)? {
                Node::Spans(spans) => stages.push(Stage::Spans(spans)),
                Node::Series(series) => return self.seconds(series).map(Body::Series),
            },
        }
        while self.takes("|") {
            self.count()?;
            if let Some(series) = self.metric(&mut stages)? {
                return self.seconds(series).map(Body::Series);
            }
            stages.push(self.stage()?);
        }
        Ok(Body::Spans(stages))
    }

    /// Parses spansets or series joined by operators with a precedence of at least `min_precedence`.
    fn joined(&mut self, least: u8) -> Parsed<Node> {
        let mut left = self.operand()?;
        loop {
            left = match left {
                Node::Spans(spans) => {
                    let Some((op, power)) = self.spans_op().filter(|(_, power)| *power >= least) else {
                        return Ok(Node::Spans(spans));
                    };
                    self.count()?;
                    self.bump();
                    match self.joined(power + 1)? {
                        Node::Spans(right) => {
                            Node::Spans(Spans::Binary(op, Box::new(spans), Box::new(right)))
                        }
                        Node::Series(_) => return Err(self.wrong("spans cannot be joined with series")),
                    }
                }
                Node::Series(series) => match self.joined_series(series, least)? {
                    (series, true) => Node::Series(series),
                    (series, false) => return Ok(Node::Series(series)),
                },
            };
        }
    }

    fn operand(&mut self) -> Parsed<Node> {
        if self.takes("{") {
            return self.filter().map(|filter| Node::Spans(Spans::Filter(filter)));
        }
        if self.takes("(") {
            let body = self.nested(Self::body)?;
            self.expect(")")?;
            return Ok(match body {
                Body::Series(series) => Node::Series(series),
                Body::Spans(mut stages) => match (stages.pop(), stages.is_empty()) {
                    (Some(Stage::Spans(spans)), true) => Node::Spans(spans),
                    (last, _) => {
                        stages.extend(last);
                        Node::Spans(Spans::Pipeline(stages))
                    }
                },
            });
        }
        match self.number() {
            Some(number) => Ok(Node::Series(crate::ast::Series::Number(number))),
            None => Err(self.unexpected("`{`")),
        }
    }

    /// Returns the spanset operator at the current token and its precedence.
    fn spans_op(&self) -> Option<(SpansOp, u8)> {
        let Word::Sign(sign) = self.word() else { return None };
        let (form, relation) = match sign.as_bytes() {
            b"&&" => return Some((SpansOp::And, 0)),
            b"||" => return Some((SpansOp::Or, 0)),
            [b'!', relation @ ..] => (Form::Not, relation),
            [b'&', relation @ ..] => (Form::Both, relation),
            relation => (Form::Right, relation),
        };
        let relation = match relation {
            b">" => Relation::Child,
            b">>" => Relation::Descendant,
            b"<" => Relation::Parent,
            b"<<" => Relation::Ancestor,
            b"~" => Relation::Sibling,
            _ => return None,
        };
        Some((SpansOp::Structure(relation, form), 1))
    }

    /// Parses a span filter after its opening brace.
    fn filter(&mut self) -> Parsed<crate::ast::Expr> {
        if self.takes("}") {
            return Ok(crate::ast::Expr::Value(Value::Bool(true)));
        }
        let start = self.at;
        let filter = self.expr()?;
        self.expect("}")?;
        check::filter(&filter).map_err(|message| self.wrong_from(start, message))?;
        Ok(filter)
    }

    /// Creates an error at the token with index `position`.
    fn wrong_from(&self, at: usize, message: String) -> ParseError {
        ParseError::at(self.text, self.tokens.get(at).map_or(0, |token| token.start), message)
    }

    fn is_stage(&self, name: &str) -> bool {
        matches!(name, "by" | "select" | "coalesce") || aggregate(name).is_some()
    }

    fn stage(&mut self) -> Parsed<Stage> {
        let start = self.at;
        let name = match self.word() {
            Word::Name(name) if self.is_stage(name) => *name,
            Word::Sign("{" | "(") => {
                return match self.joined(0)? {
                    Node::Spans(spans) => Ok(Stage::Spans(spans)),
                    Node::Series(_) => Err(self.wrong_from(start, "series cannot stand here".to_owned())),
                };
            }
            _ => return Err(self.unexpected("a stage such as `select`, `by` or `count`")),
        };
        self.bump();
        self.expect("(")?;
        let stage = match aggregate(name) {
            None if name == "coalesce" => Stage::Coalesce,
            None if name == "select" => Stage::Select(self.attributes()?),
            None => {
                let group = self.nested(Self::expr)?;
                check::group(&group).map_err(|message| self.wrong_from(start, message))?;
                Stage::Group(group)
            }
            Some(function) => {
                let of = if function == Function::Count { None } else { Some(self.nested(Self::expr)?) };
                self.expect(")")?;
                of.iter()
                    .try_for_each(check::aggregate)
                    .map_err(|message| self.wrong_from(start, message))?;
                let op = self.comparison()?;
                let with = self.literal()?;
                return Ok(Stage::Aggregate(Aggregate { function, of, op, with }));
            }
        };
        self.expect(")")?;
        Ok(stage)
    }

    /// Parses a nonempty comma-separated list of attributes.
    fn attributes(&mut self) -> Parsed<Vec<Attribute>> {
        let mut attributes = vec![self.attribute()?];
        while self.takes(",") {
            self.count()?;
            attributes.push(self.attribute()?);
        }
        Ok(attributes)
    }

    fn attribute(&mut self) -> Parsed<Attribute> {
        let attribute = match self.word() {
            Word::Attribute(attribute) => attribute.clone(),
            Word::Name(name) => match Intrinsic::named(name) {
                Some(field) => Attribute::Intrinsic(field),
                None => return Err(self.unknown(name)),
            },
            _ => return Err(self.unexpected("an attribute such as `span.http.route`")),
        };
        self.bump();
        Ok(attribute)
    }

    /// Creates the error for a name that is neither a keyword nor an intrinsic.
    fn unknown(&self, name: &str) -> ParseError {
        self.wrong(format!(
            "there is no field {name}: attributes are written as .{name}, span.{name} or resource.{name}, texts between \
             quotes"
        ))
    }

    /// Parses a comparison operator other than a regex match.
    fn comparison(&mut self) -> Parsed<Op> {
        let op = match self.word() {
            Word::Sign(sign) => expr::operator(sign).map(|(op, _)| op),
            _ => None,
        };
        let op = op.filter(|op| op.is_comparison() && !matches!(op, Op::Regex | Op::NotRegex));
        let op = op.ok_or_else(|| self.unexpected("a comparison such as `>`"))?;
        self.bump();
        Ok(op)
    }

    /// Parses a number or duration with an optional minus sign.
    fn literal(&mut self) -> Parsed<Value<'static>> {
        let is_negative = self.takes("-");
        let value = match self.word() {
            Word::Value(Value::Int(number)) => Value::Int(if is_negative { -number } else { *number }),
            Word::Value(Value::Float(number)) => Value::Float(if is_negative { -number } else { *number }),
            Word::Value(Value::Duration(nanos)) => Value::Duration(if is_negative { -nanos } else { *nanos }),
            _ => return Err(self.unexpected("a number or a duration")),
        };
        self.bump();
        Ok(value)
    }

    /// Parses the `(name=value, …)` list after `with`.
    fn hints(&mut self) -> Parsed<Vec<(String, Value<'static>)>> {
        self.expect("(")?;
        let mut hints = Vec::new();
        loop {
            let Word::Name(name) = self.word() else { return Err(self.unexpected("the name of a hint")) };
            let name = (*name).to_owned();
            self.bump();
            self.expect("=")?;
            let value = match self.word() {
                Word::Value(value) => value.clone(),
                Word::Name("true") => Value::Bool(true),
                Word::Name("false") => Value::Bool(false),
                _ => return Err(self.unexpected("a value")),
            };
            self.bump();
            self.count()?;
            hints.push((name, value));
            if self.takes(")") {
                return Ok(hints);
            }
            self.expect(",")?;
        }
    }
}

fn aggregate(name: &str) -> Option<Function> {
    Some(match name {
        "count" => Function::Count,
        "avg" => Function::Avg,
        "min" => Function::Min,
        "max" => Function::Max,
        "sum" => Function::Sum,
        _ => return None,
    })
}
