//! The in-memory state of a shard (its head): the active series and the unflushed data.
//!
//! The state is a pure function of the applied WAL entries, so every replica has the same head. The primary
//! validates each batch against this state and encodes the accepted data as an entry payload (`validate`,
//! `payload`). Every replica then applies the entry to its memtables (`apply`, `delete`). State that belongs
//! to no window, such as series labels and tombstones, is persisted in RocksDB as *state rows* (`pending`,
//! `state`).

mod apply;
mod changes;
pub(crate) mod checkpoint;
mod commit_position;
mod delete;
pub(crate) mod flushed_tenants;
pub(crate) mod handle;
mod idempotent_batches;
pub(crate) mod memtable;
pub(crate) mod payload;
mod pending;
mod sampling;
mod scan_throttle;
mod sealing;
mod spill;
pub(crate) mod state;
mod tiering;
mod validate;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tricord_model::{Epoch, MetricMetadata, Sample, Seq, ShardId, Tenant};
use tricord_replication::TieringLog;

use crate::cold::entry::RecordedObject;
use crate::expiry::ExpiryEntry;
use crate::ingest::DedupWindow;
use crate::manifest::{ManifestEntry, WINDOWS_PER_DAY, day_start, month_start};
use crate::metrics::delta::DeltaState;
use crate::metrics::idle::IdleThresholds;
use crate::metrics::registry::SeriesRegistry;
use crate::signal::RecordCounts;
use crate::tombstone::TombstoneSet;
use crate::traces::SpanMetricsBacklog;
use crate::{Error, WalPosition};
use changes::ChangeTracker;
use checkpoint::CheckpointTracker;
use commit_position::CommitPosition;
use memtable::HeadWindow;
pub(crate) use pending::PendingRow;
use pending::PendingRows;
pub(crate) use spill::head_directory;
pub(crate) use state::put_tombstone;

/// The in-memory state of one shard.
#[derive(Default)]
pub(crate) struct Shard {
    pub(crate) id: ShardId,
    pub(crate) registry: SeriesRegistry,
    /// Windows with unflushed data, by start time.
    pub(crate) windows: BTreeMap<i64, HeadWindow>,
    /// Metric metadata by tenant and metric family.
    pub(crate) metadata: BTreeMap<(Tenant, String), MetricMetadata>,
    /// The number of each tenant's entries in `metadata`.
    pub(crate) family_counts: BTreeMap<Tenant, usize>,
    /// On-disk generations by window start time, in write order within each window.
    pub(crate) manifest: BTreeMap<i64, Vec<ManifestEntry>>,
    /// Deletes that may still hide data on disk.
    pub(crate) tombstones: TombstoneSet,
    /// The freezes and records of the days that are moving to cold storage.
    pub(crate) tiering: TieringLog<RecordedObject>,
    /// The last applied expiry entry.
    pub(crate) expiry: Option<ExpiryEntry>,
    /// The entry before `expiry`, which is in effect until `expiry` is committed.
    pub(crate) previous_expiry: Option<ExpiryEntry>,
    /// Whether the shard was created empty after the store was opened.
    pub(crate) is_new: bool,
    /// The position of the last applied entry.
    pub(crate) applied: WalPosition,
    /// The last entry known to be committed. The shard's handle shares it.
    pub(crate) committed: CommitPosition,
    /// The highest epoch seen.
    pub(crate) epoch: Epoch,
    /// The last WAL entry that is no longer needed to rebuild this shard. Replay starts after it.
    pub(crate) base: WalPosition,
    /// Changes to the state rows that are not yet on disk.
    pub(crate) pending_rows: PendingRows,
    /// IDs of the series that the last idle scan found. The primary may evict them if they are still idle
    /// according to `idle_thresholds`.
    pub(crate) evictable: Vec<u32>,
    pub(crate) idle_thresholds: IdleThresholds,
    /// Hashes of recently accepted request parts, for detecting retries.
    pub(crate) dedup: DedupWindow,
    /// Entries whose spans have not yet been counted for span metrics.
    pub(crate) span_metrics_backlog: SpanMetricsBacklog,
    /// Whether any entry came from a client or a backup. Self-monitoring data and rule results do not count,
    /// so that a backup can be restored into a cluster that is running but has received no writes.
    pub(crate) has_client_data: bool,
    /// The error that fenced the shard, such as an entry that could not be applied. A fenced shard rejects
    /// reads and writes.
    pub(crate) corruption: Option<Error>,
    /// Whether `corruption` has ever been set. The shard's handle shares it.
    pub(crate) was_fenced: Arc<AtomicBool>,
    /// The time of the last scan for idle series.
    pub(crate) last_idle_scan_ms: Option<i64>,
    /// The changes that the next checkpoint must cover.
    pub(crate) checkpoint: CheckpointTracker,
    /// The recent changes, for the result cache. Probes update the tracker under the shard's read lock.
    pub(crate) changes: Mutex<ChangeTracker>,
    /// The total size of all memtables.
    pub(crate) memtable_bytes: usize,
    /// The number of times that a flush or a delete has removed data from memtables. A scan compares it after it has
    /// released the lock.
    pub(crate) removals: u64,
    window_len_ms: i64,
    /// A reusable buffer for the samples of the series that is being applied.
    scratch: Vec<Sample>,
}

