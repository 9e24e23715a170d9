//! The initial state of a group that replaces a lost metadata group. It is built from the shard maps of the
//! data nodes, with versions, epochs and IDs raised above any that the old group may have issued.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tricord_model::{Epoch, NodeId, TenantOverrides, TokenCredentials};
use tricord_routing::{
    EPOCHS_PER_GROUP, FORMAT_LEVEL, NodeInfo, PREVIOUS_FORMAT_LEVEL, RestoreState, ShardConfig, ShardMap,
    TenantDeletions, TenantWriteRules, VERSIONS_PER_GROUP, group_generation,
};
use tricord_wire::{Error, ErrorKind};

use super::{ClusterState, CommandReply, RegisteredNode, RuleState, rejected};

/// Number of node IDs to skip, because the old group may have issued IDs that no data node has seen.
const SKIPPED_NODE_IDS: u64 = 1_000;
/// Size of each group's member ID range, which keeps the IDs of the old and new groups disjoint.
const MEMBER_IDS_PER_GROUP: u64 = 1_000;

/// The initial state of a recovered metadata group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveryParams {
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
    /// Per-tenant write relabeling rules.
    #[serde(default, skip_serializing_if = "TenantWriteRules::is_empty")]
    pub write_rules: TenantWriteRules,
    /// See [`ShardMap::derives_instances`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub derives_instances: bool,
    /// The deletions of tenants.
    #[serde(default, skip_serializing_if = "TenantDeletions::is_empty")]
    pub tenant_deletions: TenantDeletions,
    /// Authentication tokens.
    #[serde(default)]
    pub credentials: TokenCredentials,
    /// The current or last restore from a backup.
    #[serde(default)]
    pub restore: RestoreState,
    /// Number of initial members.
    pub members: u64,
    /// The format level at which the group starts. It then waits for the import of the data nodes' mirrors. Stored entries lack
    /// the field if the cluster had no mirrors yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub import_format_level: Option<u32>,
}

impl RecoveryParams {
    /// Builds the initial state from `map`, which must be the newest known map with the newest known
    /// configuration of each shard.
    ///
    /// # Errors
    /// `Invalid` if the map has no cluster ID or is not fully placed.
    pub(crate) fn from_map(map: ShardMap, members: usize) -> Result<Self, Error> {
        if map.cluster_id.is_empty() || !map.is_placed() {
            let message =
                "cannot recover from a shard map that has no cluster ID or has shards without a primary";
            return Err(Error::new(ErrorKind::Invalid, message));
        }

        let max_epoch = map.shards.iter().map(|config| config.epoch.0).max().unwrap_or(0);
        let next_generation = group_generation(map.version).max(max_epoch / EPOCHS_PER_GROUP) + 1;
        let with_new_epoch =
            |config: ShardConfig| ShardConfig { epoch: Epoch(next_generation * EPOCHS_PER_GROUP), ..config };

        Ok(Self {
            cluster_id: map.cluster_id,
            version: next_generation * VERSIONS_PER_GROUP,
            shards: map.shards.into_iter().map(with_new_epoch).collect(),
            nodes: map.nodes,
            replicas: map.replicas,
            min_insync: map.min_insync,
            limits: map.limits,
            write_rules: map.write_rules,
            derives_instances: map.derives_instances,
            tenant_deletions: map.tenant_deletions,
            credentials: map.credentials,
            restore: map.restore,
            members: members as u64,
            import_format_level: Some(map.format_level.clamp(PREVIOUS_FORMAT_LEVEL, FORMAT_LEVEL)),
        })
    }

    /// Returns the ID of the first initial member. The others have consecutive IDs.
    pub(crate) fn first_member_id(&self) -> u64 {
        group_generation(self.version) * MEMBER_IDS_PER_GROUP + 1
    }
}

impl ClusterState {
    pub(super) fn recover(&mut self, recovery: RecoveryParams) -> CommandReply {
        if self.is_bootstrapped() {
            return rejected(ErrorKind::Conflict, format!("cluster {} already exists", self.cluster_id));
        }

        self.next_member = recovery.first_member_id() + recovery.members;
        let is_usable = |node: &&NodeId| {
            recovery.nodes.iter().any(|info| info.id == **node && info.alive && !info.draining)
        };
        let choose_targets = |config: &ShardConfig| {
            // Take at most `replicas` nodes, because a replica that was being moved is listed on both the old
            // and the new node.
            let replicas = || config.in_sync.iter().chain(&config.joining);
            let usable = replicas().filter(is_usable);
            let others = replicas().filter(|node| !is_usable(node));
            usable.chain(others).copied().take(recovery.replicas as usize).collect()
        };
        self.target_nodes = recovery.shards.iter().map(choose_targets).collect();

        let max_node_id = recovery.nodes.iter().map(|node| node.id.0).max().unwrap_or(0);
        self.next_node = max_node_id + SKIPPED_NODE_IDS;
        // Only the nodes know their tokens, so the first token that each node presents is accepted.
        let node = |info: NodeInfo| (NodeId(info.id.0), RegisteredNode { token: String::new(), info });
        self.nodes = recovery.nodes.into_iter().map(node).collect();

        self.cluster_id = recovery.cluster_id;
        self.version = recovery.version;
        self.shards = recovery.shards;
        self.replicas = recovery.replicas;
        self.min_insync = recovery.min_insync;
        self.limits = recovery.limits;
        self.write_rules = recovery.write_rules;
        self.derives_instances = recovery.derives_instances;
        self.tenant_deletions = recovery.tenant_deletions;
        self.credentials = recovery.credentials;
        self.restore = recovery.restore;
        self.format_level = recovery.import_format_level.unwrap_or(0);
        self.awaits_import = recovery.import_format_level.is_some();
        self.rules = Arc::new(RuleState::after_recovery(recovery.version));
        CommandReply::Done
    }
}

#[cfg(test)]
mod tests {
    use tricord_model::ShardId;

    use super::*;
    use crate::state::MetadataCommand;

    #[test]
    fn recovery_does_not_finalize_an_upgrade() {
        let shard = ShardConfig {
            shard: ShardId(0),
            epoch: Epoch(1),
            primary: Some(NodeId(1)),
            in_sync: vec![NodeId(1)],
            joining: Vec::new(),
        };
        let map = ShardMap { cluster_id: "c".into(), shards: vec![shard], ..ShardMap::default() };

        for (format_level, expected) in [
            (0, PREVIOUS_FORMAT_LEVEL),
            (PREVIOUS_FORMAT_LEVEL, PREVIOUS_FORMAT_LEVEL),
            (FORMAT_LEVEL, FORMAT_LEVEL),
        ] {
            let recovery = RecoveryParams::from_map(ShardMap { format_level, ..map.clone() }, 1).unwrap();
            let mut state = ClusterState::default();
            state.apply(MetadataCommand::Recover(recovery));
            assert_eq!((state.format_level, state.awaits_import), (expected, true));
        }
    }

    #[test]
    fn recovery_keeps_one_end_of_an_interrupted_move() {
        let node = |id: u64, draining: bool| NodeInfo { draining, ..NodeInfo::querier(NodeId(id), "") };
        let targets = |drained: u64| {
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
            let mut state = ClusterState::default();
            assert_eq!(
                state.apply(MetadataCommand::Recover(RecoveryParams::from_map(map, 3).unwrap())),
                CommandReply::Done
            );
            state.target_nodes.remove(0)
        };
        assert_eq!(targets(0), [1, 2, 3].map(NodeId));
        assert_eq!(targets(1), [2, 3, 4].map(NodeId));
    }
}
