//! Known differences in float values and vector matching.

use tricord_promql::ast::{AggregateOp, BinaryOp, Expr, ExprKind};
use tricord_promql::functions::Function;

use super::{KnownDifference, PERIODIC_FUNCTIONS, is_call, is_count_values, uses_math_library};
use crate::metrics::differential::query_case::PointMismatch;
use crate::metrics::differential::servers::EvalTime;

pub(super) const VALUE_DIFFERENCES: &[KnownDifference] = &[
    KnownDifference {
        name: "atan2 drops the metric name",
        since: "2.47.0",
        note: "commit 531567d46e: drop metric name for \"atan2\" binary operator",
        // Either the results differ only in metric names, or an enclosing expression depends on the name.
        explains: |case| {
            case.has_operator(BinaryOp::Atan2)
                && (case.is_equal_ignoring_names() || case.query.contains("__name__"))
        },
    },
    KnownDifference {
        name: "filter operators reject many-to-one matches",
        since: "3.9.0",
        note: "#17668: check more consistently for many-to-one matching in filter binary operators",
        explains: |case| {
            let messages = [
                "multiple matches for labels: many-to-one matching must be explicit",
                "grouping labels must ensure unique matches",
            ];
            let is_filter = |kind: &ExprKind| match kind {
                ExprKind::Binary(b) => b.op.is_comparison() && !b.return_bool && b.matching.is_some(),
                _ => false,
            };
            case.tricord_rejects(&messages) && case.has_node(is_filter)
        },
    },
    KnownDifference {
        name: "the last digit of powers and trigonometry",
        since: "no release",
        note: "Go's math library may differ from Rust's in the last digit; the comparison tolerates that, \
             but count_values puts all digits in a label, and modulo, trigonometric and date functions \
             amplify the error of a large argument",
        explains: |case| {
            case.has_node(|kind| match kind {
                ExprKind::Aggregate(a) => a.op == AggregateOp::CountValues && uses_math_library(&a.expr),
                ExprKind::Binary(b) => b.op == BinaryOp::Mod && uses_math_library(&b.lhs),
                kind => is_call(kind, &PERIODIC_FUNCTIONS, uses_math_library),
            })
        },
    },
    KnownDifference {
        name: "count_values by several labels over time",
        since: "2.52.0",
        note: "commit 29244fb841: extract count_values implementation; before, each step appended the \
             label to a shared list, which displaced other labels",
        explains: |case| {
            let groups_by_many_labels = |kind: &ExprKind| match kind {
                ExprKind::Aggregate(a) => {
                    a.op == AggregateOp::CountValues && !a.grouping.without && a.grouping.labels.len() > 2
                }
                _ => false,
            };
            matches!(case.time, EvalTime::Range { .. }) && case.has_node(groups_by_many_labels)
        },
    },
    KnownDifference {
        name: "variance of large, nearly equal numbers",
        since: "no release",
        note: "Tricord sums squares exactly; Prometheus uses a running mean, which loses half of the \
             digits for values such as timestamps",
        explains: |case| {
            let is_deviation = |kind: &ExprKind| match kind {
                ExprKind::Aggregate(a) => matches!(a.op, AggregateOp::Stddev | AggregateOp::Stdvar),
                kind => is_call(kind, &[Function::StddevOverTime, Function::StdvarOverTime], |_| true),
            };
            let is_near = |m: &PointMismatch<'_>| {
                m.floats().is_some_and(|(ours, theirs)| (ours - theirs).abs() <= 1e-6 * ours.abs())
            };
            case.has_node(is_deviation) && case.all_mismatches_satisfy(is_near)
        },
    },
    KnownDifference {
        name: "parameters of aggregations",
        since: "no release",
        note: "Prometheus evaluates an aggregation over step-invariant input once, even if its parameter \
             varies over time, and ignores start() and end() in parameters; Tricord evaluates a \
             parameter like any other expression",
        explains: |case| {
            let has_affected_param = |kind: &ExprKind| match kind {
                ExprKind::Aggregate(a) => a.param.as_ref().is_some_and(|param| {
                    let has_at_modifiers =
                        |expr: &Expr| expr.selectors().iter().all(|selector| selector.at.is_some());
                    !param.selectors().is_empty() && (has_at_modifiers(&a.expr) || has_at_modifiers(param))
                }),
                _ => false,
            };
            matches!(case.time, EvalTime::Range { .. }) && case.has_node(has_affected_param)
        },
    },
    KnownDifference {
        name: "timestamp() of @ with an offset",
        since: "no release",
        note: "Prometheus ignores the offset if the argument of timestamp() is a selector with @",
        explains: |case| {
            let has_at_modifier = |expr: &Expr| match &expr.without_parens().kind {
                ExprKind::VectorSelector(selector) => selector.at.is_some(),
                _ => false,
            };
            case.query.contains("offset")
                && case.has_node(|kind| is_call(kind, &[Function::Timestamp], has_at_modifier))
        },
    },
    KnownDifference {
        name: "a range function over a renamed metric",
        since: "no release",
        note: "#18631: series that differ only in their names are merged if they have no step in common",
        explains: |case| {
            let has_several_steps = matches!(case.time, EvalTime::Range { .. })
                || case.has_node(|kind| matches!(kind, ExprKind::Subquery(_)));
            let is_range =
                |kind: &ExprKind| matches!(kind, ExprKind::MatrixSelector(_) | ExprKind::Subquery(_));
            has_several_steps && case.has_node(is_range) && case.prometheus_rejects(&["same labelset"])
        },
    },
    KnownDifference {
        name: "which of two errors is reported",
        since: "no release",
        note: "Prometheus evaluates from left to right; Tricord's data nodes evaluate fragments \
             concurrently, and the first error fails the query",
        explains: |case| {
            let messages = ["same labelset", "found duplicate series", "multiple matches for labels"];
            let matches_vectors =
                |kind: &ExprKind| matches!(kind, ExprKind::Binary(b) if b.matching.is_some());
            case.both_reject(&messages, &messages) && case.count_nodes(matches_vectors) > 1
        },
    },
    KnownDifference {
        name: "a subquery whose range contains no step",
        since: "no release",
        note: "Prometheus evaluates a step-invariant expression once even if the subquery range contains \
             no step, and returns a point after the range; Tricord returns no point",
        explains: |case| {
            let is_subquery = |kind: &ExprKind| matches!(kind, ExprKind::Subquery(_));
            case.has_root(is_subquery)
                && case.all_mismatches_satisfy(|m| m.ours.is_none())
                && case.has_no_series()
        },
    },
    KnownDifference {
        name: "averages are computed from sums",
        since: "3.5.0",
        note: "#14413 (2.55.0), #16773: values are summed before the division, so a zero average has no \
             rounding error; in 2.42, roots, logarithms, comparisons and count_values expose that error",
        explains: |case| {
            let is_average = |kind: &ExprKind| match kind {
                ExprKind::Aggregate(a) => a.op == AggregateOp::Avg,
                kind => is_call(kind, &[Function::AvgOverTime], |_| true),
            };
            let is_zero =
                |m: &PointMismatch<'_>| m.floats().is_some_and(|(ours, _)| ours == 0.0 || !ours.is_finite());
            case.has_node(is_average)
                && !case.has_root(is_average)
                && (case.has_node(is_count_values)
                    || case.has_operator(BinaryOp::Mod)
                    || case.all_mismatches_satisfy(is_zero))
        },
    },
    KnownDifference {
        name: "infinity in linear regression",
        since: "2.54.0",
        note: "#14362: a sum that includes infinity is infinite, not NaN",
        explains: |case| {
            let is_regression =
                |kind: &ExprKind| is_call(kind, &[Function::Deriv, Function::PredictLinear], |_| true);
            let is_nan = |m: &PointMismatch<'_>| m.floats().is_some_and(|(_, theirs)| theirs.is_nan());
            case.has_node(is_regression)
                && (!case.has_root(is_regression) || case.all_mismatches_satisfy(is_nan))
        },
    },
    KnownDifference {
        name: "infinity in stddev and stdvar",
        since: "3.0.0",
        note: "#14941: fix stddev+stdvar aggregations to treat Infinity consistently",
        explains: |case| {
            let is_deviation = |kind: &ExprKind| match kind {
                ExprKind::Aggregate(a) => matches!(a.op, AggregateOp::Stddev | AggregateOp::Stdvar),
                _ => false,
            };
            // An enclosing expression can turn a NaN into any difference.
            let is_nan = |m: &PointMismatch<'_>| {
                m.floats().is_some_and(|(ours, theirs)| ours.is_nan() || theirs.is_nan())
            };
            case.has_node(is_deviation)
                && (!case.has_root(is_deviation) || case.all_mismatches_satisfy(is_nan))
        },
    },
    KnownDifference {
        name: "range vectors with @ in time-dependent functions",
        since: "2.51.0",
        note: "#13559: fix wrongly scoped range vectors with @ modifier, where another argument changes with time",
        explains: |case| {
            let may_have_at_modifier = |expr: &Expr| match &expr.without_parens().kind {
                ExprKind::MatrixSelector(matrix) => matrix.selector.at.is_some(),
                ExprKind::Subquery(subquery) => {
                    subquery.at.is_some() || !subquery.expr.selectors().is_empty()
                }
                _ => false,
            };
            let is_subquery = |kind: &ExprKind| matches!(kind, ExprKind::Subquery(_));
            (matches!(case.time, EvalTime::Range { .. }) || case.has_node(is_subquery))
                && case.query.contains('@')
                && case.has_node(|kind| {
                    is_call(
                        kind,
                        &[Function::PredictLinear, Function::QuantileOverTime],
                        may_have_at_modifier,
                    )
                })
        },
    },
    KnownDifference {
        name: "extrapolation of rates",
        since: "2.51.0",
        note: "#13725: constrain extrapolation in rate() to half of sample interval",
        // A counter is not extrapolated below zero. If that limit applies, newer versions extrapolate less
        // far.
        explains: |case| {
            let is_rate = |kind: &ExprKind| is_call(kind, &[Function::Rate, Function::Increase], |_| true);
            let is_smaller_in_tricord =
                |m: &PointMismatch<'_>| m.floats().is_some_and(|(ours, theirs)| ours.abs() <= theirs.abs());
            let are_both_floats = |m: &PointMismatch<'_>| m.floats().is_some();
            if case.has_root(is_rate) && case.count_nodes(is_rate) == 1 {
                return case.all_mismatches_satisfy(is_smaller_in_tricord);
            }
            case.has_node(is_rate)
                && (case.has_node(is_count_values) || case.all_mismatches_satisfy(are_both_floats))
        },
    },
    KnownDifference {
        name: "ties in topk and bottomk",
        since: "2.44.0",
        note: "#12190: faster heap method for topk() and bottomk(); the choice among equal values is \
             unspecified",
        explains: |case| {
            let is_top_k = |kind: &ExprKind| match kind {
                ExprKind::Aggregate(a) => matches!(a.op, AggregateOp::Topk | AggregateOp::Bottomk),
                _ => false,
            };
            case.has_node(is_top_k) && (!case.has_root(is_top_k) || case.is_equal_ignoring_labels())
        },
    },
];
