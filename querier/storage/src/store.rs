//! The public API of a data node's store. [`Store`] owns the shared core and the components that work on it.

mod ballast;
mod cache_warmup;
pub(crate) mod checksum;
mod epochs;
mod expiry;
mod maintain;
pub(crate) mod memory;
mod open;
mod primary;
pub(crate) mod reshard;
mod sampling;
pub(crate) mod scrub;
pub(crate) mod snapshot;
mod span_metrics;
mod tenant_scan;
pub(crate) mod tiering;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tricord_model::{Epoch, Seq, ShardId, Tenant};
use tricord_rocks::RocksDb;

use crate::compactor::Compactor;
use crate::config::{ClassStats, FlushReport, StoreStats, WalEntry, WalPosition};
use crate::error::Error;
use crate::flusher::Flusher;
use crate::keys;
use crate::ledger::LedgerWriter;
use crate::manifest::ARCHIVE_CLASS;
use crate::reader::StoreReader;
use crate::recovery::Recovery;
use crate::shard::Shard;
use crate::shard::handle::ShardHandle;
use crate::signal::Signal;
use crate::store_core::replay::{ensure_replayed, rebuild};
use crate::store_core::{StoreCore, checkpoint};
use crate::wal::{AppendCallback, RecordKind};

/// The storage engine of one data node.
pub struct Store {
    pub(crate) core: Arc<StoreCore>,
    pub(crate) ledger: Arc<LedgerWriter>,
    pub(crate) flusher: Flusher,
    pub(crate) compactor: Compactor,
    pub(crate) recovery: Recovery,
    scrub: scrub::ScrubState,
    epochs: epochs::EpochQueue,
    /// The version in the `FORMAT` file. The lock serializes the writes of that file.
    format: Mutex<u32>,
}

impl Store {
    pub(crate) fn new(core: Arc<StoreCore>, format: u32) -> Self {
        let ledger = Arc::new(LedgerWriter::new(Arc::clone(&core)));
        Self {
            epochs: epochs::EpochQueue::default(),
            flusher: Flusher::new(Arc::clone(&core), Arc::clone(&ledger)),
            compactor: Compactor::new(Arc::clone(&core), Arc::clone(&ledger)),
            recovery: Recovery::new(Arc::clone(&core), Arc::clone(&ledger)),
            scrub: scrub::ScrubState::default(),
            format: Mutex::new(format),
            core,
            ledger,
        }
    }

    /// Returns the underlying RocksDB database, for inspecting its files.
    #[must_use]
    pub fn database(&self) -> &RocksDb {
        &self.core.rocks
    }

    /// Sets whether compactions apply the downsampling rules. They do not after [`Store::open`], because only the
    /// caller knows whether a restore is running, which may not have written all samples of an interval yet.
    pub fn set_downsampling_enabled(&self, is_enabled: bool) {
        self.core.is_downsampling_enabled.store(is_enabled, Ordering::Relaxed);
    }

    /// Sets the time that flushes use until the next [`Store::maintain`]. It determines the past days and months that
    /// they write as one generation, so call this after [`Store::attach_cold_storage`], which rules out months.
    pub fn set_flush_clock(&self, now_ms: i64) {
        self.flusher.set_clock(now_ms);
    }

    /// Returns the shards that have local state, in ascending order.
    #[must_use]
    pub fn shards(&self) -> Vec<ShardId> {
        self.core.shards.ids()
    }

    /// Creates an empty shard unless it exists.
    ///
    /// # Errors
    /// [`Error`] if the disk fails.
    pub fn create_shard(&self, shard: ShardId) -> Result<(), Error> {
        if self.core.shards.find(shard).is_some() {
            return Ok(());
        }

        if self.core.state_rows.has_rows(shard)? {
            // The shard's removal was interrupted, or a snapshot is being installed.
            let _flush_guard = self.core.locks.flush();
            if self.core.find(shard).is_some() {
                return Ok(());
            }
            self.recovery.remove_shard(shard)?;
        }

        checkpoint::remove(&self.core, shard)?;
        self.core.wal()?.write_control(RecordKind::Reset, shard, WalPosition::default())?;
        let handle =
            ShardHandle::new(Shard::new(shard, WalPosition::default(), Epoch(0), self.core.config.window_ms));
        handle.state.write().is_new = true;
        self.core.state_rows.write_meta([&*handle])?;
        self.core.shards.insert_if_absent(handle);
        self.ledger.mark_stale();
        Ok(())
    }

