//! Parses the durations in ranges, subquery steps and offsets, including duration arithmetic.

use super::{ParseResult, Parser, join_positions};
use crate::ast::{BinaryOp, Duration, DurationExpr, NumberLiteral, Pos, UnaryOp};
use crate::lexer::TokenKind;

/// The longest duration that fits into the signed 64-bit nanoseconds that Prometheus uses.
const MAX_SECONDS: f64 = 9_223_372_036.854_775;

/// A duration expression and its position in the query.
type PositionedDuration = (DurationExpr, Pos);

impl Parser<'_> {
    /// Parses the duration of a range or a subquery step.
    pub(super) fn parse_positive_duration(&mut self) -> ParseResult<Duration> {
        self.duration_operator_count = 0;
        let (expr, pos) = self.parse_duration_binary(1)?;
        if let DurationExpr::Number(number) = expr
            && number.value.partial_cmp(&0.0) != Some(std::cmp::Ordering::Greater)
        {
            return Err(self.error(pos, "duration must be greater than 0"));
        }
        Ok(to_duration(expr))
    }

    /// Parses the duration after `offset`. Without parentheses, it ends after the first number:
    /// `a offset 1m + 2` adds 2 to the selector's values.
    pub(super) fn parse_offset_duration(&mut self) -> ParseResult<Duration> {
        self.duration_operator_count = 0;
        let sign = self.token().pos;
        if let Some(minus) = self.eat_sign() {
            let (operand, pos) = self.parse_duration_primary()?;
            // Keep a plus sign before parentheses, because it marks the end of the duration (see below).
            if !minus && matches!(operand, DurationExpr::Paren(_)) {
                return Ok(to_duration(DurationExpr::Unary(UnaryOp::Plus, Box::new(operand))));
            }
            return Ok(to_duration(self.apply_sign(minus, operand, join_positions(sign, pos))?.0));
        }
        let in_parens = self.peek() == TokenKind::LeftParen;
        let (expr, pos) = self.parse_duration_primary()?;
        if in_parens && matches!(self.peek(), TokenKind::Op(op) if op.is_duration_operator()) {
            // As in the Prometheus grammar, duration arithmetic continues after a closing parenthesis. If the
            // right operand is not a duration, Prometheus rejects the query. This parser backtracks instead
            // and leaves the operator to the enclosing expression. It adds a unary plus so that the printed
            // duration ends at the same point.
            let (saved_index, saved_closing_end) = (self.token_index, self.last_closing_end);
            match self.parse_duration_operators((expr.clone(), pos), 1) {
                Ok((extended, _)) => return Ok(to_duration(extended)),
                Err(_) => {
                    (self.token_index, self.last_closing_end) = (saved_index, saved_closing_end);
                    return Ok(Duration::Expr(Box::new(DurationExpr::Unary(UnaryOp::Plus, Box::new(expr)))));
                }
            }
        }
        Ok(to_duration(expr))
    }

    fn parse_duration_binary(&mut self, min_precedence: u8) -> ParseResult<PositionedDuration> {
        self.nested(|p| {
            let lhs = p.parse_duration_unary()?;
            p.parse_duration_operators(lhs, min_precedence)
        })
    }

    /// Parses the binary operators that follow `lhs`. Their number is limited, because each one deepens the
    /// tree without any recursion in the parser.
    fn parse_duration_operators(
        &mut self,
        mut lhs: PositionedDuration,
        min_precedence: u8,
    ) -> ParseResult<PositionedDuration> {
        while let TokenKind::Op(op) = self.peek() {
            let Some(op_precedence) = precedence(op).filter(|op_precedence| *op_precedence >= min_precedence)
            else {
                break;
            };
            let operator = self.bump();
            let rhs = self.parse_duration_binary(if op == BinaryOp::Pow {
                op_precedence
            } else {
                op_precedence + 1
            })?;
            self.require_duration_expressions(lhs.1)?;
            if let DurationExpr::Number(number) = rhs.0
                && number.value == 0.0
                && matches!(op, BinaryOp::Div | BinaryOp::Mod)
            {
                let operation = if op == BinaryOp::Div { "division" } else { "modulo" };
                return Err(self.error(operator.pos, format!("{operation} by zero")));
            }
            let pos = join_positions(lhs.1, rhs.1);
            self.duration_operator_count += 1;
            if self.duration_operator_count > super::MAX_NESTING {
                return Err(self.error(pos, "duration expression has too many operators"));
            }
            lhs = (DurationExpr::Binary(op, Box::new(lhs.0), Box::new(rhs.0)), pos);
        }
        Ok(lhs)
    }

    fn parse_duration_unary(&mut self) -> ParseResult<PositionedDuration> {
        let start = self.token().pos;
        match self.eat_sign() {
            Some(minus) => {
                let (operand, pos) = self.parse_duration_binary(3)?;
                self.apply_sign(minus, operand, join_positions(start, pos))
            }
            None => self.parse_duration_primary(),
        }
    }

    fn apply_sign(
        &mut self,
        minus: bool,
        operand: DurationExpr,
        pos: Pos,
    ) -> ParseResult<PositionedDuration> {
        Ok(match operand {
            _ if !minus => (operand, pos),
            DurationExpr::Number(number) => {
                (DurationExpr::Number(NumberLiteral { value: -number.value, ..number }), pos)
            }
            other => (DurationExpr::Unary(UnaryOp::Minus, Box::new(other)), pos),
        })
    }

    fn parse_duration_primary(&mut self) -> ParseResult<PositionedDuration> {
        let token = self.token();
        match token.kind {
            TokenKind::Number | TokenKind::Duration => {
                let (number, pos) = self.parse_number_literal()?;
                if number.value.is_nan() || number.value.abs() > MAX_SECONDS {
                    return Err(self.error(pos, "duration out of range"));
                }
                Ok((DurationExpr::Number(number), pos))
            }
            TokenKind::Step | TokenKind::Range => {
                self.bump();
                self.expect(TokenKind::LeftParen)?;
                let close = self.expect(TokenKind::RightParen)?;
                let pos = join_positions(token.pos, close.pos);
                self.require_duration_expressions(pos)?;
                Ok((
                    if token.kind == TokenKind::Step { DurationExpr::Step } else { DurationExpr::Range },
                    pos,
                ))
            }
            TokenKind::LeftParen => {
                self.bump();
                let (inner, inner_pos) = self.parse_duration_binary(1)?;
                let close = self.expect(TokenKind::RightParen)?;
                self.require_duration_expressions(inner_pos)?;
                Ok((DurationExpr::Paren(Box::new(inner)), join_positions(token.pos, close.pos)))
            }
            TokenKind::Identifier => self.parse_min_or_max(),
            _ => Err(self.unexpected_in_context()),
        }
    }

    fn parse_min_or_max(&mut self) -> ParseResult<PositionedDuration> {
        let token = self.token();
        let text = self.text(token.pos);
        let is_max = text.eq_ignore_ascii_case("max_of");
        if !is_max && !text.eq_ignore_ascii_case("min_of") {
            return Err(self.unexpected_in_context());
        }
        self.bump();
        self.expect(TokenKind::LeftParen)?;
        let (a, _) = self.parse_duration_binary(1)?;
        self.expect(TokenKind::Comma)?;
        let (b, _) = self.parse_duration_binary(1)?;
        let close = self.expect(TokenKind::RightParen)?;
        let pos = join_positions(token.pos, close.pos);
        self.require_duration_expressions(pos)?;
        let (a, b) = (Box::new(a), Box::new(b));
        Ok((if is_max { DurationExpr::MaxOf(a, b) } else { DurationExpr::MinOf(a, b) }, pos))
    }

    fn require_duration_expressions(&self, pos: Pos) -> ParseResult<()> {
        if self.options.duration_expressions {
            Ok(())
        } else {
            Err(self.error(pos, "experimental duration expression is not enabled"))
        }
    }
}

fn precedence(op: BinaryOp) -> Option<u8> {
    match op {
        BinaryOp::Add | BinaryOp::Sub => Some(1),
        BinaryOp::Mul | BinaryOp::Div | BinaryOp::Mod => Some(2),
        BinaryOp::Pow => Some(3),
        _ => None,
    }
}

/// Converts a plain number to a constant in milliseconds, and keeps any other expression. Fractions of a
/// millisecond are truncated as in Prometheus, but a nonzero duration never becomes zero.
fn to_duration(expr: DurationExpr) -> Duration {
    match expr {
        DurationExpr::Number(number) => {
            let nearest = (number.value * 1000.0).round();
            // A duration that is a whole number of milliseconds must not lose a millisecond to floating-point
            // error.
            let is_exact_ms = nearest / 1000.0 == number.value;
            let ms = if is_exact_ms { nearest } else { (number.value * 1000.0).trunc() } as i64;
            Duration::Constant(if ms == 0 && number.value != 0.0 { number.value.signum() as i64 } else { ms })
        }
        other => Duration::Expr(Box::new(other)),
    }
}
