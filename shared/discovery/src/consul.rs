//! Consul discovery: every instance of a service in the catalog is a target, whatever its health.

mod targets;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use async_trait::async_trait;
use futures::future::try_join_all;
use reqwest::Url;
use serde::Deserialize;
use tricord_http_client::{
    BasicAuthConfig, HeaderConfig, HttpClient, HttpClientConfig, Secret, with_http_client_fields,
};
use tricord_model::HumanDuration;
use tricord_runtime::blocking;

use crate::null;
use crate::polling::{DiscoveryApi, PolledSource};
use crate::request::{build_url, get_json, parse_server};
use crate::source::{DiscoveredTargets, refresh_interval};
use crate::target_group::TargetList;
use targets::ServiceInstance;

const DEFAULT_SERVER: &str = "localhost:8500";
const DEFAULT_REFRESH_INTERVAL: Duration = Duration::from_secs(30);
/// The number of services that are requested at the same time.
const MAX_CONCURRENT_REQUESTS: usize = 8;

with_http_client_fields! {
    /// An entry of `consul_sd_configs`.
    #[derive(Debug, Default, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    pub struct ConsulSdConfig {
        #[serde(deserialize_with = "tricord_yaml::null_as_zero")]
        server: Option<String>,
        scheme: Option<String>,
        path_prefix: Option<String>,
        token: Option<Secret>,
        username: Option<Secret>,
        password: Option<Secret>,
        datacenter: Option<String>,
        namespace: Option<String>,
        partition: Option<String>,
        #[serde(deserialize_with = "null::string_list")]
        services: Vec<String>,
        #[serde(deserialize_with = "null::string_list")]
        tags: Vec<String>,
        #[serde(deserialize_with = "null::string_map")]
        node_meta: BTreeMap<String, String>,
        filter: Option<String>,
        health_filter: Option<String>,
        #[serde(deserialize_with = "tricord_yaml::null_as_zero")]
        tag_separator: Option<String>,
        #[serde(deserialize_with = "tricord_yaml::null_as_zero")]
        allow_stale: Option<bool>,
        refresh_interval: Option<HumanDuration>,
    }
}

