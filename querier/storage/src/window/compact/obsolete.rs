//! Generations that a compaction has replaced. They are removed after their last reader has finished.

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use tricord_model::ShardId;

use crate::Error;
use crate::shard::handle::ShardHandle;
use crate::store_core::StoreCore;
use crate::window::keys::{self, Generation};
use crate::window::manifest::generations_of;

/// What was replaced and waits for its readers.
#[derive(Default)]
pub(crate) struct ObsoleteGenerations {
    /// What readers hold that begin now.
    current: Mutex<Arc<()>>,
    waiting: Mutex<VecDeque<Batch>>,
}

/// What was replaced together.
struct Batch {
    /// Held by those that began before.
    guard: Arc<()>,
    parts: Vec<(Generation, Arc<ShardHandle>)>,
}

impl ObsoleteGenerations {
    /// To be held by whoever reads, from before it looks which generations there are.
    pub(crate) fn guard(&self) -> Arc<()> {
        Arc::clone(&self.current.lock())
    }

    /// Takes generations that no reader finds from now on.
    pub(crate) fn push(&self, parts: Vec<(Generation, Arc<ShardHandle>)>) {
        let guard = std::mem::take(&mut *self.current.lock());
        self.waiting.lock().push_back(Batch { guard, parts });
    }

    /// What nobody can be reading and was replaced first: a reader may read all that was replaced after it began.
    pub(super) fn pop(&self) -> Option<Vec<(Generation, Arc<ShardHandle>)>> {
        let mut waiting = self.waiting.lock();
        let is_free = waiting.front().is_some_and(|batch| Arc::strong_count(&batch.guard) == 1);
        if is_free { waiting.pop_front().map(|batch| batch.parts) } else { None }
    }
}

/// Returns the generations that any shard still lists.
pub(super) fn used_generations(core: &StoreCore) -> HashSet<Generation> {
    let mut used = HashSet::new();
    for handle in core.handles() {
        used.extend(generations_of(&handle.state.read().manifest));
    }
    used
}

/// Removes what shards have in generations: whole files where no shard has anything else in them. The manifest
/// entries go first, as an index without manifest entries is removed when the store is opened.
pub(crate) fn remove_parts(
    core: &StoreCore,
    parts: &BTreeMap<Generation, Vec<ShardId>>,
    used: &HashSet<Generation>,
) -> Result<(), Error> {
    let mut batch = core.rocks.batch();
    for (of, shards) in parts {
        if !used.contains(of) {
            let prefix = keys::generation(*of);
            core.rocks.delete_range(keys::DATA, &prefix, &keys::after(&prefix))?;
            core.rocks.delete_range(keys::INDEX, &prefix, &keys::after(&prefix))?;
            continue;
        }
        for shard in shards {
            let prefix = keys::shard(*of, *shard);
            batch.delete(keys::DATA, &keys::manifest_entry(*of, *shard));
            batch.delete_range(keys::DATA, &prefix, &keys::after(&prefix));
            batch.delete_range(keys::INDEX, &prefix, &keys::after(&prefix));
        }
    }
    if batch.is_empty() { Ok(()) } else { Ok(core.rocks.write(batch, true)?) }
}
