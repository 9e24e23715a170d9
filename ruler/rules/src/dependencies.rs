//! Dependencies between the rules of a group: which rules can run concurrently, and whether range queries can
//! catch up on missed evaluations.

use std::collections::BTreeSet;

use tricord_model::{METRIC_NAME, Matcher};
use tricord_promql::ast::{AtModifier, Expr, ExprKind};

use crate::file::{AlertingRule, Rule, RuleGroup};
use crate::state::{ALERT_NAME_LABEL, ALERTS, ALERTS_FOR_STATE};

/// The dependency graph of a rule group. Rules are identified by their index in the group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleDependencies {
    /// For each rule, the indexes of the rules whose output it reads.
    inputs: Vec<BTreeSet<usize>>,
    batches: Vec<Vec<usize>>,
    needs_sequential_evaluation: bool,
}

impl RuleDependencies {
    /// Analyzes the expressions of a group. A selector without a metric name may read the output of any rule.
    #[must_use]
    pub fn from_group(group: &RuleGroup) -> Self {
        let rules = &group.rules;
        let find_inputs = |(index, rule): (usize, &Rule)| {
            // Queries in templates are not analyzed, so assume that they read every earlier rule.
            let has_template_queries =
                rule.alerting().is_some_and(|alerting| templates_run_queries(rule, alerting));
            (0..rules.len())
                .filter(|other_index| {
                    (has_template_queries && *other_index < index)
                        || reads_output_of(rule, &rules[*other_index])
                })
                .collect()
        };
        let inputs: Vec<BTreeSet<usize>> = rules.iter().enumerate().map(find_inputs).collect();
        let mut levels: Vec<usize> = Vec::with_capacity(rules.len());
        for (index, rule) in rules.iter().enumerate() {
            // Two rules keep their order if either reads the other's output, or if they may write the same
            // series.
            let must_precede = |earlier: &usize| {
                let (earlier_inputs, current_inputs) = (&inputs[*earlier], &inputs[index]);
                current_inputs.contains(earlier)
                    || earlier_inputs.contains(&index)
                    || may_write_same_series(&rules[*earlier], rule)
            };
            levels
                .push((0..index).filter(must_precede).map(|earlier| levels[earlier] + 1).max().unwrap_or(0));
        }
        let count = levels.iter().max().map_or(0, |level| level + 1);
        let batch = |level| (0..rules.len()).filter(|index| levels[*index] == level).collect();
        let reads_self_or_later =
            inputs.iter().enumerate().any(|(index, rule_inputs)| rule_inputs.range(index..).next().is_some());
        Self {
            batches: (0..count).map(batch).collect(),
            needs_sequential_evaluation: reads_self_or_later || rules.iter().any(Rule::uses_query_range),
            inputs,
        }
    }