    /// Removes a shard and all its data, if it exists.
    ///
    /// # Errors
    /// [`Error`] if the disk fails. The shard may already be invisible; call this again to finish the
    /// removal.
    pub fn drop_shard(&self, shard: ShardId) -> Result<(), Error> {
        let _flush_guard = self.core.locks.flush();
        if self.core.find(shard).is_none() && !self.core.state_rows.has_rows(shard)? {
            return Ok(());
        }
        self.recovery.remove_shard(shard)
    }

    /// Returns the position of the last durable entry.
    #[must_use]
    pub fn position(&self, shard: ShardId) -> WalPosition {
        self.core.wal.get().map(|wal| wal.position(shard)).unwrap_or_default()
    }

    /// Returns the last entry that is known to be committed. Never waits for the shard's lock.
    #[must_use]
    pub fn committed(&self, shard: ShardId) -> Seq {
        self.core.shards.find(shard).map_or(Seq(0), |handle| handle.committed.get())
    }

    /// Returns the highest epoch seen.
    #[must_use]
    pub fn stored_epoch(&self, shard: ShardId) -> Epoch {
        self.core.shards.find(shard).map_or(Epoch(0), |handle| handle.state.read().epoch)
    }

    /// Appends entries of any shards to the WAL without blocking. The receiver resolves when they are durable
    /// and applied. The entries of each shard must be consecutive.
    #[must_use]
    pub fn append(&self, entries: Vec<WalEntry>) -> oneshot::Receiver<Result<(), Error>> {
        match self.core.wal() {
            Ok(wal) => wal.append(entries),
            Err(error) => {
                let (done, receiver) = oneshot::channel();
                let _ = done.send(Err(error));
                receiver
            }
        }
    }

    /// Like [`Store::append`], but the write may be deferred until the next [`Store::wake_wal`], so that the
    /// parts of a request share one fsync. `done` runs on a WAL thread and must not wait for the WAL.
    pub fn append_deferred(&self, entries: Vec<WalEntry>, done: AppendCallback) {
        match self.core.wal() {
            Ok(wal) => wal.append_deferred(entries, done),
            Err(error) => done(Err(error)),
        }
    }

    /// Starts writing the deferred appends.
    pub fn wake_wal(&self) {
        if let Ok(wal) = self.core.wal() {
            wal.wake();
        }
    }

    /// Marks the entries up to `seq` as committed, which allows flushing them. Never waits for the shard's lock.
    pub fn commit(&self, shard: ShardId, seq: Seq) {
        let Some(handle) = self.core.shards.find(shard) else { return };
        handle.committed.advance(seq);

        // Free the running totals that these entries replaced. If the shard is busy, its next entry frees them.
        if let Some(mut state) = handle.state.try_write() {
            state.commit(seq);
        }
    }

    /// Returns the entries after `after` in order, up to about `max_bytes` but at least one if any exists.
    /// Returns `None` if some have been trimmed, in which case the replica needs a snapshot.
    ///
    /// # Errors
    /// [`Error`] if the WAL is corrupt or the disk fails.
    pub fn entries(
        &self,
        shard: ShardId,
        after: Seq,
        max_bytes: usize,
    ) -> Result<Option<Vec<WalEntry>>, Error> {
        self.core.wal()?.entries(shard, after, max_bytes)
    }

    /// Returns the epoch of an entry that is in the WAL or is the last trimmed entry.
    #[must_use]
    pub fn epoch_at(&self, shard: ShardId, seq: Seq) -> Option<Epoch> {
        self.core.wal_epoch_at(shard, seq)
    }

    /// Durably truncates a shard's entries after `after` and rebuilds its head from the rest.
    ///
    /// # Errors
    /// [`Error::Invalid`] if committed entries would be removed; [`Error`] if the disk fails.
    pub fn truncate(&self, shard: ShardId, after: Seq) -> Result<(), Error> {
        let _flush_guard = self.core.locks.flush();
        let handle = self.core.handle(shard)?;
        let committed = handle.committed.get();
        let epoch = handle.state.read().epoch;
        if after < committed {
            return Err(Error::Invalid(format!(
                "cannot truncate committed entry {committed} of shard {shard}"
            )));
        }
        if self.position(shard).seq <= after {
            return Ok(());
        }
        let wal = self.core.wal()?;
        wal.write_control(RecordKind::Truncate, shard, WalPosition { seq: after, epoch })?;
        rebuild(&self.core, &handle)
    }

