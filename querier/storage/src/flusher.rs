//! Flushes memtables to SST files and ingests them into RocksDB.
//!
//! Each retention class has its own files. The index files are ingested first, followed by the data files,
//! whose manifest entries commit the generation. A crash in between leaves indexes without manifest entries.
//! Startup removes them and replays the data from the WAL.
//!
//! An ingestion takes time in proportion to the number of files in RocksDB, so small windows are ingested in
//! batches.

mod backfill;
mod job;
pub(crate) mod policy;

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use tricord_model::{Seq, ShardId, Tenant};

use super::keys::{self, GenerationId, KeySection};
use crate::config::{FlushReport, StoreStats};
use crate::disk_space::has_disk_space;
use crate::error::Error;
use crate::generation::flush_writer::{self, FlushOutput};
use crate::generation::{FlushJob, FlushWriter};
use crate::ledger::LedgerWriter;
use crate::manifest::ManifestEntry;
use crate::shard::Shard;
use crate::signal::Signal;
use crate::store_core::StoreCore;
use job::ShardFlush;

/// A batch is committed when it has this many generations.
const MAX_BATCH_GENERATIONS: usize = 256;
/// A batch is committed when its memtables reach this size, because only the commit frees them.
const MAX_BATCH_MEMTABLE_BYTES: usize = 16 << 20;
/// Pins stop retaining the WAL if the disk has no space for this many more segments.
const RESERVED_WAL_SEGMENTS: u64 = 4;

/// A generation whose files are written but not yet ingested.
struct StagedGeneration {
    window_ms: i64,
    files: Vec<FlushOutput>,
    manifest: Vec<(ShardId, ManifestEntry)>,
    memtable_samples: u64,
}

/// The generations that a flush commits next, and the report of its earlier commits.
#[derive(Default)]
struct FlushBatch {
    staged: Vec<StagedGeneration>,
    memtable_bytes: usize,
    report: FlushReport,
}

/// Flushes memtables to RocksDB, and trims the flushed entries from the WAL.
pub(crate) struct Flusher {
    core: Arc<StoreCore>,
    ledger: Arc<LedgerWriter>,
    /// The last known time, which determines the days, months and grace periods that have ended.
    clock_ms: AtomicI64,
    last_starved_flush_ms: AtomicI64,
    flushed_windows: AtomicU64,
    duplicate_samples: AtomicU64,
    /// WAL bytes that the last trim retained only for lagging replicas.
    wal_retained_bytes: AtomicU64,
}

impl Flusher {
    pub(crate) fn new(core: Arc<StoreCore>, ledger: Arc<LedgerWriter>) -> Self {
        Self {
            core,
            ledger,
            clock_ms: AtomicI64::new(0),
            last_starved_flush_ms: AtomicI64::new(0),
            flushed_windows: AtomicU64::new(0),
            duplicate_samples: AtomicU64::new(0),
            wal_retained_bytes: AtomicU64::new(0),
        }
    }

    /// Adds the flush counters to `stats`.
    pub(crate) fn add_stats(&self, stats: &mut StoreStats) {
        stats.flushed_windows += self.flushed_windows.load(Ordering::Relaxed);
        stats.duplicate_samples += self.duplicate_samples.load(Ordering::Relaxed);
        stats.wal_retained_bytes += self.wal_retained_bytes.load(Ordering::Relaxed);
    }

    pub(crate) fn set_clock(&self, now_ms: i64) {
        self.clock_ms.store(now_ms, Ordering::Relaxed);
    }

    /// Flushes the windows that [`policy`] chooses.
    pub(crate) fn flush_due(&self, now_ms: i64) -> Result<FlushReport, Error> {
        self.set_clock(now_ms);
        let chosen = policy::windows_to_seal(&self.core, now_ms);
        self.flush(&|shard, window_ms| chosen.contains(&(shard.id, window_ms)))
    }

