//! Selects a shard's memtables for a flush, and passes their tables to the signals.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::RwLockReadGuard;
use roaring::RoaringBitmap;
use tricord_model::{Seq, Tenant};

use crate::error::Error;
use crate::generation::{DiskReadContext, FlushJob, FlushWriter, catalog};
use crate::manifest::{MAX_GENERATION_WINDOWS, ManifestEntry, manifest_entry_pair};
use crate::metrics::label_sets::LabelSnapshot;
use crate::shard::Shard;
use crate::shard::handle::{MAX_COST_PER_LOCK, ShardHandle};
use crate::shard::memtable::{MemTable, SignalTables};
use crate::signal::RecordCounts;
use crate::traces::rollup::ExistingSpans;
use crate::{logs, metrics, profiles, traces};

/// The input of a flush from one shard for one generation.
pub(super) struct ShardFlush {
    pub(super) job: FlushJob,
    /// Each memtable with the start of its window. The memtables of a window are in WAL order.
    memtables: Vec<(i64, Arc<MemTable>)>,
    /// The last WAL entry that `memtables` cover.
    through: Seq,
    /// Whether the shard has more committed memtables for the window, which need a separate generation.
    pub(super) has_more: bool,
    /// The series IDs and labels of each tenant.
    series: BTreeMap<u32, LabelSnapshot>,
    /// The spans of the job's traces that earlier generations already store. No span roll-up is written for a
    /// tenant that is missing from this map.
    existing_spans: BTreeMap<Tenant, ExistingSpans>,
}

impl ShardFlush {
    /// Returns the flush that `select` chooses, with its tenants and the labels of its series. The caller holds the
    /// flush lock.
    pub(super) fn prepare(handle: &ShardHandle, select: impl Fn(&Shard) -> Option<Self>) -> Option<Self> {
        let version = |shard: &Shard| (shard.removals, shard.registry.version());
        let mut shard = handle.state.read();
        let version_before = version(&shard);
        let mut flush = select(&shard)?;
        flush.copy_labels(&mut shard, MAX_COST_PER_LOCK);

        // A delete may have removed series, or a compaction of the registry may have renumbered their labels. Both
        // are rare, so the second attempt keeps the lock.
        if version(&shard) != version_before {
            flush = select(&shard)?;
            flush.copy_labels(&mut shard, usize::MAX);
        }

        let event_tenant_ids =
            flush.memtables.iter().flat_map(|(_, memtable)| memtable.tables.event_tenant_ids());
        let tenant_ids: BTreeSet<u32> = event_tenant_ids.chain(flush.series.keys().copied()).collect();
        let with_name = |id| Some((id, shard.registry.tenant_name(id)?.clone()));
        flush.job.tenants = tenant_ids.into_iter().filter_map(with_name).collect();
        Some(flush)
    }

    /// Copies the labels of the memtables' series, and lets waiting writers in after every `series_per_lock`.
    fn copy_labels(&mut self, shard: &mut RwLockReadGuard<'_, Shard>, series_per_lock: usize) {
        let mut seen = RoaringBitmap::new();
        let ids = self.memtables.iter().flat_map(|(_, memtable)| memtable.tables.metrics.columns.keys());

        for (count, id) in (1_usize..).zip(ids) {
            if count.is_multiple_of(series_per_lock) {
                RwLockReadGuard::bump(shard);
            }
            if seen.insert(*id)
                && let Some(series) = shard.registry.get(*id)
            {
                let snapshot = self.series.entry(series.tenant).or_default();
                snapshot.add(*id, shard.registry.label_sets(series.tenant), series.labels);
            }
        }
    }

