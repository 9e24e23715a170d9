//! Detects deployments and rollbacks from the versions and images in the resource catalog.
//!
//! A service has one history for its version and one for each image name, so that a sidecar is never compared
//! with the application. A history consists of runs, which are the intervals in which one value was in use.

use std::collections::BTreeMap;

use tricord_api::types::changes::{Change, ChangeEvidence, ChangeSource, DEPLOYMENT, ROLLBACK};
use tricord_engine::catalog::{CatalogEntry, resolve_labels};
use tricord_model::text::quote;
use tricord_model::{METRIC_NAME, Signal};

use crate::QueryLanguage;
use crate::period::{MINUTE_MS, Period};
use crate::resource::ServiceId;

/// The previous version must have sent data within this time before a deployment.
pub(super) const LOOKBACK_MS: i64 = 60 * MINUTE_MS;
/// A shorter gap in a version's data does not end its run. Versions that first appear within this time and
/// then run side by side did not replace each other.
const TOLERANCE_MS: i64 = MINUTE_MS;
/// A new version was withdrawn if its predecessor has sent data for this much longer.
const WITHDRAWAL_DELAY_MS: i64 = 3 * MINUTE_MS;
/// Signals report one deployment at different times. For example, a pod has its image before it is ready.
const MAX_SIGNAL_DELAY_MS: i64 = 5 * MINUTE_MS;
/// Limits the work for a label whose values are not really versions.
const MAX_RUNS: usize = 1_000;

/// An interval in which a version or an image was in use.
struct VersionRun<'a> {
    value: &'a str,
    /// The entries with the earliest and the latest data.
    first: &'a CatalogEntry,
    last: &'a CatalogEntry,
}

impl VersionRun<'_> {
    fn start_ms(&self) -> i64 {
        self.first.first_seen_ms
    }

    fn end_ms(&self) -> i64 {
        self.last.last_seen_ms
    }
}

/// Splits an image reference into its name and its tag, or else its digest.
pub fn split_image(image: &str) -> (&str, &str) {
    let (reference, digest) = image.split_once('@').unwrap_or((image, ""));
    reference.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).unwrap_or((reference, digest))
}

/// Returns the changes that happened in `period` or later. `entries` must also cover [`LOOKBACK_MS`].
pub(super) fn detect(entries: &[CatalogEntry], period: Period) -> Vec<Change> {
    // The second part of the key is the image name, which is empty for the history of the version.
    let mut histories: BTreeMap<(ServiceId, String), Vec<_>> = BTreeMap::new();
    for entry in entries {
        let is_versioned = !entry.resource.version.is_empty() || !entry.resource.image.is_empty();
        // Span metrics have the time of arrival instead of the time of the spans.
        if !is_versioned || entry.resource.service.is_empty() || entry.is_span_metrics() {
            continue;
        }
        // A joined version does not count, because the entry may be older than that version.
        let own = resolve_labels(entry.signal, &entry.labels);
        let (image_name, tag) = split_image(&own.image);
        let version = (own.version != tag).then_some(("", &own.version));
        let image = (!tag.is_empty()).then_some((image_name, &own.image));
        for (name, value) in version.into_iter().chain(image) {
            if !value.is_empty() {
                let key = (ServiceId::from(&entry.resource), name.to_owned());
                histories.entry(key).or_default().push((value.clone(), entry));
            }
        }
    }
    let mut changes: Vec<Change> = Vec::new();
    for ((service, image_name), mut history) in histories {
        history.sort_by_key(|(_, entry)| entry.first_seen_ms);
        let mut found = find_transitions(&build_runs(&history), !image_name.is_empty());
        found.retain(|change| change.time_ms >= period.start_ms);
        let first = changes.partition_point(|change| change.service < service);
        found.retain(|change| !add_image(&mut changes[first..], change));
        changes.extend(found);
    }
    changes
}

/// Adds the image of `change` to the nearest of a service's `known` changes. Returns false if none is near.
fn add_image(known: &mut [Change], change: &Change) -> bool {
    let distance_ms = |other: &Change| (other.time_ms - change.time_ms).abs();
    let nearby = known.iter_mut().filter(|other| distance_ms(other) <= MAX_SIGNAL_DELAY_MS);
    let Some(nearest) = nearby.min_by_key(|other| (other.version != change.version, distance_ms(other)))
    else {
        return false;
    };
    if nearest.image.is_empty() {
        nearest.image.clone_from(&change.image);
    }
    true
}

