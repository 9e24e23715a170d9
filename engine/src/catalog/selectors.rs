//! Builds the label matchers that select exactly the data of some catalog entries.
//!
//! The builder grows a decision tree over the identity labels. Each leaf that has only selected entries
//! becomes one alternative, so the alternatives are disjoint. Each alternative has a matcher that rejects the
//! empty value, as PromQL and LogQL require, which also excludes data that has no identity labels.

use std::collections::{BTreeMap, HashSet};

use tricord_model::text::quote;
use tricord_model::{
    Labels, METRIC_NAME, MatchOp, Matcher, RECORDED_METRICS, RULE_RESULTS, RULE_RESULTS_PATTERN,
    SPAN_METRICS_PREFIX, Signal, VERSION_LABEL, escape_regexp, identity_names,
};

use super::identity::CatalogEntry;

/// The labels that make the most readable selectors, in order of preference.
const PREFERRED_LABELS: [&str; 20] = [
    "service.name",
    "service_name",
    "job",
    "service",
    "app",
    "service.namespace",
    "service_namespace",
    "deployment.environment.name",
    "deployment_environment_name",
    "deployment.environment",
    "deployment_environment",
    "environment",
    "env",
    "namespace",
    "service.instance.id",
    "service_instance_id",
    "instance",
    "k8s.pod.name",
    "k8s_pod_name",
    "pod",
];
/// Limits the size of a regular expression. More values result in more alternatives.
const MAX_VALUES_PER_MATCHER: usize = 1000;

/// Returns alternatives, each a conjunction of matchers, that select the data of the entries of `signal` that
/// `is_selected` accepts and of no other entry.
///
/// The alternatives are disjoint, and empty if nothing is selected. For traces, the matchers name resource
/// attributes. For metrics, they use `__name__` only if no other label separates the entries.
#[must_use]
pub fn build_selectors(
    entries: &[CatalogEntry],
    signal: Signal,
    is_selected: impl Fn(&CatalogEntry) -> bool,
) -> Vec<Vec<Matcher>> {
    let mut root = TreeNode::default();
    for entry in entries.iter().filter(|entry| entry.signal == signal) {
        let side = if is_selected(entry) { &mut root.selected } else { &mut root.excluded };
        side.push(&entry.labels);
    }

    // Records have `version` only for `target_info`, so it is valid only after the metric name is fixed.
    let last_resorts: &[&str] = if signal == Signal::Metrics { &[METRIC_NAME, VERSION_LABEL] } else { &[] };
    let mut names = identity_names(signal).to_vec();
    names.retain(|name| !last_resorts.contains(name));
    names.sort_by_key(|name| PREFERRED_LABELS.iter().position(|other| other == name).unwrap_or(usize::MAX));

    let mut builder = SelectorBuilder { names, last_resorts, alternatives: Vec::new() };
    if !root.selected.is_empty() {
        builder.visit(root);
    }
    builder.alternatives
}

fn label_value<'a>(labels: &'a Labels, name: &str) -> &'a str {
    labels.get(name).unwrap_or_default()
}

/// The label sets that satisfy `matchers`. At least one is selected.
#[derive(Default)]
struct TreeNode<'a> {
    matchers: Vec<Matcher>,
    selected: Vec<&'a Labels>,
    excluded: Vec<&'a Labels>,
}

impl TreeNode<'_> {
    fn has_required_label(&self) -> bool {
        self.matchers.iter().any(|matcher| !matcher.matches_empty())
    }

    fn is_leaf(&self) -> bool {
        self.excluded.is_empty() && self.has_required_label()
    }

    /// Adds a matcher for `name` if all selected label sets have the same value and the matcher is needed.
    fn match_common_value(&mut self, name: &str) {
        let value = label_value(self.selected[0], name);
        if value.is_empty() || self.selected.iter().any(|labels| label_value(labels, name) != value) {
            return;
        }
        let count = self.excluded.len();
        self.excluded.retain(|labels| label_value(labels, name) == value);
        if self.excluded.len() < count || !self.has_required_label() {
            self.matchers.push(Matcher::equal(name, value));
        }
    }

    /// Returns the cost of splitting by `name`, or `None` if all label sets have the same value.
    fn split_cost(&self, name: &str) -> Option<(bool, usize, usize)> {
        let values: HashSet<&str> = self.selected.iter().map(|labels| label_value(labels, name)).collect();
        let excluded = || self.excluded.iter().map(|labels| label_value(labels, name));
        if values.len() == 1 && excluded().all(|value| values.contains(value)) {
            return None;
        }
        let mut unfinished: HashSet<&str> = excluded().filter(|value| values.contains(value)).collect();
        if values.contains("") && !self.has_required_label() {
            unfinished.insert("");
        }
        // A matcher that only requires a label to be absent is rarely needed in the end.
        let is_weak = values.len() == 1 && unfinished.contains("");
        let alternatives = usize::from(unfinished.len() < values.len()) + 2 * unfinished.len();
        Some((is_weak, alternatives, values.len()))
    }
}

struct SelectorBuilder {
    names: Vec<&'static str>,
    last_resorts: &'static [&'static str],
    alternatives: Vec<Vec<Matcher>>,
}

