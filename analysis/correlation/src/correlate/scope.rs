//! Restricts the catalog to one environment.
//!
//! Much data lacks the environment or the namespace, for example span metrics and logs from a node agent. Such
//! data belongs to a service only if the catalog has no other service that it could belong to.

use std::collections::{BTreeMap, BTreeSet};

use tricord_engine::Error;
use tricord_engine::catalog::{
    CatalogEntry, ResourceIdentity, build_selectors, format_selector, format_span_condition,
};
use tricord_model::{Signal, agreed_value};

use crate::resource::ServiceId;

/// Selects all log streams, because ingestion gives each of them a service name.
pub(super) const ALL_STREAMS: &str = r#"{service_name=~".+"}"#;

/// The non-empty environments and namespaces in which a service name occurs.
#[derive(Default)]
struct ServiceLocations<'a> {
    environments: BTreeSet<&'a str>,
    namespaces: BTreeSet<&'a str>,
}

/// The catalog as seen from one environment.
pub(super) struct EnvironmentScope<'a> {
    pub(super) entries: &'a [CatalogEntry],
    environment: String,
    services: BTreeMap<&'a str, ServiceLocations<'a>>,
}

/// Returns the environment of a request, and removes the `resources` of other environments.
pub(super) fn choose_environment(
    entries: &[CatalogEntry],
    resources: &mut Vec<ResourceIdentity>,
    requested: &str,
) -> Result<String, Error> {
    if !requested.is_empty() {
        resources.retain(|resource| resource.environment.is_empty() || resource.environment == requested);
        return Ok(requested.to_owned());
    }
    let environments = resources.iter().map(|resource| resource.environment.as_str());
    let environments: BTreeSet<&str> = environments.filter(|name| !name.is_empty()).collect();
    match Vec::from_iter(environments).as_slice() {
        [] => {
            let known = entries.iter().map(|entry| entry.resource.environment.as_str());
            Ok(agreed_value(known).unwrap_or_default().to_owned())
        }
        [only] => Ok((*only).to_owned()),
        several => Err(Error::BadData(format!(
            "the starting point matches several environments; set environment to one of {several:?}"
        ))),
    }
}

impl<'a> EnvironmentScope<'a> {
    pub(super) fn new(entries: &'a [CatalogEntry], environment: String) -> Self {
        let mut services: BTreeMap<&str, ServiceLocations<'_>> = BTreeMap::new();
        for CatalogEntry { resource, .. } in entries {
            if resource.service.is_empty() {
                continue;
            }
            let locations = services.entry(resource.service.as_str()).or_default();
            if !resource.environment.is_empty() {
                locations.environments.insert(resource.environment.as_str());
            }
            if !resource.namespace.is_empty() {
                locations.namespaces.insert(resource.namespace.as_str());
            }
        }
        Self { entries, environment, services }
    }

    pub(super) fn contains(&self, resource: &ResourceIdentity) -> bool {
        self.has_environment(&resource.service, &resource.environment)
    }

    fn has_environment(&self, service: &str, environment: &str) -> bool {
        if environment == self.environment {
            return true;
        }
        let known = self.services.get(service);
        environment.is_empty()
            && known.is_none_or(|known| known.environments.iter().all(|name| *name == self.environment))
    }

    /// Fills in the environment and namespace of a service. Returns `None` if it has no name or may belong to
    /// another environment.
    pub(super) fn complete_service(&self, service: &ServiceId) -> Option<ServiceId> {
        if service.name.is_empty() || !self.has_environment(&service.name, &service.environment) {
            return None;
        }
        let namespace = match self.services.get(service.name.as_str()) {
            Some(known) if service.namespace.is_empty() && known.namespaces.len() == 1 => {
                known.namespaces.first().copied().unwrap_or_default()
            }
            _ => service.namespace.as_str(),
        };
        let (environment, name) = (self.environment.clone(), service.name.clone());
        Some(ServiceId { environment, namespace: namespace.to_owned(), name })
    }

    /// Returns whether `resource` belongs to a result of [`Self::complete_service`].
    pub(super) fn is_in_service(&self, resource: &ResourceIdentity, service: &ServiceId) -> bool {
        resource.service == service.name
            && self.complete_service(&ServiceId::from(resource)).is_some_and(|other| other == *service)
    }

    fn contains_all(&self, signal: Signal) -> bool {
        self.entries.iter().all(|entry| entry.signal != signal || self.contains(&entry.resource))
    }

    /// Returns disjoint LogQL selectors for all streams of the environment.
    pub(super) fn log_selectors(&self) -> Vec<String> {
        if self.contains_all(Signal::Logs) {
            return vec![ALL_STREAMS.to_owned()];
        }
        let alternatives =
            build_selectors(self.entries, Signal::Logs, |entry| self.contains(&entry.resource));
        alternatives.iter().map(|matchers| format_selector(matchers.as_slice())).collect()
    }

    /// Restricts a TraceQL condition to the spans of the environment.
    pub(super) fn restrict_spans(&self, condition: &str) -> String {
        if self.contains_all(Signal::Traces) {
            return condition.to_owned();
        }
        let alternatives =
            build_selectors(self.entries, Signal::Traces, |entry| self.contains(&entry.resource));
        if alternatives.is_empty() {
            return "false".to_owned();
        }
        format!("{condition} && ({})", format_span_condition(&alternatives))
    }
}
