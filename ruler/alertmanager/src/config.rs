//! The alerting configuration: the Alertmanagers, external labels and alert relabeling rules. It is built
//! from a Prometheus-style configuration file, from URLs, or from both.

mod file;

use std::path::Path;

use percent_encoding::percent_decode_str;
use reqwest::Url;
use thiserror::Error;
use tricord_discovery::{DiscoveryConfig, TargetGroup, describe_unsupported_mechanism};
use tricord_http_client::{BasicAuthConfig, HttpClientConfig, Secret, redact_value};
use tricord_model::Tenant;
use tricord_relabel::{LabelSet, RelabelRule, relabel};
use tricord_yaml::{InvalidSection, from_prometheus_str};

use crate::alertmanager_set::{AlertmanagerSet, strip_credentials};
use crate::expand::expand_variables;
use crate::http::{AlertmanagerClient, has_valid_escapes};
use crate::notification::{Notification, enforce_tenant_label};
use file::{AlertingConfig, ConfigFile, DEFAULT_TIMEOUT, PrometheusFile};

/// An invalid alerting configuration. The message contains no secrets.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct ConfigError(String);

/// A validated alerting configuration. The default has no Alertmanagers.
#[derive(Clone, Debug, Default)]
pub struct Config {
    /// The only tenant to which `external_labels` and `relabel` apply, or `None` for all tenants.
    owner: Option<Tenant>,
    external_labels: LabelSet,
    relabel: Vec<RelabelRule>,
    pub(crate) sets: Vec<AlertmanagerSet>,
}

impl Config {
    /// Parses the `alerting` and `global` sections of a Prometheus configuration. `global` may only contain
    /// `external_labels`. Relative paths are resolved against `dir`. Blocks while it reads the certificate
    /// and password files.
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
        let validate =
            |file: ConfigFile| Self::from_sections(file.global.external_labels, file.alerting, dir);
        from_prometheus_str(text, validate).map_err(describe_errors)
    }

    /// Like [`Config::parse`], but for a complete `prometheus.yml`. Keys other than `alerting` and
    /// `global.external_labels` are ignored.
    ///
    /// # Errors
    /// If an alerting setting is invalid or unsupported, or if a file cannot be read.
    pub fn parse_prometheus_file(text: &str, dir: &Path) -> Result<Self, ConfigError> {
        let validate =
            |file: PrometheusFile| Self::from_sections(file.global.external_labels, file.alerting, dir);
        from_prometheus_str(text, validate).map_err(describe_errors)
    }

    fn from_sections(labels: LabelSet, alerting: AlertingConfig, dir: &Path) -> Result<Self, InvalidSection> {
        let mut sets = Vec::new();
        for (index, alertmanager) in alerting.alertmanagers.into_iter().enumerate() {
            let locate = |reason: String| {
                InvalidSection::new(&["alerting", "alertmanagers", index.to_string().as_str()], reason)
            };
            sets.push(alertmanager.into_set(dir).and_then(validate_set).map_err(locate)?);
        }

        let lookup_env = |name: &str| {
            std::env::var(name).unwrap_or_else(|_| {
                tracing::warn!(name, "external label refers to an undefined environment variable");
                String::new()
            })
        };
        let mut external_labels: LabelSet =
            labels.into_iter().map(|(name, value)| (name, expand_variables(&value, lookup_env))).collect();
        external_labels.retain(|_, value| !value.is_empty());
        Ok(Self { owner: None, external_labels, relabel: alerting.alert_relabel_configs, sets })
    }

    /// Restricts the Alertmanagers, external labels and relabeling rules to the alerts of `owner`. Alertmanagers
    /// that are added later receive the alerts of all tenants.
    pub fn restrict_to(&mut self, owner: &Tenant) {
        self.owner = Some(owner.clone());
        for set in &mut self.sets {
            set.owner = Some(owner.clone());
        }
    }

    /// Returns the tenant that was passed to [`Config::restrict_to`].
    #[must_use]
    pub fn owner(&self) -> Option<&Tenant> {
        self.owner.as_ref()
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
        let basic_auth = has_credentials.then(|| BasicAuthConfig {
            username: Some(Secret(name)),
            password: Some(Secret(password)),
            ..BasicAuthConfig::default()
        });
        let http = HttpClientConfig { basic_auth, ..HttpClientConfig::default() };
        let target = url.port().map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"));
        let static_configs = vec![TargetGroup { targets: vec![target], labels: LabelSet::new() }];
        let discovery = DiscoveryConfig { static_configs, ..DiscoveryConfig::default() };
        let set = AlertmanagerSet {
            owner: None,
            scheme: url.scheme().to_owned(),
            path_prefix: url.path().to_owned(),
            sources: discovery.into_sources(Path::new("")).map_err(|error| ConfigError(error.to_string()))?,
            relabel: Vec::new(),
            alert_relabel: Vec::new(),
            http: AlertmanagerClient::new(http, Path::new(""), DEFAULT_TIMEOUT).map_err(ConfigError)?,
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
        if self.owner().is_some_and(|owner| *owner != notification.tenant) {
            enforce_tenant_label(&mut notification.labels, &notification.tenant);
            return Some(notification);
        }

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
    if let Some(error) = set.resolve_targets(set.sources.static_targets()).errors.pop() {
        return Err(error);
    }
    set.http.client.check_files(set.scheme == "https")?;
    Ok(set)
}

/// Returns an error with one line for each of `errors`, without secrets.
fn describe_errors(errors: Vec<tricord_yaml::Error>) -> ConfigError {
    let describe = |error: tricord_yaml::Error| {
        let message = error.to_string();
        describe_unsupported_mechanism(&message).unwrap_or_else(|| redact_value(&message))
    };
    ConfigError(errors.into_iter().map(describe).collect::<Vec<_>>().join("\n"))
}

/// Percent-decodes a URL component. Returns `None` for a malformed escape or invalid UTF-8.
fn unescape(text: &str) -> Option<String> {
    let decoded = percent_decode_str(text).decode_utf8().ok()?;
    has_valid_escapes(text).then(|| decoded.into_owned())
}

#[cfg(test)]
mod tests;
