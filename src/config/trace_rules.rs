//! The `--trace-rules` file, which controls sampling on data nodes and in OpenTelemetry SDKs.

use std::path::Path;

use anyhow::{Result, anyhow};
use serde::Deserialize;
use tricord_querier::{TraceRule, TraceRules};

use crate::config::file::{self, RulesFile};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    rules: Vec<serde_yaml_ng::Value>,
    #[serde(default)]
    dry_run: bool,
    #[serde(default)]
    sampled_by_senders: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Rule {
    name: String,
    #[serde(default)]
    tenants: Vec<String>,
    /// The key is optional, but must not be empty if present.
    #[serde(default, rename = "match", deserialize_with = "text")]
    matching: Option<String>,
    keep: f64,
}

/// Deserializes a key without a value as an empty string, to distinguish it from a missing key.
fn text<'de, D: serde::Deserializer<'de>>(value: D) -> Result<Option<String>, D::Error> {
    Ok(Some(Option::<String>::deserialize(value)?.unwrap_or_default()))
}

/// Parses and validates the YAML text of the trace rules.
fn parse(text: &str) -> Result<TraceRules> {
    let File { rules, dry_run, sampled_by_senders } = tricord_yaml::from_str(text)?;
    let rule = |(at, rule): (usize, serde_yaml_ng::Value)| {
        let name = match rule.get("name").and_then(|name| name.as_str()) {
            Some(name) => format!("rule {name:?}"),
            None => format!("rule {}", at + 1),
        };
        let read = || -> Result<TraceRule> {
            let Rule { name, tenants, matching, keep } = serde_yaml_ng::from_value(rule)?;
            Ok(TraceRule { name, tenants, matching, keep })
        };
        read().map_err(|error| {
            tricord_yaml::Error::at_path(text, ["rules", at.to_string().as_str()], format!("{name}: {error}"))
        })
    };
    let rules = rules.into_iter().enumerate().map(rule).collect::<Result<_, _>>()?;
    let rules = TraceRules::new(rules).map_err(|why| anyhow!(why))?;
    Ok(TraceRules { dry_run, sampled_by_senders, ..rules })
}

/// The text of the file.
#[derive(Clone, PartialEq)]
pub struct TraceRulesContent(String);

/// The `--trace-rules` file.
pub type TraceRulesFile = RulesFile<TraceRulesContent>;

impl file::Content for TraceRulesContent {
    type Rules = TraceRules;
    const NAME: &'static str = "trace rules";

    fn read(path: &Path) -> Result<Self> {
        file::read_text(path).map(Self)
    }

    fn rules(&self) -> Result<TraceRules> {
        parse(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_rule_is_named() {
        let rules = parse(
            "rules:\n  - { name: errors, match: '{status = error}', keep: 1 }\n  - { name: rest, keep: 0.05 }\n",
        );
        assert_eq!(rules.unwrap().rules.len(), 2);
        for (text, why) in [
            ("rules:\n  - { name: a, keep: 0.1 }\n  - { name: b }", "rule \"b\": missing field `keep`"),
            ("rules:\n  - { name: a, match: '{', keep: 0.1 }", "rule \"a\": match: "),
            ("rules:\n  - { name: a, match: , keep: 0.1 }", "rule \"a\": match is empty"),
            ("rules:\n  - { name: a, keep: 2 }", "rule \"a\": keep is 2"),
            ("rules:\n  - { keep: 0.5 }", "rule 1: missing field `name`"),
            ("rules:\n  - keep: 0.5", "at line 2 column 5"),
            ("rules: []\nmore: 1", "unknown field `more`"),
            ("", "rules"),
        ] {
            let error = format!("{:#}", parse(text).unwrap_err());
            assert!(error.contains(why), "{text}: {error}");
        }
    }
}
