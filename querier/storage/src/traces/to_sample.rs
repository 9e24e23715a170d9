//! Which traces are old enough to be sampled, and whether others have come meanwhile.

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

/// A time of which a tenant's traces are sampled together: its first and its last millisecond.
pub type SampledTime = (i64, i64);

/// Times of shards in which there was nothing to sample, and what there was: how many generations, and their numbers.
pub type NothingDue = BTreeMap<(ShardId, i64), (usize, u64)>;

/// How far around its spans a trace is looked for, in nanoseconds: reading all windows for each of many candidates would cost
/// more than the rare trace that is longer is worth.
pub const TRACE_REACH_NS: u64 = 3_600_000_000_000;

const REACH_MS: i64 = (TRACE_REACH_NS / 1_000_000) as i64;

/// Traces of a time that are in memory, at most: where there are more, it has to be written out first.
const MAX_LATE: usize = 10_000;
/// What entries that sample take in all shards, at most, before the disk is cleaned. In memory it is about thrice that.
const MAX_SAMPLED_BYTES: usize = 64 << 20;

impl Store {
    /// For each tenant with traces in a shard the earliest time that ends before another one and whose traces are not sampled
    /// yet. It is as long as merged windows become, so that each of these is written anew once. Of tenants that nobody wants
    /// to sample, and of damaged times, there is nothing.
    ///
    /// # Errors
    /// [`Error::UnknownShard`], and [`Error::Corrupt`] when stored data is damaged.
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
        // Keeps what is looked at from being removed.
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
                // A part may be done.
                let done_ms = until_ms(&tenant).map(|until_ms| until_ms.saturating_add(1));
                let time = (done_ms.map_or(start_ms, |done_ms| done_ms.max(start_ms)), last_ms);
                if state.late_traces(&tenant, time).len() <= MAX_LATE {
                    found.entry(tenant).or_insert(time);
                }
            }
        }
        Ok(found)
    }

    /// Whether what other entries sample has mostly left the disk.
    #[must_use]
    pub fn has_room_to_sample(&self) -> bool {
        let bytes = |handle: &Arc<ShardHandle>| handle.state.read().tombstones.sampled_bytes();
        self.core.shards.all().iter().map(bytes).sum::<usize>() < MAX_SAMPLED_BYTES
    }

    /// The pins that a tenant's traces with spans in some time may have, which may lie around that: each from one millisecond to
    /// another, both included, with a query.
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

    /// The last entry that has changed what is on disk of a time, or is pinned there.
    ///
    /// # Errors
    /// [`Error::UnknownShard`].
    pub fn written_through(&self, shard: ShardId, time: SampledTime) -> Result<Seq, Error> {
        Ok(self.core.handle(shard)?.state.read().written_through(time))
    }

    /// Waits until an entry of a shard is applied; answers whether that was in time.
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

    /// Validates on the primary that a tenant's traces of some time are sampled, as [`Store::validate`] does a batch, once
    /// all earlier entries are applied. `judged` is what [`Store::written_through`] said before anybody looked at the traces.
    /// Those that have come since then stay.
    ///
    /// # Errors
    /// [`Error::TooManyDeletes`], and [`Error::Cancelled`] where the traces have to be looked at again, before anything is
    /// changed; [`Error::Closed`] after an earlier failure; [`Error::UnknownShard`].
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

    /// Whether there is a shard with traces on disk that sampling leaves out, which [`Store::clean`] removes.
    #[must_use]
    pub fn has_left_out(&self) -> bool {
        let has_any = |handle: &Arc<ShardHandle>| {
            handle.state.read().tombstones.iter().any(|tombstone| tombstone.hides_traces())
        };
        self.core.handles().iter().any(has_any)
    }

    /// The start of a window in the middle of some time; nothing where that is a single window.
    #[must_use]
    pub fn middle(&self, first_ms: i64, last_ms: i64) -> Option<i64> {
        let window_ms = self.core.config.window_ms.max(1);
        let windows = last_ms.saturating_sub(first_ms) / window_ms + 1;
        (windows > 1).then(|| first_ms + windows / 2 * window_ms)
    }
}

impl Shard {
    /// Traces of some time that are in memory.
    fn late_traces(&self, tenant: &Tenant, (first_ms, last_ms): SampledTime) -> BTreeSet<TraceId> {
        let Some(number) = self.registry.find_tenant(tenant) else { return BTreeSet::new() };
        let from_ms = first_ms.saturating_sub(self.window_len_ms() - 1);
        let memtables = self.windows.range(from_ms..=last_ms).flat_map(|(_, window)| window.memtables());
        let traces = memtables.filter_map(|memtable| memtable.tables.traces.spans.get(&number));
        traces.flat_map(|traces| traces.keys().copied()).collect()
    }

    /// The pins that may find traces with spans in some time.
    fn pins_around(&self, (first_ms, last_ms): SampledTime) -> impl Iterator<Item = &Arc<Tombstone>> {
        self.tombstones.pins(first_ms.saturating_sub(REACH_MS), last_ms.saturating_add(REACH_MS))
    }

    /// Whether sampling may still look for a pin: until all time is sampled in which its traces may have spans.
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
