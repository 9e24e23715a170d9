//! Shard handles and the store's registry of them. A handle has a shard's lock and the values that are
//! readable without it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::RwLock;
use tricord_model::{Seq, ShardId};

use super::Shard;
use crate::Error;

/// All shards of a store, including those that are not replayed yet.
#[derive(Default)]
pub(crate) struct Shards {
    all: RwLock<All>,
    /// Number of shards whose WAL replay has not finished. Shards added after startup need none, and a shard
    /// is replayed before it is removed.
    pending_replays: AtomicUsize,
}

/// Shards in ascending ID order. The set rarely changes and most queries read all shards, so the slice is
/// shared.
#[derive(Default)]
struct All {
    ids: Vec<ShardId>,
    handles: Arc<[Arc<ShardHandle>]>,
}

impl All {
    fn of(shards: BTreeMap<ShardId, Arc<ShardHandle>>) -> Self {
        Self { ids: shards.keys().copied().collect(), handles: shards.into_values().collect() }
    }

    fn get(&self, shard: ShardId) -> Option<&Arc<ShardHandle>> {
        self.handles.get(self.ids.binary_search(&shard).ok()?)
    }
}

impl Shards {
    /// Modifies the set of shards. The previous list is dropped after the lock is released, because freeing a
    /// shard can be slow.
    fn change(&self, change: impl FnOnce(&mut BTreeMap<ShardId, Arc<ShardHandle>>)) {
        let mut all = self.all.write();
        let mut shards = all.handles.iter().map(|handle| (handle.id, Arc::clone(handle))).collect();
        change(&mut shards);
        let _former = std::mem::replace(&mut *all, All::of(shards));
        drop(all);
    }

    /// Returns a shard if this node has it.
    pub(crate) fn find(&self, shard: ShardId) -> Option<Arc<ShardHandle>> {
        self.all.read().get(shard).cloned()
    }

    /// Returns the requested shards that this node has.
    pub(crate) fn find_all(&self, shards: &[ShardId]) -> Arc<[Arc<ShardHandle>]> {
        let all = self.all.read();
        match all.ids == shards {
            true => Arc::clone(&all.handles),
            false => shards.iter().filter_map(|shard| all.get(*shard).cloned()).collect(),
        }
    }

    /// Returns all shards in ascending ID order.
    pub(crate) fn all(&self) -> Vec<Arc<ShardHandle>> {
        self.all.read().handles.to_vec()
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
        self.all.read().ids.clone()
    }

    /// Returns the total memory usage of all shards, as last measured.
    pub(crate) fn memory(&self) -> u64 {
        self.all.read().handles.iter().map(|handle| handle.memory()).sum()
    }

    /// Inserts a shard, replacing any shard with the same ID.
    pub(crate) fn put(&self, handle: Arc<ShardHandle>) {
        self.change(|shards| _ = shards.insert(handle.id, handle));
    }

    pub(crate) fn put_new(&self, handle: Arc<ShardHandle>) {
        self.change(|shards| _ = shards.entry(handle.id).or_insert(handle));
    }

    pub(crate) fn remove(&self, shard: ShardId) {
        self.change(|shards| _ = shards.remove(&shard));
    }

    /// Sets the shards found at startup, none of which is replayed yet.
    pub(crate) fn restore(&self, shards: BTreeMap<ShardId, Arc<ShardHandle>>) {
        self.pending_replays.store(shards.len(), Ordering::Release);
        *self.all.write() = All::of(shards);
    }
}

/// The data of a shard that remains to be replayed after startup.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Unread {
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
    pub(crate) unread: Unread,
    /// Set once the replay has finished.
    pub(crate) read_back: OnceLock<Result<(), Error>>,
    /// The shard's memory usage as last measured. It is cached so that summing all shards takes no shard
    /// lock.
    bytes: AtomicU64,
    /// A lagging replica needs the WAL entries after this one. `u64::MAX` means that no replica is lagging.
    held: AtomicU64,
    /// The shard's base as recorded in the ledger.
    copied_base: AtomicU64,
}

impl ShardHandle {
    /// Creates a handle for a shard that needs no replay.
    pub(crate) fn new(shard: Shard) -> Arc<Self> {
        Self::of(shard, Unread::default(), Ok(()).into())
    }

    /// Creates a handle for a shard that must be replayed before use.
    pub(crate) fn unread(shard: Shard, unread: Unread) -> Arc<Self> {
        Self::of(shard, unread, OnceLock::new())
    }

    fn of(shard: Shard, unread: Unread, read_back: OnceLock<Result<(), Error>>) -> Arc<Self> {
        let (bytes, held, copied_base) = (AtomicU64::new(0), AtomicU64::new(u64::MAX), AtomicU64::new(0));
        let (id, state) = (shard.id, RwLock::new(shard));
        let handle = Self { id, state, unread, read_back, bytes, held, copied_base };
        handle.measure();
        Arc::new(handle)
    }

    /// Returns the entry after which a lagging replica needs the WAL, if there is such a replica.
    pub(crate) fn held(&self) -> Option<Seq> {
        Some(self.held.load(Ordering::Relaxed)).filter(|seq| *seq < u64::MAX).map(Seq)
    }

    /// Returns the shard's base as recorded in the ledger.
    pub(crate) fn copied_base(&self) -> Seq {
        Seq(self.copied_base.load(Ordering::Acquire))
    }

    pub(crate) fn note_manifest_copy(&self, base: Seq) {
        self.copied_base.store(base.0, Ordering::Release);
    }

    pub(crate) fn measure(&self) {
        self.note_memory(self.state.read().bytes() as u64);
    }

    /// Retains the WAL entries after `after` for a lagging replica. `None` releases them.
    pub(crate) fn hold(&self, after: Option<Seq>) {
        self.held.store(after.map_or(u64::MAX, |seq| seq.0), Ordering::Relaxed);
    }

    /// Returns the shard's memory usage as last measured.
    pub(crate) fn memory(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn note_memory(&self, bytes: u64) {
        self.bytes.store(bytes, Ordering::Relaxed);
    }
}
