//! Prints a syntax tree as PromQL, in the same format as Prometheus.
//!
//! Parsing a printed tree must return the same tree, because fragments are sent to data nodes as PromQL text.
//! For trees that were built programmatically, the printer adds parentheses where precedence requires them.

mod pretty;

pub use pretty::pretty;

use std::fmt::{self, Display, Formatter, Write as _};

use tricord_model::{METRIC_NAME, text};

use crate::ast::{
    Aggregate, AtModifier, Binary, BinaryOp, Cardinality, Duration, DurationExpr, Expr, ExprKind, Grouping,
    MatrixSelector, NumberLiteral, RangeMode, Subquery, VectorMatching, VectorSelector,
};

impl Display for Expr {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match &self.kind {
            ExprKind::Number(number) => Display::fmt(number, f),
            ExprKind::String(value) => f.write_str(&text::quote(value)),
            ExprKind::Paren(inner) => write!(f, "({inner})"),
            ExprKind::Unary(op, inner) => write!(f, "{}{}", op.as_str(), PrintedOperand::for_unary(inner)),
            ExprKind::Binary(binary) => Display::fmt(&**binary, f),
            ExprKind::Aggregate(aggregate) => Display::fmt(&**aggregate, f),
            ExprKind::Call(call) => {
                write!(f, "{}(", call.func.as_str())?;
                text::write_joined(f, &call.args, ", ")?;
                f.write_char(')')
            }
            ExprKind::VectorSelector(selector) => Display::fmt(selector, f),
            ExprKind::MatrixSelector(matrix) => Display::fmt(matrix, f),
            ExprKind::Subquery(subquery) => Display::fmt(&**subquery, f),
            // Not valid PromQL. It appears in `explain` output, but a `Remote` node is never sent to a data
            // node.
            ExprKind::Remote(remote) => write!(f, "<part {}>", remote.id),
        }
    }
}

/// An operand, with the adjustments that make it parse back as the same operand.
struct PrintedOperand<'a> {
    expr: &'a Expr,
    /// Whether the operand must be parenthesized.
    needs_parens: bool,
    /// Whether to print `Inf` instead of `+Inf`. In `+Inf ^ x`, the parser would apply the sign to the whole
    /// power.
    omit_plus_sign: bool,
}

impl<'a> PrintedOperand<'a> {
    fn for_unary(expr: &'a Expr) -> Self {
        // Only `^` binds tighter than a unary operator, and unary operators can be chained.
        let is_unary = matches!(expr.kind, ExprKind::Unary(..));
        Self {
            expr,
            needs_parens: !is_unary && expr_precedence(expr) < BinaryOp::Pow.precedence(),
            omit_plus_sign: false,
        }
    }

    fn for_binary(op: BinaryOp, expr: &'a Expr, is_left: bool) -> Self {
        let (outer, inner) = (op.precedence(), expr_precedence(expr));
        let is_right_assoc = op == BinaryOp::Pow;
        let needs_parens = match &expr.kind {
            // A unary expression needs parentheses only as the left operand of `^`.
            ExprKind::Unary(..) => is_left && is_right_assoc,
            ExprKind::Number(number) => {
                is_left && is_right_assoc && number.value.is_sign_negative() && !number.value.is_nan()
            }
            _ => inner < outer || (inner == outer && is_left == is_right_assoc),
        };
        let is_infinite = matches!(&expr.kind, ExprKind::Number(number) if number.value == f64::INFINITY);
        Self {
            expr,
            needs_parens: needs_parens
                || (is_left && op.is_duration_operator() && ends_with_open_offset(expr)),
            omit_plus_sign: is_left && is_right_assoc && is_infinite,
        }
    }

    /// Creates the operand of a subquery. Without parentheses, the range would apply only to the last operand
    /// of an operator.
    fn for_subquery(expr: &'a Expr) -> Self {
        let needs_parens = matches!(expr.kind, ExprKind::Binary(_) | ExprKind::Unary(..));
        Self { expr, needs_parens, omit_plus_sign: false }
    }
}

