//! Dependencies between the rules of a group: which rules can run concurrently, and whether range queries can
//! catch up on missed evaluations.

use std::collections::BTreeSet;

use tricord_model::{METRIC_NAME, Matcher};
use tricord_promql::ast::{AtModifier, Expr, ExprKind};

use crate::file::{Alerting, Rule, RuleGroup};
use crate::state::{ALERT_NAME, ALERTS, ALERTS_FOR_STATE};

/// The dependency graph of a rule group. Rules are identified by their index in the group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dependencies {
    /// For each rule, the indexes of the rules whose output it reads.
    reads: Vec<BTreeSet<usize>>,
    batches: Vec<Vec<usize>>,
    needs_rounds: bool,
}

impl Dependencies {
    /// Analyzes the expressions of a group. A selector without a metric name may read the output of any rule.
    #[must_use]
    pub fn of(group: &RuleGroup) -> Self {
        let rules = &group.rules;
        let read_by = |(at, rule): (usize, &Rule)| {
            // Queries in templates are not analyzed, so assume that they read every earlier rule.
            let asks = rule.alerting().is_some_and(|alerting| has_queries(rule, alerting));
            (0..rules.len()).filter(|other| (asks && *other < at) || reads(rule, &rules[*other])).collect()
        };
        let reads: Vec<BTreeSet<usize>> = rules.iter().enumerate().map(read_by).collect();
        let mut levels: Vec<usize> = Vec::with_capacity(rules.len());
        for (at, rule) in rules.iter().enumerate() {
            // Two rules keep their order if either reads the other's output, or if they may write the same
            // series.
            let is_bound = |earlier: &usize| {
                let (before, own) = (&reads[*earlier], &reads[at]);
                own.contains(earlier) || before.contains(&at) || may_write_alike(&rules[*earlier], rule)
            };
            levels.push((0..at).filter(is_bound).map(|earlier| levels[earlier] + 1).max().unwrap_or(0));
        }
        let count = levels.iter().max().map_or(0, |level| level + 1);
        let batch = |level| (0..rules.len()).filter(|at| levels[*at] == level).collect();
        let reads_back = reads.iter().enumerate().any(|(at, reads)| reads.range(at..).next().is_some());
        Self {
            batches: (0..count).map(batch).collect(),
            needs_rounds: reads_back
                || rules.iter().any(|rule| rule.expression.promql().is_some_and(uses_query_range)),
            reads,
        }
    }

    /// Returns the indexes of the rules whose output `rule` reads. They can include the rule itself and later
    /// rules, in which case it reads samples from the previous evaluation.
    pub fn reads(&self, rule: usize) -> impl Iterator<Item = usize> {
        self.reads.get(rule).into_iter().flatten().copied()
    }

    /// Returns the rule indexes in batches. The rules of one batch can run concurrently, once the samples of
    /// all earlier batches are readable.
    #[must_use]
    pub fn batches(&self) -> &[Vec<usize>] {
        &self.batches
    }

    /// Returns whether missed evaluations must run one at a time. Otherwise one range query per rule, with
    /// the group's interval as its step, returns the results of all of them.
    #[must_use]
    pub fn needs_rounds(&self) -> bool {
        self.needs_rounds
    }
}

/// Returns whether several evaluations of a group can be computed with one range query per rule. This
/// requires that [`RuleDependencies::needs_sequential_evaluation`] is false and that no two rules write the
/// same series.
#[must_use]
pub fn may_go_by_range(group: &RuleGroup) -> bool {
    let mut rules = group.rules.iter().enumerate();
    !Dependencies::of(group).needs_rounds()
        && rules.all(|(at, rule)| !group.rules.iter().skip(at + 1).any(|later| may_write_alike(rule, later)))
}

/// Returns whether two rules may write the same series: they have the same kind and name, and no static label
/// distinguishes them.
fn may_write_alike(rule: &Rule, other: &Rule) -> bool {
    let is_alert = rule.alerting().is_some();
    if rule.name != other.name || is_alert != other.alerting().is_some() {
        return false;
    }
    // Only the labels of alerting rules are templates.
    let is_open = |value: &str| is_alert && value.contains("{{");
    let may_be_equal = |(name, value): (&String, &String)| {
        other.labels.get(name).is_none_or(|other| other == value || is_open(other) || is_open(value))
    };
    rule.labels.iter().all(may_be_equal)
}

/// Returns whether the expression of `rule` may select series that `other` writes.
fn reads(rule: &Rule, other: &Rule) -> bool {
    let selectors = rule.expression.promql().map(Expr::selectors).unwrap_or_default();
    selectors.iter().any(|selector| selects(&selector.matchers, other))
}

/// Returns whether a label or annotation template of an alerting rule calls `query`.
fn has_queries(rule: &Rule, alerting: &Alerting) -> bool {
    let is_query = |word: &str| word == "query";
    let asks = |action: &str| action.split(|c: char| !c.is_alphanumeric()).any(is_query);
    let mut texts = rule.labels.values().chain(alerting.annotations.values());
    texts.any(|text| text.split("{{").skip(1).filter_map(|rest| rest.split("}}").next()).any(asks))
}

