//! Prometheus relabeling: rules that rewrite a label set or drop it.
//!
//! A [`RelabelRule`] deserializes from one entry of `relabel_configs` and is validated and compiled at that
//! point. [`relabel`] applies a list of rules to any label set, such as that of a target or an alert.

mod portable_text;
mod sized_labels;
mod write_rules;

use std::collections::BTreeMap;

use md5::{Digest, Md5};
use regex_automata::meta::Regex;
use serde::Deserialize;
use tricord_model::{compile_anchored, expand_template};
use tricord_yaml::null_as_zero;

use sized_labels::SizedLabels;

pub use portable_text::{to_original_text, to_portable_text};
pub use write_rules::{RelabeledSeries, WriteRules, WriteRulesError};

/// Label values by name. An empty value is equivalent to a missing label.
pub type LabelSet = BTreeMap<String, String>;

const DEFAULT_SEPARATOR: &str = ";";
const DEFAULT_REGEX: &str = "(.*)";
const DEFAULT_REPLACEMENT: &str = "$1";
/// Maximum size of a label set during relabeling. Each rule can multiply it, so a few dozen rules could
/// otherwise exhaust the memory.
const MAX_RELABELED_BYTES: usize = 4 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RelabelAction {
    Replace,
    Keep,
    Drop,
    KeepEqual,
    DropEqual,
    HashMod,
    LabelMap,
    LabelDrop,
    LabelKeep,
    Lowercase,
    Uppercase,
}

/// A validated and compiled entry of `relabel_configs`.
#[derive(Clone, Debug, Deserialize)]
#[serde(try_from = "RelabelConfig")]
pub struct RelabelRule {
    action: RelabelAction,
    /// The labels whose values, joined with `separator`, are the input of the rule.
    source_labels: Vec<String>,
    separator: String,
    regex: Regex,
    /// The text of `regex`, because compiled regexes cannot be compared.
    pattern: String,
    modulus: u64,
    /// The label that the rule writes, or compares with its input for `keepequal` and `dropequal`.
    target_label: String,
    replacement: String,
}

impl PartialEq for RelabelRule {
    fn eq(&self, other: &Self) -> bool {
        self.action == other.action
            && self.source_labels == other.source_labels
            && self.separator == other.separator
            && self.pattern == other.pattern
            && self.modulus == other.modulus
            && self.target_label == other.target_label
            && self.replacement == other.replacement
    }
}

/// An entry of `relabel_configs` before validation.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct RelabelConfig {
    source_labels: Vec<String>,
    #[serde(deserialize_with = "null_as_zero")]
    separator: Option<String>,
    #[serde(deserialize_with = "null_as_zero")]
    regex: Option<String>,
    modulus: u64,
    target_label: String,
    #[serde(deserialize_with = "null_as_zero")]
    replacement: Option<String>,
    action: Option<String>,
}

/// Applies `rules` in order. Returns false as soon as a rule drops the label set or makes it larger than 4 MiB.
#[must_use]
pub fn relabel(rules: &[RelabelRule], labels: &mut LabelSet) -> bool {
    let mut labels = SizedLabels::new(labels);
    rules.iter().all(|rule| {
        let adds_labels = rule.action.has_target() || rule.action == RelabelAction::LabelMap;
        rule.apply(&mut labels) && (!adds_labels || labels.bytes() <= MAX_RELABELED_BYTES)
    })
}

impl RelabelAction {
    fn from_name(name: &str) -> Option<Self> {
        Some(match name {
            "replace" => Self::Replace,
            "keep" => Self::Keep,
            "drop" => Self::Drop,
            "keepequal" => Self::KeepEqual,
            "dropequal" => Self::DropEqual,
            "hashmod" => Self::HashMod,
            "labelmap" => Self::LabelMap,
            "labeldrop" => Self::LabelDrop,
            "labelkeep" => Self::LabelKeep,
            "lowercase" => Self::Lowercase,
            "uppercase" => Self::Uppercase,
            _ => return None,
        })
    }

    /// Returns the fields that this action ignores. Setting them is rejected as a likely mistake.
    fn unused_fields(self) -> &'static [&'static str] {
        match self {
            Self::KeepEqual | Self::DropEqual => &["separator", "regex", "modulus", "replacement"],
            Self::LabelDrop | Self::LabelKeep => {
                &["source_labels", "separator", "modulus", "target_label", "replacement"]
            }
            Self::Lowercase | Self::Uppercase => &["replacement"],
            _ => &[],
        }
    }

    fn has_target(self) -> bool {
        !matches!(self, Self::Keep | Self::Drop | Self::LabelMap | Self::LabelDrop | Self::LabelKeep)
    }
}

impl TryFrom<RelabelConfig> for RelabelRule {
    type Error = String;