impl Display for PrintedOperand<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match () {
            () if self.needs_parens => write!(f, "({})", self.expr),
            () if self.omit_plus_sign => f.write_str("Inf"),
            () => Display::fmt(self.expr, f),
        }
    }
}

/// Returns the precedence of the outermost operator. Expressions without an operator have the highest
/// precedence.
fn expr_precedence(expr: &Expr) -> u8 {
    match &expr.kind {
        ExprKind::Binary(binary) => binary.op.precedence(),
        ExprKind::Unary(..) => BinaryOp::Mul.precedence(),
        _ => BinaryOp::Pow.precedence() + 1,
    }
}

/// Returns whether the printed expression ends with a parenthesized offset. The parser would treat a
/// following arithmetic operator as part of that offset.
fn ends_with_open_offset(expr: &Expr) -> bool {
    let offset = match &expr.kind {
        ExprKind::VectorSelector(selector) => &selector.offset,
        ExprKind::MatrixSelector(matrix) => &matrix.selector.offset,
        ExprKind::Subquery(subquery) => &subquery.offset,
        ExprKind::Unary(_, inner) => return ends_with_open_offset(inner),
        ExprKind::Binary(binary) => return ends_with_open_offset(&binary.rhs),
        _ => return false,
    };
    match offset {
        Duration::Constant(_) => false,
        Duration::Expr(expr) => matches!(**expr, DurationExpr::Paren(_) | DurationExpr::Binary(..)),
    }
}

impl Display for Binary {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{} ", PrintedOperand::for_binary(self.op, &self.lhs, true))?;
        self.fmt_operator(f)?;
        write!(f, " {}", PrintedOperand::for_binary(self.op, &self.rhs, false))
    }
}

impl Binary {
    /// Writes the operator and its modifiers.
    fn fmt_operator(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(self.op.as_str())?;
        if self.return_bool {
            f.write_str(" bool")?;
        }
        self.matching.as_ref().map_or(Ok(()), |matching| Display::fmt(matching, f))
    }
}

impl Display for VectorMatching {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let group = match self.card {
            Cardinality::ManyToOne => Some("left"),
            Cardinality::OneToMany => Some("right"),
            Cardinality::OneToOne | Cardinality::ManyToMany => None,
        };
        if !self.labels.is_empty() || self.on || group.is_some() {
            write!(f, " {} ({})", if self.on { "on" } else { "ignoring" }, format_label_list(&self.labels))?;
        }
        if let Some(side) = group {
            write!(f, " group_{side} ({})", format_label_list(&self.include))?;
        }
        match (self.fill_left, self.fill_right) {
            (Some(left), Some(right)) if left.to_bits() == right.to_bits() => {
                write!(f, " fill ({})", text::format_short_float(left))
            }
            (left, right) => {
                if let Some(left) = left {
                    write!(f, " fill_left ({})", text::format_short_float(left))?;
                }
                right.map_or(Ok(()), |right| write!(f, " fill_right ({})", text::format_short_float(right)))
            }
        }
    }
}

fn format_label_list(names: &[String]) -> String {
    names.iter().map(|name| text::format_grouping_label(name)).collect::<Vec<_>>().join(", ")
}

impl Aggregate {
    /// Writes the operator and its grouping clause.
    fn fmt_operator(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.op.as_str(), self.grouping)
    }
}

impl Display for Grouping {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        if self.without {
            write!(f, " without ({}) ", format_label_list(&self.labels))
        } else if self.labels.is_empty() {
            Ok(())
        } else {
            write!(f, " by ({}) ", format_label_list(&self.labels))
        }
    }
}

impl Display for Aggregate {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.fmt_operator(f)?;
        match &self.param {
            Some(param) => write!(f, "({param}, {})", self.expr),
            None => write!(f, "({})", self.expr),
        }
    }
}

impl Display for NumberLiteral {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let ms = self.value * 1000.0;
        if !self.duration || !ms.is_finite() || ms.abs() >= i64::MAX as f64 {
            return f.write_str(&text::format_float(self.value));
        }
        if ms == 0.0 && ms.is_sign_negative() {
            return f.write_str("-0s");
        }
        f.write_str(&text::format_duration(ms.round() as i64))
    }
}

