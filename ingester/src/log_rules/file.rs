//! The YAML format of a log rule file.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::Deserialize;
use serde_json::Value;

use crate::decode::labels::short;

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
pub(super) struct File {
    pub(super) hash_key: Option<KeySource>,
    pub(super) rules: Vec<Value>,
}

/// A rule as written in the file.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Rule {
    pub(super) name: String,
    #[serde(default)]
    pub(super) tenants: Vec<String>,
    #[serde(rename = "match")]
    pub(super) matching: Option<String>,
    pub(super) action: Action,
}

/// A rule's action as written in the file.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Action {
    Drop,
    Keep(f64),
    Mask(Mask),
    SetLabels(BTreeMap<String, String>),
    RenameLabels(BTreeMap<String, String>),
    DropLabels(Vec<String>),
    LabelsToMetadata(Vec<String>),
    MetadataToLabels(Vec<String>),
}

/// A `mask` action: the pattern, the fields to search and the replacement.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Mask {
    pub(super) find: String,
    #[serde(default = "line", rename = "in")]
    pub(super) places: Vec<String>,
    pub(super) replace: Option<String>,
    #[serde(default)]
    pub(super) hash: bool,
}

fn line() -> Vec<String> {
    vec![super::mask::LINE.to_owned()]
}

impl File {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let value: Value =
            tricord_yaml::from_str(text).map_err(|error| format!("it is not YAML: {error}"))?;
        let Value::Object(mut fields) = value else {
            return Err("it has no list `rules`".to_owned());
        };
        // A file can be empty briefly while it is being written, which must not disable all rules.
        let Some(Value::Array(rules)) = fields.remove("rules") else {
            return Err("it has no list `rules`; to have none, write `rules: []`".to_owned());
        };
        let hash_key = fields.remove("hash_key").map(|source| key_source(&source)).transpose()?;
        match fields.keys().next() {
            Some(name) => Err(format!("{:?} is neither `rules` nor `hash_key`", short(name))),
            None => Ok(Self { hash_key, rules }),
        }
    }
}

/// Parses `{file: PATH}` or `{variable: NAME}`. The error omits the value, which could be the key itself.
fn key_source(written: &Value) -> Result<KeySource, String> {
    let fields = written.as_object().filter(|fields| fields.len() == 1);
    let text = |name: &str| fields?.get(name)?.as_str().filter(|text| !text.is_empty());
    match (text("file"), text("variable")) {
        (Some(path), _) => Ok(KeySource::File(path.into())),
        (_, Some(name)) => Ok(KeySource::Variable(name.to_owned())),
        _ => Err("hash_key says where the key is: {file: PATH} or {variable: NAME}".to_owned()),
    }
}

/// Identifies a rule in error messages: by name if it has one, otherwise by position.
pub(super) fn name(at: usize, written: &Value) -> String {
    match written["name"].as_str() {
        Some(name) if !name.is_empty() => format!("rule {:?}", short(name)),
        _ => format!("rule {}", at + 1),
    }
}

pub(super) fn rule(written: Value) -> Result<Rule, String> {
    let rule: Rule = serde_json::from_value(written).map_err(|error| error.to_string())?;
    if rule.name.is_empty() { Err("it has no name".to_owned()) } else { Ok(rule) }
}