    fn try_from(config: RelabelConfig) -> Result<Self, String> {
        let name = config.action.as_deref().unwrap_or("replace").to_ascii_lowercase();
        let action =
            RelabelAction::from_name(&name).ok_or_else(|| format!("unknown relabel action {name:?}"))?;
        // An empty value in an unused field has no effect.
        let is_overridden = |field: &Option<String>, default: &str| {
            field.as_ref().is_some_and(|text| !text.is_empty() && text != default)
        };
        let is_set = |field: &&&str| match **field {
            "source_labels" => !config.source_labels.is_empty(),
            "separator" => is_overridden(&config.separator, DEFAULT_SEPARATOR),
            "regex" => is_overridden(&config.regex, DEFAULT_REGEX),
            "modulus" => config.modulus != 0,
            "target_label" => !config.target_label.is_empty(),
            _ => is_overridden(&config.replacement, DEFAULT_REPLACEMENT),
        };
        if let Some(field) = action.unused_fields().iter().find(is_set) {
            return Err(format!("action {name} does not use {field}; remove it"));
        }
        if action.has_target() && config.target_label.is_empty() {
            return Err(format!("action {name} needs a target_label"));
        }
        if action == RelabelAction::HashMod && config.modulus == 0 {
            return Err("action hashmod needs a modulus greater than 0".to_owned());
        }
        let replacement = config.replacement.unwrap_or_else(|| DEFAULT_REPLACEMENT.to_owned());
        if action == RelabelAction::LabelMap && replacement.is_empty() {
            return Err("action labelmap needs a replacement, which is the new label name".to_owned());
        }
        let pattern = config.regex.unwrap_or_else(|| DEFAULT_REGEX.to_owned());
        let regex = compile_anchored(&pattern);
        Ok(Self {
            action,
            source_labels: config.source_labels,
            separator: config.separator.unwrap_or_else(|| DEFAULT_SEPARATOR.to_owned()),
            regex: regex.map_err(|error| format!("regex: {error}"))?,
            pattern,
            modulus: config.modulus,
            target_label: config.target_label,
            replacement,
        })
    }
}

impl RelabelRule {
    /// Applies the rule. Returns false if it drops the label set.
    fn apply(&self, labels: &mut SizedLabels<'_>) -> bool {
        let value = |name: &String| labels.as_map().get(name).map_or("", String::as_str);
        let joined = self.source_labels.iter().map(value).collect::<Vec<_>>().join(&self.separator);
        match self.action {
            RelabelAction::Keep => return self.regex.is_match(&joined),
            RelabelAction::Drop => return !self.regex.is_match(&joined),
            RelabelAction::KeepEqual => return value(&self.target_label) == joined,
            RelabelAction::DropEqual => return value(&self.target_label) != joined,
            RelabelAction::Replace if joined.len() > MAX_RELABELED_BYTES => return false,
            RelabelAction::Replace => {
                if let Some([name, value]) =
                    self.expand_templates([&self.target_label, &self.replacement], &joined)
                {
                    labels.set(name, value);
                }
            }
            RelabelAction::Lowercase => {
                labels.set(self.target_label.clone(), joined.chars().map(to_lower).collect())
            }
            RelabelAction::Uppercase => {
                labels.set(self.target_label.clone(), joined.chars().map(to_upper).collect())
            }
            RelabelAction::HashMod => {
                labels.set(self.target_label.clone(), (md5_low_64_bits(&joined) % self.modulus).to_string());
            }
            RelabelAction::LabelMap => {
                let renamed = |(name, value): (&String, &String)| {
                    self.expand_templates([&self.replacement], name).map(|[name]| (name, value.clone()))
                };
                // Collect first, so that the new labels are not matched again.
                for (name, value) in labels.as_map().iter().filter_map(renamed).collect::<Vec<_>>() {
                    labels.set(name, value);
                }
            }
            RelabelAction::LabelDrop => labels.retain(|name| !self.regex.is_match(name)),
            RelabelAction::LabelKeep => labels.retain(|name| self.regex.is_match(name)),
        }
        true
    }

    /// Expands `templates` with the capture groups of `text`. Returns `None` if the regex does not match.
    fn expand_templates<const N: usize>(&self, templates: [&String; N], text: &str) -> Option<[String; N]> {
        let mut groups = self.regex.create_captures();
        self.regex.captures(text, &mut groups);
        groups
            .is_match()
            .then(|| templates.map(|template| expand_template(template, &self.regex, &groups, text)))
    }
}

/// Converts one character as Prometheus does: a character whose uppercase form has several characters is
/// unchanged.
fn to_upper(letter: char) -> char {
    let mut upper = letter.to_uppercase();
    if upper.len() == 1 { upper.next().unwrap_or(letter) } else { letter }
}

fn to_lower(letter: char) -> char {
    letter.to_lowercase().next().unwrap_or(letter)
}

