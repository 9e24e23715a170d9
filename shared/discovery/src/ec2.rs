//! EC2 discovery: every instance with a private IPv4 address or an IPv6 address is a target.

mod credentials;
mod query;
mod targets;
#[cfg(test)]
mod tests;

use std::path::Path;
use std::time::Duration;

use async_trait::async_trait;
use reqwest::Url;
use serde::Deserialize;
use tricord_http_client::{HttpClient, Secret, with_http_client_fields};
use tricord_model::HumanDuration;
use tricord_runtime::blocking;

use crate::null;
use crate::polling::{DiscoveryApi, PolledSource};
use crate::request::{ApiFilter, parse_base_url};
use crate::source::{DiscoveredTargets, refresh_interval};
use crate::target_group::TargetList;
use credentials::{AssumedRole, CredentialCache, CredentialSettings, StaticKeys};
use query::{AwsService, QueryClient};
use targets::{InstancePage, TargetContext, ZoneList};

const DEFAULT_PORT: u16 = 80;
const DEFAULT_REFRESH_INTERVAL: Duration = Duration::from_secs(60);
const DEFAULT_METADATA_ENDPOINT: &str = "http://169.254.169.254";
const EC2: AwsService = AwsService { name: "ec2", version: "2016-11-15" };
/// The largest page that EC2 allows.
const PAGE_SIZE: &str = "1000";
const MAX_PAGES: usize = 1000;

with_http_client_fields! {
    /// An entry of `ec2_sd_configs`.
    #[derive(Debug, Default, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    pub struct Ec2SdConfig {
        region: Option<String>,
        endpoint: Option<String>,
        access_key: Option<String>,
        secret_key: Option<Secret>,
        profile: Option<String>,
        role_arn: Option<String>,
        external_id: Option<String>,
        #[serde(deserialize_with = "tricord_yaml::null_as_zero")]
        port: Option<u16>,
        filters: Vec<ApiFilter>,
        refresh_interval: Option<HumanDuration>,
    }
}

/// The EC2 API of one region and account, and the instances to list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Ec2Api {
    region: RegionSource,
    /// `None` means the public endpoint of the region.
    endpoint: Option<Url>,
    credentials: CredentialSettings,
    /// The parameters of the first page of `DescribeInstances`.
    parameters: Vec<(String, String)>,
    port: u16,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum RegionSource {
    Named(String),
    /// The region of the instance that runs this process, from the metadata service at this URL.
    InstanceMetadata(Url),
}

/// The results that do not change between refreshes.
#[derive(Default)]
pub(crate) struct Ec2Cache {
    region: Option<String>,
    credentials: CredentialCache,
    zones: Option<ZoneList>,
}

impl Ec2SdConfig {
    pub(crate) fn into_source(mut self, dir: &Path) -> Result<PolledSource<Ec2Api>, String> {
        let mut http = self.take_http_config();
        // A redirect would send the session token to another host, where the signature is invalid anyway.
        http.follow_redirects = Some(false);
        let http = http.into_settings(dir)?;

        let variable = |name: &str| null::non_empty(std::env::var(name).ok());
        let parse_endpoint = |setting: &str, text: Option<String>| {
            let url = text.map(|text| parse_base_url(&text, "https")).transpose();
            url.map_err(|error| format!("{setting}: {error}"))
        };
        let endpoint = parse_endpoint("endpoint", null::non_empty(self.endpoint))?;

        let region_name = null::non_empty(self.region)
            .or_else(|| variable("AWS_REGION"))
            .or_else(|| variable("AWS_DEFAULT_REGION"));
        let name = format!("ec2_sd_configs: {}", region_name.as_deref().unwrap_or("local region"));
        let region = match region_name {
            Some(region) => RegionSource::Named(validate_region(region)?),
            None => {
                let url = variable("AWS_METADATA_ENDPOINT");
                let url = parse_base_url(url.as_deref().unwrap_or(DEFAULT_METADATA_ENDPOINT), "http");
                RegionSource::InstanceMetadata(
                    url.map_err(|error| format!("AWS_METADATA_ENDPOINT: {error}"))?,
                )
            }
        };

        let secret_key = self.secret_key.filter(|key| !key.0.is_empty());
        let keys =
            null::non_empty(self.access_key).zip(secret_key).map(|(id, secret)| StaticKeys { id, secret });
        if keys.is_none() && null::non_empty(self.profile).is_some() {
            return Err(
                "profile is not supported, because the files in ~/.aws are not read; set access_key and \
                        secret_key, or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
                    .to_owned(),
            );
        }
        let role = match null::non_empty(self.role_arn) {
            Some(arn) => Some(AssumedRole {
                arn,
                external_id: null::non_empty(self.external_id),
                endpoint: parse_endpoint("AWS_ENDPOINT_URL_STS", variable("AWS_ENDPOINT_URL_STS"))?,
            }),
            None => None,
        };

        let api = Ec2Api {
            region,
            endpoint,
            credentials: CredentialSettings { keys, role },
            parameters: first_page_parameters(self.filters)?,
            port: self.port.unwrap_or(DEFAULT_PORT),
        };
        let refresh_interval = refresh_interval(self.refresh_interval, DEFAULT_REFRESH_INTERVAL);
        Ok(PolledSource { name, api, http, refresh_interval })
    }
}

