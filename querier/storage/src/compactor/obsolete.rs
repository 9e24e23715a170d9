//! Generations that a compaction has replaced. They are removed after their last reader has finished.

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use tricord_model::ShardId;

use crate::Error;
use crate::keys::{self, GenerationId};
use crate::shard::handle::ShardHandle;
use crate::store_core::StoreCore;

/// Queue of replaced generations that may still have readers.
#[derive(Default)]
pub(crate) struct ObsoleteGenerations {
    /// The guard that new readers receive.
    current: Mutex<Arc<()>>,
    waiting: Mutex<VecDeque<ObsoleteBatch>>,
}

/// The generations that one compaction replaced.
struct ObsoleteBatch {
    /// Held by the readers that started before the replacement.
    guard: Arc<()>,
    generations: Vec<(GenerationId, Arc<ShardHandle>)>,
    has_month: bool,
}

impl ObsoleteGenerations {
    /// Returns a read guard. Acquire it before reading a shard's manifest.
    pub(crate) fn guard(&self) -> Arc<()> {
        Arc::clone(&self.current.lock())
    }

    /// Queues generations that are no longer in any manifest that a new reader can see.
    pub(crate) fn push(&self, generations: Vec<(GenerationId, Arc<ShardHandle>)>, has_month: bool) {
        let guard = std::mem::take(&mut *self.current.lock());
        self.waiting.lock().push_back(ObsoleteBatch { guard, generations, has_month });
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.lock().is_empty()
    }

    /// Returns whether a replaced month may still have readers.
    pub(super) fn has_month(&self) -> bool {
        self.waiting.lock().iter().any(|batch| batch.has_month)
    }

    /// Removes and returns the oldest batch if it has no readers. Batches must be removed in order, because a
    /// reader may use any generation that was replaced after it started.
    pub(super) fn pop(&self) -> Option<Vec<(GenerationId, Arc<ShardHandle>)>> {
        let mut waiting = self.waiting.lock();
        let has_no_readers = waiting.front().is_some_and(|batch| Arc::strong_count(&batch.guard) == 1);
        if has_no_readers { waiting.pop_front().map(|batch| batch.generations) } else { None }
    }

    /// Returns the generations that any shard still lists in `windows`, and those that a reader of any shard
    /// may still use.
    pub(super) fn used_generations(&self, core: &StoreCore, windows: &[i64]) -> HashSet<GenerationId> {
        let mut used = HashSet::new();
        for handle in core.handles() {
            let shard = handle.state.read();
            for window_ms in windows {
                let entries = shard.manifest.get(window_ms).into_iter().flatten();
                used.extend(entries.map(|entry| entry.generation(*window_ms)));
            }
        }

        let waiting = self.waiting.lock();
        used.extend(waiting.iter().flat_map(|batch| &batch.generations).map(|(generation, _)| *generation));
        used
    }
}

/// Deletes the shards' data in the given generations. A generation that is not in `used` is deleted as whole
/// files. Manifest entries are deleted before the index, so that a crash in between leaves an index without a
/// manifest entry, which startup removes.
pub(crate) fn delete_shard_generations(
    core: &StoreCore,
    shards_by_generation: &BTreeMap<GenerationId, Vec<ShardId>>,
    used: &HashSet<GenerationId>,
) -> Result<(), Error> {
    let unused: Vec<GenerationId> =
        shards_by_generation.keys().copied().filter(|generation| !used.contains(generation)).collect();
    delete_generations(core, keys::DATA, &unused)?;
    delete_generations(core, keys::INDEX, &unused)?;

    let mut batch = core.rocks.batch();
    for (generation, shards) in
        shards_by_generation.iter().filter(|(generation, _)| used.contains(*generation))
    {
        for shard in shards {
            let prefix = keys::shard(*generation, *shard);
            batch.delete(keys::DATA, &keys::manifest_entry(*generation, *shard));
            batch.delete_range(keys::DATA, &prefix, &keys::prefix_end(&prefix));
            batch.delete_range(keys::INDEX, &prefix, &keys::prefix_end(&prefix));
        }
    }

    if batch.is_empty() { Ok(()) } else { Ok(core.rocks.write(batch, true)?) }
}

/// Deletes sorted generations from a column family. A deletion takes time in proportion to the number of files
/// in RocksDB, so generations with no keys between them are deleted together. After startup, the caller must
/// hold the flush lock, so that no generation is installed between them.
fn delete_generations(core: &StoreCore, family: &str, generations: &[GenerationId]) -> Result<(), Error> {
    let end_key = |generation: GenerationId| keys::prefix_end(&keys::generation(generation));
    let is_adjacent = |previous: &GenerationId, next: &GenerationId| {
        let gap = core.rocks.cursor(family, &end_key(*previous), &keys::generation(*next));
        gap.is_ok_and(|cursor| cursor.item().is_none() && cursor.status().is_ok())
    };

    for run in generations.chunk_by(is_adjacent) {
        core.rocks.delete_range(family, &keys::generation(run[0]), &end_key(run[run.len() - 1]))?;
    }
    Ok(())
}
