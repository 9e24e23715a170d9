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

/// Everything that one data node stores.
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

    /// The database below, to look at its files.
    #[must_use]
    pub fn database(&self) -> &Rocks {
        &self.core.rocks
    }

    /// Lets merges write dense columns from now on: whoever may get a copy of a shard reads them.
    pub fn allow_dense_columns(&self) {
        self.compactor.allow_dense_columns();
    }

    /// Shards with local state, ascending.
    #[must_use]
    pub fn shards(&self) -> Vec<ShardId> {
        self.core.shards.ids()
    }

    /// Makes an empty shard; nothing happens where it exists.
    ///
    /// # Errors
    /// [`Error`] when the disk fails.
    pub fn create_shard(&self, shard: ShardId) -> Result<(), Error> {
        if self.core.shards.find(shard).is_some() {
            return Ok(());
        }
        if self.core.rows.has_rows(shard)? {
            // Its removal was not done, or a snapshot goes in right now.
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

    /// Forgets a shard with all its data; nothing happens where it is not there.
    ///
    /// # Errors
    /// [`Error`] when the disk fails. The shard may be gone then, and this may be called again to have it removed.
    pub fn drop_shard(&self, shard: ShardId) -> Result<(), Error> {
        let _no_flush = self.core.locks.flush();
        if self.core.find(shard).is_none() && !self.core.rows.has_rows(shard)? {
            return Ok(());
        }
        self.recovery.remove_shard(shard)
    }

    /// The last durable entry.
    #[must_use]
    pub fn position(&self, shard: ShardId) -> Position {
        self.core.log.get().map(|log| log.position(shard)).unwrap_or_default()
    }

    /// The last entry known to be committed.
    #[must_use]
    pub fn committed(&self, shard: ShardId) -> Seq {
        self.core.shards.find(shard).map_or(Seq(0), |handle| handle.state.read().committed)
    }

    /// The highest epoch seen.
    #[must_use]
    pub fn stored_epoch(&self, shard: ShardId) -> Epoch {
        self.core.shards.find(shard).map_or(Epoch(0), |handle| handle.state.read().epoch)
    }

    /// Stores the highest epoch seen, durably; an older one than is stored changes nothing.
    ///
    /// # Errors
    /// [`Error::UnknownShard`], or the disk's failure.
    pub fn store_epoch(&self, shard: ShardId, epoch: Epoch) -> Result<(), Error> {
        let handle = self.core.shards.find(shard).ok_or(Error::UnknownShard(shard))?;
        let (before, is_fenced) = {
            let mut state = handle.state.write();
            if state.epoch >= epoch {
                return Ok(());
            }
            (std::mem::replace(&mut state.epoch, epoch), state.damage.is_some())
        };
        // Of a shard that is fenced a new row would make it look whole with the next start.
        let row = if is_fenced { Ok(()) } else { self.core.rows.write_meta(&handle) };
        // Rows may be lost, and a replica that does not know any more under which epoch it has answered could answer
        // under an older one.
        let stored = row.and_then(|()| self.ledger.write_change());
        if stored.is_err() {
            // It is tried again, and must not seem done then.
            handle.state.write().epoch = before;
        }
        stored
    }

    /// Appends entries of any mix of shards to the log; resolves when they are durable and applied. Entries of a shard
    /// must follow one another. Does not block.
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

    /// As [`Store::append`], but the log begins at the next [`Store::wake_log`] at the latest, so that the parts of a
    /// request come together in one sync; `done` is called on a thread of the log and must not wait for it.
    pub fn append_later(&self, entries: Vec<Entry>, done: Done) {
        match self.core.log() {
            Ok(log) => log.append_later(entries, done),
            Err(error) => done(Err(error)),
        }
    }

    /// Lets the log begin with what was appended.
    pub fn wake_log(&self) {
        if let Ok(log) = self.core.log() {
            log.wake();
        }
    }

    /// Entries up to this one are committed: they may be written out.
    pub fn commit(&self, shard: ShardId, seq: Seq) {
        if let Some(handle) = self.core.shards.find(shard) {
            let mut state = handle.state.write();
            state.committed = state.committed.max(seq);
        }
    }

    /// Entries after `after`, in order, up to about `max_bytes` but at least one when there is any; `None` where some
    /// of them are trimmed, so that a snapshot is needed.
    ///
    /// # Errors
    /// [`Error`] when the log is damaged or the disk fails.
    pub fn entries(&self, shard: ShardId, after: Seq, max_bytes: usize) -> Result<Option<Vec<Entry>>, Error> {
        self.core.log()?.entries(shard, after, max_bytes)
    }

    /// The epoch of an entry that is in the log, or that is the last one trimmed.
    #[must_use]
    pub fn epoch_at(&self, shard: ShardId, seq: Seq) -> Option<Epoch> {
        self.core.log_epoch_at(shard, seq)
    }

    /// Cuts a shard's entries after one, durably, and rebuilds its head from what is left.
    ///
    /// # Errors
    /// [`Error::Invalid`] when committed entries would go; [`Error`] when the disk fails.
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

    /// Seals and writes out everything committed, and removes what is then no longer needed of the log.
    ///
    /// # Errors
    /// [`Error`] when the disk is full or fails; nothing is lost then, and a later flush tries again.
    pub fn flush(&self) -> Result<FlushReport, Error> {
        self.flush_within(Duration::MAX)
    }

    /// The same for about as long as that; what is left is in the log, and read from there at the next start.
    ///
    /// # Errors
    /// As [`Store::flush`].
    pub fn flush_within(&self, limit: Duration) -> Result<FlushReport, Error> {
        let began = Instant::now();
        let report = self.flusher.write_out_while(&|_, _| true, &|| began.elapsed() < limit)?;
        self.core.log()?.roll()?;
        self.flusher.trim_wal()?;
        Ok(report)
    }

    /// Says after which entry a replica that lags wants a shard's log (`None`: none lacks any), so that it can catch up
    /// without a snapshot.
    pub fn hold(&self, shard: ShardId, after: Option<Seq>) {
        if let Some(handle) = self.core.shards.find(shard) {
            handle.hold(after);
        }
    }

    /// Bytes of data not yet written out.
    #[must_use]
    pub fn memory(&self) -> u64 {
        self.core.memory()
    }

    /// Series in memory of one shard.
    #[must_use]
    pub fn series_in(&self, shard: ShardId) -> u64 {
        self.core.shards.find(shard).map_or(0, |handle| handle.state.read().registry.len() as u64)
    }

    /// Adds each tenant's series in use in a shard.
    pub fn add_series_by_tenant(&self, shard: ShardId, to: &mut BTreeMap<Tenant, u64>) {
        let Some(handle) = self.core.shards.find(shard) else { return };
        for (tenant, series) in handle.state.read().registry.series_by_tenant() {
            match to.get_mut(tenant) {
                Some(sum) => *sum += series,
                None => drop(to.insert(tenant.clone(), series)),
            }
        }
    }

    /// Counts for metrics.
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

    /// Shards that cannot be used at all, beside those in which windows are damaged.
    fn fenced_shards(&self) -> u64 {
        let is_fenced = |handle: &Arc<ShardHandle>| handle.state.read().damage.is_some();
        let fenced = self.core.shards.all().into_iter().filter(is_fenced);
        fenced.filter(|handle| self.core.damages.of_shard(handle.id).is_none()).count() as u64
    }

    /// What each retention class has on disk, for metrics.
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

    /// A view over shards of one tenant; data before `horizon_ms` (`i64::MIN` for none) is not shown. Shards that are
    /// not here are left out: whether they may be read is the caller's to know.
    #[must_use]
    pub fn reader(self: &Arc<Self>, shards: &[ShardId], tenant: &Tenant, horizon_ms: i64) -> Reader {
        let (is_replayed, handles) = (self.is_replayed(), self.core.shards.find_all(shards));
        if !is_replayed {
            handles.iter().for_each(|handle| _ = read_back(&self.core, handle));
        }
        Reader::new(Arc::clone(&self.core), self.compactor.read_guard(), handles, tenant.clone(), horizon_ms)
    }

    /// What is damaged of a shard; `None` where nothing is known to be.
    #[must_use]
    pub fn damage(&self, shard: ShardId) -> Option<Error> {
        let of_all = self.core.shards.find(shard).and_then(|handle| handle.state.read().damage.clone());
        of_all.or_else(|| self.core.damages.of_shard(shard))
    }

    /// Why the log takes no more entries, if it does not.
    #[must_use]
    pub fn log_failure(&self) -> Option<Error> {
        self.core.log.get()?.failure()
    }

    /// Makes everything submitted durable and applied, and says so in the manifest copy; later appends fail.
    pub fn close(&self) {
        let Some(log) = self.core.log.get() else { return };
        // So that what is cut off the log while nobody looks is noticed.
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
