//! Decides from a PromQL expression whether a gap in the data can make its condition true.
//!
//! Missing samples make sums and rates smaller, ages larger, and series absent. The analysis accepts only the forms that
//! none of this satisfies. It follows the group's own recording rules, and knows those of other groups by their colon.

use tricord_promql::ast::{BinaryOp, Expr, ExprKind};

use crate::file::Rule;

/// The functions whose result grows, or appears, when samples are missing.
const GAP_FUNCTIONS: [&str; 3] = ["absent", "absent_over_time", "time"];

/// Returns whether the last of `rules` has a condition that only existing samples can make true.
pub(crate) fn needs_samples(rules: &[Rule]) -> bool {
    let Some((rule, earlier)) = rules.split_last() else { return false };
    rule.expression.promql().is_some_and(|expr| is_safe_condition(expr, earlier))
}

fn is_safe_condition(expr: &Expr, earlier: &[Rule]) -> bool {
    let ExprKind::Binary(binary) = &expr.without_parens().kind else { return false };
    let (lhs, rhs) = (&binary.lhs, &binary.rhs);
    match binary.op {
        BinaryOp::And | BinaryOp::Or => is_safe_condition(lhs, earlier) && is_safe_condition(rhs, earlier),
        BinaryOp::Gtr | BinaryOp::Gte if is_constant(rhs) => is_safe_value(lhs, earlier),
        op => op.is_comparison() && is_raw_value(expr, earlier),
    }
}

/// Returns whether a gap cannot raise the value. Both sides of a ratio are assumed to have the same gap.
fn is_safe_value(expr: &Expr, earlier: &[Rule]) -> bool {
    let is_safe = |expr: &Expr| is_safe_value(expr, earlier);
    let is_safe_metric = |name: &str| {
        let mut rules = earlier.iter().enumerate().filter(|(_, rule)| rule.name == name);
        rules.all(|(index, rule)| match rule.expression.promql() {
            Some(expr) => is_safe_value(expr, &earlier[..index]),
            None => !rule.expression.text().contains("absent_over_time"),
        })
    };

    match &expr.kind {
        ExprKind::Number(_) | ExprKind::String(_) => true,
        ExprKind::VectorSelector(selector) => is_safe_metric(&selector.name),
        ExprKind::MatrixSelector(matrix) => is_safe_metric(&matrix.selector.name),
        ExprKind::Paren(inner) => is_safe(inner),
        ExprKind::Subquery(subquery) => is_safe(&subquery.expr),
        ExprKind::Aggregate(aggregate) => is_safe(&aggregate.expr),
        ExprKind::Call(call) => !GAP_FUNCTIONS.contains(&call.func.as_str()) && call.args.iter().all(is_safe),
        ExprKind::Binary(binary) => match binary.op {
            BinaryOp::Div if is_constant(&binary.lhs) => is_raw_value(&binary.rhs, earlier),
            BinaryOp::Add | BinaryOp::Mul | BinaryOp::Div | BinaryOp::And | BinaryOp::Or => {
                is_safe(&binary.lhs) && is_safe(&binary.rhs)
            }
            _ => is_raw_value(expr, earlier) || is_safe_condition(expr, earlier),
        },
        ExprKind::Unary(..) | ExprKind::Remote(_) => false,
    }
}

/// Returns whether the value is arithmetic on the latest samples of series that no rule records. A gap can only remove it.
fn is_raw_value(expr: &Expr, earlier: &[Rule]) -> bool {
    match &expr.without_parens().kind {
        ExprKind::Number(_) => true,
        ExprKind::Unary(_, inner) => is_raw_value(inner, earlier),
        ExprKind::VectorSelector(selector) => {
            !selector.name.contains(':') && earlier.iter().all(|rule| rule.name != selector.name)
        }
        ExprKind::Binary(binary) => {
            !binary.op.is_set() && is_raw_value(&binary.lhs, earlier) && is_raw_value(&binary.rhs, earlier)
        }
        _ => false,
    }
}

fn is_constant(expr: &Expr) -> bool {
    is_raw_value(expr, &[]) && expr.selectors().is_empty()
}

#[cfg(test)]
mod tests {
    use crate::file::RuleGroup;

    #[test]
    fn accepts_only_conditions_that_a_gap_cannot_satisfy() {
        for (expr, expected) in [
            ("up == 0", true),
            ("free / size < 0.1 and size > 2 * 1024", true),
            ("sum(rate(errors[5m])) / sum(rate(calls[5m])) > (14.4 * 0.001)", true),
            ("job:errors > 0", true),
            ("job:calls < 1", false),
            ("age > 60", false),
            ("absent(up) > 0", false),
            ("sum(rate(calls[5m])) < 1", false),
            ("3 - count(up) > 0", false),
            ("seen < time() - 60", false),
            ("wanted > 0 unless up", false),
        ] {
            let rules = format!("[{{record: age, expr: time() - seen}}, {{alert: a, expr: '{expr}'}}]");
            let group = RuleGroup::parse(&format!("{{name: g, rules: {rules}}}")).unwrap();
            assert_eq!(super::needs_samples(&group.rules), expected, "{expr}");
        }
    }
}