    /// Flushes all windows of the shards whose base never passes their newest generation, because late data keeps
    /// arriving. Their compaction can then start before the next flush of late data.
    ///
    /// This happens at most once per window length. The base follows only after span metrics have been delivered, and
    /// an earlier repetition would write another generation for it to pass.
    pub(crate) fn flush_starved(&self, shards: &HashSet<ShardId>, now_ms: i64) -> Result<(), Error> {
        let elapsed_ms = now_ms.saturating_sub(self.last_starved_flush_ms.load(Ordering::Relaxed));
        if shards.is_empty() || (0..self.core.config.window_ms).contains(&elapsed_ms) {
            return Ok(());
        }

        self.last_starved_flush_ms.store(now_ms, Ordering::Relaxed);
        self.flush(&|shard, _| shards.contains(&shard.id))?;
        Ok(())
    }

    /// Seals the selected windows, and flushes every sealed memtable that is committed.
    pub(crate) fn flush(&self, should_seal: &dyn Fn(&Shard, i64) -> bool) -> Result<FlushReport, Error> {
        self.flush_while(should_seal, &|| true)
    }

    /// Like [`Flusher::flush`], but stops when `should_continue` returns `false`. The rest stays in memory
    /// and in the WAL.
    pub(crate) fn flush_while(
        &self,
        should_seal: &dyn Fn(&Shard, i64) -> bool,
        should_continue: &dyn Fn() -> bool,
    ) -> Result<FlushReport, Error> {
        let _flush_guard = self.core.locks.flush();
        let mut batch = FlushBatch::default();
        let mut sealed_windows = BTreeSet::new();
        let handles = self.core.handles();
        for handle in &handles {
            let mut shard = handle.state.write();
            if shard.corruption.is_some() {
                continue;
            }

            shard.seal(should_seal);
            for (window_ms, window) in &shard.windows {
                if !window.sealed.is_empty() {
                    let uncommitted = window
                        .sealed
                        .iter()
                        .filter(|memtable| memtable.last_modified_seq() > shard.committed.get())
                        .count();
                    batch.report.uncommitted += uncommitted as u64;
                    sealed_windows.insert(*window_ms);
                }
            }
        }

        let now_ms = self.clock_ms.load(Ordering::Relaxed);
        let attempts = backfill::plan_flushes(&self.core, &sealed_windows, now_ms);
        let result =
            attempts.into_iter().take_while(|_| should_continue()).try_for_each(|(start_ms, windows)| {
                if windows > 1 {
                    self.flush_range(start_ms, windows, now_ms, &mut batch)
                } else {
                    self.flush_window(start_ms, &mut batch)
                }
            });

        // Keep the generations that were written before a failure.
        self.commit(&mut batch)?;
        result?;

        // The ledger, which records the data that must exist on disk, must list the new generations before a
        // shard's base (the start of WAL replay) advances past the flushed entries.
        self.ledger.write_if_stale()?;
        self.core.state_rows.write_rows(self.core.wal()?, &handles)?;
        Ok(batch.report)
    }

    /// Writes the sealed and committed memtables of a window. Its last generation may stay in `batch`.
    fn flush_window(&self, window_ms: i64, batch: &mut FlushBatch) -> Result<(), Error> {
        let handles = self.core.handles();
        loop {
            let select = |shard: &Shard| shard.prepare_flush(window_ms);
            let mut flushes: Vec<ShardFlush> =
                handles.iter().filter_map(|handle| ShardFlush::prepare(handle, select)).collect();
            if flushes.is_empty() {
                return Ok(());
            }

            flushes.iter_mut().try_for_each(|flush| self.choose_classes(&mut flush.job))?;
            flushes.iter_mut().for_each(|flush| flush.read_existing_spans(self.core.read_context()));
            self.write_generation(window_ms, 1, &flushes, batch)?;

            if !flushes.iter().any(|flush| flush.has_more) {
                return Ok(());
            }
            self.commit(batch)?;
        }
    }

