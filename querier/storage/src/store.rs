//! The store: one per data node. Calls from outside come in here and go to the log, the head or RocksDB.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use tokio::sync::oneshot;
use tricord_model::{Epoch, Seq, ShardId, Tenant};
use tricord_rocks::Rocks;

use crate::locks::MaintenanceLocks;
use crate::recovery::damage::Damages;
use crate::recovery::ledger_writer::Bookkeeping;
use crate::recovery::repair::RowsHealth;
use crate::shard::Shard;
use crate::shard::handle::{ShardHandle, Shards};
use crate::signal::{SIGNALS, Signal};
use crate::wal::{Done, Kind, Log, Sink};
use crate::window::cache::ReadCache;
use crate::window::classes::Classes;
use crate::window::compact::{Merges, ObsoleteGenerations};
use crate::window::disk::DiskReadContext;
use crate::window::generations::Generations;
use crate::window::keys;
use crate::{ClassStats, Entry, Error, FlushReport, Position, Reader, StoreConfig, StoreStats};

/// Counts since the start.
#[derive(Default)]
pub(crate) struct Counters {
    records: [AtomicU64; SIGNALS.len()],
    duplicates: AtomicU64,
    windows: AtomicU64,
    kept_bytes: AtomicU64,
    deleted: AtomicU64,
}

impl Counters {
    pub(crate) fn kept(&self, bytes: u64) {
        self.kept_bytes.store(bytes, Ordering::Relaxed);
    }

    pub(crate) fn duplicate(&self, count: u64) {
        self.duplicates.fetch_add(count, Ordering::Relaxed);
    }

    pub(crate) fn deleted(&self, count: u64) {
        self.deleted.fetch_add(count, Ordering::Relaxed);
    }

    pub(crate) fn flushed(&self, duplicates: u64) {
        self.duplicate(duplicates);
        self.windows.fetch_add(1, Ordering::Relaxed);
    }
}

/// What the store shares with the thread that applies entries.
///
/// Each part owns its data and its locks. Those that are held for longer are taken in this order, and never the other way
/// round: `phases` in the order of its methods, `bookkeeping`, the state of one shard. All others are let go before the call
/// returns that takes them.
pub(crate) struct Inner {
    pub(crate) config: StoreConfig,
    pub(crate) rocks: Rocks,
    pub(crate) cache: ReadCache,
    pub(crate) classes: Classes,
    pub(crate) shards: Shards,
    pub(crate) locks: MaintenanceLocks,
    pub(crate) merges: Merges,
    /// Generations that merges have replaced.
    pub(crate) retired: ObsoleteGenerations,
    pub(crate) generations: Generations,
    pub(crate) counters: Counters,
    pub(crate) bookkeeping: Bookkeeping,
    pub(crate) rows_health: RowsHealth,
    pub(crate) damages: Damages,
    /// Whether merges write dense columns.
    pub(crate) writes_dense: AtomicBool,
    pub(crate) log: OnceLock<Arc<Log>>,
}

/// Everything that one data node stores.
pub struct Store {
    pub(crate) inner: Arc<Inner>,
}

impl Inner {
    /// A shard with all that it has in memory, which may have to be read first after a start. What needs no more than epochs,
    /// positions and manifests, or counts for people, asks `shards` instead and never waits for that.
    pub(crate) fn find(&self, shard: ShardId) -> Option<Arc<ShardHandle>> {
        self.shards.find(shard).inspect(|handle| _ = self.read_back(handle))
    }

    pub(crate) fn handle(&self, shard: ShardId) -> Result<Arc<ShardHandle>, Error> {
        self.find(shard).ok_or(Error::UnknownShard(shard))
    }

    pub(crate) fn handles(&self) -> Vec<Arc<ShardHandle>> {
        let all = self.shards.all();
        all.iter().for_each(|handle| _ = self.read_back(handle));
        all
    }

    /// Where files are written before they become part of the database; on the same file system.
    pub(crate) fn staging(&self) -> PathBuf {
        self.config.dir.join("staging")
    }

    pub(crate) fn memory(&self) -> u64 {
        self.shards.memory() + self.log.get().map_or(0, |log| log.queued_bytes())
    }

