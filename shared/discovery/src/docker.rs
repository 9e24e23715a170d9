//! Docker discovery: every TCP port of a running container is a target.

mod targets;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use async_trait::async_trait;
use reqwest::Url;
use serde::Deserialize;
use tricord_http_client::{HttpClient, with_http_client_fields};
use tricord_model::HumanDuration;
use tricord_runtime::blocking;

use crate::null;
use crate::polling::{DiscoveryApi, PolledSource};
use crate::request::{ApiFilter, build_url, get_json, parse_server};
use crate::source::{DiscoveredTargets, refresh_interval};
use targets::{Container, Network, TargetOptions};

const DEFAULT_PORT: u16 = 80;
const DEFAULT_REFRESH_INTERVAL: Duration = Duration::from_secs(60);

with_http_client_fields! {
    /// An entry of `docker_sd_configs`.
    #[derive(Debug, Default, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    pub struct DockerSdConfig {
        host: Option<String>,
        #[serde(deserialize_with = "tricord_yaml::null_as_zero")]
        port: Option<u16>,
        #[serde(deserialize_with = "tricord_yaml::null_as_zero")]
        host_networking_host: Option<String>,
        #[serde(deserialize_with = "tricord_yaml::null_as_zero")]
        match_first_network: Option<bool>,
        filters: Vec<ApiFilter>,
        refresh_interval: Option<HumanDuration>,
    }
}

/// The API of a Docker daemon. Paths have no API version, because daemons reject both newer and old versions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DockerApi {
    containers_url: Url,
    networks_url: Url,
    options: TargetOptions,
}

impl DockerSdConfig {
    pub(crate) fn into_source(mut self, dir: &Path) -> Result<PolledSource<DockerApi>, String> {
        let http = self.take_http_config().into_settings(dir)?;
        let host = null::non_empty(self.host)
            .ok_or("host is missing; use a value such as unix:///var/run/docker.sock")?;
        let server = host.strip_prefix("tcp://").unwrap_or(&host);
        let (url, http) = parse_server(server, "http", http).map_err(|error| format!("host: {error}"))?;

        let mut filters: BTreeMap<String, BTreeMap<String, bool>> = BTreeMap::new();
        for filter in self.filters {
            for value in filter.values {
                filters.entry(filter.name.clone()).or_default().insert(value, true);
            }
        }
        let filters = serde_json::json!(filters).to_string();

        let api = DockerApi {
            containers_url: build_url(&url, &["containers", "json"], &[("filters", filters)]),
            networks_url: build_url(&url, &["networks"], &[]),
            options: TargetOptions {
                fallback_port: self.port.unwrap_or(DEFAULT_PORT),
                host_networking_host: self.host_networking_host.unwrap_or_else(|| "localhost".to_owned()),
                match_first_network: self.match_first_network.unwrap_or(true),
            },
        };
        let refresh_interval = refresh_interval(self.refresh_interval, DEFAULT_REFRESH_INTERVAL);
        Ok(PolledSource { name: format!("docker_sd_configs: {host}"), api, http, refresh_interval })
    }
}

#[async_trait]
impl DiscoveryApi for DockerApi {
    type Cache = ();

    async fn fetch_targets(&self, client: &HttpClient, _cache: &mut ()) -> Result<DiscoveredTargets, String> {
        let containers: Option<Vec<Container>> = get_json(client, self.containers_url.clone()).await?;
        let networks: Option<Vec<Network>> = get_json(client, self.networks_url.clone()).await?;

        let options = self.options.clone();
        blocking(move || {
            targets::build(&containers.unwrap_or_default(), &networks.unwrap_or_default(), &options)
        })
        .await
    }
}
