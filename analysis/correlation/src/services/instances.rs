//! Finds the instances and versions of a service that are still running.
//!
//! Telemetry does not report that a process has ended, so this is inferred from silence. Silence is measured up to
//! the service's newest data, which makes the result independent of ingestion delays.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use tricord_engine::catalog::CatalogEntry;
use tricord_model::time_units::MINUTE_MS;

use super::failed_scrapes::FailedScrapes;
use crate::period::REPORT_INTERVAL_MS;

/// An instance without a successor counts as running for this long, because it may only lack requests.
const IDLE_TIMEOUT_MS: i64 = 5 * MINUTE_MS;

/// The part of a service that is running at the end of its data.
#[derive(Debug, Default, PartialEq)]
pub(super) struct RunningInstances<'a> {
    pub(super) count: usize,
    pub(super) versions: BTreeSet<&'a str>,
}

/// The entries of one pod or instance.
struct Instance<'a> {
    /// Empty for the entries that have a version, but no pod or instance.
    name: &'a str,
    entries: Vec<&'a CatalogEntry>,
    first_seen_ms: i64,
    last_seen_ms: i64,
}

impl<'a> Instance<'a> {
    /// Returns the version of the newest data. Data without an instance can come from several processes, so all of
    /// its recent versions count.
    fn versions(&self, end_ms: i64) -> Vec<&'a str> {
        let last_seen_ms = |entry: &CatalogEntry| entry.last_seen_ms.min(end_ms);
        let mut entries = self.entries.clone();
        entries.retain(|entry| !entry.resource.version.is_empty());

        if self.name.is_empty() {
            entries.retain(|entry| self.last_seen_ms - last_seen_ms(entry) <= REPORT_INTERVAL_MS);
        } else {
            let newest = entries.into_iter().max_by_key(|entry| (last_seen_ms(entry), entry.first_seen_ms));
            entries = Vec::from_iter(newest);
        }
        entries.into_iter().map(|entry| entry.resource.version.as_str()).collect()
    }
}

/// Returns the running instances among the entries of one service. Data after `end_ms` does not count.
pub(super) fn find_running<'a>(
    entries: &[&'a CatalogEntry],
    end_ms: i64,
    failed_scrapes: &FailedScrapes,
) -> RunningInstances<'a> {
    let instances = group_by_instance(entries, end_ms);
    let newest_ms = instances.iter().map(|instance| instance.last_seen_ms).max().unwrap_or(0);
    let latest_start_ms = instances.iter().map(|instance| instance.first_seen_ms).max().unwrap_or(0);

    let mut running = RunningInstances::default();
    for instance in &instances {
        let has_successor =
            latest_start_ms > instance.first_seen_ms.max(instance.last_seen_ms - IDLE_TIMEOUT_MS);
        let timeout_ms = if has_successor { REPORT_INTERVAL_MS } else { IDLE_TIMEOUT_MS };
        if newest_ms - instance.last_seen_ms <= timeout_ms && !failed_scrapes.is_down(&instance.entries) {
            running.count += usize::from(!instance.name.is_empty());
            running.versions.extend(instance.versions(end_ms));
        }
    }
    running
}

/// Groups entries by their pod, or by their instance if no entry places that instance in a pod.
fn group_by_instance<'a>(entries: &[&'a CatalogEntry], end_ms: i64) -> Vec<Instance<'a>> {
    let mut pods_by_instance: HashMap<&'a str, &'a str> = HashMap::new();
    for &entry in entries {
        let resource = &entry.resource;
        if !resource.pod.is_empty() && !resource.instance.is_empty() {
            pods_by_instance.insert(&resource.instance, &resource.pod);
        }
    }

    let mut instances: BTreeMap<&'a str, Instance<'a>> = BTreeMap::new();
    for &entry in entries {
        let (pod, instance) = (entry.resource.pod.as_str(), entry.resource.instance.as_str());
        let name =
            if pod.is_empty() { pods_by_instance.get(instance).copied().unwrap_or(instance) } else { pod };
        if name.is_empty() && entry.resource.version.is_empty() {
            continue;
        }

        let empty = Instance { name, entries: Vec::new(), first_seen_ms: i64::MAX, last_seen_ms: i64::MIN };
        let instance = instances.entry(name).or_insert(empty);
        instance.entries.push(entry);
        instance.first_seen_ms = instance.first_seen_ms.min(entry.first_seen_ms);
        instance.last_seen_ms = instance.last_seen_ms.max(entry.last_seen_ms.min(end_ms));
    }
    instances.into_values().collect()
}

#[cfg(test)]
mod tests {
    use tricord_model::{Labels, ResourceIdentity, Signal};

    use super::*;

    /// Each row is an instance, a version, and its first and last minute. The window ends at minute 60.
    #[track_caller]
    fn check(rows: &[(&str, &str, i64, i64)], count: usize, versions: &[&str]) {
        let to_entry = |&(instance, version, first, last): &(&str, &str, i64, i64)| CatalogEntry {
            resource: ResourceIdentity {
                instance: instance.to_owned(),
                version: version.to_owned(),
                ..ResourceIdentity::default()
            },
            signal: Signal::Traces,
            labels: Labels::from_pairs([("service.name", "cart")]),
            first_seen_ms: first * MINUTE_MS,
            last_seen_ms: last * MINUTE_MS,
        };
        let entries: Vec<CatalogEntry> = rows.iter().map(to_entry).collect();
        let entries: Vec<&CatalogEntry> = entries.iter().collect();

        let running = find_running(&entries, 60 * MINUTE_MS, &FailedScrapes::default());
        assert_eq!((running.count, Vec::from_iter(running.versions)), (count, versions.to_vec()));
    }

    #[test]
    fn rollback_withdraws_the_version_and_its_instances() {
        check(&[("a", "1", 0, 40), ("b", "2", 40, 58), ("c", "1", 58, 60)], 1, &["1"]);
        check(&[("a", "1", 0, 60), ("a", "2", 40, 59)], 1, &["1"]);
        check(&[("", "1", 0, 60), ("", "2", 40, 58)], 0, &["1"]);
        // The rollback comes after the end of the window.
        check(&[("a", "1", 0, 68), ("a", "2", 55, 65)], 1, &["2"]);
    }

    #[test]
    fn canaries_and_briefly_idle_instances_are_running() {
        check(&[("a", "1", 0, 59), ("b", "2", 55, 60)], 2, &["1", "2"]);
        check(&[("a", "1", 0, 56), ("b", "1", 1, 60), ("c", "1", 2, 50)], 2, &["1"]);
        check(&[("a", "1", 0, 30), ("", "", 0, 60)], 1, &["1"]);
    }
}
