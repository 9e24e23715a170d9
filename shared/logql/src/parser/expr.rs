//! Parses metric expressions: binary operators, vector aggregations and functions.

use super::{ParseError, ParseResult, Parser, literal};
use crate::ast::{
    Binary, BinaryOp, Comparison, Expr, Grouping, LabelReplace, MetricExpr, RangeOp, Side, VectorAggregation,
    VectorMatching, VectorOp,
};
use crate::parser::lexer::TokenKind;

/// `bool on (a) group_left (b)`
type BinaryModifiers = (bool, Option<VectorMatching>);

/// An expression and the height of its tree. The box keeps the stack frames of the recursion small.
type ExprWithHeight = (Box<Expr>, usize);

/// The binary operators, from lowest to highest precedence. `^` has a higher precedence than all of them.
const PRECEDENCE_LEVELS: [&[(&str, BinaryOp)]; 5] = [
    &[("or", BinaryOp::Or)],
    &[("and", BinaryOp::And), ("unless", BinaryOp::Unless)],
    &[
        ("==", BinaryOp::Compare(Comparison::Equal)),
        ("!=", BinaryOp::Compare(Comparison::NotEqual)),
        (">", BinaryOp::Compare(Comparison::Greater)),
        (">=", BinaryOp::Compare(Comparison::GreaterOrEqual)),
        ("<", BinaryOp::Compare(Comparison::Less)),
        ("<=", BinaryOp::Compare(Comparison::LessOrEqual)),
    ],
    &[("+", BinaryOp::Add), ("-", BinaryOp::Sub)],
    &[("*", BinaryOp::Mul), ("/", BinaryOp::Div), ("%", BinaryOp::Mod)],
];