    /// Flushes all committed data and trims the WAL.
    ///
    /// # Errors
    /// [`Error`] if the disk is full or fails. No data is lost, and a later flush retries.
    pub fn flush(&self) -> Result<FlushReport, Error> {
        self.flush_within(Duration::MAX)
    }

    /// Like [`Store::flush`], but stops after about `timeout`. The rest stays in the WAL and is replayed at
    /// the next start.
    ///
    /// # Errors
    /// Same as [`Store::flush`].
    pub fn flush_within(&self, timeout: Duration) -> Result<FlushReport, Error> {
        let started = Instant::now();
        let report = self.flusher.flush_while(&|_, _| true, &|| started.elapsed() < timeout)?;
        self.core.wal()?.roll()?;
        self.flusher.trim_wal()?;
        checkpoint::remove_expired(&self.core)?;
        Ok(report)
    }

    /// Retains a shard's WAL entries after `after`, so that a lagging replica can catch up without a
    /// snapshot. `None` releases them.
    pub fn retain_wal(&self, shard: ShardId, after: Option<Seq>) {
        if let Some(handle) = self.core.shards.find(shard) {
            handle.set_retain_wal_after(after);
        }
    }

    /// Returns the estimated memory usage in bytes: the shards' in-memory state and the entries queued for
    /// the WAL.
    #[must_use]
    pub fn memory(&self) -> u64 {
        self.core.memory()
    }

    /// Returns the number of series that a shard has in memory.
    #[must_use]
    pub fn series_count(&self, shard: ShardId) -> u64 {
        self.core.shards.find(shard).map_or(0, |handle| handle.state.read().registry.len() as u64)
    }

    /// Adds the active series count of each tenant with data in a shard to `totals`. A tenant may have no series.
    pub fn add_series_by_tenant(&self, shard: ShardId, totals: &mut foldhash::HashMap<Tenant, u64>) {
        let Some(handle) = self.core.shards.find(shard) else { return };
        let mut add = |tenant: &Tenant, series: u64| match totals.get_mut(tenant) {
            Some(sum) => *sum += series,
            None => drop(totals.insert(tenant.clone(), series)),
        };
        handle.flushed_tenants.lock().names().for_each(|tenant| add(tenant, 0));

        let state = handle.state.read();
        state.registry.series_by_tenant().for_each(|(tenant, series)| add(tenant, series));

        let memtables = state.windows.values().flat_map(|window| window.memtables());
        let mut event_tenant_ids =
            Vec::from_iter(memtables.flat_map(|memtable| memtable.tables.event_tenant_ids()));
        event_tenant_ids.sort_unstable();
        event_tenant_ids.dedup();
        event_tenant_ids
            .into_iter()
            .filter_map(|id| state.registry.tenant_name(id))
            .for_each(|tenant| add(tenant, 0));
    }

