//! Finds the services that an alert may be about, from its labels and the catalog.

use std::collections::{BTreeMap, BTreeSet};

use tricord_engine::Error;
use tricord_engine::catalog::{
    CatalogEntry, ResourceIdentity, add_label_aliases, find_resources, resolve_labels,
};
use tricord_model::{Labels, Signal, TARGET_INFO};

use crate::period::Period;
use crate::resource::ServiceId;
use crate::session::CorrelationSession;

/// How long a resource stays known after its last data, so that an alert on a crashed pod finds its service.
const LOOKBACK_MS: i64 = 30 * 60_000;
/// Tolerance for senders whose clocks are ahead.
const LOOKAHEAD_MS: i64 = 60_000;

/// A service that the catalog lists, or that an alert may be about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceMatch {
    /// The service. Ambiguous fields are empty.
    pub service: ServiceId,
    /// Whether the namespace is known to be `service.namespace`. Otherwise it may be a Kubernetes namespace.
    pub is_declared: bool,
}

/// What the labels of an alert refer to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlertSubject {
    /// The environment in the alert's own labels, or empty.
    pub environment: String,
    /// The services that the alert may be about, the most likely first.
    pub services: Vec<ServiceMatch>,
    /// Whether the alert names a pod.
    pub has_pod: bool,
}

/// A snapshot of the catalog. An empty snapshot resolves alerts by their labels only.
#[derive(Debug, Default)]
pub struct AlertCatalog {
    /// Sorted by pod.
    entries: Vec<CatalogEntry>,
    /// Every service, and whether its namespace is declared.
    services: BTreeMap<ServiceId, bool>,
    /// The pods that have spans or a `target_info` series, so that the name of their service is not a guess.
    instrumented_pods: BTreeSet<String>,
}

impl AlertCatalog {
    /// Adds the resources of the session's tenant that had data shortly before `time_ms`.
    ///
    /// # Errors
    /// Fails if the lookup exceeds a limit or times out, or if a shard is missing and partial results are not
    /// allowed.
    #[tricord_runtime::boxed_future]
    pub async fn load(&mut self, session: &CorrelationSession<'_>, time_ms: i64) -> Result<(), Error> {
        let (start_ms, end_ms) = (time_ms.saturating_sub(LOOKBACK_MS), time_ms.saturating_add(LOOKAHEAD_MS));
        self.add(session.list_resources(Period::new("period of an alert", start_ms, end_ms)?).await?);
        Ok(())
    }

    fn add(&mut self, entries: Vec<CatalogEntry>) {
        for entry in entries.into_iter().filter(|entry| !entry.resource.service.is_empty()) {
            let has_spans = entry.signal == Signal::Traces;
            *self.services.entry(ServiceId::from(&entry.resource)).or_default() |=
                has_spans || entry.labels.get("service_namespace").is_some();
            if !entry.resource.pod.is_empty() && (has_spans || entry.labels.name() == TARGET_INFO) {
                self.instrumented_pods.insert(entry.resource.pod.clone());
            }
            self.entries.push(entry);
        }
        self.entries.sort_by(|a, b| a.resource.pod.cmp(&b.resource.pod));
        self.declare_job_namespaces();
    }

    /// Trusts the prefix of `job` on `target_info` for the names that have no other declared service. For OTLP
    /// metrics, the prefix is `service.namespace`. Scraped `target_info` series have a `service_name` label.
    fn declare_job_namespaces(&mut self) {
        let declared = self.services.iter().filter(|(_, is_declared)| **is_declared);
        let declared_names: BTreeSet<String> = declared.map(|(service, _)| service.name.clone()).collect();
        for CatalogEntry { labels, resource, .. } in &self.entries {
            if labels.name() == TARGET_INFO
                && labels.get("service_name").is_none()
                && labels.get("job").is_some_and(|job| job.contains('/'))
                && !declared_names.contains(&resource.service)
            {
                self.services.insert(ServiceId::from(resource), true);
            }
        }
    }

    /// Returns the entries of `pod`, or all entries if the pod is unknown. An alert storm can name thousands
    /// of pods, and there is no time to search the whole catalog for each.
    fn entries_for_pod(&self, pod: &str) -> &[CatalogEntry] {
        let start = self.entries.partition_point(|entry| entry.resource.pod.as_str() < pod);
        let end = self.entries.partition_point(|entry| entry.resource.pod.as_str() <= pod);
        if pod.is_empty() || start == end { &self.entries[..] } else { &self.entries[start..end] }
    }

    /// Returns all services.
    #[must_use]
    pub fn services(&self) -> Vec<ServiceMatch> {
        let services = self.services.iter();
        services
            .map(|(service, is_declared)| ServiceMatch {
                service: service.clone(),
                is_declared: *is_declared,
            })
            .collect()
    }