    /// Creates the flush of `memtables` to a generation that starts at `window_ms`, for [`ShardFlush::prepare`].
    pub(super) fn new(
        shard: &Shard,
        window_ms: i64,
        memtables: Vec<(i64, Arc<MemTable>)>,
        through: Seq,
    ) -> Self {
        let longest_ms = shard.window_len_ms().saturating_mul(MAX_GENERATION_WINDOWS as i64);
        let covers = |start_ms: i64, entry: &ManifestEntry| {
            start_ms.saturating_add(shard.window_len_ms().saturating_mul(i64::from(entry.window_count)))
                > window_ms
        };
        let manifest = shard.manifest.range(window_ms.saturating_sub(longest_ms)..=window_ms);
        let existing_generations =
            manifest.flat_map(|(start_ms, manifest)| manifest.iter().map(|entry| (*start_ms, *entry)));
        let existing_generations =
            existing_generations.filter(|(start_ms, entry)| covers(*start_ms, entry)).collect();

        let job = FlushJob {
            shard: shard.id,
            window_ms,
            tenants: BTreeMap::new(),
            existing_generations,
            window_len_ms: shard.window_len_ms(),
            classes: BTreeMap::new(),
            tombstones: shard.tombstones.up_to(through),
        };
        Self {
            job,
            memtables,
            through,
            has_more: false,
            series: BTreeMap::new(),
            existing_spans: BTreeMap::new(),
        }
    }

    /// Returns the number of samples in the memtables, including duplicates.
    pub(super) fn samples(&self) -> u64 {
        self.memtables.iter().map(|(_, memtable)| memtable.tables.metrics.samples).sum()
    }

    /// Returns the estimated memory usage of the log records, which are compressed.
    pub(super) fn log_bytes(&self) -> u64 {
        self.memtables.iter().map(|(_, memtable)| memtable.tables.logs.bytes as u64).sum()
    }

    /// Returns the estimated memory usage of the memtables.
    pub(super) fn bytes(&self) -> usize {
        self.memtables.iter().map(|(_, memtable)| memtable.tables.bytes()).sum()
    }

    fn tables<T>(&self, select: impl Fn(&SignalTables) -> &T) -> Vec<&T> {
        self.memtables.iter().map(|(_, memtable)| select(&memtable.tables)).collect()
    }

    /// Reads the spans that roll-ups must not count again. Call this after the job's classes are chosen.
    pub(super) fn read_existing_spans(&mut self, context: DiskReadContext<'_>) {
        let tables = self.tables(|tables| &tables.traces);
        self.existing_spans = ExistingSpans::for_flush(context, &self.job, &tables);
    }

    /// Writes the shard's data for the writer's retention class, and returns its manifest entry.
    pub(super) fn write(&self, writer: &mut FlushWriter<'_>) -> Result<ManifestEntry, Error> {
        let Self { job, series, existing_spans, .. } = self;
        let mut entry = ManifestEntry::from_flush(writer.generation, self.through);
        entry.window_count = writer.windows;
        entry.is_compacted = writer.is_compacted();

        let metrics_tables: Vec<_> = self
            .memtables
            .iter()
            .map(|(window_ms, memtable)| (*window_ms, &memtable.tables.metrics))
            .collect();
        entry.records = RecordCounts::new([
            metrics::flush::flush(job, &metrics_tables, series, writer)?,
            traces::flush::flush(job, &self.tables(|tables| &tables.traces), existing_spans, writer)?,
            logs::flush::flush(job, &self.tables(|tables| &tables.logs), writer)?,
            profiles::flush::flush(job, &self.tables(|tables| &tables.profiles), writer)?,
        ]);

        let catalogs: Vec<_> =
            self.memtables.iter().flat_map(|(_, memtable)| memtable.tables.catalogs()).collect();
        catalog::flush(job, &catalogs, writer);

        let (key, value) = manifest_entry_pair(writer.generation, job.shard, &entry);
        writer.put_data(key, value);
        writer.finish_shard()?;
        Ok(entry)
    }
}

impl Shard {
    /// Returns the flush of the window's sealed and committed memtables, or `None` if there are none.
    pub(super) fn prepare_flush(&self, window_ms: i64) -> Option<ShardFlush> {
        let window = self.windows.get(&window_ms).filter(|_| self.corruption.is_none())?;
        let committed = self.committed.get();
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

        let memtables = memtables.into_iter().map(|memtable| (window_ms, memtable)).collect();
        Some(ShardFlush { has_more, ..ShardFlush::new(self, window_ms, memtables, through) })
    }
}
