//! Compacts finished windows into longer ones, so that a long-range query reads few indexes and blocks.
//!
//! A compaction reads the generations of adjacent windows and writes one generation that covers them all. It
//! commits with one manifest entry per shard, which lists the replaced generations. These are removed after
//! their last reader has finished, or at startup after a crash. Writes continue during a compaction: late
//! data becomes a newer generation, which a later compaction includes.
//!
//! Each signal's directory has a `compact` module that writes its data.

mod build;
mod files;
pub(crate) mod obsolete;
mod plan;
mod purge;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use tricord_model::{Seq, ShardId, moment};

use super::keys::{self, Generation};
use crate::config::{CleanReport, MergeReport, StoreStats};
use crate::error::Error;
use crate::metrics::deletes::retire::retire_tombstones;
use crate::recovery::ledger_writer::LedgerWriter;
use crate::shard::ManifestEntry;
use crate::shard::handle::ShardHandle;
use crate::store_core::StoreCore;
pub(crate) use build::Builder;
use build::Built;
use obsolete::ObsoleteGenerations;
pub(crate) use plan::ShardSources;
use plan::{CorruptRanges, Plan};

/// Throttling callback. It receives the bytes that a compaction has written, may sleep, and returns `false`
/// to cancel.
pub(crate) type Pace<'p> = &'p dyn Fn(u64) -> bool;

/// Compacts windows, purges deleted data, and removes the generations that this replaces.
pub(crate) struct Compactor {
    core: Arc<StoreCore>,
    ledger: Arc<LedgerWriter>,
    /// Serializes compactions and purges.
    lock: Mutex<()>,
    obsolete: ObsoleteGenerations,
    corrupt_ranges: CorruptRanges,
    writes_dense: AtomicBool,
    /// Compactions since startup.
    merged: AtomicU64,
    /// Bytes that they wrote.
    bytes: AtomicU64,
    /// Compactions that the current run has not finished.
    waiting: AtomicU64,
    duplicate_samples: AtomicU64,
    deleted_samples: AtomicU64,
}

impl Compactor {
    pub(crate) fn new(core: Arc<StoreCore>, ledger: Arc<LedgerWriter>) -> Self {
        Self {
            core,
            ledger,
            lock: Mutex::new(()),
            obsolete: ObsoleteGenerations::default(),
            corrupt_ranges: CorruptRanges::default(),
            writes_dense: AtomicBool::new(false),
            merged: AtomicU64::new(0),
            bytes: AtomicU64::new(0),
            waiting: AtomicU64::new(0),
            duplicate_samples: AtomicU64::new(0),
            deleted_samples: AtomicU64::new(0),
        }
    }

    /// Adds the compaction counters to `stats`.
    pub(crate) fn add_stats(&self, stats: &mut StoreStats) {
        stats.merged_windows += self.merged.load(Ordering::Relaxed);
        stats.merged_bytes += self.bytes.load(Ordering::Relaxed);
        stats.merges_waiting += self.waiting.load(Ordering::Relaxed);
        stats.duplicate_samples += self.duplicate_samples.load(Ordering::Relaxed);
        stats.deleted_samples += self.deleted_samples.load(Ordering::Relaxed);
    }

    /// Makes compactions write dense columns from now on.
    pub(crate) fn allow_dense_columns(&self) {
        self.writes_dense.store(true, Ordering::Relaxed);
    }

    pub(crate) fn writes_dense_columns(&self) -> bool {
        self.writes_dense.load(Ordering::Relaxed)
    }

    /// Returns a guard that delays the removal of generations that are replaced from now on. Acquire it
    /// before reading a shard's manifest.
    pub(crate) fn read_guard(&self) -> Arc<()> {
        self.obsolete.guard()
    }

    /// Runs the compactions that are due. See `Store::merge`.
    pub(crate) fn compact(&self, now_ms: i64, forced: bool, pace: Pace<'_>) -> Result<MergeReport, Error> {
        let _one_at_a_time = self.lock.lock();
        let (mut report, mut damaged) = (MergeReport::default(), None);
        let plans = plan::merge_plans(&self.core, &self.corrupt_ranges, now_ms, forced);
        let mut left = plans.len() as u64;
        for plan in plans {
            self.waiting.store(left, Ordering::Relaxed);
            left -= 1;
            match self.merge_one(&plan, pace) {
                Ok(Some(bytes)) => {
                    report.windows += 1;
                    report.bytes += bytes;
                    self.merged.fetch_add(1, Ordering::Relaxed);
                    self.bytes.fetch_add(bytes, Ordering::Relaxed);
                }
                Ok(None) => {}
                // Skip the corrupt range and compact the rest.
                Err(error) if error.is_damage() => {
                    tracing::error!(%error, from = moment(plan.start_ms), "windows are damaged and not merged");
                    self.corrupt_ranges.lock().insert((plan.class, plan.start_ms, plan.windows));
                    damaged.get_or_insert(error);
                }
                Err(error) => return Err(error),
            }
            self.remove_obsolete()?;
        }
        self.waiting.store(0, Ordering::Relaxed);
        retire_tombstones(&self.core, now_ms)?;
        if forced {
            // RocksDB deletes its own WAL after every column family is flushed.
            keys::FAMILIES.iter().try_for_each(|family| self.core.rocks.flush(family.name))?;
        }
        damaged.map_or(Ok(report), Err)
    }

