//! The public API of a data node's store. [`Store`] owns the shared core and the components that work on it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use tokio::sync::oneshot;
use tricord_model::{Epoch, Seq, ShardId, Tenant};
use tricord_rocks::Rocks;

use crate::config::{ClassStats, Entry, FlushReport, Position, StoreStats};
use crate::error::Error;
use crate::reader::Reader;
use crate::recovery::Recovery;
use crate::recovery::ledger_writer::LedgerWriter;
use crate::replay::{read_back, rebuild};
use crate::shard::Shard;
use crate::shard::handle::ShardHandle;
use crate::signal::Signal;
use crate::store_core::StoreCore;
use crate::wal::{Done, Kind};
use crate::window::compact::Compactor;
use crate::window::flush::Flusher;
use crate::window::keys;

/// The storage engine of one data node.
pub struct Store {
    pub(crate) core: Arc<StoreCore>,
    pub(crate) ledger: Arc<LedgerWriter>,
    pub(crate) flusher: Flusher,
    pub(crate) compactor: Compactor,
    pub(crate) recovery: Recovery,
}

impl Store {
    pub(crate) fn new(core: Arc<StoreCore>) -> Self {
        let ledger = Arc::new(LedgerWriter::new(Arc::clone(&core)));
        Self {
            flusher: Flusher::new(Arc::clone(&core), Arc::clone(&ledger)),
            compactor: Compactor::new(Arc::clone(&core), Arc::clone(&ledger)),
            recovery: Recovery::new(Arc::clone(&core), Arc::clone(&ledger)),
            core,
            ledger,
        }
    }

    /// Returns the underlying RocksDB database, for inspecting its files.
    #[must_use]
    pub fn database(&self) -> &Rocks {
        &self.core.rocks
    }

    /// Lets compactions write dense columns. Call this after every node that may receive a shard can read
    /// them.
    pub fn allow_dense_columns(&self) {
        self.compactor.allow_dense_columns();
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
        if self.core.rows.has_rows(shard)? {
            // The shard's removal was interrupted, or a snapshot is being installed.
            let _no_flush = self.core.locks.flush();
            if self.core.find(shard).is_some() {
                return Ok(());
            }
            self.recovery.remove_shard(shard)?;
        }
        self.core.log()?.control(Kind::Reset, shard, Position::default())?;
        let handle =
            ShardHandle::new(Shard::new(shard, Position::default(), Epoch(0), self.core.config.window_ms));
        self.core.rows.write_meta(&handle)?;
        self.core.shards.put_new(handle);
        self.ledger.mark_stale();
        Ok(())
    }

    /// Removes a shard and all its data, if it exists.
    ///
    /// # Errors
    /// [`Error`] if the disk fails. The shard may already be invisible; call this again to finish the
    /// removal.
    pub fn drop_shard(&self, shard: ShardId) -> Result<(), Error> {
        let _no_flush = self.core.locks.flush();
        if self.core.find(shard).is_none() && !self.core.rows.has_rows(shard)? {
            return Ok(());
        }
        self.recovery.remove_shard(shard)
    }

    /// Returns the position of the last durable entry.
    #[must_use]
    pub fn position(&self, shard: ShardId) -> Position {
        self.core.log.get().map(|log| log.position(shard)).unwrap_or_default()
    }

    /// Returns the last entry that is known to be committed.
    #[must_use]
    pub fn committed(&self, shard: ShardId) -> Seq {
        self.core.shards.find(shard).map_or(Seq(0), |handle| handle.state.read().committed)
    }

    /// Returns the highest epoch seen.
    #[must_use]
    pub fn stored_epoch(&self, shard: ShardId) -> Epoch {
        self.core.shards.find(shard).map_or(Epoch(0), |handle| handle.state.read().epoch)
    }

    /// Durably stores the highest epoch seen. An epoch older than the stored one is ignored.
    ///
    /// # Errors
    /// [`Error::UnknownShard`] or an I/O error.
    pub fn store_epoch(&self, shard: ShardId, epoch: Epoch) -> Result<(), Error> {
        let handle = self.core.shards.find(shard).ok_or(Error::UnknownShard(shard))?;
        let (before, is_fenced) = {
            let mut state = handle.state.write();
            if state.epoch >= epoch {
                return Ok(());
            }
            (std::mem::replace(&mut state.epoch, epoch), state.damage.is_some())
        };
        // A new row would make a fenced shard appear intact at the next start.
        let row = if is_fenced { Ok(()) } else { self.core.rows.write_meta(&handle) };
        // Rows can be lost, and a replica that lost its epoch could respond under an older one. Record it in
        // the ledger too.
        let stored = row.and_then(|()| self.ledger.write_change());
        if stored.is_err() {
            // Roll back, so that a retry does not treat the epoch as stored.
            handle.state.write().epoch = before;
        }
        stored
    }

