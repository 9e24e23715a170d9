//! The `global` and `alerting` sections of a Prometheus configuration file.

use std::path::Path;
use std::time::Duration;

use serde::Deserialize;
use tricord_discovery::with_discovery_fields;
use tricord_model::HumanDuration;
use tricord_relabel::{LabelSet, RelabelRule};

use crate::alertmanager_set::AlertmanagerSet;
use crate::http::AlertmanagerClient;

/// The default timeout of a request to an Alertmanager.
pub(super) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// A complete `prometheus.yml`, whose other keys are ignored.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct PrometheusFile {
    pub(super) global: PrometheusGlobalConfig,
    pub(super) alerting: AlertingConfig,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct PrometheusGlobalConfig {
    pub(super) external_labels: LabelSet,
}

/// A file with only the alerting settings.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct ConfigFile {
    pub(super) global: GlobalConfig,
    pub(super) alerting: AlertingConfig,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct GlobalConfig {
    pub(super) external_labels: LabelSet,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct AlertingConfig {
    pub(super) alert_relabel_configs: Vec<RelabelRule>,
    pub(super) alertmanagers: Vec<AlertmanagerConfig>,
}

with_discovery_fields! {
    /// An entry of `alertmanagers`.
    #[derive(Debug, Default, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    pub(super) struct AlertmanagerConfig {
        scheme: Option<String>,
        path_prefix: String,
        timeout: Option<HumanDuration>,
        api_version: Option<String>,
        relabel_configs: Vec<RelabelRule>,
        alert_relabel_configs: Vec<RelabelRule>,
    }
}

impl AlertmanagerConfig {
    /// Validates the entry and resolves its paths against `dir`.
    pub(super) fn into_set(mut self, dir: &Path) -> Result<AlertmanagerSet, String> {
        if let Some(version) = self.api_version.take().filter(|version| version != "v2") {
            return Err(format!(
                "api_version {version:?} is not supported; use v2, which requires Alertmanager 0.16 or later"
            ));
        }
        let timeout = self.timeout.map_or(DEFAULT_TIMEOUT, Duration::from);
        if timeout.is_zero() {
            return Err("timeout must be greater than 0".to_owned());
        }
        let http = AlertmanagerClient::new(self.take_http_config(), dir, timeout)?;
        let sources = self.take_discovery_config().into_sources(dir).map_err(|error| error.to_string())?;
        Ok(AlertmanagerSet {
            owner: None,
            scheme: self.scheme.unwrap_or_else(|| "http".to_owned()),
            path_prefix: self.path_prefix,
            sources,
            relabel: self.relabel_configs,
            alert_relabel: self.alert_relabel_configs,
            http,
        })
    }
}