/// The numbers of records that applying an entry added and deleted.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ApplyStats {
    pub(crate) records: RecordCounts,
    /// Samples removed from memory.
    pub(crate) deleted_samples: u64,
}

impl Shard {
    /// Creates an empty shard whose WAL entries start after `base`.
    pub(crate) fn new(id: ShardId, base: WalPosition, epoch: Epoch, window_len_ms: i64) -> Self {
        let committed = CommitPosition::new(base.seq);
        Self { id, base, applied: base, committed, epoch, window_len_ms, ..Self::default() }
    }

    /// Makes the shard reject reads and writes with `error`.
    pub(crate) fn fence(&mut self, error: Error) {
        self.corruption = Some(error);
        self.was_fenced.store(true, Ordering::Release);
    }

    /// Returns the error that fenced the shard, if it is fenced.
    #[inline]
    pub(crate) fn check_not_fenced(&self) -> Result<(), Error> {
        self.corruption.as_ref().map_or(Ok(()), |error| Err(error.clone()))
    }

    /// Returns the estimated memory usage in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.memtable_bytes + self.registry.bytes() + self.pending_rows.bytes()
    }

    /// Returns the start of the newest window with data, in memory or on disk.
    pub(crate) fn newest_window(&self) -> Option<i64> {
        let in_memory = self.windows.last_key_value().map(|(window_ms, _)| *window_ms);
        let on_disk = self.manifest.last_key_value().map(|(window_ms, _)| *window_ms);
        in_memory.max(on_disk)
    }

    /// Returns the start of the oldest window with data, in memory or on disk.
    pub(crate) fn oldest_window(&self) -> Option<i64> {
        let in_memory = self.windows.keys().next();
        in_memory.into_iter().chain(self.manifest.keys().next()).min().copied()
    }

    pub(crate) fn window_len_ms(&self) -> i64 {
        self.window_len_ms
    }

    /// Returns the start of the window that contains `time_ms`.
    pub(crate) fn window_start(&self, time_ms: i64) -> i64 {
        time_ms.div_euclid(self.window_len_ms) * self.window_len_ms
    }

    /// Returns the time range of `windows` consecutive windows.
    pub(crate) fn window_range(&self, start_ms: i64, windows: u16) -> Range<i64> {
        start_ms..start_ms.saturating_add(self.window_len_ms.saturating_mul(i64::from(windows)))
    }

    /// Returns the generations that cover the entire month of `time_ms`.
    pub(crate) fn month_generations(&self, time_ms: i64) -> impl Iterator<Item = &ManifestEntry> {
        let entries = self.manifest.get(&month_start(time_ms, self.window_len_ms));
        entries.into_iter().flatten().filter(|entry| entry.is_month())
    }

    /// Returns the last entry up to which a window's data is on disk or in cold storage. Only generations
    /// that cover one window, a day or a month can have entries after the shard's base.
    pub(crate) fn flushed_through(&self, window_ms: i64) -> Seq {
        let day_entries = self.manifest.get(&day_start(window_ms, self.window_len_ms));
        let days = day_entries.into_iter().flatten().filter(|entry| entry.window_count == WINDOWS_PER_DAY);

        let windows = self.manifest.get(&window_ms).into_iter().flatten();
        let covering = windows.chain(days).chain(self.month_generations(window_ms));
        covering.map(|entry| entry.through).max().unwrap_or_default()
    }

    /// Adds a flushed generation to the manifest and drops the sealed memtables that it contains.
    pub(crate) fn mark_flushed(&mut self, start_ms: i64, entry: ManifestEntry) {
        self.manifest.entry(start_ms).or_default().push(entry);

        let covered = self.windows.range(self.window_range(start_ms, entry.window_count));
        let covered: Vec<i64> = covered.map(|(window_ms, _)| *window_ms).collect();
        for window_ms in covered {
            self.drop_sealed(window_ms, entry.through);
        }
    }

    /// Drops the memtables of a window that were sealed up to entry `through`.
    fn drop_sealed(&mut self, window_ms: i64, through: Seq) {
        let Some(window) = self.windows.get_mut(&window_ms) else { return };
        let (flushed, unflushed): (Vec<_>, Vec<_>) =
            window.sealed.drain(..).partition(|memtable| memtable.through <= through);
        window.sealed = unflushed;
        if window.is_empty() {
            self.windows.remove(&window_ms);
        }
        for memtable in flushed {
            self.removals += 1;
            self.memtable_bytes = self.memtable_bytes.saturating_sub(memtable.tables.bytes());
            memtable.tables.metrics.columns.keys().for_each(|id| self.registry.release(*id, window_ms));
        }
    }

    /// Restores the running total of a delta series from its state row.
    pub(crate) fn restore_delta(&mut self, id: u32, state: DeltaState) {
        if let Some(slot) = self.registry.slot_of(id, u32::MAX) {
            self.registry.totals.insert(slot, id, Seq(0), state);
        }
    }

    /// Marks the entries up to `seq` as committed.
    pub(crate) fn commit(&mut self, seq: Seq) {
        self.committed.advance(seq);
        self.registry.totals.discard_replaced(self.committed.get());
    }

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
}
