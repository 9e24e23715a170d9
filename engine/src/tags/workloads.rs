//! Gives the series of kube-state-metrics about a workload the tags of its service. The catalog does not record
//! labels such as `deployment`, so the workloads are derived from the services.

use std::collections::{BTreeMap, BTreeSet};

use tricord_model::{Signal, TagMapping, agreed_value, workload_key};

use super::mapping::{TagColumn, resolve_timelines};
use crate::catalog::{CatalogEntry, CatalogQuery, ResourceIdentity};

/// Returns an entry for each job of kube-state-metrics and each workload that `entries` suggest. A workload
/// has the name of its service, or the deployment name that the service declares.
pub(super) fn list_workloads(entries: &[CatalogEntry]) -> Vec<CatalogEntry> {
    let jobs: BTreeSet<&str> = entries.iter().filter_map(exporter_job).collect();
    if jobs.is_empty() {
        return Vec::new();
    }

    let mut workloads: BTreeMap<(&str, &str), Vec<&ResourceIdentity>> = BTreeMap::new();
    for entry in entries.iter().filter(|entry| !entry.resource.service.is_empty()) {
        let resource = &entry.resource;
        let deployment = entry.labels.get("k8s.deployment.name").or(entry.labels.get("k8s_deployment_name"));
        for name in deployment.into_iter().chain([resource.service.as_str()]) {
            workloads.entry((resource.pod_namespace.as_str(), name)).or_default().push(resource);
        }
    }

    let mut listed = Vec::new();
    for ((namespace, name), resources) in workloads {
        let Some(service) = agreed_value(resources.iter().map(|resource| resource.service.as_str())) else {
            continue;
        };
        let mut resource = ResourceIdentity { service: service.to_owned(), ..ResourceIdentity::default() };
        resource.fill_scope(&resources);

        listed.extend(jobs.iter().map(|job| CatalogEntry {
            resource: resource.clone(),
            signal: Signal::Metrics,
            labels: workload_key(job, namespace, name),
            first_seen_ms: 0,
            last_seen_ms: 0,
        }));
    }
    listed
}

/// Returns the job of an entry that comes from kube-state-metrics.
fn exporter_job(entry: &CatalogEntry) -> Option<&str> {
    let job = entry.labels.get("job").filter(|_| entry.signal == Signal::Metrics)?;
    (job.contains("kube-state-metrics") || entry.labels.name() == "kube_pod_info").then_some(job)
}

/// Adds the timelines of the result of [`list_workloads`] to `mapping`.
pub(super) fn add_workloads(
    mapping: &mut TagMapping,
    workloads: &[CatalogEntry],
    columns: &[TagColumn],
    range: CatalogQuery,
) {
    let (timelines, _) = resolve_timelines(workloads, columns, range);
    mapping.timelines.extend(timelines.into_iter().filter(|(_, timeline)| !timeline.is_empty()));
}
