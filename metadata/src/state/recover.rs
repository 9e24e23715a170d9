//! The begin of a group that is formed anew for a cluster whose metadata was lost: what data nodes knew of the map, with
//! everything raised above what the old group may have said.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tricord_model::{Credentials, Epoch, NodeId, TenantOverrides};
use tricord_routing::{
    EPOCHS_EACH, NodeInfo, RestoreState, ShardConfig, ShardMap, VERSIONS_EACH, generation,
};
use tricord_wire::{Error, ErrorKind};

use super::{Node, Reply, Rules, State, refused};

/// Ids of nodes that the old group may have given out without any witness.
const NODES_SKIPPED: u64 = 1_000;
/// Ids of members that each group has; they never meet those of the old one.
const MEMBERS_EACH: u64 = 1_000;

/// What a group begins with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recovery {
    /// The cluster, which stays what it is.
    pub cluster_id: String,
    /// The map's first version.
    pub version: u64,
    /// All shards, each in its new epoch.
    pub shards: Vec<ShardConfig>,
    /// The data nodes that were known.
    pub nodes: Vec<NodeInfo>,
    /// How many copies are wanted.
    pub replicas: u32,
    /// How many in-sync copies a write needs at least.
    pub min_insync: u32,
    /// What tenants may send.
    pub limits: TenantOverrides,
    /// Tokens.
    #[serde(default)]
    pub credentials: Credentials,
    /// The current or last restore from a backup.
    #[serde(default)]
    pub restore: RestoreState,
    /// How many members the group begins with.
    pub members: u64,
}

impl Recovery {
    /// From the newest map, with the newest configuration of each shard, that anybody has.
    ///
    /// # Errors
    /// `Invalid` where that is no whole map of a cluster.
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

    /// The id of its first member; the others follow.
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
            // As many as are wanted: a copy that was on its way from one node to another has been at both.
            let holders = || config.in_sync.iter().chain(&config.joining);
            let (there, others) = (holders().filter(stays), holders().filter(|node| !stays(node)));
            there.chain(others).copied().take(from.replicas as usize).collect()
        };
        self.homes = from.shards.iter().map(home).collect();
        let last = from.nodes.iter().map(|node| node.id.0).max().unwrap_or(0);
        self.next_node = last + NODES_SKIPPED;
        // Only nodes know their tokens: the first that comes is believed.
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
        // Data nodes know nothing of them.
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
