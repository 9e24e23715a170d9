//! Parses the expressions inside span filters.

use super::lexer::Word;
use super::{Parsed, Parser};
use crate::ast::{Attribute, Expr, Intrinsic, Op, Scope};
use crate::value::{Kind, Status, Value};

/// Operator precedences, from lowest to highest. `&&` and `||` have the same precedence, and `!` binds less
/// tightly than `*`.
const LOGIC: u8 = 0;
const COMPARISON: u8 = 1;
const SUM: u8 = 2;
const PRODUCT: u8 = 3;
const POWER: u8 = 4;

/// Returns the binary operator for a symbol, with its precedence.
pub(super) fn operator(sign: &str) -> Option<(Op, u8)> {
    Some(match sign {
        "&&" => (Op::And, LOGIC),
        "||" => (Op::Or, LOGIC),
        "=" => (Op::Equal, COMPARISON),
        "!=" => (Op::NotEqual, COMPARISON),
        "<" => (Op::Less, COMPARISON),
        "<=" => (Op::LessOrEqual, COMPARISON),
        ">" => (Op::Greater, COMPARISON),
        ">=" => (Op::GreaterOrEqual, COMPARISON),
        "=~" => (Op::Regex, COMPARISON),
        "!~" => (Op::NotRegex, COMPARISON),
        "+" => (Op::Add, SUM),
        "-" => (Op::Subtract, SUM),
        "*" => (Op::Multiply, PRODUCT),
        "/" => (Op::Divide, PRODUCT),
        "%" => (Op::Modulo, PRODUCT),
        "^" => (Op::Power, POWER),
        _ => return None,
    })
}

impl Parser<'_> {
    pub(super) fn expr(&mut self) -> Parsed<Expr> {
        self.climb(LOGIC)
    }

    /// Parses operators with a precedence of at least `min_precedence`, using precedence climbing.
    fn climb(&mut self, least: u8) -> Parsed<Expr> {
        let mut left = self.unary()?;
        loop {
            let Word::Sign(sign) = self.word() else { return Ok(left) };
            let Some((op, power)) = operator(sign).filter(|(_, power)| *power >= least) else {
                return Ok(left);
            };
            self.count()?;
            let sign = self.at;
            self.bump();
            // Only `^` is right-associative.
            let right = self.climb(if op == Op::Power { power } else { power + 1 })?;
            left = binary(op, left, right).map_err(|message| self.wrong_from(sign, message))?;
        }
    }

    fn unary(&mut self) -> Parsed<Expr> {
        if self.takes("!") {
            return self.nested(|parser| parser.climb(PRODUCT)).map(|expr| Expr::Not(Box::new(expr)));
        }
        if self.takes("-") {
            return Ok(match self.nested(|parser| parser.climb(PRODUCT))? {
                Expr::Value(Value::Int(number)) => Expr::Value(Value::Int(number.wrapping_neg())),
                Expr::Value(Value::Float(number)) => Expr::Value(Value::Float(-number)),
                Expr::Value(Value::Duration(nanos)) => Expr::Value(Value::Duration(nanos.wrapping_neg())),
                expr => Expr::Minus(Box::new(expr)),
            });
        }
        self.primary()
    }

    fn primary(&mut self) -> Parsed<Expr> {
        if self.takes("(") {
            let expr = self.nested(Self::expr)?;
            self.expect(")")?;
            return Ok(expr);
        }
        if self.takes_name("some") {
            return self.of_one();
        }
        let expr = match self.word() {
            Word::Value(value) => Expr::Value(value.clone()),
            Word::Attribute(attribute) => Expr::Attribute(attribute.clone()),
            Word::Name(name) => match named(name) {
                Some(expr) => expr,
                None => return Err(self.unknown(name)),
            },
            _ => return Err(self.unexpected("a field or a value")),
        };
        self.bump();
        Ok(expr)
    }
}

impl Parser<'_> {
    /// Parses the arguments of `some(event, …)` or `some(link, …)`.
    fn of_one(&mut self) -> Parsed<Expr> {
        self.expect("(")?;
        let scope = match self.word() {
            Word::Name("event") => Scope::Event,
            Word::Name("link") => Scope::Link,
            _ => return Err(self.unexpected("`event` or `link`")),
        };
        self.bump();
        self.expect(",")?;
        let expr = self.nested(Self::expr)?;
        self.expect(")")?;
        Ok(Expr::OfOne(scope, Box::new(expr)))
    }
}

/// Returns the literal or intrinsic that a keyword denotes.
fn named(name: &str) -> Option<Expr> {
    let value = match name {
        "true" => Value::Bool(true),
        "false" => Value::Bool(false),
        "nil" => Value::Nil,
        "minInt" => Value::Int(i64::MIN),
        "maxInt" => Value::Int(i64::MAX),
        _ => match (Status::named(name), Kind::named(name)) {
            (Some(status), _) => Value::Status(status),
            (_, Some(kind)) => Value::Kind(kind),
            _ => return Intrinsic::named(name).map(|field| Expr::Attribute(Attribute::Intrinsic(field))),
        },
    };
    Some(Expr::Value(value))
}

/// Builds a binary expression. A comparison with `nil` becomes an existence check.
fn binary(op: Op, left: Expr, right: Expr) -> Result<Expr, String> {
    let is_nil = |expr: &Expr| matches!(expr, Expr::Value(Value::Nil));
    if !is_nil(&left) && !is_nil(&right) {
        return Ok(Expr::Binary(op, Box::new(left), Box::new(right)));
    }
    let exists = match op {
        Op::Equal => false,
        Op::NotEqual => true,
        _ => return Err(format!("nil compares by `=` and `!=` only, not by `{op}`")),
    };
    Ok(Expr::Exists(Box::new(if is_nil(&right) { left } else { right }), exists))
}