    /// Rewrites generations without their deleted data. See `Store::clean`.
    pub(crate) fn purge(&self, now_ms: i64, pace: Pace<'_>) -> Result<CleanReport, Error> {
        let _one_at_a_time = self.lock.lock();
        let last =
            |handle: &Arc<ShardHandle>| handle.state.read().tombstones.iter().last().map(|one| one.seq);
        let asked: Vec<(Arc<ShardHandle>, Option<Seq>)> =
            self.core.handles().into_iter().map(|handle| (Arc::clone(&handle), last(&handle))).collect();
        let mut report = CleanReport::default();
        for plan in purge::clean_plans(&self.core, now_ms)? {
            if let Some(bytes) = self.merge_one(&plan, pace)? {
                report.windows += 1;
                report.bytes += bytes;
            }
            self.remove_obsolete()?;
        }
        retire_tombstones(&self.core, now_ms)?;
        let left = |handle: &ShardHandle, last: Seq| handle.state.read().tombstones.hiding(last);
        report.left = asked.iter().filter_map(|(handle, last)| Some(left(handle, (*last)?))).sum();
        Ok(report)
    }

    /// Runs one compaction. Returns the bytes written, or `None` if the shards have changed since planning.
    fn merge_one(&self, plan: &Plan, pace: Pace<'_>) -> Result<Option<u64>, Error> {
        // The generation number is higher than those of the sources and lower than those of later flushes.
        let number = {
            let _no_flush = self.core.locks.flush();
            if !self.is_current(plan) || !self.is_first(plan) {
                return Ok(None);
            }
            self.core.next_generation(plan.start_ms)
        };
        let of = Generation { class: plan.class, window_ms: plan.start_ms, number };
        // Prevents the removal of the sources.
        let _reading = self.obsolete.guard();
        let built = Builder::new(&self.core, &self.writes_dense, plan, of, pace)?.build()?;
        let _no_flush = self.core.locks.flush();
        if !self.is_current(plan) {
            return Ok(None);
        }
        self.adopt(plan, built).map(Some)
    }

    /// Returns whether the shards still have all sources of a plan.
    fn is_current(&self, plan: &Plan) -> bool {
        plan.parts.iter().all(|part| {
            let same =
                self.core.find(part.handle.id).is_some_and(|handle| Arc::ptr_eq(&handle, &part.handle));
            let state = part.handle.state.read();
            let has = |(window_ms, listed)| {
                state.manifest.get(window_ms).is_some_and(|manifest| manifest.contains(listed))
            };
            same && part.sources.iter().all(|(window_ms, listed)| has((window_ms, listed)))
        })
    }

    /// Returns whether no generation was added to the plan's first window since planning. The output would
    /// wrongly sort after such a generation.
    fn is_first(&self, plan: &Plan) -> bool {
        plan.parts.iter().all(|part| {
            let state = part.handle.state.read();
            let known = |listed: &ManifestEntry| {
                listed.class != plan.class || part.sources.contains(&(plan.start_ms, *listed))
            };
            state.manifest.get(&plan.start_ms).is_none_or(|manifest| manifest.iter().all(known))
        })
    }

    /// Commits a compaction. The caller holds the flush lock.
    fn adopt(&self, plan: &Plan, built: Built<'_>) -> Result<u64, Error> {
        let Built { index, data, manifest, duplicates, deleted } = built;
        let bytes = index.ingest()? + data.ingest()?;
        let mut replaced: Vec<(Generation, Arc<ShardHandle>)> = Vec::new();
        for (part, listed) in plan.parts.iter().zip(manifest) {
            let mut shard = part.handle.state.write();
            for (window_ms, old) in &part.sources {
                if let Some(manifest) = shard.manifest.get_mut(window_ms) {
                    manifest.retain(|listed| listed != old);
                    if manifest.is_empty() {
                        shard.manifest.remove(window_ms);
                    }
                }
                replaced.push((old.generation(*window_ms), Arc::clone(&part.handle)));
            }
            let manifest = shard.manifest.entry(plan.start_ms).or_default();
            manifest.push(listed);
            manifest.sort_unstable_by_key(|listed| listed.number);
        }
        self.duplicate_samples.fetch_add(duplicates, Ordering::Relaxed);
        self.deleted_samples.fetch_add(deleted, Ordering::Relaxed);
        self.obsolete.push(replaced);
        self.ledger.write()?;
        Ok(bytes)
    }

    /// Deletes obsolete generations that have no readers left.
    pub(crate) fn remove_obsolete(&self) -> Result<(), Error> {
        // Exclude snapshot installation, which writes a shard's data before the shard is visible.
        let _no_install = self.core.locks.flush();
        if self.core.locks.is_pinned() {
            return Ok(());
        }
        while let Some(replaced) = self.obsolete.pop() {
            let mut parts: BTreeMap<Generation, Vec<ShardId>> = BTreeMap::new();
            for (of, handle) in replaced {
                // A shard that was dropped is already erased, and may have been recreated with new data.
                if self.core.find(handle.id).is_some_and(|found| Arc::ptr_eq(&found, &handle)) {
                    parts.entry(of).or_default().push(handle.id);
                }
            }
            obsolete::remove_parts(&self.core, &parts, &obsolete::used_generations(&self.core))?;
        }
        Ok(())
    }
}
