//! Compacts finished windows into longer ones, so that a long-range query reads few indexes and blocks.
//!
//! A compaction reads the generations of adjacent windows and writes one generation that covers them all. It
//! commits with one manifest entry per shard, which lists the replaced generations. These are removed after
//! their last reader has finished, or at startup after a crash. Writes continue during a compaction: late
//! data becomes a newer generation, which a later compaction includes.
//!
//! Each signal's directory has a `compact` module that writes its data.

mod build;
pub(crate) mod obsolete;
mod plan;
pub(crate) mod purge;
pub(crate) mod retention;
pub(crate) mod rules;
mod split;
pub(crate) mod tombstones;

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Mutex, MutexGuard};
use tricord_model::{Seq, ShardId, format_timestamp};

use super::keys::{self, GenerationId};
use crate::config::{CleanupReport, CompactionReport, StoreStats};
use crate::error::Error;
use crate::generation::sst_writer::PairSink;
use crate::generation::{CompactionWriter, ThrottleFn};
use crate::ledger::LedgerWriter;
use crate::manifest::{ManifestEntry, WINDOWS_PER_MONTH};
use crate::shard::handle::ShardHandle;
use crate::signal::RecordCounts;
use crate::store_core::StoreCore;
use build::CompactionOutput;
use obsolete::ObsoleteGenerations;
use plan::CorruptRanges;
pub(crate) use plan::{CompactionPlan, LATE_DATA_DIVISOR, ShardSources};
use tombstones::retire_tombstones;

/// The generations that a shard loses and gains atomically, each with the start of its first window.
pub(crate) struct ManifestChange<'a> {
    pub(crate) handle: &'a Arc<ShardHandle>,
    pub(crate) removed: Vec<(i64, ManifestEntry)>,
    pub(crate) added: Vec<(i64, ManifestEntry)>,
}

