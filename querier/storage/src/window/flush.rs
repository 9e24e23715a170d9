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

use super::keys::{self, Generation, Section};
use crate::config::{FlushReport, StoreStats};
use crate::error::Error;
use crate::metrics::label_sets::Excerpt;
use crate::metrics::registry::Registry;
use crate::recovery::ledger_writer::LedgerWriter;
use crate::shard::memtable::MemTable;
use crate::shard::{ManifestEntry, Shard};
use crate::signal::{Records, SIGNALS, Signal};
use crate::store_core::StoreCore;
use crate::traces::rollup::Known;
pub(crate) use writer::Writer;

/// The input of a flush from one shard for one window.
pub(crate) struct Job {
    pub(crate) shard: ShardId,
    /// The start of the window, in milliseconds.
    pub(crate) window_ms: i64,
    pub(crate) memtables: Vec<Arc<MemTable>>,
    through: Seq,
    /// Whether the shard has more committed memtables for the window, which need a separate generation.
    has_more: bool,
    pub(crate) names: Names,
    /// The shard's generations that already cover the window.
    pub(crate) before: Vec<(i64, ManifestEntry)>,
    /// The spans that those generations have for the job's traces. A tenant without an entry gets no roll-up.
    pub(crate) known_spans: BTreeMap<Tenant, Known>,
    /// The length of a window, in milliseconds.
    pub(crate) window_len_ms: i64,
    /// The retention class number under which each tenant's data is written.
    pub(crate) classes: BTreeMap<Tenant, u8>,
}

/// Resolves the series and tenant IDs that memtables use.
#[derive(Default)]
pub(crate) struct Names {
    /// The series IDs and labels of each tenant. A series appears once for each memtable that contains it.
    pub(crate) series: BTreeMap<u32, Excerpt>,
    /// The tenants with data in the memtables, by ID.
    pub(crate) tenants: BTreeMap<u32, Tenant>,
}

impl Names {
    fn of(memtables: &[Arc<MemTable>], registry: &Registry) -> Self {
        let mut names = Self::default();
        for memtable in memtables {
            SIGNALS.iter().for_each(|(_, signal)| signal.name(&memtable.tables, registry, &mut names));
        }
        names
    }
}

impl Job {
    /// Returns whether the job writes to a class. A job without data still needs a manifest entry, which goes
    /// to class 0.
    fn is_for(&self, class: u8) -> bool {
        if self.classes.is_empty() { class == 0 } else { self.classes.values().any(|of| *of == class) }
    }
}

impl Shard {
    /// Seals the open memtables of the selected windows. Empty memtables are left unchanged.
    pub(crate) fn seal(&mut self, choose: &dyn Fn(&Self, i64) -> bool) {
        let chosen: Vec<i64> = self.windows.keys().copied().filter(|window| choose(self, *window)).collect();
        let through = self.applied.seq;
        for window in chosen {
            if let Some(window) = self.windows.get_mut(&window) {
                window.seal(through);
            }
        }
    }

    /// Returns a job for the window's sealed and committed memtables, or `None` if there are none.
    fn job(&self, window_ms: i64) -> Option<Job> {
        let window = self.windows.get(&window_ms).filter(|_| self.damage.is_none())?;
        let committed = self.committed;
        let first = window.sealed.first()?.through;
        // A generation must not mix spans from before and after a sampling entry, because the later spans are
        // all kept.
        let until_ms = window_ms.saturating_add(self.window_len_ms() - 1);
        let sampled = self.tombstones.sampled_in(window_ms, until_ms).find(|seq| *seq > first);
        let is_next = |memtable: &&Arc<MemTable>| {
            memtable.changed() <= committed && sampled.is_none_or(|seq| memtable.through < seq)
        };
        let memtables: Vec<_> = window.sealed.iter().take_while(is_next).cloned().collect();
        let through = memtables.last()?.through;
        let behind = window.sealed.get(memtables.len());
        let has_more = behind.is_some_and(|memtable| memtable.changed() <= committed);
        let names = Names::of(&memtables, &self.registry);
        let longest_ms = self.window_len_ms().saturating_mul(MAX_WINDOWS as i64);
        let covers = |start_ms: i64, listed: &ManifestEntry| {
            start_ms.saturating_add(self.window_len_ms().saturating_mul(i64::from(listed.windows)))
                > window_ms
        };
        let manifest = self.manifest.range(window_ms.saturating_sub(longest_ms)..=window_ms);
        let before =
            manifest.flat_map(|(start_ms, manifest)| manifest.iter().map(|listed| (*start_ms, *listed)));
        let before = before.filter(|(start_ms, listed)| covers(*start_ms, listed)).collect();
        let (classes, known_spans, window_len_ms) = (BTreeMap::new(), BTreeMap::new(), self.window_len_ms());
        let shard = self.id;
        Some(Job {
            shard,
            window_ms,
            memtables,
            through,
            has_more,
            names,
            before,
            known_spans,
            window_len_ms,
            classes,
        })
    }
}

