//! DNS-based discovery: every A or AAAA record of a name is a target.

use std::time::Duration;

use serde::Deserialize;
use tokio::time::timeout;
use tricord_model::HumanDuration;
use tricord_relabel::LabelSet;

use crate::error::ConfigError;
use crate::target_group::TargetGroup;

const DNS_TIMEOUT: Duration = Duration::from_secs(5);
const DEFAULT_REFRESH_INTERVAL: HumanDuration = HumanDuration::from_secs(30);

/// An entry of `dns_sd_configs`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct DnsSdConfig {
    names: Vec<String>,
    refresh_interval: Option<HumanDuration>,
    #[serde(rename = "type")]
    kind: Option<String>,
    port: u16,
}

/// One validated name of a [`DnsSdConfig`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DnsName {
    host: String,
    port: u16,
    is_v6: bool,
    pub(crate) refresh_interval: Duration,
}

impl DnsSdConfig {
    pub(crate) fn into_names(self) -> Result<Vec<DnsName>, ConfigError> {
        let kind = self.kind.unwrap_or_else(|| "SRV".to_owned()).to_ascii_uppercase();
        if !matches!(kind.as_str(), "A" | "AAAA") {
            return Err(ConfigError::UnsupportedRecordType(kind));
        }
        if self.names.is_empty() || self.port == 0 {
            return Err(ConfigError::MissingNamesOrPort);
        }
        let refresh_interval = Duration::from(self.refresh_interval.unwrap_or(DEFAULT_REFRESH_INTERVAL));
        let to_dns_name = |host| DnsName { host, port: self.port, is_v6: kind == "AAAA", refresh_interval };
        Ok(self.names.into_iter().map(to_dns_name).collect())
    }
}

impl DnsName {
    pub(crate) async fn resolve(&self) -> Result<Vec<TargetGroup>, String> {
        let lookup = timeout(DNS_TIMEOUT, tokio::net::lookup_host((self.host.as_str(), self.port))).await;
        let lookup =
            lookup.map_err(|_| format!("{}: DNS lookup timed out after {DNS_TIMEOUT:?}", self.host))?;
        let addresses = lookup.map_err(|error| format!("{}: {error}", self.host))?;
        let targets =
            addresses.filter(|address| address.is_ipv6() == self.is_v6).map(|address| address.to_string());
        let labels = LabelSet::from([("__meta_dns_name".to_owned(), self.host.clone())]);
        Ok(vec![TargetGroup { targets: targets.collect(), labels }])
    }
}
