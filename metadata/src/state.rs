//! The replicated state of the metadata group, and the commands that change it. The state machine is
//! deterministic: it uses no clock, randomness or I/O, so all members reach the same state.
//!
//! This module only rejects changes that would violate an invariant. `placement` decides where replicas
//! belong.

mod command;
mod credentials;
mod limits;
mod nodes;
mod records;
mod recover;
mod replication;
mod restore;
mod rules;
mod shards;
mod tenant_deletion;
mod write_rules;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tricord_model::{Epoch, NodeId, ShardId, TenantOverrides, TokenCredentials};
use tricord_routing::{
    FORMAT_LEVEL, NodeInfo, NodeRole, PREVIOUS_FORMAT_LEVEL, RestoreState, ShardConfig, ShardMap,
    TenantDeletions, TenantWriteRules,
};
use tricord_wire::ErrorKind;

use command::rejected;

pub use command::{CommandReply, MetadataCommand, PlacementChange};
pub use credentials::CredentialChange;
pub use records::{RecordCommit, RecordStore};
pub use recover::RecoveryParams;
pub use rules::{RuleGroupChange, RuleState, RulerAssignment, RulerInfo};
pub use tenant_deletion::DeletionChange;

/// The newest version of the state format. A release refuses a directory with a newer version than its own.
pub const SCHEMA_VERSION: u32 = schema_version_at(FORMAT_LEVEL);

/// Returns the version of the state format that a cluster at `format_level` stores.
pub(crate) const fn schema_version_at(format_level: u32) -> u32 {
    match format_level {
        // A release older than 0.3.0 may still lead this member, and must be able to reopen its directory.
        ..PREVIOUS_FORMAT_LEVEL => 1,
        PREVIOUS_FORMAT_LEVEL => 3,
        _ => 4,
    }
}

/// Parameters for creating a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BootstrapParams {
    /// Unique ID, generated when the cluster is created.
    pub cluster_id: String,
    /// Number of shards. It stays the same for the life of the cluster.
    pub shards: u32,
    /// Desired number of replicas per shard.
    pub replicas: u32,
    /// Minimum number of in-sync replicas for a write.
    pub min_insync: u32,
    /// `host:port` of each initial member of the Raft group. Member IDs are assigned in this order, starting
    /// at 1.
    pub members: Vec<String>,
    /// See [`ShardMap::derives_instances`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub derives_instances: bool,
    /// The cluster's first format level. It is unset if an initial member runs release 0.3.0, which ignores this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub format_level: Option<u32>,
}

/// A registered process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisteredNode {
    /// Token that the node generated and stores with its identity.
    pub token: String,
    /// The node's entry in the shard map.
    pub info: NodeInfo,
}

/// The state that the metadata group replicates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterState {
    /// The [`SCHEMA_VERSION`] with which the state was written.
    pub schema: u32,
    /// Shard map version, incremented by every change that is visible in the map.
    pub version: u64,
    /// Empty until the cluster is bootstrapped.
    pub cluster_id: String,
    /// Desired number of replicas per shard.
    pub replicas: u32,
    /// Minimum number of in-sync replicas for a write.
    pub min_insync: u32,
    /// A higher `min_insync` that takes effect when every shard has all of its replicas.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pending_min_insync: Option<u32>,
    /// Configuration of each shard, indexed by shard ID. A shard has no primary until it is placed.
    pub shards: Vec<ShardConfig>,
    /// The nodes that should store each shard's replicas, whether or not they are in sync yet. Indexed by
    /// shard ID.
    #[serde(rename = "homes")]
    pub target_nodes: Vec<Vec<NodeId>>,
    /// All registered processes.
    pub nodes: BTreeMap<NodeId, RegisteredNode>,
    /// The next node ID. IDs are never reused.
    pub next_node: u64,
    /// The next Raft member ID.
    pub next_member: u64,
    /// Per-tenant limits that override the settings.
    #[serde(default)]
    pub limits: TenantOverrides,
    /// Per-tenant write relabeling rules.
    #[serde(default, skip_serializing_if = "TenantWriteRules::is_empty")]
    pub write_rules: TenantWriteRules,
    /// See [`ShardMap::derives_instances`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub derives_instances: bool,
    /// The tenants whose deletion is scheduled, running or finished.
    #[serde(default, skip_serializing_if = "TenantDeletions::is_empty")]
    pub tenant_deletions: TenantDeletions,
    /// The cluster's format level. Members serve no clients until it is at least that of the previous release.
    #[serde(default)]
    pub format_level: u32,
    /// Authentication tokens that all processes accept.
    #[serde(default)]
    pub credentials: TokenCredentials,
    /// Rule groups and their assignment to rulers. Clones of the state share them until they change.
    #[serde(default)]
    pub rules: Arc<RuleState>,
    /// The current or last restore from a backup.
    #[serde(default)]
    pub restore: RestoreState,
    /// The configuration store, except for the rule groups.
    #[serde(default, skip_serializing_if = "RecordStore::is_empty")]
    pub records: RecordStore,
    /// Whether the configuration store is closed to clients until `tricord cluster recover` has imported it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_import: bool,
}