impl Parser<'_> {
    pub(super) fn parse_expr(&mut self) -> ParseResult<Box<Expr>> {
        self.nested(|parser| parser.parse_binary(0))
    }

    /// Parses left-associative operators with a precedence of at least `level`.
    fn parse_binary(&mut self, level: usize) -> ParseResult<Box<Expr>> {
        let mut left = self.parse_power()?;
        while let Some((op, op_level)) = self.peek_operator().filter(|(_, op_level)| *op_level >= level) {
            self.bump();
            let height = self.height;
            let modifiers = self.parse_modifiers()?;
            let right = self.parse_binary(op_level + 1)?;
            left = self.build_binary(op, modifiers, (left, height), (right, self.height))?;
        }
        Ok(left)
    }

    fn peek_operator(&self) -> Option<(BinaryOp, usize)> {
        let TokenKind::Word(word) = self.peek() else { return None };
        PRECEDENCE_LEVELS.iter().enumerate().find_map(|(level, operators)| {
            operators.iter().find(|(text, _)| text == word).map(|(_, op)| (*op, level))
        })
    }

    /// Parses the right-associative chain `a ^ b ^ c`. It uses a loop to avoid deep recursion on long chains.
    fn parse_power(&mut self) -> ParseResult<Box<Expr>> {
        let mut last = (self.parse_operand()?, self.height);
        let mut pending: Vec<(ExprWithHeight, BinaryModifiers)> = Vec::new();
        while self.eat("^") {
            let modifiers = self.parse_modifiers()?;
            let next = (self.parse_operand()?, self.height);
            pending.push((std::mem::replace(&mut last, next), modifiers));
        }
        while let Some((left, modifiers)) = pending.pop() {
            last = (self.build_binary(BinaryOp::Pow, modifiers, left, last)?, self.height);
        }
        self.height = last.1;
        Ok(last.0)
    }

    fn parse_modifiers(&mut self) -> ParseResult<BinaryModifiers> {
        let return_bool = self.eat("bool");
        let on = self.eat("on");
        if !on && !self.eat("ignoring") {
            return Ok((return_bool, None));
        }
        let labels = self.parse_label_list()?;
        let side = if self.eat("group_left") {
            Some(Side::Left)
        } else if self.eat("group_right") {
            Some(Side::Right)
        } else {
            None
        };
        let group = match side {
            Some(side) if self.is_at("(") => Some((side, self.parse_label_list()?)),
            Some(side) => Some((side, Vec::new())),
            None => None,
        };
        Ok((return_bool, Some(VectorMatching { on, labels, group })))
    }

    fn build_binary(
        &mut self,
        op: BinaryOp,
        (return_bool, matching): BinaryModifiers,
        (left, left_height): ExprWithHeight,
        (right, right_height): ExprWithHeight,
    ) -> ParseResult<Box<Expr>> {
        let expect_metric_operand = |side: &str, expr: Box<Expr>| match *expr {
            Expr::Metric(metric) => Ok(metric),
            Expr::Log(log) => {
                let kind = if log.stages.is_empty() { "MatchersExpr" } else { "PipelineExpr" };
                let op = op.as_str();
                let message =
                    format!("unexpected type for {side} leg of binary operation ({op}): *syntax.{kind}");
                Err(ParseError::without_position(message))
            }
        };
        let (left, right) = (expect_metric_operand("left", left)?, expect_metric_operand("right", right)?);
        if matches!(op, BinaryOp::Or | BinaryOp::And | BinaryOp::Unless) {
            for (side, leg) in [("left", &left), ("right", &right)] {
                if let Some(value) = first_literal(leg) {
                    let op = op.as_str();
                    return Err(ParseError::without_position(format!(
                        "unexpected literal for {side} leg of logical/set binary operation ({op}): {value:.6}"
                    )));
                }
            }
        }
        self.record_height(left_height.max(right_height))?;
        let binary = Binary { op, left, right, return_bool, matching };
        Ok(Box::new(Expr::Metric(MetricExpr::Binary(Box::new(binary)))))
    }

    fn parse_operand(&mut self) -> ParseResult<Box<Expr>> {
        self.height = 1;
        match *self.peek() {
            TokenKind::Word("(") => {
                self.bump();
                let inner = self.parse_expr()?;
                self.expect(")", "")?;
                Ok(inner)
            }
            TokenKind::Function("label_replace") => self.parse_label_replace(),
            TokenKind::Function(name) => match VectorOp::from_name(name) {
                Some(op) => self.parse_vector_aggregation(op),
                None => self.parse_leaf(),
            },
            _ => self.parse_leaf(),
        }
    }

    /// Parses an operand that has no nested metric expression.
    fn parse_leaf(&mut self) -> ParseResult<Box<Expr>> {
        let metric = match *self.peek() {
            TokenKind::Word("{") => return Ok(Box::new(Expr::Log(self.parse_log_expr()?))),
            TokenKind::Word("+" | "-") | TokenKind::Number(_) => {
                MetricExpr::Number(self.parse_signed_number("")?)
            }
            TokenKind::Function("vector") => {
                self.bump();
                self.expect("(", "(")?;
                let value = parse_float_literal(self.expect_number("NUMBER")?)?;
                self.expect(")", ")")?;
                MetricExpr::VectorOf(value)
            }
            TokenKind::Function("variants") => {
                return Err(ParseError("multi variant queries are disabled for this instance".to_owned()));
            }
            TokenKind::Function(name) => match RangeOp::from_name(name) {
                Some(op) => MetricExpr::Range(self.parse_range_aggregation(op)?),
                None => return Err(self.unexpected_token("")),
            },
            _ => return Err(self.unexpected_token("")),
        };
        Ok(Box::new(Expr::Metric(metric)))
    }

    /// Parses a number with an optional sign.
    pub(super) fn parse_signed_number(&mut self, expected: &str) -> ParseResult<f64> {
        let negative = self.eat("-");
        let expected = if negative || self.eat("+") { "NUMBER" } else { expected };
        let value = parse_float_literal(self.expect_number(expected)?)?;
        Ok(if negative { -value } else { value })
    }

    /// Requires a metric expression. As in Loki, the error for a log query points at the following token.
    fn require_metric(&self, expr: Expr) -> ParseResult<Box<MetricExpr>> {
        match expr {
            Expr::Metric(metric) => Ok(Box::new(metric)),
            Expr::Log(_) => Err(self.unexpected_token("")),
        }
    }

    fn parse_vector_aggregation(&mut self, op: VectorOp) -> ParseResult<Box<Expr>> {
        self.bump();
        let grouping = self.parse_grouping()?;
        self.expect("(", "(")?;
        let param = match (self.peek(), self.lookahead(1)) {
            (TokenKind::Number(text), TokenKind::Word(",")) => Some(*text),
            _ => None,
        };
        if param.is_some() {
            self.bump();
            self.bump();
        }
        let expr = self.parse_expr()?;
        self.finish_vector_aggregation(op, param, grouping, *expr)
    }

    fn finish_vector_aggregation(
        &mut self,
        op: VectorOp,
        param: Option<&str>,
        mut grouping: Option<Grouping>,
        expr: Expr,
    ) -> ParseResult<Box<Expr>> {
        let expr = self.require_metric(expr)?;
        self.record_height(self.height)?;
        self.expect(")", "")?;
        if grouping.is_none() {
            grouping = self.parse_grouping()?;
        }
        let param = parse_vector_param(op, param).map_err(ParseError::without_position)?;
        match op {
            VectorOp::Sort | VectorOp::SortDesc if grouping.is_some() => {
                Err(ParseError::without_position("sort and sort_desc doesn't allow grouping by"))
            }
            VectorOp::ApproxTopk if grouping.is_some() => {
                Err(ParseError::without_position("grouping not allowed for approx_topk aggregation"))
            }
            _ => {
                let vector = VectorAggregation { op, param, expr, grouping };
                Ok(Box::new(Expr::Metric(MetricExpr::Vector(vector))))
            }
        }
    }

    /// Parses an optional `by (a)` or `without (a)` clause.
    pub(super) fn parse_grouping(&mut self) -> ParseResult<Option<Grouping>> {
        let without = self.eat("without");
        if !without && !self.eat("by") {
            return Ok(None);
        }
        Ok(Some(Grouping { without, labels: self.parse_label_list()? }))
    }

    fn parse_label_replace(&mut self) -> ParseResult<Box<Expr>> {
        self.bump();
        self.expect("(", "(")?;
        let expr = self.parse_expr()?;
        self.finish_label_replace(*expr)
    }

    fn finish_label_replace(&mut self, expr: Expr) -> ParseResult<Box<Expr>> {
        let expr = *self.require_metric(expr)?;
        self.record_height(self.height)?;
        let mut args = [const { String::new() }; 4];
        for (index, text) in args.iter_mut().enumerate() {
            self.expect(",", if index == 0 { "" } else { "," })?;
            *text = self.expect_string("STRING")?;
        }
        self.expect(")", ")")?;
        let [dst, replacement, src, regex] = args;
        self.regex_count += 1;
        super::validate::check_regex_count(self.regex_count)?;
        tricord_model::compile_anchored(&regex).map_err(|error| {
            ParseError::without_position(format!("invalid regex in label_replace: {error}"))
        })?;
        let replace = LabelReplace { expr, dst, replacement, src, regex };
        Ok(Box::new(Expr::Metric(MetricExpr::LabelReplace(Box::new(replace)))))
    }
}

