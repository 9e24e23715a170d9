//! A tenant's write relabeling rules. Unlike other relabeling rules, they come from API clients and their
//! results are stored, so their cost is bounded and they must keep series well-formed.

use serde::{Deserialize, Serialize};
use tricord_model::{METRIC_NAME, with_regex_budget};

use crate::sized_labels::SizedLabels;
use crate::{LabelSet, RelabelAction, RelabelConfig, RelabelRule};

const MAX_RULES: usize = 100;
/// Maximum number of source labels of a rule, and of capture group references in one of its fields.
const MAX_RULE_INPUTS: usize = 16;
/// Maximum length of a separator, target label or replacement.
const MAX_FIELD_BYTES: usize = 1024;
/// Maximum size of the labels that a rule is applied to. Each rule can multiply the size of a value.
const MAX_LABEL_SET_BYTES: usize = 128 << 10;
/// The labels that distinguish the series of one histogram or summary.
const BOUND_LABELS: [&str; 2] = ["le", "quantile"];

/// A write relabeling rule before validation. Unlike in a Prometheus file, a key without a value has its default, because
/// stored rules must keep their meaning.
#[derive(Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct WriteRuleConfig {
    source_labels: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    separator: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    regex: Option<String>,
    modulus: u64,
    target_label: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    replacement: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    action: Option<String>,
}

#[derive(Deserialize)]
#[serde(try_from = "WriteRuleConfig")]
struct WriteRule(RelabelRule);

impl TryFrom<WriteRuleConfig> for WriteRule {
    type Error = <RelabelRule as TryFrom<RelabelConfig>>::Error;

    fn try_from(config: WriteRuleConfig) -> Result<Self, Self::Error> {
        let WriteRuleConfig { source_labels, separator, regex, modulus, target_label, replacement, action } =
            config;
        RelabelConfig { source_labels, separator, regex, modulus, target_label, replacement, action }
            .try_into()
            .map(Self)
    }
}

/// An invalid list of write relabeling rules.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct WriteRulesError(pub String);

/// A validated and compiled `write_relabel_configs` list.
#[derive(Debug)]
pub struct WriteRules(Vec<RelabelRule>);

/// The result of applying [`WriteRules`] to a series.
#[derive(Debug, PartialEq, Eq)]
pub enum RelabeledSeries {
    /// The labels are unchanged.
    Unchanged,
    /// The series has these new labels.
    Changed(LabelSet),
    /// A rule dropped the series.
    Dropped,
    /// The result cannot be stored, for this reason.
    Invalid(&'static str),
}

impl WriteRules {
    /// Maximum size of a tenant's rules in YAML.
    pub const MAX_TEXT_BYTES: usize = 32 << 10;

    /// Parses and validates a YAML list of rules.
    ///
    /// # Errors
    /// A user-facing message if a rule is invalid, exceeds a limit, removes the metric name, or changes `le`
    /// or `quantile`.
    pub fn parse(text: &str) -> Result<Self, WriteRulesError> {
        if text.len() > Self::MAX_TEXT_BYTES {
            let (bytes, limit) = (text.len(), Self::MAX_TEXT_BYTES);
            return Err(WriteRulesError(format!(
                "the rules have {bytes} bytes, which exceeds the limit of {limit}"
            )));
        }
        if text.trim().is_empty() {
            return Err(WriteRulesError(
                "expected a YAML list of relabeling rules, but the text is empty".to_owned(),
            ));
        }
        let rules = with_regex_budget(|| tricord_yaml::from_str::<Vec<WriteRule>>(text))
            .map_err(|error| WriteRulesError(error.to_string()))?
            .map_err(|error| WriteRulesError(format!("invalid list of relabeling rules: {error}")))?;
        let rules: Vec<RelabelRule> = rules.into_iter().map(|rule| rule.0).collect();

        if rules.len() > MAX_RULES {
            return Err(WriteRulesError(format!(
                "there are {} rules, which exceeds the limit of {MAX_RULES}",
                rules.len()
            )));
        }
        for (index, rule) in rules.iter().enumerate() {
            let checked = check_size(rule).and_then(|()| check_protected_labels(rule));
            checked.map_err(|reason| WriteRulesError(format!("rule {}: {reason}", index + 1)))?;
        }
        Ok(Self(rules))
    }

    /// Returns the source labels of the rules that drop series.
    pub fn filter_labels(&self) -> impl Iterator<Item = &str> {
        use RelabelAction::{Drop, DropEqual, Keep, KeepEqual};
        let filters = self.0.iter().filter(|rule| matches!(rule.action, Keep | Drop | KeepEqual | DropEqual));
        filters.flat_map(|rule| &rule.source_labels).map(String::as_str)
    }

    /// Returns whether a `labeldrop` rule matches `name`.
    #[must_use]
    pub fn drops_label(&self, name: &str) -> bool {
        self.0.iter().any(|rule| matches!(rule.action, RelabelAction::LabelDrop) && rule.regex.is_match(name))
    }