/// Flushes memtables to RocksDB, and trims the flushed entries from the WAL.
pub(crate) struct Flusher {
    core: Arc<StoreCore>,
    ledger: Arc<LedgerWriter>,
    flushed_windows: AtomicU64,
    duplicate_samples: AtomicU64,
    /// WAL bytes that the last trim kept only for lagging replicas.
    wal_kept_bytes: AtomicU64,
}

impl Flusher {
    pub(crate) fn new(core: Arc<StoreCore>, ledger: Arc<LedgerWriter>) -> Self {
        let (flushed_windows, duplicate_samples, wal_kept_bytes) = Default::default();
        Self { core, ledger, flushed_windows, duplicate_samples, wal_kept_bytes }
    }

    /// Adds the flush counters to `stats`.
    pub(crate) fn add_stats(&self, stats: &mut StoreStats) {
        stats.flushed_windows += self.flushed_windows.load(Ordering::Relaxed);
        stats.duplicate_samples += self.duplicate_samples.load(Ordering::Relaxed);
        stats.log_kept_bytes += self.wal_kept_bytes.load(Ordering::Relaxed);
    }

    /// Flushes the windows that [`policy`] chooses.
    pub(crate) fn flush_due(&self, now_ms: i64) -> Result<FlushReport, Error> {
        let chosen = policy::windows_to_seal(&self.core, now_ms);
        self.write_out(&|shard, window_ms| chosen.contains(&(shard.id, window_ms)))
    }

    /// Seals the selected windows, and flushes every sealed memtable that is committed.
    pub(crate) fn write_out(&self, choose: &dyn Fn(&Shard, i64) -> bool) -> Result<FlushReport, Error> {
        self.write_out_while(choose, &|| true)
    }

    /// Like [`Flusher::flush`], but stops when `should_continue` returns `false`. The rest stays in memory
    /// and in the WAL.
    pub(crate) fn write_out_while(
        &self,
        choose: &dyn Fn(&Shard, i64) -> bool,
        may_go_on: &dyn Fn() -> bool,
    ) -> Result<FlushReport, Error> {
        let _one_at_a_time = self.core.locks.flush();
        let mut windows: BTreeMap<i64, u64> = BTreeMap::new();
        let handles = self.core.handles();
        for handle in &handles {
            let mut shard = handle.state.write();
            if shard.damage.is_some() {
                continue;
            }
            shard.seal(choose);
            for (window_ms, window) in &shard.windows {
                if !window.sealed.is_empty() {
                    let waiting =
                        window.sealed.iter().filter(|memtable| memtable.changed() > shard.committed).count();
                    *windows.entry(*window_ms).or_default() += waiting as u64;
                }
            }
        }
        let mut report = FlushReport::default();
        for (window_ms, uncommitted) in windows {
            if !may_go_on() {
                break;
            }
            report.uncommitted += uncommitted;
            while self.write_window(window_ms, &mut report)? {}
        }
        // The ledger must list the new generations before the shards' bases advance past their WAL entries.
        self.ledger.write_if_stale()?;
        self.core.rows.write_rows(self.core.log()?, &handles)?;
        Ok(report)
    }

