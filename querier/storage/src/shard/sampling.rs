//! The state of a shard on which trace sampling depends: pins and unflushed traces.

use std::collections::BTreeSet;
use std::sync::Arc;

use tricord_model::{Seq, Tenant, TraceId};

use crate::shard::Shard;
use crate::tombstone::Tombstone;
use crate::tombstone::sampling::{SAMPLING_REACH_MS, SamplingRange};

impl Shard {
    /// Returns the IDs of the in-memory traces in the windows that overlap a range.
    pub(crate) fn in_memory_traces(
        &self,
        tenant: &Tenant,
        (first_ms, last_ms): SamplingRange,
    ) -> BTreeSet<TraceId> {
        let Some(tenant_id) = self.registry.find_tenant(tenant) else { return BTreeSet::new() };
        let from_ms = first_ms.saturating_sub(self.window_len_ms() - 1);
        let memtables = self.windows.range(from_ms..=last_ms).flat_map(|(_, window)| window.memtables());
        let traces = memtables.filter_map(|memtable| memtable.tables.traces.spans.get(&tenant_id));
        traces.flat_map(|traces| traces.trace_ids()).collect()
    }

    /// Returns the pins that may match a trace with spans in a range.
    pub(crate) fn pins_around(
        &self,
        (first_ms, last_ms): SamplingRange,
    ) -> impl Iterator<Item = &Arc<Tombstone>> {
        self.tombstones
            .pins(first_ms.saturating_sub(SAMPLING_REACH_MS), last_ms.saturating_add(SAMPLING_REACH_MS))
    }

    /// Returns whether a tombstone is a pin that is still needed. A pin is needed until every range in which
    /// its traces may have spans has been sampled.
    pub(crate) fn is_pin_needed(&self, tombstone: &Tombstone) -> bool {
        let end_ms = tombstone.deletion.end_ms.saturating_add(SAMPLING_REACH_MS);
        let sampled_until_ms = self.tombstones.sampled_until(&tombstone.tenant);
        tombstone.is_pin() && sampled_until_ms.is_none_or(|until_ms| until_ms < end_ms)
    }

    pub(crate) fn last_change_seq(&self, (first_ms, last_ms): SamplingRange) -> Seq {
        let entries = self.manifest.range(first_ms..=last_ms).flat_map(|(_, manifest)| manifest);
        let pins = self.pins_around((first_ms, last_ms)).map(|tombstone| tombstone.seq);
        entries.map(|entry| entry.through).chain(pins).max().unwrap_or_default()
    }
}