/// The catalog and health APIs of a Consul agent, and the services to list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ConsulApi {
    url: Url,
    /// `None` means the agent's datacenter.
    datacenter: Option<String>,
    /// Empty means all services.
    services: BTreeSet<String>,
    tags: Vec<String>,
    tag_separator: String,
    has_catalog_filter: bool,
    catalog_parameters: Vec<(&'static str, String)>,
    health_parameters: Vec<(&'static str, String)>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct AgentInfo {
    config: AgentConfig,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct AgentConfig {
    datacenter: String,
}

impl ConsulSdConfig {
    pub(crate) fn into_source(mut self, dir: &Path) -> Result<PolledSource<ConsulApi>, String> {
        let http = self.take_authenticated_http_config()?.into_settings(dir)?;
        let server = self.server.as_deref().unwrap_or(DEFAULT_SERVER).trim();
        if server.is_empty() {
            return Err("server must not be empty".to_owned());
        }
        let scheme = null::non_empty(self.scheme).unwrap_or_else(|| "http".to_owned());
        let (mut url, http) =
            parse_server(server, &scheme, http).map_err(|error| format!("server: {error}"))?;
        if let Some(prefix) = self.path_prefix.filter(|_| url.path() == "/") {
            url.set_path(&prefix);
        }

        let datacenter = null::non_empty(self.datacenter);
        let mut parameters = Vec::new();
        parameters.extend(datacenter.clone().map(|name| ("dc", name)));
        parameters.extend(null::non_empty(self.namespace).map(|name| ("ns", name)));
        parameters.extend(null::non_empty(self.partition).map(|name| ("partition", name)));
        parameters.extend(self.node_meta.iter().map(|(key, value)| ("node-meta", format!("{key}:{value}"))));
        if self.allow_stale.unwrap_or(true) {
            parameters.push(("stale", String::new()));
        }

        let catalog_filter = null::non_empty(self.filter);
        let has_catalog_filter = catalog_filter.is_some();
        let mut catalog_parameters = parameters.clone();
        catalog_parameters.extend(catalog_filter.map(|filter| ("filter", filter)));

        let mut health_parameters = parameters;
        health_parameters.extend(null::non_empty(self.health_filter).map(|filter| ("filter", filter)));
        health_parameters.extend(self.tags.iter().map(|tag| ("tag", tag.clone())));

        let api = ConsulApi {
            url,
            datacenter,
            services: self.services.into_iter().collect(),
            tags: self.tags,
            tag_separator: self.tag_separator.unwrap_or_else(|| ",".to_owned()),
            has_catalog_filter,
            catalog_parameters,
            health_parameters,
        };
        let refresh_interval = refresh_interval(self.refresh_interval, DEFAULT_REFRESH_INTERVAL);
        Ok(PolledSource { name: format!("consul_sd_configs: {server}"), api, http, refresh_interval })
    }

    /// Returns the HTTP client settings, extended by `username`, `password` and the ACL token.
    fn take_authenticated_http_config(&mut self) -> Result<HttpClientConfig, String> {
        let mut http = self.take_http_config();
        let is_set = |secret: &Secret| !secret.0.is_empty();

        let username = self.username.take().filter(is_set);
        let password = self.password.take().filter(is_set);
        if username.is_some() || password.is_some() {
            if http.basic_auth.is_some() {
                return Err("username and password cannot be combined with basic_auth".to_owned());
            }
            http.basic_auth = Some(BasicAuthConfig { username, password, ..BasicAuthConfig::default() });
        }

        let token = self.token.take().filter(is_set);
        if token.is_some() && (http.authorization.is_some() || http.oauth2.is_some()) {
            return Err("only one of token, authorization and oauth2 may be set".to_owned());
        }
        let variable = |name: &str| null::non_empty(std::env::var(name).ok());
        let mut header = HeaderConfig::default();
        match (token, variable("CONSUL_HTTP_TOKEN_FILE"), variable("CONSUL_HTTP_TOKEN")) {
            (Some(token), _, _) => header.secrets.push(token),
            (None, Some(file), _) => header.files.push(PathBuf::from(file)),
            (None, None, token) => header.secrets.extend(token.map(Secret)),
        }
        // A header without values is not sent.
        http.http_headers.entry("X-Consul-Token".to_owned()).or_insert(header);
        Ok(http)
    }
}

impl ConsulApi {
    /// Returns the names of the selected services. The catalog is read only if the configuration does not
    /// determine them.
    async fn list_services(&self, client: &HttpClient) -> Result<Vec<String>, String> {
        if !self.services.is_empty() && self.tags.is_empty() && !self.has_catalog_filter {
            return Ok(self.services.iter().cloned().collect());
        }

        let url = build_url(&self.url, &["v1", "catalog", "services"], &self.catalog_parameters);
        let catalog: BTreeMap<String, Option<Vec<String>>> = get_json(client, url).await?;

        let mut names = Vec::new();
        for (name, tags) in catalog {
            let tags = tags.unwrap_or_default();
            let is_named = self.services.is_empty() || self.services.contains(&name);
            if is_named && self.tags.iter().all(|tag| tags.contains(tag)) {
                names.push(name);
            }
        }
        Ok(names)
    }
}

#[async_trait]
impl DiscoveryApi for ConsulApi {
    /// The agent's datacenter.
    type Cache = Option<String>;

    async fn fetch_targets(
        &self,
        client: &HttpClient,
        agent_datacenter: &mut Option<String>,
    ) -> Result<DiscoveredTargets, String> {
        if self.datacenter.is_none() && agent_datacenter.is_none() {
            let agent: AgentInfo =
                get_json(client, build_url(&self.url, &["v1", "agent", "self"], &[])).await?;
            *agent_datacenter = Some(agent.config.datacenter);
        }
        let datacenter = self.datacenter.clone().or_else(|| agent_datacenter.clone()).unwrap_or_default();
        let services = self.list_services(client).await?;

        let mut targets = TargetList::default();
        for batch in services.chunks(MAX_CONCURRENT_REQUESTS) {
            let mut requests = Vec::new();
            for name in batch {
                let url = build_url(
                    &self.url,
                    &["v1", "health", "service", name.as_str()],
                    &self.health_parameters,
                );
                requests.push(get_json::<Option<Vec<ServiceInstance>>>(client, url));
            }
            let responses = try_join_all(requests).await?;

            let names = batch.to_vec();
            let datacenter = datacenter.clone();
            let separator = self.tag_separator.clone();
            let add_targets = move || -> Result<TargetList, String> {
                for (name, instances) in names.iter().zip(responses) {
                    for instance in instances.unwrap_or_default() {
                        targets.push(instance.target(name, &datacenter, &separator))?;
                    }
                }
                Ok(targets)
            };
            targets = blocking(add_targets).await?;
        }
        Ok(targets.into_targets().into())
    }
}
