//! Decides from an alerting rule's expression what its result proves while members of a federation are missing.
//!
//! `data_gap` accepts more, because it assumes that a gap affects both sides of a ratio equally. A missing member can have
//! any data.

use tricord_logql::ast::{MetricExpr, RangeOp};
use tricord_promql::ast::{Aggregate, AggregateOp, Binary, BinaryOp, Call, Expr, ExprKind, ValueType};
use tricord_promql::functions::Function;

use crate::expression::QueryLanguage;
use crate::file::Rule;
use crate::late_data::{LateDataPolicy, ResultTrend};

/// The label with the name of a federation member.
pub(crate) const CLUSTER_LABEL: &str = "__cluster__";

/// The endings of the names of metrics that are never negative.
const COUNTER_SUFFIXES: [&str; 3] = ["_total", "_count", "_bucket"];

/// What further series can do to the values of an expression from which they remove no series.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ValueTrend {
    Unchanged,
    Rising,
    Falling,
    Unknown,
}

impl Rule {
    /// Returns whether the data of a missing member cannot remove a series from the result.
    #[must_use]
    pub fn is_monotonic(&self) -> bool {
        match self.expression.promql() {
            Some(expr) => value_trend(expr).is_some(),
            // The interval matters only to recording rules.
            None => self.late_data_policy(0) == Some(LateDataPolicy::Alert(ResultTrend::Growing)),
        }
    }

    /// Returns whether each alert depends only on the member that its cluster label names.
    #[must_use]
    pub fn is_per_cluster(&self) -> bool {
        let keeps_label = !self.labels.contains_key(CLUSTER_LABEL);
        keeps_label
            && match self.expression.language() {
                QueryLanguage::PromQl => self.expression.promql().is_some_and(is_per_cluster),
                QueryLanguage::LogQl => matches!(
                    tricord_logql::parse(self.expression.text()),
                    Ok(tricord_logql::ast::Expr::Metric(expr)) if is_logql_per_cluster(&expr)
                ),
                QueryLanguage::TraceQl => false,
            }
    }
}

/// Returns whether a grouping or matching clause keeps the clusters apart. `by` and `on` are inclusive.
fn separates_clusters(is_inclusive: bool, labels: &[String]) -> bool {
    is_inclusive == labels.iter().any(|name| name == CLUSTER_LABEL)
}

/// Returns whether the value is a scalar or string that does not depend on data.
fn is_constant(expr: &Expr) -> bool {
    matches!(expr.value_type(), ValueType::Scalar | ValueType::String) && expr.selectors().is_empty()
}

/// Returns whether a function computes each series from series of one cluster, and keeps their cluster label.
fn keeps_clusters_apart(call: &Call) -> bool {
    use Function::{Absent, AbsentOverTime, Info, Scalar, Vector};
    let is_label =
        |arg: &Expr| matches!(&arg.without_parens().kind, ExprKind::String(name) if name == CLUSTER_LABEL);
    !matches!(call.func, Absent | AbsentOverTime | Info | Scalar | Vector)
        && !call.args.get(1).is_some_and(is_label)
}

fn is_per_cluster(expr: &Expr) -> bool {
    let is_operand = |expr: &Expr| is_constant(expr) || is_per_cluster(expr);
    match &expr.kind {
        ExprKind::VectorSelector(_) | ExprKind::MatrixSelector(_) => true,
        ExprKind::Paren(inner) | ExprKind::Unary(_, inner) => is_per_cluster(inner),
        ExprKind::Subquery(subquery) => is_per_cluster(&subquery.expr),
        ExprKind::Call(call) => keeps_clusters_apart(call) && call.args.iter().all(is_operand),
        ExprKind::Aggregate(aggregate) => {
            separates_clusters(!aggregate.grouping.without, &aggregate.grouping.labels)
                && aggregate.param.iter().all(is_constant)
                && is_per_cluster(&aggregate.expr)
        }
        ExprKind::Binary(binary) => {
            binary.matching.iter().all(|matching| separates_clusters(matching.on, &matching.labels))
                && is_operand(&binary.lhs)
                && is_operand(&binary.rhs)
        }
        ExprKind::Number(_) | ExprKind::String(_) | ExprKind::Remote(_) => false,
    }
}

fn is_logql_per_cluster(expr: &MetricExpr) -> bool {
    match expr {
        MetricExpr::Range(range) => {
            range.op != RangeOp::Absent
                && range
                    .grouping
                    .iter()
                    .all(|grouping| separates_clusters(!grouping.without, &grouping.labels))
        }
        MetricExpr::Vector(vector) => {
            vector.grouping.iter().any(|grouping| separates_clusters(!grouping.without, &grouping.labels))
                && is_logql_per_cluster(&vector.expr)
        }
        MetricExpr::LabelReplace(replace) => {
            replace.dst != CLUSTER_LABEL && is_logql_per_cluster(&replace.expr)
        }
        MetricExpr::Binary(binary) => {
            binary.matching.iter().all(|matching| separates_clusters(matching.on, &matching.labels))
                && is_logql_per_cluster(&binary.left)
                && is_logql_per_cluster(&binary.right)
        }
        MetricExpr::Number(_) => true,
        MetricExpr::VectorOf(_) => false,
    }
}

