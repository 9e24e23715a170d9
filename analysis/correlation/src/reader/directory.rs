//! Assigns spans, series and addresses to the services of the resource catalog.

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use tricord_api::types::entities::{EntityId, EntityKind};
use tricord_engine::catalog::{CatalogEntry, ResourceIdentity, resolve_labels};
use tricord_fragment::operation_stats::service_labels;
use tricord_model::{Labels, METRIC_NAME, Signal, is_compatible, series_identity};

use crate::resource::{ResourceId, ServiceId};

const MAX_SMALL_RESOURCES: usize = 200;
/// The characters of the suffixes that Kubernetes generates. They exclude vowels, so that no words appear.
const GENERATED_CHARACTERS: &str = "bcdfghjklmnpqrstvwxz2456789";

/// Returns the entity of a service.
pub fn service_entity(service: &ServiceId) -> EntityId {
    EntityId {
        kind: EntityKind::Service,
        environment: service.environment.clone(),
        namespace: service.namespace.clone(),
        parent: String::new(),
        name: service.name.clone(),
    }
}

/// Returns the entity of a host.
pub fn host_entity(environment: &str, name: &str) -> EntityId {
    EntityId {
        kind: EntityKind::Host,
        environment: environment.to_owned(),
        name: name.to_owned(),
        ..EntityId::default()
    }
}

/// Splits an address or a URL into its host and its port.
pub fn split_address(address: &str) -> (&str, &str) {
    let authority = address.split_once("://").and_then(|(_, rest)| rest.split('/').next());
    let address = authority.unwrap_or(address);
    match address.rsplit_once(':') {
        Some((host, port)) if !host.contains(':') || host.ends_with(']') => (host, port),
        _ => (address, ""),
    }
}

/// Returns whether a host name means a different machine to each process.
pub(super) fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// Returns whether a host is in a private network, judging by its name or IP address.
pub(super) fn is_internal_host(host: &str) -> bool {
    match host.trim_matches(['[', ']']).parse() {
        Ok(IpAddr::V4(ip)) => ip.is_private() || ip.is_loopback(),
        Ok(IpAddr::V6(ip)) => ip.is_unique_local() || ip.is_loopback(),
        Err(_) => {
            !host.contains('.') || [".svc", ".local", ".internal"].iter().any(|end| host.ends_with(end))
        }
    }
}

/// Returns the node of a resource, or else the host of its scrape address.
pub fn host_name(resource: &ResourceIdentity) -> &str {
    if resource.node.is_empty() { split_address(&resource.instance).0 } else { &resource.node }
}

/// Returns the Deployment that the labels name, or else the name of the pod without its generated suffixes.
pub fn workload_name<'a>(labels: &'a Labels, pod: &'a str) -> &'a str {
    if let Some(name) = labels.get("k8s.deployment.name").or(labels.get("k8s_deployment_name")) {
        return name;
    }

    let is_generated = |suffix: &str| suffix.chars().all(|c| GENERATED_CHARACTERS.contains(c));
    match pod.rsplit_once('-') {
        Some((owner, suffix)) if suffix.len() == 5 && is_generated(suffix) => match owner.rsplit_once('-') {
            Some((deployment, hash)) if (6..=10).contains(&hash.len()) && is_generated(hash) => deployment,
            _ => owner,
        },
        Some((stateful_set, ordinal)) if ordinal.parse::<u32>().is_ok() => stateful_set,
        _ => pod,
    }
}

/// The catalog entries of a timeline, with indexes.
pub struct EntityDirectory {
    entries: Vec<CatalogEntry>,
    by_labels: HashMap<(Signal, Labels), usize>,
    /// The services with spans, by their [`service_labels`].
    by_service_labels: HashMap<Labels, Arc<ServiceId>>,
    by_name: HashMap<String, BTreeSet<ServiceId>>,
    /// The services on each host or in each pod, with the port of their scrape address or an empty string.
    by_host: HashMap<String, BTreeSet<(ServiceId, String)>>,
}

