//! Flushes memtables to SST files and ingests them into RocksDB.
//!
//! Each retention class has its own files. The index files are ingested first, followed by the data files,
//! whose manifest entries commit the generation. A crash in between leaves indexes without manifest entries.
//! Startup removes them and replays the data from the WAL.

pub(crate) mod policy;
mod writer;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tricord_model::{Seq, ShardId, Tenant};

use super::keys::{self, GenerationId, KeySection};
use crate::cold::object::ColdObject;
use crate::config::{FlushReport, StoreStats};
use crate::error::Error;
use crate::log_block::LogBlockVersion;
use crate::metrics::label_sets::LabelSnapshot;
use crate::metrics::registry::SeriesRegistry;
use crate::recovery::ledger_writer::LedgerWriter;
use crate::shard::memtable::MemTable;
use crate::shard::{ManifestEntry, Shard};
use crate::signal::{RecordCounts, SIGNALS, Signal};
use crate::store_core::StoreCore;
use crate::traces::rollup::ExistingSpans;
pub(crate) use writer::FlushWriter;

/// The input of a flush from one shard for one window.
pub(crate) struct FlushJob {
    pub(crate) shard: ShardId,
    /// The start of the window, in milliseconds.
    pub(crate) window_ms: i64,
    pub(crate) memtables: Vec<Arc<MemTable>>,
    /// The last WAL entry that `memtables` cover.
    through: Seq,
    /// Whether the shard has more committed memtables for the window, which need a separate generation.
    has_more: bool,
    pub(crate) names: MemtableNames,
    /// The shard's generations that already cover the window.
    pub(crate) existing_generations: Vec<(i64, ManifestEntry)>,
    /// The spans of the job's traces that are already stored in `existing_generations`. No span roll-up is
    /// written for a tenant that is missing from this map.
    pub(crate) existing_spans: BTreeMap<Tenant, ExistingSpans>,
    /// The length of a window, in milliseconds.
    pub(crate) window_len_ms: i64,
    /// The retention class number under which each tenant's data is written.
    pub(crate) classes: BTreeMap<Tenant, u8>,
    pub(crate) log_block_version: LogBlockVersion,
}

/// Resolves the series and tenant IDs that memtables use.
#[derive(Default)]
pub(crate) struct MemtableNames {
    /// The series IDs and labels of each tenant. A series appears once for each memtable that contains it.
    pub(crate) series: BTreeMap<u32, LabelSnapshot>,
    /// The tenants with data in the memtables, by ID.
    pub(crate) tenants: BTreeMap<u32, Tenant>,
}

impl MemtableNames {
    fn from_memtables(memtables: &[Arc<MemTable>], registry: &SeriesRegistry) -> Self {
        let mut names = Self::default();
        for memtable in memtables {
            SIGNALS
                .iter()
                .for_each(|(_, signal)| signal.collect_names(&memtable.tables, registry, &mut names));
        }
        names
    }
}

impl FlushJob {
    /// Returns whether the job writes to a class. A job without data still needs a manifest entry, which goes
    /// to class 0.
    fn includes_class(&self, class: u8) -> bool {
        if self.classes.is_empty() {
            class == 0
        } else {
            self.classes.values().any(|tenant_class| *tenant_class == class)
        }
    }
}

impl Shard {
    /// Seals the open memtables of the selected windows. Empty memtables are left unchanged.
    pub(crate) fn seal(&mut self, should_seal: &dyn Fn(&Self, i64) -> bool) {
        let chosen: Vec<i64> =
            self.windows.keys().copied().filter(|window| should_seal(self, *window)).collect();
        let through = self.applied.seq;
        for window in chosen {
            if let Some(window) = self.windows.get_mut(&window) {
                window.seal(through);
            }
        }
    }

