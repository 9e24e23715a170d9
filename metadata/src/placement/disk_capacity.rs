//! Disk capacity for placement: the size of each shard's replica, and the nodes on which it fits. Sizes are
//! estimates, because a node stores the data of all its shards together.

use std::collections::{BTreeMap, BTreeSet};

use tricord_cluster_status::disk::DiskUsage;
use tricord_model::{NodeId, ShardId};
use tricord_routing::ShardConfig;
use tricord_wire::proto::metadata::HeartbeatRequest;

use crate::state::ClusterState;

/// The disk usage that data nodes have reported.
#[derive(Clone, Debug, Default)]
pub struct ClusterDiskUsage {
    /// Live data nodes that have not sent a heartbeat since they started or since this member became leader.
    /// They receive no replicas, and shards whose size only they know are not moved, so that a full disk is
    /// never mistaken for an empty one.
    pub unreported: BTreeSet<NodeId>,
    /// Bytes available for additional replicas on each node. A node that sent a heartbeat without disk
    /// information has no entry and is assumed to have enough capacity.
    pub capacities: BTreeMap<NodeId, u64>,
    /// Estimated size of one replica of each shard, in bytes.
    pub replica_sizes: BTreeMap<ShardId, u64>,
    /// Bytes that nodes already store for replicas that are not in sync.
    pub partial_sizes: BTreeMap<(NodeId, ShardId), u64>,
}

impl ClusterDiskUsage {
    /// Computes the disk usage from the last heartbeat of each node.
    pub(crate) fn from_heartbeats<'a>(
        state: &ClusterState,
        last_heartbeat: impl Fn(NodeId) -> Option<&'a HeartbeatRequest>,
    ) -> Self {
        let mut usage = Self::default();
        for node in state.data_nodes().filter(|node| node.alive).map(|node| node.id) {
            let Some(heartbeat) = last_heartbeat(node) else {
                usage.unreported.insert(node);
                continue;
            };

            let Some(disk) = DiskUsage::from_heartbeat(heartbeat) else { continue };
            usage.capacities.insert(node, disk.available_bytes());

            for (shard, bytes) in estimate_replica_sizes(heartbeat) {
                let Some(config) = state.shards.get(shard.0 as usize) else { continue };
                if config.in_sync.contains(&node) {
                    let size = usage.replica_sizes.entry(shard).or_default();
                    *size = bytes.max(*size);
                } else {
                    usage.partial_sizes.insert((node, shard), bytes);
                }
            }
        }
        usage
    }

    /// Returns the size of one replica of `shard` in bytes, or 0 if unknown.
    pub(crate) fn replica_size(&self, shard: ShardId) -> u64 {
        self.replica_sizes.get(&shard).copied().unwrap_or(0)
    }

    /// Returns true if the capacity of `node` or the size of the shard has not been reported yet.
    fn is_unknown(&self, node: NodeId, config: &ShardConfig) -> bool {
        let is_unreported = |node: &NodeId| self.unreported.contains(node);
        is_unreported(&node)
            || !self.replica_sizes.contains_key(&config.shard) && config.in_sync.iter().any(is_unreported)
    }

    /// Returns the additional bytes that `node` needs to store a replica of the shard.
    fn required_bytes(&self, node: NodeId, config: &ShardConfig) -> i64 {
        if config.in_sync.contains(&node) {
            return 0;
        }
        let size = self.replica_size(config.shard);
        let stored_bytes = self.partial_sizes.get(&(node, config.shard)).copied().unwrap_or(0);
        // A replica that was in sync before is missing only recent data. Both sizes are estimates, so ignore
        // a small difference.
        let missing = if stored_bytes >= size / 2 { 0 } else { size - stored_bytes };
        i64::try_from(missing).unwrap_or(i64::MAX)
    }
}

/// Estimates the size of each replica on a node. Half of the used bytes is divided equally, and the other
/// half in proportion to active series.
fn estimate_replica_sizes(heartbeat: &HeartbeatRequest) -> impl Iterator<Item = (ShardId, u64)> {
    let half = heartbeat.disk_used_bytes / 2;
    let series: u64 = heartbeat.replicas.iter().map(|replica| replica.series).sum();
    let equal_share = half / (heartbeat.replicas.len() as u64).max(1);
    heartbeat.replicas.iter().map(move |replica| {
        let by_series = match series {
            0 => equal_share,
            total => (u128::from(half) * u128::from(replica.series) / u128::from(total)) as u64,
        };
        (ShardId(replica.shard), (equal_share + by_series).max(replica.arrived_bytes))
    })
}

/// The bytes that remain on each node while a plan is built. Negative if a node is overcommitted.
pub(super) struct RemainingCapacity<'a> {
    usage: &'a ClusterDiskUsage,
    remaining: BTreeMap<NodeId, i64>,
}

impl<'a> RemainingCapacity<'a> {
    pub(super) fn new(state: &ClusterState, usage: &'a ClusterDiskUsage) -> Self {
        let to_signed =
            |(node, capacity): (&NodeId, &u64)| (*node, i64::try_from(*capacity).unwrap_or(i64::MAX));
        let mut capacity = Self { usage, remaining: usage.capacities.iter().map(to_signed).collect() };
        for (config, targets) in state.shards.iter().zip(&state.target_nodes) {
            targets.iter().for_each(|target| capacity.reserve(*target, config));
        }
        capacity
    }

    /// Returns true if a replica of the shard fits on `node`.
    pub(super) fn fits(&self, node: NodeId, config: &ShardConfig) -> bool {
        let has_capacity = |remaining: &i64| {
            let required = self.usage.required_bytes(node, config);
            required == 0 || required <= *remaining
        };
        let is_in_sync = config.in_sync.contains(&node);
        is_in_sync
            || !self.usage.is_unknown(node, config) && self.remaining.get(&node).is_none_or(has_capacity)
    }

    /// Reserves capacity on `node` for a replica of the shard.
    pub(super) fn reserve(&mut self, node: NodeId, config: &ShardConfig) {
        let required = self.usage.required_bytes(node, config);
        if let Some(remaining) = self.remaining.get_mut(&node) {
            *remaining = remaining.saturating_sub(required);
        }
    }

    /// Releases a reservation that no longer fits because the disk has filled up, and returns whether it did.
    /// A replica that is already joining keeps its reservation until the node has no capacity left at all,
    /// because the shortage may be temporary, for example during a compaction.
    pub(super) fn release_if_overcommitted(&mut self, node: NodeId, config: &ShardConfig) -> bool {
        let required = self.usage.required_bytes(node, config);
        let is_full = self.usage.capacities.get(&node) == Some(&0);
        let Some(remaining) = self.remaining.get_mut(&node) else { return false };
        let should_release = required > 0 && *remaining < 0 && (is_full || !config.joining.contains(&node));
        if should_release {
            *remaining += required;
        }
        should_release
    }
}
