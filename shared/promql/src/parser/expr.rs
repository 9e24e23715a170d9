//! Parses expressions: binary and unary operators, calls, aggregations, ranges and subqueries.

use super::{ParseResult, Parser, error, join_positions};
use crate::ast::{
    Aggregate, AggregateOp, Binary, BinaryOp, Call, Expr, ExprKind, Grouping, MatrixSelector, Pos, Subquery,
    UnaryOp,
};
use crate::functions::Function;
use crate::lexer::{Keyword, Token, TokenKind};

/// Minimum precedence within the operand of a unary operator: `-a ^ b` is `-(a ^ b)`, and `-a * b` is
/// `(-a) * b`.
const UNARY_OPERAND_PRECEDENCE: u8 = 6;

impl Parser<'_> {
    pub(super) fn parse_expr(&mut self) -> ParseResult<Expr> {
        self.parse_binary(1)
    }

    /// Parses an expression whose binary operators have at least `min_precedence`.
    fn parse_binary(&mut self, min_precedence: u8) -> ParseResult<Expr> {
        self.nested(|p| {
            let mut lhs = p.parse_unary()?;
            while let TokenKind::Op(op) = p.peek() {
                let precedence = op.precedence();
                if precedence < min_precedence {
                    break;
                }
                lhs = p.parse_operator_and_rhs(lhs, op)?;
            }
            Ok(lhs)
        })
    }

    fn parse_operator_and_rhs(&mut self, lhs: Expr, op: BinaryOp) -> ParseResult<Expr> {
        let left_height = self.height;
        self.bump();
        let (return_bool, matching) = self.parse_binary_modifiers()?;
        // `^` is the only right-associative operator.
        let rhs =
            self.parse_binary(if op == BinaryOp::Pow { op.precedence() } else { op.precedence() + 1 })?;
        let pos = join_positions(lhs.pos, rhs.pos);
        self.record_height(left_height.max(self.height), pos)?;
        if !self.options.binop_fill && (matching.fill_left.is_some() || matching.fill_right.is_some()) {
            return Err(self.error(pos, "binop fill modifiers are experimental and not enabled"));
        }
        let kind = ExprKind::Binary(Box::new(Binary { op, lhs, rhs, return_bool, matching: Some(matching) }));
        Ok(Expr { pos, kind })
    }

    fn parse_unary(&mut self) -> ParseResult<Expr> {
        let op = match self.peek() {
            TokenKind::Op(BinaryOp::Add) => UnaryOp::Plus,
            TokenKind::Op(BinaryOp::Sub) => UnaryOp::Minus,
            _ => return self.parse_postfix(),
        };
        let sign = self.bump();
        let mut operand = self.parse_binary(UNARY_OPERAND_PRECEDENCE)?;
        let pos = join_positions(sign.pos, operand.pos);
        if let ExprKind::Number(number) = &mut operand.kind {
            if op == UnaryOp::Minus {
                number.value = -number.value;
            }
            operand.pos = pos;
            return Ok(operand);
        }
        self.record_height(self.height, pos)?;
        Ok(Expr { pos, kind: ExprKind::Unary(op, Box::new(operand)) })
    }

    fn parse_postfix(&mut self) -> ParseResult<Expr> {
        let mut expr = self.parse_primary()?;
        loop {
            match self.peek() {
                TokenKind::Keyword(Keyword::Offset) => self.parse_offset(&mut expr)?,
                TokenKind::Keyword(Keyword::Anchored) => self.parse_extended_range(&mut expr, true)?,
                TokenKind::Keyword(Keyword::Smoothed) => self.parse_extended_range(&mut expr, false)?,
                TokenKind::At => self.parse_at_modifier(&mut expr)?,
                TokenKind::LeftBracket => expr = self.parse_range_or_subquery(expr)?,
                _ => return Ok(expr),
            }
        }
    }

    fn parse_primary(&mut self) -> ParseResult<Expr> {
        self.height = 1;
        let second = self.peek_second();
        match self.peek() {
            TokenKind::Number | TokenKind::Duration => {
                let (number, pos) = self.parse_number_literal()?;
                Ok(Expr { pos, kind: ExprKind::Number(number) })
            }
            TokenKind::String => {
                let token = self.bump();
                Ok(Expr { pos: token.pos, kind: ExprKind::String(self.unquote(token)) })
            }
            TokenKind::LeftParen => self.parse_paren(),
            TokenKind::Aggregate(op)
                if matches!(
                    second,
                    TokenKind::LeftParen | TokenKind::Keyword(Keyword::By | Keyword::Without)
                ) =>
            {
                self.parse_aggregate(op)
            }
            TokenKind::Identifier
            | TokenKind::Start
            | TokenKind::End
            | TokenKind::Step
            | TokenKind::Range
                if second == TokenKind::LeftParen =>
            {
                self.parse_call()
            }
            TokenKind::LeftBrace => self.parse_vector_selector(),
            kind if error::is_metric_name(kind) => self.parse_vector_selector(),
            _ => Err(self.unexpected_in_context()),
        }
    }

    fn parse_paren(&mut self) -> ParseResult<Expr> {
        let open = self.bump();
        let inner = self.parse_expr()?;
        let close = self.expect(TokenKind::RightParen)?;
        let pos = join_positions(open.pos, close.pos);
        self.record_height(self.height, pos)?;
        Ok(Expr { pos, kind: ExprKind::Paren(Box::new(inner)) })
    }

    /// Parses a parenthesized argument list, and sets `self.height` to the height of the tallest argument.
    fn parse_arguments(&mut self) -> ParseResult<Vec<Expr>> {
        self.expect(TokenKind::LeftParen)?;
        let mut args = Vec::new();
        let mut height = 0;
        if self.eat(TokenKind::RightParen).is_none() {
            loop {
                args.push(self.parse_expr()?);
                height = height.max(self.height);
                if self.eat(TokenKind::RightParen).is_some() {
                    break;
                }
                let comma = self.expect(TokenKind::Comma)?;
                // A lexer error takes precedence over the trailing comma error.
                if self.peek() != TokenKind::Error && !can_start_expression(self.peek()) {
                    return Err(self.error(comma.pos, "trailing commas not allowed in function call args"));
                }
            }
        }
        self.height = height;
        Ok(args)
    }

    fn parse_call(&mut self) -> ParseResult<Expr> {
        let name = self.bump();
        let args = self.parse_arguments()?;
        let text = self.text(name.pos);
        let lower = text.to_ascii_lowercase();
        // Function names that are also lexer keywords are case-insensitive.
        let function_name = if name.kind == TokenKind::Identifier { text } else { lower.as_str() };
        let Some(func) = Function::from_name(function_name) else {
            return Err(self.error(name.pos, format!("unknown function with name {text:?}")));
        };
        if func.signature().experimental && !self.options.experimental_functions {
            return Err(self.error(name.pos, format!("function {text:?} is not enabled")));
        }
        if matches!(func, Function::LabelReplace | Function::LabelJoin)
            && let Some(name) = args.get(1)
            && let Some((pos, text)) = self.invalid_strings.iter().find(|(pos, _)| *pos == name.pos)
        {
            return Err(self.error(*pos, format!("invalid label name {text}")));
        }
        let pos = Pos { start: name.pos.start, end: self.last_closing_end };
        self.record_height(self.height, pos)?;
        Ok(Expr { pos, kind: ExprKind::Call(Call { func, args }) })
    }

    fn parse_aggregate(&mut self, op: AggregateOp) -> ParseResult<Expr> {
        let op_token = self.bump();
        let mut grouping = self.parse_grouping()?;
        let args = self.with_context(("aggregation", ""), Self::parse_arguments)?;
        if grouping.is_none() {
            // The next token determines whether a grouping follows, so a lexer error there takes precedence
            // over errors in the arguments.
            if self.peek() == TokenKind::Error {
                return Err(self.unexpected_in_context());
            }
            grouping = self.parse_grouping()?;
        }
        let pos = Pos { start: op_token.pos.start, end: self.last_closing_end };
        self.record_height(self.height, pos)?;
        let aggregate = self.build_aggregate(op, args, grouping.unwrap_or_default(), pos)?;
        Ok(Expr { pos, kind: ExprKind::Aggregate(Box::new(aggregate)) })
    }

    fn build_aggregate(
        &self,
        op: AggregateOp,
        mut args: Vec<Expr>,
        grouping: Grouping,
        pos: Pos,
    ) -> ParseResult<Aggregate> {
        if args.is_empty() {
            return Err(self.error(pos, "no arguments for aggregate expression provided"));
        }
        let experimental = matches!(op, AggregateOp::Limitk | AggregateOp::LimitRatio);
        if experimental && !self.options.experimental_functions {
            let message = format!(
                "{}() is experimental and must be enabled with --enable-feature=promql-experimental-functions",
                op.as_str()
            );
            return Err(self.error(pos, message));
        }
        let (expected, found) = (if op.takes_param() { 2 } else { 1 }, args.len());
        match (args.pop(), args.pop()) {
            (Some(expr), param) if found == expected => {
                let label_pos =
                    param.as_ref().filter(|_| op == AggregateOp::CountValues).map(|param| param.pos);
                let invalid = self.invalid_strings.iter().find(|(pos, _)| Some(*pos) == label_pos);
                if let Some((pos, text)) = invalid {
                    return Err(self
                        .error(*pos, format!("invalid label name {text}"))
                        .into_evaluation_error());
                }
                Ok(Aggregate { op, param, expr, grouping })
            }
            _ => {
                let message = format!(
                    "wrong number of arguments for aggregate expression provided, expected {expected}, got {found}"
                );
                Err(self.error(pos, message))
            }
        }
    }

    /// Parses an optional `by (…)` or `without (…)` clause.
    fn parse_grouping(&mut self) -> ParseResult<Option<Grouping>> {
        let without = match self.peek() {
            TokenKind::Keyword(Keyword::By) => false,
            TokenKind::Keyword(Keyword::Without) => true,
            _ => return Ok(None),
        };
        self.bump();
        Ok(Some(Grouping { without, labels: self.parse_grouping_labels()? }))
    }

    /// Parses the `[range]` or `[range:step]` that follows `expr`.
    fn parse_range_or_subquery(&mut self, expr: Expr) -> ParseResult<Expr> {
        let height = self.height;
        let open = self.bump();
        let range_context = ("subquery or range selector", "number, duration, step(), or range()");
        let range = self.with_context(range_context, Self::parse_positive_duration)?;
        if let Some(close) = self.eat(TokenKind::RightBracket) {
            return self.build_matrix_selector(expr, range, open, close);
        }
        if self.eat(TokenKind::Colon).is_none() {
            return Err(self.unexpected_token("subquery or range", "\":\" or \"]\""));
        }
        let mut step = None;
        if self.peek() != TokenKind::RightBracket {
            let step_context = ("subquery selector", "number, duration, step(), range(), or \"]\"");
            step = Some(self.with_context(step_context, Self::parse_positive_duration)?);
        }
        if self.peek() != TokenKind::RightBracket {
            return Err(self.unexpected_token("subquery selector", "\"]\""));
        }
        let close = self.bump();
        let pos = join_positions(expr.pos, close.pos);
        self.record_height(height, pos)?;
        let subquery = Subquery { expr, range, step, offset: Default::default(), at: None };
        Ok(Expr { pos, kind: ExprKind::Subquery(Box::new(subquery)) })
    }

    fn build_matrix_selector(
        &mut self,
        expr: Expr,
        range: crate::ast::Duration,
        open: Token,
        close: Token,
    ) -> ParseResult<Expr> {
        self.height = 1;
        let brackets = join_positions(open.pos, close.pos);
        let ExprKind::VectorSelector(selector) = expr.kind else {
            return Err(self.error(brackets, "ranges only allowed for vector selectors"));
        };
        if selector.offset != Default::default() {
            return Err(self.error(brackets, "no offset modifiers allowed before range"));
        }
        if selector.at.is_some() {
            return Err(self.error(brackets, "no @ modifiers allowed before range"));
        }
        let kind = ExprKind::MatrixSelector(MatrixSelector { selector, range });
        Ok(Expr { pos: join_positions(expr.pos, close.pos), kind })
    }
}

pub(super) fn can_start_expression(kind: TokenKind) -> bool {
    match kind {
        TokenKind::Number
        | TokenKind::Duration
        | TokenKind::String
        | TokenKind::LeftParen
        | TokenKind::LeftBrace => true,
        TokenKind::Op(BinaryOp::Add | BinaryOp::Sub) => true,
        kind => error::is_metric_name(kind),
    }
}