    /// Returns a job for the window's sealed and committed memtables, or `None` if there are none.
    fn flush_job(&self, window_ms: i64) -> Option<FlushJob> {
        let window = self.windows.get(&window_ms).filter(|_| self.corruption.is_none())?;
        let committed = self.committed;
        let first_sealed_seq = window.sealed.first()?.through;
        let until_ms = window_ms.saturating_add(self.window_len_ms() - 1);
        let boundary_seq =
            self.tombstones.generation_boundaries(window_ms, until_ms).find(|seq| *seq > first_sealed_seq);
        let boundary_seq =
            boundary_seq.into_iter().chain(self.next_freeze(window_ms, first_sealed_seq)).min();

        let is_flushable = |memtable: &&Arc<MemTable>| {
            memtable.last_modified_seq() <= committed && boundary_seq.is_none_or(|seq| memtable.through < seq)
        };
        let memtables: Vec<_> = window.sealed.iter().take_while(is_flushable).cloned().collect();
        let through = memtables.last()?.through;
        let next_memtable = window.sealed.get(memtables.len());
        let has_more = next_memtable.is_some_and(|memtable| memtable.last_modified_seq() <= committed);
        let names = MemtableNames::from_memtables(&memtables, &self.registry);

        let longest_ms = self.window_len_ms().saturating_mul(MAX_GENERATION_WINDOWS as i64);
        let covers = |start_ms: i64, entry: &ManifestEntry| {
            start_ms.saturating_add(self.window_len_ms().saturating_mul(i64::from(entry.window_count)))
                > window_ms
        };
        let manifest = self.manifest.range(window_ms.saturating_sub(longest_ms)..=window_ms);
        let existing_generations =
            manifest.flat_map(|(start_ms, manifest)| manifest.iter().map(|entry| (*start_ms, *entry)));
        let existing_generations =
            existing_generations.filter(|(start_ms, entry)| covers(*start_ms, entry)).collect();

        let classes = BTreeMap::new();
        let existing_spans = BTreeMap::new();
        let window_len_ms = self.window_len_ms();
        let shard = self.id;
        Some(FlushJob {
            shard,
            window_ms,
            memtables,
            through,
            has_more,
            names,
            existing_generations,
            existing_spans,
            window_len_ms,
            classes,
            log_block_version: LogBlockVersion::V1,
        })
    }
}

/// Flushes memtables to RocksDB, and trims the flushed entries from the WAL.
pub(crate) struct Flusher {
    core: Arc<StoreCore>,
    ledger: Arc<LedgerWriter>,
    flushed_windows: AtomicU64,
    duplicate_samples: AtomicU64,
    /// WAL bytes that the last trim retained only for lagging replicas.
    wal_retained_bytes: AtomicU64,
}

impl Flusher {
    pub(crate) fn new(core: Arc<StoreCore>, ledger: Arc<LedgerWriter>) -> Self {
        let (flushed_windows, duplicate_samples, wal_retained_bytes) = Default::default();
        Self { core, ledger, flushed_windows, duplicate_samples, wal_retained_bytes }
    }

    /// Adds the flush counters to `stats`.
    pub(crate) fn add_stats(&self, stats: &mut StoreStats) {
        stats.flushed_windows += self.flushed_windows.load(Ordering::Relaxed);
        stats.duplicate_samples += self.duplicate_samples.load(Ordering::Relaxed);
        stats.wal_retained_bytes += self.wal_retained_bytes.load(Ordering::Relaxed);
    }