/// Checks that a region can be part of a host name and of a header.
fn validate_region(region: String) -> Result<String, String> {
    let is_valid =
        !region.is_empty() && region.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    if is_valid { Ok(region) } else { Err("invalid region; use a name such as eu-west-1".to_owned()) }
}

fn first_page_parameters(filters: Vec<ApiFilter>) -> Result<Vec<(String, String)>, String> {
    let mut parameters = vec![("MaxResults".to_owned(), PAGE_SIZE.to_owned())];
    for (filter_index, filter) in filters.into_iter().enumerate() {
        if filter.values.is_empty() {
            return Err(format!("the values of filter {:?} must not be empty", filter.name));
        }

        let prefix = format!("Filter.{}", filter_index + 1);
        parameters.push((format!("{prefix}.Name"), filter.name));
        for (value_index, value) in filter.values.into_iter().enumerate() {
            parameters.push((format!("{prefix}.Value.{}", value_index + 1), value));
        }
    }
    Ok(parameters)
}

impl Ec2Api {
    async fn resolve_region(&self, cache: &mut Ec2Cache) -> Result<String, String> {
        let url = match &self.region {
            RegionSource::Named(region) => return Ok(region.clone()),
            RegionSource::InstanceMetadata(url) => url,
        };
        if let Some(region) = &cache.region {
            return Ok(region.clone());
        }

        let region = credentials::read_instance_region(url).await.and_then(validate_region);
        let region = region.map_err(|error| {
            format!("cannot read the region from the instance metadata: {error}; set region")
        })?;
        cache.region = Some(region.clone());
        Ok(region)
    }
}

#[async_trait]
impl DiscoveryApi for Ec2Api {
    type Cache = Ec2Cache;

    async fn fetch_targets(
        &self,
        client: &HttpClient,
        cache: &mut Ec2Cache,
    ) -> Result<DiscoveredTargets, String> {
        let region = self.resolve_region(cache).await?;
        let credential = self.credentials.resolve(client, &region, &mut cache.credentials).await?;
        let ec2 = QueryClient::new(client, EC2, self.endpoint.clone(), &region, credential)?;

        if cache.zones.is_none() {
            // The permission for this call is optional. Without it, targets have no zone ID.
            cache.zones = ec2.call::<ZoneList>("DescribeAvailabilityZones", &[]).await.ok();
        }
        let context =
            TargetContext { region, zones: cache.zones.clone().unwrap_or_default(), port: self.port };

        let mut targets = TargetList::default();
        let mut parameters = self.parameters.clone();
        for _ in 0..MAX_PAGES {
            let mut page: InstancePage = ec2.call("DescribeInstances", &parameters).await?;
            let next_token = null::non_empty(page.next_token.take());
            let context = context.clone();
            targets = blocking(move || page.add_targets(targets, &context)).await?;

            let Some(next_token) = next_token else { return Ok(targets.into_targets().into()) };
            parameters.truncate(self.parameters.len());
            parameters.push(("NextToken".to_owned(), next_token));
        }
        Err(format!("the instances exceed the limit of {MAX_PAGES} pages; add filters"))
    }
}