    /// Writes one generation of a window. Returns whether the window has more to flush.
    fn write_window(&self, window_ms: i64, report: &mut FlushReport) -> Result<bool, Error> {
        let handles = self.core.handles();
        let mut jobs: Vec<Job> =
            handles.iter().filter_map(|handle| handle.state.read().job(window_ms)).collect();
        if jobs.is_empty() {
            return Ok(false);
        }
        jobs.iter_mut().try_for_each(|job| self.choose_classes(job))?;
        jobs.iter_mut().for_each(|job| job.known_spans = Known::of_job(&self.core, job));
        // After a power loss, the SST files must not contain entries that the WAL has lost.
        self.core.sync_log()?;
        let number = self.core.next_generation(window_ms);
        let (mut files, mut manifest) = (Vec::new(), Vec::with_capacity(jobs.len()));
        for class in self.core.classes.numbers() {
            let of_class: Vec<&Job> = jobs.iter().filter(|job| job.is_for(class)).collect();
            if of_class.is_empty() {
                continue;
            }
            let of = Generation { class, window_ms, number };
            let mut writer = Writer::begin(&self.core.rocks, &self.core.staging(), of)?;
            for job in of_class {
                manifest.push((job.shard, writer.write(job)?));
            }
            files.push(writer.close()?);
        }
        self.ledger.mark_stale();
        // Ingest all classes atomically, because a manifest entry asserts that its window is flushed up to a
        // WAL entry in every class.
        report.bytes += writer::ingest(&self.core.rocks, files)?;
        let held: u64 =
            jobs.iter().flat_map(|job| &job.memtables).map(|memtable| memtable.tables.metrics.samples).sum();
        let written: u64 = manifest.iter().map(|(_, listed)| listed.records[Signal::Metrics]).sum();
        for (shard, listed) in manifest {
            report.add(listed.records);
            if let Some(handle) = self.core.find(shard) {
                handle.state.write().written(window_ms, listed);
                handle.measure();
            }
        }
        // Mark it again, because the ledger may have been written in the meantime without the new entries.
        self.ledger.mark_stale();
        report.windows += 1;
        self.duplicate_samples.fetch_add(held - written, Ordering::Relaxed);
        self.flushed_windows.fetch_add(1, Ordering::Relaxed);
        Ok(jobs.iter().any(|job| job.has_more))
    }

    /// Chooses the retention class for each tenant's data, which is normally the tenant's own class. If the
    /// tenant has changed class, late data goes to the class that holds the rest of the window, unless that
    /// class expires sooner.
    fn choose_classes(&self, job: &mut Job) -> Result<(), Error> {
        for tenant in job.names.tenants.values() {
            let own = self.core.classes.of(tenant);
            let mut class = own;
            if job.before.iter().any(|(_, listed)| listed.class != class) {
                let mut nearest = self.nearest(job, tenant, class)?;
                for other in
                    self.core.classes.numbers().filter(|other| self.core.classes.keeps_as_long(*other, own))
                {
                    let span = self.nearest(job, tenant, other)?;
                    if span < nearest {
                        (class, nearest) = (other, span);
                    }
                }
            }
            job.classes.insert(tenant.clone(), class);
        }
        Ok(())
    }

    /// Returns the window count of the shortest generation in a class that covers the job's window and has
    /// series of the tenant, or `u16::MAX` if there is none. In a longer generation, the series may belong to
    /// other windows.
    fn nearest(&self, job: &Job, tenant: &Tenant, class: u8) -> Result<u16, Error> {
        let mut nearest = u16::MAX;
        for (start_ms, listed) in job.before.iter().filter(|(_, listed)| listed.class == class) {
            let prefix = keys::tenant(listed.generation(*start_ms), job.shard, tenant);
            let header = keys::section(&prefix, Section::Header);
            if listed.windows < nearest && self.core.source().get(keys::INDEX, &header)?.is_some() {
                nearest = listed.windows;
            }
        }
        Ok(nearest)
    }

