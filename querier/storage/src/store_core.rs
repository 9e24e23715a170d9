//! The state that all components of a store share: configuration, RocksDB, the WAL and the shards.
//!
//! `Flusher`, `Compactor`, `Recovery` and `LedgerWriter` each hold the core and own the rest of their state.
//! The core refers to none of them, so readers and the WAL's apply thread cannot start maintenance.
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

pub(crate) mod checkpoint;
pub(crate) mod locks;
pub(crate) mod months;
pub(crate) mod replay;
mod scrub_marker;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use tricord_model::downsampling::MAX_INTERVAL_MS;
use tricord_model::{Epoch, RetentionClass, Seq, ShardId, Tenant};
use tricord_rocks::RocksDb;

use crate::cold::fetch::ObjectFetcher;
use crate::cold::source::ColdReadContext;
use crate::cold::{ColdConnection, not_configured};
use crate::config::{StoreConfig, WalEntry};
use crate::error::Error;
use crate::expiry::{ExpiryDecision, ExpiryEntry, ExpiryTarget};
use crate::generation::corruption::CorruptionRegistry;
use crate::generation::{DiskReadContext, ReadCache};
use crate::ingest::RETRY_PERIOD_MS;
use crate::keys::GenerationId;
use crate::manifest::{GenerationAllocator, IsSuspectFn, RetentionClasses, StoredManifest};
use crate::shard::Shard;
use crate::shard::handle::{ShardHandle, ShardRegistry};
use crate::shard::state::StateRows;
use crate::signal::SIGNALS;
use crate::wal::{EntryApplier, Wal};
use locks::MaintenanceLocks;
use replay::ensure_replayed;
use scrub_marker::ScrubMarker;

/// Expired generations that stay for a tenant of a longer class, each with one such tenant. `None` means that the
/// generation's tenants cannot be read.
type HeldGenerations = BTreeMap<(ShardId, GenerationId), Option<Tenant>>;

/// Shared state of a store.
pub(crate) struct StoreCore {
    pub(crate) config: StoreConfig,
    pub(crate) rocks: Arc<RocksDb>,
    pub(crate) state_rows: StateRows,
    pub(crate) cache: ReadCache,
    pub(crate) classes: RetentionClasses,
    /// The held generations of each class.
    pub(crate) held_generations: parking_lot::Mutex<BTreeMap<u8, HeldGenerations>>,
    pub(crate) shards: ShardRegistry,
    pub(crate) locks: MaintenanceLocks,
    pub(crate) generations: GenerationAllocator,
    pub(crate) corruptions: CorruptionRegistry,
    pub(crate) cold: ColdConnection,
    pub(crate) scrub_marker: ScrubMarker,
    /// See [`Store::set_downsampling_enabled`](crate::Store::set_downsampling_enabled).
    pub(crate) is_downsampling_enabled: AtomicBool,
    /// Records applied since startup, by signal.
    pub(crate) applied_records: [AtomicU64; SIGNALS.len()],
    /// Samples that deletes have removed from memtables since startup.
    pub(crate) deleted_samples: AtomicU64,
    /// The time for which all shards detect retries, as of the last round of maintenance.
    pub(crate) retry_covered_ms: AtomicU64,
    /// Whether the resident memory of the process is near its limit.
    pub(crate) is_process_memory_low: AtomicBool,
    /// Unset until startup has restored the shards.
    pub(crate) wal: OnceLock<Arc<Wal>>,
}

impl StoreCore {
    /// Creates a core without shards and without a WAL.
    pub(crate) fn new(config: StoreConfig, rocks: RocksDb, classes: RetentionClasses) -> Self {
        let rocks = Arc::new(rocks);
        Self {
            state_rows: StateRows::new(Arc::clone(&rocks), config.window_ms),
            cache: ReadCache::new(config.read_cache_bytes, config.hash_seed),
            scrub_marker: ScrubMarker::load(&config.dir),
            config,
            rocks,
            classes,
            held_generations: Default::default(),
            shards: ShardRegistry::default(),
            locks: MaintenanceLocks::default(),
            generations: GenerationAllocator::default(),
            corruptions: CorruptionRegistry::default(),
            cold: ColdConnection::new(),
            is_downsampling_enabled: AtomicBool::new(false),
            applied_records: Default::default(),
            deleted_samples: AtomicU64::new(0),
            retry_covered_ms: AtomicU64::new(RETRY_PERIOD_MS.unsigned_abs()),
            is_process_memory_low: AtomicBool::new(false),
            wal: OnceLock::new(),
        }
    }