    /// Returns the store's statistics for metrics.
    #[must_use]
    pub fn stats(&self) -> StoreStats {
        let StoreCore { applied_records, deleted_samples, rocks, wal, .. } = &*self.core;
        let (wal_entries, wal_syncs) = wal.get().map(|wal| wal.record_and_sync_counts()).unwrap_or_default();
        let corruption = self.core.corruptions.counts();
        let fenced = self.count_fenced_shards();
        let sst_bytes = |family| rocks.property(family, "rocksdb.total-sst-files-size");
        let handles = self.core.shards.all();
        let sum =
            |measure: fn(&Shard) -> u64| handles.iter().map(|handle| measure(&handle.state.read())).sum();

        let mut stats = StoreStats {
            memory_bytes: self.memory(),
            scratch_bytes: sum(Shard::scratch_bytes),
            // All column families share the cache.
            block_cache_bytes: rocks.property(keys::DATA, "rocksdb.block-cache-usage"),
            read_cache_bytes: self.core.cache.used_bytes(),
            series: self.shards().into_iter().map(|shard| self.series_count(shard)).sum(),
            samples: applied_records[Signal::Metrics as usize].load(Ordering::Relaxed),
            spans: applied_records[Signal::Traces as usize].load(Ordering::Relaxed),
            logs: applied_records[Signal::Logs as usize].load(Ordering::Relaxed),
            profiles: applied_records[Signal::Profiles as usize].load(Ordering::Relaxed),
            wal_entries,
            wal_syncs,
            wal_bytes: wal.get().map_or(0, |wal| wal.bytes()),
            disk_bytes: keys::FAMILIES.iter().map(|family| sst_bytes(family.name)).sum(),
            corrupt_windows: corruption.windows,
            corrupt_shards: corruption.shards + fenced,
            corruptions_detected: corruption.detections,
            tombstones: sum(|shard| shard.tombstones.count_active(Seq(u64::MAX))),
            deleted_samples: deleted_samples.load(Ordering::Relaxed),
            retry_covered_ms: self.core.retry_covered_ms.load(Ordering::Relaxed),
            ..StoreStats::default()
        };

        self.flusher.add_stats(&mut stats);
        self.compactor.add_stats(&mut stats);
        stats
    }

    /// Counts the fully fenced shards, excluding those already counted for corrupt windows.
    fn count_fenced_shards(&self) -> u64 {
        let is_fenced = |handle: &Arc<ShardHandle>| handle.state.read().corruption.is_some();
        let fenced = self.core.shards.all().into_iter().filter(is_fenced);
        fenced.filter(|handle| self.core.corruptions.shard_error(handle.id).is_none()).count() as u64
    }

    /// Returns the disk statistics of each retention class. The class of archives is listed only if it has data.
    #[must_use]
    pub fn class_stats(&self) -> Vec<ClassStats> {
        let core = &self.core;
        let mut stats: BTreeMap<u8, ClassStats> = BTreeMap::new();
        for number in core.classes.numbers() {
            let name = core.classes.name(number).unwrap_or_default().to_owned();
            let dropped = core.classes.dropped_count(number);
            stats.insert(number, ClassStats { name, dropped, ..ClassStats::default() });
        }
        for handle in core.shards.all() {
            for entry in handle.state.read().manifest.values().flatten() {
                if let Some(class_stats) = stats.get_mut(&entry.class) {
                    class_stats.add(entry.records);
                }
            }
        }
        stats.retain(|number, class_stats| *number != ARCHIVE_CLASS || class_stats.generations > 0);
        stats.into_values().collect()
    }

    /// Returns a reader over one tenant's data in `shards`, hiding data before `horizon_ms` (`i64::MIN` hides
    /// nothing). Unknown shards are skipped. The caller must check that the shards are readable.
    #[must_use]
    pub fn reader(self: &Arc<Self>, shards: &[ShardId], tenant: &Tenant, horizon_ms: i64) -> StoreReader {
        let is_replayed = self.is_replayed();
        let handles = self.core.shards.find_all(shards);
        if !is_replayed {
            handles.iter().for_each(|handle| _ = ensure_replayed(&self.core, handle));
        }
        StoreReader::new(
            Arc::clone(&self.core),
            self.compactor.read_guard(),
            handles,
            tenant.clone(),
            horizon_ms,
        )
    }

    /// Returns the known corruption of a shard, if any. Does not wait for the lock of an intact shard.
    #[must_use]
    pub fn corruption(&self, shard: ShardId) -> Option<Error> {
        let fence_error = self.core.shards.find(shard).and_then(|handle| handle.fence_error());
        fence_error.or_else(|| self.core.corruptions.shard_error(shard))
    }

    /// Returns the error that stopped the WAL from accepting entries, if any.
    #[must_use]
    pub fn wal_failure(&self) -> Option<Error> {
        self.core.wal.get()?.failure()
    }

    /// Makes all submitted entries durable, applies them and writes the ledger. Later appends fail.
    pub fn close(&self) {
        let Some(wal) = self.core.wal.get() else { return };
        // The ledger records the end of the WAL, so that the next start detects truncation while the store
        // was closed.
        if wal.is_open()
            && let Err(error) = self.ledger.write()
        {
            tracing::warn!(%error, "cannot write the ledger at shutdown");
        }
        wal.close();
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        self.close();
    }
}
