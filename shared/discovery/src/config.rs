//! The discovery keys of a scrape job or an Alertmanager entry, and their validation.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::Deserialize;
use tricord_relabel::LabelSet;

use crate::consul::{ConsulApi, ConsulSdConfig};
use crate::dns::{DnsName, DnsSdConfig};
use crate::docker::{DockerApi, DockerSdConfig};
use crate::ec2::{Ec2Api, Ec2SdConfig};
use crate::error::ConfigError;
use crate::file::FileSdConfig;
use crate::http::{HttpApi, HttpSdConfig};
use crate::kubernetes::{KubernetesSdConfig, KubernetesSource};
use crate::polling::PolledSource;
use crate::target_group::{TargetGroup, expand_groups};

/// Defines a struct with the given fields, those of [`DiscoveryConfig`] and the HTTP client settings, and its
/// methods `take_discovery_config` and `take_http_config`. The struct must derive `Deserialize` with
/// `#[serde(default)]`.
#[macro_export]
macro_rules! with_discovery_fields {
    ($(#[$attribute:meta])* $visibility:vis struct $name:ident { $($fields:tt)* }) => {
        $crate::with_http_client_fields! {
            $(#[$attribute])*
            $visibility struct $name {
                static_configs: Vec<$crate::TargetGroup>,
                file_sd_configs: Vec<$crate::FileSdConfig>,
                http_sd_configs: Vec<$crate::HttpSdConfig>,
                dns_sd_configs: Vec<$crate::DnsSdConfig>,
                kubernetes_sd_configs: Vec<$crate::KubernetesSdConfig>,
                consul_sd_configs: Vec<$crate::ConsulSdConfig>,
                docker_sd_configs: Vec<$crate::DockerSdConfig>,
                ec2_sd_configs: Vec<$crate::Ec2SdConfig>,
                $($fields)*
            }
        }

        impl $name {
            /// Moves the discovery settings out of this struct.
            pub(crate) fn take_discovery_config(&mut self) -> $crate::DiscoveryConfig {
                $crate::DiscoveryConfig {
                    static_configs: ::std::mem::take(&mut self.static_configs),
                    file_sd_configs: ::std::mem::take(&mut self.file_sd_configs),
                    http_sd_configs: ::std::mem::take(&mut self.http_sd_configs),
                    dns_sd_configs: ::std::mem::take(&mut self.dns_sd_configs),
                    kubernetes_sd_configs: ::std::mem::take(&mut self.kubernetes_sd_configs),
                    consul_sd_configs: ::std::mem::take(&mut self.consul_sd_configs),
                    docker_sd_configs: ::std::mem::take(&mut self.docker_sd_configs),
                    ec2_sd_configs: ::std::mem::take(&mut self.ec2_sd_configs),
                }
            }
        }
    };
}

/// The discovery settings before validation.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct DiscoveryConfig {
    /// Fixed targets.
    pub static_configs: Vec<TargetGroup>,
    /// Files that list targets.
    pub file_sd_configs: Vec<FileSdConfig>,
    /// HTTP endpoints that list targets.
    pub http_sd_configs: Vec<HttpSdConfig>,
    /// DNS names whose records are targets.
    pub dns_sd_configs: Vec<DnsSdConfig>,
    /// Kubernetes objects that are targets.
    pub kubernetes_sd_configs: Vec<KubernetesSdConfig>,
    /// Consul services whose instances are targets.
    pub consul_sd_configs: Vec<ConsulSdConfig>,
    /// Docker daemons whose containers are targets.
    pub docker_sd_configs: Vec<DockerSdConfig>,
    /// AWS regions whose EC2 instances are targets.
    pub ec2_sd_configs: Vec<Ec2SdConfig>,
}

/// Validated discovery settings. Equal sources discover the same targets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiscoverySources {
    static_targets: Vec<Arc<LabelSet>>,
    pub(crate) dynamic: Vec<DynamicSource>,
}

/// A source whose targets can change. Each one runs as a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DynamicSource {
    /// A path with at most one `*` in the file name.
    File(PathBuf),
    Http(Box<PolledSource<HttpApi>>),
    Dns(DnsName),
    Kubernetes(Box<KubernetesSource>),
    Consul(Box<PolledSource<ConsulApi>>),
    Docker(Box<PolledSource<DockerApi>>),
    Ec2(Box<PolledSource<Ec2Api>>),
}