/// Computes the `hashmod` hash. It must match Prometheus, so that both assign targets to the same shards.
fn md5_low_64_bits(text: &str) -> u64 {
    Md5::digest(text.as_bytes()).iter().skip(8).fold(0, |number, byte| (number << 8) | u64::from(*byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_rules(yaml: &str) -> Vec<RelabelRule> {
        tricord_yaml::from_str(yaml).unwrap()
    }

    /// Applies the rules to `a="Foo", b="bar", pod_name="x-1"`. Returns `None` if they drop the label set.
    fn apply_rules(yaml: &str) -> Option<String> {
        let pairs = [("a", "Foo"), ("b", "bar"), ("pod_name", "x-1")];
        let mut labels: LabelSet = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        relabel(&parse_rules(yaml), &mut labels).then(|| {
            let formatted: Vec<String> =
                labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
            formatted.join(" ")
        })
    }

    #[test]
    fn actions_match_prometheus() {
        let unchanged = "a=Foo b=bar pod_name=x-1";
        for (rule, expected) in [
            ("{source_labels: [a, b], target_label: c}", Some("a=Foo b=bar c=Foo;bar pod_name=x-1")),
            (
                "{source_labels: [a], regex: 'F(.+)', target_label: 'x_${1}', replacement: '$1-1'}",
                Some("a=Foo b=bar pod_name=x-1 x_oo=oo-1"),
            ),
            // The regex is anchored at both ends, and a rule that does not match changes nothing.
            ("{source_labels: [a], regex: F, target_label: b, replacement: z}", Some(unchanged)),
            ("{target_label: b, replacement: ''}", Some("a=Foo pod_name=x-1")),
            // A key without a value is the empty string, not the default.
            ("{source_labels: [a], target_label: b, replacement: null}", Some("a=Foo pod_name=x-1")),
            ("{source_labels: [a], regex: ~, target_label: b}", Some(unchanged)),
            ("{source_labels: [b, b], separator: ~, target_label: b}", Some("a=Foo b=barbar pod_name=x-1")),
            ("{regex: b, replacement: ~, action: labeldrop}", Some("a=Foo pod_name=x-1")),
            ("{target_label: c, replacement: fixed}", Some("a=Foo b=bar c=fixed pod_name=x-1")),
            ("{source_labels: [a], regex: Foo|Bar, action: keep}", Some(unchanged)),
            ("{source_labels: [a], regex: foo, action: keep}", None),
            ("{source_labels: [a, b], separator: '-', regex: Foo-bar, action: Drop}", None),
            ("{source_labels: [none], regex: .+, action: drop}", Some(unchanged)),
            ("{source_labels: [b], target_label: a, action: keepequal}", None),
            ("{source_labels: [b], target_label: b, action: keepequal}", Some(unchanged)),
            ("{source_labels: [b], target_label: b, action: dropequal}", None),
            ("{source_labels: [b], target_label: a, action: dropequal}", Some(unchanged)),
            ("{regex: 'pod_(.+)', action: labelmap}", Some("a=Foo b=bar name=x-1 pod_name=x-1")),
            ("{regex: 'a|pod.*', action: labeldrop}", Some("b=bar")),
            ("{regex: 'a|pod.*', action: labelkeep}", Some("a=Foo pod_name=x-1")),
            ("{source_labels: [a], target_label: a, action: lowercase}", Some("a=foo b=bar pod_name=x-1")),
            ("{source_labels: [b], target_label: b, action: uppercase}", Some("a=Foo b=BAR pod_name=x-1")),
        ] {
            assert_eq!(apply_rules(&format!("[{rule}]")).as_deref(), expected, "{rule}");
        }
    }

    #[test]
    fn rules_see_output_of_earlier_rules() {
        let chained_rules =
            "[{target_label: c, replacement: new}, {source_labels: [c], regex: new, action: drop}]";
        assert_eq!(apply_rules(chained_rules), None);
    }

    #[test]
    fn drops_labels_that_grow_without_bound() {
        let double = "{source_labels: [a, a], target_label: a},";
        assert!(apply_rules(&format!("[{}]", double.repeat(10))).is_some());
        assert_eq!(apply_rules(&format!("[{}]", double.repeat(24))), None);
    }

    #[test]
    fn hashmod_matches_prometheus() {
        // MD5 of "bar" is 37b51d194a7513e45b56f6524f2d51f2.
        assert_eq!(md5_low_64_bits("bar"), 0x5b56_f652_4f2d_51f2);
        let hashed =
            apply_rules("[{source_labels: [b], modulus: 1000, target_label: m, action: hashmod}]").unwrap();
        let expected = 0x5b56_f652_4f2d_51f2_u64 % 1000;
        assert_eq!(hashed, format!("a=Foo b=bar m={expected} pod_name=x-1"));
    }

    #[test]
    fn rejects_invalid_rules_with_reason() {
        for (rule, expected) in [
            ("{action: rename}", "unknown relabel action \"rename\""),
            ("{source_labels: [a]}", "action replace needs a target_label"),
            ("{source_labels: [a], target_label: b, action: hashmod}", "needs a modulus"),
            ("{regex: a, target_label: b, action: labeldrop}", "does not use target_label"),
            ("{source_labels: [a], target_label: b, regex: c, action: keepequal}", "does not use regex"),
            ("{source_labels: [a], regex: '(', action: keep}", "regex: "),
            ("{source_label: [a]}", "unknown field `source_label`"),
        ] {
            let error =
                tricord_yaml::from_str::<Vec<RelabelRule>>(&format!("[{rule}]")).unwrap_err().to_string();
            assert!(error.contains(expected), "{rule}: {error}");
        }
    }
}
