//! Decides from a rule's expression what can be done about lines and spans that arrive after their evaluation.

use tricord_logql::ast::{BinaryOp, Comparison, Expr, MetricExpr, RangeOp, VectorOp};
use tricord_model::time_units::NANOS_PER_MS;
use tricord_traceql::ast::{Body, MetricFunction, Op, SecondStage, Series};

use crate::expression::QueryLanguage;
use crate::file::{MAX_LATENESS_MS, Rule};

/// How long an alert must fire if it is sent after its condition has ended. It exceeds Alertmanager's default `group_wait`.
pub const LATE_FIRING_MS: i64 = 45_000;

/// The treatment of a rule's late data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LateDataPolicy {
    /// The rule fires if its condition turns out to have held.
    Alert(ResultTrend),
    /// The results are counts or sums over one interval, so a later sample can include the late data.
    CarryForward,
    /// The results cannot be added up. A later sample has the value of a series that the evaluations have missed.
    Restore(ResultTrend),
}

/// What further data can do to a result, from the most to the least reliable kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ResultTrend {
    /// A series stays in the result, and its value does not fall. Example: a count above a threshold.
    Growing,
    /// A part of the data proves nothing. Example: a ratio.
    Volatile,
    /// A gap in the data can itself put a series in the result. Example: a count below a threshold.
    Shortfall,
}

impl ResultTrend {
    /// Returns the age in milliseconds from which a repeated evaluation can be trusted.
    #[must_use]
    pub fn min_age_ms(self) -> i64 {
        if self == Self::Growing { 0 } else { MAX_LATENESS_MS }
    }
}

impl Rule {
    /// Returns the policy for the group's interval, or `None` if the rule is PromQL or alerts only on absence.
    #[must_use]
    pub fn late_data_policy(&self, interval_ms: i64) -> Option<LateDataPolicy> {
        let text = self.expression.text();
        let (needs_events, trend, is_additive) = match self.expression.language() {
            QueryLanguage::PromQl => return None,
            QueryLanguage::LogQl => {
                let Expr::Metric(expr) = tricord_logql::parse(text).ok()? else { return None };
                let is_additive = is_additive_logql(&expr, interval_ms.saturating_mul(NANOS_PER_MS));
                (needs_lines(&expr), logql_trend(&expr), is_additive)
            }
            QueryLanguage::TraceQl => {
                let Body::Series(series) = tricord_traceql::parse(text).ok()?.body else { return None };
                (true, traceql_trend(&series), is_additive_traceql(&series))
            }
        };

        match self.alerting() {
            Some(_) => needs_events.then_some(LateDataPolicy::Alert(trend)),
            None if is_additive => Some(LateDataPolicy::CarryForward),
            None => Some(LateDataPolicy::Restore(trend)),
        }
    }
}

/// Returns whether more lines can add a series to the result.
fn needs_lines(expr: &MetricExpr) -> bool {
    match expr {
        MetricExpr::Range(range) => range.op != RangeOp::Absent,
        MetricExpr::Vector(vector) => needs_lines(&vector.expr),
        MetricExpr::LabelReplace(replace) => needs_lines(&replace.expr),
        MetricExpr::Binary(binary) => needs_lines(&binary.left) || needs_lines(&binary.right),
        MetricExpr::Number(_) | MetricExpr::VectorOf(_) => false,
    }
}

fn logql_trend(expr: &MetricExpr) -> ResultTrend {
    use ResultTrend::{Growing, Shortfall, Volatile};
    match expr {
        MetricExpr::Range(range) => {
            use RangeOp::{Absent, Bytes, BytesRate, Count, Max, Rate, Sum};
            match range.op {
                Count | Rate | Bytes | BytesRate | Sum | Max => Growing,
                Absent => Shortfall,
                _ => Volatile,
            }
        }
        MetricExpr::Vector(vector) => {
            use VectorOp::{Count, Max, Sort, SortDesc, Sum};
            let own =
                if matches!(vector.op, Sum | Max | Count | Sort | SortDesc) { Growing } else { Volatile };
            own.max(logql_trend(&vector.expr))
        }
        MetricExpr::LabelReplace(replace) => logql_trend(&replace.expr),
        MetricExpr::Binary(binary) => {
            use BinaryOp::{Add, And, Compare, Div, Mul, Or, Unless};
            use Comparison::{Greater, GreaterOrEqual, Less, LessOrEqual};
            let own = match (binary.op, needs_lines(&binary.left), needs_lines(&binary.right)) {
                (Or | And | Add | Mul, _, _)
                | (Div | Compare(Greater | GreaterOrEqual), _, false)
                | (Compare(Less | LessOrEqual), false, _) => Growing,
                (Compare(Greater | GreaterOrEqual), true, true) => Volatile,
                (Compare(_) | Unless, _, _) => Shortfall,
                _ => Volatile,
            };
            own.max(logql_trend(&binary.left)).max(logql_trend(&binary.right))
        }
        MetricExpr::Number(_) | MetricExpr::VectorOf(_) => Growing,
    }
}

