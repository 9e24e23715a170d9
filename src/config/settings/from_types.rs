//! The list of all settings, made from the types that hold them.
//!
//! Flags, variables, the keys of the file, help and the page of the documentation all come from this one list. A derived
//! struct of flags would have to state each setting a second time, as an option without a default, and could not give it
//! a variable and a key.

use std::sync::LazyLock;

use anyhow::{Result, bail};
use schemars::generate::SchemaSettings;
use serde_json::Value;
use serde_yaml_ng::{Mapping, Value as Yaml};

use super::Settings;
use super::deprecated::older_names;

/// One setting that can be given by flag, variable or file.
#[derive(Clone, Debug)]
pub(crate) struct Setting {
    /// Its key in the file: `retention`, or `ingester.request_timeout`.
    pub(crate) path: String,
    pub(crate) default: Value,
    /// The default in words, where it depends on the machine.
    pub(super) default_in_words: Option<String>,
    /// What it does: the documentation of its field.
    pub(crate) meaning: String,
    /// What help calls its value: `DURATION`, `HOST:PORT`.
    pub(crate) value: String,
    /// The values that there are, where they can be listed.
    pub(crate) choices: Vec<String>,
}

/// The flag of a setting's path, without the dashes in front.
pub(crate) fn flag(path: &str) -> String {
    path.replace(['.', '_'], "-")
}

/// The variable of a setting's path.
pub(super) fn variable(path: &str) -> String {
    format!("TRICORD_{}", path.replace('.', "_").to_uppercase())
}

impl Setting {
    /// The role whose section it is in; `None` for shared settings.
    pub(crate) fn section(&self) -> Option<&str> {
        self.path.split_once('.').map(|(section, _)| section)
    }

    /// All names that it can be given by, the present one last.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        older_names(&self.path).chain([self.path.as_str()])
    }

    pub(crate) fn is_switch(&self) -> bool {
        self.default.is_boolean()
    }

    /// Its default as people read it; `None` where there is no value by default.
    pub(super) fn default_text(&self) -> Option<String> {
        let text = match &self.default {
            _ if self.default_in_words.is_some() => return self.default_in_words.clone(),
            Value::String(text) => text.clone(),
            Value::Array(values) => values.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(","),
            Value::Object(_) | Value::Null => String::new(),
            // Without the `.0` of a rate.
            Value::Number(number) => number.as_f64().unwrap_or_default().to_string(),
            Value::Bool(value) => value.to_string(),
        };
        Some(text).filter(|text| !text.is_empty())
    }

    /// The values that there are, unless its meaning names them.
    pub(super) fn untold_choices(&self) -> &[String] {
        let is_told = self.choices.iter().all(|choice| self.meaning.contains(choice.as_str()));
        if is_told { &[] } else { &self.choices }
    }

    pub(crate) fn help(&self) -> String {
        let default = self.default_text().map(|text| format!(" [default: {text}]")).unwrap_or_default();
        let choices = match self.untold_choices() {
            [] => String::new(),
            choices => format!(" [possible values: {}]", choices.join(", ")),
        };
        format!("{}{default} [env: {}]{choices}", self.meaning, variable(&self.path))
    }

    /// The text of a flag or variable as a value of the file.
    pub(super) fn parse(&self, text: &str) -> Result<Value> {
        match &self.default {
            // A number of bytes may be written in any way that YAML knows.
            Value::String(_) if self.value == "BYTES" => {
                Ok(serde_yaml_ng::from_str::<u64>(text).map_or_else(|_| text.into(), Value::from))
            }
            Value::String(_) => Ok(text.into()),
            // Texts alone can be written without YAML's signs.
            Value::Array(_) if !self.value.starts_with('[') => {
                let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
                Ok(parts.map(Value::from).collect())
            }
            Value::Bool(_) => match text {
                "true" | "1" | "yes" | "on" => Ok(Value::Bool(true)),
                "false" | "0" | "no" | "off" => Ok(Value::Bool(false)),
                _ => bail!("{text:?} is neither true nor false"),
            },
            _ => Ok(tricord_yaml::from_str(text).unwrap_or_else(|_| text.into())),
        }
    }
}

/// Every setting, in the order of the file.
pub(crate) fn all() -> &'static [Setting] {
    static ALL: LazyLock<Vec<Setting>> = LazyLock::new(|| {
        let inline = SchemaSettings::default().with(|settings| settings.inline_subschemas = true);
        let schema = inline.into_generator().into_root_schema_for::<Settings>().to_value();
        let mut settings = Vec::new();
        // The schema does not keep the order of fields.
        if let Ok(Yaml::Mapping(defaults)) = serde_yaml_ng::to_value(Settings::default()) {
            collect(defaults, &schema, "", &mut settings);
        }
        settings
    });
    &ALL
}

fn collect(defaults: Mapping, schema: &Value, prefix: &str, settings: &mut Vec<Setting>) {
    for (name, default) in defaults {
        let name = name.as_str().unwrap_or_default();
        let (path, schema) = (format!("{prefix}{name}"), &schema["properties"][name]);
        match default {
            Yaml::Mapping(inner) if schema["properties"].is_object() => {
                collect(inner, schema, &format!("{path}."), settings);
            }
            default => settings.push(setting(path, default, schema)),
        }
    }
}

fn setting(path: String, default: Yaml, schema: &Value) -> Setting {
    let text = |name: &str| schema[name].as_str().map(str::to_owned);
    let default = serde_json::to_value(default).unwrap_or_default();
    let is_number = default.is_number() || default.is_null();
    let choices = schema["enum"].as_array().into_iter().flatten();
    let described = schema["oneOf"].as_array().into_iter().flatten().map(|choice| &choice["const"]);
    Setting {
        default_in_words: text("x-default"),
        meaning: text("description").unwrap_or_default().replace('\n', " ").trim_end_matches('.').to_owned(),
        value: text("x-value").unwrap_or_else(|| if is_number { "N" } else { "VALUE" }.to_owned()),
        choices: choices.chain(described).filter_map(Value::as_str).map(str::to_owned).collect(),
        path,
        default,
    }
}
