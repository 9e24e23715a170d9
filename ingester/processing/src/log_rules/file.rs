//! The YAML format of a log rule file.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::Deserialize;
use serde_json::Value;

use crate::decode::labels::truncate_for_message;

/// The location of the hash key. The rule file never contains the key itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeySource {
    /// A separate file.
    File(PathBuf),
    /// An environment variable.
    Variable(String),
}

/// A rule file. Its rules are deserialized later, one by one, so that an error can name the invalid rule.
#[derive(Debug)]
pub(super) struct RuleFile {
    pub(super) hash_key: Option<KeySource>,
    pub(super) rules: Vec<Value>,
}

/// A rule as written in the file.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RuleConfig {
    pub(super) name: String,
    #[serde(default)]
    pub(super) tenants: Vec<String>,
    #[serde(rename = "match")]
    pub(super) query: Option<String>,
    pub(super) action: ActionConfig,
}

/// A rule's action as written in the file.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum ActionConfig {
    Drop,
    Keep(f64),
    Mask(MaskConfig),
    SetLabels(BTreeMap<String, String>),
    RenameLabels(BTreeMap<String, String>),
    DropLabels(Vec<String>),
    LabelsToMetadata(Vec<String>),
    MetadataToLabels(Vec<String>),
}

/// A `mask` action: the pattern, the fields to search and the replacement.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct MaskConfig {
    pub(super) find: String,
    #[serde(rename = "in")]
    pub(super) targets: Option<Vec<String>>,
    #[serde(default = "default_signals")]
    pub(super) signals: Vec<MaskSignal>,
    pub(super) replace: Option<String>,
    #[serde(default)]
    pub(super) hash: bool,
}

/// The kinds of data that a mask can apply to.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
pub(crate) enum MaskSignal {
    Logs,
    Spans,
    Exemplars,
}

fn default_signals() -> Vec<MaskSignal> {
    vec![MaskSignal::Logs]
}

impl MaskConfig {
    /// Returns whether the mask applies to spans or exemplars.
    pub(super) fn is_beyond_logs(&self) -> bool {
        self.signals.iter().any(|signal| *signal != MaskSignal::Logs)
    }
}

impl RuleFile {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let value: Value = tricord_yaml::from_str(text).map_err(|error| format!("invalid YAML: {error}"))?;
        let Value::Object(mut fields) = value else {
            return Err("missing `rules` list".to_owned());
        };
        // A file can be empty briefly while it is being written, which must not disable all rules.
        let Some(Value::Array(rules)) = fields.remove("rules") else {
            return Err("missing `rules` list; to disable all rules, write `rules: []`".to_owned());
        };
        let hash_key = fields.remove("hash_key").map(|source| parse_key_source(&source)).transpose()?;
        match fields.keys().next() {
            Some(name) => {
                Err(format!("unknown field {:?}; expected `rules` or `hash_key`", truncate_for_message(name)))
            }
            None => Ok(Self { hash_key, rules }),
        }
    }
}

/// Parses `{file: PATH}` or `{variable: NAME}`. The error omits the value, which could be the key itself.
fn parse_key_source(value: &Value) -> Result<KeySource, String> {
    let fields = value.as_object().filter(|fields| fields.len() == 1);
    let string_field = |name: &str| fields?.get(name)?.as_str().filter(|text| !text.is_empty());
    match (string_field("file"), string_field("variable")) {
        (Some(path), _) => Ok(KeySource::File(path.into())),
        (_, Some(name)) => Ok(KeySource::Variable(name.to_owned())),
        _ => Err("invalid hash_key; expected {file: PATH} or {variable: NAME}".to_owned()),
    }
}

/// Identifies a rule in error messages: by name if it has one, otherwise by position.
pub(super) fn describe_rule(index: usize, value: &Value) -> String {
    match value["name"].as_str() {
        Some(name) if !name.is_empty() => format!("rule {:?}", truncate_for_message(name)),
        _ => format!("rule {}", index + 1),
    }
}

pub(super) fn parse_rule(value: Value) -> Result<RuleConfig, String> {
    let rule: RuleConfig = serde_json::from_value(value).map_err(|error| error.to_string())?;
    if rule.query.is_some() && matches!(&rule.action, ActionConfig::Mask(mask) if mask.is_beyond_logs()) {
        return Err("match selects only log records; use a separate rule for spans and exemplars".to_owned());
    }
    if rule.name.is_empty() { Err("name must not be empty".to_owned()) } else { Ok(rule) }
}
