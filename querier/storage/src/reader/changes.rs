//! Responds to the change probes of the result cache.

use tricord_fragment::changes::{ChangeProbe, ChangeSummary};
use tricord_model::Signal;

use super::StoreReader;
use crate::Error;
use crate::shard::Shard;

impl StoreReader {
    /// Returns how far back the tenant's data has changed since the positions of `probe`. Reads only memory.
    ///
    /// # Errors
    /// [`Error`] if a shard is fenced or the read is cancelled.
    pub fn changes(&self, probe: &ChangeProbe) -> Result<ChangeSummary, Error> {
        let mut summary = ChangeSummary::default();
        for handle in self.handles.iter() {
            if self.core.corruptions.shard_error(handle.id).is_some() {
                summary.cacheable_from_ms = i64::MAX;
            }

            let shard = self.lock_shard(handle)?;
            let since = probe.since.get(&handle.id).copied();
            let changed_ms = shard.changes.lock().probe(&self.tenant, probe.signal, since, shard.applied.seq);
            summary.unchanged_before_ms = summary.unchanged_before_ms.min(changed_ms);

            let cacheable_ms = self.cacheable_from_ms(&shard, probe.signal);
            summary.cacheable_from_ms = summary.cacheable_from_ms.max(cacheable_ms);

            // The query may run on another replica, which is only known to have the committed entries.
            summary.positions.insert(handle.id, shard.committed.get().min(shard.applied.seq));
        }
        Ok(summary)
    }

    /// Returns the time from which a shard's data is neither sampled nor subject to removal by a compaction.
    fn cacheable_from_ms(&self, shard: &Shard, signal: Signal) -> i64 {
        let classes = &self.core.classes;
        let class = classes.name(classes.number_for_tenant(&self.tenant)).unwrap_or_default();
        let entries = shard.expiry.iter().chain(&shard.previous_expiry);
        let expiring_ms = entries.map(|entry| entry.decision.latest_cutoff_ms(class, signal));

        // In a sampled range, the steps of a query determine whether counts are exact or extrapolated.
        let sampled_ms = shard.tombstones.sampled_until(&self.tenant).filter(|_| signal == Signal::Traces);
        expiring_ms.chain(sampled_ms).max().unwrap_or(i64::MIN)
    }
}