    /// Removes the WAL segments that neither this node nor a lagging replica needs.
    pub(crate) fn trim_wal(&self) -> Result<(), Error> {
        if self.core.locks.is_pinned() {
            return Ok(());
        }
        let (log, keep) = (self.core.log()?, self.core.config.keep_segments);
        let wanted = |shard| self.core.find(shard).and_then(|handle| handle.held());
        let mut trimmed = log.would_trim(keep, &|shard| self.core.base_seq(shard), &wanted);
        if trimmed.removed > 0 {
            // The ledger must record the bases before the WAL loses the entries.
            self.ledger.write()?;
            trimmed = log.trim(keep, &|shard| self.ledger.copied_base(shard), &wanted)?;
        }
        self.wal_kept_bytes.store(trimmed.kept_bytes, Ordering::Relaxed);
        if trimmed.removed > 0 {
            tracing::debug!(removed = trimmed.removed, "log segments are written out and removed");
        }
        Ok(())
    }
}

/// Manifest entry version for flushed generations.
const WRITTEN_OUT: u8 = 1;
/// Manifest entry version for compacted generations.
const MERGED: u8 = 2;
/// Manifest entry version that also records up to which WAL entry deletes have been applied.
const CLEANED: u8 = 3;
/// Added to the version if the generation has log records. Their count then follows the sample and span
/// counts.
const WITH_LOGS: u8 = 3;
/// Maximum number of windows that one generation covers.
pub(crate) const MAX_WINDOWS: u64 = 64;

/// Encodes a manifest entry. For each window of a compacted generation, `replaced` has the highest generation
/// number that it replaces, or 0.
pub(crate) fn encode_manifest_entry(listed: &ManifestEntry, replaced: &[u32]) -> Vec<u8> {
    let version = match (listed.deleted > listed.through, replaced.len()) {
        (false, 0) => WRITTEN_OUT,
        (false, 2..) => MERGED,
        _ => CLEANED,
    };
    let (with_logs, signals) = if listed.records[Signal::Logs] > 0 { (WITH_LOGS, 3) } else { (0, 2) };
    let mut bytes = vec![version + with_logs];
    let out = &mut tricord_model::codec::Writer::new(&mut bytes);
    out.u64(listed.through.0);
    listed.records.iter().take(signals).for_each(|count| out.u64(count));
    if version == CLEANED {
        out.u64(listed.deleted.0);
    }
    if version != WRITTEN_OUT {
        out.u64(replaced.len() as u64);
        replaced.iter().for_each(|number| out.u64(u64::from(*number)));
    }
    bytes
}

/// Decodes the output of [`encode_manifest_entry`].
pub(crate) fn decode_manifest_entry(
    of: Generation,
    bytes: &[u8],
) -> Result<(ManifestEntry, Vec<u32>), Error> {
    let input = &mut tricord_model::codec::Reader::new(bytes);
    let (version, signals) = match input.u8()? {
        version @ WRITTEN_OUT..=CLEANED => (version, 2),
        version if (WRITTEN_OUT..=CLEANED).contains(&version.wrapping_sub(WITH_LOGS)) => {
            (version - WITH_LOGS, 3)
        }
        _ => {
            return Err(Error::corrupt(
                "a manifest entry has an unknown version: it may be of a newer build",
            ));
        }
    };
    let through = Seq(input.u64()?);
    let records = Records::read(input, signals)?;
    let deleted = if version == CLEANED { Seq(input.u64()?) } else { through };
    let mut replaced = Vec::new();
    if version != WRITTEN_OUT {
        let windows = input.u64()?;
        let least = if version == MERGED { 2 } else { 0 };
        if !(least..=MAX_WINDOWS).contains(&windows) {
            return Err(Error::corrupt("a manifest entry goes over an impossible number of windows"));
        }
        for _ in 0..windows {
            replaced.push(input.u32()?);
        }
    }
    let (windows, is_merged) = (replaced.len().max(1) as u16, !replaced.is_empty());
    let Generation { class, number, .. } = of;
    Ok((ManifestEntry { class, number, through, deleted, records, windows, is_merged }, replaced))
}

/// Returns the key and value of a manifest entry that replaces no generations.
pub(crate) fn manifest_entry_pair(
    of: Generation,
    shard: ShardId,
    listed: &ManifestEntry,
) -> (Vec<u8>, Vec<u8>) {
    (keys::manifest_entry(of, shard), encode_manifest_entry(listed, &[]))
}
