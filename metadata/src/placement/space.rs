//! Disk capacity for placement: the size of each shard's replica, and the nodes on which it fits. Sizes are
//! estimates, because a node stores the data of all its shards together.

use std::collections::{BTreeMap, BTreeSet};

use tricord_model::{NodeId, ShardId};
use tricord_routing::ShardConfig;
use tricord_view::disk::Disk;
use tricord_wire::proto::metadata::HeartbeatRequest;

use crate::state::State;

/// The disk usage that data nodes have reported.
#[derive(Clone, Debug, Default)]
pub struct Space {
    /// Live data nodes that have not sent a heartbeat since they started or since this member became leader.
    /// They receive no replicas, and shards whose size only they know are not moved, so that a full disk is
    /// never mistaken for an empty one.
    pub silent: BTreeSet<NodeId>,
    /// Bytes available for additional replicas on each node. A node that sent a heartbeat without disk
    /// information has no entry and is assumed to have enough capacity.
    pub rooms: BTreeMap<NodeId, u64>,
    /// Estimated size of one replica of each shard, in bytes.
    pub sizes: BTreeMap<ShardId, u64>,
    /// Bytes that nodes already store for replicas that are not in sync.
    pub held: BTreeMap<(NodeId, ShardId), u64>,
}

impl Space {
    /// Computes the disk usage from the last heartbeat of each node.
    pub(crate) fn of<'a>(state: &State, latest: impl Fn(NodeId) -> Option<&'a HeartbeatRequest>) -> Self {
        let mut space = Self::default();
        for node in state.data_nodes().filter(|node| node.alive).map(|node| node.id) {
            let Some(said) = latest(node) else {
                space.silent.insert(node);
                continue;
            };
            let Some(disk) = Disk::of(said) else { continue };
            space.rooms.insert(node, disk.room());
            for (shard, bytes) in shares(said) {
                let Some(config) = state.shards.get(shard.0 as usize) else { continue };
                if config.in_sync.contains(&node) {
                    let size = space.sizes.entry(shard).or_default();
                    *size = bytes.max(*size);
                } else {
                    space.held.insert((node, shard), bytes);
                }
            }
        }
        space
    }

    /// Returns the size of one replica of `shard` in bytes, or 0 if unknown.
    pub(crate) fn size(&self, shard: ShardId) -> u64 {
        self.sizes.get(&shard).copied().unwrap_or(0)
    }

    /// Returns true if the capacity of `node` or the size of the shard has not been reported yet.
    fn is_unknown(&self, node: NodeId, config: &ShardConfig) -> bool {
        let is_silent = |node: &NodeId| self.silent.contains(node);
        is_silent(&node) || !self.sizes.contains_key(&config.shard) && config.in_sync.iter().any(is_silent)
    }

    /// Returns the additional bytes that `node` needs to store a replica of the shard.
    fn need(&self, node: NodeId, config: &ShardConfig) -> i64 {
        if config.in_sync.contains(&node) {
            return 0;
        }
        let (size, held) =
            (self.size(config.shard), self.held.get(&(node, config.shard)).copied().unwrap_or(0));
        // A replica that was in sync before is missing only recent data. Both sizes are estimates, so ignore
        // a small difference.
        let left = if held >= size / 2 { 0 } else { size - held };
        i64::try_from(left).unwrap_or(i64::MAX)
    }
}

/// Estimates the size of each replica on a node. Half of the used bytes is divided equally, and the other
/// half in proportion to active series.
fn shares(said: &HeartbeatRequest) -> impl Iterator<Item = (ShardId, u64)> {
    let half = said.disk_used_bytes / 2;
    let series: u64 = said.replicas.iter().map(|replica| replica.series).sum();
    let equal = half / (said.replicas.len() as u64).max(1);
    said.replicas.iter().map(move |replica| {
        let by_series = match series {
            0 => equal,
            all => (u128::from(half) * u128::from(replica.series) / u128::from(all)) as u64,
        };
        (ShardId(replica.shard), (equal + by_series).max(replica.arrived_bytes))
    })
}

/// The bytes that remain on each node while a plan is built. Negative if a node is overcommitted.
pub(super) struct Rooms<'a> {
    space: &'a Space,
    left: BTreeMap<NodeId, i64>,
}

impl<'a> Rooms<'a> {
    pub(super) fn of(state: &State, space: &'a Space) -> Self {
        let room = |(node, room): (&NodeId, &u64)| (*node, i64::try_from(*room).unwrap_or(i64::MAX));
        let mut rooms = Self { space, left: space.rooms.iter().map(room).collect() };
        for (config, homes) in state.shards.iter().zip(&state.homes) {
            homes.iter().for_each(|home| rooms.promise(*home, config));
        }
        rooms
    }

    /// Returns true if a replica of the shard fits on `node`.
    pub(super) fn fits(&self, node: NodeId, config: &ShardConfig) -> bool {
        let has_room = |left: &i64| {
            let need = self.space.need(node, config);
            need == 0 || need <= *left
        };
        let is_there = config.in_sync.contains(&node);
        is_there || !self.space.is_unknown(node, config) && self.left.get(&node).is_none_or(has_room)
    }

    /// Reserves capacity on `node` for a replica of the shard.
    pub(super) fn promise(&mut self, node: NodeId, config: &ShardConfig) {
        let need = self.space.need(node, config);
        if let Some(left) = self.left.get_mut(&node) {
            *left = left.saturating_sub(need);
        }
    }

    /// Releases a reservation that no longer fits because the disk has filled up, and returns whether it did.
    /// A replica that is already joining keeps its reservation until no capacity is left, because compactions
    /// use disk space only temporarily.
    pub(super) fn takes_back(&mut self, node: NodeId, config: &ShardConfig) -> bool {
        let need = self.space.need(node, config);
        let is_full = self.space.rooms.get(&node) == Some(&0);
        let Some(left) = self.left.get_mut(&node) else { return false };
        let back = need > 0 && *left < 0 && (is_full || !config.joining.contains(&node));
        if back {
            *left += need;
        }
        back
    }
}
