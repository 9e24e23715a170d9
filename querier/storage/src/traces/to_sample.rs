//! Finds the time ranges that are due for sampling, and validates sampling decisions against concurrent
//! writes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tricord_model::{Deletion, Seq, ShardId, Tenant, TraceId};

use super::Sampled;
use crate::metrics::deletes::{self, Tombstone, Tombstones};
use crate::shard::Shard;
use crate::shard::handle::ShardHandle;
use crate::signal::Signal;
use crate::window::compact::ShardSources;
use crate::{Error, Store, Validated};

/// An inclusive time range in milliseconds whose traces are sampled together.
pub type SampledTime = (i64, i64);

/// The ranges that had nothing to sample, by shard and start time. The value is the count of the range's
/// generations and the sum of their numbers, so that a change invalidates the entry.
pub type NothingDue = BTreeMap<(ShardId, i64), (usize, u64)>;

/// How far before and after a time range to search for the rest of a trace, in nanoseconds. Longer traces are
/// rare, and reading all windows for every candidate trace would be too expensive.
pub const TRACE_REACH_NS: u64 = 3_600_000_000_000;

const REACH_MS: i64 = (TRACE_REACH_NS / 1_000_000) as i64;

/// A range with more in-memory traces than this must be flushed before it can be sampled.
const MAX_LATE: usize = 10_000;
/// Limit on the encoded size of unapplied sampling decisions in all shards. They use about three times as
/// much memory.
const MAX_SAMPLED_BYTES: usize = 64 << 20;

impl Store {
    /// Returns each tenant's earliest unsampled range in a shard that ends before `before_ms`. Skips corrupt
    /// ranges and tenants without sampling. A range is as long as the longest compacted window, so that each
    /// window is rewritten only once.
    ///
    /// # Errors
    /// [`Error::UnknownShard`], or [`Error::Corrupt`] if stored data is corrupt.
    pub fn to_sample(
        &self,
        shard: ShardId,
        before_ms: i64,
        is_wanted: &dyn Fn(&Tenant) -> bool,
        looked: &mut NothingDue,
    ) -> Result<BTreeMap<Tenant, SampledTime>, Error> {
        let core = &self.core;
        let windows = core.config.merge_windows.iter().max().copied().unwrap_or(1).max(1);
        let span_ms = core.config.window_ms.saturating_mul(i64::from(windows)).max(1);
        let handle = core.handle(shard)?;
        // Prevents the removal of the generations that are read below.
        let _reading = self.compactor.read_guard();
        let mut spans: BTreeMap<i64, Vec<_>> = BTreeMap::new();
        {
            let state = handle.state.read();
            state.check()?;
            for (window_ms, manifest) in &state.manifest {
                let start_ms = window_ms.div_euclid(span_ms).saturating_mul(span_ms);
                if start_ms.saturating_add(span_ms) > before_ms {
                    break;
                }
                let with_spans = manifest.iter().filter(|listed| listed.records[Signal::Traces] > 0);
                spans.entry(start_ms).or_default().extend(with_spans.map(|listed| (*window_ms, *listed)));
            }
        }
        looked.retain(|(of, start_ms), _| *of != shard || spans.contains_key(start_ms));
        let mut found = BTreeMap::new();
        for (start_ms, sources) in spans.into_iter().filter(|(_, sources)| !sources.is_empty()) {
            let there = (sources.len(), sources.iter().map(|(_, listed)| u64::from(listed.number)).sum());
            if looked.get(&(shard, start_ms)) == Some(&there) {
                continue;
            }
            let last_ms = start_ms.saturating_add(span_ms - 1);
            if core.damages.touches(shard, start_ms, last_ms.saturating_add(1)) {
                continue;
            }
            let part = ShardSources { handle: Arc::clone(&handle), sources, deletes: Vec::new() };
            let mut tenants = part.tenants(core.source())?;
            let state = handle.state.read();
            let until_ms = |tenant: &Tenant| state.tombstones.sampled_until(tenant);
            tenants.retain(|tenant| {
                is_wanted(tenant) && until_ms(tenant).is_none_or(|until_ms| until_ms < last_ms)
            });
            if tenants.is_empty() {
                looked.insert((shard, start_ms), there);
            }
            for tenant in tenants {
                // The start of the range may already be sampled.
                let done_ms = until_ms(&tenant).map(|until_ms| until_ms.saturating_add(1));
                let time = (done_ms.map_or(start_ms, |done_ms| done_ms.max(start_ms)), last_ms);
                if state.late_traces(&tenant, time).len() <= MAX_LATE {
                    found.entry(tenant).or_insert(time);
                }
            }
        }
        Ok(found)
    }

    /// Returns whether the unapplied sampling decisions are small enough to add more.
    #[must_use]
    pub fn has_room_to_sample(&self) -> bool {
        let bytes = |handle: &Arc<ShardHandle>| handle.state.read().tombstones.sampled_bytes();
        self.core.shards.all().iter().map(bytes).sum::<usize>() < MAX_SAMPLED_BYTES
    }

