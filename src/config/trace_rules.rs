//! The `--trace-rules` file, which controls sampling on data nodes and in OpenTelemetry SDKs.

use std::path::Path;

use anyhow::Result;
use serde::Deserialize;
use tricord_querier::{TraceRule, TraceRules};

use crate::config::digest;
use crate::config::file::{self, WatchedFile};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawTraceRules {
    rules: Vec<serde_json::Value>,
    #[serde(default)]
    dry_run: bool,
    #[serde(default)]
    sampled_by_senders: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawTraceRule {
    name: String,
    #[serde(default, deserialize_with = "tricord_yaml::null_as_default")]
    tenants: Vec<String>,
    /// The TraceQL query that selects traces. The `match` key is optional, but its value must not be empty.
    #[serde(default, rename = "match", deserialize_with = "deserialize_null_as_empty")]
    matching: Option<String>,
    keep: f64,
}

/// Deserializes a key without a value as an empty string, to distinguish it from a missing key.
fn deserialize_null_as_empty<'de, D: serde::Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<String>, D::Error> {
    Ok(Some(Option::<String>::deserialize(deserializer)?.unwrap_or_default()))
}

/// Parses and validates the YAML text of the trace rules.
fn parse_trace_rules(text: &str) -> Result<TraceRules> {
    let RawTraceRules { rules, dry_run, sampled_by_senders } = tricord_yaml::from_str(text)?;
    let rule = |(index, rule): (usize, serde_json::Value)| {
        let name = match rule.get("name").and_then(|name| name.as_str()) {
            Some(name) => format!("rule {name:?}"),
            None => format!("rule {}", index + 1),
        };
        let convert = || -> Result<TraceRule> {
            let RawTraceRule { name, tenants, matching, keep } = serde_json::from_value(rule)?;
            Ok(TraceRule { name, tenants, matching, keep })
        };
        convert().map_err(|error| {
            tricord_yaml::Error::at_path(
                text,
                ["rules", index.to_string().as_str()],
                format!("{name}: {error}"),
            )
        })
    };
    let rules = rules.into_iter().enumerate().map(rule).collect::<Result<_, _>>()?;
    let rules = TraceRules::new(rules)?;
    Ok(TraceRules { dry_run, sampled_by_senders, ..rules })
}

/// The text of the file.
#[derive(Clone, PartialEq)]
pub struct TraceRulesContent(String);

/// The `--trace-rules` file.
pub type TraceRulesFile = WatchedFile<TraceRulesContent>;

impl file::FileContent for TraceRulesContent {
    type ParsedConfig = TraceRules;
    const DESCRIPTION: &'static str = "trace rules";

    fn shared_digest(&self) -> Option<(String, u64)> {
        Some(("trace_rules".to_owned(), digest(&self.0)))
    }

    fn read(path: &Path) -> Result<Self> {
        file::read_text(path).map(Self)
    }

    fn parse(&self) -> Result<TraceRules> {
        parse_trace_rules(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tenants_without_a_value_are_an_empty_list() {
        let hash = |text: &str| parse_trace_rules(text).unwrap().rules_hash;
        assert_eq!(hash("rules: [{name: a, tenants: , keep: 1}]"), hash("rules: [{name: a, keep: 1}]"));
    }

    #[test]
    fn errors_identify_invalid_rule() {
        let rules = parse_trace_rules(
            "rules:\n  - { name: errors, match: '{status = error}', keep: 1 }\n  - { name: rest, keep: 0.05 }\n",
        );
        assert_eq!(rules.unwrap().rules.len(), 2);
        for (text, expected) in [
            ("rules:\n  - { name: a, keep: 0.1 }\n  - { name: b }", "rule \"b\": missing field `keep`"),
            ("rules:\n  - { name: a, match: '{', keep: 0.1 }", "rule \"a\": match: "),
            ("rules:\n  - { name: a, match: , keep: 0.1 }", "rule \"a\": match is empty"),
            ("rules:\n  - { name: a, keep: 2 }", "rule \"a\": keep must be a fraction from 0 to 1, got 2"),
            ("rules:\n  - { keep: 0.5 }", "rule 1: missing field `name`"),
            ("rules:\n  - keep: 0.5", "at line 2 column 5"),
            ("rules: []\nmore: 1", "unknown field `more`"),
            ("", "rules"),
        ] {
            let error = format!("{:#}", parse_trace_rules(text).unwrap_err());
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
