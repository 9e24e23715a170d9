//! Simulates the cold tier on top of the shard protocol, with the real `TieringLog`.
//!
//! A primary turns some of its writes into late writes to old days, freezes and records. Each replica flushes,
//! compacts, installs records and retires entries at its own pace, and primaries upload to and sweep a bucket
//! that fails at random. These invariants are checked after each task:
//!
//! - The memtables, generations and objects of a replica have each applied write exactly once.
//! - A freeze has at most one committed record, and no replica keeps a different one.
//! - No object that the latest committed record of its day lists is deleted.
//!
//! After the faults stop, all late writes must reach cold storage, and no orphan may remain.
//!
//! The cold tier has its own random number generator and only replaces the payloads of writes, so it does not
//! change the messages and faults of a seed.

mod cold_tier;
mod history;
mod stats;
mod store;
mod writes;

use std::collections::BTreeMap;

use tricord_model::{NodeId, ShardId};
use tricord_replication::ShardStateMachine;

use crate::cluster::SimCluster;
use crate::mutation::ProtocolMutation;
use cold_tier::ReplicaView;
pub(crate) use cold_tier::SimColdTier;
pub(crate) use stats::{TieringEvent, TieringStats};
pub(crate) use store::{SimStore, StoredState};

/// Creates the cold tier of each shard. There is none if `mutation` is a bug in the shard protocol, which the
/// invariants of that protocol must detect.
pub(crate) fn create_cold_tiers(
    seed: u64,
    shards: u32,
    mutation: Option<ProtocolMutation>,
) -> BTreeMap<ShardId, SimColdTier> {
    if mutation.is_some_and(|mutation| !ProtocolMutation::COLD_TIER.contains(&mutation)) {
        return BTreeMap::new();
    }
    (0..shards).map(ShardId).map(|shard| (shard, SimColdTier::new(seed, shard, mutation))).collect()
}

fn replica_view(machine: &ShardStateMachine, local_ms: u64) -> ReplicaView {
    let is_writable = machine.check_writable(local_ms, machine.view().epoch).is_ok();
    ReplicaView { committed: machine.status(local_ms).committed, is_writable }
}

impl SimCluster {
    /// Returns the payload that replaces a node's next write, if the node accepts writes and the cold tier has
    /// an entry to append.
    pub(crate) fn cold_tier_payload(&mut self, id: NodeId, shard: ShardId) -> Option<u64> {
        let node = self.nodes.get(&id)?;
        let replica = node.replicas.get(&shard)?;
        let view = replica_view(&replica.machine, node.clock.at(self.now_ms));
        let tier = self.cold_tiers.get_mut(&shard).filter(|_| view.is_writable)?;
        tier.next_payload(&mut replica.disk.lock(), view.committed)
    }

    /// Adds the cold tier's entries to the `payloads` of a backup, and returns the backup's stored state.
    pub(crate) fn restore_cold_tier(
        &mut self,
        shard: ShardId,
        payloads: &mut [u64],
    ) -> Result<StoredState, String> {
        match self.cold_tiers.get_mut(&shard) {
            Some(tier) => tier.restore_backup(payloads),
            None => Ok(StoredState::default()),
        }
    }

    /// Runs a random task on some of the replicas. Called once per step.
    pub(crate) fn run_cold_tier_tasks(&mut self) -> Result<(), String> {
        let now_ms = self.now_ms;
        for node in self.nodes.values().filter(|node| node.is_running(now_ms)) {
            for replica in node.replicas.values() {
                let Some(tier) = self.cold_tiers.get_mut(&replica.shard) else { continue };
                let Some(task) = tier.choose_task() else { continue };
                let view = replica_view(&replica.machine, node.clock.at(now_ms));
                let result = tier.run_task(task, &mut replica.disk.lock(), view);
                result.map_err(|violation| format!("shard {} on {}: {violation}", replica.shard, node.id))?;
            }
        }
        Ok(())
    }

    /// Checks that the old days are in cold storage on all in-sync replicas, and that the bucket has no garbage.
    pub(crate) fn check_cold_tiers_settled(&self) -> Result<(), String> {
        for config in &self.metadata.state.shards {
            let shard = config.shard;
            let Some(SimColdTier { history, bucket, .. }) = self.cold_tiers.get(&shard) else { continue };
            history.check_bucket_settled(bucket).map_err(|problem| format!("{problem} in shard {shard}"))?;
            for id in &config.in_sync {
                let disk = self.nodes.get(id).and_then(|node| node.disks.get(&shard));
                if !disk.is_some_and(|disk| history.is_installed_on(&disk.lock().store)) {
                    return Err(format!("{id} has not installed the latest records of shard {shard}"));
                }
            }
        }
        Ok(())
    }
}
