//! Parses the modifiers of binary operators (`bool`, `on`, `group_left`, `fill`) and of selectors (`offset`,
//! `@`, `anchored`).

use tricord_model::text::quote;

use super::expr::can_start_expression;
use super::{ParseResult, Parser, error};
use crate::ast::{
    AtModifier, BinaryOp, Cardinality, Duration, Expr, ExprKind, Pos, RangeMode, VectorMatching,
};
use crate::lexer::{Keyword, TokenKind};

fn is_fill(kind: TokenKind) -> bool {
    matches!(kind, TokenKind::Keyword(Keyword::Fill | Keyword::FillLeft | Keyword::FillRight))
}

impl Parser<'_> {
    /// Parses the modifiers of a binary operator. Returns whether `bool` is present, and the vector matching.
    pub(super) fn parse_binary_modifiers(&mut self) -> ParseResult<(bool, VectorMatching)> {
        let mut matching = VectorMatching {
            card: Cardinality::OneToOne,
            on: false,
            labels: Vec::new(),
            include: Vec::new(),
            fill_left: None,
            fill_right: None,
        };
        let return_bool = self.eat(TokenKind::Keyword(Keyword::Bool)).is_some();
        if let TokenKind::Keyword(keyword @ (Keyword::On | Keyword::Ignoring)) = self.peek() {
            self.bump();
            matching.on = keyword == Keyword::On;
            matching.labels = self.parse_grouping_labels()?;
            if let TokenKind::Keyword(group @ (Keyword::GroupLeft | Keyword::GroupRight)) = self.peek() {
                self.bump();
                matching.card =
                    if group == Keyword::GroupLeft { Cardinality::ManyToOne } else { Cardinality::OneToMany };
                // A token that starts neither a label list nor the right operand is reported as an invalid
                // label list.
                let operand_follows = can_start_expression(self.peek()) || is_fill(self.peek());
                if self.peek() == TokenKind::LeftParen || !operand_follows {
                    matching.include = self.parse_grouping_labels()?;
                }
            }
        }
        match self.peek() {
            TokenKind::Keyword(Keyword::Fill) => {
                let value = self.parse_fill_value()?;
                (matching.fill_left, matching.fill_right) = (Some(value), Some(value));
            }
            TokenKind::Keyword(Keyword::FillLeft) => {
                matching.fill_left = Some(self.parse_fill_value()?);
                if self.peek() == TokenKind::Keyword(Keyword::FillRight) {
                    matching.fill_right = Some(self.parse_fill_value()?);
                }
            }
            TokenKind::Keyword(Keyword::FillRight) => {
                matching.fill_right = Some(self.parse_fill_value()?);
                if self.peek() == TokenKind::Keyword(Keyword::FillLeft) {
                    matching.fill_left = Some(self.parse_fill_value()?);
                }
            }
            _ => {}
        }
        Ok((return_bool, matching))
    }

    fn parse_fill_value(&mut self) -> ParseResult<f64> {
        self.bump();
        self.expect(TokenKind::LeftParen)?;
        let minus = self.eat_sign();
        if !matches!(self.peek(), TokenKind::Number | TokenKind::Duration) {
            return Err(self.unexpected_in_context());
        }
        let (number, _) = self.parse_number_literal()?;
        self.expect(TokenKind::RightParen)?;
        Ok(if minus == Some(true) { -number.value } else { number.value })
    }

    /// Consumes an optional sign. Returns `Some(true)` for a minus and `Some(false)` for a plus.
    pub(super) fn eat_sign(&mut self) -> Option<bool> {
        let minus = match self.peek() {
            TokenKind::Op(BinaryOp::Sub) => true,
            TokenKind::Op(BinaryOp::Add) => false,
            _ => return None,
        };
        self.bump();
        Some(minus)
    }

    /// Parses a parenthesized list of label names.
    pub(super) fn parse_grouping_labels(&mut self) -> ParseResult<Vec<String>> {
        if self.eat(TokenKind::LeftParen).is_none() {
            return Err(self.unexpected_token("grouping opts", "\"(\""));
        }
        let mut labels = Vec::new();
        loop {
            if self.eat(TokenKind::RightParen).is_some() {
                return Ok(labels);
            }
            labels.push(self.parse_grouping_label()?);
            if self.eat(TokenKind::Comma).is_none() && self.peek() != TokenKind::RightParen {
                return Err(self.unexpected_token("grouping opts", "\",\" or \")\""));
            }
        }
    }

    fn parse_grouping_label(&mut self) -> ParseResult<String> {
        let kind = self.peek();
        if kind == TokenKind::String {
            let token = self.bump();
            let label = self.unquote(token);
            if label.is_empty() {
                return Err(
                    self.error(token.pos, format!("invalid label name for grouping: {}", quote(&label)))
                );
            }
            return Ok(label);
        }
        if !error::is_label_name(kind) {
            return Err(self.unexpected_token("grouping opts", "label"));
        }
        let token = self.bump();
        Ok(self.text(token.pos).to_owned())
    }

    pub(super) fn parse_offset(&mut self, expr: &mut Expr) -> ParseResult<()> {
        self.bump();
        let offset = self
            .with_context(("offset", "number, duration, step(), or range()"), Self::parse_offset_duration)?;
        let expr_pos = expr.pos;
        let target = match &mut expr.kind {
            ExprKind::VectorSelector(selector) => &mut selector.offset,
            ExprKind::MatrixSelector(matrix) => &mut matrix.selector.offset,
            ExprKind::Subquery(subquery) => &mut subquery.offset,
            _ => {
                let message = "offset modifier must be preceded by an instant vector selector or range vector \
                               selector or a subquery";
                return Err(self.error(expr_pos, message));
            }
        };
        if *target != Duration::Constant(0) {
            return Err(self.error(expr_pos, "offset may not be set multiple times"));
        }
        *target = offset;
        expr.pos.end = self.last_closing_end;
        Ok(())
    }

    pub(super) fn parse_extended_range(&mut self, expr: &mut Expr, anchored: bool) -> ParseResult<()> {
        self.bump();
        let keyword = if anchored { "anchored" } else { "smoothed" };
        if !self.options.extended_range_modifiers {
            return Err(self.error(expr.pos, format!("{keyword} modifier is experimental and not enabled")));
        }
        let selector = match &mut expr.kind {
            ExprKind::VectorSelector(selector) => selector,
            ExprKind::MatrixSelector(matrix) => &mut matrix.selector,
            ExprKind::Subquery(_) => {
                return Err(
                    self.error(expr.pos, format!("{keyword} modifier is not supported for subqueries"))
                );
            }
            _ => return Err(self.error(expr.pos, format!("{keyword} modifier not implemented"))),
        };
        let mode = if anchored { RangeMode::Anchored } else { RangeMode::Smoothed };
        if selector.mode != RangeMode::Default && selector.mode != mode {
            return Err(self.error(expr.pos, "anchored and smoothed modifiers cannot be used together"));
        }
        selector.mode = mode;
        Ok(())
    }

    pub(super) fn parse_at_modifier(&mut self, expr: &mut Expr) -> ParseResult<()> {
        self.bump();
        let modifier = self.with_context(("@", "timestamp"), |p| p.parse_at_time(expr.pos))?;
        let expr_pos = expr.pos;
        let target = match &mut expr.kind {
            ExprKind::VectorSelector(selector) => &mut selector.at,
            ExprKind::MatrixSelector(matrix) => &mut matrix.selector.at,
            ExprKind::Subquery(subquery) => &mut subquery.at,
            _ => {
                let message = "@ modifier must be preceded by an instant vector selector or range vector selector or a subquery";
                return Err(self.error(expr_pos, message));
            }
        };
        if target.is_some() {
            return Err(self.error(expr_pos, "@ <timestamp> may not be set multiple times"));
        }
        *target = Some(modifier);
        expr.pos.end = self.last_closing_end;
        Ok(())
    }

    fn parse_at_time(&mut self, expr_pos: Pos) -> ParseResult<AtModifier> {
        let kind = self.peek();
        if matches!(kind, TokenKind::Start | TokenKind::End) {
            self.bump();
            self.expect(TokenKind::LeftParen)?;
            self.expect(TokenKind::RightParen)?;
            return Ok(if kind == TokenKind::Start { AtModifier::Start } else { AtModifier::End });
        }
        let minus = self.eat_sign() == Some(true);
        if !matches!(self.peek(), TokenKind::Number | TokenKind::Duration) {
            return Err(self.unexpected_in_context());
        }
        let text = self.text(self.token().pos);
        let (number, _) = self.parse_number_literal()?;
        let seconds = if minus { -number.value } else { number.value };
        let ms = (seconds * 1000.0).round();
        // A float cannot represent every millisecond above 2^53, so parse plain decimals as integers.
        let exact = if number.duration { None } else { parse_decimal_ms(text, minus) };
        if !ms.is_finite() || (exact.is_none() && (ms >= i64::MAX as f64 || ms <= i64::MIN as f64)) {
            let formatted = match seconds {
                _ if seconds.is_nan() => "NaN".to_owned(),
                _ if seconds.is_infinite() => format!("{}Inf", if seconds > 0.0 { '+' } else { '-' }),
                _ => format!("{seconds:.6}"),
            };
            return Err(self.error(expr_pos, format!("timestamp out of bounds for @ modifier: {formatted}")));
        }
        Ok(AtModifier::Time(exact.unwrap_or(ms as i64)))
    }
}

/// Parses seconds with up to three fractional digits, such as `12.345`, into exact milliseconds. Returns
/// `None` for any other syntax and on overflow.
fn parse_decimal_ms(text: &str, minus: bool) -> Option<i64> {
    let (integer, fraction) = text.split_once('.').unwrap_or((text, ""));
    let is_digits = |part: &str| part.bytes().all(|b| b.is_ascii_digit());
    // An integer with a leading zero is octal.
    let octal = integer.len() > 1 && integer.starts_with('0') && fraction.is_empty();
    if integer.is_empty()
        || integer.len() > 20
        || fraction.len() > 3
        || octal
        || !is_digits(integer)
        || !is_digits(fraction)
    {
        return None;
    }
    let fraction_ms: i128 = format!("{fraction:0<3}").parse().ok()?;
    let ms = integer.parse::<i128>().ok()? * 1000 + fraction_ms;
    i64::try_from(if minus { -ms } else { ms }).ok()
}
