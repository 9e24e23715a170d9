//! Parses metric expressions: binary operators, vector aggregations and functions.

use super::{ParseError, Parsed, Parser, literal};
use crate::ast::{
    Binary, BinaryOp, Comparison, Expr, Grouping, LabelReplace, Matching, MetricExpr, Side,
    VectorAggregation, VectorOp,
};
use crate::parser::lexer::Kind;

/// `bool on (a) group_left (b)`
type Modifiers = (bool, Option<Matching>);

/// An expression and the height of its tree. The box keeps the stack frames of the recursion small.
type Tall = (Box<Expr>, usize);

/// The binary operators, from lowest to highest precedence. `^` has a higher precedence than all of them.
const LEVELS: [&[(&str, BinaryOp)]; 5] = [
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
    pub(super) fn expr(&mut self) -> Parsed<Box<Expr>> {
        self.nested(|parser| parser.binary(0))
    }

    /// Parses left-associative operators with a precedence of at least `level`.
    fn binary(&mut self, level: usize) -> Parsed<Box<Expr>> {
        let mut left = self.power()?;
        while let Some((op, found)) = self.operator().filter(|(_, found)| *found >= level) {
            self.bump();
            let height = self.height;
            let modifiers = self.modifiers()?;
            let right = self.binary(found + 1)?;
            left = self.join(op, modifiers, (left, height), (right, self.height))?;
        }
        Ok(left)
    }

    fn operator(&self) -> Option<(BinaryOp, usize)> {
        let Kind::Word(word) = self.peek() else { return None };
        LEVELS.iter().enumerate().find_map(|(level, operators)| {
            operators.iter().find(|(text, _)| text == word).map(|(_, op)| (*op, level))
        })
    }

    /// Parses the right-associative chain `a ^ b ^ c`. It uses a loop to avoid deep recursion on long chains.
    fn power(&mut self) -> Parsed<Box<Expr>> {
        let mut last = (self.operand()?, self.height);
        let mut before: Vec<(Tall, Modifiers)> = Vec::new();
        while self.eat("^") {
            let modifiers = self.modifiers()?;
            let next = (self.operand()?, self.height);
            before.push((std::mem::replace(&mut last, next), modifiers));
        }
        while let Some((left, modifiers)) = before.pop() {
            last = (self.join(BinaryOp::Pow, modifiers, left, last)?, self.height);
        }
        self.height = last.1;
        Ok(last.0)
    }

    fn modifiers(&mut self) -> Parsed<Modifiers> {
        let return_bool = self.eat("bool");
        let on = self.eat("on");
        if !on && !self.eat("ignoring") {
            return Ok((return_bool, None));
        }
        let labels = self.labels()?;
        let side = if self.eat("group_left") {
            Some(Side::Left)
        } else if self.eat("group_right") {
            Some(Side::Right)
        } else {
            None
        };
        let group = match side {
            Some(side) if self.is_at("(") => Some((side, self.labels()?)),
            Some(side) => Some((side, Vec::new())),
            None => None,
        };
        Ok((return_bool, Some(Matching { on, labels, group })))
    }

    fn join(
        &mut self,
        op: BinaryOp,
        (return_bool, matching): Modifiers,
        (left, left_height): Tall,
        (right, right_height): Tall,
    ) -> Parsed<Box<Expr>> {
        let number = |side: &str, expr: Box<Expr>| match *expr {
            Expr::Metric(metric) => Ok(metric),
            Expr::Log(log) => {
                let kind = if log.stages.is_empty() { "MatchersExpr" } else { "PipelineExpr" };
                let op = op.as_str();
                let message =
                    format!("unexpected type for {side} leg of binary operation ({op}): *syntax.{kind}");
                Err(ParseError::anywhere(message))
            }
        };
        let (left, right) = (number("left", left)?, number("right", right)?);
        if matches!(op, BinaryOp::Or | BinaryOp::And | BinaryOp::Unless) {
            for (side, leg) in [("left", &left), ("right", &right)] {
                if let Some(value) = first_number(leg) {
                    let op = op.as_str();
                    return Err(ParseError::anywhere(format!(
                        "unexpected literal for {side} leg of logical/set binary operation ({op}): {value:.6}"
                    )));
                }
            }
        }
        self.grow(left_height.max(right_height))?;
        let binary = Binary { op, left, right, return_bool, matching };
        Ok(Box::new(Expr::Metric(MetricExpr::Binary(Box::new(binary)))))
    }

    fn operand(&mut self) -> Parsed<Box<Expr>> {
        self.height = 1;
        match *self.peek() {
            Kind::Word("(") => {
                self.bump();
                let inner = self.expr()?;
                self.expect(")", "")?;
                Ok(inner)
            }
            Kind::Function("label_replace") => self.label_replace(),
            Kind::Function(name) => match vector_op(name) {
                Some(op) => self.vector(op),
                None => self.leaf(),
            },
            _ => self.leaf(),
        }
    }

    /// Parses an operand that has no nested metric expression.
    fn leaf(&mut self) -> Parsed<Box<Expr>> {
        let metric = match *self.peek() {
            Kind::Word("{") => return Ok(Box::new(Expr::Log(self.log()?))),
            Kind::Word("+" | "-") | Kind::Number(_) => MetricExpr::Number(self.signed("")?),
            Kind::Function("vector") => {
                self.bump();
                self.expect("(", "(")?;
                let value = float(self.number("NUMBER")?)?;
                self.expect(")", ")")?;
                MetricExpr::VectorOf(value)
            }
            Kind::Function("variants") => {
                return Err(ParseError("multi variant queries are disabled for this instance".to_owned()));
            }
            Kind::Function(name) => match super::range::range_op(name) {
                Some(op) => MetricExpr::Range(self.range(op)?),
                None => return Err(self.unexpected("")),
            },
            _ => return Err(self.unexpected("")),
        };
        Ok(Box::new(Expr::Metric(metric)))
    }

    /// Parses a number with an optional sign.
    pub(super) fn signed(&mut self, expected: &str) -> Parsed<f64> {
        let negative = self.eat("-");
        let expected = if negative || self.eat("+") { "NUMBER" } else { expected };
        let value = float(self.number(expected)?)?;
        Ok(if negative { -value } else { value })
    }

    /// Requires a metric expression. As in Loki, the error for a log query points at the following token.
    fn metric(&self, expr: Expr) -> Parsed<Box<MetricExpr>> {
        match expr {
            Expr::Metric(metric) => Ok(Box::new(metric)),
            Expr::Log(_) => Err(self.unexpected("")),
        }
    }

    fn vector(&mut self, op: VectorOp) -> Parsed<Box<Expr>> {
        self.bump();
        let grouping = self.grouping()?;
        self.expect("(", "(")?;
        let param = match (self.peek(), self.ahead(1)) {
            (Kind::Number(text), Kind::Word(",")) => Some(*text),
            _ => None,
        };
        if param.is_some() {
            self.bump();
            self.bump();
        }
        let expr = self.expr()?;
        self.end_of_vector(op, param, grouping, *expr)
    }

    fn end_of_vector(
        &mut self,
        op: VectorOp,
        param: Option<&str>,
        mut grouping: Option<Grouping>,
        expr: Expr,
    ) -> Parsed<Box<Expr>> {
        let expr = self.metric(expr)?;
        self.grow(self.height)?;
        self.expect(")", "")?;
        if grouping.is_none() {
            grouping = self.grouping()?;
        }
        let param = vector_param(op, param).map_err(ParseError::anywhere)?;
        match op {
            VectorOp::Sort | VectorOp::SortDesc if grouping.is_some() => {
                Err(ParseError::anywhere("sort and sort_desc doesn't allow grouping by"))
            }
            VectorOp::ApproxTopk if grouping.is_some() => {
                Err(ParseError::anywhere("grouping not allowed for approx_topk aggregation"))
            }
            _ => {
                let vector = VectorAggregation { op, param, expr, grouping };
                Ok(Box::new(Expr::Metric(MetricExpr::Vector(vector))))
            }
        }
    }

    /// Parses an optional `by (a)` or `without (a)` clause.
    pub(super) fn grouping(&mut self) -> Parsed<Option<Grouping>> {
        let without = self.eat("without");
        if !without && !self.eat("by") {
            return Ok(None);
        }
        Ok(Some(Grouping { without, labels: self.labels()? }))
    }

    fn label_replace(&mut self) -> Parsed<Box<Expr>> {
        self.bump();
        self.expect("(", "(")?;
        let expr = self.expr()?;
        self.end_of_label_replace(*expr)
    }

    fn end_of_label_replace(&mut self, expr: Expr) -> Parsed<Box<Expr>> {
        let expr = *self.metric(expr)?;
        self.grow(self.height)?;
        let mut texts = [const { String::new() }; 4];
        for (at, text) in texts.iter_mut().enumerate() {
            self.expect(",", if at == 0 { "" } else { "," })?;
            *text = self.string("STRING")?;
        }
        self.expect(")", ")")?;
        let [dst, replacement, src, regex] = texts;
        self.regexes += 1;
        super::check::count(self.regexes)?;
        tricord_model::compile_anchored(&regex)
            .map_err(|error| ParseError::anywhere(format!("invalid regex in label_replace: {error}")))?;
        let replace = LabelReplace { expr, dst, replacement, src, regex };
        Ok(Box::new(Expr::Metric(MetricExpr::LabelReplace(Box::new(replace)))))
    }
}