/// Converts a number token to its value.
pub(super) fn parse_float_literal(text: &str) -> ParseResult<f64> {
    literal::parse_float(text)
        .map_err(|error| ParseError::without_position(format!("unable to parse literal as a float: {error}")))
}

/// Returns the leftmost literal of an expression that consists only of literals.
fn first_literal(expr: &MetricExpr) -> Option<f64> {
    match expr {
        MetricExpr::Number(value) => Some(*value),
        MetricExpr::Binary(binary) => {
            first_literal(&binary.left).filter(|_| first_literal(&binary.right).is_some())
        }
        _ => None,
    }
}

/// Parses the `k` parameter. `topk`, `bottomk` and `approx_topk` require it, and other operators reject it.
fn parse_vector_param(op: VectorOp, param: Option<&str>) -> Result<Option<u64>, String> {
    let name = op.as_str();
    if !matches!(op, VectorOp::Topk | VectorOp::Bottomk | VectorOp::ApproxTopk) {
        return match param {
            Some(param) => Err(format!("unsupported parameter for operation {name}({param},")),
            None => Ok(None),
        };
    }
    let param = param.ok_or_else(|| format!("parameter required for operation {name}"))?;
    match param.parse::<i64>().map(u64::try_from) {
        Ok(Ok(0)) => Err(format!("invalid parameter (must be greater than 0) {name}({param}")),
        Ok(Ok(value)) => Ok(Some(value)),
        _ => Err(format!("invalid parameter {name}({param},")),
    }
}