    /// Applies the rules to a series whose labels are sorted by name and have no empty values.
    #[must_use]
    pub fn apply(&self, original: &[(&str, &str)]) -> RelabeledSeries {
        let mut labels: LabelSet =
            original.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();

        let mut sized = SizedLabels::new(&mut labels);
        for rule in &self.0 {
            if sized.bytes() > MAX_LABEL_SET_BYTES {
                return RelabeledSeries::Invalid("its labels exceed 128 KiB");
            }
            if !rule.apply(&mut sized) {
                return RelabeledSeries::Dropped;
            }
        }

        // Validation cannot rule out these results, because names and values may come from capture groups.
        let changes_label = |name: &str| {
            let before = original.iter().find(|(other, _)| *other == name).map(|(_, value)| *value);
            before != labels.get(name).map(String::as_str)
        };
        if labels.iter().map(|(name, value)| (name.as_str(), value.as_str())).eq(original.iter().copied()) {
            RelabeledSeries::Unchanged
        } else if !labels.contains_key(METRIC_NAME) {
            RelabeledSeries::Invalid("the rules remove its metric name")
        } else if BOUND_LABELS.into_iter().any(changes_label) {
            RelabeledSeries::Invalid("the rules change its le or quantile label")
        } else {
            RelabeledSeries::Changed(labels)
        }
    }
}

fn check_size(rule: &RelabelRule) -> Result<(), String> {
    if rule.source_labels.len() > MAX_RULE_INPUTS {
        return Err(format!("source_labels has more than {MAX_RULE_INPUTS} labels"));
    }
    let fields = [
        ("separator", &rule.separator),
        ("target_label", &rule.target_label),
        ("replacement", &rule.replacement),
    ];
    for (field, text) in fields {
        if text.len() > MAX_FIELD_BYTES || text.matches('$').count() > MAX_RULE_INPUTS {
            return Err(format!(
                "{field} has more than {MAX_FIELD_BYTES} bytes or {MAX_RULE_INPUTS} capture group references"
            ));
        }
    }
    Ok(())
}

fn check_protected_labels(rule: &RelabelRule) -> Result<(), String> {
    let removes = |name: &str| match rule.action {
        RelabelAction::LabelDrop => rule.regex.is_match(name),
        RelabelAction::LabelKeep => !rule.regex.is_match(name),
        RelabelAction::Replace => rule.target_label == name && rule.replacement.is_empty(),
        _ => false,
    };
    let overwrites = |name: &str| match rule.action {
        RelabelAction::KeepEqual | RelabelAction::DropEqual => false,
        RelabelAction::LabelMap => rule.replacement == name,
        action => action.has_target() && rule.target_label == name,
    };
    if removes(METRIC_NAME) {
        return Err(format!(
            "cannot remove the metric name ({METRIC_NAME}); to drop series, use action drop"
        ));
    }
    match BOUND_LABELS.into_iter().find(|&name| removes(name) || overwrites(name)) {
        Some(name) => Err(format!(
            "cannot remove or overwrite the label {name}, because that would corrupt histograms and summaries"
        )),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_without_a_value_keeps_its_default() {
        let parse = |keys: &str| {
            WriteRules::parse(&format!("[{{source_labels: [a], target_label: b{keys}}}]")).unwrap().0
        };
        assert!(parse(", regex: null, replacement: ~, separator: ~") == parse(""));
    }

    #[test]
    fn rejects_rules_that_corrupt_series() {
        for (rule, expected) in [
            ("{action: labeldrop, regex: 'l.*'}", "rule 1: cannot remove or overwrite the label le"),
            ("{action: labelkeep, regex: '__name__|le'}", "the label quantile"),
            ("{action: labelkeep, regex: 'le|quantile'}", "metric name"),
            ("{target_label: __name__, replacement: ''}", "metric name"),
            ("{source_labels: [a], target_label: le}", "the label le"),
            ("{action: labelmap, regex: a, replacement: quantile}", "the label quantile"),
            ("{action: rename}", "unknown relabel action"),
        ] {
            let error = WriteRules::parse(&format!("[{rule}]")).unwrap_err().0;
            assert!(error.contains(expected), "{rule}: {error}");
        }
    }

    #[test]
    fn classifies_results() {
        let check = |rules: &str, expected: RelabeledSeries| {
            let rules = WriteRules::parse(&format!("[{rules}]")).unwrap();
            assert_eq!(rules.apply(&[("__name__", "m"), ("x_le", "1")]), expected);
        };
        check("{action: labeldrop, regex: b}", RelabeledSeries::Unchanged);
        check("{action: drop, source_labels: [le], regex: ''}", RelabeledSeries::Dropped);
        let only_name = LabelSet::from([("__name__".to_owned(), "m".to_owned())]);
        check("{action: labeldrop, regex: x_le}", RelabeledSeries::Changed(only_name));
        let no_name = RelabeledSeries::Invalid("the rules remove its metric name");
        check("{source_labels: [b], target_label: __name__}", no_name);
        let new_bound = RelabeledSeries::Invalid("the rules change its le or quantile label");
        check("{action: labelmap, regex: 'x_(.*)'}", new_bound);
        let doubling = "{source_labels: [x_le, x_le], target_label: x_le},".repeat(40);
        check(&doubling, RelabeledSeries::Invalid("its labels exceed 128 KiB"));
    }
}