    /// What windows are read with.
    pub(crate) fn read_context(&self) -> DiskReadContext<'_> {
        let (rocks, damages, window_len_ms) = (&self.rocks, &self.damages, self.config.window_ms);
        DiskReadContext { rocks, damages, shards: Some(&self.shards), window_len_ms, patience: None }
    }

    pub(crate) fn log(&self) -> Result<&Arc<Log>, Error> {
        self.log.get().ok_or_else(|| Error::Closed("it is being opened".to_owned()))
    }

    pub(crate) fn log_epoch_at(&self, shard: ShardId, seq: Seq) -> Option<Epoch> {
        self.log.get()?.epoch_at(shard, seq)
    }

    /// Shards that cannot be used at all, beside those in which windows are damaged.
    fn fenced_shards(&self) -> u64 {
        let is_fenced = |handle: &Arc<ShardHandle>| handle.state.read().damage.is_some();
        let fenced = self.shards.all().into_iter().filter(is_fenced);
        fenced.filter(|handle| self.damages.of_shard(handle.id).is_none()).count() as u64
    }

    /// Makes the log durable in any mode; while opening there is nothing to do.
    pub(crate) fn sync_log(&self) -> Result<(), Error> {
        self.log.get().map_or(Ok(()), |log| log.sync())
    }

    /// Applies an entry to its shard's head. Where that fails the shard alone is fenced.
    pub(crate) fn apply(&self, entry: &Entry) -> Result<(), Error> {
        // A shard dropped meanwhile needs nothing.
        self.find(entry.shard).map_or(Ok(()), |handle| self.apply_to(&handle, entry))
    }

    pub(crate) fn apply_to(&self, handle: &ShardHandle, entry: &Entry) -> Result<(), Error> {
        let (applied, bytes) = {
            let mut shard = handle.state.write();
            shard.check()?;
            let applied = match shard.apply(entry) {
                Ok(applied) => applied,
                Err(error) => {
                    tracing::error!(%error, "the shard is fenced until it is copied again from another replica");
                    shard.damage = Some(error.clone());
                    return Err(error);
                }
            };
            (applied, shard.bytes() as u64)
        };
        handle.note_memory(bytes);
        for (counter, count) in self.counters.records.iter().zip(applied.records.iter()) {
            counter.fetch_add(count, Ordering::Relaxed);
        }
        self.counters.deleted(applied.deleted);
        Ok(())
    }
}

/// The applying end of the log.
pub(crate) struct Applier(pub(crate) Arc<Inner>);

impl Sink for Applier {
    fn apply(&mut self, entry: &Entry) -> Result<(), Error> {
        self.0.apply(entry)
    }
}

impl Store {
    /// The database below, to look at its files.
    #[must_use]
    pub fn database(&self) -> &Rocks {
        &self.inner.rocks
    }

    /// Lets merges write dense columns from now on: whoever may get a copy of a shard reads them.
    pub fn allow_dense_columns(&self) {
        self.inner.writes_dense.store(true, Ordering::Relaxed);
    }

    /// Shards with local state, ascending.
    #[must_use]
    pub fn shards(&self) -> Vec<ShardId> {
        self.inner.shards.ids()
    }

    /// Makes an empty shard; nothing happens where it exists.
    ///
    /// # Errors
    /// [`Error`] when the disk fails.
    pub fn create_shard(&self, shard: ShardId) -> Result<(), Error> {
        if self.inner.shards.find(shard).is_some() {
            return Ok(());
        }
        if self.inner.has_rows(shard)? {
            // Its removal was not done, or a snapshot goes in right now.
            let _no_flush = self.inner.locks.flush();
            if self.inner.find(shard).is_some() {
                return Ok(());
            }
            self.inner.remove_shard(shard)?;
        }
        self.inner.log()?.control(Kind::Reset, shard, Position::default())?;
        let handle =
            ShardHandle::new(Shard::new(shard, Position::default(), Epoch(0), self.inner.config.window_ms));
        self.inner.write_meta(&handle)?;
        self.inner.shards.put_new(handle);
        self.inner.bookkeeping.fall_behind();
        Ok(())
    }