fn traceql_trend(series: &Series) -> ResultTrend {
    use MetricFunction::{CountOverTime, HistogramOverTime, MaxOverTime, Rate, SumOverTime};
    use ResultTrend::{Growing, Shortfall, Volatile};
    match series {
        Series::Of(metric) => match metric.function {
            Rate | CountOverTime | SumOverTime(_) | MaxOverTime(_) | HistogramOverTime(_) => Growing,
            _ => Volatile,
        },
        Series::Second(inner, stage) => traceql_trend(inner).max(match stage {
            SecondStage::Filter(Op::Greater | Op::GreaterOrEqual, _) => Growing,
            SecondStage::Filter(..) => Shortfall,
            SecondStage::TopK(_) | SecondStage::BottomK(_) => Volatile,
        }),
        Series::Binary(op, left, right) => {
            let own = match (op, &**right) {
                (Op::Add | Op::Multiply, _) | (Op::Divide, Series::Number(_)) => Growing,
                _ => Volatile,
            };
            own.max(traceql_trend(left)).max(traceql_trend(right))
        }
        Series::Number(_) => Growing,
    }
}

/// Returns whether each line adds its own amount to exactly one evaluation.
fn is_additive_logql(expr: &MetricExpr, interval_ns: i64) -> bool {
    match expr {
        MetricExpr::Range(range) => {
            use RangeOp::{Bytes, BytesRate, Count, Rate, Sum};
            range.range_ns == interval_ns && matches!(range.op, Count | Rate | Bytes | BytesRate | Sum)
        }
        MetricExpr::Vector(vector) => {
            vector.op == VectorOp::Sum && is_additive_logql(&vector.expr, interval_ns)
        }
        MetricExpr::LabelReplace(replace) => is_additive_logql(&replace.expr, interval_ns),
        MetricExpr::Binary(binary) => {
            let keeps_sums = match (binary.op, &binary.right) {
                (BinaryOp::Mul | BinaryOp::Div, MetricExpr::Number(factor)) => *factor > 0.0,
                (BinaryOp::Or, MetricExpr::VectorOf(default)) => *default == 0.0,
                (BinaryOp::Compare(Comparison::Greater), MetricExpr::Number(limit)) => {
                    *limit == 0.0 && !binary.return_bool
                }
                _ => false,
            };
            keeps_sums && is_additive_logql(&binary.left, interval_ns)
        }
        MetricExpr::Number(_) | MetricExpr::VectorOf(_) => false,
    }
}

/// Like [`is_additive_logql`]. The range of a TraceQL rule is always its interval.
fn is_additive_traceql(series: &Series) -> bool {
    match series {
        Series::Of(metric) => {
            use MetricFunction::{CountOverTime, HistogramOverTime, Rate, SumOverTime};
            matches!(metric.function, Rate | CountOverTime | SumOverTime(_) | HistogramOverTime(_))
        }
        Series::Second(inner, SecondStage::Filter(Op::Greater, limit)) => {
            *limit == 0.0 && is_additive_traceql(inner)
        }
        Series::Binary(Op::Multiply | Op::Divide, left, right) => {
            matches!(**right, Series::Number(factor) if factor > 0.0) && is_additive_traceql(left)
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::LateDataPolicy::{Alert, CarryForward, Restore};
    use super::ResultTrend::{Growing, Shortfall, Volatile};
    use crate::file::RuleGroup;

    #[test]
    fn policy_follows_from_the_expression() {
        for (kind, expr, expected) in [
            ("record", r#"sum by (a) (count_over_time({a="b"} |= "x" [1m]))"#, Some(CarryForward)),
            ("record", r#"sum(rate({a="b"} |= "x" [1m])) * 60 or vector(0)"#, Some(CarryForward)),
            ("record", r#"sum(count_over_time({a="b"} |= "x" [5m]))"#, Some(Restore(Growing))),
            ("record", r#"max(count_over_time({a="b"} |= "x" [1m]))"#, Some(Restore(Growing))),
            ("record", r#"count_over_time({a="b"} |= "x" [1m]) > 5"#, Some(Restore(Growing))),
            ("record", "{ status = error } | rate() by (name)", Some(CarryForward)),
            ("record", "{ status = error } | max_over_time(duration)", Some(Restore(Growing))),
            ("record", "up", None),
            ("alert", r#"count_over_time({a="b"} |= "x" [5m]) > 5"#, Some(Alert(Growing))),
            ("alert", r#"5 < count_over_time({a="b"} |= "x" [5m])"#, Some(Alert(Growing))),
            ("alert", r#"count_over_time({a="b"} |= "x" [5m]) < 5"#, Some(Alert(Shortfall))),
            ("alert", r#"rate({a="b"} |= "x" [5m]) / rate({a="b"}[5m]) > 0.1"#, Some(Alert(Volatile))),
            ("alert", "{ status = error } | avg_over_time(duration) > 1", Some(Alert(Volatile))),
            ("alert", "{ status = error } | rate() < 1", Some(Alert(Shortfall))),
            ("alert", r#"absent_over_time({a="b"} |= "x" [5m])"#, None),
        ] {
            let group =
                RuleGroup::parse(&format!("{{name: g, rules: [{{{kind}: r, expr: '{expr}'}}]}}")).unwrap();
            assert_eq!(group.rules[0].late_data_policy(60_000), expected, "{expr}");
        }
    }
}
