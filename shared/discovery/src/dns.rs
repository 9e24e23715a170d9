//! DNS-based discovery: every A, AAAA, SRV, MX or NS record of a name is a target.
//!
//! A and AAAA lookups use the operating system's resolver, so they also see `/etc/hosts`. That resolver cannot
//! return the other types, and its errors do not distinguish NXDOMAIN from an outage. [`DnsResolver`] therefore
//! queries the name servers for the other types, and for addresses after such an error.

mod resolver;
#[cfg(test)]
mod tests;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use hickory_resolver::proto::rr::{RData, RecordType};
use serde::Deserialize;
use tokio::time::{sleep, timeout};
use tricord_model::HumanDuration;
use tricord_relabel::LabelSet;
use tricord_runtime::blocking;

use crate::null;
use crate::source::{TargetPublisher, refresh_interval};
use crate::target_group::ADDRESS_LABEL;
use resolver::DnsResolver;

const ADDRESS_LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
const DEFAULT_REFRESH_INTERVAL: Duration = Duration::from_secs(30);

/// An entry of `dns_sd_configs`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct DnsSdConfig {
    #[serde(deserialize_with = "null::string_list")]
    names: Vec<String>,
    refresh_interval: Option<HumanDuration>,
    #[serde(rename = "type")]
    kind: Option<String>,
    #[serde(deserialize_with = "tricord_yaml::null_as_default")]
    port: u16,
}

/// One validated name of a [`DnsSdConfig`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DnsName {
    name: String,
    kind: RecordType,
    /// The port of the targets, except for SRV records, which have their own.
    port: u16,
    refresh_interval: Duration,
}

impl DnsSdConfig {
    pub(crate) fn into_names(self) -> Result<Vec<DnsName>, String> {
        let kind_name = self.kind.unwrap_or_else(|| "SRV".to_owned()).to_ascii_uppercase();
        let kind = match kind_name.as_str() {
            "SRV" => RecordType::SRV,
            "A" => RecordType::A,
            "AAAA" => RecordType::AAAA,
            "MX" => RecordType::MX,
            "NS" => RecordType::NS,
            _ => return Err(format!("type {kind_name} is not supported; use SRV, A, AAAA, MX or NS")),
        };
        if self.names.is_empty() {
            return Err("names must not be empty".to_owned());
        }
        if self.port == 0 && kind != RecordType::SRV {
            return Err(format!("port is required for type {kind_name}"));
        }
        let refresh_interval = refresh_interval(self.refresh_interval, DEFAULT_REFRESH_INTERVAL);
        Ok(self
            .names
            .into_iter()
            .map(|name| DnsName { name, kind, port: self.port, refresh_interval })
            .collect())
    }
}

impl DnsName {
    async fn resolve(&self) -> Result<Vec<LabelSet>, String> {
        if matches!(self.kind, RecordType::A | RecordType::AAAA)
            && let Some(targets) = self.resolve_addresses().await
        {
            return Ok(targets);
        }

        let resolver = blocking(DnsResolver::from_system).await?;
        self.resolve_records(&resolver).await
    }

    /// Returns `None` if the operating system's resolver fails.
    async fn resolve_addresses(&self) -> Option<Vec<LabelSet>> {
        let lookup = tokio::net::lookup_host((self.name.as_str(), self.port));
        let addresses = timeout(ADDRESS_LOOKUP_TIMEOUT, lookup).await.ok()?.ok()?;
        let addresses = addresses.filter(|address| address.is_ipv6() == (self.kind == RecordType::AAAA));
        Some(addresses.map(|address| self.target_labels(address.to_string())).collect())
    }

    async fn resolve_records(&self, resolver: &DnsResolver) -> Result<Vec<LabelSet>, String> {
        let records = resolver.lookup(&self.name, self.kind).await?;
        Ok(records.iter().filter_map(|record| self.record_labels(record)).collect())
    }

    fn record_labels(&self, record: &RData) -> Option<LabelSet> {
        let (kind, host, port) = match record {
            RData::A(a) => return Some(self.address_labels(IpAddr::V4(a.0))),
            RData::AAAA(aaaa) => return Some(self.address_labels(IpAddr::V6(aaaa.0))),
            RData::SRV(srv) => ("srv", &srv.target, srv.port),
            RData::MX(mx) => ("mx", &mx.exchange, self.port),
            RData::NS(ns) => ("ns", &ns.0, self.port),
            _ => return None,
        };
        // The root name means that the service is not available (RFC 2782 and RFC 7505).
        if host.is_root() {
            return None;
        }

        let host = host.to_ascii();
        let host = host.trim_end_matches('.');
        let mut labels = self.target_labels(format!("{host}:{port}"));
        labels.insert(format!("__meta_dns_{kind}_record_target"), format!("{host}."));
        if self.kind == RecordType::SRV {
            labels.insert("__meta_dns_srv_record_port".to_owned(), port.to_string());
        }
        Some(labels)
    }

    fn address_labels(&self, address: IpAddr) -> LabelSet {
        self.target_labels(SocketAddr::new(address, self.port).to_string())
    }

    fn target_labels(&self, address: String) -> LabelSet {
        LabelSet::from([
            (ADDRESS_LABEL.to_owned(), address),
            ("__meta_dns_name".to_owned(), self.name.clone()),
        ])
    }
}

/// Publishes the targets of `name` until the future is dropped.
pub(crate) async fn run(name: DnsName, publisher: TargetPublisher) {
    loop {
        match name.resolve().await {
            Ok(mut targets) => {
                // Name servers rotate their records, which must not count as a change.
                targets.sort();
                targets.dedup();
                publisher.publish(targets.into_iter().map(Arc::new).collect());
            }
            Err(error) => publisher.fail(format!("dns_sd_configs: {}: {error}", name.name)),
        }
        sleep(name.refresh_interval).await;
    }
}