impl EntityDirectory {
    /// Creates a directory. A pod that belongs to no service is assigned to a service with its workload's name.
    pub fn new(mut entries: Vec<CatalogEntry>) -> Self {
        let mut by_labels = HashMap::new();
        let mut by_service_labels = HashMap::new();
        let mut by_name: HashMap<String, BTreeSet<ServiceId>> = HashMap::new();
        let mut by_host: HashMap<String, BTreeSet<(ServiceId, String)>> = HashMap::new();
        for (index, entry) in entries.iter_mut().enumerate() {
            name_after_workload(&mut entry.resource, &entry.labels);
            by_labels.insert((entry.signal, entry.labels.clone()), index);

            let service = ServiceId::from(&entry.resource);
            if entry.signal == Signal::Traces {
                let labels = service_labels(&entry.labels);
                by_service_labels.entry(labels).or_insert_with(|| Arc::new(service.clone()));
            }
            if !service.name.is_empty() {
                for (host, port) in list_addresses(&entry.resource) {
                    by_host.entry(host.to_owned()).or_default().insert((service.clone(), port.to_owned()));
                }
                by_name.entry(service.name.clone()).or_default().insert(service);
            }
        }
        Self { entries, by_labels, by_service_labels, by_name, by_host }
    }

    /// Returns the catalog entries that the directory was built from.
    pub fn entries(&self) -> &[CatalogEntry] {
        &self.entries
    }

    /// Returns whether reading the history of all health metrics is cheap.
    pub fn is_small(&self) -> bool {
        self.entries.iter().filter(|entry| entry.signal == Signal::Metrics && entry.is_original()).count()
            <= MAX_SMALL_RESOURCES
    }

    /// Returns the process that has the identity attributes of a span.
    pub(super) fn span_process(&self, attributes: &Labels) -> ResourceId {
        let service = self.span_service(&service_labels(attributes));
        ResourceId { service: (*service).clone(), ..self.resolve(Signal::Traces, attributes.clone()).into() }
    }

    /// Returns the service that has the [`service_labels`] of a span.
    pub(super) fn span_service(&self, attributes: &Labels) -> Arc<ServiceId> {
        let known = self.by_service_labels.get(attributes).cloned();
        known.unwrap_or_else(|| Arc::new(ServiceId::from(&resolve_labels(Signal::Traces, attributes))))
    }

    /// Returns the resource of a series or log stream.
    pub(super) fn series_resource(&self, signal: Signal, labels: &Labels) -> ResourceIdentity {
        self.resolve(signal, identity_of_series(labels))
    }

    /// Returns the time of the last sample of the process that a series belongs to, if the process is known.
    pub(super) fn last_sample_ms(&self, labels: &Labels) -> Option<i64> {
        let index = self.by_labels.get(&(Signal::Metrics, identity_of_series(labels)))?;
        Some(self.entries[*index].last_seen_ms)
    }

    fn resolve(&self, signal: Signal, labels: Labels) -> ResourceIdentity {
        let key = (signal, labels);
        if let Some(index) = self.by_labels.get(&key) {
            return self.entries[*index].resource.clone();
        }

        let mut resource = resolve_labels(signal, &key.1);
        name_after_workload(&mut resource, &key.1);
        if let Some(service) = self.find_service(&ServiceId::from(&resource)) {
            resource.namespace.clone_from(&service.namespace);
            resource.environment.clone_from(&service.environment);
        }
        resource
    }

    /// Returns the only service that has the name of `wanted` and does not contradict its other fields.
    pub(crate) fn find_service(&self, wanted: &ServiceId) -> Option<&ServiceId> {
        let services = self.by_name.get(&wanted.name)?;
        let mut compatible = services.iter().filter(|service| service.is_compatible_with(wanted));
        services.get(wanted).or_else(|| compatible.next().filter(|_| compatible.next().is_none()))
    }

    /// Returns the service that `caller` reaches at an address, if the host is named after the service or after one
    /// of its replicas, such as `cart-2`. In a Kubernetes cluster, the host may include a namespace.
    pub(crate) fn find_callee(&self, caller: &ServiceId, address: &str) -> Option<&ServiceId> {
        let host = split_address(address).0;
        let (name, domain) = host.split_once('.').unwrap_or((host, ""));
        let namespace = domain.split('.').next().unwrap_or_default();
        let is_internal = !domain.contains('.') || is_internal_host(host);

        let replicated = name.rsplit_once('-').filter(|(_, ordinal)| ordinal.parse::<u32>().is_ok());
        let names =
            [Some(host), is_internal.then_some(name), replicated.filter(|_| is_internal).map(|pair| pair.0)];
        names.into_iter().flatten().find_map(|name| {
            let namespaces = [namespace, caller.namespace.as_str(), ""];
            namespaces.into_iter().find_map(|namespace| {
                let environment = caller.environment.clone();
                self.find_service(&ServiceId {
                    environment,
                    namespace: namespace.to_owned(),
                    name: name.to_owned(),
                })
            })
        })
    }

