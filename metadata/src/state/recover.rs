//! The initial state of a group that replaces a lost metadata group. It is built from the shard maps of the
//! data nodes, with versions, epochs and IDs raised above any that the old group may have issued.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tricord_model::{Credentials, Epoch, NodeId, TenantOverrides};
use tricord_routing::{
    EPOCHS_EACH, NodeInfo, RestoreState, ShardConfig, ShardMap, VERSIONS_EACH, generation,
};
use tricord_wire::{Error, ErrorKind};

use super::{Node, Reply, Rules, State, refused};

/// Number of node IDs to skip, because the old group may have issued IDs that no data node has seen.
const NODES_SKIPPED: u64 = 1_000;
/// Size of each group's member ID range, which keeps the IDs of the old and new groups disjoint.
const MEMBERS_EACH: u64 = 1_000;

/// The initial state of a recovered metadata group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recovery {
    /// The ID of the existing cluster.
    pub cluster_id: String,
    /// The first shard map version.
    pub version: u64,
    /// All shard configurations, with their new epochs.
    pub shards: Vec<ShardConfig>,
    /// The nodes in the recovered shard map.
    pub nodes: Vec<NodeInfo>,
    /// Desired number of replicas per shard.
    pub replicas: u32,
    /// Minimum number of in-sync replicas for a write.
    pub min_insync: u32,
    /// Per-tenant limits that override the settings.
    pub limits: TenantOverrides,
    /// Authentication tokens.
    #[serde(default)]
    pub credentials: Credentials,
    /// The current or last restore from a backup.
    #[serde(default)]
    pub restore: RestoreState,
    /// Number of initial members.
    pub members: u64,
}

impl Recovery {
    /// Builds the initial state from `map`, which must be the newest known map with the newest known
    /// configuration of each shard.
    ///
    /// # Errors
    /// `Invalid` if the map has no cluster ID or is not fully placed.
    pub(crate) fn of(map: ShardMap, members: usize) -> Result<Self, Error> {
        if map.cluster_id.is_empty() || !map.is_placed() {
            let text = "the map to form a group from has no cluster, or shards without a primary";
            return Err(Error::new(ErrorKind::Invalid, text));
        }
        let seen = map.shards.iter().map(|config| config.epoch.0).max().unwrap_or(0);
        let next = generation(map.version).max(seen / EPOCHS_EACH) + 1;
        let raised = |config: ShardConfig| ShardConfig { epoch: Epoch(next * EPOCHS_EACH), ..config };
        Ok(Self {
            cluster_id: map.cluster_id,
            version: next * VERSIONS_EACH,
            shards: map.shards.into_iter().map(raised).collect(),
            nodes: map.nodes,
            replicas: map.replicas,
            min_insync: map.min_insync,
            limits: map.limits,
            credentials: map.credentials,
            restore: map.restore,
            members: members as u64,
        })
    }

    /// Returns the ID of the first initial member. The others have consecutive IDs.
    pub(crate) fn first_member(&self) -> u64 {
        generation(self.version) * MEMBERS_EACH + 1
    }
}

impl State {
    pub(super) fn recover(&mut self, from: Recovery) -> Reply {
        if self.is_bootstrapped() {
            return refused(ErrorKind::Conflict, format!("cluster {} exists already", self.cluster_id));
        }
        self.next_member = from.first_member() + from.members;
        let stays =
            |node: &&NodeId| from.nodes.iter().any(|info| info.id == **node && info.alive && !info.draining);
        let home = |config: &ShardConfig| {
            // Take at most `replicas` nodes, because a replica that was being moved is listed on both the old
            // and the new node.
            let holders = || config.in_sync.iter().chain(&config.joining);
            let (there, others) = (holders().filter(stays), holders().filter(|node| !stays(node)));
            there.chain(others).copied().take(from.replicas as usize).collect()
        };
        self.homes = from.shards.iter().map(home).collect();
        let last = from.nodes.iter().map(|node| node.id.0).max().unwrap_or(0);
        self.next_node = last + NODES_SKIPPED;
        // Only the nodes know their tokens, so the first token that each node presents is accepted.
        let node = |info: NodeInfo| (NodeId(info.id.0), Node { token: String::new(), info });
        self.nodes = from.nodes.into_iter().map(node).collect();
        self.cluster_id = from.cluster_id;
        self.version = from.version;
        self.shards = from.shards;
        self.replicas = from.replicas;
        self.min_insync = from.min_insync;
        self.limits = from.limits;
        self.credentials = from.credentials;
        self.restore = from.restore;
        // Data nodes do not store rule groups, so these cannot be recovered.
        self.rules = Arc::new(Rules::after_loss(from.version));
        Reply::Done
    }
}

#[cfg(test)]
mod tests {
    use tricord_model::ShardId;
    use tricord_routing::NodeRole;

    use super::*;
    use crate::state::Command;

    #[test]
    fn a_copy_that_was_on_its_way_does_not_stay_at_both_ends() {
        let node = |id: u64, draining: bool| NodeInfo {
            id: NodeId(id),
            role: NodeRole::Querier,
            rpc: String::new(),
            http: String::new(),
            zone: String::new(),
            version: String::new(),
            alive: true,
            draining,
        };
        let homes = |drained: u64| {
            let shard = ShardConfig {
                shard: ShardId(0),
                epoch: Epoch(7),
                primary: Some(NodeId(1)),
                in_sync: [1, 2, 3].map(NodeId).to_vec(),
                joining: vec![NodeId(4)],
            };
            let map = ShardMap {
                version: 9,
                cluster_id: "c".into(),
                shards: vec![shard],
                nodes: (1..=4).map(|id| node(id, id == drained)).collect(),
                replicas: 3,
                min_insync: 2,
                ..ShardMap::default()
            };
            let mut state = State::default();
            assert_eq!(state.apply(Command::Recover(Recovery::of(map, 3).unwrap())), Reply::Done);
            state.homes.remove(0)
        };
        assert_eq!(homes(0), [1, 2, 3].map(NodeId));
        assert_eq!(homes(1), [2, 3, 4].map(NodeId));
    }
}