    /// Flushes the windows that [`policy`] chooses.
    pub(crate) fn flush_due(&self, now_ms: i64) -> Result<FlushReport, Error> {
        let chosen = policy::windows_to_seal(&self.core, now_ms);
        self.flush(&|shard, window_ms| chosen.contains(&(shard.id, window_ms)))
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
        let mut windows: BTreeMap<i64, u64> = BTreeMap::new();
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
                        .filter(|memtable| memtable.last_modified_seq() > shard.committed)
                        .count();
                    *windows.entry(*window_ms).or_default() += uncommitted as u64;
                }
            }
        }

        let mut report = FlushReport::default();
        for (window_ms, uncommitted) in windows {
            if !should_continue() {
                break;
            }
            report.uncommitted += uncommitted;
            while self.flush_window(window_ms, &mut report)? {}
        }

        // The ledger, which records the data that must exist on disk, must list the new generations before a
        // shard's base (the start of WAL replay) advances past the flushed entries.
        self.ledger.write_if_stale()?;
        self.core.state_rows.write_rows(self.core.wal()?, &handles)?;
        Ok(report)
    }

    /// Writes one generation of a window. Returns whether the window has more to flush.
    fn flush_window(&self, window_ms: i64, report: &mut FlushReport) -> Result<bool, Error> {
        let handles = self.core.handles();
        let mut jobs: Vec<FlushJob> =
            handles.iter().filter_map(|handle| handle.state.read().flush_job(window_ms)).collect();
        if jobs.is_empty() {
            return Ok(false);
        }

        jobs.iter_mut().try_for_each(|job| self.choose_classes(job))?;
        jobs.iter_mut().for_each(|job| job.log_block_version = self.core.log_block_version());
        jobs.iter_mut().for_each(|job| job.existing_spans = ExistingSpans::for_flush(&self.core, job));
        // After a power loss, the SST files must not contain entries that the WAL has lost.
        self.core.sync_wal()?;

        let number = self.core.next_generation(window_ms);
        let mut files = Vec::new();
        let mut manifest = Vec::with_capacity(jobs.len());
        for class in self.core.classes.numbers() {
            let class_jobs: Vec<&FlushJob> = jobs.iter().filter(|job| job.includes_class(class)).collect();
            if class_jobs.is_empty() {
                continue;
            }
            let generation = GenerationId { class, window_ms, number };
            let mut writer = FlushWriter::create(&self.core, generation)?;
            for job in class_jobs {
                manifest.push((job.shard, writer.write(job)?));
            }
            files.push(writer.finish()?);
        }

        self.ledger.mark_stale();
        // Ingest all classes atomically, because a manifest entry asserts that its window is flushed up to a
        // WAL entry in every class.
        report.bytes += writer::ingest(&self.core.rocks, files)?;

        let memtable_samples: u64 =
            jobs.iter().flat_map(|job| &job.memtables).map(|memtable| memtable.tables.metrics.samples).sum();
        let written_samples: u64 = manifest.iter().map(|(_, entry)| entry.records[Signal::Metrics]).sum();
        for (shard, entry) in manifest {
            report.add(entry.records);
            if let Some(handle) = self.core.find(shard) {
                handle.state.write().mark_flushed(window_ms, entry);
                handle.update_memory_usage();
            }
        }

        // Mark the ledger stale again, because it may have been written in the meantime without the new
        // manifest entries.
        self.ledger.mark_stale();
        report.windows += 1;
        self.duplicate_samples.fetch_add(memtable_samples - written_samples, Ordering::Relaxed);
        self.flushed_windows.fetch_add(1, Ordering::Relaxed);
        Ok(jobs.iter().any(|job| job.has_more))
    }

    /// Chooses the retention class for each tenant's data, which is normally the tenant's own class. If the
    /// tenant has changed class, late data goes to the class that holds the rest of the window, unless that
    /// class expires sooner.
    fn choose_classes(&self, job: &mut FlushJob) -> Result<(), Error> {
        for tenant in job.names.tenants.values() {
            let tenant_class = self.core.classes.number_for_tenant(tenant);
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

    /// Removes the WAL segments that neither this node nor a lagging replica needs.
    pub(crate) fn trim_wal(&self) -> Result<(), Error> {
        if self.core.locks.is_pinned() {
            return Ok(());
        }

        let wal = self.core.wal()?;
        let max_retained_segments = self.core.config.max_retained_segments;
        let replicated = |shard| self.core.find(shard).and_then(|handle| handle.retain_wal_after());
        let mut trim_stats =
            wal.preview_trim(max_retained_segments, &|shard| self.core.base_seq(shard), &replicated);
        if trim_stats.removed > 0 {
            // The ledger must record each shard's base before the WAL entries up to that base are removed.
            self.ledger.write()?;
            trim_stats =
                wal.trim(max_retained_segments, &|shard| self.ledger.recorded_base(shard), &replicated)?;
        }

        self.wal_retained_bytes.store(trim_stats.retained_bytes, Ordering::Relaxed);
        if trim_stats.removed > 0 {
            tracing::debug!(removed = trim_stats.removed, "removed flushed WAL segments");
        }
        Ok(())
    }
}

/// Manifest entry version for flushed generations.
const FLUSHED_MANIFEST_VERSION: u8 = 1;
/// Manifest entry version for compacted generations.
const COMPACTED_MANIFEST_VERSION: u8 = 2;
/// Manifest entry version that also records up to which WAL entry deletes have been applied.
const PURGED_MANIFEST_VERSION: u8 = 3;
/// Every manifest entry has the record counts of this many signals: samples and spans.
const MIN_MANIFEST_SIGNALS: usize = 2;
/// Added to the version for each further record count.
const VERSIONS_PER_SIGNAL: u8 = 3;
/// The flag in the version of a manifest entry that ends with a cold object.
const COLD_MANIFEST_FLAG: u8 = 0x80;
/// Maximum number of windows that one generation covers.
pub(crate) const MAX_GENERATION_WINDOWS: u64 = 64;

/// Encodes a manifest entry. `replaced` has one element per window of a compacted generation: the highest
/// generation number that the entry replaces in that window, or 0 if there is none.
pub(crate) fn encode_manifest_entry(entry: &ManifestEntry, replaced: &[u32]) -> Vec<u8> {
    let version = match (entry.deletes_applied_through > entry.through, replaced.len()) {
        (false, 0) => FLUSHED_MANIFEST_VERSION,
        (false, 2..) => COMPACTED_MANIFEST_VERSION,
        _ => PURGED_MANIFEST_VERSION,
    };
    let signal_count = entry.records.used_signal_count().max(MIN_MANIFEST_SIGNALS);
    let cold_flag = entry.cold.map_or(0, |_| COLD_MANIFEST_FLAG);

    let mut bytes =
        vec![cold_flag + version + VERSIONS_PER_SIGNAL * (signal_count - MIN_MANIFEST_SIGNALS) as u8];
    let out = &mut tricord_model::codec::Writer::new(&mut bytes);
    out.u64(entry.through.0);
    entry.records.iter().take(signal_count).for_each(|count| out.u64(count));
    if version == PURGED_MANIFEST_VERSION {
        out.u64(entry.deletes_applied_through.0);
    }
    if version != FLUSHED_MANIFEST_VERSION {
        out.u64(replaced.len() as u64);
        replaced.iter().for_each(|number| out.u64(u64::from(*number)));
    }
    entry.cold.inspect(|object| object.encode(out));
    bytes
}

/// Decodes the output of [`encode_manifest_entry`].
pub(crate) fn decode_manifest_entry(
    generation: GenerationId,
    bytes: &[u8],
) -> Result<(ManifestEntry, Vec<u32>), Error> {
    let input = &mut tricord_model::codec::Reader::new(bytes);
    let first_byte = input.u8()?;
    let version_index = (first_byte & !COLD_MANIFEST_FLAG).wrapping_sub(FLUSHED_MANIFEST_VERSION);
    let version = FLUSHED_MANIFEST_VERSION + version_index % VERSIONS_PER_SIGNAL;
    let signal_count = MIN_MANIFEST_SIGNALS + usize::from(version_index / VERSIONS_PER_SIGNAL);
    if signal_count > SIGNALS.len() {
        return Err(Error::corrupt(
            "manifest entry has an unknown version; it may have been written by a newer release",
        ));
    }

    let through = Seq(input.u64()?);
    let records = RecordCounts::read(input, signal_count)?;
    let deletes_applied_through =
        if version == PURGED_MANIFEST_VERSION { Seq(input.u64()?) } else { through };

    let mut replaced = Vec::new();
    if version != FLUSHED_MANIFEST_VERSION {
        let windows = input.u64()?;
        let min_windows = if version == COMPACTED_MANIFEST_VERSION { 2 } else { 0 };
        if !(min_windows..=MAX_GENERATION_WINDOWS).contains(&windows) {
            return Err(Error::corrupt("manifest entry has an invalid window count"));
        }
        for _ in 0..windows {
            replaced.push(input.u32()?);
        }
    }

    let windows = replaced.len().max(1) as u16;
    let is_compacted = !replaced.is_empty();
    let cold = (first_byte & COLD_MANIFEST_FLAG != 0).then(|| ColdObject::decode(input)).transpose()?;
    let GenerationId { class, number, .. } = generation;
    Ok((
        ManifestEntry {
            class,
            number,
            through,
            deletes_applied_through,
            records,
            window_count: windows,
            is_compacted,
            cold,
        },
        replaced,
    ))
}

/// Returns the key and value of a manifest entry that replaces no generations.
pub(crate) fn manifest_entry_pair(
    generation: GenerationId,
    shard: ShardId,
    entry: &ManifestEntry,
) -> (Vec<u8>, Vec<u8>) {
    (keys::manifest_entry(generation, shard), encode_manifest_entry(entry, &[]))
}