    /// Returns the indexes of the rules whose output `rule` reads. They can include the rule itself and later
    /// rules, in which case it reads samples from the previous evaluation.
    pub fn inputs_of(&self, rule: usize) -> impl Iterator<Item = usize> {
        self.inputs.get(rule).into_iter().flatten().copied()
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
    pub fn needs_sequential_evaluation(&self) -> bool {
        self.needs_sequential_evaluation
    }
}

impl Rule {
    /// Returns whether a range query can have other results than the rule's single evaluations.
    #[must_use]
    pub fn uses_query_range(&self) -> bool {
        self.expression.promql().is_some_and(uses_query_range)
    }
}

/// Returns whether several evaluations of a group can be computed with one range query per rule. This
/// requires that [`RuleDependencies::needs_sequential_evaluation`] is false and that no two rules write the
/// same series.
#[must_use]
pub fn supports_range_evaluation(group: &RuleGroup) -> bool {
    let mut rules = group.rules.iter().enumerate();
    !RuleDependencies::from_group(group).needs_sequential_evaluation()
        && rules.all(|(index, rule)| {
            !group.rules.iter().skip(index + 1).any(|later| may_write_same_series(rule, later))
        })
}

/// Returns whether two rules may write the same series: they have the same kind and name, and no static label
/// distinguishes them.
fn may_write_same_series(rule: &Rule, other: &Rule) -> bool {
    let is_alert = rule.alerting().is_some();
    if rule.name != other.name || is_alert != other.alerting().is_some() {
        return false;
    }
    // Only the labels of alerting rules are templates.
    let is_template = |value: &str| is_alert && value.contains("{{");
    let may_be_equal = |(name, value): (&String, &String)| {
        other.labels.get(name).is_none_or(|other| other == value || is_template(other) || is_template(value))
    };
    rule.labels.iter().all(may_be_equal)
}

/// Returns whether the expression of `rule` may select series that `other` writes.
fn reads_output_of(rule: &Rule, other: &Rule) -> bool {
    let selectors = rule.expression.promql().map(Expr::selectors).unwrap_or_default();
    selectors.iter().any(|selector| selects_output_of(&selector.matchers, other))
}

/// Returns whether a label or annotation template of an alerting rule calls `query`.
fn templates_run_queries(rule: &Rule, alerting: &AlertingRule) -> bool {
    let is_query = |token: &str| token == "query";
    let calls_query = |action: &str| action.split(|c: char| !c.is_alphanumeric()).any(is_query);
    let mut templates = rule.labels.values().chain(alerting.annotations.values());
    templates.any(|text| text.split("{{").skip(1).filter_map(|rest| rest.split("}}").next()).any(calls_query))
}

fn selects_output_of(matchers: &[Matcher], other: &Rule) -> bool {
    let accepts =
        |name: &str, value: &str| matchers.iter().filter(|m| m.name == name).all(|m| m.matches(value));
    match other.alerting() {
        None => {
            accepts(METRIC_NAME, &other.name) && other.labels.iter().all(|(name, value)| accepts(name, value))
        }
        Some(_) => {
            (accepts(METRIC_NAME, ALERTS) || accepts(METRIC_NAME, ALERTS_FOR_STATE))
                && accepts(ALERT_NAME_LABEL, &other.name)
        }
    }
}

/// Returns whether an expression depends on the query's start, end, range or step, so that a range query and
/// an instant query can differ at the same timestamp.
fn uses_query_range(expr: &Expr) -> bool {
    let mut found = false;
    expr.walk(&mut |expr| {
        let at_modifier = match &expr.kind {
            ExprKind::VectorSelector(selector) => selector.at,
            ExprKind::MatrixSelector(matrix) => matrix.selector.at,
            ExprKind::Subquery(subquery) => subquery.at,
            _ => None,
        };
        found |= matches!(at_modifier, Some(AtModifier::Start | AtModifier::End));
    });
    // `range()` and `step()` can appear in duration expressions, so search the printed expression for them.
    found || ["range()", "step()"].iter().any(|call| expr.to_string().contains(call))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn dependencies(rules: &str) -> RuleDependencies {
        RuleDependencies::from_group(&RuleGroup::parse(&format!("name: g\nrules:\n{rules}")).unwrap())
    }

    #[test]
    fn rules_run_after_their_inputs() {
        let deps = dependencies(
            "- {record: a, expr: up}\n- {record: b, expr: x}\n- {record: c, expr: a + b}\n\
                        - {alert: D, expr: c > 0}\n- {record: e, expr: 'count(ALERTS{alertname=\"D\"})'}\n\
                        - {record: f, expr: 'count(ALERTS{alertname=\"X\"})'}\n",
        );
        assert_eq!(deps.batches(), [vec![0, 1, 5], vec![2], vec![3], vec![4]]);
        assert_eq!(deps.inputs_of(2).collect::<Vec<_>>(), [0, 1]);
        assert!(!deps.needs_sequential_evaluation());
    }

    #[test]
    fn selector_without_metric_name_depends_on_all_rules() {
        let deps = dependencies(
            "- {record: a, expr: up}\n- {record: b, expr: 'count({job=\"x\"})'}\n- {record: c, expr: up}\n",
        );
        assert_eq!(deps.batches(), [vec![0], vec![1], vec![2]]);
        assert!(deps.needs_sequential_evaluation(), "b reads itself");
    }

    #[test]
    fn rules_that_may_write_the_same_series_keep_their_order() {
        let deps = dependencies(
            "- {record: a, expr: up, labels: {x: '1'}}\n- {record: a, expr: up, labels: {x: '2'}}\n\
                        - {record: a, expr: up, labels: {y: '2'}}\n",
        );
        assert_eq!(deps.batches(), [vec![0, 1], vec![2]]);
    }

    #[test]
    fn needs_sequential_evaluation_if_range_query_would_differ() {
        assert!(dependencies("- {record: a, expr: up @ start()}\n").needs_sequential_evaluation());
        assert!(dependencies("- {record: a, expr: a + up}\n").needs_sequential_evaluation());
        assert!(
            dependencies("- {record: a, expr: b}\n- {record: b, expr: up}\n").needs_sequential_evaluation()
        );
        assert!(
            !dependencies("- {record: a, expr: up @ 5}\n- {record: b, expr: a}\n")
                .needs_sequential_evaluation()
        );
    }

    #[test]
    fn static_labels_distinguish_rules_with_the_same_name() {
        let group = |rules: &str| RuleGroup::parse(&format!("name: g\nrules:\n{rules}")).unwrap();
        let distinct = "- {record: a, expr: up, labels: {x: '1'}}\n- {record: a, expr: 'a{x=\"1\"}', labels: {x: '2'}}\n";
        assert_eq!(RuleDependencies::from_group(&group(distinct)).inputs_of(1).collect::<Vec<_>>(), [0]);
        assert!(supports_range_evaluation(&group(distinct)));
        // The first rule's result may already have `x="2"`, and then collide with the second rule.
        assert!(!supports_range_evaluation(&group(
            "- {record: a, expr: up}\n- {record: a, expr: b, labels: {x: '2'}}\n"
        )));
        assert!(
            !supports_range_evaluation(&group(&distinct.replace("a{x=\"1\"}", "a{y=\"\"}"))),
            "the second rule reads its own output"
        );
        let alerts = "- {alert: A, expr: up, labels: {x: '1'}}\n- {alert: A, expr: up, labels: {x: '2'}}\n";
        assert!(supports_range_evaluation(&group(alerts)));
        assert!(
            !supports_range_evaluation(&group(&alerts.replace('2', "{{ $value }}"))),
            "the template may expand to 1"
        );
    }

    #[test]
    fn template_queries_depend_on_all_earlier_rules() {
        let deps = dependencies(
            "- {record: a, expr: up}\n- alert: B\n  expr: up\n  annotations: {x: '{{ query \"a\" }}'}\n",
        );
        assert_eq!(deps.inputs_of(1).collect::<Vec<_>>(), [0]);
        assert!(!deps.needs_sequential_evaluation());
        let deps = dependencies(
            "- {record: a, expr: up}\n- alert: B\n  expr: up\n  annotations: {x: 'a slow query'}\n",
        );
        assert_eq!(deps.inputs_of(1).count(), 0);
    }
}
