//! Loads the settings. In increasing order of precedence, the sources are the defaults, the YAML file,
//! `TRICORD_…` environment variables and flags.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, bail};
use serde_json::{Map, Value};
use serde_path_to_error::Segment;
use tricord_model::text::decode_text;
use tricord_runtime::redact_url;

use super::Settings;
use super::from_types::{all, flag_name, variable_name};

/// The sources of settings, in increasing order of precedence.
pub struct SettingsSources<'a> {
    /// The YAML settings file.
    pub file: Option<&'a Path>,
    /// Looks up an environment variable.
    pub environment: &'a dyn Fn(&str) -> Option<String>,
    /// Flag values by setting path.
    pub flags: BTreeMap<String, String>,
}

/// Merges `sources` over the defaults and validates the result.
pub fn load(sources: &SettingsSources<'_>) -> Result<Settings> {
    let mut merged = Value::Object(Map::new());
    let mut file_text = String::new();
    if let Some(path) = sources.file {
        let read_file = || anyhow::Ok(decode_text(&std::fs::read(path)?)?.into_owned());
        file_text = read_file().with_context(|| format!("cannot read settings file {}", path.display()))?;
        merged = parse_file(path, &file_text)?;
    }
    let overrides = Value::Object(parse_overrides(sources)?);
    merge(&mut merged, &overrides);

    let mut settings: Settings = serde_path_to_error::deserialize(&merged).map_err(|error| {
        let path: Vec<String> = error.path().iter().map(segment_name).collect();
        let pointer = format!("/{}", path.join("/"));
        let message = describe_error(&path, merged.pointer(&pointer), error.inner());

        // Only a value from the file has a position.
        let text = if overrides.pointer(&pointer).is_none() { file_text.as_str() } else { "" };
        tricord_yaml::Error::at_path(text, path.iter().map(String::as_str), message)
    })?;
    settings.has_explicit_shards = merged.get("shards").is_some();
    settings.has_explicit_retention = merged.get("retention").is_some();
    settings.has_explicit_traces_full_retention = merged.get("traces_full_retention").is_some();
    // A settings file that was copied from `tricord config` must behave like the defaults.
    settings.proxy.has_explicit_max_samples =
        settings.proxy.max_samples != tricord_proxy::Config::default().max_samples;

    settings.validate()?;
    Ok(settings)
}

/// Returns the values of the environment variables and flags, in the structure of the settings file.
fn parse_overrides(sources: &SettingsSources<'_>) -> Result<Map<String, Value>> {
    let mut overrides = Map::new();
    for setting in all() {
        let variable = variable_name(&setting.path);
        if let Some(text) = (sources.environment)(&variable) {
            let value = setting.parse(&text).with_context(|| format!("environment variable {variable}"))?;
            insert_at_path(&mut overrides, &setting.path, value);
        } else if setting.value_name == "DURATION"
            && (sources.environment)(&format!("{variable}_MS")).is_some()
        {
            // A warning is not enough, because the intended lease or WAL sync interval may protect data.
            bail!("unknown environment variable {variable}_MS; set {variable} to a duration such as 500ms");
        }

        if let Some(text) = sources.flags.get(&setting.path) {
            let value = setting.parse(text).with_context(|| format!("--{}", flag_name(&setting.path)))?;
            insert_at_path(&mut overrides, &setting.path, value);
        }
    }
    Ok(overrides)
}

/// Merges maps key by key. Any other value of `overrides`, including a list, replaces that of `base`.
fn merge(base: &mut Value, overrides: &Value) {
    match (base, overrides) {
        (Value::Object(fields), Value::Object(overrides)) => {
            for (name, value) in overrides {
                merge(fields.entry(name).or_insert(Value::Null), value);
            }
        }
        (base, value) => base.clone_from(value),
    }
}

/// Returns a key, or a list index without brackets.
fn segment_name(segment: &Segment) -> String {
    match segment {
        Segment::Seq { index } => index.to_string(),
        key => key.to_string(),
    }
}

/// Returns a message that names the setting at `path`, whose `value` cannot be deserialized.
fn describe_error(path: &[String], value: Option<&Value>, error: &serde_json::Error) -> String {
    let name = path.join(".");
    let enumeration = all().iter().find(|setting| setting.path == name && !setting.choices.is_empty());
    let reason = match (value, enumeration) {
        (Some(Value::Null), _) => "missing value; set a value or remove the line".to_owned(),
        (Some(value), Some(setting)) => format!("{value} is not one of {}", setting.choices.join(", ")),
        // The error may quote a URL with a password.
        (Some(Value::String(text)), None) => {
            error.to_string().replace(&format!("{text:?}"), &format!("{:?}", redact_url(text)))
        }
        _ => error.to_string(),
    };

    match path {
        [classes, class] if classes == "retention_classes" => format!("retention class {class:?}: {reason}"),
        _ => format!("setting {name}: {reason}"),
    }
}

