//! Shard handles and the store's registry of them. A handle has a shard's lock and the values that are
//! readable without it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, RwLock};
use tricord_model::{Seq, ShardId};

use super::Shard;
use super::commit_position::CommitPosition;
use super::flushed_tenants::FlushedTenants;
use super::scan_throttle::ScanThrottle;
use crate::Error;
use crate::generation::LiveGenerations;
use crate::manifest::ManifestEntry;

/// The work after which a long scan releases a shard's lock, which takes a few milliseconds. Visiting one series, label
/// value or catalog record has a cost of 1.
pub(crate) const MAX_COST_PER_LOCK: usize = if cfg!(test) { 32 } else { 4096 };

/// All shards of a store, including those that are not replayed yet.
#[derive(Default)]
pub(crate) struct ShardRegistry {
    list: RwLock<ShardList>,
    /// Number of shards whose WAL replay has not finished. Shards added after startup need none, and a shard
    /// is replayed before it is removed.
    pending_replays: AtomicUsize,
}

/// Shards in ascending ID order. The set rarely changes and most queries read all shards, so the slice is
/// shared.
#[derive(Default)]
struct ShardList {
    ids: Vec<ShardId>,
    handles: Arc<[Arc<ShardHandle>]>,
}

impl ShardList {
    fn from_map(shards: BTreeMap<ShardId, Arc<ShardHandle>>) -> Self {
        Self { ids: shards.keys().copied().collect(), handles: shards.into_values().collect() }
    }

    fn get(&self, shard: ShardId) -> Option<&Arc<ShardHandle>> {
        self.handles.get(self.ids.binary_search(&shard).ok()?)
    }
}

impl ShardRegistry {
    /// Modifies the set of shards. The previous list is dropped after the lock is released, because freeing a
    /// shard can be slow.
    fn update(&self, modify: impl FnOnce(&mut BTreeMap<ShardId, Arc<ShardHandle>>)) {
        let mut list = self.list.write();
        let mut shards = list.handles.iter().map(|handle| (handle.id, Arc::clone(handle))).collect();
        modify(&mut shards);
        let _previous = std::mem::replace(&mut *list, ShardList::from_map(shards));
        drop(list);
    }

    /// Returns a shard if this node has it.
    pub(crate) fn find(&self, shard: ShardId) -> Option<Arc<ShardHandle>> {
        self.list.read().get(shard).cloned()
    }

    /// Returns the requested shards that this node has.
    pub(crate) fn find_all(&self, shards: &[ShardId]) -> Arc<[Arc<ShardHandle>]> {
        let list = self.list.read();
        if list.ids == shards {
            Arc::clone(&list.handles)
        } else {
            shards.iter().filter_map(|shard| list.get(*shard).cloned()).collect()
        }
    }

    /// Returns all shards in ascending ID order.
    pub(crate) fn all(&self) -> Vec<Arc<ShardHandle>> {
        self.list.read().handles.to_vec()
    }

    /// Returns whether every shard is replayed. Takes no lock.
    pub(crate) fn are_replayed(&self) -> bool {
        self.pending_replays.load(Ordering::Acquire) == 0
    }

    /// Records that the replay of one shard has finished, successfully or not.
    pub(crate) fn finish_replay(&self) {
        self.pending_replays.fetch_sub(1, Ordering::Release);
    }

    /// Returns the IDs of all shards in ascending order.
    pub(crate) fn ids(&self) -> Vec<ShardId> {
        self.list.read().ids.clone()
    }

    /// Returns the total memory usage of all shards, as last measured.
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.list.read().handles.iter().map(|handle| handle.memory_bytes()).sum()
    }

    /// Returns the part of [`Self::memory_bytes`] that a flush does not free.
    pub(crate) fn series_bytes(&self) -> u64 {
        self.list.read().handles.iter().map(|handle| handle.series_bytes.load(Ordering::Relaxed)).sum()
    }

    /// Inserts a shard, replacing any shard with the same ID.
    pub(crate) fn insert(&self, handle: Arc<ShardHandle>) {
        self.update(|shards| _ = shards.insert(handle.id, handle));
    }

    pub(crate) fn insert_if_absent(&self, handle: Arc<ShardHandle>) {
        self.update(|shards| _ = shards.entry(handle.id).or_insert(handle));
    }

    pub(crate) fn remove(&self, shard: ShardId) {
        self.update(|shards| _ = shards.remove(&shard));
    }

    /// Sets the shards found at startup, none of which is replayed yet.
    pub(crate) fn restore(&self, shards: BTreeMap<ShardId, Arc<ShardHandle>>) {
        self.pending_replays.store(shards.len(), Ordering::Release);
        *self.list.write() = ShardList::from_map(shards);
    }
}

