//! Reads and validates the settings of a [`Service`], according to its table.

use std::collections::BTreeMap;
use std::fmt::{self, Formatter};

use serde::de::{self, DeserializeSeed, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::{Map, Value, json};
use tricord_http_client::{HttpClientConfig, InlineOrFile, Secret};
use tricord_model::HumanDuration;

use super::Service;
use crate::deserialize::reject_entry;
use crate::endpoint::{API_TIMEOUT, WebhookEndpoint};
use crate::global::{ConfigScope, SecretSettings, call_template, validate_timeout};
use crate::text::find_strings;

const COMMON_KEYS: [&str; 3] = ["send_resolved", "http_config", "timeout"];

/// The type and default of a setting.
#[derive(Clone, Copy, Debug)]
pub(super) enum SettingType {
    /// A required secret with a `_file` form, and the key in `global` that has its default.
    Credential(Option<&'static str>),
    /// A template and its default text.
    Template(&'static str),
    /// A template that by default calls the template with this name.
    NamedTemplate(&'static str),
    /// A template that must be set.
    RequiredTemplate,
    /// A map of templates.
    TemplateMap,
    /// A list of maps of templates.
    TemplateRecords,
    /// A part of the request body, in which every string is a template.
    Json,
    /// One of these words. The first is the default.
    Choice(&'static [&'static str]),
    /// A duration and its default, in seconds.
    Seconds(u64),
    Integer,
    Flag,
}

impl SettingType {
    fn default_value(self) -> Value {
        match self {
            Self::Template(text) => json!(text),
            Self::NamedTemplate(name) => json!(call_template(name)),
            Self::Choice(words) => json!(words.first()),
            Self::Seconds(seconds) => json!(seconds),
            Self::Flag => json!(false),
            _ => Value::Null,
        }
    }

    /// Reads the value of the current entry. As in Go, null is the zero value.
    fn read<'de, A: MapAccess<'de>>(self, entries: &mut A) -> Result<Value, A::Error> {
        type Record = BTreeMap<String, Option<String>>;

        Ok(match self {
            Self::TemplateMap => Value::from_iter(entries.next_value::<Record>()?),
            Self::TemplateRecords => {
                entries.next_value::<Vec<Record>>()?.into_iter().map(Value::from_iter).collect()
            }
            Self::Json => entries.next_value()?,
            Self::Choice(words) => entries.next_value_seed(ChoiceSeed(words))?.into(),
            Self::Seconds(_) => {
                let duration: Option<HumanDuration> = entries.next_value()?;
                Value::from(duration.unwrap_or_default().as_millis() / 1_000)
            }
            Self::Integer => entries.next_value::<Option<i64>>()?.into(),
            Self::Flag => entries.next_value::<Option<bool>>()?.unwrap_or_default().into(),
            _ => entries.next_value::<Option<String>>()?.unwrap_or_default().into(),
        })
    }
}

impl Service {
    /// Returns whether `key` is the URL, a credential, or the `_file` form of one.
    fn is_secret_key(&self, key: &str) -> bool {
        let name = key.strip_suffix("_file").unwrap_or(key);
        let is_credential = |(setting, setting_type): &(&str, SettingType)| {
            *setting == name && matches!(setting_type, SettingType::Credential(_))
        };
        name == self.url.name || self.settings.iter().any(is_credential)
    }

    fn describe_unknown_key(&self, key: &str) -> String {
        let names = self.settings.iter().map(|(name, _)| *name);
        let names: Vec<&str> = COMMON_KEYS.into_iter().chain([self.url.name]).chain(names).collect();
        format!("unknown field `{key}`, expected one of `{}`", names.join("`, `"))
    }
}

/// An element of the `*_configs` of a service, before validation.
#[derive(Clone, Debug)]
pub(crate) struct ServiceConfig {
    pub(crate) service: &'static Service,
    pub(crate) send_resolved: Option<bool>,
    http_config: Option<HttpClientConfig>,
    timeout: Option<HumanDuration>,
    secrets: SecretSettings,
    values: Map<String, Value>,
}

/// The validated settings of an integration.
pub(super) struct ServiceSettings {
    pub(super) endpoint: WebhookEndpoint,
    pub(super) credentials: BTreeMap<&'static str, InlineOrFile>,
    /// The token in `http_config`, which identifies the account of some services.
    pub(super) bearer_token: Option<InlineOrFile>,
    /// An object with the other settings.
    pub(super) values: Value,
}

impl ServiceConfig {
    /// Applies the defaults. An error starts with the name of its setting.
    pub(super) fn validate(self, scope: &ConfigScope<'_>) -> Result<ServiceSettings, String> {
        let mut values = json!({});
        for &(name, setting_type) in self.service.settings {
            let value = self.values.get(name).cloned().unwrap_or_else(|| setting_type.default_value());
            let is_required = matches!(setting_type, SettingType::RequiredTemplate);
            if is_required && value.as_str().is_none_or(str::is_empty) {
                return Err(format!("{name} is required"));
            }
            scope.check_templates(find_strings([&value]).into_iter().map(|text| (name, text)))?;
            values[name] = value;
        }
        (self.service.validate)(&values)?;

        let endpoint = self.endpoint(scope)?;
        let mut credentials = BTreeMap::new();
        for &(name, setting_type) in self.service.settings {
            if let SettingType::Credential(global) = setting_type {
                credentials.insert(name, self.credential(name, global, scope)?);
            }
        }

        let authorization = scope.http_config(self.http_config.clone()).authorization.unwrap_or_default();
        let bearer_token =
            scope.secret("credentials", &authorization.credentials, &authorization.credentials_file)?;
        Ok(ServiceSettings { endpoint, credentials, bearer_token, values })
    }

    fn endpoint(&self, scope: &ConfigScope<'_>) -> Result<WebhookEndpoint, String> {
        let setting = &self.service.url;
        let url = self.secret(setting.name, setting.global, setting.default, scope)?;
        let timeout = validate_timeout(self.timeout.unwrap_or_default(), API_TIMEOUT)?;

        let http_config = scope.http_config(self.http_config.clone());
        Ok(WebhookEndpoint::from_source(setting.name, url, http_config, scope.dir)?.with_timeout(timeout))
    }

    fn credential(
        &self,
        name: &str,
        global: Option<&str>,
        scope: &ConfigScope<'_>,
    ) -> Result<InlineOrFile, String> {
        let credential = self.secret(name, global, None, scope)?;
        if let InlineOrFile::Inline(Secret(text)) = &credential {
            // The error could quote the secret.
            scope.templates.check(text).map_err(|_| format!("{name} is not a valid template"))?;
        }
        Ok(credential)
    }

    /// Returns the integration's own value of `name`, or else that of the key `global`, or else `default`.
    fn secret(
        &self,
        name: &str,
        global: Option<&str>,
        default: Option<&str>,
        scope: &ConfigScope<'_>,
    ) -> Result<InlineOrFile, String> {
        let own = self.secrets.get(name, scope.dir)?;
        let inherited = match global {
            Some(key) => {
                scope.service_defaults.get(key, scope.dir).map_err(|error| format!("global: {error}"))?
            }
            None => None,
        };
        let default = default.map(|text| InlineOrFile::Inline(Secret(text.to_owned())));

        own.or(inherited).or(default).ok_or_else(|| match global {
            Some(key) => format!("{name}, {name}_file or global.{key} is required"),
            None => format!("{name} or {name}_file is required"),
        })
    }
}

/// Deserializes the `*_configs` of a service.
pub(crate) struct ServiceListSeed(pub(crate) &'static Service);

impl<'de> DeserializeSeed<'de> for ServiceListSeed {
    type Value = Vec<ServiceConfig>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_seq(self)
    }
}

impl<'de> Visitor<'de> for ServiceListSeed {
    type Value = Vec<ServiceConfig>;

    fn expecting(&self, out: &mut Formatter<'_>) -> fmt::Result {
        out.write_str("a list")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Vec<ServiceConfig>, A::Error> {
        let mut configs = Vec::new();
        while let Some(config) = items.next_element_seed(ServiceSeed(self.0))? {
            configs.push(config);
        }
        Ok(configs)
    }
}

/// Deserializes one element of the `*_configs` of a service.
struct ServiceSeed(&'static Service);

impl<'de> DeserializeSeed<'de> for ServiceSeed {
    type Value = ServiceConfig;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<ServiceConfig, D::Error> {
        deserializer.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for ServiceSeed {
    type Value = ServiceConfig;

    fn expecting(&self, out: &mut Formatter<'_>) -> fmt::Result {
        out.write_str("a map")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<ServiceConfig, A::Error> {
        let service = self.0;
        let mut config = ServiceConfig {
            service,
            send_resolved: None,
            http_config: None,
            timeout: None,
            secrets: SecretSettings::default(),
            values: Map::new(),
        };

        while let Some(key) = entries.next_key::<String>()? {
            let setting = service.settings.iter().find(|(name, _)| *name == key);
            match (key.as_str(), setting) {
                ("send_resolved", _) => config.send_resolved = entries.next_value()?,
                ("http_config", _) => config.http_config = entries.next_value()?,
                ("timeout", _) => config.timeout = entries.next_value()?,
                _ if service.is_secret_key(&key) => config.secrets.read(&key, &mut entries)?,
                (_, Some((_, setting_type))) => {
                    config.values.insert(key.clone(), setting_type.read(&mut entries)?);
                }
                (_, None) => return Err(reject_entry(&mut entries, service.describe_unknown_key(&key))),
            }
        }
        Ok(config)
    }
}

/// Deserializes a [`SettingType::Choice`]. It may be empty.
struct ChoiceSeed(&'static [&'static str]);

impl<'de> DeserializeSeed<'de> for ChoiceSeed {
    type Value = String;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<String, D::Error> {
        let word = Option::<String>::deserialize(deserializer)?.unwrap_or_default();
        if !word.is_empty() && !self.0.contains(&word.as_str()) {
            return Err(de::Error::custom(format!("expected one of \"{}\"", self.0.join("\", \""))));
        }
        Ok(word)
    }
}