impl Display for Duration {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Constant(ms) => f.write_str(&text::format_duration(*ms)),
            Self::Expr(expr) => Display::fmt(expr, f),
        }
    }
}

impl Display for DurationExpr {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => Display::fmt(number, f),
            Self::Step => f.write_str("step()"),
            Self::Range => f.write_str("range()"),
            Self::MinOf(a, b) => write!(f, "min_of({a}, {b})"),
            Self::MaxOf(a, b) => write!(f, "max_of({a}, {b})"),
            Self::Unary(op, inner) => write!(f, "{}{inner}", op.as_str()),
            Self::Binary(op, a, b) => write!(f, "{a} {} {b}", op.as_str()),
            Self::Paren(inner) => write!(f, "({inner})"),
        }
    }
}

impl Display for AtModifier {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Time(ms) => {
                let sign = if *ms < 0 { "-" } else { "" };
                write!(f, " @ {sign}{}.{:03}", ms.unsigned_abs() / 1000, ms.unsigned_abs() % 1000)
            }
            Self::Start => f.write_str(" @ start()"),
            Self::End => f.write_str(" @ end()"),
        }
    }
}

fn write_at_modifier(f: &mut Formatter<'_>, modifier: Option<AtModifier>) -> fmt::Result {
    modifier.map_or(Ok(()), |at| Display::fmt(&at, f))
}

fn write_mode(f: &mut Formatter<'_>, range_mode: RangeMode) -> fmt::Result {
    f.write_str(match range_mode {
        RangeMode::Default => "",
        RangeMode::Anchored => " anchored",
        RangeMode::Smoothed => " smoothed",
    })
}

fn write_offset(f: &mut Formatter<'_>, duration: &Duration) -> fmt::Result {
    if *duration == Duration::Constant(0) { Ok(()) } else { write!(f, " offset {duration}") }
}

/// Writes the metric name and matchers, without modifiers.
fn write_bare_selector(f: &mut Formatter<'_>, selector: &VectorSelector) -> fmt::Result {
    let is_plain_name = text::is_plain_metric(&selector.name);
    let is_name_matcher = |m: &&tricord_model::Matcher| {
        is_plain_name
            && m.name == METRIC_NAME
            && m.op == tricord_model::MatchOp::Equal
            && m.value == selector.name
    };
    let mut matchers: Vec<String> = selector
        .matchers
        .iter()
        .filter(|m| !is_name_matcher(m))
        .map(|m| format!("{}{}{}", text::format_label(&m.name), m.op.as_str(), text::quote(&m.value)))
        .collect();
    matchers.sort_unstable();
    if is_plain_name {
        f.write_str(&selector.name)?;
    }
    if is_plain_name && matchers.is_empty() { Ok(()) } else { write!(f, "{{{}}}", matchers.join(",")) }
}

impl Display for VectorSelector {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write_bare_selector(f, self)?;
        write_at_modifier(f, self.at)?;
        write_mode(f, self.mode)?;
        write_offset(f, &self.offset)
    }
}

impl Display for MatrixSelector {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write_bare_selector(f, &self.selector)?;
        write!(f, "[{}]", self.range)?;
        write_mode(f, self.selector.mode)?;
        write_at_modifier(f, self.selector.at)?;
        write_offset(f, &self.selector.offset)
    }
}

impl Display for Subquery {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        Display::fmt(&PrintedOperand::for_subquery(&self.expr), f)?;
        self.fmt_suffix(f)
    }
}

impl Subquery {
    /// Writes `[range:step]` and the modifiers that follow it.
    fn fmt_suffix(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match &self.step {
            Some(step) => write!(f, "[{}:{step}]", self.range)?,
            None => write!(f, "[{}:]", self.range)?,
        }
        write_at_modifier(f, self.at)?;
        write_offset(f, &self.offset)
    }
}

#[cfg(test)]
mod tests;
