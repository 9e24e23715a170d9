//! Adapts the PromQL of rules to the metrics that SQL rules and roll-ups write.
//!
//! Such a sample has the timestamp of its period's end, but is written only after the rule's delay, and the next one
//! follows a whole interval later. An ordinary selector may therefore never see it. Each selector gets the delay as an
//! offset, so that its result is the same whenever it is evaluated, and a range that spans the interval if it needs one.

use std::collections::BTreeMap;

use tricord_model::{METRIC_NAME, MatchOp, Tenant};
use tricord_promql::ast::{AtModifier, Duration, Expr, ExprKind, MatrixSelector, RangeMode, VectorSelector};

use crate::expression::{QueryLanguage, RuleExpression};
use crate::file::{RuleGroup, ScheduledRule};

/// The time that a period gets to run and write its samples, unless its interval is shorter.
const MAX_RUN_MS: i64 = 10_000;
/// An instant selector keeps a sample for this long after the next one is due, so that a slow period ends no alert.
const GRACE_MS: i64 = 60_000;
/// The functions that need two samples, and whose result does not grow with the range.
const SLOPE_FUNCTIONS: [&str; 7] =
    ["rate", "irate", "idelta", "deriv", "predict_linear", "changes", "resets"];
/// The functions that need two samples, and whose result is proportional to the range.
const DIFFERENCE_FUNCTIONS: [&str; 2] = ["increase", "delta"];

/// The scheduled rules and their intervals in milliseconds, by the tenant that receives their results.
#[derive(Debug, Default)]
pub struct ScheduledMetrics(BTreeMap<Tenant, Vec<(ScheduledRule, i64)>>);

/// The settings of the rule whose expression is adapted.
#[derive(Clone, Copy, Debug)]
pub struct MetricReader<'a> {
    /// The tenants that the rule queries.
    pub tenants: &'a [Tenant],
    /// How far its query time already lags, in milliseconds.
    pub query_offset_ms: i64,
    /// The lookback of instant selectors, in milliseconds.
    pub lookback_ms: i64,
}

impl ScheduledMetrics {
    /// Adds the scheduled rules of a group that belongs to `tenant`.
    pub fn add_group(&mut self, tenant: &Tenant, group: &RuleGroup, default_interval_ms: i64) {
        let interval_ms = group.interval_ms.unwrap_or(default_interval_ms).max(1);
        for rule in &group.scheduled_rules {
            let target = rule.target_tenant().unwrap_or(tenant);
            self.0.entry(target.clone()).or_default().push((rule.clone(), interval_ms));
        }
    }

    /// Returns the expression to run in place of `expression`, if that reads a scheduled metric.
    #[must_use]
    pub fn adapt(&self, expression: &RuleExpression, reader: MetricReader<'_>) -> Option<RuleExpression> {
        let expr = expression.promql()?;
        expr.selectors().into_iter().find_map(|selector| self.shift(selector, reader))?;

        let mut adapted = expr.clone();
        self.adapt_node(&mut adapted, reader);
        RuleExpression::parse(&adapted.to_string(), Some(QueryLanguage::PromQl)).ok()
    }

    /// If a selector names a scheduled metric, returns it with the offset of that metric, and the metric's interval.
    fn shift(&self, selector: &VectorSelector, reader: MetricReader<'_>) -> Option<(VectorSelector, i64)> {
        let Duration::Constant(offset_ms) = selector.offset else { return None };
        if matches!(selector.at, Some(AtModifier::Time(_))) {
            return None;
        }

        // A regular expression must list only scheduled metrics, because the offset would delay any other.
        let mut matchers = selector.matchers.iter().filter(|one| one.name == METRIC_NAME);
        let names = matchers.find(|one| matches!(one.op, MatchOp::Equal | MatchOp::Regex))?;
        let (mut delay_ms, mut interval_ms) = (0_i64, 0_i64);
        for name in names.value.split('|') {
            let rules = reader.tenants.iter().filter_map(|tenant| self.0.get(tenant)).flatten();
            let mut writers = rules.filter(|(rule, _)| rule.may_write_metric(name)).peekable();
            writers.peek()?;

            for (rule, rule_interval_ms) in writers {
                delay_ms = delay_ms.max(rule.delay_ms);
                interval_ms = interval_ms.max(*rule_interval_ms);
            }
        }

        let lag_ms = delay_ms.saturating_add(interval_ms.min(MAX_RUN_MS));
        let added_ms = lag_ms.saturating_sub(reader.query_offset_ms).max(0);
        let offset = Duration::Constant(offset_ms.saturating_add(added_ms));
        Some((VectorSelector { offset, ..selector.clone() }, interval_ms))
    }