/// Converts a number token to its value.
pub(super) fn float(text: &str) -> Parsed<f64> {
    literal::float(text)
        .map_err(|error| ParseError::anywhere(format!("unable to parse literal as a float: {error}")))
}

/// Returns the leftmost literal of an expression that consists only of literals.
fn first_number(expr: &MetricExpr) -> Option<f64> {
    match expr {
        MetricExpr::Number(value) => Some(*value),
        MetricExpr::Binary(binary) => {
            first_number(&binary.left).filter(|_| first_number(&binary.right).is_some())
        }
        _ => None,
    }
}

/// Parses the `k` parameter. `topk`, `bottomk` and `approx_topk` require it, and other operators reject it.
fn vector_param(op: VectorOp, param: Option<&str>) -> Result<Option<u64>, String> {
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

fn vector_op(name: &str) -> Option<VectorOp> {
    let all = [
        VectorOp::Sum,
        VectorOp::Avg,
        VectorOp::Min,
        VectorOp::Max,
        VectorOp::Count,
        VectorOp::Stddev,
        VectorOp::Stdvar,
        VectorOp::Topk,
        VectorOp::Bottomk,
        VectorOp::ApproxTopk,
        VectorOp::Sort,
        VectorOp::SortDesc,
    ];
    all.into_iter().find(|op| op.as_str() == name)
}