/// Returns the `TRICORD_…` variables that match no setting and are probably misspelled. Ignores the variables
/// that Kubernetes injects for services named `tricord-…`.
pub(crate) fn unknown_variables(names: impl Iterator<Item = String>) -> Vec<String> {
    const NON_SETTING_VARIABLES: [&str; 5] =
        ["TRICORD_CONFIG", "TRICORD_URL", "TRICORD_TENANT", "TRICORD_CACHE", "TRICORD_VENV"];
    let known: Vec<String> = all().iter().map(|setting| variable_name(&setting.path)).collect();

    let is_from_kubernetes = |name: &str| {
        name.ends_with("_SERVICE_HOST")
            || name.contains("_SERVICE_PORT")
            || name.contains("_PORT_")
            || name.ends_with("_PORT")
    };
    let is_unknown = |name: &String| {
        name.starts_with("TRICORD_")
            && !known.contains(name)
            && !NON_SETTING_VARIABLES.contains(&name.as_str())
            && !is_from_kubernetes(name)
    };
    names.filter(is_unknown).collect()
}

fn insert_at_path(fields: &mut Map<String, Value>, path: &str, value: Value) {
    match path.split_once('.') {
        None => {
            fields.insert(path.to_owned(), value);
        }
        Some((section, rest)) => {
            let inner = fields.entry(section).or_insert_with(|| Value::Object(Map::new()));
            if let Value::Object(inner) = inner {
                insert_at_path(inner, rest, value);
            }
        }
    }
}

/// Parses the settings file. Rejects unknown names, because a misspelled setting would silently have no
/// effect.
fn parse_file(path: &Path, text: &str) -> Result<Value> {
    let display_path = path.display();
    let value: Value = tricord_yaml::from_str(text)
        .with_context(|| format!("settings file {display_path} is not valid YAML"))?;
    let mut fields = match value {
        Value::Null => Map::new(),
        Value::Object(fields) => fields,
        _ => bail!("settings file {display_path} must be a mapping of names to values"),
    };
    remove_empty_sections(&mut fields, "");
    if let Some(name) = find_unknown(&fields, "") {
        let error = tricord_yaml::Error::at_path(text, name.split('.'), format!("unknown setting {name:?}"));
        bail!("settings file {display_path}: {error}; run `tricord config` to list all settings");
    }
    Ok(Value::Object(fields))
}

/// Removes sections, lists and maps whose value is null, which happens if all of their lines are commented
/// out.
fn remove_empty_sections(fields: &mut Map<String, Value>, prefix: &str) {
    fields.retain(|name, value| {
        let path = format!("{prefix}{name}");
        let inner_prefix = format!("{path}.");
        match value {
            Value::Null => !all().iter().any(|setting| {
                let is_collection = setting.default.is_array() || setting.default.is_object();
                setting.path.starts_with(&inner_prefix) || (setting.path == path && is_collection)
            }),
            Value::Object(inner) => {
                remove_empty_sections(inner, &inner_prefix);
                true
            }
            _ => true,
        }
    });
}

/// Returns the path of the first key that matches no setting.
fn find_unknown(fields: &Map<String, Value>, prefix: &str) -> Option<String> {
    fields.iter().find_map(|(name, value)| {
        let path = format!("{prefix}{name}");
        if all().iter().any(|setting| setting.path == path) {
            return None;
        }
        let inner_prefix = format!("{path}.");
        match value {
            Value::Object(inner) if all().iter().any(|setting| setting.path.starts_with(&inner_prefix)) => {
                find_unknown(inner, &inner_prefix)
            }
            _ => Some(path),
        }
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn overrides_extend_maps_and_replace_lists() {
        let mut merged = json!({ "classes": { "a": 1, "b": 2 }, "list": [1, 2], "empty": null });
        merge(&mut merged, &json!({ "classes": { "b": 3, "c": 4 }, "list": [5], "empty": { "d": 6 } }));

        assert_eq!(
            merged,
            json!({ "classes": { "a": 1, "b": 3, "c": 4 }, "list": [5], "empty": { "d": 6 } })
        );
    }

    #[test]
    fn only_a_changed_max_samples_limits_aggregations() {
        let default = Settings::default().proxy.max_samples;

        for (max_samples, expected) in [(default, false), (default + 1, true)] {
            let flags = BTreeMap::from([("proxy.max_samples".to_owned(), max_samples.to_string())]);
            let settings = load(&SettingsSources { file: None, environment: &|_| None, flags }).unwrap();
            assert_eq!(settings.proxy.has_explicit_max_samples, expected);
        }
    }
}