    /// Writes a day or a month as one generation, for the shards that permit it.
    fn flush_range(
        &self,
        start_ms: i64,
        windows: u16,
        now_ms: i64,
        batch: &mut FlushBatch,
    ) -> Result<(), Error> {
        // The output is buffered in memory, so the shards may need several generations.
        let max_bytes = self.core.config.work_buffer_bytes();
        let mut flushes = Vec::new();
        let mut bytes = 0;

        for handle in self.core.handles() {
            let select = |shard: &Shard| backfill::prepare_flush(&self.core, shard, start_ms, windows);
            let Some(mut flush) = ShardFlush::prepare(&handle, select) else { continue };
            self.choose_classes(&mut flush.job)?;
            if !backfill::is_length_allowed(&self.core, &flush, windows, now_ms) {
                continue;
            }

            bytes += flush.samples() * size_of::<f64>() as u64 + flush.log_bytes();
            flushes.push(flush);
            if bytes >= max_bytes {
                self.write_generation(start_ms, windows, &flushes, batch)?;
                flushes.clear();
                bytes = 0;
            }
        }

        if flushes.is_empty() { Ok(()) } else { self.write_generation(start_ms, windows, &flushes, batch) }
    }

    /// Writes a generation that covers `windows` windows from `window_ms`, and commits `batch` if necessary.
    fn write_generation(
        &self,
        window_ms: i64,
        windows: u16,
        flushes: &[ShardFlush],
        batch: &mut FlushBatch,
    ) -> Result<(), Error> {
        // After a power loss, the SST files must not contain entries that the WAL has lost.
        self.core.sync_wal()?;

        let number = self.core.next_generation(window_ms);
        let mut files = Vec::new();
        let mut manifest = Vec::with_capacity(flushes.len());
        for class in self.core.classes.numbers() {
            let in_class: Vec<_> = flushes.iter().filter(|flush| flush.job.includes_class(class)).collect();
            if in_class.is_empty() {
                continue;
            }
            let generation = GenerationId { class, window_ms, number };
            let mut writer = FlushWriter::create(&self.core.rocks, &self.core.config, generation, windows)?;
            for flush in in_class {
                manifest.push((flush.job.shard, flush.write(&mut writer)?));
            }
            files.push(writer.finish()?);
        }

        let memtable_samples = flushes.iter().map(ShardFlush::samples).sum();
        batch.staged.push(StagedGeneration { window_ms, files, manifest, memtable_samples });
        batch.memtable_bytes += flushes.iter().map(ShardFlush::bytes).sum::<usize>();

        // The windows of a day or month are attempted next, and would be written again without a commit.
        let is_full =
            batch.staged.len() >= MAX_BATCH_GENERATIONS || batch.memtable_bytes >= MAX_BATCH_MEMTABLE_BYTES;
        if windows > 1 || is_full { self.commit(batch) } else { Ok(()) }
    }

    /// Ingests the staged generations and drops their memtables.
    fn commit(&self, batch: &mut FlushBatch) -> Result<(), Error> {
        let mut staged = std::mem::take(&mut batch.staged);
        batch.memtable_bytes = 0;
        if staged.is_empty() {
            return Ok(());
        }

        // Ingest all classes atomically, because a manifest entry asserts that its window is flushed up to a
        // WAL entry in every class.
        let files = staged.iter_mut().flat_map(|generation| std::mem::take(&mut generation.files)).collect();
        self.ledger.mark_stale();
        batch.report.bytes += flush_writer::ingest(&self.core.rocks, files)?;

        for StagedGeneration { window_ms, manifest, memtable_samples, .. } in staged {
            let written_samples: u64 = manifest.iter().map(|(_, entry)| entry.records[Signal::Metrics]).sum();
            for (shard, entry) in manifest {
                batch.report.add(entry.records);
                if let Some(handle) = self.core.find(shard) {
                    handle.state.write().mark_flushed(window_ms, entry);
                    handle.update_memory_usage();
                }
            }

            batch.report.windows += 1;
            self.duplicate_samples.fetch_add(memtable_samples - written_samples, Ordering::Relaxed);
            self.flushed_windows.fetch_add(1, Ordering::Relaxed);
        }

        // Mark the ledger stale again, because it may have been written in the meantime without the new
        // manifest entries.
        self.ledger.mark_stale();
        Ok(())
    }

