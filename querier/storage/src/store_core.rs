//! The state that all components of a store share: configuration, RocksDB, the WAL and the shards.
//!
//! `Flusher`, `Compactor`, `Recovery` and `LedgerWriter` each hold the core and own the rest of their state. The core
//! refers to none of them, so a reader or the WAL's apply thread can start no maintenance.
//!
//! Locks that are held across calls are acquired in this order:
//!
//! 1. the `Compactor`'s lock;
//! 2. [`MaintenanceLocks::flush`];
//! 3. [`StateRows::lock`];
//! 4. the `LedgerWriter`'s lock;
//! 5. the state of one shard.
//!
//! Every other lock is released before the function that acquired it returns.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use tricord_model::{Epoch, Seq, ShardId};
use tricord_rocks::Rocks;

use crate::config::{Entry, StoreConfig};
use crate::error::Error;
use crate::locks::MaintenanceLocks;
use crate::recovery::damage::Damages;
use crate::replay::read_back;
use crate::shard::handle::{ShardHandle, Shards};
use crate::shard::state::StateRows;
use crate::signal::SIGNALS;
use crate::wal::{Log, Sink};
use crate::window::cache::ReadCache;
use crate::window::classes::Classes;
use crate::window::disk::DiskReadContext;
use crate::window::generations::Generations;
use crate::window::manifest::{Doubt, Manifest};
use crate::window::source::GenerationSource;

/// Shared state of a store.
pub(crate) struct StoreCore {
    pub(crate) config: StoreConfig,
    pub(crate) rocks: Arc<Rocks>,
    pub(crate) rows: StateRows,
    pub(crate) cache: ReadCache,
    pub(crate) classes: Classes,
    pub(crate) shards: Shards,
    pub(crate) locks: MaintenanceLocks,
    pub(crate) generations: Generations,
    pub(crate) damages: Damages,
    /// Records applied since startup, by signal.
    pub(crate) applied_records: [AtomicU64; SIGNALS.len()],
    /// Samples that deletes have removed from memtables since startup.
    pub(crate) deleted_samples: AtomicU64,
    /// Unset until startup has restored the shards.
    pub(crate) log: OnceLock<Arc<Log>>,
}

impl StoreCore {
    /// Creates a core without shards and without a WAL.
    pub(crate) fn new(config: StoreConfig, rocks: Rocks, classes: Classes) -> Self {
        let rocks = Arc::new(rocks);
        Self {
            rows: StateRows::new(Arc::clone(&rocks), config.window_ms),
            cache: ReadCache::new(config.read_cache_bytes, config.hash_seed),
            config,
            rocks,
            classes,
            shards: Shards::default(),
            locks: MaintenanceLocks::default(),
            generations: Generations::default(),
            damages: Damages::default(),
            applied_records: Default::default(),
            deleted_samples: AtomicU64::new(0),
            log: OnceLock::new(),
        }
    }

    /// Returns a shard after replaying it if necessary. Callers that need only epochs, positions, manifests
    /// or statistics use `shards` directly, which never waits for the replay.
    pub(crate) fn find(&self, shard: ShardId) -> Option<Arc<ShardHandle>> {
        self.shards.find(shard).inspect(|handle| _ = read_back(self, handle))
    }

    pub(crate) fn handle(&self, shard: ShardId) -> Result<Arc<ShardHandle>, Error> {
        self.find(shard).ok_or(Error::UnknownShard(shard))
    }

    pub(crate) fn handles(&self) -> Vec<Arc<ShardHandle>> {
        let all = self.shards.all();
        all.iter().for_each(|handle| _ = read_back(self, handle));
        all
    }

    /// The directory for SST files before ingestion. It is on the same file system as the database.
    pub(crate) fn staging(&self) -> PathBuf {
        self.config.dir.join("staging")
    }

    pub(crate) fn memory(&self) -> u64 {
        self.shards.memory() + self.log.get().map_or(0, |log| log.queued_bytes())
    }

    /// The storage from which generations are read.
    pub(crate) fn source(&self) -> &dyn GenerationSource {
        &*self.rocks
    }

    /// The context for a `GenerationReader` that may block on I/O.
    pub(crate) fn read_context(&self) -> DiskReadContext<'_> {
        let (source, damages, window_len_ms) = (self.source(), &self.damages, self.config.window_ms);
        DiskReadContext { source, damages, shards: Some(&self.shards), window_len_ms, patience: None }
    }

    pub(crate) fn log(&self) -> Result<&Arc<Log>, Error> {
        self.log.get().ok_or_else(|| Error::Closed("it is being opened".to_owned()))
    }

    pub(crate) fn log_epoch_at(&self, shard: ShardId, seq: Seq) -> Option<Epoch> {
        self.log.get()?.epoch_at(shard, seq)
    }

    /// Syncs the WAL regardless of the fsync mode. Does nothing during startup.
    pub(crate) fn sync_log(&self) -> Result<(), Error> {
        self.log.get().map_or(Ok(()), |log| log.sync())
    }

    /// Applies an entry to its shard's head. A failure fences only that shard.
    pub(crate) fn apply(&self, entry: &Entry) -> Result<(), Error> {
        // The shard may have been dropped since the append.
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
        for (counter, count) in self.applied_records.iter().zip(applied.records.iter()) {
            counter.fetch_add(count, Ordering::Relaxed);
        }
        self.deleted_samples.fetch_add(applied.deleted, Ordering::Relaxed);
        Ok(())
    }

    /// Moves the samples of a shard's large memtables to scratch files.
    pub(crate) fn spill(&self, handle: &ShardHandle) -> Result<(), Error> {
        let mut shard = handle.state.write();
        let spilled = shard.spill(&self.config.dir);
        handle.note_memory(shard.bytes() as u64);
        spilled
    }

    /// Returns the last WAL entry that a shard no longer needs, or `None` for an unknown shard.
    pub(crate) fn base_seq(&self, shard: ShardId) -> Option<Seq> {
        self.find(shard).map(|handle| handle.state.read().base.seq)
    }

    /// Allocates a generation number in a window. The caller holds the flush lock.
    pub(crate) fn next_generation(&self, window_ms: i64) -> u32 {
        let last = |handle: &Arc<ShardHandle>| {
            let state = handle.state.read();
            state.manifest.get(&window_ms).and_then(|manifest| Some(manifest.last()?.number))
        };
        let known = self.handles().iter().filter_map(last).max();
        self.generations.next(window_ms, known.unwrap_or(0))
    }

    /// Reads all manifest entries and reserves their generation numbers.
    pub(crate) fn read_manifest(&self, known: &BTreeSet<Vec<u8>>) -> Result<Manifest, Error> {
        self.read_manifest_with_doubts(known, &|_, _, _| false)
    }

    /// Like [`StoreCore::read_manifest`], but sets aside the entries that `is_suspect` selects.
    pub(crate) fn read_manifest_with_doubts(
        &self,
        known: &BTreeSet<Vec<u8>>,
        is_doubtful: Doubt<'_>,
    ) -> Result<Manifest, Error> {
        let manifest = Manifest::read_with_doubts(&self.rocks, self.config.window_ms, known, is_doubtful)?;
        manifest.highest.iter().for_each(|(window_ms, number)| self.generations.note(*window_ms, *number));
        Ok(manifest)
    }
}

/// Applies durable WAL entries to the shards.
pub(crate) struct Applier(pub(crate) Arc<StoreCore>);

impl Sink for Applier {
    fn apply(&mut self, entry: &Entry) -> Result<(), Error> {
        self.0.apply(entry)
    }
}