impl SelectorBuilder {
    fn visit(&mut self, mut node: TreeNode<'_>) {
        for name in &self.names {
            if node.is_leaf() {
                break;
            }
            node.match_common_value(name);
        }
        let split = if node.is_leaf() { None } else { self.choose_split(&node) };
        match split {
            Some(name) => self.split(&node, name),
            None if node.has_required_label() => self.alternatives.push(node.matchers),
            None => {}
        }
    }

    fn choose_split(&self, node: &TreeNode<'_>) -> Option<&'static str> {
        let costs = self.names.iter().filter_map(|name| Some((*name, node.split_cost(name)?)));
        let cheapest = costs.min_by_key(|(_, cost)| *cost).map(|(name, _)| name);
        cheapest.or_else(|| self.last_resorts.iter().copied().find(|name| node.split_cost(name).is_some()))
    }

    fn split(&mut self, node: &TreeNode<'_>, name: &str) {
        let mut children: BTreeMap<&str, TreeNode<'_>> = BTreeMap::new();
        for &labels in &node.selected {
            children.entry(label_value(labels, name)).or_default().selected.push(labels);
        }
        for &labels in &node.excluded {
            if let Some(child) = children.get_mut(label_value(labels, name)) {
                child.excluded.push(labels);
            }
        }

        let has_required_label = node.has_required_label();
        let (finished, unfinished): (Vec<_>, Vec<_>) = children.into_iter().partition(|(value, child)| {
            child.excluded.is_empty() && (has_required_label || !value.is_empty())
        });

        let extend = |matcher: Matcher| [node.matchers.as_slice(), &[matcher]].concat();
        let values: Vec<&str> = finished.into_iter().map(|(value, _)| value).collect();
        for chunk in values.chunks(MAX_VALUES_PER_MATCHER) {
            self.alternatives.extend(match_any(name, chunk).into_iter().map(extend));
        }

        for (value, child) in unfinished {
            for matcher in match_any(name, &[value]) {
                let selected = child.selected.clone();
                let excluded = child.excluded.clone();
                self.visit(TreeNode { matchers: extend(matcher), selected, excluded });
            }
        }
    }
}

/// Returns disjoint matchers that together accept the recorded `values` of a label.
fn match_any(name: &str, values: &[&str]) -> Vec<Matcher> {
    let is_metric_name = name == METRIC_NAME;
    let to_pattern = |value: &&str| match *value {
        SPAN_METRICS_PREFIX if is_metric_name => format!("{SPAN_METRICS_PREFIX}.*"),
        RULE_RESULTS if is_metric_name => RULE_RESULTS_PATTERN.to_owned(),
        _ => escape_regexp(value),
    };

    let (op, patterns): (MatchOp, Vec<String>) = match values {
        _ if is_metric_name && values.contains(&"") => {
            let others = RECORDED_METRICS.iter().filter(|metric| !values.contains(metric));
            (MatchOp::NotRegex, others.map(to_pattern).collect())
        }
        [value] if !is_metric_name || ![SPAN_METRICS_PREFIX, RULE_RESULTS].contains(value) => {
            return vec![Matcher::equal(name, value)];
        }
        _ => (MatchOp::Regex, values.iter().map(to_pattern).collect()),
    };

    match Matcher::new(name, op, &patterns.join("|")) {
        Ok(matcher) => vec![matcher],
        // The values are too long for one regular expression.
        Err(_) => values.iter().map(|value| Matcher::equal(name, value)).collect(),
    }
}

/// Formats one alternative as a PromQL, LogQL or profile selector, such as `{a="b", c=~"d|e"}`.
#[must_use]
pub fn format_selector(matchers: &[Matcher]) -> String {
    let format =
        |matcher: &Matcher| format!("{}{}{}", matcher.name, matcher.op.as_str(), quote(&matcher.value));
    format!("{{{}}}", matchers.iter().map(format).collect::<Vec<_>>().join(", "))
}

/// Formats alternatives as a TraceQL condition without braces. It can be an operand of `&&`, and it is
/// `false` if there are no alternatives.
#[must_use]
pub fn format_span_condition(alternatives: &[Vec<Matcher>]) -> String {
    let conjunction = |matchers: &Vec<Matcher>| match matchers.as_slice() {
        [] => "true".to_owned(),
        matchers => matchers.iter().map(format_attribute_condition).collect::<Vec<_>>().join(" && "),
    };
    let conjunctions: Vec<String> = alternatives.iter().map(conjunction).collect();
    match conjunctions.as_slice() {
        [] => "false".to_owned(),
        [only] => only.clone(),
        _ => format!("(({}))", conjunctions.join(") || (")),
    }
}

/// In TraceQL, every comparison with a missing attribute is false, while a matcher sees an empty value.
fn format_attribute_condition(matcher: &Matcher) -> String {
    let comparison = format!("resource.{} {} {}", matcher.name, matcher.op.as_str(), quote(&matcher.value));
    let is_missing = format!(r#"!(resource.{} != "")"#, matcher.name);
    match matcher.op {
        _ if !matcher.matches_empty() => comparison,
        MatchOp::Equal => is_missing,
        _ => format!("({comparison} || {is_missing})"),
    }
}
