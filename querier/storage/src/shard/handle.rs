//! A shard with its lock, and what is known of it without taking that.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::RwLock;
use tricord_model::{Seq, ShardId};

use super::Shard;
use crate::Error;

/// The shards of a store, whether they are back in memory after a start or not.
#[derive(Default)]
pub(crate) struct Shards {
    all: RwLock<All>,
    /// Number of shards whose WAL replay has not finished. Shards added after startup need none, and a shard is replayed
    /// before it is removed.
    pending_replays: AtomicUsize,
}

/// Shards by ascending number. They seldom change, and most queries ask for all.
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
    /// Changes which there are. What is large goes when the lock is free again.
    fn change(&self, change: impl FnOnce(&mut BTreeMap<ShardId, Arc<ShardHandle>>)) {
        let mut all = self.all.write();
        let mut shards = all.handles.iter().map(|handle| (handle.id, Arc::clone(handle))).collect();
        change(&mut shards);
        let _former = std::mem::replace(&mut *all, All::of(shards));
        drop(all);
    }

    /// A shard, where it is here.
    pub(crate) fn find(&self, shard: ShardId) -> Option<Arc<ShardHandle>> {
        self.all.read().get(shard).cloned()
    }

    /// Those of some shards that are here.
    pub(crate) fn find_all(&self, shards: &[ShardId]) -> Arc<[Arc<ShardHandle>]> {
        let all = self.all.read();
        match all.ids == shards {
            true => Arc::clone(&all.handles),
            false => shards.iter().filter_map(|shard| all.get(*shard).cloned()).collect(),
        }
    }

    /// All of them, ascending.
    pub(crate) fn all(&self) -> Vec<Arc<ShardHandle>> {
        self.all.read().handles.to_vec()
    }

    /// Whether every shard is replayed. Takes no lock.
    pub(crate) fn are_replayed(&self) -> bool {
        self.pending_replays.load(Ordering::Acquire) == 0
    }

    /// Records that the replay of one shard has finished, successfully or not.
    pub(crate) fn finish_replay(&self) {
        self.pending_replays.fetch_sub(1, Ordering::Release);
    }

    /// The numbers of all of them, ascending.
    pub(crate) fn ids(&self) -> Vec<ShardId> {
        self.all.read().ids.clone()
    }

    /// The memory of all of them as last measured, in bytes.
    pub(crate) fn memory(&self) -> u64 {
        self.all.read().handles.iter().map(|handle| handle.memory()).sum()
    }

    /// Puts a shard in the place of what was there.
    pub(crate) fn put(&self, handle: Arc<ShardHandle>) {
        self.change(|shards| _ = shards.insert(handle.id, handle));
    }

    /// Puts a shard there, unless there is one.
    pub(crate) fn put_new(&self, handle: Arc<ShardHandle>) {
        self.change(|shards| _ = shards.entry(handle.id).or_insert(handle));
    }

    /// Takes a shard out.
    pub(crate) fn remove(&self, shard: ShardId) {
        self.change(|shards| _ = shards.remove(&shard));
    }

    /// Sets the shards found at startup, none of which is replayed yet.
    pub(crate) fn restore(&self, shards: BTreeMap<ShardId, Arc<ShardHandle>>) {
        self.pending_replays.store(shards.len(), Ordering::Release);
        *self.all.write() = All::of(shards);
    }
}

/// What a start has left to be read of a shard.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Unread {
    /// Whether its rows are among that.
    pub(crate) has_rows: bool,
    /// The last entry.
    pub(crate) through: Seq,
    /// Bytes of the entries.
    pub(crate) bytes: u64,
}

/// A shard with its lock.
pub(crate) struct ShardHandle {
    pub(crate) id: ShardId,
    pub(crate) state: RwLock<Shard>,
    pub(crate) unread: Unread,
    /// How reading that has gone, once it has.
    pub(crate) read_back: OnceLock<Result<(), Error>>,
    /// The shard's memory as last measured, so that the sum needs no locks.
    bytes: AtomicU64,
    /// The entry after which a replica that lags wants the log; `u64::MAX` while none does.
    held: AtomicU64,
    /// The base that the manifest copy says.
    copied_base: AtomicU64,
}

impl ShardHandle {
    /// Of a shard that is whole.
    pub(crate) fn new(shard: Shard) -> Arc<Self> {
        Self::of(shard, Unread::default(), Ok(()).into())
    }

    /// Of a shard that is not back in memory yet.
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

    /// The entry after which a replica that lags wants the log.
    pub(crate) fn held(&self) -> Option<Seq> {
        Some(self.held.load(Ordering::Relaxed)).filter(|seq| *seq < u64::MAX).map(Seq)
    }

    /// The base that the manifest copy says.
    pub(crate) fn copied_base(&self) -> Seq {
        Seq(self.copied_base.load(Ordering::Acquire))
    }

    /// Notes the base that the manifest copy says.
    pub(crate) fn note_manifest_copy(&self, base: Seq) {
        self.copied_base.store(base.0, Ordering::Release);
    }

    pub(crate) fn measure(&self) {
        self.note_memory(self.state.read().bytes() as u64);
    }

    /// Says after which entry a replica that lags wants the log (`None`: none lacks any).
    pub(crate) fn hold(&self, after: Option<Seq>) {
        self.held.store(after.map_or(u64::MAX, |seq| seq.0), Ordering::Relaxed);
    }

    /// The shard's memory as last measured, in bytes.
    pub(crate) fn memory(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Notes the shard's memory.
    pub(crate) fn note_memory(&self, bytes: u64) {
        self.bytes.store(bytes, Ordering::Relaxed);
    }
}