    fn adapt_node(&self, expr: &mut Expr, reader: MetricReader<'_>) {
        let replacement = match &expr.kind {
            ExprKind::VectorSelector(selector) => self.read_latest("last_over_time", selector, reader),
            ExprKind::Call(call) => self.adapt_call(call.func.as_str(), &call.args, reader),
            _ => None,
        };
        let parsed =
            replacement.and_then(|text| RuleExpression::parse(&text, Some(QueryLanguage::PromQl)).ok());
        if let Some(parsed) = parsed.as_ref().and_then(RuleExpression::promql) {
            *expr = parsed.clone();
            return;
        }

        if let ExprKind::VectorSelector(selector) | ExprKind::MatrixSelector(MatrixSelector { selector, .. }) =
            &mut expr.kind
            && let Some((shifted, _)) = self.shift(selector, reader)
        {
            *selector = shifted;
        }
        expr.children_mut().into_iter().for_each(|child| self.adapt_node(child, reader));
    }

    /// Returns a call of `function` over the latest period, if the lookback of an instant selector does not span it.
    fn read_latest(
        &self,
        function: &str,
        selector: &VectorSelector,
        reader: MetricReader<'_>,
    ) -> Option<String> {
        let (selector, interval_ms) = self.shift(selector, reader)?;
        let range_ms = interval_ms.saturating_add(GRACE_MS);

        let selector = VectorSelector { mode: RangeMode::Default, ..selector };
        let range = MatrixSelector { selector, range: Duration::Constant(range_ms) };
        (range_ms > reader.lookback_ms).then(|| format!("{function}({range})"))
    }

    /// Returns a replacement for a call that needs more than the adaptation of its arguments.
    fn adapt_call(&self, function: &str, args: &[Expr], reader: MetricReader<'_>) -> Option<String> {
        let (first, other_args) = args.split_first()?;
        let matrix = match (&first.without_parens().kind, function) {
            (ExprKind::VectorSelector(selector), "absent") => {
                return self.read_latest("absent_over_time", selector, reader);
            }
            (ExprKind::VectorSelector(selector), "timestamp") => {
                return self.read_latest("ts_of_last_over_time", selector, reader);
            }
            (ExprKind::MatrixSelector(matrix), _) => matrix,
            _ => return None,
        };

        let (selector, interval_ms) = self.shift(&matrix.selector, reader)?;
        let Duration::Constant(range_ms) = matrix.range else { return None };
        let is_difference = DIFFERENCE_FUNCTIONS.contains(&function);
        let samples = if is_difference || SLOPE_FUNCTIONS.contains(&function) { 2 } else { 1 };
        let min_range_ms = interval_ms.saturating_mul(samples);
        if range_ms >= min_range_ms {
            return None;
        }

        let range = MatrixSelector { selector, range: Duration::Constant(min_range_ms) };
        let other_args = String::from_iter(other_args.iter().map(|arg| format!(", {arg}")));
        let call = format!("{function}({range}{other_args})");
        Some(if is_difference {
            format!("({call} * {})", range_ms as f64 / min_range_ms as f64)
        } else {
            call
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selectors_wait_for_the_delay_and_span_the_interval() {
        let tenants = [Tenant::default()];
        let mut metrics = ScheduledMetrics::default();
        for group in [
            "{name: a, interval: 5s, rules: [{metrics: fast, delay: 5m, sql: 'SELECT late, sum(total) AS failed FROM t'}]}",
            "{name: b, interval: 1h, rules: [{rollup: slow, selector: m, type: counter}]}",
        ] {
            metrics.add_group(&tenants[0], &RuleGroup::parse(group).unwrap(), 60_000);
        }
        let reader = MetricReader { tenants: &tenants, query_offset_ms: 5_000, lookback_ms: 300_000 };
        let parse = |text: &str| RuleExpression::parse(text, None).unwrap();

        for (text, expected) in [
            ("fast > up", "fast offset 5m > up"),
            ("sum_over_time(fast_failed[1m] offset 1h)", "sum_over_time(fast_failed[1m] offset 65m)"),
            ("fast_late @ end()", "fast_late @ end() offset 5m"),
            ("{__name__=~'fast|fast_failed'}", "{__name__=~'fast|fast_failed'} offset 5m"),
            ("sum(slow) > 0", "sum(last_over_time(slow[61m] offset 65s)) > 0"),
            ("absent(slow)", "absent_over_time(slow[61m] offset 65s)"),
            ("timestamp(slow)", "ts_of_last_over_time(slow[61m] offset 65s)"),
            ("absent_over_time(slow[5m])", "absent_over_time(slow[1h] offset 65s)"),
            ("rate(slow[5m])", "rate(slow[2h] offset 65s)"),
            ("1 / increase(slow[1h])", "1 / (increase(slow[2h] offset 65s) * 0.5)"),
        ] {
            let adapted = metrics.adapt(&parse(text), reader).unwrap();
            assert_eq!(adapted.promql(), parse(expected).promql(), "{text}: {adapted}");
        }

        for text in ["fast_total + fast_sum + slow_sum", "slow @ 5", "{__name__=~'fast|up'}"] {
            assert_eq!(metrics.adapt(&parse(text), reader), None, "{text}");
        }
        let others = [Tenant::self_monitoring()];
        assert_eq!(metrics.adapt(&parse("fast"), MetricReader { tenants: &others, ..reader }), None);
    }
}
