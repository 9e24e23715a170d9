//! The list of all settings, derived from the JSON schema of the settings types.
//!
//! Flags, environment variables, YAML keys, `--help` and the configuration reference are all generated from
//! this list. A struct with clap's derive would have to repeat each setting as an `Option` without a default,
//! and could not also provide its variable and key.

use std::sync::LazyLock;

use anyhow::{Result, bail};
use schemars::generate::SchemaSettings;
use serde_json::Value;
use tricord_yaml::OrderedValue;

use super::Settings;

/// Describes a setting, which can be set by a flag, an environment variable or the settings file.
#[derive(Clone, Debug)]
pub(crate) struct SettingSpec {
    /// Its key in the settings file, such as `retention` or `ingester.request_timeout`.
    pub(crate) path: String,
    pub(crate) default: Value,
    /// A description of the default, if the default depends on the machine.
    pub(super) default_description: Option<String>,
    /// The doc comment of its field.
    pub(crate) description: String,
    /// The value placeholder in `--help`, such as `DURATION` or `HOST:PORT`.
    pub(crate) value_name: String,
    /// The allowed values, if the setting is an enumeration.
    pub(crate) choices: Vec<String>,
}

/// Returns the flag for a setting path, without the leading dashes.
pub(crate) fn flag_name(path: &str) -> String {
    path.replace(['.', '_'], "-")
}

/// Returns the environment variable for a setting path.
pub(super) fn variable_name(path: &str) -> String {
    format!("TRICORD_{}", path.replace('.', "_").to_uppercase())
}

impl SettingSpec {
    /// Returns the section that contains the setting, or `None` for shared settings.
    pub(crate) fn section(&self) -> Option<&str> {
        self.path.split_once('.').map(|(section, _)| section)
    }

    pub(crate) fn is_boolean(&self) -> bool {
        self.default.is_boolean()
    }

    /// Returns the default in human-readable form, or `None` if it is empty.
    pub(crate) fn default_text(&self) -> Option<String> {
        let text = match &self.default {
            _ if self.default_description.is_some() => return self.default_description.clone(),
            Value::String(text) => text.clone(),
            Value::Array(values) => values.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(","),
            Value::Object(_) | Value::Null => String::new(),
            // Formatting through `f64` omits the trailing `.0` of a rate.
            Value::Number(number) => number.as_f64().unwrap_or_default().to_string(),
            Value::Bool(value) => value.to_string(),
        };
        Some(text).filter(|text| !text.is_empty())
    }

    /// Returns the allowed values, unless the description already mentions all of them.
    pub(super) fn undocumented_choices(&self) -> &[String] {
        let is_documented = self.choices.iter().all(|choice| self.description.contains(choice.as_str()));
        if is_documented { &[] } else { &self.choices }
    }

    pub(crate) fn help(&self) -> String {
        let default = self.default_text().map(|text| format!(" [default: {text}]")).unwrap_or_default();
        let choices = match self.undocumented_choices() {
            [] => String::new(),
            choices => format!(" [possible values: {}]", choices.join(", ")),
        };
        format!("{}{default} [env: {}]{choices}", self.description, variable_name(&self.path))
    }

    /// Parses the text of a flag or environment variable into the value that it would have in the settings
    /// file.
    pub(super) fn parse(&self, text: &str) -> Result<Value> {
        match &self.default {
            // A byte count may use any YAML integer notation.
            Value::String(_) if self.value_name == "BYTES" => {
                Ok(tricord_yaml::from_str::<u64>(text).map_or_else(|_| text.into(), Value::from))
            }
            Value::String(_) => Ok(text.into()),
            // A list of strings is comma-separated and needs no YAML syntax.
            Value::Array(_) if !self.value_name.starts_with('[') => {
                let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
                Ok(parts.map(Value::from).collect())
            }
            Value::Bool(_) => match text {
                "true" | "1" | "yes" | "on" => Ok(Value::Bool(true)),
                "false" | "0" | "no" | "off" => Ok(Value::Bool(false)),
                _ => bail!("{text:?} is not a boolean; use true or false"),
            },
            _ => Ok(tricord_yaml::from_str(text).unwrap_or_else(|_| text.into())),
        }
    }
}

/// Returns all settings in declaration order.
pub(crate) fn all() -> &'static [SettingSpec] {
    static ALL: LazyLock<Vec<SettingSpec>> = LazyLock::new(|| {
        let inline = SchemaSettings::default().with(|settings| settings.inline_subschemas = true);
        let schema = inline.into_generator().into_root_schema_for::<Settings>().to_value();
        let mut settings = Vec::new();
        // Iterate over the serialized defaults, because the schema does not preserve field order.
        let defaults =
            serde_json::to_string(&Settings::default()).and_then(|json| serde_json::from_str(&json));
        if let Ok(OrderedValue::Map(defaults)) = defaults {
            collect_settings(defaults, &schema, "", &mut settings);
        }
        settings
    });
    &ALL
}

fn collect_settings(
    defaults: impl IntoIterator<Item = (String, OrderedValue)>,
    schema: &Value,
    prefix: &str,
    settings: &mut Vec<SettingSpec>,
) {
    for (name, default) in defaults {
        let path = format!("{prefix}{name}");
        let schema = &schema["properties"][&name];
        match default {
            OrderedValue::Map(inner) if schema["properties"].is_object() => {
                collect_settings(inner, schema, &format!("{path}."), settings);
            }
            default => settings.push(build_setting(path, default, schema)),
        }
    }
}

fn build_setting(path: String, default: OrderedValue, schema: &Value) -> SettingSpec {
    let text = |name: &str| schema[name].as_str().map(str::to_owned);
    let default = serde_json::to_value(default).unwrap_or_default();
    let is_number = default.is_number() || default.is_null();
    let choices = schema["enum"].as_array().into_iter().flatten();
    let documented_choices = schema["oneOf"].as_array().into_iter().flatten().map(|choice| &choice["const"]);
    SettingSpec {
        default_description: text("x-default"),
        description: text("description")
            .unwrap_or_default()
            .replace('\n', " ")
            .trim_end_matches('.')
            .to_owned(),
        value_name: text("x-value").unwrap_or_else(|| if is_number { "N" } else { "VALUE" }.to_owned()),
        choices: choices.chain(documented_choices).filter_map(Value::as_str).map(str::to_owned).collect(),
        path,
        default,
    }
}