/// Returns `None` if further series can remove a series from the result.
fn value_trend(expr: &Expr) -> Option<ValueTrend> {
    if expr.selectors().is_empty() {
        return Some(ValueTrend::Unchanged);
    }

    match &expr.kind {
        ExprKind::VectorSelector(_) | ExprKind::MatrixSelector(_) => Some(ValueTrend::Unchanged),
        ExprKind::Paren(inner) => value_trend(inner),
        ExprKind::Call(call) => {
            // The buckets of a classic histogram are separate series.
            use Function::{HistogramFraction, HistogramQuantile, HistogramQuantiles};
            let is_per_series = keeps_clusters_apart(call)
                && !matches!(call.func, HistogramFraction | HistogramQuantile | HistogramQuantiles);
            let has_fixed_input = call.args.iter().all(|arg| value_trend(arg) == Some(ValueTrend::Unchanged));
            (is_per_series && has_fixed_input).then_some(ValueTrend::Unchanged)
        }
        ExprKind::Aggregate(aggregate) => aggregate_trend(aggregate),
        ExprKind::Binary(binary) => binary_trend(binary),
        _ => None,
    }
}

fn aggregate_trend(aggregate: &Aggregate) -> Option<ValueTrend> {
    use ValueTrend::{Falling, Rising, Unchanged, Unknown};
    Some(match (aggregate.op, value_trend(&aggregate.expr)?) {
        (AggregateOp::Group, _) => Unchanged,
        (AggregateOp::Count, _) | (AggregateOp::Max, Unchanged | Rising) => Rising,
        (AggregateOp::Sum, Unchanged | Rising) if is_non_negative(&aggregate.expr) => Rising,
        (AggregateOp::Min, Unchanged | Falling) => Falling,
        (op, _) if op.takes_param() => return None,
        _ => Unknown,
    })
}

fn binary_trend(binary: &Binary) -> Option<ValueTrend> {
    use BinaryOp::{Add, And, Div, Gte, Gtr, Lss, Lte, Mul, Or, Sub, Unless};
    use ValueTrend::{Falling, Rising, Unchanged, Unknown};

    let matching = binary.matching.as_ref();
    if matching.is_some_and(|matching| matching.fill_left.or(matching.fill_right).is_some()) {
        return None;
    }
    let matches_all_labels = matching.is_none_or(|matching| !matching.on && matching.labels.is_empty());
    let has_positive_factor =
        matches!(&binary.rhs.without_parens().kind, ExprKind::Number(number) if number.value > 0.0);

    match (binary.op, value_trend(&binary.lhs)?, value_trend(&binary.rhs)?) {
        (Unless, ..) => None,
        (And, left, _) => Some(left),
        // A further series on the left replaces its match on the right.
        (Or, ..) => matches_all_labels.then_some(Unknown),
        (_, Unchanged, Unchanged) => Some(Unchanged),
        _ if binary.return_bool => Some(Unknown),
        (Gtr | Gte | Add | Sub, Rising, Unchanged) | (Add, Unchanged | Rising, Rising) => Some(Rising),
        (Lss | Lte | Add | Sub, Falling, Unchanged) => Some(Falling),
        (Lss | Lte, Unchanged, Rising) | (Gtr | Gte, Unchanged, Falling) => Some(Unknown),
        (Mul | Div, left, _) if has_positive_factor => Some(left),
        (op, ..) => (!op.is_comparison()).then_some(Unknown),
    }
}

fn is_non_negative(expr: &Expr) -> bool {
    use Function::{Abs, Changes, CountOverTime, Increase, Irate, PresentOverTime, Rate, Resets};
    match &expr.without_parens().kind {
        ExprKind::VectorSelector(selector) => {
            selector.name == "up"
                || COUNTER_SUFFIXES.into_iter().any(|suffix| selector.name.ends_with(suffix))
        }
        ExprKind::Call(call) => {
            matches!(
                call.func,
                Abs | Changes | CountOverTime | Increase | Irate | PresentOverTime | Rate | Resets
            )
        }
        ExprKind::Aggregate(aggregate) => {
            aggregate.op == AggregateOp::Count || is_non_negative(&aggregate.expr)
        }
        ExprKind::Binary(binary) => binary.return_bool,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use crate::file::RuleGroup;

    #[test]
    fn classifies_what_a_missing_member_can_change() {
        for (expr, is_monotonic, is_per_cluster) in [
            ("up == 0", true, true),
            ("rate(errors[5m]) / rate(calls[5m]) > 0.1 and time() - seen < 60", true, true),
            ("sum(rate(errors[5m])) * 60 > 5", true, false),
            ("2 < count by (job) (up == 0)", true, false),
            ("min(free) < 10", true, false),
            ("sum by (__cluster__) (up) < 2", false, true),
            ("wanted unless up", false, true),
            ("wanted unless on (job) up", false, false),
            ("sum(balance) > 100", false, false),
            ("sum(rate(errors[5m])) / sum(rate(calls[5m])) > 0.1", false, false),
            ("avg(load) > 1", false, false),
            ("count(up) < 3", false, false),
            ("topk(1, load) > 1", false, false),
            ("absent(up)", false, false),
            (r#"sum(rate({a="b"} |= "x" [5m])) > 1"#, true, false),
            (r#"rate({a="b"} |= "x" [5m]) < 1"#, false, true),
            ("{ status = error } | rate() > 1", true, false),
        ] {
            let group =
                RuleGroup::parse(&format!("{{name: g, rules: [{{alert: a, expr: '{expr}'}}]}}")).unwrap();
            let rule = &group.rules[0];
            assert_eq!(
                (rule.is_monotonic(), rule.is_per_cluster()),
                (is_monotonic, is_per_cluster),
                "{expr}"
            );
        }
    }
}
