//! Stores the epochs of shards. A failover changes all of them at once, so concurrent callers share their syncs.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use tricord_model::{Epoch, ShardId};

use super::Store;
use crate::error::Error;

/// The epochs of the callers that wait for the current write.
#[derive(Default)]
pub(super) struct EpochQueue {
    waiting: Mutex<Vec<(ShardId, Epoch)>>,
    /// Held while a shard's epoch in memory is not durable.
    write_lock: Mutex<()>,
}

impl Store {
    /// Durably stores the highest epoch seen. An epoch older than the stored one is ignored.
    ///
    /// # Errors
    /// [`Error::UnknownShard`] or an I/O error.
    pub fn store_epoch(&self, shard: ShardId, epoch: Epoch) -> Result<(), Error> {
        self.core.shards.find(shard).ok_or(Error::UnknownShard(shard))?;
        self.epochs.waiting.lock().push((shard, epoch));

        let _write_guard = self.epochs.write_lock.lock();
        if self.stored_epoch(shard) >= epoch {
            self.epochs.waiting.lock().retain(|entry| *entry != (shard, epoch));
            return Ok(());
        }

        // A write that failed has already taken this caller's entry.
        let mut epochs = std::mem::take(&mut *self.epochs.waiting.lock());
        epochs.push((shard, epoch));
        epochs.sort_unstable();
        self.write_epochs(BTreeMap::from_iter(epochs))
    }

    fn write_epochs(&self, epochs: BTreeMap<ShardId, Epoch>) -> Result<(), Error> {
        let mut changed = Vec::new();
        for (shard, epoch) in epochs {
            let Some(handle) = self.core.shards.find(shard) else { continue };
            let previous_epoch = handle.state.read().epoch;
            if previous_epoch < epoch {
                handle.state.write().epoch = epoch;
                changed.push((handle, previous_epoch));
            }
        }

        // A new row would make a fenced shard appear intact at the next start.
        let handles = changed.iter().map(|(handle, _)| &**handle);
        let intact: Vec<_> = handles.filter(|handle| handle.state.read().corruption.is_none()).collect();
        let row_result = if intact.is_empty() { Ok(()) } else { self.core.state_rows.write_meta(intact) };

        // Record the epochs in the ledger too. State rows can be lost, and a replica that lost its epoch could
        // respond under an older epoch.
        let result = row_result.and_then(|()| self.ledger.write());
        if result.is_err() {
            // Roll back, so that a retry does not treat the epochs as stored.
            for (handle, previous_epoch) in changed {
                handle.state.write().epoch = previous_epoch;
            }
        }
        result
    }
}
