//! Finds the resources that the labels of an alert, a series or a log stream refer to.

use std::collections::{BTreeMap, HashSet};

use tricord_model::{Labels, Signal, WORKLOAD_LABELS, is_compatible};

use super::identity::{CatalogEntry, NameCandidate, ParsedLabels, ResourceIdentity, prefer};

/// Adds the usual series labels to labels that come from a TraceQL query or a service graph edge. An edge
/// refers to its server.
#[must_use]
pub fn add_label_aliases(labels: &Labels) -> Labels {
    // Unrelated metrics also have `client` and `server` labels.
    let is_edge = labels.get("client").is_some() && labels.get("service").or(labels.get("job")).is_none();
    let mut builder = labels.to_builder();
    for (name, value) in labels.iter() {
        let alias = match name {
            "server" if is_edge => "service_name".to_owned(),
            "server_service_namespace" => "service_namespace".to_owned(),
            "server_deployment_environment_name" => "deployment_environment_name".to_owned(),
            _ => name.strip_prefix("resource.").unwrap_or(name).replace('.', "_"),
        };
        if builder.get(&alias).is_none() {
            builder.set(&alias, value);
        }
    }
    builder.finish()
}

/// Resolves labels with the help of the catalog, in one pass over `entries` for each kind of label.
///
/// Returns one resource for each service that the labels may refer to, sorted, so several results mean that
/// the labels are ambiguous. The instance, pod, node and version are added only if the labels identify a
/// process. If no entry matches, the result is the resolution of the labels on their own, or empty if they
/// identify nothing.
#[must_use]
pub fn find_resources(entries: &[CatalogEntry], labels: &Labels) -> Vec<ResourceIdentity> {
    let signal = if labels.get("service.name").is_some() { Signal::Traces } else { Signal::Metrics };
    let mut parsed = ParsedLabels::new(signal, labels);
    if parsed.names.is_empty() && parsed.resource.service.is_empty() {
        let workload = WORKLOAD_LABELS.iter().find_map(|label| labels.get(label));
        parsed.names.extend(workload.map(|name| NameCandidate { prefix: "", name }));
    }

    let own = &parsed.resource;
    let is_possible = |entry: &&CatalogEntry| {
        let mut pairs = entry.resource.service_key().into_iter().zip(own.service_key());
        !entry.resource.service.is_empty() && pairs.all(|(left, right)| is_compatible(left, right))
    };
    let possible: Vec<&CatalogEntry> = entries.iter().filter(is_possible).collect();

    let mut matches = find_process(&possible, &parsed);
    let mut is_process = !matches.is_empty();
    if !is_process {
        matches = find_service(&possible, &parsed);
        is_process =
            !own.instance.is_empty() && prefer(&mut matches, |entry| entry.resource.instance == own.instance);
    }

    if matches.is_empty() {
        let resource = parsed.into_resource();
        let is_known =
            [&resource.service, &resource.instance, &resource.node].iter().any(|id| !id.is_empty());
        return if is_known { vec![resource] } else { Vec::new() };
    }

    let to_resource = |group: Vec<&ResourceIdentity>| {
        let mut resource = own.clone();
        if is_process {
            resource.instance.clear();
            resource.fill_all(&group);
            resource.fill_all(&[own]);
        } else {
            resource.fill_scope(&group);
            resource.service.clone_from(&group[0].service);
        }
        resource
    };

    let mut resources: Vec<ResourceIdentity> = group_by_service(&matches).map(to_resource).collect();
    resources.sort();
    resources.dedup();
    resources
}

fn select<'a>(
    entries: &[&'a CatalogEntry],
    is_match: impl Fn(&CatalogEntry) -> bool,
) -> Vec<&'a CatalogEntry> {
    entries.iter().copied().filter(|entry| is_match(entry)).collect()
}