    /// Returns a shard after replaying it if necessary. Callers that need only epochs, positions, manifests
    /// or statistics use `shards` directly, which never waits for the replay.
    pub(crate) fn find(&self, shard: ShardId) -> Option<Arc<ShardHandle>> {
        self.shards.find(shard).inspect(|handle| _ = ensure_replayed(self, handle))
    }

    /// Like [`StoreCore::find`], but returns [`Error::UnknownShard`] if this node does not have the shard.
    pub(crate) fn handle(&self, shard: ShardId) -> Result<Arc<ShardHandle>, Error> {
        self.find(shard).ok_or(Error::UnknownShard(shard))
    }

    /// Returns all shards after replaying them if necessary.
    pub(crate) fn handles(&self) -> Vec<Arc<ShardHandle>> {
        let all = self.shards.all();
        all.iter().for_each(|handle| _ = ensure_replayed(self, handle));
        all
    }

    pub(crate) fn memory(&self) -> u64 {
        self.shards.memory_bytes() + self.wal.get().map_or(0, |wal| wal.queued_bytes())
    }

    pub(crate) fn cold_context(&self) -> ColdReadContext<'_> {
        ColdReadContext { connection: &self.cold, classes: &self.classes }
    }

    /// The context for a `GenerationReader` that may block on I/O.
    pub(crate) fn read_context(&self) -> DiskReadContext<'_> {
        DiskReadContext {
            rocks: &self.rocks,
            cold: Some(self.cold_context()),
            corruptions: &self.corruptions,
            shards: Some(&self.shards),
            window_len_ms: self.config.window_ms,
            io_policy: None,
        }
    }

    /// Returns whether a handle is still that of its shard, which may have been removed or replaced.
    pub(crate) fn is_registered(&self, handle: &ShardHandle) -> bool {
        self.find(handle.id).is_some_and(|current| std::ptr::eq(&*current, handle))
    }

    pub(crate) fn wal(&self) -> Result<&Arc<Wal>, Error> {
        self.wal.get().ok_or_else(|| Error::Closed("the store is still opening".to_owned()))
    }

    pub(crate) fn wal_epoch_at(&self, shard: ShardId, seq: Seq) -> Option<Epoch> {
        self.wal.get()?.epoch_at(shard, seq)
    }

    /// Syncs the WAL regardless of the fsync mode. Does nothing during startup.
    pub(crate) fn sync_wal(&self) -> Result<(), Error> {
        self.wal.get().map_or(Ok(()), |wal| wal.sync())
    }

    /// Applies an entry to its shard's head. A failure fences only that shard.
    pub(crate) fn apply(&self, entry: &WalEntry) -> Result<(), Error> {
        // The shard may have been dropped since the append.
        self.find(entry.shard).map_or(Ok(()), |handle| self.apply_to(&handle, entry))
    }

    pub(crate) fn apply_to(&self, handle: &ShardHandle, entry: &WalEntry) -> Result<(), Error> {
        let applied = {
            let mut shard = handle.state.write();
            shard.check_not_fenced()?;
            let applied = match shard.apply(entry) {
                Ok(applied) => applied,
                Err(error) => {
                    tracing::error!(%error, "cannot apply WAL entry; the shard is fenced until it is resynced from another \
                         replica");
                    shard.fence(error.clone());
                    return Err(error);
                }
            };
            handle.record_memory_usage(&shard);
            applied
        };

        for (counter, count) in self.applied_records.iter().zip(applied.records.iter()) {
            counter.fetch_add(count, Ordering::Relaxed);
        }
        self.deleted_samples.fetch_add(applied.deleted_samples, Ordering::Relaxed);
        Ok(())
    }

    /// Moves the samples of a shard's large memtables to scratch files.
    pub(crate) fn spill(&self, handle: &ShardHandle) -> Result<(), Error> {
        let mut shard = handle.state.write();
        let spilled = shard.spill(&self.config.dir);
        handle.record_memory_usage(&shard);
        spilled
    }

    /// Returns the last WAL entry that a shard no longer needs, or `None` for an unknown shard.
    pub(crate) fn base_seq(&self, shard: ShardId) -> Option<Seq> {
        self.find(shard).map(|handle| handle.state.read().base.seq)
    }

    /// Allocates a generation number in a window. The caller holds the flush lock.
    pub(crate) fn next_generation(&self, window_ms: i64) -> u32 {
        let last_generation = |handle: &Arc<ShardHandle>| {
            let state = handle.state.read();
            state
                .manifest
                .get(&window_ms)
                .and_then(|manifest| manifest.iter().map(|entry| entry.number).max())
        };
        let highest = self.handles().iter().filter_map(last_generation).max();
        self.generations.allocate(window_ms, highest.unwrap_or(0))
    }

    /// Reads all manifest entries and reserves their generation numbers.
    pub(crate) fn read_manifest(
        &self,
        known_generations: &BTreeSet<Vec<u8>>,
    ) -> Result<StoredManifest, Error> {
        self.read_manifest_with_suspects(known_generations, &|_, _, _| false)
    }

    /// Like [`StoreCore::read_manifest`], but sets aside the entries that `is_suspect` selects.
    pub(crate) fn read_manifest_with_suspects(
        &self,
        known_generations: &BTreeSet<Vec<u8>>,
        is_suspect: IsSuspectFn<'_>,
    ) -> Result<StoredManifest, Error> {
        let manifest = StoredManifest::read_with_suspects(
            &self.rocks,
            self.config.window_ms,
            known_generations,
            is_suspect,
        )?;
        manifest
            .highest_numbers
            .iter()
            .for_each(|(window_ms, number)| self.generations.mark_used(*window_ms, *number));
        Ok(manifest)
    }

    /// Returns the retention period of a class in a shard, or `None` if it is unlimited.
    pub(crate) fn retention_ms(&self, shard: &Shard, class: u8) -> Option<i64> {
        let configured_ms = self.classes.retention_ms(class)?;
        if self.config.has_explicit_retention || self.classes.name(class) != Some(RetentionClass::DEFAULT) {
            return Some(configured_ms);
        }

        let target = ExpiryTarget::Class(RetentionClass::DEFAULT.to_owned());
        let stored_ms = shard.expiry.as_ref().and_then(|entry| entry.decision.age_ms(&target)).unwrap_or(0);
        (stored_ms != i64::MAX).then_some(configured_ms.max(stored_ms))
    }

    /// Returns the entry that determines what a shard may delete. Only a standalone store uses `now_ms`.
    pub(crate) fn expiry(&self, shard: &Shard, now_ms: i64) -> ExpiryEntry {
        if !self.config.requires_expiry_entries {
            let decision = ExpiryDecision::new(&ExpiryTarget::ages(&self.config.retention), now_ms);
            return ExpiryEntry { seq: Seq(u64::MAX), decision: Arc::new(decision) };
        }

        let mut entries = shard.expiry.iter().chain(&shard.previous_expiry);
        let committed = entries.find(|entry| entry.seq <= shard.committed.get());
        committed.cloned().unwrap_or_else(|| ExpiryEntry { seq: Seq(0), decision: Arc::default() })
    }

    /// Returns the connection to cold storage.
    pub(crate) fn cold(&self) -> Result<&ObjectFetcher, Error> {
        self.cold.get().ok_or_else(not_configured)
    }

    /// Returns whether compactions may store downsampled series. No interval may span two windows.
    pub(crate) fn writes_downsampled(&self) -> bool {
        !self.config.retention.downsampling().is_empty()
            && self.is_downsampling_enabled.load(Ordering::Relaxed)
            && self.config.window_ms % MAX_INTERVAL_MS == 0
    }
}

/// Applies durable WAL entries to the shards.
pub(crate) struct ShardApplier(pub(crate) Arc<StoreCore>);

impl EntryApplier for ShardApplier {
    fn apply(&mut self, entry: &WalEntry) -> Result<(), Error> {
        self.0.apply(entry)
    }
}