    /// Appends entries of any shards to the WAL without blocking. The receiver resolves when they are durable
    /// and applied. The entries of each shard must be consecutive.
    #[must_use]
    pub fn append(&self, entries: Vec<Entry>) -> oneshot::Receiver<Result<(), Error>> {
        match self.core.log() {
            Ok(log) => log.append(entries),
            Err(error) => {
                let (done, waiting) = oneshot::channel();
                let _ = done.send(Err(error));
                waiting
            }
        }
    }

    /// Like [`Store::append`], but the write may be deferred until the next [`Store::wake_log`], so that the
    /// parts of a request share one fsync. `done` runs on a WAL thread and must not wait for the WAL.
    pub fn append_later(&self, entries: Vec<Entry>, done: Done) {
        match self.core.log() {
            Ok(log) => log.append_later(entries, done),
            Err(error) => done(Err(error)),
        }
    }

    /// Starts writing the deferred appends.
    pub fn wake_log(&self) {
        if let Ok(log) = self.core.log() {
            log.wake();
        }
    }

    /// Marks the entries up to `seq` as committed, which allows flushing them.
    pub fn commit(&self, shard: ShardId, seq: Seq) {
        if let Some(handle) = self.core.shards.find(shard) {
            let mut state = handle.state.write();
            state.committed = state.committed.max(seq);
        }
    }

    /// Returns the entries after `after` in order, up to about `max_bytes` but at least one if any exists.
    /// Returns `None` if some have been trimmed, in which case the replica needs a snapshot.
    ///
    /// # Errors
    /// [`Error`] if the WAL is corrupt or the disk fails.
    pub fn entries(&self, shard: ShardId, after: Seq, max_bytes: usize) -> Result<Option<Vec<Entry>>, Error> {
        self.core.log()?.entries(shard, after, max_bytes)
    }

    /// Returns the epoch of an entry that is in the WAL or is the last trimmed entry.
    #[must_use]
    pub fn epoch_at(&self, shard: ShardId, seq: Seq) -> Option<Epoch> {
        self.core.log_epoch_at(shard, seq)
    }