/// Returns the entries of the scrape target or pod that the labels name.
fn find_process<'a>(entries: &[&'a CatalogEntry], parsed: &ParsedLabels<'_>) -> Vec<&'a CatalogEntry> {
    let own = &parsed.resource;
    let mut matches = Vec::new();
    if let Some((job, instance)) = parsed.target.filter(|(_, instance)| !instance.is_empty()) {
        matches = select(entries, |entry| {
            entry.labels.get("instance") == Some(instance)
                && is_compatible(entry.labels.get("job").unwrap_or_default(), job)
                && is_compatible(&entry.resource.pod, &own.pod)
                && is_compatible(&entry.resource.pod_namespace, &own.pod_namespace)
                // An exporter's address does not identify the pods that it describes.
                && ParsedLabels::new(entry.signal, &entry.labels).target.is_some()
        });
    }

    if matches.is_empty() && !own.pod.is_empty() {
        matches = select(entries, |entry| {
            entry.resource.pod == own.pod && is_compatible(&entry.resource.pod_namespace, &own.pod_namespace)
        });
    }

    // A pod can run several services. The name selects one, or else the container.
    let is_named = parsed
        .names
        .iter()
        .any(|candidate| prefer(&mut matches, |entry| entry.resource.service == candidate.name));
    if !is_named && !parsed.container.is_empty() {
        prefer(&mut matches, |entry| {
            ParsedLabels::new(entry.signal, &entry.labels).container == parsed.container
        });
    }
    matches
}

/// Returns the entries of the services that have one of the names in the labels.
fn find_service<'a>(entries: &[&'a CatalogEntry], parsed: &ParsedLabels<'_>) -> Vec<&'a CatalogEntry> {
    let own = &parsed.resource;
    if !own.service.is_empty() {
        let mut matches = entries.to_vec();
        prefer(&mut matches, |entry| {
            entry.resource.pod_namespace == own.pod_namespace && !own.pod_namespace.is_empty()
        });
        return matches;
    }

    for candidate in &parsed.names {
        let mut matches = select(entries, |entry| entry.resource.service == candidate.name);
        restrict_to_location(&mut matches, *candidate, &own.pod_namespace);
        if !matches.is_empty() {
            return matches;
        }
    }

    // The job's series may belong to a service with another name, which a join has found.
    let job = parsed.target.map(|(job, _)| job).filter(|job| parsed.has_name(job) && !job.is_empty());
    select(entries, |entry| match job {
        Some(job) => {
            entry.labels.get("job") == Some(job)
                && is_compatible(&entry.resource.pod_namespace, &own.pod_namespace)
                && ParsedLabels::new(entry.signal, &entry.labels).target.is_some()
        }
        None => {
            parsed.names.is_empty() && !own.instance.is_empty() && entry.resource.instance == own.instance
        }
    })
}

/// Keeps the entries that agree with the prefix of `job` and with the Kubernetes namespace.
fn restrict_to_location(entries: &mut Vec<&CatalogEntry>, candidate: NameCandidate<'_>, pod_namespace: &str) {
    let prefix = candidate.prefix;
    let is_namespace = !prefix.is_empty() && prefer(entries, |entry| entry.resource.namespace == prefix);
    let location = if pod_namespace.is_empty() && !is_namespace { prefix } else { pod_namespace };
    if location.is_empty()
        || prefer(entries, |entry| entry.resource.pod_namespace == location)
        || is_namespace
        || prefer(entries, |entry| entry.resource.namespace == location)
    {
        return;
    }
    // What remains possible is a service that reports no location. A prefix also excludes other namespaces.
    let located = entries.iter().copied().filter(|entry| !entry.resource.pod_namespace.is_empty());
    let elsewhere: HashSet<[&str; 3]> = located.map(|entry| entry.resource.service_key()).collect();
    entries.retain(|entry| {
        !elsewhere.contains(&entry.resource.service_key())
            && (!pod_namespace.is_empty() || entry.resource.namespace.is_empty())
    });
}

/// Groups entries by service. Omits the groups that only collect the ambiguous data of other groups.
fn group_by_service<'a>(entries: &[&'a CatalogEntry]) -> impl Iterator<Item = Vec<&'a ResourceIdentity>> {
    let mut groups: BTreeMap<[&'a str; 3], Vec<&'a ResourceIdentity>> = BTreeMap::new();
    let mut partial_keys = HashSet::new();
    let mut with_spans = HashSet::new();
    for &entry in entries {
        let key @ [environment, namespace, name] = entry.resource.service_key();
        groups.entry(key).or_default().push(&entry.resource);
        let shortened = [["", namespace, name], [environment, "", name], ["", "", name]];
        partial_keys.extend(shortened.into_iter().filter(|shortened| *shortened != key));
        if entry.signal == Signal::Traces {
            with_spans.insert(key);
        }
    }
    groups.retain(|key, _| with_spans.contains(key) || !partial_keys.contains(key));
    groups.into_values()
}
