//! The safety invariants, checked at every step. Each shard has one authoritative history: the entries that
//! any replica has reported as committed, in order.

use std::collections::BTreeMap;

use tricord_model::{Epoch, NodeId, Seq, ShardId};

use crate::disk::SimDisk;

/// A guarantee that a replica has given and that must never be violated.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ReplicaEvent {
    /// The entries up to this sequence number are committed and may be flushed.
    Committed(ShardId, Seq),
    /// The entries up to this sequence number were acknowledged to clients.
    Acknowledged(ShardId, Epoch, Seq),
}

/// The authoritative history of one shard.
#[derive(Default)]
struct ShardHistory {
    payloads: Vec<u64>,
    acknowledged: usize,
    /// The node that acknowledged writes in each epoch.
    acknowledgers: BTreeMap<Epoch, NodeId>,
}

impl ShardHistory {
    /// Checks that the first `count` entries on `disk` match the history.
    fn compare(&self, disk: &mut SimDisk, count: usize) -> Result<(), String> {
        while disk.checked < count {
            let (actual, expected) = (disk.payload(disk.checked), self.payloads.get(disk.checked).copied());
            if actual != expected || actual.is_none() {
                return Err(format!(
                    "has {actual:?} at {} where {expected:?} is committed",
                    disk.checked + 1
                ));
            }
            disk.checked += 1;
        }
        Ok(())
    }
}

/// Checks replicas against the histories of all shards.
#[derive(Default)]
pub(crate) struct InvariantChecker(BTreeMap<ShardId, ShardHistory>);

impl InvariantChecker {
    /// Adds an event from `node` to the shard's history and verifies it against the node's `disk`.
    pub(crate) fn record(
        &mut self,
        node: NodeId,
        disk: &mut SimDisk,
        event: ReplicaEvent,
    ) -> Result<(), String> {
        let (shard, seq) = match event {
            ReplicaEvent::Committed(shard, seq) | ReplicaEvent::Acknowledged(shard, _, seq) => (shard, seq),
        };
        let history = self.0.entry(shard).or_default();
        let count = seq.0 as usize;
        if disk.durable() < seq {
            return Err(format!("{node} committed entry {seq} of {shard} before it was durable"));
        }
        for index in history.payloads.len()..count {
            history.payloads.extend(disk.payload(index));
        }
        history
            .compare(disk, count)
            .map_err(|violation| format!("{node} {violation} in {shard} ({event:?})"))?;
        if let ReplicaEvent::Acknowledged(_, epoch, _) = event {
            let first = *history.acknowledgers.entry(epoch).or_insert(node);
            if first != node {
                return Err(format!(
                    "both {first} and {node} acknowledged writes in epoch {epoch} of {shard}"
                ));
            }
            history.acknowledged = history.acknowledged.max(count);
        }
        Ok(())
    }

    /// Checks that every acknowledged entry is durable on `disk` with the correct payload.
    pub(crate) fn check_has_acknowledged(&self, shard: ShardId, disk: &mut SimDisk) -> Result<(), String> {
        let Some(history) = self.0.get(&shard) else { return Ok(()) };
        if disk.durable().0 < history.acknowledged as u64 {
            return Err(format!("is missing acknowledged entry {} of {shard}", history.acknowledged));
        }
        history.compare(disk, history.acknowledged).map_err(|violation| format!("{violation} in {shard}"))
    }

    /// Returns the number of acknowledged entries of a shard.
    pub(crate) fn acknowledged(&self, shard: ShardId) -> usize {
        self.0.get(&shard).map_or(0, |history| history.acknowledged)
    }
}
