//! Resolves catalog records with the help of other records of the same target, pod, instance or name.

use std::collections::{HashMap, HashSet};

use tricord_fragment::catalog::CatalogRecord;
use tricord_model::{Signal, agreed_value, is_compatible};

use super::identity::{CatalogEntry, ParsedLabels, ResourceIdentity, prefer};
use super::scopes::{MAX_CANDIDATES, complete_scopes};

/// Returns one entry for each record, in the same order.
pub(super) fn resolve_records(records: &[CatalogRecord]) -> Vec<CatalogEntry> {
    let mut parsed: Vec<ParsedLabels<'_>> =
        records.iter().map(|record| ParsedLabels::new(record.signal, &record.labels)).collect();
    default_log_namespaces(&mut parsed);

    // The first pass joins with declared services. The second pass also sees the services that the first
    // one named, so it finds the owner of a pod that has only scrape labels or Loki labels.
    let index = JoinIndex::with_declared_services(&parsed);
    let joined: Vec<ResourceIdentity> = parsed.iter().map(|labels| index.join_declared(labels)).collect();
    drop(index);
    for (labels, resource) in parsed.iter_mut().zip(joined) {
        labels.resource = resource;
    }

    let mut index = JoinIndex::default();
    parsed.iter().for_each(|labels| index.add_pod(labels));
    let entries = records.iter().zip(&parsed).map(|(record, labels)| CatalogEntry {
        resource: index.join_remaining(labels),
        signal: record.signal,
        labels: record.labels.clone(),
        first_seen_ms: record.first_seen_ms,
        last_seen_ms: record.last_seen_ms,
    });
    let mut entries: Vec<CatalogEntry> = entries.collect();

    complete_scopes(&mut entries);
    entries
}