impl Default for ClusterState {
    fn default() -> Self {
        Self {
            schema: schema_version_at(0),
            version: 0,
            cluster_id: String::new(),
            replicas: 0,
            min_insync: 0,
            pending_min_insync: None,
            shards: Vec::new(),
            target_nodes: Vec::new(),
            nodes: BTreeMap::new(),
            next_node: 1,
            next_member: 1,
            limits: TenantOverrides::new(),
            write_rules: TenantWriteRules::new(),
            derives_instances: false,
            tenant_deletions: TenantDeletions::new(),
            format_level: 0,
            credentials: TokenCredentials::new(),
            rules: Arc::default(),
            restore: RestoreState::default(),
            records: RecordStore::default(),
            awaits_import: false,
        }
    }
}

impl ClusterState {
    /// Returns the shard map that is published to the other roles.
    #[must_use]
    pub fn map(&self) -> ShardMap {
        ShardMap {
            version: self.version,
            cluster_id: self.cluster_id.clone(),
            shards: self.shards.clone(),
            nodes: self.nodes.values().map(|node| node.info.clone()).collect(),
            replicas: self.replicas,
            min_insync: self.min_insync,
            limits: self.limits.clone(),
            write_rules: self.write_rules.clone(),
            derives_instances: self.derives_instances,
            tenant_deletions: self.tenant_deletions.clone(),
            format_level: self.format_level,
            credentials: self.credentials.clone(),
            restore: self.restore.clone(),
        }
    }

    /// Returns a value that changes whenever the configuration store or the shard map does.
    pub(crate) fn store_version(&self) -> u64 {
        let revisions = self.records.revisions().map(|(_, revision)| revision);
        revisions.fold(self.version + self.rules.revision, u64::wrapping_add)
    }

    /// Returns true if the cluster has been created.
    #[must_use]
    pub fn is_bootstrapped(&self) -> bool {
        !self.cluster_id.is_empty()
    }

    /// Returns true if the previous release can no longer run the cluster.
    pub(crate) fn is_finalized(&self) -> bool {
        self.format_level >= FORMAT_LEVEL
    }

    /// Returns the nodes whose role stores shards.
    pub fn data_nodes(&self) -> impl Iterator<Item = &NodeInfo> {
        let stores_shards =
            |node: &&RegisteredNode| matches!(node.info.role, NodeRole::Querier | NodeRole::All);
        self.nodes.values().filter(stores_shards).map(|node| &node.info)
    }