impl DiscoveryConfig {
    /// Validates the settings and resolves their paths against `dir`. Reads no files.
    ///
    /// # Errors
    /// Returns the first invalid or unsupported entry.
    pub fn into_sources(self, dir: &Path) -> Result<DiscoverySources, ConfigError> {
        let invalid = |key: &'static str| move |reason: String| ConfigError::InvalidEntry { key, reason };
        let static_targets = expand_groups(self.static_configs, None).map_err(invalid("static_configs"))?;
        let mut dynamic = Vec::new();
        for config in self.file_sd_configs {
            dynamic.extend(config.into_patterns(dir)?.into_iter().map(DynamicSource::File));
        }
        for config in self.http_sd_configs {
            let source = config.into_source(dir).map_err(invalid("http_sd_configs"))?;
            dynamic.push(DynamicSource::Http(Box::new(source)));
        }
        for config in self.dns_sd_configs {
            let names = config.into_names().map_err(invalid("dns_sd_configs"))?;
            dynamic.extend(names.into_iter().map(DynamicSource::Dns));
        }
        for config in self.kubernetes_sd_configs {
            let source = config.into_source(dir).map_err(invalid("kubernetes_sd_configs"))?;
            dynamic.push(DynamicSource::Kubernetes(Box::new(source)));
        }
        for config in self.consul_sd_configs {
            let source = config.into_source(dir).map_err(invalid("consul_sd_configs"))?;
            dynamic.push(DynamicSource::Consul(Box::new(source)));
        }
        for config in self.docker_sd_configs {
            let source = config.into_source(dir).map_err(invalid("docker_sd_configs"))?;
            dynamic.push(DynamicSource::Docker(Box::new(source)));
        }
        for config in self.ec2_sd_configs {
            let source = config.into_source(dir).map_err(invalid("ec2_sd_configs"))?;
            dynamic.push(DynamicSource::Ec2(Box::new(source)));
        }
        Ok(DiscoverySources { static_targets, dynamic })
    }
}

impl DiscoverySources {
    /// Returns the targets from `static_configs`.
    #[must_use]
    pub fn static_targets(&self) -> &[Arc<LabelSet>] {
        &self.static_targets
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn null_values_are_empty() {
        let parse = |text: &str| {
            tricord_yaml::from_str::<DiscoveryConfig>(text).unwrap().into_sources(Path::new("")).unwrap()
        };
        for (text, equivalent) in [
            ("{static_configs: ~, file_sd_configs: ~, dns_sd_configs: ~}", "{}"),
            ("static_configs: [{targets: ~, labels: ~}]", "{}"),
            (
                "static_configs: [{targets: [a], labels: {b: null, c: ''}}]",
                "static_configs: [{targets: [a]}]",
            ),
            ("static_configs: [{targets: [~]}]", "static_configs: [{targets: ['']}]"),
            (
                "dns_sd_configs: [{names: [a], port: ~, refresh_interval: ~}]",
                "dns_sd_configs: [{names: [a]}]",
            ),
            (
                "kubernetes_sd_configs: [{role: pod, api_server: ~, selectors: ~, namespaces: {own_namespace: ~, names: [~]}, \
                 attach_metadata: {node: ~, namespace: ~, deployment: ~, job: ~, cronjob: ~}}]",
                "kubernetes_sd_configs: [{role: pod}]",
            ),
        ] {
            assert_eq!(parse(text), parse(equivalent), "{text}");
        }
    }

    #[test]
    fn errors_name_the_invalid_entry() {
        for (text, expected) in [
            ("file_sd_configs: [{}]", "file_sd_configs: files must not be empty"),
            ("file_sd_configs: [{files: [a.txt]}]", "a.txt is not supported"),
            ("http_sd_configs: [{url: 'ftp://a'}]", "http_sd_configs: url must be"),
            ("http_sd_configs: [{url: 'http://a', no_proxy: a}]", "http_sd_configs: no_proxy requires"),
            ("dns_sd_configs: [{}]", "dns_sd_configs: names must not be empty"),
            ("dns_sd_configs: [{names: [a], type: MX}]", "port is required for type MX"),
            ("dns_sd_configs: [{names: [a], type: TXT}]", "type TXT is not supported"),
            ("consul_sd_configs: [{server: ~}]", "consul_sd_configs: server must not be empty"),
            ("consul_sd_configs: [{scheme: ftp}]", "must be http or https"),
            ("consul_sd_configs: [{token: a, authorization: {credentials: b}}]", "only one of token"),
            (
                "consul_sd_configs: [{username: a, basic_auth: {username: b}}]",
                "cannot be combined with basic_auth",
            ),
            ("docker_sd_configs: [{}]", "docker_sd_configs: host is missing"),
            ("docker_sd_configs: [{host: 'ssh://a'}]", "must be http or https"),
            ("docker_sd_configs: [{host: 'unix://'}]", "Unix socket is missing"),
            ("ec2_sd_configs: [{region: 'a/b'}]", "ec2_sd_configs: invalid region"),
            ("ec2_sd_configs: [{region: a, profile: b}]", "profile is not supported"),
            ("ec2_sd_configs: [{region: a, filters: [{name: b, values: ~}]}]", "must not be empty"),
        ] {
            let config: DiscoveryConfig = tricord_yaml::from_str(text).unwrap();
            let error = config.into_sources(Path::new("")).unwrap_err().to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
