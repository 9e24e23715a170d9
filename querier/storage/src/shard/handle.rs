//! A shard with its lock, and what is known of it without taking that.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::RwLock;
use tricord_model::{Seq, ShardId};

use super::Shard;
use crate::Error;

/// The shards of a store, whether they are back in memory after a start or not.
#[derive(Default)]
pub(crate) struct Shards(RwLock<BTreeMap<ShardId, Arc<ShardHandle>>>);

impl Shards {
    /// A shard, where it is here.
    pub(crate) fn find(&self, shard: ShardId) -> Option<Arc<ShardHandle>> {
        self.0.read().get(&shard).cloned()
    }

    /// All of them, ascending.
    pub(crate) fn all(&self) -> Vec<Arc<ShardHandle>> {
        self.0.read().values().cloned().collect()
    }

    /// The numbers of all of them, ascending.
    pub(crate) fn ids(&self) -> Vec<ShardId> {
        self.0.read().keys().copied().collect()
    }

    /// The memory of all of them as last measured, in bytes.
    pub(crate) fn memory(&self) -> u64 {
        self.0.read().values().map(|handle| handle.memory()).sum()
    }

    /// Puts a shard in the place of what was there.
    pub(crate) fn put(&self, handle: Arc<ShardHandle>) {
        self.0.write().insert(handle.id, handle);
    }

    /// Puts a shard there, unless there is one.
    pub(crate) fn put_new(&self, handle: Arc<ShardHandle>) {
        self.0.write().entry(handle.id).or_insert(handle);
    }

    /// Takes a shard out.
    pub(crate) fn remove(&self, shard: ShardId) {
        let removed = self.0.write().remove(&shard);
        // What is large goes when the lock is free again.
        drop(removed);
    }

    /// Puts these in the place of all others.
    pub(crate) fn replace(&self, shards: BTreeMap<ShardId, Arc<ShardHandle>>) {
        *self.0.write() = shards;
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
