//! Drops the staleness markers of a removed scrape target from the series that another sender has continued.
//!
//! A series can move to another target, for example with `honor_labels`. Prometheus then rejects the old target's
//! marker as out of order. Tricord stores late samples, so the marker would interrupt the series. The targets may
//! belong to different ingesters, so only the primary can detect this.

use std::collections::BTreeSet;
use std::sync::Arc;

use foldhash::HashSet;
use tricord_model::{Labels, METRIC_NAME, Matcher, SeriesView, ShardId, is_stale};
use tricord_runtime::fair_scheduler;
use tricord_wire::proto::datanode as pb;

use super::WriteJob;

/// The markers that agree in these labels share one lookup, which reads few other series.
const LOOKUP_LABELS: [&str; 3] = [METRIC_NAME, "job", "instance"];
const MAX_LOOKUP_SAMPLES: u64 = 1_000_000;

impl WriteJob {
    /// Removes the markers of the series that have a sample in `range`. A failed lookup removes none. May read
    /// from the disk, so the caller must not hold the shard's `append_lock`.
    pub(super) fn drop_continued(
        &self,
        shard: ShardId,
        markers: &mut Vec<SeriesView<'_>>,
        range: pb::TimeRange,
    ) {
        let labels: Vec<Labels> = markers.iter().filter_map(|marker| marker.decode_labels().ok()).collect();
        let lookups: BTreeSet<_> = labels
            .iter()
            .map(|labels| LOOKUP_LABELS.map(|name| (name, labels.get(name).unwrap_or_default())))
            .collect();

        // A write thread must not wait for cold storage.
        let reader = self
            .replicas
            .store
            .reader(&[shard], &self.tenant, i64::MIN)
            .with_cold_reads(Some(Arc::default()));
        let after_ms = range.first_ms.saturating_sub(1);

        let mut continued: HashSet<u128> = HashSet::default();
        for lookup in lookups {
            fair_scheduler::maybe_yield();
            let matchers = lookup.map(|(name, value)| Matcher::equal(name, value));
            let selected = reader.select_unsorted(&matchers, after_ms, range.last_ms, MAX_LOOKUP_SAMPLES);
            for (labels, points) in selected.unwrap_or_default() {
                if points.floats.iter().any(|value| !is_stale(*value)) {
                    continued.insert(labels.fingerprint());
                }
            }
        }

        markers.retain(|marker| !continued.contains(&marker.fingerprint));
    }
}