/// Compacts windows, purges deleted data, and removes the generations that this replaces.
pub(crate) struct Compactor {
    core: Arc<StoreCore>,
    ledger: Arc<LedgerWriter>,
    /// Serializes compactions and purges.
    lock: Mutex<()>,
    obsolete: ObsoleteGenerations,
    corrupt_ranges: CorruptRanges,
    /// Compactions since startup.
    compactions: AtomicU64,
    /// Bytes written by compactions since startup.
    bytes_written: AtomicU64,
    /// Compactions that the current run has not finished.
    pending_compactions: AtomicU64,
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
            compactions: AtomicU64::new(0),
            bytes_written: AtomicU64::new(0),
            pending_compactions: AtomicU64::new(0),
            duplicate_samples: AtomicU64::new(0),
            deleted_samples: AtomicU64::new(0),
        }
    }

    /// Adds the compaction counters to `stats`.
    pub(crate) fn add_stats(&self, stats: &mut StoreStats) {
        stats.compacted_windows += self.compactions.load(Ordering::Relaxed);
        stats.compacted_bytes += self.bytes_written.load(Ordering::Relaxed);
        stats.pending_compactions += self.pending_compactions.load(Ordering::Relaxed);
        stats.duplicate_samples += self.duplicate_samples.load(Ordering::Relaxed);
        stats.deleted_samples += self.deleted_samples.load(Ordering::Relaxed);
    }

    /// Returns a guard that delays the removal of generations that are replaced from now on. Acquire it
    /// before reading a shard's manifest.
    pub(crate) fn read_guard(&self) -> Arc<()> {
        self.obsolete.guard()
    }

    /// Excludes compactions and purges until the guard is dropped.
    pub(crate) fn lock(&self) -> MutexGuard<'_, ()> {
        self.lock.lock()
    }

    /// Runs the compactions that are due, and returns the shards that must be flushed first with the report. See
    /// `Store::compact`.
    pub(crate) fn compact(
        &self,
        now_ms: i64,
        forced: bool,
        throttle: ThrottleFn<'_>,
    ) -> Result<(CompactionReport, HashSet<ShardId>), Error> {
        let _compaction_guard = self.lock.lock();
        self.split_months(i64::MIN..=i64::MAX, now_ms, throttle)?;

        // Months are planned separately, because they cover only the shards whose data is sparse.
        let months: &[u16] = if self.core.writes_long_generations() { &[WINDOWS_PER_MONTH] } else { &[] };
        let mut report = CompactionReport::default();
        let mut all_starved = HashSet::new();
        let mut first_corruption = None;
        for lengths in [months, self.core.config.compaction_windows.as_slice()] {
            let (plans, starved) =
                plan::plan_compactions(&self.core, &self.corrupt_ranges, lengths, now_ms, forced);
            all_starved.extend(starved);
            let corruption = self.run_plans(plans, throttle, &mut report)?;
            first_corruption = first_corruption.or(corruption);
        }

        retire_tombstones(&self.core, now_ms)?;
        if forced {
            // RocksDB deletes its own WAL after every column family is flushed.
            keys::FAMILIES.iter().try_for_each(|family| self.core.rocks.flush(family.name))?;
        }
        first_corruption.map_or(Ok((report, all_starved)), Err)
    }

    /// Runs compactions in order, and returns the first corruption that one of them found.
    fn run_plans(
        &self,
        plans: Vec<CompactionPlan>,
        throttle: ThrottleFn<'_>,
        report: &mut CompactionReport,
    ) -> Result<Option<Error>, Error> {
        let mut first_corruption = None;
        let mut remaining = plans.len() as u64;

        for plan in plans {
            self.pending_compactions.store(remaining, Ordering::Relaxed);
            remaining -= 1;
            match self.run_plan(&plan, throttle) {
                Ok(Some(bytes)) => {
                    report.windows += 1;
                    report.bytes += bytes;
                    self.compactions.fetch_add(1, Ordering::Relaxed);
                    self.bytes_written.fetch_add(bytes, Ordering::Relaxed);
                }
                Ok(None) => {}
                // Skip the corrupt range and compact the rest.
                Err(error) if error.is_corruption() => {
                    tracing::error!(%error, from = format_timestamp(plan.start_ms), "skipping compaction of corrupt windows");
                    self.corrupt_ranges.lock().insert((plan.class, plan.start_ms, plan.windows));
                    first_corruption.get_or_insert(error);
                }
                Err(error) => return Err(error),
            }
            self.remove_obsolete()?;
        }
        self.pending_compactions.store(0, Ordering::Relaxed);
        Ok(first_corruption)
    }

    /// Rewrites generations without their deleted data. See `Store::clean_tombstones`.
    pub(crate) fn purge(&self, now_ms: i64, throttle: ThrottleFn<'_>) -> Result<CleanupReport, Error> {
        let _compaction_guard = self.lock.lock();
        self.split_months(i64::MIN..=i64::MAX, now_ms, throttle)?;

        let last_tombstone_seq = |handle: &Arc<ShardHandle>| {
            handle.state.read().tombstones.iter().last().map(|tombstone| tombstone.seq)
        };
        let last_tombstones: Vec<(Arc<ShardHandle>, Option<Seq>)> = self
            .core
            .handles()
            .into_iter()
            .map(|handle| (Arc::clone(&handle), last_tombstone_seq(&handle)))
            .collect();

        let mut report = CleanupReport::default();
        for plan in purge::plan_purges(&self.core, now_ms)? {
            if let Some(bytes) = self.run_plan(&plan, throttle)? {
                report.windows += 1;
                report.bytes += bytes;
            }
            self.remove_obsolete()?;
        }
        retire_tombstones(&self.core, now_ms)?;

        let remaining_tombstones =
            |handle: &ShardHandle, last: Seq| handle.state.read().tombstones.count_active(last);
        report.pending_deletes = last_tombstones
            .iter()
            .filter_map(|(handle, last)| Some(remaining_tombstones(handle, (*last)?)))
            .sum();
        Ok(report)
    }

    /// Runs one compaction. Returns the bytes written, or `None` if the shards have changed since planning.
    fn run_plan(&self, plan: &CompactionPlan, throttle: ThrottleFn<'_>) -> Result<Option<u64>, Error> {
        // The generation number is higher than those of the sources and lower than those of later flushes.
        let number = {
            let _flush_guard = self.core.locks.flush();
            if !self.is_current(plan) || !self.is_first_window_unchanged(plan) {
                return Ok(None);
            }
            self.core.next_generation(plan.start_ms)
        };

        let generation = GenerationId { class: plan.class, window_ms: plan.start_ms, number };
        // Prevents the removal of the sources.
        let _read_guard = self.obsolete.guard();
        let writer =
            CompactionWriter::new(&self.core.rocks, &self.core.config, generation, plan.windows, throttle)?;
        let output = writer.build(&self.core, plan)?;

        let _flush_guard = self.core.locks.flush();
        if !self.is_current(plan) {
            return Ok(None);
        }
        self.commit(plan, output).map(Some)
    }

    /// Passes the compacted pairs of a plan to `sink` instead of RocksDB, and returns their record counts. The
    /// caller holds a [`Compactor::read_guard`].
    ///
    /// # Errors
    /// [`Error::Cancelled`] if a source was removed in the meantime, because the output may then be incomplete.
    pub(crate) fn export(
        &self,
        plan: &CompactionPlan,
        sink: PairSink<'_>,
        throttle: ThrottleFn<'_>,
    ) -> Result<RecordCounts, Error> {
        let generation = GenerationId { class: plan.class, window_ms: plan.start_ms, number: 0 };
        let mut writer =
            CompactionWriter::new(&self.core.rocks, &self.core.config, generation, plan.windows, throttle)?;
        (writer.index.sink, writer.data.sink) = (Some(sink), Some(sink));
        let manifest = writer.write_data(&self.core, plan)?;
        if !self.is_current(plan) {
            return Err(Error::Cancelled);
        }
        self.duplicate_samples.fetch_add(writer.duplicate_samples, Ordering::Relaxed);
        self.deleted_samples.fetch_add(writer.deleted_samples, Ordering::Relaxed);
        Ok(manifest.iter().map(|entry| entry.records).sum())
    }

    /// Returns whether the shards still have all sources of a plan.
    fn is_current(&self, plan: &CompactionPlan) -> bool {
        plan.shards.iter().all(|shard_sources| {
            let is_same_shard = self.core.is_registered(&shard_sources.handle);
            let state = shard_sources.handle.state.read();
            let has_source = |(window_ms, entry)| {
                state.manifest.get(window_ms).is_some_and(|manifest| manifest.contains(entry))
            };
            is_same_shard
                && shard_sources.sources.iter().all(|(window_ms, entry)| has_source((window_ms, entry)))
        })
    }

    /// Returns whether the plan's first window has gained no generation since planning. Otherwise the
    /// compaction's output would sort after the added generation, although its data is older.
    fn is_first_window_unchanged(&self, plan: &CompactionPlan) -> bool {
        plan.shards.iter().all(|shard_sources| {
            let state = shard_sources.handle.state.read();
            let is_planned = |entry: &ManifestEntry| {
                entry.class != plan.class
                    || entry.cold.is_some()
                    || shard_sources.sources.contains(&(plan.start_ms, *entry))
            };
            state.manifest.get(&plan.start_ms).is_none_or(|manifest| manifest.iter().all(is_planned))
        })
    }

    /// Commits a compaction. The caller holds the flush lock.
    fn commit(&self, plan: &CompactionPlan, output: CompactionOutput<'_>) -> Result<u64, Error> {
        let CompactionOutput {
            index,
            data,
            manifest,
            duplicate_samples: duplicates,
            deleted_samples: deleted,
        } = output;
        let bytes = index.ingest()? + data.ingest()?;
        self.duplicate_samples.fetch_add(duplicates, Ordering::Relaxed);
        self.deleted_samples.fetch_add(deleted, Ordering::Relaxed);
        let changes = plan.shards.iter().zip(manifest);
        let changes = changes.map(|(sources, entry)| ManifestChange {
            handle: &sources.handle,
            removed: sources.sources.clone(),
            added: vec![(plan.start_ms, entry)],
        });
        self.replace_generations(changes.collect())?;
        Ok(bytes)
    }

    /// Replaces generations in the shards' manifests with new ones that are already on disk. The caller holds
    /// the flush lock.
    pub(crate) fn replace_generations(&self, changes: Vec<ManifestChange<'_>>) -> Result<(), Error> {
        let has_month = changes.iter().flat_map(|change| &change.removed).any(|(_, entry)| entry.is_month());
        let mut replaced: Vec<(GenerationId, Arc<ShardHandle>)> = Vec::new();
        for ManifestChange { handle, removed, added } in changes {
            let mut shard = handle.state.write();
            for (window_ms, old) in &removed {
                if let Some(manifest) = shard.manifest.get_mut(window_ms) {
                    manifest.retain(|entry| entry.generation(*window_ms) != old.generation(*window_ms));
                    if manifest.is_empty() {
                        shard.manifest.remove(window_ms);
                    }
                }
                replaced.push((old.generation(*window_ms), Arc::clone(handle)));
            }

            for (window_ms, entry) in added {
                let manifest = shard.manifest.entry(window_ms).or_default();
                manifest.push(entry);
                manifest.sort_unstable_by_key(ManifestEntry::write_order);
            }
        }

        self.obsolete.push(replaced, has_month);
        self.ledger.write()
    }

    /// Like [`Compactor::remove_obsolete`], and returns whether no obsolete generation remains.
    pub(crate) fn remove_all_obsolete(&self) -> Result<bool, Error> {
        self.remove_obsolete()?;
        Ok(self.obsolete.is_empty())
    }

    /// Deletes obsolete generations that have no readers left.
    pub(crate) fn remove_obsolete(&self) -> Result<(), Error> {
        // Exclude snapshot installation, which writes a shard's data before the shard is visible.
        let _flush_guard = self.core.locks.flush();

        // Finish each batch before the next. A generation's manifest entry is the only record of the
        // generations that it replaced.
        while let Some(replaced) = self.obsolete.pop() {
            let mut shards_by_generation: BTreeMap<GenerationId, Vec<ShardId>> = BTreeMap::new();
            for (generation, handle) in replaced {
                // A shard that was dropped is already erased, and may have been recreated with new data.
                if self.core.is_registered(&handle) {
                    shards_by_generation.entry(generation).or_default().push(handle.id);
                }
            }

            let windows: Vec<i64> =
                shards_by_generation.keys().map(|generation| generation.window_ms).collect();
            let used = self.obsolete.used_generations(&self.core, &windows);
            obsolete::delete_shard_generations(&self.core, &shards_by_generation, &used)?;
        }
        Ok(())
    }
}