    /// Forgets a shard with all its data; nothing happens where it is not there.
    ///
    /// # Errors
    /// [`Error`] when the disk fails. The shard may be gone then, and this may be called again to have it removed.
    pub fn drop_shard(&self, shard: ShardId) -> Result<(), Error> {
        let _no_flush = self.inner.locks.flush();
        if self.inner.find(shard).is_none() && !self.inner.has_rows(shard)? {
            return Ok(());
        }
        self.inner.remove_shard(shard)
    }

    /// The last durable entry.
    #[must_use]
    pub fn position(&self, shard: ShardId) -> Position {
        self.inner.log.get().map(|log| log.position(shard)).unwrap_or_default()
    }

    /// The last entry known to be committed.
    #[must_use]
    pub fn committed(&self, shard: ShardId) -> Seq {
        self.inner.shards.find(shard).map_or(Seq(0), |handle| handle.state.read().committed)
    }

    /// The highest epoch seen.
    #[must_use]
    pub fn stored_epoch(&self, shard: ShardId) -> Epoch {
        self.inner.shards.find(shard).map_or(Epoch(0), |handle| handle.state.read().epoch)
    }

    /// Stores the highest epoch seen, durably; an older one than is stored changes nothing.
    ///
    /// # Errors
    /// [`Error::UnknownShard`], or the disk's failure.
    pub fn store_epoch(&self, shard: ShardId, epoch: Epoch) -> Result<(), Error> {
        let handle = self.inner.shards.find(shard).ok_or(Error::UnknownShard(shard))?;
        let (before, is_fenced) = {
            let mut state = handle.state.write();
            if state.epoch >= epoch {
                return Ok(());
            }
            (std::mem::replace(&mut state.epoch, epoch), state.damage.is_some())
        };
        // Of a shard that is fenced a new row would make it look whole with the next start.
        let row = if is_fenced { Ok(()) } else { self.inner.write_meta(&handle) };
        // Rows may be lost, and a replica that does not know any more under which epoch it has answered could answer
        // under an older one.
        let stored = row.and_then(|()| self.inner.tell_manifest_copy());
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
        match self.inner.log() {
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
        match self.inner.log() {
            Ok(log) => log.append_later(entries, done),
            Err(error) => done(Err(error)),
        }
    }

    /// Lets the log begin with what was appended.
    pub fn wake_log(&self) {
        if let Ok(log) = self.inner.log() {
            log.wake();
        }
    }

    /// Entries up to this one are committed: they may be written out.
    pub fn commit(&self, shard: ShardId, seq: Seq) {
        if let Some(handle) = self.inner.shards.find(shard) {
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
        self.inner.log()?.entries(shard, after, max_bytes)
    }

    /// The epoch of an entry that is in the log, or that is the last one trimmed.
    #[must_use]
    pub fn epoch_at(&self, shard: ShardId, seq: Seq) -> Option<Epoch> {
        self.inner.log_epoch_at(shard, seq)
    }

    /// Cuts a shard's entries after one, durably, and rebuilds its head from what is left.
    ///
    /// # Errors
    /// [`Error::Invalid`] when committed entries would go; [`Error`] when the disk fails.
    pub fn cut(&self, shard: ShardId, after: Seq) -> Result<(), Error> {
        let _no_flush = self.inner.locks.flush();
        let handle = self.inner.handle(shard)?;
        let (committed, epoch) = (handle.state.read().committed, handle.state.read().epoch);
        if after < committed {
            return Err(Error::Invalid(format!(
                "entry {committed} of shard {shard} is committed and cannot be cut"
            )));
        }
        if self.position(shard).seq <= after {
            return Ok(());
        }
        let log = self.inner.log()?;
        log.control(Kind::Cut, shard, Position { seq: after, epoch })?;
        self.inner.rebuild(&handle)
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
        let report = self.inner.write_out_while(&|_, _| true, &|| began.elapsed() < limit)?;
        self.inner.log()?.roll()?;
        self.inner.trim()?;
        Ok(report)
    }

    /// Says after which entry a replica that lags wants a shard's log (`None`: none lacks any), so that it can catch up
    /// without a snapshot.
    pub fn hold(&self, shard: ShardId, after: Option<Seq>) {
        if let Some(handle) = self.inner.shards.find(shard) {
            handle.hold(after);
        }
    }

    /// Bytes of data not yet written out.
    #[must_use]
    pub fn memory(&self) -> u64 {
        self.inner.memory()
    }

    /// Series in memory of one shard.
    #[must_use]
    pub fn series_in(&self, shard: ShardId) -> u64 {
        self.inner.shards.find(shard).map_or(0, |handle| handle.state.read().registry.len() as u64)
    }

    /// Adds each tenant's series in use in a shard.
    pub fn add_series_by_tenant(&self, shard: ShardId, to: &mut BTreeMap<Tenant, u64>) {
        let Some(handle) = self.inner.shards.find(shard) else { return };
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
        let Inner { counters, rocks, log, .. } = &*self.inner;
        let (log_entries, log_syncs) = log.get().map(|log| log.counts()).unwrap_or_default();
        let (merged_windows, merged_bytes, merges_waiting) = self.inner.merges.counts();
        let (damaged, fenced) = (self.inner.damages.counts(), self.inner.fenced_shards());
        let files = |family| rocks.property(family, "rocksdb.total-sst-files-size");
        let handles = self.inner.shards.all();
        let sum = |of: fn(&Shard) -> u64| handles.iter().map(|handle| of(&handle.state.read())).sum();
        StoreStats {
            memory_bytes: self.memory(),
            scratch_bytes: sum(Shard::scratch_bytes),
            series: self.shards().into_iter().map(|shard| self.series_in(shard)).sum(),
            samples: counters.records[Signal::Metrics as usize].load(Ordering::Relaxed),
            duplicate_samples: counters.duplicates.load(Ordering::Relaxed),
            spans: counters.records[Signal::Traces as usize].load(Ordering::Relaxed),
            logs: counters.records[Signal::Logs as usize].load(Ordering::Relaxed),
            log_entries,
            log_syncs,
            log_bytes: log.get().map_or(0, |log| log.bytes()),
            log_kept_bytes: counters.kept_bytes.load(Ordering::Relaxed),
            disk_bytes: keys::FAMILIES.iter().map(|family| files(family.name)).sum(),
            flushed_windows: counters.windows.load(Ordering::Relaxed),
            merged_windows,
            merged_bytes,
            merges_waiting,
            damaged_windows: damaged.windows,
            damaged_shards: damaged.shards + fenced,
            damage_found: damaged.found,
            tombstones: sum(|shard| shard.tombstones.hiding(Seq(u64::MAX))),
            deleted_samples: counters.deleted.load(Ordering::Relaxed),
        }
    }

    /// What each retention class has on disk, for metrics.
    #[must_use]
    pub fn class_stats(&self) -> Vec<ClassStats> {
        let inner = &self.inner;
        let mut stats: BTreeMap<u8, ClassStats> = BTreeMap::new();
        for number in inner.classes.numbers() {
            let name = inner.classes.name(number).unwrap_or_default().to_owned();
            let dropped = inner.classes.dropped_of(number);
            stats.insert(number, ClassStats { name, dropped, ..ClassStats::default() });
        }
        for handle in inner.shards.all() {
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
        let (is_replayed, handles) = (self.is_replayed(), self.inner.shards.find_all(shards));
        if !is_replayed {
            handles.iter().for_each(|handle| _ = self.inner.read_back(handle));
        }
        Reader::new(Arc::clone(&self.inner), handles, tenant.clone(), horizon_ms)
    }

    /// What is damaged of a shard; `None` where nothing is known to be.
    #[must_use]
    pub fn damage(&self, shard: ShardId) -> Option<Error> {
        let of_all = self.inner.shards.find(shard).and_then(|handle| handle.state.read().damage.clone());
        of_all.or_else(|| self.inner.damages.of_shard(shard))
    }

    /// Why the log takes no more entries, if it does not.
    #[must_use]
    pub fn log_failure(&self) -> Option<Error> {
        self.inner.log.get()?.failure()
    }

    /// Makes everything submitted durable and applied, and says so in the manifest copy; later appends fail.
    pub fn close(&self) {
        let Some(log) = self.inner.log.get() else { return };
        // So that what is cut off the log while nobody looks is noticed.
        if log.is_open()
            && let Err(error) = self.inner.write_manifest_copy()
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
