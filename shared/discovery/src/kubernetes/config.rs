//! An entry of `kubernetes_sd_configs` and its validation.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde::Deserialize;
use tricord_http_client::with_http_client_fields;

use super::connection::{ApiServer, ConnectionConfig};
use crate::null;

with_http_client_fields! {
    /// An entry of `kubernetes_sd_configs` before validation.
    #[derive(Debug, Default, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    pub struct KubernetesSdConfig {
        role: Option<Role>,
        api_server: Option<String>,
        kubeconfig_file: Option<PathBuf>,
        namespaces: NamespacesConfig,
        selectors: Vec<SelectorConfig>,
        attach_metadata: AttachMetadata,
    }
}

/// The kind of object that becomes targets, or that a selector applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Role {
    Pod,
    Endpoints,
    EndpointSlice,
    Service,
    Node,
    Ingress,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct NamespacesConfig {
    #[serde(deserialize_with = "tricord_yaml::null_as_default")]
    own_namespace: bool,
    #[serde(deserialize_with = "null::string_list")]
    names: Vec<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct SelectorConfig {
    role: Role,
    label: Option<String>,
    field: Option<String>,
}

/// The related objects whose metadata is added to targets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct AttachMetadata {
    #[serde(deserialize_with = "tricord_yaml::null_as_default")]
    pub(super) node: bool,
    #[serde(deserialize_with = "tricord_yaml::null_as_default")]
    pub(super) namespace: bool,
    #[serde(deserialize_with = "tricord_yaml::null_as_default")]
    pub(super) deployment: bool,
    #[serde(deserialize_with = "tricord_yaml::null_as_default")]
    pub(super) job: bool,
    #[serde(deserialize_with = "tricord_yaml::null_as_default")]
    pub(super) cronjob: bool,
}

/// Label and field selectors, which the API server validates and evaluates. An empty one matches everything.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ObjectSelector {
    pub(super) label: String,
    pub(super) field: String,
}

/// A validated entry of `kubernetes_sd_configs`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KubernetesSource {
    pub(super) role: Role,
    pub(super) connection: ConnectionConfig,
    /// Empty means all namespaces, unless `includes_own_namespace` is set.
    pub(super) namespaces: BTreeSet<String>,
    pub(super) includes_own_namespace: bool,
    pub(super) selectors: BTreeMap<Role, ObjectSelector>,
    pub(super) attach_metadata: AttachMetadata,
}

impl Role {
    fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    fn accepts_selector(self, selector: Self) -> bool {
        selector == self
            || matches!(
                (self, selector),
                (Self::Pod, Self::Node) | (Self::Endpoints | Self::EndpointSlice, Self::Pod | Self::Service)
            )
    }
}

impl KubernetesSdConfig {
    /// Validates the entry and resolves its paths against `dir`. Reads neither files nor the environment, so
    /// a configuration can be checked outside the cluster.
    pub(crate) fn into_source(mut self, dir: &Path) -> Result<KubernetesSource, String> {
        let http = self.take_http_config();
        let role = self
            .role
            .ok_or("role is missing; use pod, endpoints, endpointslice, service, node or ingress")?;
        let api_server = self.api_server.filter(|url| !url.is_empty());
        let kubeconfig = self.kubeconfig_file.filter(|path| !path.as_os_str().is_empty());
        let connection = match (api_server, kubeconfig) {
            (Some(_), Some(_)) => return Err("set only one of api_server and kubeconfig_file".to_owned()),
            (Some(url), None) => {
                let server = ApiServer::new(&url, http.into_settings(dir)?);
                ConnectionConfig::Direct(Box::new(server.map_err(|error| format!("api_server: {error}"))?))
            }
            (None, _) if !http.is_default() => {
                return Err("HTTP client settings, such as tls_config, require api_server".to_owned());
            }
            (None, Some(path)) => ConnectionConfig::Kubeconfig(dir.join(path)),
            (None, None) => ConnectionConfig::InCluster,
        };
        if self.namespaces.own_namespace && connection != ConnectionConfig::InCluster {
            return Err("own_namespace cannot be combined with api_server or kubeconfig_file".to_owned());
        }
        if let Some(name) = self.namespaces.names.iter().find(|name| !is_namespace_name(name)) {
            return Err(format!("namespaces: invalid name {name:?}"));
        }
        let mut selectors = BTreeMap::new();
        for SelectorConfig { role: selected, label, field } in self.selectors {
            if !role.accepts_selector(selected) {
                return Err(format!("role {} does not support {} selectors", role.name(), selected.name()));
            }
            let selector =
                ObjectSelector { label: label.unwrap_or_default(), field: field.unwrap_or_default() };
            if selectors.insert(selected, selector).is_some() {
                return Err(format!("duplicate selector for role {}", selected.name()));
            }
        }
        let mut namespaces: BTreeSet<String> = self.namespaces.names.into_iter().collect();
        // In the Kubernetes API, the empty name means all namespaces.
        let is_cluster_wide = namespaces.contains("");
        if is_cluster_wide {
            namespaces.clear();
        }
        Ok(KubernetesSource {
            role,
            connection,
            namespaces,
            includes_own_namespace: self.namespaces.own_namespace && !is_cluster_wide,
            selectors,
            attach_metadata: self.attach_metadata,
        })
    }
}

fn is_namespace_name(name: &str) -> bool {
    name.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<KubernetesSource, String> {
        let config = tricord_yaml::from_str::<KubernetesSdConfig>(text).map_err(|error| error.to_string())?;
        config.into_source(Path::new("/etc"))
    }

    #[test]
    fn rejects_invalid_entries() {
        for (text, expected) in [
            ("{}", "role is missing"),
            ("{role: deployment}", "deployment"),
            ("{role: pod, api_server: 'http://a', kubeconfig_file: b}", "only one of"),
            ("{role: pod, api_server: 'ftp://a'}", "http or https"),
            ("{role: pod, api_server: 'http://user:password@a'}", "credentials"),
            ("{role: pod, bearer_token: a}", "require api_server"),
            ("{role: pod, kubeconfig_file: a, namespaces: {own_namespace: true}}", "own_namespace"),
            ("{role: pod, namespaces: {names: [a/b]}}", "invalid name"),
            ("{role: node, selectors: [{role: pod}]}", "role node does not support pod selectors"),
            ("{role: pod, selectors: [{role: pod}, {role: pod}]}", "duplicate selector"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }

    #[test]
    fn resolves_the_kubeconfig_against_the_configuration_directory() {
        let source = parse("{role: endpointslice, kubeconfig_file: kube.yml}").unwrap();
        assert_eq!(source.connection, ConnectionConfig::Kubeconfig("/etc/kube.yml".into()));
    }
}
