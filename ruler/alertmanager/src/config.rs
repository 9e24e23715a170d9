//! The alerting configuration: the Alertmanagers, external labels and alert relabeling rules. It is built
//! from a Prometheus-style configuration file, from URLs, or from both.

mod file;

use std::path::Path;
use std::sync::Arc;

use percent_encoding::percent_decode_str;
use reqwest::Url;
use thiserror::Error;
use tricord_discovery::{DiscoverySources, TargetGroup};
use tricord_relabel::{LabelSet, RelabelRule, relabel};

use crate::alertmanager_set::{AlertmanagerSet, strip_credentials};
use crate::expand::expand_variables;
use crate::http::{
    AlertmanagerClient, HttpAuth, HttpSettings, InlineOrFile, Secret, TlsSettings, has_valid_escapes,
};
use crate::notification::{Notification, enforce_tenant_label};
use file::{ConfigFile, DEFAULT_TIMEOUT};

/// An invalid alerting configuration. The message contains no secrets.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct ConfigError(String);

/// A validated alerting configuration. The default has no Alertmanagers.
#[derive(Clone, Debug, Default)]
pub struct Config {
    external_labels: LabelSet,
    relabel: Vec<RelabelRule>,
    pub(crate) sets: Vec<AlertmanagerSet>,
}

impl Config {
    /// Parses the `alerting` and `global` sections of a Prometheus configuration. `global` may only contain
    /// `external_labels`. Relative paths are resolved against `dir`. Blocks while it reads the certificate
    /// and password files.
    ///
    /// The process must have a default rustls provider, such as `tricord_auth::crypto_provider()`.
    ///
    /// # Errors
    /// If a setting is invalid or unsupported, or if a file cannot be read.
    pub fn parse(text: &str, dir: &Path) -> Result<Self, ConfigError> {
        if text.trim().is_empty() {
            // The file may be in the middle of being rewritten, so do not treat it as "no Alertmanagers".
            return Err(ConfigError(
                "the file is empty; to configure no Alertmanagers, write `alerting: {}`".to_owned(),
            ));
        }
        let file: ConfigFile =
            tricord_yaml::from_str(text).map_err(|error| ConfigError(redact_value(&error.to_string())))?;
        let lookup_env = |name: &str| {
            std::env::var(name).unwrap_or_else(|_| {
                tracing::warn!(name, "external label refers to an undefined environment variable");
                String::new()
            })
        };
        let labels = file.global.external_labels.into_iter();
        let mut external_labels: LabelSet =
            labels.map(|(name, value)| (name, expand_variables(&value, lookup_env))).collect();
        external_labels.retain(|_, value| !value.is_empty());
        let mut config =
            Self { external_labels, relabel: file.alerting.alert_relabel_configs, sets: Vec::new() };
        for (index, alertmanager) in file.alerting.alertmanagers.into_iter().enumerate() {
            let set = alertmanager.into_set(dir).and_then(validate_set);
            config.sets.push(
                set.map_err(|reason| ConfigError(format!("alerting: alertmanagers[{index}]: {reason}")))?,
            );
        }
        Ok(config)
    }

    /// Adds an Alertmanager by URL, in the form `http://[NAME:PASSWORD@]HOST:9093[/PREFIX]`.
    ///
    /// # Errors
    /// If `text` is not a URL of that form.
    pub fn add_url(&mut self, text: &str) -> Result<(), ConfigError> {
        let invalid_url = || {
            let redacted = strip_credentials(text);
            ConfigError(format!("invalid Alertmanager URL {redacted:?}; write it as http://HOST:9093"))
        };
        let url = Url::parse(text).map_err(|_| invalid_url())?;
        let host = url
            .host_str()
            .filter(|_| url.query().is_none() && url.fragment().is_none())
            .ok_or_else(invalid_url)?;
        if !matches!(url.scheme(), "http" | "https") {
            return Err(invalid_url());
        }
        let [name, password] = [url.username(), url.password().unwrap_or_default()].map(unescape);
        let (name, password) = name.zip(password).ok_or_else(invalid_url)?;
        let has_credentials = !name.is_empty() || !password.is_empty();
        let [name, password] = [name, password].map(|text| InlineOrFile::Inline(Secret(text)));
        let target = url.port().map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"));
        let set = AlertmanagerSet {
            scheme: url.scheme().to_owned(),
            path_prefix: url.path().to_owned(),
            static_groups: vec![TargetGroup { targets: vec![target], labels: LabelSet::new() }],
            sources: DiscoverySources::default(),
            relabel: Vec::new(),
            alert_relabel: Vec::new(),
            http: Arc::new(HttpSettings {
                auth: has_credentials.then_some(HttpAuth::Basic { name, password }),
                tls: TlsSettings::default(),
                timeout: DEFAULT_TIMEOUT,
                follows_redirects: true,
                is_plaintext: url.scheme() == "http",
            }),
        };
        self.sets.push(validate_set(set).map_err(ConfigError)?);
        Ok(())
    }

    /// Returns the labels that are added to every alert that does not already have them. Alert templates read
    /// them as `$externalLabels`.
    #[must_use]
    pub fn external_labels(&self) -> &LabelSet {
        &self.external_labels
    }

    /// Returns whether no Alertmanagers are configured.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.sets.is_empty()
    }

    /// Adds the external labels and applies the global alert relabeling rules. Returns `None` if they drop
    /// the alert.
    pub(crate) fn prepare_alert(&self, mut notification: Notification) -> Option<Notification> {
        notification.labels.retain(|_, value| !value.is_empty());
        for (name, value) in &self.external_labels {
            if !notification.labels.contains_key(name) {
                notification.labels.insert(name.clone(), value.clone());
            }
        }
        // Relabeling rules can match the tenant label, but cannot change it.
        enforce_tenant_label(&mut notification.labels, &notification.tenant);
        let is_kept = relabel(&self.relabel, &mut notification.labels) && !notification.labels.is_empty();
        enforce_tenant_label(&mut notification.labels, &notification.tenant);
        is_kept.then_some(notification)
    }
}

/// Checks that the static targets of a set are valid and that its credential and TLS files can be loaded.
fn validate_set(set: AlertmanagerSet) -> Result<AlertmanagerSet, String> {
    if let Some(error) = set.resolve_targets(&[]).errors.pop() {
        return Err(error);
    }
    AlertmanagerClient::reuse_or_build(None, Arc::clone(&set.http))?;
    Ok(set)
}

/// Removes the offending value from a serde error message, because it may be a misplaced password.
fn redact_value(text: &str) -> String {
    let value =
        ["invalid type: ", "invalid value: "].iter().find_map(|kind| Some(text.find(kind)? + kind.len()));
    match (value, text.rfind(", expected")) {
        (Some(start), Some(end)) if start < end => format!("{}…{}", &text[..start], &text[end..]),
        _ => text.to_owned(),
    }
}

/// Percent-decodes a URL component. Returns `None` for a malformed escape or invalid UTF-8.
fn unescape(text: &str) -> Option<String> {
    let decoded = percent_decode_str(text).decode_utf8().ok()?;
    has_valid_escapes(text).then(|| decoded.into_owned())
}

#[cfg(test)]
mod tests;
