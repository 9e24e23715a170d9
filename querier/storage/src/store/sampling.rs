//! Finds the time ranges that are due for sampling, and validates sampling decisions against concurrent
//! writes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tricord_model::{DeletionSpec, Seq, ShardId, Tenant};

use crate::compactor::ShardSources;
use crate::shard::handle::ShardHandle;
use crate::signal::Signal;
use crate::tombstone::sampling::{EmptyRangeCache, SAMPLING_REACH_MS, SamplingDecision, SamplingRange};
use crate::tombstone::{self, TombstoneKind};
use crate::{Error, Store, ValidatedBatch};

/// A range with more in-memory traces than this must be flushed before it can be sampled.
const MAX_IN_MEMORY_TRACES: usize = 10_000;
/// Limit on the encoded size of unapplied sampling decisions in all shards. They use about three times as
/// much memory.
const MAX_DECISION_BYTES: usize = 64 << 20;

impl Store {
    /// Returns, for each tenant in a shard, the earliest unsampled range that ends before `before_ms`. Skips
    /// ranges whose traces may have corrupt spans, and tenants without sampling. A range is as long as the
    /// longest compacted window, so that each window is rewritten only once.
    ///
    /// # Errors
    /// [`Error::UnknownShard`], or [`Error::Corrupt`] if stored data is corrupt.
    pub fn ranges_to_sample(
        &self,
        shard: ShardId,
        before_ms: i64,
        is_sampling_enabled: &dyn Fn(&Tenant) -> bool,
        empty_ranges: &mut EmptyRangeCache,
    ) -> Result<BTreeMap<Tenant, SamplingRange>, Error> {
        let core = &self.core;
        let windows = core.config.compaction_windows.iter().max().copied().unwrap_or(1).max(1);
        let range_len_ms = core.config.window_ms.saturating_mul(i64::from(windows)).max(1);
        let handle = core.handle(shard)?;
        // Prevents the removal of the generations that are read below.
        let _read_guard = self.compactor.read_guard();

        let mut ranges: BTreeMap<i64, Vec<_>> = BTreeMap::new();
        {
            let state = handle.state.read();
            state.check_not_fenced()?;
            for (window_ms, manifest) in &state.manifest {
                let start_ms = window_ms.div_euclid(range_len_ms).saturating_mul(range_len_ms);
                if start_ms.saturating_add(range_len_ms) > before_ms {
                    break;
                }
                let with_spans = manifest.iter().filter(|entry| entry.records[Signal::Traces] > 0);
                ranges.entry(start_ms).or_default().extend(with_spans.map(|entry| (*window_ms, *entry)));
            }
        }

        empty_ranges
            .retain(|(cached_shard, start_ms), _| *cached_shard != shard || ranges.contains_key(start_ms));
        let mut found = BTreeMap::new();
        for (start_ms, sources) in ranges.into_iter().filter(|(_, sources)| !sources.is_empty()) {
            let fingerprint = (sources.len(), sources.iter().map(|(_, entry)| u64::from(entry.number)).sum());
            if empty_ranges.get(&(shard, start_ms)) == Some(&fingerprint) {
                continue;
            }
            let last_ms = start_ms.saturating_add(range_len_ms - 1);
            let reach_start_ms = start_ms.saturating_sub(SAMPLING_REACH_MS);
            let reach_end_ms = last_ms.saturating_add(SAMPLING_REACH_MS + 1);
            if core.corruptions.has_corruption_in(shard, reach_start_ms, reach_end_ms) {
                continue;
            }

            let shard_sources = ShardSources { handle: Arc::clone(&handle), sources, tombstones: Vec::new() };
            let mut tenants = shard_sources.tenants(core)?;
            let state = handle.state.read();
            let sampled_until = |tenant: &Tenant| state.tombstones.sampled_until(tenant);
            tenants.retain(|tenant| {
                is_sampling_enabled(tenant) && sampled_until(tenant).is_none_or(|until_ms| until_ms < last_ms)
            });
            if tenants.is_empty() {
                empty_ranges.insert((shard, start_ms), fingerprint);
            }

            for tenant in tenants {
                // The start of the range may already be sampled.
                let unsampled_from_ms = sampled_until(&tenant).map(|until_ms| until_ms.saturating_add(1));
                let range = (
                    unsampled_from_ms.map_or(start_ms, |unsampled_from_ms| unsampled_from_ms.max(start_ms)),
                    last_ms,
                );
                if state.in_memory_traces(&tenant, range).len() <= MAX_IN_MEMORY_TRACES {
                    found.entry(tenant).or_insert(range);
                }
            }
        }
        Ok(found)
    }