    /// Returns the service that runs at an address. A host also runs exporters and agents, so a service must serve
    /// requests or be scraped at the same port.
    pub(super) fn find_at_address(
        &self,
        caller: &ServiceId,
        address: &str,
        serving: &BTreeSet<ServiceId>,
    ) -> Option<&ServiceId> {
        let (host, port) = split_address(address);
        let short_name = host.split('.').next().filter(|_| is_internal_host(host));
        let hosted = self.by_host.get(host).or_else(|| self.by_host.get(short_name?))?;
        let hosted =
            hosted.iter().filter(|(service, _)| is_compatible(&service.environment, &caller.environment));

        let find_only = |needs_port: bool, needs_requests: bool| {
            let matching = hosted.clone().filter(|(service, scraped_port)| {
                let has_port = !port.is_empty() && scraped_port == port;
                (has_port || !(needs_port || is_loopback(host)))
                    && (!needs_requests || serving.contains(service))
            });
            let services: BTreeSet<&ServiceId> = matching.map(|(service, _)| service).collect();
            services.first().copied().filter(|service| services.len() == 1 && *service != caller)
        };
        find_only(true, true).or_else(|| find_only(false, true)).or_else(|| find_only(true, false))
    }
}

/// Returns the hosts and ports of a process. The instance of a probe is a URL, which belongs to another process.
fn list_addresses(resource: &ResourceIdentity) -> impl Iterator<Item = (&str, &str)> {
    let machine = if resource.pod.is_empty() { &resource.node } else { &resource.pod };
    let addresses = [machine, &resource.instance].into_iter();
    addresses
        .filter(|address| !address.is_empty() && !address.contains('/'))
        .map(|address| split_address(address))
}

/// Appends a port to an address that has none.
pub(super) fn join_address(address: &str, default_port: &str) -> Arc<str> {
    match split_address(address) {
        (host, "") if !host.is_empty() && !host.contains(':') && !default_port.is_empty() => {
            format!("{host}:{default_port}").into()
        }
        _ => address.into(),
    }
}

fn identity_of_series(labels: &Labels) -> Labels {
    Labels::from_pairs(series_identity(labels.iter().filter(|(name, _)| *name != METRIC_NAME)))
}

fn name_after_workload(resource: &mut ResourceIdentity, labels: &Labels) {
    if resource.service.is_empty() && !resource.pod.is_empty() {
        resource.service = workload_name(labels, &resource.pod).to_owned();
        if resource.namespace.is_empty() {
            resource.namespace.clone_from(&resource.pod_namespace);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workload_names_omit_generated_suffixes() {
        for (pod, expected) in [
            ("cart-api-7c9f8d6b5d-x2lqz", "cart-api"),
            ("log-agent-x2lqz", "log-agent"),
            ("postgres-0", "postgres"),
            ("debug-shell", "debug-shell"),
        ] {
            assert_eq!(workload_name(&Labels::empty(), pod), expected);
        }
    }

    #[test]
    fn addresses_resolve_only_to_services_that_they_name() {
        let entry = |[name, namespace]: [&str; 2]| {
            let labels = Labels::from_pairs([("service.name", name), ("service.namespace", namespace)]);
            let resource = resolve_labels(Signal::Traces, &labels);
            CatalogEntry { resource, signal: Signal::Traces, labels, first_seen_ms: 0, last_seen_ms: 0 }
        };
        let directory =
            EntityDirectory::new([["cart", "shop"], ["cart", "test"], ["api", "shop"]].map(entry).into());
        let caller = ServiceId { namespace: "shop".to_owned(), ..ServiceId::default() };

        for (address, expected) in [
            ("cart:8080", Some("shop/cart")),
            ("cart-2", Some("shop/cart")),
            ("cart.test.svc.cluster.local", Some("test/cart")),
            ("api.bank.example:443", None),
        ] {
            let callee = directory.find_callee(&caller, address).map(ToString::to_string);
            assert_eq!(callee.as_deref(), expected, "{address}");
        }
    }
}