    /// Resolves the labels of an alert. The service that a label names directly is always a candidate, because
    /// the catalog does not list services that only the service graph knows.
    #[must_use]
    pub fn identify(&self, alert: &Labels) -> AlertSubject {
        let labels = add_label_aliases(alert);
        let own = resolve_labels(Signal::Metrics, &labels);
        let mut services = merge_namesakes(&find_resources(self.entries_for_pod(&own.pod), &labels));
        if let Some(named) = named_service(&labels, &own) {
            let position = services.iter().position(|(service, _)| service.name == named.name);
            let named = position.map_or((named, true), |position| services.remove(position));
            // On a Kubernetes alert, `job` and `service` often name the exporter instead of the pod's service.
            let is_about_pod = labels.get("service_name").is_none()
                && (self.instrumented_pods.contains(&own.pod) || own.service.is_empty());
            let index = if is_about_pod && position.is_none() { services.len() } else { 0 };
            services.insert(index, named);
        }
        let has_namespace = labels.get("service_namespace").is_some();
        let services = services.into_iter().map(|(service, is_unique)| ServiceMatch {
            is_declared: has_namespace || is_unique && self.services.get(&service) == Some(&true),
            service,
        });
        AlertSubject {
            services: services.collect(),
            has_pod: !own.pod.is_empty(),
            environment: own.environment,
        }
    }
}

/// Returns the service that `service_name`, `service` or `job` names. `own` is the resolution of `labels`.
fn named_service(labels: &Labels, own: &ResourceIdentity) -> Option<ServiceId> {
    let job = labels.get("job").map(|job| job.rsplit_once('/').unwrap_or(("", job)));
    let (prefix, name) =
        labels.get("service_name").or(labels.get("service")).map(|name| ("", name)).or(job)?;
    let namespace = if own.service == name {
        own.namespace.as_str()
    } else {
        labels.get("service_namespace").unwrap_or(prefix)
    };
    (!name.is_empty()).then(|| ServiceId {
        environment: own.environment.clone(),
        namespace: namespace.to_owned(),
        name: name.to_owned(),
    })
}

/// Returns one service for each name, with the fields on which its resources agree, and whether all agree.
fn merge_namesakes(resources: &[ResourceIdentity]) -> Vec<(ServiceId, bool)> {
    let mut merged: BTreeMap<&str, (ServiceId, bool)> = BTreeMap::new();
    for resource in resources.iter().filter(|resource| !resource.service.is_empty()) {
        let (service, is_unique) =
            merged.entry(&resource.service).or_insert_with(|| (ServiceId::from(resource), true));
        for (field, value) in
            [(&mut service.environment, &resource.environment), (&mut service.namespace, &resource.namespace)]
        {
            if *field != *value {
                field.clear();
                *is_unique = false;
            }
        }
    }
    merged.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks the candidates for an alert, each written as `environment:namespace/name`.
    fn check(alert: &[(&str, &str)], expected: &[&str]) {
        let entry = |environment: &str, pod: &str| {
            let labels = Labels::from_pairs([
                ("service.name", "bank"),
                ("service.namespace", "pay"),
                ("deployment.environment.name", environment),
                ("k8s.pod.name", pod),
            ]);
            let resource = resolve_labels(Signal::Traces, &labels);
            CatalogEntry { resource, signal: Signal::Traces, labels, first_seen_ms: 0, last_seen_ms: 0 }
        };
        let mut catalog = AlertCatalog::default();
        catalog.add(vec![entry("live", "bank-1"), entry("test", "bank-2")]);
        let subject = catalog.identify(&Labels::from_pairs(alert.iter().copied()));
        let services = subject.services.iter().map(|found| &found.service);
        let actual: Vec<String> =
            services.map(|service| format!("{}:{service}", service.environment)).collect();
        assert_eq!(actual, expected, "{alert:?}");
    }

    #[test]
    fn reads_every_spelling_of_a_service() {
        check(&[], &[]);
        check(&[("server", "10.0.0.1")], &[]);
        check(&[("job", "node"), ("env", "test")], &["test:node"]);
        check(&[("job", "k8s/web")], &[":k8s/web"]);
        check(
            &[("resource.service.name", "web"), ("resource.deployment.environment", "live")],
            &["live:web"],
        );
        check(&[("client", "web"), ("server", "shop"), ("server_service_namespace", "eu")], &[":eu/shop"]);
    }

    #[test]
    fn target_info_declares_the_namespace_of_a_service_without_spans() {
        let entry = |pairs: &[(&str, &str)]| {
            let (signal, labels) = (Signal::Metrics, Labels::from_pairs(pairs.iter().copied()));
            let resource = resolve_labels(signal, &labels);
            CatalogEntry { resource, signal, labels, first_seen_ms: 0, last_seen_ms: 0 }
        };
        let mut catalog = AlertCatalog::default();
        catalog.add(vec![
            entry(&[("job", "k8s/web")]),
            entry(&[("__name__", TARGET_INFO), ("job", "store/web")]),
        ]);
        let declared = catalog.services().into_iter().filter(|found| found.is_declared);
        assert_eq!(declared.map(|found| found.service.to_string()).collect::<Vec<_>>(), ["store/web"]);
    }

    #[test]
    fn catalog_adds_only_unambiguous_fields() {
        check(&[("service", "bank")], &[":pay/bank"]);
        check(&[("service", "bank"), ("env", "test")], &["test:pay/bank"]);
        check(&[("job", "kubernetes"), ("pod", "bank-1")], &["live:pay/bank", ":kubernetes"]);
    }
}