    /// Returns whether the unapplied sampling decisions are small enough to add more.
    #[must_use]
    pub fn has_sampling_capacity(&self) -> bool {
        let bytes = |handle: &Arc<ShardHandle>| handle.state.read().tombstones.sampled_bytes();
        self.core.shards.all().iter().map(bytes).sum::<usize>() < MAX_DECISION_BYTES
    }

    /// Returns the time range and query of each of a tenant's pins that may match a trace with spans in the
    /// given range. This includes pins within `SAMPLING_REACH_MS` of the range.
    ///
    /// # Errors
    /// [`Error::UnknownShard`].
    pub fn pins(
        &self,
        shard: ShardId,
        tenant: &Tenant,
        (first_ms, last_ms): SamplingRange,
    ) -> Result<Vec<(SamplingRange, String)>, Error> {
        let handle = self.core.handle(shard)?;
        let state = handle.state.read();
        let tenant_pins =
            state.pins_around((first_ms, last_ms)).filter(|tombstone| tombstone.tenant == *tenant);
        let pin = |deletion: &DeletionSpec| {
            Some(((deletion.start_ms, deletion.end_ms), deletion.pin_query.clone()?))
        };
        Ok(tenant_pins.filter_map(|tombstone| pin(&tombstone.deletion)).collect())
    }

    /// Returns the last WAL entry that changed a range's data on disk or added a pin that affects the range.
    ///
    /// # Errors
    /// [`Error::UnknownShard`].
    pub fn last_change_seq(&self, shard: ShardId, range: SamplingRange) -> Result<Seq, Error> {
        Ok(self.core.handle(shard)?.state.read().last_change_seq(range))
    }

    /// Waits until a shard has applied entry `seq`. Returns `false` on timeout.
    #[must_use]
    pub fn wait_applied(&self, shard: ShardId, seq: Seq, timeout: Duration) -> bool {
        self.wake_wal();
        let deadline = Instant::now() + timeout;
        let is_applied =
            || self.core.find(shard).is_some_and(|handle| handle.state.read().applied.seq >= seq);
        while !is_applied() {
            if Instant::now() > deadline {
                return false;
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        true
    }

    /// Validates a sampling decision on the primary, as [`Store::validate`] does for a batch. All earlier
    /// entries must have been applied. `evaluated_through` is the result of [`Store::last_change_seq`] from
    /// before the traces were evaluated. Traces that are still in memory are kept, because they may have
    /// arrived after the evaluation.
    ///
    /// # Errors
    /// [`Error::Cancelled`] if the traces must be evaluated again, or an exceeded quota; in both
    /// cases nothing is changed. [`Error::Closed`] after an earlier failure, or [`Error::UnknownShard`].
    pub fn validate_sampling(
        &self,
        shard: ShardId,
        tenant: &Tenant,
        (range, evaluated_through): (SamplingRange, Seq),
        mut decision: SamplingDecision,
    ) -> Result<ValidatedBatch, Error> {
        {
            let handle = self.core.handle(shard)?;
            let state = handle.state.read();
            let unflushed_traces = state.in_memory_traces(tenant, range);
            if state.last_change_seq(range) != evaluated_through
                || unflushed_traces.len() > MAX_IN_MEMORY_TRACES
            {
                return Err(Error::Cancelled);
            }
            // The default decision already keeps every trace.
            if decision != SamplingDecision::default() {
                decision.keep(unflushed_traces);
            }
        }

        let payload = tombstone::sampling_payload(tenant, range, &decision);
        self.validate_tombstone(shard, tenant, TombstoneKind::Sampling, payload)
    }

    /// Returns whether any shard has dropped traces that are still on disk. [`Store::clean_tombstones`]
    /// removes them.
    #[must_use]
    pub fn has_pending_sampling(&self) -> bool {
        let has_any = |handle: &Arc<ShardHandle>| {
            handle.state.read().tombstones.iter().any(|tombstone| tombstone.hides_traces())
        };
        self.core.handles().iter().any(has_any)
    }

    /// Returns the start of the middle window of a range, or `None` if the range is a single window.
    #[must_use]
    pub fn middle_window_start(&self, first_ms: i64, last_ms: i64) -> Option<i64> {
        let window_len_ms = self.core.config.window_ms.max(1);
        let windows = last_ms.saturating_sub(first_ms) / window_len_ms + 1;
        (windows > 1).then(|| first_ms + windows / 2 * window_len_ms)
    }
}
