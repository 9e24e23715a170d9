//! Inhibition: a firing source alert suppresses the notifications for target alerts.

use std::collections::HashMap;

use serde::{Deserialize, Serialize};

use crate::labels::{Fingerprint, LabelSet, label_value};
use crate::matcher::{MatchMap, MatcherSet};

/// One element of `inhibit_rules`. It is serialized with `source_matchers` and `target_matchers` only.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(try_from = "InhibitRuleConfig")]
pub struct InhibitRule {
    #[serde(rename = "source_matchers", serialize_with = "serialize_as_list")]
    source: MatcherSet,
    #[serde(rename = "target_matchers", serialize_with = "serialize_as_list")]
    target: MatcherSet,
    /// The labels that must have the same value in the source and the target.
    equal: Vec<String>,
}

fn serialize_as_list<S: serde::Serializer>(set: &MatcherSet, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq([set])
}

impl InhibitRule {
    fn equal_values<'a>(&self, labels: &'a LabelSet) -> Vec<&'a str> {
        self.equal.iter().map(|name| label_value(labels, name)).collect()
    }
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "an inhibit rule")]
struct InhibitRuleConfig {
    /// Only documents the rule.
    #[serde(rename = "name")]
    _name: Option<String>,
    source_match: MatchMap,
    source_match_re: MatchMap,
    source_matchers: Vec<MatcherSet>,
    target_match: MatchMap,
    target_match_re: MatchMap,
    target_matchers: Vec<MatcherSet>,
    equal: Vec<String>,
}

impl TryFrom<InhibitRuleConfig> for InhibitRule {
    type Error = String;

    fn try_from(rule: InhibitRuleConfig) -> Result<Self, String> {
        if rule.equal.iter().any(String::is_empty) {
            return Err("equal contains an empty label name".to_owned());
        }
        Ok(Self {
            source: MatcherSet::from_config(
                &rule.source_match,
                &rule.source_match_re,
                &rule.source_matchers,
            )?,
            target: MatcherSet::from_config(
                &rule.target_match,
                &rule.target_match_re,
                &rule.target_matchers,
            )?,
            equal: rule.equal,
        })
    }
}

/// Index of the firing alerts that are the source of an inhibit rule.
#[derive(Debug)]
pub struct Inhibitor<'a> {
    /// Each rule, with its sources by the values of the rule's `equal` labels.
    rules: Vec<(&'a InhibitRule, HashMap<Vec<&'a str>, SourceAlerts>)>,
}

/// Representatives of the source alerts that agree in a rule's `equal` labels.
#[derive(Debug)]
struct SourceAlerts {
    first: Fingerprint,
    /// The first source that does not also match the rule's target side.
    first_one_sided: Option<Fingerprint>,
}

impl<'a> Inhibitor<'a> {
    /// Indexes the firing alerts, including silenced and inhibited ones, in linear time.
    #[must_use]
    pub fn new(rules: &'a [InhibitRule], firing: impl Iterator<Item = (Fingerprint, &'a LabelSet)>) -> Self {
        let mut rules: Vec<_> = rules.iter().map(|rule| (rule, HashMap::new())).collect();
        if rules.is_empty() {
            return Self { rules };
        }
        for (fingerprint, labels) in firing {
            for (rule, index) in rules.iter_mut().filter(|(rule, _)| rule.source.matches(labels)) {
                let sources = index
                    .entry(rule.equal_values(labels))
                    .or_insert(SourceAlerts { first: fingerprint, first_one_sided: None });
                if sources.first_one_sided.is_none() && !rule.target.matches(labels) {
                    sources.first_one_sided = Some(fingerprint);
                }
            }
        }
        Self { rules }
    }

    /// Returns an alert that inhibits the alert with `labels`, if there is one.
    ///
    /// Alerts that match both sides of a rule do not inhibit each other, so no alert inhibits itself.
    #[must_use]
    pub fn inhibited_by(&self, labels: &LabelSet) -> Option<Fingerprint> {
        let mut rules =
            self.rules.iter().filter(|(rule, index)| !index.is_empty() && rule.target.matches(labels));
        rules.find_map(|(rule, index)| {
            let sources = index.get(&rule.equal_values(labels))?;
            if rule.source.matches(labels) { sources.first_one_sided } else { Some(sources.first) }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::labels::test_labels;

    /// Checks which of the `firing` alerts, by index, inhibits `target`.
    #[track_caller]
    fn check(rules: &str, firing: &[&str], target: &str, expected: Option<u64>) {
        let rules: Vec<InhibitRule> = tricord_yaml::from_str(rules).unwrap();
        let firing: Vec<_> = firing.iter().map(|labels| test_labels(labels)).collect();
        let inhibitor = Inhibitor::new(&rules, (0..).map(Fingerprint).zip(&firing));
        assert_eq!(inhibitor.inhibited_by(&test_labels(target)), expected.map(Fingerprint));
    }

    #[test]
    fn source_inhibits_targets_with_equal_labels() {
        let rules = "[{source_matchers: [level=high], target_match: {level: low}, equal: [zone, rack]}]";
        check(rules, &["level=high zone=a", "level=high zone=b"], "level=low zone=b", Some(1));
        check(rules, &["level=high"], "level=low", Some(0));
        check(rules, &["level=high zone=a"], "level=low rack=a", None);
        check(rules, &["level=high"], "level=medium", None);
        check(rules, &["level=medium"], "level=low", None);
    }

    #[test]
    fn alerts_that_match_both_sides_do_not_inhibit_each_other() {
        let rules = "[{source_match_re: {source: y.*}, target_matchers: [target=yes]}]";
        let both = "source=yes target=yes";
        check(rules, &[both, "source=y target=yes"], both, None);
        check(rules, &[both, "source=yes"], both, Some(1));
        check(rules, &[both], "target=yes", Some(0));
    }

    #[test]
    fn any_rule_can_inhibit() {
        let rules = "[{source_match: {a: 1}, equal: [zone]}, {source_match: {b: 1}, target_match: {c: 1}}]";
        check(rules, &["a=1 zone=a", "b=1"], "c=1", Some(1));
    }
}
