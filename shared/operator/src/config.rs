//! The settings that select objects and grant them access to credentials.

use std::path::{Path, PathBuf};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The entry of an allowlist that matches every namespace.
const ANY_NAMESPACE: &str = "*";

/// An invalid setting.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(String);

/// Settings for Prometheus Operator objects.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// Watch the Prometheus Operator's objects in Kubernetes. Ingesters scrape ServiceMonitors and PodMonitors,
    /// and query proxies evaluate PrometheusRules.
    pub enabled: bool,
    /// Kubeconfig file for reading operator objects and discovering their targets. Defaults to the pod's
    /// service account.
    #[schemars(extend("x-value" = "FILE"))]
    pub kubeconfig: PathBuf,
    /// Tenant that owns the targets and rule groups of all operator objects. Defaults to the tenant of
    /// scrape_config, or `default`.
    #[schemars(extend("x-value" = "TENANT"))]
    pub tenant: String,
    /// Namespaces in which operator objects are watched. Defaults to all namespaces.
    #[schemars(extend("x-value" = "NAMESPACE,…"))]
    pub namespaces: Vec<String>,
    /// Label selector for the namespaces whose operator objects are loaded, such as team=shop. Defaults to all
    /// namespaces.
    #[schemars(extend("x-value" = "SELECTOR"))]
    pub namespace_selector: String,
    /// Label selector for operator objects, such as release=monitoring. Defaults to all objects.
    #[schemars(extend("x-value" = "SELECTOR"))]
    pub selector: String,
    /// Namespaces whose monitors may use the Secrets and ConfigMaps of their own namespace, or `*` for all. The
    /// author of a monitor can extract these Secrets. Defaults to none.
    #[schemars(extend("x-value" = "NAMESPACE,…"))]
    pub secret_namespaces: Vec<String>,
    /// Namespaces whose monitors may use the files in operator.files and the proxy environment variables, or `*`
    /// for all. The author of a monitor can extract these files. Defaults to none.
    #[schemars(extend("x-value" = "NAMESPACE,…"))]
    pub file_namespaces: Vec<String>,
    /// Absolute paths of the token, certificate and key files that monitors in operator.file_namespaces may
    /// use. A monitor must spell a path exactly as it is listed. Defaults to none.
    #[schemars(extend("x-value" = "FILE,…"))]
    pub files: Vec<String>,
}

impl Config {
    /// Validates the settings, except for the tenant and the label selectors, which the API server parses.
    ///
    /// # Errors
    /// The first invalid setting.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let granted = self.secret_namespaces.iter().chain(&self.file_namespaces);
        let mut namespaces = granted.filter(|name| *name != ANY_NAMESPACE).chain(&self.namespaces);
        let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        if let Some(name) = namespaces.find(|name| name.is_empty() || !name.bytes().all(is_allowed)) {
            return Err(ConfigError(format!("{name:?} is not a valid namespace name")));
        }

        match self.files.iter().find(|path| !Path::new(path).is_absolute() || path.ends_with(['/', '*'])) {
            Some(path) => {
                Err(ConfigError(format!("operator.files: {path:?} is not the absolute path of one file")))
            }
            None => Ok(()),
        }
    }
}

/// Returns whether an allowlist of namespaces contains `namespace`.
pub(crate) fn is_granted(allowlist: &[String], namespace: &str) -> bool {
    allowlist.iter().any(|name| name == ANY_NAMESPACE || name == namespace)
}