    /// Durably truncates a shard's entries after `after` and rebuilds its head from the rest.
    ///
    /// # Errors
    /// [`Error::Invalid`] if committed entries would be removed; [`Error`] if the disk fails.
    pub fn cut(&self, shard: ShardId, after: Seq) -> Result<(), Error> {
        let _no_flush = self.core.locks.flush();
        let handle = self.core.handle(shard)?;
        let (committed, epoch) = (handle.state.read().committed, handle.state.read().epoch);
        if after < committed {
            return Err(Error::Invalid(format!(
                "entry {committed} of shard {shard} is committed and cannot be cut"
            )));
        }
        if self.position(shard).seq <= after {
            return Ok(());
        }
        let log = self.core.log()?;
        log.control(Kind::Cut, shard, Position { seq: after, epoch })?;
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
    pub fn flush_within(&self, limit: Duration) -> Result<FlushReport, Error> {
        let began = Instant::now();
        let report = self.flusher.write_out_while(&|_, _| true, &|| began.elapsed() < limit)?;
        self.core.log()?.roll()?;
        self.flusher.trim_wal()?;
        Ok(report)
    }

    /// Retains a shard's WAL entries after `after`, so that a lagging replica can catch up without a
    /// snapshot. `None` releases them.
    pub fn hold(&self, shard: ShardId, after: Option<Seq>) {
        if let Some(handle) = self.core.shards.find(shard) {
            handle.hold(after);
        }
    }

    /// Returns the bytes of unflushed data.
    #[must_use]
    pub fn memory(&self) -> u64 {
        self.core.memory()
    }

    /// Returns the number of series that a shard has in memory.
    #[must_use]
    pub fn series_in(&self, shard: ShardId) -> u64 {
        self.core.shards.find(shard).map_or(0, |handle| handle.state.read().registry.len() as u64)
    }

    /// Adds each tenant's active series count in a shard to `totals`.
    pub fn add_series_by_tenant(&self, shard: ShardId, to: &mut BTreeMap<Tenant, u64>) {
        let Some(handle) = self.core.shards.find(shard) else { return };
        for (tenant, series) in handle.state.read().registry.series_by_tenant() {
            match to.get_mut(tenant) {
                Some(sum) => *sum += series,
                None => drop(to.insert(tenant.clone(), series)),
            }
        }
    }

    /// Returns the store's statistics for metrics.
    #[must_use]
    pub fn stats(&self) -> StoreStats {
        let StoreCore { applied_records, deleted_samples, rocks, log, .. } = &*self.core;
        let (log_entries, log_syncs) = log.get().map(|log| log.counts()).unwrap_or_default();
        let (damaged, fenced) = (self.core.damages.counts(), self.fenced_shards());
        let files = |family| rocks.property(family, "rocksdb.total-sst-files-size");
        let handles = self.core.shards.all();
        let sum = |of: fn(&Shard) -> u64| handles.iter().map(|handle| of(&handle.state.read())).sum();
        let mut stats = StoreStats {
            memory_bytes: self.memory(),
            scratch_bytes: sum(Shard::scratch_bytes),
            series: self.shards().into_iter().map(|shard| self.series_in(shard)).sum(),
            samples: applied_records[Signal::Metrics as usize].load(Ordering::Relaxed),
            spans: applied_records[Signal::Traces as usize].load(Ordering::Relaxed),
            logs: applied_records[Signal::Logs as usize].load(Ordering::Relaxed),
            log_entries,
            log_syncs,
            log_bytes: log.get().map_or(0, |log| log.bytes()),
            disk_bytes: keys::FAMILIES.iter().map(|family| files(family.name)).sum(),
            damaged_windows: damaged.windows,
            damaged_shards: damaged.shards + fenced,
            damage_found: damaged.found,
            tombstones: sum(|shard| shard.tombstones.hiding(Seq(u64::MAX))),
            deleted_samples: deleted_samples.load(Ordering::Relaxed),
            ..StoreStats::default()
        };
        self.flusher.add_stats(&mut stats);
        self.compactor.add_stats(&mut stats);
        stats
    }

    /// Counts the fully fenced shards, excluding those already counted for corrupt windows.
    fn fenced_shards(&self) -> u64 {
        let is_fenced = |handle: &Arc<ShardHandle>| handle.state.read().damage.is_some();
        let fenced = self.core.shards.all().into_iter().filter(is_fenced);
        fenced.filter(|handle| self.core.damages.of_shard(handle.id).is_none()).count() as u64
    }

    /// Returns the disk statistics of each retention class.
    #[must_use]
    pub fn class_stats(&self) -> Vec<ClassStats> {
        let core = &self.core;
        let mut stats: BTreeMap<u8, ClassStats> = BTreeMap::new();
        for number in core.classes.numbers() {
            let name = core.classes.name(number).unwrap_or_default().to_owned();
            let dropped = core.classes.dropped_of(number);
            stats.insert(number, ClassStats { name, dropped, ..ClassStats::default() });
        }
        for handle in core.shards.all() {
            for listed in handle.state.read().manifest.values().flatten() {
                if let Some(of) = stats.get_mut(&listed.class) {
                    of.add(listed.records);
                }
            }
        }
        stats.into_values().collect()
    }

    /// Returns a reader over one tenant's data in `shards`, hiding data before `horizon_ms` (`i64::MIN` hides
    /// nothing). Unknown shards are skipped. The caller must check that the shards are readable.
    #[must_use]
    pub fn reader(self: &Arc<Self>, shards: &[ShardId], tenant: &Tenant, horizon_ms: i64) -> Reader {
        let (is_replayed, handles) = (self.is_replayed(), self.core.shards.find_all(shards));
        if !is_replayed {
            handles.iter().for_each(|handle| _ = read_back(&self.core, handle));
        }
        Reader::new(Arc::clone(&self.core), self.compactor.read_guard(), handles, tenant.clone(), horizon_ms)
    }

    /// Returns the known corruption of a shard, if any.
    #[must_use]
    pub fn damage(&self, shard: ShardId) -> Option<Error> {
        let of_all = self.core.shards.find(shard).and_then(|handle| handle.state.read().damage.clone());
        of_all.or_else(|| self.core.damages.of_shard(shard))
    }

    /// Returns the error that stopped the WAL from accepting entries, if any.
    #[must_use]
    pub fn log_failure(&self) -> Option<Error> {
        self.core.log.get()?.failure()
    }

    /// Makes all submitted entries durable, applies them and writes the ledger. Later appends fail.
    pub fn close(&self) {
        let Some(log) = self.core.log.get() else { return };
        // The ledger records the end of the WAL, so that the next start detects truncation while the store
        // was closed.
        if log.is_open()
            && let Err(error) = self.ledger.write()
        {
            tracing::warn!(%error, "the manifest copy could not be written at the end");
        }
        log.close();
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        self.close();
    }
}
