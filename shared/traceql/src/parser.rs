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
    Aggregate, Attribute, Body, Function, Intrinsic, Op, Query, Relation, Spans, SpansOp, Stage,
    StructuralResult,
};
use crate::value::Value;
use lexer::{Token, TokenKind, tokenize};

/// Maximum query length in bytes, without the patterns after `=~` and `!~`.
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
    fn at_offset(text: &str, offset: usize, message: impl Into<String>) -> Self {
        let before = text.get(..offset).unwrap_or(text);
        let (line, start) =
            (before.matches('\n').count() + 1, before.rfind('\n').map_or(0, |newline| newline + 1));
        let column = before[start..].chars().count() + 1;
        Self(format!("line {line}, character {column}: {}", message.into()))
    }
}

type ParseResult<T> = Result<T, ParseError>;

/// Parses a query. An empty query matches every trace.
///
/// # Errors
/// [`ParseError`] if the query is invalid or exceeds a limit.
pub fn parse(text: &str) -> ParseResult<Query> {
    with_regex_budget(|| parse_query(text)).map_err(|error| ParseError(error.to_string()))?
}

fn parse_query(text: &str) -> ParseResult<Query> {
    if text.trim().is_empty() {
        let all = Stage::Spans(Spans::Filter(crate::ast::Expr::Value(Value::Bool(true))));
        return Ok(Query { body: Body::Spans(vec![all]), hints: Vec::new() });
    }
    let mut parser = QueryParser { text, tokens: tokenize(text)?, position: 0, nesting: 0, operators: 0 };
    let body = parser.parse_body()?;
    let hints = if parser.eat_name("with") { parser.parse_hints()? } else { Vec::new() };
    match parser.peek() {
        TokenKind::End => Ok(Query { body, hints }),
        _ => Err(parser.unexpected("`|` or the end of the query")),
    }
}

/// Parses an attribute name such as `resource.service.name`, `name` or `span:kind`.
///
/// # Errors
/// [`ParseError`] if the text is not a valid attribute or intrinsic.
pub fn parse_attribute(text: &str) -> ParseResult<Attribute> {
    let mut parser = QueryParser { text, tokens: tokenize(text)?, position: 0, nesting: 0, operators: 0 };
    let attribute = parser.parse_attribute()?;
    match parser.peek() {
        TokenKind::End => Ok(attribute),
        _ => Err(parser.unexpected("the end of the name")),
    }
}

struct QueryParser<'a> {
    text: &'a str,
    tokens: Vec<Token<'a>>,
    position: usize,
    nesting: usize,
    operators: usize,
}

/// An operand of a binary operator outside braces.
enum ParsedOperand {
    Spans(Spans),
    Series(crate::ast::Series),
}