    /// Chooses the retention class for each tenant's data, which is normally the tenant's own class. If the
    /// tenant has changed class, late data goes to the class that holds the rest of the window, unless that
    /// class expires sooner.
    fn choose_classes(&self, job: &mut FlushJob) -> Result<(), Error> {
        for tenant in job.tenants.values() {
            let tenant_class =
                self.core.classes.number_for_flush(tenant, self.clock_ms.load(Ordering::Relaxed));
            let mut class = tenant_class;
            if job.existing_generations.iter().any(|(_, entry)| entry.class != class) {
                let mut shortest = self.min_generation_window_count(job, tenant, class)?;
                for candidate in
                    self.core.classes.numbers().filter(|candidate| {
                        self.core.classes.retains_at_least_as_long(*candidate, tenant_class)
                    })
                {
                    let windows = self.min_generation_window_count(job, tenant, candidate)?;
                    if windows < shortest {
                        (class, shortest) = (candidate, windows);
                    }
                }
            }
            job.classes.insert(tenant.clone(), class);
        }
        Ok(())
    }

    /// Among the generations of `class` that cover the job's window and have series of the tenant, finds the
    /// shortest and returns its window count, or `u16::MAX` if there is none. The shortest is used because
    /// the series in a longer generation are more likely to belong to other windows.
    fn min_generation_window_count(&self, job: &FlushJob, tenant: &Tenant, class: u8) -> Result<u16, Error> {
        let mut shortest = u16::MAX;
        for (start_ms, entry) in job.existing_generations.iter().filter(|(_, entry)| entry.class == class) {
            let prefix = keys::tenant(entry.generation(*start_ms), job.shard, tenant);
            let header = keys::section(&prefix, KeySection::Header);
            // A cold generation has a page descriptor under the same key.
            if entry.window_count < shortest && self.core.rocks.get(keys::INDEX, &header)?.is_some() {
                shortest = entry.window_count;
            }
        }
        Ok(shortest)
    }

    /// Removes the WAL segments that are needed neither by this node, nor by a lagging replica, nor by a pin.
    pub(crate) fn trim_wal(&self) -> Result<(), Error> {
        let core = &self.core;
        let wal = core.wal()?;
        let max_retained_segments = core.config.max_retained_segments;
        let replicated = |shard: ShardId| {
            let lagging = core.find(shard).and_then(|handle| handle.retain_wal_after());
            lagging.into_iter().chain(core.locks.pinned_wal_after(shard)).min()
        };

        // A full disk stops all writes, which is worse than a failed copy.
        let reserved_bytes = core.config.segment_bytes.saturating_mul(RESERVED_WAL_SEGMENTS);
        let has_space =
            has_disk_space(&core.config.dir, usize::try_from(reserved_bytes).unwrap_or(usize::MAX));
        // The base is read first, so a pin that this call misses belongs to a snapshot with no earlier base.
        let limit_to_pin = |shard: ShardId, base: Option<Seq>| {
            let pinned = core.locks.pinned_wal_after(shard).filter(|_| has_space);
            base.map(|base| pinned.map_or(base, |pinned| pinned.min(base)))
        };

        let flushed = |shard: ShardId| limit_to_pin(shard, core.base_seq(shard));
        let mut trim_stats = wal.preview_trim(max_retained_segments, &flushed, &replicated);
        if trim_stats.removed > 0 {
            // The ledger must record each shard's base before the WAL entries up to that base are removed.
            self.ledger.write()?;
            let recorded = |shard: ShardId| limit_to_pin(shard, self.ledger.recorded_base(shard));
            trim_stats = wal.trim(max_retained_segments, &recorded, &replicated)?;
        }

        self.wal_retained_bytes.store(trim_stats.retained_bytes, Ordering::Relaxed);
        if trim_stats.removed > 0 {
            tracing::debug!(removed = trim_stats.removed, "removed flushed WAL segments");
        }
        Ok(())
    }
}