impl LiveGenerations for ShardRegistry {
    fn is_live(&self, shard: ShardId, window_ms: i64, entry: &ManifestEntry) -> bool {
        let Some(handle) = self.find(shard) else { return false };
        // The caller may already hold this lock. Ignore `deletes_applied_through`, which a purge may have
        // updated in the meantime.
        let state = handle.state.read_recursive();
        let mut manifest = state.manifest.get(&window_ms).into_iter().flatten();
        manifest.any(|listed| {
            ManifestEntry { deletes_applied_through: entry.deletes_applied_through, ..*listed } == *entry
        })
    }
}

/// The data of a shard that remains to be replayed after startup.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PendingReplay {
    /// Whether the state rows must be loaded.
    pub(crate) has_rows: bool,
    /// The last WAL entry to apply.
    pub(crate) through: Seq,
    /// The total size of the entries to apply.
    pub(crate) bytes: u64,
}

/// A shard with its lock, and the values that are readable without the lock.
pub(crate) struct ShardHandle {
    pub(crate) id: ShardId,
    pub(crate) state: RwLock<Shard>,
    pub(crate) committed: CommitPosition,
    was_fenced: Arc<AtomicBool>,
    pub(crate) pending_replay: PendingReplay,
    /// Set once the replay has finished.
    pub(crate) replay_result: OnceLock<Result<(), Error>>,
    /// The shard's memory usage as last measured. It is cached so that summing all shards takes no shard
    /// lock.
    memory_bytes: AtomicU64,
    /// The part of `memory_bytes` that is not in memtables.
    series_bytes: AtomicU64,
    /// A lagging replica needs the WAL entries after this one. `u64::MAX` means that no replica is lagging.
    retain_wal_after: AtomicU64,
    /// The shard's base as recorded in the ledger.
    ledger_base: AtomicU64,
    pub(super) scan_throttle: Mutex<ScanThrottle>,
    pub(crate) flushed_tenants: Mutex<FlushedTenants>,
}

impl ShardHandle {
    /// Creates a handle for a shard that needs no replay.
    pub(crate) fn new(shard: Shard) -> Arc<Self> {
        Self::from_parts(shard, PendingReplay::default(), Ok(()).into())
    }

    /// Creates a handle for a shard that must be replayed before use.
    pub(crate) fn with_pending_replay(shard: Shard, pending_replay: PendingReplay) -> Arc<Self> {
        Self::from_parts(shard, pending_replay, OnceLock::new())
    }

    fn from_parts(
        shard: Shard,
        pending_replay: PendingReplay,
        replay_result: OnceLock<Result<(), Error>>,
    ) -> Arc<Self> {
        let memory_bytes = AtomicU64::new(0);
        let retain_wal_after = AtomicU64::new(u64::MAX);
        let ledger_base = AtomicU64::new(0);
        let id = shard.id;
        let committed = shard.committed.clone();
        let was_fenced = Arc::clone(&shard.was_fenced);
        let state = RwLock::new(shard);
        let handle = Self {
            id,
            state,
            committed,
            was_fenced,
            pending_replay,
            replay_result,
            memory_bytes,
            series_bytes: AtomicU64::new(0),
            retain_wal_after,
            ledger_base,
            scan_throttle: Mutex::default(),
            flushed_tenants: Mutex::default(),
        };
        handle.update_memory_usage();
        Arc::new(handle)
    }

    /// Returns the error that fenced the shard, if it is fenced. Takes no lock if the shard has always been intact.
    pub(crate) fn fence_error(&self) -> Option<Error> {
        if self.was_fenced.load(Ordering::Acquire) { self.state.read().corruption.clone() } else { None }
    }

    /// Returns the entry after which a lagging replica needs the WAL, if there is such a replica.
    pub(crate) fn retain_wal_after(&self) -> Option<Seq> {
        Some(self.retain_wal_after.load(Ordering::Relaxed)).filter(|seq| *seq < u64::MAX).map(Seq)
    }

    /// Returns the shard's base as recorded in the ledger.
    pub(crate) fn ledger_base(&self) -> Seq {
        Seq(self.ledger_base.load(Ordering::Acquire))
    }

    pub(crate) fn set_ledger_base(&self, base: Seq) {
        self.ledger_base.store(base.0, Ordering::Release);
    }

    pub(crate) fn update_memory_usage(&self) {
        self.record_memory_usage(&self.state.read());
    }

    /// Retains the WAL entries after `after` for a lagging replica. `None` releases them.
    pub(crate) fn set_retain_wal_after(&self, after: Option<Seq>) {
        self.retain_wal_after.store(after.map_or(u64::MAX, |seq| seq.0), Ordering::Relaxed);
    }

    /// Returns the shard's memory usage as last measured.
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.memory_bytes.load(Ordering::Relaxed)
    }

    /// Like [`ShardHandle::update_memory_usage`], for a caller that holds the shard's lock.
    pub(crate) fn record_memory_usage(&self, shard: &Shard) {
        let bytes = shard.bytes();
        self.memory_bytes.store(bytes as u64, Ordering::Relaxed);
        self.series_bytes.store(bytes.saturating_sub(shard.memtable_bytes) as u64, Ordering::Relaxed);
    }
}
