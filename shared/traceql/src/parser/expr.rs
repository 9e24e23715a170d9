//! Parses the expressions inside span filters.

use super::lexer::TokenKind;
use super::{ParseResult, QueryParser};
use crate::ast::{Attribute, Expr, Intrinsic, Op, Scope};
use crate::value::{Kind, Status, Value};

/// Operator precedences, from lowest to highest. `&&` and `||` have the same precedence, and `!` binds less
/// tightly than `*`.
const LOGICAL_PRECEDENCE: u8 = 0;
const COMPARISON_PRECEDENCE: u8 = 1;
const ADDITIVE_PRECEDENCE: u8 = 2;
const MULTIPLICATIVE_PRECEDENCE: u8 = 3;
const POWER_PRECEDENCE: u8 = 4;

/// Returns the binary operator for a symbol, with its precedence.
pub(super) fn binary_operator(symbol: &str) -> Option<(Op, u8)> {
    let op = Op::from_name(symbol)?;
    let precedence = match op {
        Op::And | Op::Or => LOGICAL_PRECEDENCE,
        Op::Add | Op::Subtract => ADDITIVE_PRECEDENCE,
        Op::Multiply | Op::Divide | Op::Modulo => MULTIPLICATIVE_PRECEDENCE,
        Op::Power => POWER_PRECEDENCE,
        _ => COMPARISON_PRECEDENCE,
    };
    Some((op, precedence))
}

impl QueryParser<'_> {
    pub(super) fn parse_expr(&mut self) -> ParseResult<Expr> {
        self.parse_binary_expr(LOGICAL_PRECEDENCE)
    }

    /// Parses operators with a precedence of at least `min_precedence`, using precedence climbing.
    fn parse_binary_expr(&mut self, min_precedence: u8) -> ParseResult<Expr> {
        let mut left = self.parse_unary()?;
        loop {
            let TokenKind::Symbol(symbol) = self.peek() else { return Ok(left) };
            let Some((op, precedence)) =
                binary_operator(symbol).filter(|(_, precedence)| *precedence >= min_precedence)
            else {
                return Ok(left);
            };
            self.count_operator()?;
            let operator_position = self.position;
            self.bump();
            // Only `^` is right-associative.
            let right = self.parse_binary_expr(if op == Op::Power { precedence } else { precedence + 1 })?;
            left =
                build_binary(op, left, right).map_err(|message| self.error_at(operator_position, message))?;
        }
    }

    fn parse_unary(&mut self) -> ParseResult<Expr> {
        if self.eat("!") {
            return self
                .nested(|parser| parser.parse_binary_expr(MULTIPLICATIVE_PRECEDENCE))
                .map(|expr| Expr::Not(Box::new(expr)));
        }
        if self.eat("-") {
            return Ok(match self.nested(|parser| parser.parse_binary_expr(MULTIPLICATIVE_PRECEDENCE))? {
                Expr::Value(Value::Int(number)) => Expr::Value(Value::Int(number.wrapping_neg())),
                Expr::Value(Value::Float(number)) => Expr::Value(Value::Float(-number)),
                Expr::Value(Value::Duration(nanos)) => Expr::Value(Value::Duration(nanos.wrapping_neg())),
                expr => Expr::Minus(Box::new(expr)),
            });
        }
        self.parse_primary()
    }

    fn parse_primary(&mut self) -> ParseResult<Expr> {
        if self.eat("(") {
            let expr = self.nested(Self::parse_expr)?;
            self.expect(")")?;
            return Ok(expr);
        }
        if self.eat_name("some") {
            return self.parse_some();
        }
        let expr = match self.peek() {
            TokenKind::Value(value) => Expr::Value(value.clone()),
            TokenKind::Attribute(attribute) => Expr::Attribute(attribute.clone()),
            TokenKind::Name(name) => match keyword_expr(name) {
                Some(expr) => expr,
                None => return Err(self.unknown_name_error(name)),
            },
            _ => return Err(self.unexpected("a field or a value")),
        };
        self.bump();
        Ok(expr)
    }
}

impl QueryParser<'_> {
    /// Parses the arguments of `some(event, …)` or `some(link, …)`.
    fn parse_some(&mut self) -> ParseResult<Expr> {
        self.expect("(")?;
        let scope = match self.peek() {
            TokenKind::Name("event") => Scope::Event,
            TokenKind::Name("link") => Scope::Link,
            _ => return Err(self.unexpected("`event` or `link`")),
        };
        self.bump();
        self.expect(",")?;
        let expr = self.nested(Self::parse_expr)?;
        self.expect(")")?;
        Ok(Expr::OfOne(scope, Box::new(expr)))
    }
}

/// Returns the literal or intrinsic that a keyword denotes.
fn keyword_expr(name: &str) -> Option<Expr> {
    let value = match name {
        "true" => Value::Bool(true),
        "false" => Value::Bool(false),
        "nil" => Value::Nil,
        "minInt" => Value::Int(i64::MIN),
        "maxInt" => Value::Int(i64::MAX),
        _ => match (Status::from_name(name), Kind::from_name(name)) {
            (Some(status), _) => Value::Status(status),
            (_, Some(kind)) => Value::Kind(kind),
            _ => return Intrinsic::named(name).map(|field| Expr::Attribute(Attribute::Intrinsic(field))),
        },
    };
    Some(Expr::Value(value))
}

/// Builds a binary expression. A comparison with `nil` becomes an existence check.
fn build_binary(op: Op, left: Expr, right: Expr) -> Result<Expr, String> {
    let is_nil = |expr: &Expr| matches!(expr, Expr::Value(Value::Nil));
    if !is_nil(&left) && !is_nil(&right) {
        return Ok(Expr::Binary(op, Box::new(left), Box::new(right)));
    }
    let exists = match op {
        Op::Equal => false,
        Op::NotEqual => true,
        _ => return Err(format!("nil can only be compared with `=` or `!=`, not `{op}`")),
    };
    Ok(Expr::Exists(Box::new(if is_nil(&right) { left } else { right }), exists))
}
