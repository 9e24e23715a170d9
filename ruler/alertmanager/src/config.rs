//! The alerting configuration: the Alertmanagers, external labels and alert relabeling rules. It is built
//! from a Prometheus-style configuration file, from URLs, or from both.

mod file;

use std::path::Path;
use std::sync::Arc;

use percent_encoding::percent_decode_str;
use reqwest::Url;
use thiserror::Error;
use tricord_discovery::{Sources, TargetGroup};
use tricord_relabel::{LabelSet, Relabel, relabel};

use crate::alertmanager_set::{AlertmanagerSet, without_login};
use crate::expand::expand;
use crate::http::{Client, Http, Login, Secret, Text, Tls, has_valid_escapes};
use crate::notification::{Notification, enforce_tenant_label};
use file::{File, TIMEOUT};

/// An invalid alerting configuration. The message contains no secrets.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct ConfigError(String);

/// A validated alerting configuration. The default has no Alertmanagers.
#[derive(Clone, Debug, Default)]
pub struct Config {
    external_labels: LabelSet,
    relabel: Vec<Relabel>,
    pub(crate) entries: Vec<AlertmanagerSet>,
}

impl Config {
    /// Parses the `alerting` and `global` sections of a Prometheus configuration. `global` may only contain
    /// `external_labels`. Relative paths are resolved against `dir`. Blocks while it reads the certificate
    /// and password files.
    ///
    /// The process must have a default rustls provider, such as `tricord_auth::crypto()`.
    ///
    /// # Errors
    /// If a setting is invalid or unsupported, or if a file cannot be read.
    pub fn parse(text: &str, dir: &Path) -> Result<Self, ConfigError> {
        if text.trim().is_empty() {
            // The file may be in the middle of being rewritten, so do not treat it as "no Alertmanagers".
            return Err(ConfigError(
                "it is empty; to have no Alertmanagers, write `alerting: {}`".to_owned(),
            ));
        }
        let file: File =
            tricord_yaml::from_str(text).map_err(|error| ConfigError(without_value(&error.to_string())))?;
        let variable = |name: &str| {
            std::env::var(name).unwrap_or_else(|_| {
                tracing::warn!(name, "an external label names a variable that is not there");
                String::new()
            })
        };
        let labels = file.global.external_labels.into_iter();
        let mut external_labels: LabelSet =
            labels.map(|(name, value)| (name, expand(&value, variable))).collect();
        external_labels.retain(|_, value| !value.is_empty());
        let mut config =
            Self { external_labels, relabel: file.alerting.alert_relabel_configs, entries: Vec::new() };
        for (at, alertmanager) in file.alerting.alertmanagers.into_iter().enumerate() {
            let entry = alertmanager.into_set(dir).and_then(checked);
            config
                .entries
                .push(entry.map_err(|why| ConfigError(format!("alerting: alertmanagers[{at}]: {why}")))?);
        }
        Ok(config)
    }

    /// Adds an Alertmanager by URL, in the form `http://[NAME:PASSWORD@]HOST:9093[/PREFIX]`.
    ///
    /// # Errors
    /// If `text` is not a URL of that form.
    pub fn add_url(&mut self, text: &str) -> Result<(), ConfigError> {
        let wrong = || {
            let shown = without_login(text);
            ConfigError(format!("{shown:?} is no address of an Alertmanager: write it as http://HOST:9093"))
        };
        let url = Url::parse(text).map_err(|_| wrong())?;
        let host =
            url.host_str().filter(|_| url.query().is_none() && url.fragment().is_none()).ok_or_else(wrong)?;
        if !matches!(url.scheme(), "http" | "https") {
            return Err(wrong());
        }
        let [name, password] = [url.username(), url.password().unwrap_or_default()].map(unescape);
        let (name, password) = name.zip(password).ok_or_else(wrong)?;
        let has_login = !name.is_empty() || !password.is_empty();
        let [name, password] = [name, password].map(|text| Text::Here(Secret(text)));
        let target = url.port().map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"));
        let entry = AlertmanagerSet {
            scheme: url.scheme().to_owned(),
            path_prefix: url.path().to_owned(),
            groups: vec![TargetGroup { targets: vec![target], labels: LabelSet::new() }],
            sources: Sources::default(),
            relabel: Vec::new(),
            alert_relabel: Vec::new(),
            http: Arc::new(Http {
                login: has_login.then_some(Login::Basic { name, password }),
                tls: Tls::default(),
                timeout: TIMEOUT,
                follows_redirects: true,
                is_plain: url.scheme() == "http",
            }),
        };
        self.entries.push(checked(entry).map_err(ConfigError)?);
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
        self.entries.is_empty()
    }

    /// Adds the external labels and applies the global alert relabeling rules. Returns `None` if they drop
    /// the alert.
    pub(crate) fn outgoing(&self, mut notice: Notification) -> Option<Notification> {
        notice.labels.retain(|_, value| !value.is_empty());
        for (name, value) in &self.external_labels {
            if !notice.labels.contains_key(name) {
                notice.labels.insert(name.clone(), value.clone());
            }
        }
        // Relabeling rules can match the tenant label, but cannot change it.
        enforce_tenant_label(&mut notice.labels, &notice.tenant);
        let is_kept = relabel(&self.relabel, &mut notice.labels) && !notice.labels.is_empty();
        enforce_tenant_label(&mut notice.labels, &notice.tenant);
        is_kept.then_some(notice)
    }
}

/// Checks that the static targets of a set are valid and that its credential and TLS files can be loaded.
fn checked(entry: AlertmanagerSet) -> Result<AlertmanagerSet, String> {
    if let Some(wrong) = entry.targets(&[]).wrong.pop() {
        return Err(wrong);
    }
    Client::current(None, Arc::clone(&entry.http))?;
    Ok(entry)
}

/// Removes the offending value from a serde error message, because it may be a misplaced password.
fn without_value(text: &str) -> String {
    let value =
        ["invalid type: ", "invalid value: "].iter().find_map(|kind| Some(text.find(kind)? + kind.len()));
    match (value, text.rfind(", expected")) {
        (Some(begin), Some(end)) if begin < end => format!("{}…{}", &text[..begin], &text[end..]),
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