/// Puts a service that only the log files of containers declare into its Kubernetes namespace, like a scraped service.
/// Workloads with the same name in different namespaces would otherwise become one service.
fn default_log_namespaces(parsed: &mut [ParsedLabels<'_>]) {
    let is_log_file = |labels: &ParsedLabels<'_>| {
        let resource = &labels.resource;
        labels.signal == Signal::Logs
            && !labels.container.is_empty()
            && !resource.service.is_empty()
            && resource.namespace.is_empty()
            && resource.instance == resource.pod
    };
    let (log_files, others): (Vec<_>, Vec<_>) = parsed.iter_mut().partition(|labels| is_log_file(labels));
    if log_files.is_empty() {
        return;
    }

    let declared: HashSet<&str> = others.iter().map(|labels| labels.resource.service.as_str()).collect();
    for resource in log_files.into_iter().map(|labels| &mut labels.resource) {
        if !declared.contains(resource.service.as_str()) {
            resource.namespace.clone_from(&resource.pod_namespace);
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum JoinKey<'a> {
    /// The `job` and `instance` of a `target_info` series.
    Target(&'a str, &'a str),
    /// A pod and its Kubernetes namespace. `None` matches all namespaces.
    Pod(&'a str, Option<&'a str>),
    /// A service name and an instance.
    Instance(&'a str, &'a str),
    /// A service name and a Kubernetes namespace.
    Location(&'a str, &'a str),
}

type Candidates<'a> = Vec<&'a ParsedLabels<'a>>;

#[derive(Default)]
struct JoinIndex<'a> {
    candidates: HashMap<JoinKey<'a>, Candidates<'a>>,
    declared_names: HashSet<&'a str>,
    /// Pairs of a declared service name and its namespace.
    declared_namespaces: HashSet<(&'a str, &'a str)>,
    /// The Kubernetes namespace in which a name occurs, or `None` if there are several.
    only_locations: HashMap<&'a str, Option<&'a str>>,
}

fn resources<'a>(candidates: &[&'a ParsedLabels<'a>]) -> Vec<&'a ResourceIdentity> {
    candidates.iter().map(|candidate| &candidate.resource).collect()
}

impl<'a> JoinIndex<'a> {
    fn with_declared_services(parsed: &'a [ParsedLabels<'a>]) -> Self {
        let mut index = Self::default();
        let mut scopes = HashSet::new();
        for labels in parsed {
            let resource = &labels.resource;
            let service = resource.service.as_str();
            let location = resource.pod_namespace.as_str();

            if let Some((job, instance)) = labels.target.filter(|_| labels.is_target_info) {
                index.add(JoinKey::Target(job, instance), labels);
            }
            if !location.is_empty() {
                for name in labels.names.iter().map(|candidate| candidate.name).chain([service]) {
                    let only = index.only_locations.entry(name).or_insert(Some(location));
                    *only = only.filter(|only| *only == location);
                }
            }

            if service.is_empty() {
                continue;
            }
            index.add_pod(labels);
            if !resource.instance.is_empty() {
                index.add(JoinKey::Instance(service, &resource.instance), labels);
            }
            if scopes.insert((resource.service_key(), location)) {
                index.add(JoinKey::Location(service, location), labels);
                index.declared_names.insert(service);
                index.declared_namespaces.insert((service, resource.namespace.as_str()));
            }
        }
        index
    }

    fn add(&mut self, key: JoinKey<'a>, labels: &'a ParsedLabels<'a>) {
        self.candidates.entry(key).or_default().push(labels);
    }

    fn add_pod(&mut self, labels: &'a ParsedLabels<'a>) {
        let resource = &labels.resource;
        if !resource.pod.is_empty() {
            self.add(JoinKey::Pod(&resource.pod, Some(resource.pod_namespace.as_str())), labels);
            self.add(JoinKey::Pod(&resource.pod, None), labels);
        }
    }

    /// Returns the records with `key` that do not contradict the service of `resource`.
    fn find(&self, key: JoinKey<'_>, resource: &ResourceIdentity) -> Candidates<'a> {
        let all = self.candidates.get(&key).filter(|all| all.len() <= MAX_CANDIDATES);
        let mut candidates = all.cloned().unwrap_or_default();
        candidates.retain(|candidate| {
            let mut pairs = candidate.resource.service_key().into_iter().zip(resource.service_key());
            pairs.all(|(left, right)| is_compatible(left, right))
        });
        candidates
    }

    fn find_in_pod(&self, resource: &ResourceIdentity) -> Candidates<'a> {
        let pod = resource.pod.as_str();
        let namespace = resource.pod_namespace.as_str();
        if namespace.is_empty() {
            return self.find(JoinKey::Pod(pod, None), resource);
        }
        let mut candidates = self.find(JoinKey::Pod(pod, Some(namespace)), resource);
        candidates.extend(self.find(JoinKey::Pod(pod, Some("")), resource));
        candidates
    }

    fn join_declared(&self, labels: &ParsedLabels<'_>) -> ResourceIdentity {
        let mut resource = labels.resource.clone();
        if labels.signal == Signal::Traces {
            return resource;
        }

        if let Some((job, instance)) = labels.target.filter(|_| !labels.is_target_info) {
            let mut targets = self.find(JoinKey::Target(job, instance), &resource);
            if !resource.pod.is_empty() {
                prefer(&mut targets, |target| target.resource.pod == resource.pod);
            }
            if resource.instance == instance
                && let Some(resolved) =
                    agreed_value(targets.iter().map(|target| target.resource.instance.as_str()))
            {
                resolved.clone_into(&mut resource.instance);
            }
            resource.fill_all(&resources(&targets));
        }

        self.join_pod(labels, &mut resource);
        if resource.service.is_empty() {
            self.join_name(labels, &mut resource);
        }

        let mut peers = self.find(JoinKey::Instance(&resource.service, &resource.instance), &resource);
        peers.retain(|peer| is_compatible(&peer.resource.pod_namespace, &resource.pod_namespace));
        resource.fill_all(&resources(&peers));
        resource
    }

    fn join_remaining(&self, labels: &ParsedLabels<'_>) -> ResourceIdentity {
        let mut resource = labels.resource.clone();
        if resource.service.is_empty() && labels.signal != Signal::Traces {
            self.join_pod(labels, &mut resource);
        }
        if resource.node.is_empty() && !resource.pod.is_empty() {
            let peers = self.find_in_pod(&resource);
            let node = agreed_value(peers.iter().map(|peer| peer.resource.node.as_str()));
            resource.node.push_str(node.unwrap_or_default());
        }
        resource
    }

    /// Assigns the resource to the service that runs in its pod. If the pod has several services, the name or
    /// the container must select one.
    fn join_pod(&self, labels: &ParsedLabels<'_>, resource: &mut ResourceIdentity) {
        if resource.pod.is_empty() {
            return;
        }

        let mut peers = self.find_in_pod(resource);
        peers.retain(|peer| !peer.resource.service.is_empty());
        if resource.service.is_empty() && !prefer(&mut peers, |peer| labels.has_name(&peer.resource.service))
        {
            if labels.names.iter().any(|candidate| self.declared_names.contains(candidate.name)) {
                return;
            }
            if !labels.names.is_empty() {
                // A sidecar that has its own name stays a separate service.
                peers.retain(|peer| is_compatible(peer.container, labels.container));
            }
            if !labels.container.is_empty() {
                prefer(&mut peers, |peer| {
                    peer.container == labels.container || peer.resource.service == labels.container
                });
            }
        }
        if agreed_value(peers.iter().map(|peer| peer.resource.service.as_str())).is_none() {
            return;
        }

        // A scrape address or a pod name gives way to the instance ID that the process declares.
        let instances = peers.iter().map(|peer| peer.resource.instance.as_str());
        if (resource.service.is_empty() || resource.instance == resource.pod)
            && let Some(instance) = agreed_value(instances.filter(|instance| *instance != resource.pod))
        {
            instance.clone_into(&mut resource.instance);
        } else if resource.service.is_empty() {
            resource.instance.clone_from(&resource.pod);
        }
        resource.fill_all(&resources(&peers));
    }

    /// Names the service after a label, and finds its namespace from `job` and the Kubernetes namespace.
    fn join_name(&self, labels: &ParsedLabels<'_>, resource: &mut ResourceIdentity) {
        let declared = labels.names.iter().find(|candidate| self.declared_names.contains(candidate.name));
        let Some(&candidate) = declared.or(labels.names.first()) else { return };
        let name = candidate.name;
        name.clone_into(&mut resource.service);

        let is_declared_in =
            |namespace: &str| !namespace.is_empty() && self.declared_namespaces.contains(&(name, namespace));
        let mut location = resource.pod_namespace.clone();
        if resource.namespace.is_empty() && is_declared_in(candidate.prefix) {
            resource.namespace.push_str(candidate.prefix);
        } else if location.is_empty() {
            location.push_str(candidate.prefix);
        }
        if location.is_empty() {
            return;
        }

        let neighbors = self.find(JoinKey::Location(name, &location), resource);
        if !neighbors.is_empty() {
            resource.fill_scope(&resources(&neighbors));
            return;
        }

        // A service that does not report its Kubernetes namespace runs in the only one that has its name.
        let is_unlocated_service = self.only_locations.get(name) == Some(&Some(location.as_str()))
            && !is_declared_in(&location)
            && !self.find(JoinKey::Location(name, ""), resource).is_empty();
        if resource.namespace.is_empty() && !is_unlocated_service {
            resource.namespace = candidate.default_namespace(resource);
        }
    }
}
