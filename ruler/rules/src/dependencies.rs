//! Dependencies between the rules of a group: which rules can run concurrently, and whether range queries can
//! catch up on missed evaluations.

use std::collections::BTreeSet;

use tricord_model::{METRIC_NAME, Matcher};
use tricord_promql::ast::{AtModifier, Expr, ExprKind};

use crate::file::{Alerting, Rule, RuleGroup};
use crate::state::{ALERT_NAME, ALERTS, ALERTS_FOR_STATE};

/// What the rules of a group have to do with each other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dependencies {
    /// For each rule those that it reads, by their places in the group.
    reads: Vec<BTreeSet<usize>>,
    batches: Vec<Vec<usize>>,
    needs_rounds: bool,
}

impl Dependencies {
    /// Finds them in the expressions. A selector without a metric's name may read anything.
    #[must_use]
    pub fn of(group: &RuleGroup) -> Self {
        let rules = &group.rules;
        let read_by = |(at, rule): (usize, &Rule)| {
            // What a template asks for is not looked at: it may be anything that is there by then.
            let asks = rule.alerting().is_some_and(|alerting| has_queries(rule, alerting));
            (0..rules.len()).filter(|other| (asks && *other < at) || reads(rule, &rules[*other])).collect()
        };
        let reads: Vec<BTreeSet<usize>> = rules.iter().enumerate().map(read_by).collect();
        let mut levels: Vec<usize> = Vec::with_capacity(rules.len());
        for (at, rule) in rules.iter().enumerate() {
            // An earlier rule comes first where one of the two reads the other, or both may write the same series.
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

    /// The rules that a rule reads, by their places in the group: itself and later ones too, whose samples are those of the
    /// round before.
    pub fn reads(&self, rule: usize) -> impl Iterator<Item = usize> {
        self.reads.get(rule).into_iter().flatten().copied()
    }

    /// The rules in batches, by their places in the group. Those of one batch may be evaluated at the same time, when the
    /// samples of the batches before can be read.
    #[must_use]
    pub fn batches(&self) -> &[Vec<usize>] {
        &self.batches
    }

    /// Whether many rounds can only be made up for one after the other. Otherwise they can be so rule by rule: one range
    /// query with the group's interval as its step answers all rounds of a rule.
    #[must_use]
    pub fn needs_rounds(&self) -> bool {
        self.needs_rounds
    }
}

/// Whether many rounds can be evaluated rule by rule: none reads what is written later, and no two write the same series.
#[must_use]
pub fn may_go_by_range(group: &RuleGroup) -> bool {
    let mut rules = group.rules.iter().enumerate();
    !Dependencies::of(group).needs_rounds()
        && rules.all(|(at, rule)| !group.rules.iter().skip(at + 1).any(|later| may_write_alike(rule, later)))
}

/// Whether two rules may write the same series. Rules of one name do not where a fixed label tells them apart.
fn may_write_alike(rule: &Rule, other: &Rule) -> bool {
    let is_alert = rule.alerting().is_some();
    if rule.name != other.name || is_alert != other.alerting().is_some() {
        return false;
    }
    // Only those of alerts are templates.
    let is_open = |value: &str| is_alert && value.contains("{{");
    let may_be_equal = |(name, value): (&String, &String)| {
        other.labels.get(name).is_none_or(|other| other == value || is_open(other) || is_open(value))
    };
    rule.labels.iter().all(may_be_equal)
}

/// Whether the expression of a rule reads what another one writes.
fn reads(rule: &Rule, other: &Rule) -> bool {
    let selectors = rule.expression.promql().map(Expr::selectors).unwrap_or_default();
    selectors.iter().any(|selector| selects(&selector.matchers, other))
}

/// Whether a template of an alert has queries.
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

/// Whether an expression has another value within a range query than alone at the same time.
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
    // Durations can use the range and the step of the query, and only there these words stand for calls.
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
        // The label of the first rule may come from its expression, and then be the other's.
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