impl<'a> QueryParser<'a> {
    fn peek(&self) -> &TokenKind<'a> {
        self.tokens.get(self.position).map_or(&TokenKind::End, |token| &token.kind)
    }

    fn bump(&mut self) {
        self.position += 1;
    }

    fn eat(&mut self, symbol: &str) -> bool {
        let is_match = matches!(self.peek(), TokenKind::Symbol(found) if *found == symbol);
        self.position += usize::from(is_match);
        is_match
    }

    fn eat_name(&mut self, name: &str) -> bool {
        let is_match = matches!(self.peek(), TokenKind::Name(found) if *found == name);
        self.position += usize::from(is_match);
        is_match
    }

    fn expect(&mut self, symbol: &str) -> ParseResult<()> {
        if self.eat(symbol) { Ok(()) } else { Err(self.unexpected(&format!("`{symbol}`"))) }
    }

    /// Creates an error at the current token.
    fn error(&self, message: impl Into<String>) -> ParseError {
        let start = self.tokens.get(self.position).map_or(self.text.len(), |token| token.start);
        ParseError::at_offset(self.text, start, message)
    }

    fn unexpected(&self, expected: &str) -> ParseError {
        let found = match self.tokens.get(self.position) {
            Some(Token { start, end, .. }) if start < end => format!("`{}`", &self.text[*start..*end]),
            _ => "the end of the input".to_owned(),
        };
        self.error(format!("expected {expected}, found {found}"))
    }

    /// Counts an operator or stage against `MAX_OPERATORS`.
    fn count_operator(&mut self) -> ParseResult<()> {
        self.operators += 1;
        if self.operators > MAX_OPERATORS {
            Err(self.error(format!("query has more than {MAX_OPERATORS} operators")))
        } else {
            Ok(())
        }
    }

    /// Runs `parse` one nesting level deeper, enforcing `MAX_NESTING`.
    fn nested<T>(&mut self, parse: impl FnOnce(&mut Self) -> ParseResult<T>) -> ParseResult<T> {
        self.nesting += 1;
        if self.nesting > MAX_NESTING {
            return Err(self.error(format!("query has more than {MAX_NESTING} levels of nesting")));
        }
        let result = parse(self)?;
        self.nesting -= 1;
        Ok(result)
    }

    /// Parses a spanset pipeline or a metrics expression.
    fn parse_body(&mut self) -> ParseResult<Body> {
        let mut stages = Vec::new();
        match self.peek() {
            TokenKind::Name("coalesce") => {
                return Err(self.error("coalesce() cannot be the first stage of a pipeline"));
            }
            TokenKind::Name(name) if self.is_stage(name) => stages.push(self.parse_stage()?),
            _ => match self.parse_binary(0)? {
                ParsedOperand::Spans(spans) => stages.push(Stage::Spans(spans)),
                ParsedOperand::Series(series) => return self.parse_second_stages(series).map(Body::Series),
            },
        }
        while self.eat("|") {
            self.count_operator()?;
            if let Some(series) = self.parse_metric(&mut stages)? {
                return self.parse_second_stages(series).map(Body::Series);
            }
            stages.push(self.parse_stage()?);
        }
        Ok(Body::Spans(stages))
    }

    /// Parses spansets or series joined by operators with a precedence of at least `min_precedence`.
    fn parse_binary(&mut self, min_precedence: u8) -> ParseResult<ParsedOperand> {
        let mut left = self.parse_operand()?;
        loop {
            left = match left {
                ParsedOperand::Spans(spans) => {
                    let Some((op, precedence)) =
                        self.peek_spans_op().filter(|(_, precedence)| *precedence >= min_precedence)
                    else {
                        return Ok(ParsedOperand::Spans(spans));
                    };
                    self.count_operator()?;
                    self.bump();
                    match self.parse_binary(precedence + 1)? {
                        ParsedOperand::Spans(right) => {
                            ParsedOperand::Spans(Spans::Binary(op, Box::new(spans), Box::new(right)))
                        }
                        ParsedOperand::Series(_) => {
                            return Err(self.error(
                                "a spanset operator cannot have a metrics expression as its operand",
                            ));
                        }
                    }
                }
                ParsedOperand::Series(series) => match self.parse_series_operator(series, min_precedence)? {
                    (series, true) => ParsedOperand::Series(series),
                    (series, false) => return Ok(ParsedOperand::Series(series)),
                },
            };
        }
    }

    fn parse_operand(&mut self) -> ParseResult<ParsedOperand> {
        if self.eat("{") {
            return self.parse_filter().map(|filter| ParsedOperand::Spans(Spans::Filter(filter)));
        }
        if self.eat("(") {
            let body = self.nested(Self::parse_body)?;
            self.expect(")")?;
            return Ok(match body {
                Body::Series(series) => ParsedOperand::Series(series),
                Body::Spans(mut stages) => match (stages.pop(), stages.is_empty()) {
                    (Some(Stage::Spans(spans)), true) => ParsedOperand::Spans(spans),
                    (last, _) => {
                        stages.extend(last);
                        ParsedOperand::Spans(Spans::Pipeline(stages))
                    }
                },
            });
        }
        match self.eat_number() {
            Some(number) => Ok(ParsedOperand::Series(crate::ast::Series::Number(number))),
            None => Err(self.unexpected("`{`")),
        }
    }

    /// Returns the spanset operator at the current token and its precedence.
    fn peek_spans_op(&self) -> Option<(SpansOp, u8)> {
        let TokenKind::Symbol(symbol) = self.peek() else { return None };
        let (result_kind, relation) = match symbol.as_bytes() {
            b"&&" => return Some((SpansOp::And, 0)),
            b"||" => return Some((SpansOp::Or, 0)),
            [b'!', relation @ ..] => (StructuralResult::Not, relation),
            [b'&', relation @ ..] => (StructuralResult::Both, relation),
            relation => (StructuralResult::Right, relation),
        };
        let relation = match relation {
            b">" => Relation::Child,
            b">>" => Relation::Descendant,
            b"<" => Relation::Parent,
            b"<<" => Relation::Ancestor,
            b"~" => Relation::Sibling,
            _ => return None,
        };
        Some((SpansOp::Structure(relation, result_kind), 1))
    }

    /// Parses a span filter after its opening brace.
    fn parse_filter(&mut self) -> ParseResult<crate::ast::Expr> {
        if self.eat("}") {
            return Ok(crate::ast::Expr::Value(Value::Bool(true)));
        }
        let start = self.position;
        let filter = self.parse_expr()?;
        self.expect("}")?;
        check::check_filter(&filter).map_err(|message| self.error_at(start, message))?;
        Ok(filter)
    }

    /// Creates an error at the token with index `position`.
    fn error_at(&self, position: usize, message: String) -> ParseError {
        ParseError::at_offset(self.text, self.tokens.get(position).map_or(0, |token| token.start), message)
    }

    fn is_stage(&self, name: &str) -> bool {
        matches!(name, "by" | "select" | "coalesce") || aggregate_function(name).is_some()
    }

    fn parse_stage(&mut self) -> ParseResult<Stage> {
        let start = self.position;
        let name = match self.peek() {
            TokenKind::Name(name) if self.is_stage(name) => *name,
            TokenKind::Symbol("{" | "(") => {
                return match self.parse_binary(0)? {
                    ParsedOperand::Spans(spans) => Ok(Stage::Spans(spans)),
                    ParsedOperand::Series(_) => Err(self.error_at(
                        start,
                        "a metrics expression cannot be used as a pipeline stage".to_owned(),
                    )),
                };
            }
            _ => return Err(self.unexpected("a stage such as `select`, `by` or `count`")),
        };
        self.bump();
        self.expect("(")?;
        let stage = match aggregate_function(name) {
            None if name == "coalesce" => Stage::Coalesce,
            None if name == "select" => Stage::Select(self.parse_attribute_list()?),
            None => {
                let group = self.nested(Self::parse_expr)?;
                check::check_group(&group).map_err(|message| self.error_at(start, message))?;
                Stage::Group(group)
            }
            Some(function) => {
                let argument =
                    if function == Function::Count { None } else { Some(self.nested(Self::parse_expr)?) };
                self.expect(")")?;
                argument
                    .iter()
                    .try_for_each(check::check_aggregate)
                    .map_err(|message| self.error_at(start, message))?;
                let op = self.parse_comparison()?;
                let threshold = self.parse_literal()?;
                return Ok(Stage::Aggregate(Aggregate { function, of: argument, op, with: threshold }));
            }
        };
        self.expect(")")?;
        Ok(stage)
    }

    /// Parses a nonempty comma-separated list of attributes.
    fn parse_attribute_list(&mut self) -> ParseResult<Vec<Attribute>> {
        let mut attributes = vec![self.parse_attribute()?];
        while self.eat(",") {
            self.count_operator()?;
            attributes.push(self.parse_attribute()?);
        }
        Ok(attributes)
    }

    fn parse_attribute(&mut self) -> ParseResult<Attribute> {
        let attribute = match self.peek() {
            TokenKind::Attribute(attribute) => attribute.clone(),
            TokenKind::Name(name) => match Intrinsic::named(name) {
                Some(field) => Attribute::Intrinsic(field),
                None => return Err(self.unknown_name_error(name)),
            },
            _ => return Err(self.unexpected("an attribute such as `span.http.route`")),
        };
        self.bump();
        Ok(attribute)
    }

    /// Creates the error for a name that is neither a keyword nor an intrinsic.
    fn unknown_name_error(&self, name: &str) -> ParseError {
        self.error(format!(
            "unknown field {name}; write an attribute as .{name}, span.{name} or resource.{name}, or \
             put a string in quotes"
        ))
    }

    /// Parses a comparison operator other than a regex match.
    fn parse_comparison(&mut self) -> ParseResult<Op> {
        let op = match self.peek() {
            TokenKind::Symbol(symbol) => expr::binary_operator(symbol).map(|(op, _)| op),
            _ => None,
        };
        let op = op.filter(|op| op.is_comparison() && !matches!(op, Op::Regex | Op::NotRegex));
        let op = op.ok_or_else(|| self.unexpected("a comparison such as `>`"))?;
        self.bump();
        Ok(op)
    }

    /// Parses a number or duration with an optional minus sign.
    fn parse_literal(&mut self) -> ParseResult<Value<'static>> {
        let is_negative = self.eat("-");
        let value = match self.peek() {
            TokenKind::Value(Value::Int(number)) => Value::Int(if is_negative { -number } else { *number }),
            TokenKind::Value(Value::Float(number)) => {
                Value::Float(if is_negative { -number } else { *number })
            }
            TokenKind::Value(Value::Duration(nanos)) => {
                Value::Duration(if is_negative { -nanos } else { *nanos })
            }
            _ => return Err(self.unexpected("a number or a duration")),
        };
        self.bump();
        Ok(value)
    }

    /// Parses the `(name=value, …)` list after `with`.
    fn parse_hints(&mut self) -> ParseResult<Vec<(String, Value<'static>)>> {
        self.expect("(")?;
        let mut hints = Vec::new();
        loop {
            let TokenKind::Name(name) = self.peek() else {
                return Err(self.unexpected("the name of a hint"));
            };
            let name = (*name).to_owned();
            self.bump();
            self.expect("=")?;
            let value = match self.peek() {
                TokenKind::Value(value) => value.clone(),
                TokenKind::Name("true") => Value::Bool(true),
                TokenKind::Name("false") => Value::Bool(false),
                _ => return Err(self.unexpected("a value")),
            };
            self.bump();
            self.count_operator()?;
            hints.push((name, value));
            if self.eat(")") {
                return Ok(hints);
            }
            self.expect(",")?;
        }
    }
}

fn aggregate_function(name: &str) -> Option<Function> {
    Some(match name {
        "count" => Function::Count,
        "avg" => Function::Avg,
        "min" => Function::Min,
        "max" => Function::Max,
        "sum" => Function::Sum,
        _ => return None,
    })
}