    /// Returns true if `node` is registered and marked alive.
    #[must_use]
    pub fn is_alive(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|node| node.info.alive)
    }

    /// Returns true if `node` is out of service.
    #[must_use]
    pub fn is_demoted(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|node| node.info.demotion.is_some())
    }

    /// Returns true if `node` is alive and not demoted.
    pub(crate) fn is_in_service(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|node| node.info.alive && node.info.demotion.is_none())
    }

    /// Counts the shards that have a replica on `node` or have it as a target.
    #[must_use]
    pub fn replica_count(&self, node: NodeId) -> u32 {
        let has_replica = |(config, targets): &(&ShardConfig, &Vec<NodeId>)| {
            config.has_replica(node) || targets.contains(&node)
        };
        self.shards.iter().zip(&self.target_nodes).filter(has_replica).count() as u32
    }

    /// Returns the nodes that have a replica or are the target of one.
    pub(crate) fn occupied_nodes(&self) -> BTreeSet<NodeId> {
        let replicas = self.shards.iter().flat_map(|config| config.in_sync.iter().chain(&config.joining));
        replicas.chain(self.target_nodes.iter().flatten()).copied().collect()
    }

    /// Applies one command.
    pub fn apply(&mut self, command: MetadataCommand) -> CommandReply {
        if let Some(rejection) = self.reject_for_deletion(&command) {
            return rejection;
        }

        let reply = self.dispatch(command);
        self.raise_min_insync_if_replicated();
        reply
    }

    fn dispatch(&mut self, command: MetadataCommand) -> CommandReply {
        match command {
            MetadataCommand::Bootstrap(bootstrap) => self.bootstrap(bootstrap),
            MetadataCommand::Register { token, info } => self.register(token, info),
            MetadataCommand::Liveness(changes) => self.set_liveness(&changes),
            MetadataCommand::Demote(changes) => self.set_demotions(changes),
            MetadataCommand::Drain { node, undo } => self.set_draining(node, undo),
            MetadataCommand::Propose { from, expected, proposed } => self.propose(from, expected, proposed),
            MetadataCommand::Restore { from, expected, shard } => self.restore_shard(from, expected, shard),
            MetadataCommand::Plan(changes) => CommandReply::AppliedCount(
                changes.into_iter().filter(|change| self.apply_change(change)).count(),
            ),
            MetadataCommand::Batch(commands) => {
                CommandReply::Batch(commands.into_iter().map(|command| self.dispatch(command)).collect())
            }
            MetadataCommand::RemoveNodes(nodes) => self.remove_nodes(&nodes),
            MetadataCommand::SetReplication { replicas, min_insync } => {
                self.set_replication(replicas, min_insync)
            }
            MetadataCommand::AllocateMember => {
                self.next_member += 1;
                CommandReply::Member(self.next_member - 1)
            }
            MetadataCommand::Limits { tenant, limits, clear } => self.set_limits(tenant, &limits, clear),
            MetadataCommand::Recover(recovery) => self.recover(recovery),
            MetadataCommand::FormatLevel(level) => {
                if level > self.format_level {
                    self.format_level = level;
                    self.version += 1;
                }
                CommandReply::Done
            }
            MetadataCommand::Credential(change) => self.change_credential(change),
            MetadataCommand::Rules(change) => self.change_rules(change),
            MetadataCommand::Rulers(assignment) => self.assign_rules(assignment),
            MetadataCommand::SetRestoring { backup, restoring, derives_instances } => {
                self.set_restoring(backup, restoring, derives_instances)
            }
            MetadataCommand::WriteRules { tenant, text, expected } => {
                self.set_write_rules(tenant, text, expected)
            }
            MetadataCommand::CommitRecords(commit) => CommandReply::Committed(self.records.commit(commit)),
            MetadataCommand::DeleteTenant { tenant, change } => self.change_deletion(tenant, change),
            MetadataCommand::FinishRecovery => {
                self.awaits_import = false;
                CommandReply::Done
            }
        }
    }

    fn bootstrap(&mut self, bootstrap: BootstrapParams) -> CommandReply {
        if self.is_bootstrapped() {
            return rejected(ErrorKind::Conflict, format!("cluster {} already exists", self.cluster_id));
        }

        let unplaced = |shard| ShardConfig {
            shard: ShardId(shard),
            epoch: Epoch(0),
            primary: None,
            in_sync: Vec::new(),
            joining: Vec::new(),
        };

        self.cluster_id = bootstrap.cluster_id;
        self.replicas = bootstrap.replicas;
        self.min_insync = bootstrap.min_insync;
        self.derives_instances = bootstrap.derives_instances;
        self.format_level = bootstrap.format_level.unwrap_or(self.format_level);
        self.shards = (0..bootstrap.shards).map(unplaced).collect();
        self.target_nodes = vec![Vec::new(); bootstrap.shards as usize];
        self.next_member = bootstrap.members.len() as u64 + 1;
        self.version += 1;
        CommandReply::Done
    }
}

#[cfg(test)]
mod tests;