fn selects(matchers: &[Matcher], other: &Rule) -> bool {
    let fits = |name: &str, value: &str| matchers.iter().filter(|m| m.name == name).all(|m| m.matches(value));
    match other.alerting() {
        None => fits(METRIC_NAME, &other.name) && other.labels.iter().all(|(name, value)| fits(name, value)),
        Some(_) => {
            (fits(METRIC_NAME, ALERTS) || fits(METRIC_NAME, ALERTS_FOR_STATE))
                && fits(ALERT_NAME, &other.name)
        }
    }
}

/// Returns whether an expression depends on the query's start, end, range or step, so that a range query and
/// an instant query can differ at the same timestamp.
fn uses_query_range(expr: &Expr) -> bool {
    let mut found = false;
    expr.walk(&mut |expr| {
        let at = match &expr.kind {
            ExprKind::VectorSelector(selector) => selector.at,
            ExprKind::MatrixSelector(matrix) => matrix.selector.at,
            ExprKind::Subquery(subquery) => subquery.at,
            _ => None,
        };
        found |= matches!(at, Some(AtModifier::Start | AtModifier::End));
    });
    // `range()` and `step()` can appear in duration expressions, so search the printed expression for them.
    found || ["range()", "step()"].iter().any(|call| expr.to_string().contains(call))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(rules: &str) -> Dependencies {
        Dependencies::of(&RuleGroup::read(&format!("name: g\nrules:\n{rules}")).unwrap())
    }

    #[test]
    fn rules_that_read_others_come_behind_them() {
        let found = of("- {record: a, expr: up}\n- {record: b, expr: x}\n- {record: c, expr: a + b}\n\
                        - {alert: D, expr: c > 0}\n- {record: e, expr: 'count(ALERTS{alertname=\"D\"})'}\n\
                        - {record: f, expr: 'count(ALERTS{alertname=\"X\"})'}\n");
        assert_eq!(found.batches(), [vec![0, 1, 5], vec![2], vec![3], vec![4]]);
        assert_eq!(found.reads(2).collect::<Vec<_>>(), [0, 1]);
        assert!(!found.needs_rounds());
    }

    #[test]
    fn a_selector_without_a_name_reads_everything() {
        let found = of(
            "- {record: a, expr: up}\n- {record: b, expr: 'count({job=\"x\"})'}\n- {record: c, expr: up}\n",
        );
        assert_eq!(found.batches(), [vec![0], vec![1], vec![2]]);
        assert!(found.needs_rounds(), "b reads itself");
    }

    #[test]
    fn rules_that_may_write_the_same_series_keep_their_order() {
        let found =
            of("- {record: a, expr: up, labels: {x: '1'}}\n- {record: a, expr: up, labels: {x: '2'}}\n\
                        - {record: a, expr: up, labels: {y: '2'}}\n");
        assert_eq!(found.batches(), [vec![0, 1], vec![2]]);
    }

    #[test]
    fn rounds_are_needed_where_a_range_query_answers_otherwise() {
        assert!(of("- {record: a, expr: up @ start()}\n").needs_rounds());
        assert!(of("- {record: a, expr: a + up}\n").needs_rounds());
        assert!(of("- {record: a, expr: b}\n- {record: b, expr: up}\n").needs_rounds());
        assert!(!of("- {record: a, expr: up @ 5}\n- {record: b, expr: a}\n").needs_rounds());
    }

    #[test]
    fn fixed_labels_tell_series_of_one_name_apart() {
        let group = |rules: &str| RuleGroup::read(&format!("name: g\nrules:\n{rules}")).unwrap();
        let apart = "- {record: a, expr: up, labels: {x: '1'}}\n- {record: a, expr: 'a{x=\"1\"}', labels: {x: '2'}}\n";
        assert_eq!(Dependencies::of(&group(apart)).reads(1).collect::<Vec<_>>(), [0]);
        assert!(may_go_by_range(&group(apart)));
        // The first rule's result may already have `x="2"`, and then collide with the second rule.
        assert!(!may_go_by_range(&group(
            "- {record: a, expr: up}\n- {record: a, expr: b, labels: {x: '2'}}\n"
        )));
        assert!(!may_go_by_range(&group(&apart.replace("a{x=\"1\"}", "a{y=\"\"}"))), "it reads itself");
        let alerts = "- {alert: A, expr: up, labels: {x: '1'}}\n- {alert: A, expr: up, labels: {x: '2'}}\n";
        assert!(may_go_by_range(&group(alerts)));
        assert!(!may_go_by_range(&group(&alerts.replace('2', "{{ $value }}"))), "that may be 1");
    }

    #[test]
    fn templates_with_queries_read_all_before_them() {
        let found =
            of("- {record: a, expr: up}\n- alert: B\n  expr: up\n  annotations: {x: '{{ query \"a\" }}'}\n");
        assert_eq!(found.reads(1).collect::<Vec<_>>(), [0]);
        assert!(!found.needs_rounds());
        let found =
            of("- {record: a, expr: up}\n- alert: B\n  expr: up\n  annotations: {x: 'a slow query'}\n");
        assert_eq!(found.reads(1).count(), 0);
    }
}