/// Returns the runs in the order of their start. `history` must be sorted by the time of the first data.
fn build_runs<'a>(history: &'a [(String, &'a CatalogEntry)]) -> Vec<VersionRun<'a>> {
    let mut runs: Vec<VersionRun<'a>> = Vec::new();
    for (value, entry) in history {
        let (value, entry) = (value.as_str(), *entry);
        let continued = runs.iter().rposition(|run| run.value == value).filter(|index| {
            let end_ms = runs[*index].end_ms();
            entry.first_seen_ms <= end_ms + TOLERANCE_MS || runs.iter().all(|other| other.end_ms() <= end_ms)
        });
        match continued {
            Some(index) if entry.last_seen_ms > runs[index].end_ms() => runs[index].last = entry,
            None if runs.len() < MAX_RUNS => runs.push(VersionRun { value, first: entry, last: entry }),
            _ => {}
        }
    }
    runs
}

fn find_transitions(runs: &[VersionRun<'_>], is_image: bool) -> Vec<Change> {
    let first_index = |value: &str| runs.iter().position(|run| run.value == value);
    let mut changes = Vec::new();
    for (index, run) in runs.iter().enumerate() {
        let start_ms = run.start_ms();
        let predecessors = runs[..index].iter().filter(|other| {
            other.value != run.value
                && (other.start_ms() + TOLERANCE_MS <= start_ms || other.end_ms() < start_ms)
        });
        // Of the predecessors that are still running, this selects the newest.
        let Some(previous) = predecessors.max_by_key(|other| other.end_ms().min(start_ms)) else { continue };
        let kind = if first_index(run.value) < first_index(previous.value) { ROLLBACK } else { DEPLOYMENT };
        changes.push(describe(kind, [previous, run], (run.first, start_ms), is_image));

        // A rollback starts no run if the old version never stopped, or if it returns with the same labels.
        let deadline_ms = run.end_ms() + WITHDRAWAL_DELAY_MS;
        let is_replaced = runs.get(index + 1).is_some_and(|next| next.start_ms() <= deadline_ms);
        if previous.end_ms() > deadline_ms && !is_replaced {
            changes.push(describe(ROLLBACK, [run, previous], (run.last, run.end_ms()), is_image));
        }
    }
    changes
}

/// Creates the change from `old` to `new`. `entry` has data at the time of the change.
fn describe(
    kind: &str,
    [old, new]: [&VersionRun<'_>; 2],
    (entry, time_ms): (&CatalogEntry, i64),
    is_image: bool,
) -> Change {
    let service = ServiceId::from(&entry.resource);
    let mut change = Change::new(ChangeSource::Detected, service, time_ms, kind, evidence(entry, time_ms));
    let version = |value: &str| if is_image { split_image(value).1 } else { value }.to_owned();
    (change.previous_version, change.version) = (version(old.value), version(new.value));
    if is_image {
        change.image = new.value.to_owned();
    }
    let mut revisions = [new.first, new.last].into_iter().map(|entry| &entry.resource.revision);
    change.revision = revisions.find(|revision| !revision.is_empty()).cloned().unwrap_or_default();
    let noun = if is_image { "image" } else { "version" };
    change.description = format!("{kind} from {noun} {} to {}", old.value, new.value);
    change
}

fn evidence(entry: &CatalogEntry, time_ms: i64) -> ChangeEvidence {
    ChangeEvidence::new(QueryLanguage::from(entry.signal), entry_query(entry), time_ms)
}

/// Returns a query for the data of a catalog entry, in the language of its signal.
pub fn entry_query(entry: &CatalogEntry) -> String {
    let (prefix, separator) = if entry.signal == Signal::Traces { ("resource.", " && ") } else { ("", ", ") };
    // The name that the catalog records for derived metrics is not the name of a series.
    let labels = entry.labels.iter().filter(|(name, _)| entry.is_original() || *name != METRIC_NAME);
    let conditions: Vec<String> =
        labels.map(|(name, value)| format!("{prefix}{name} = {}", quote(value))).collect();
    format!("{{ {} }}", conditions.join(separator))
}

#[cfg(test)]
mod tests {
    use tricord_model::Labels;

    use super::*;

    /// Each process is its version, and its first and last minute.
    fn check(processes: &[(&str, i64, i64)], expected: &[(i64, &str)]) {
        let to_entry = |(version, first, last): &(&str, i64, i64)| {
            let labels = Labels::from_pairs([("service.name", "cart"), ("service.version", *version)]);
            CatalogEntry {
                resource: resolve_labels(Signal::Traces, &labels),
                signal: Signal::Traces,
                labels,
                first_seen_ms: first * MINUTE_MS,
                last_seen_ms: last * MINUTE_MS,
            }
        };
        let entries: Vec<CatalogEntry> = processes.iter().map(to_entry).collect();
        let changes = detect(&entries, Period { start_ms: 0, end_ms: 100 * MINUTE_MS });
        let actual = changes.iter().map(|change| (change.time_ms / MINUTE_MS, change.description.as_str()));
        assert_eq!(actual.collect::<Vec<_>>(), expected, "{processes:?}");
    }

    #[test]
    fn first_appearances_and_restarts_are_not_deployments() {
        check(&[("1", 0, 10), ("1", 30, 40)], &[]);
        check(&[("1", 0, 40), ("2", 0, 40)], &[]);
    }

    #[test]
    fn finds_deployments_and_rollbacks() {
        let deployment = (10, "deployment from version 1 to 2");
        let rollback = (20, "rollback from version 2 to 1");
        check(&[("1", 0, 12), ("2", 10, 40), ("2", 12, 40)], &[deployment]);
        check(&[("1", 0, 40), ("2", 10, 40)], &[deployment]);
        check(&[("1", 0, 11), ("2", 10, 21), ("1", 20, 40)], &[deployment, rollback]);
        check(&[("1", 0, 40), ("2", 10, 20)], &[deployment, rollback]);
    }

    #[test]
    fn splits_image_references() {
        assert_eq!(split_image("registry:5000/cart:1.2@sha256:ab"), ("registry:5000/cart", "1.2"));
        assert_eq!(split_image("registry:5000/cart@sha256:ab"), ("registry:5000/cart", "sha256:ab"));
        assert_eq!(split_image("cart"), ("cart", ""));
    }
}