    /// Returns the time range and query of each of a tenant's pins that may match a trace with spans in the
    /// given range. This includes pins within [`TRACE_REACH_NS`] of the range.
    ///
    /// # Errors
    /// [`Error::UnknownShard`].
    pub fn pins(
        &self,
        shard: ShardId,
        tenant: &Tenant,
        (first_ms, last_ms): SampledTime,
    ) -> Result<Vec<(SampledTime, String)>, Error> {
        let handle = self.core.handle(shard)?;
        let state = handle.state.read();
        let own = state.pins_around((first_ms, last_ms)).filter(|one| one.tenant == *tenant);
        let pin = |of: &Deletion| Some(((of.start_ms, of.end_ms), of.pins.clone()?));
        Ok(own.filter_map(|one| pin(&one.deletion)).collect())
    }

    /// Returns the last WAL entry that changed a range's data on disk or added a pin that affects the range.
    ///
    /// # Errors
    /// [`Error::UnknownShard`].
    pub fn written_through(&self, shard: ShardId, time: SampledTime) -> Result<Seq, Error> {
        Ok(self.core.handle(shard)?.state.read().written_through(time))
    }

    /// Waits until a shard has applied entry `seq`. Returns `false` on timeout.
    #[must_use]
    pub fn wait_applied(&self, shard: ShardId, seq: Seq, limit: Duration) -> bool {
        self.wake_log();
        let end = Instant::now() + limit;
        let is_applied = || self.core.find(shard).is_some_and(|of| of.state.read().applied.seq >= seq);
        while !is_applied() {
            if Instant::now() > end {
                return false;
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        true
    }

    /// Validates a sampling decision on the primary, as [`Store::validate`] does for a batch. All earlier
    /// entries must have been applied. `evaluated_through` is the result of [`Store::written_through`] from
    /// before the traces were evaluated. Traces that are still in memory are kept, because they may have
    /// arrived after the evaluation.
    ///
    /// # Errors
    /// [`Error::Cancelled`] if the traces must be evaluated again, or [`Error::TooManyDeletes`]; in both
    /// cases nothing is changed. [`Error::Closed`] after an earlier failure, or [`Error::UnknownShard`].
    pub fn validate_sampling(
        &self,
        shard: ShardId,
        tenant: &Tenant,
        (time, judged): (SampledTime, Seq),
        mut sampled: Sampled,
    ) -> Result<Validated, Error> {
        {
            let handle = self.core.handle(shard)?;
            let state = handle.state.read();
            let late = state.late_traces(tenant, time);
            if state.written_through(time) != judged || late.len() > MAX_LATE {
                return Err(Error::Cancelled);
            }
            if sampled != Sampled::default() {
                sampled.keep(late);
            }
        }
        let payload = deletes::sampling(tenant, time, &sampled);
        self.validate_hiding(shard, payload, Tombstones::have_room_to_sample)
    }

    /// Returns whether any shard has dropped traces that are still on disk. [`Store::clean`] removes them.
    #[must_use]
    pub fn has_left_out(&self) -> bool {
        let has_any = |handle: &Arc<ShardHandle>| {
            handle.state.read().tombstones.iter().any(|tombstone| tombstone.hides_traces())
        };
        self.core.handles().iter().any(has_any)
    }

    /// Returns the start of the middle window of a range, or `None` if the range is a single window.
    #[must_use]
    pub fn middle(&self, first_ms: i64, last_ms: i64) -> Option<i64> {
        let window_ms = self.core.config.window_ms.max(1);
        let windows = last_ms.saturating_sub(first_ms) / window_ms + 1;
        (windows > 1).then(|| first_ms + windows / 2 * window_ms)
    }
}

impl Shard {
    /// Returns the IDs of the in-memory traces in the windows that overlap a range.
    fn late_traces(&self, tenant: &Tenant, (first_ms, last_ms): SampledTime) -> BTreeSet<TraceId> {
        let Some(number) = self.registry.find_tenant(tenant) else { return BTreeSet::new() };
        let from_ms = first_ms.saturating_sub(self.window_len_ms() - 1);
        let memtables = self.windows.range(from_ms..=last_ms).flat_map(|(_, window)| window.memtables());
        let traces = memtables.filter_map(|memtable| memtable.tables.traces.spans.get(&number));
        traces.flat_map(|traces| traces.keys().copied()).collect()
    }

    /// Returns the pins that may match a trace with spans in a range.
    fn pins_around(&self, (first_ms, last_ms): SampledTime) -> impl Iterator<Item = &Arc<Tombstone>> {
        self.tombstones.pins(first_ms.saturating_sub(REACH_MS), last_ms.saturating_add(REACH_MS))
    }

    /// Returns whether a tombstone is a pin that is still needed. A pin is needed until every range in which
    /// its traces may have spans has been sampled.
    pub(crate) fn pins_something(&self, tombstone: &Tombstone) -> bool {
        let end_ms = tombstone.deletion.end_ms.saturating_add(REACH_MS);
        let sampled_until_ms = self.tombstones.sampled_until(&tombstone.tenant);
        tombstone.is_pin() && sampled_until_ms.is_none_or(|until_ms| until_ms < end_ms)
    }

    fn written_through(&self, (first_ms, last_ms): SampledTime) -> Seq {
        let of_time = self.manifest.range(first_ms..=last_ms).flat_map(|(_, manifest)| manifest);
        let pins = self.pins_around((first_ms, last_ms)).map(|one| one.seq);
        of_time.map(|listed| listed.through).chain(pins).max().unwrap_or_default()
    }
}
