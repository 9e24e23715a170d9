//! The replicated state of the metadata group, and the commands that change it. The state machine is
//! deterministic: it uses no clock, randomness or I/O, so all members reach the same state.
//!
//! This module only rejects changes that would violate an invariant. `placement` decides where replicas
//! belong.

mod credentials;
mod limits;
mod nodes;
mod records;
mod recover;
mod replication;
mod restore;
mod rules;
mod tenant_deletion;
mod write_rules;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tricord_model::{Epoch, LimitOverrides, NodeId, ShardId, TenantOverrides, TokenCredentials};
use tricord_routing::{
    NodeInfo, NodeRole, RestoreState, ShardConfig, ShardMap, TenantDeletions, TenantWriteRules,
};
use tricord_wire::ErrorKind;

pub use credentials::CredentialChange;
pub use records::{RecordCommit, RecordStore};
pub use recover::RecoveryParams;
pub use rules::{RuleGroupChange, RuleState, RulerAssignment, RulerInfo};
pub use tenant_deletion::DeletionChange;

/// Version of the state format. Increment it when older versions can no longer read the state.
pub const SCHEMA_VERSION: u32 = 1;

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
    /// The tenants whose deletion is scheduled, running or finished.
    #[serde(default, skip_serializing_if = "TenantDeletions::is_empty")]
    pub tenant_deletions: TenantDeletions,
    /// Highest format level that all members and data nodes support; 0 means level 1.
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
            schema: SCHEMA_VERSION,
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

/// A placement change planned by the leader. Each change in a plan is applied or rejected independently.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PlacementChange {
    /// Sets a shard's target nodes if they still equal `from`.
    #[serde(rename = "Home")]
    SetTargetNodes {
        /// The shard to change.
        shard: ShardId,
        /// The expected current targets.
        from: Vec<NodeId>,
        /// The new targets.
        to: Vec<NodeId>,
    },
    /// Sets a shard's configuration if its epoch still equals `expected`.
    Configure {
        /// The expected current epoch.
        expected: Epoch,
        /// The new configuration. Its epoch is ignored.
        config: ShardConfig,
    },
}

impl PlacementChange {
    /// Returns the shard that the change applies to.
    #[must_use]
    pub fn shard(&self) -> ShardId {
        match self {
            Self::SetTargetNodes { shard, .. } => *shard,
            Self::Configure { config, .. } => config.shard,
        }
    }
}

/// A state change, stored as an entry in the Raft log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MetadataCommand {
    /// Creates the cluster. Rejected if the cluster already exists.
    #[serde(rename = "Born")]
    Bootstrap(BootstrapParams),
    /// Registers a process or updates its address.
    Register {
        /// The token stored on the process's disk.
        token: String,
        /// The node's ID and addresses. ID 0 requests a new ID.
        info: NodeInfo,
    },
    /// Marks nodes as alive (`true`) or dead (`false`).
    Liveness(Vec<(NodeId, bool)>),
    /// Starts or cancels the drain of a node.
    Drain {
        /// The node to drain.
        node: NodeId,
        /// Whether to cancel the drain.
        undo: bool,
    },
    /// A configuration change proposed by a shard's primary.
    Propose {
        /// The proposing node.
        from: NodeId,
        /// The expected current epoch.
        expected: Epoch,
        /// The new configuration. Its epoch is ignored.
        #[serde(rename = "wish")]
        proposed: ShardConfig,
    },
    /// Makes the primary the only in-sync replica, regardless of `min_insync`, and turns the other replicas
    /// into joiners. A primary proposes this before it restores a shard without client data from a backup.
    Restore {
        /// The proposing node.
        from: NodeId,
        /// The expected current epoch.
        expected: Epoch,
        /// The shard to restore.
        shard: ShardId,
    },
    /// Placement changes planned by the leader.
    Plan(Vec<PlacementChange>),
    /// Proposals and registrations that share a log entry. Requires format level 6.
    Batch(Vec<MetadataCommand>),
    /// Removes dead nodes that have no replicas.
    #[serde(rename = "Forget")]
    RemoveNodes(Vec<NodeId>),
    /// Changes the replica count and `min_insync`. Requires format level 6.
    SetReplication {
        /// Desired number of replicas per shard.
        replicas: u32,
        /// The new `min_insync`. A higher value waits until every shard has all of its replicas.
        min_insync: u32,
    },
    /// Allocates the ID of a new Raft member.
    AllocateMember,
    /// Changes a tenant's limits.
    Limits {
        /// The tenant's name.
        tenant: String,
        /// The limits to set. Limits that are absent keep their values.
        limits: LimitOverrides,
        /// Whether to remove the tenant's existing overrides first.
        clear: bool,
    },
    /// Initializes a group created by `tricord cluster recover`. Rejected if the cluster already exists.
    Recover(RecoveryParams),
    /// Raises the format level after all members and data nodes support it. The commands below require level
    /// 2 or higher.
    FormatLevel(u32),
    /// Creates, changes or revokes a token.
    Credential(CredentialChange),
    /// Creates, replaces or deletes a rule group.
    Rules(RuleGroupChange),
    /// Assigns the rule buckets to rulers.
    Rulers(RulerAssignment),
    /// Enters or leaves the restoring state.
    SetRestoring {
        /// Name of the backup.
        backup: String,
        /// Whether to enter the state.
        restoring: bool,
    },
    /// Replaces or deletes a tenant's write relabeling rules. Requires format level 5.
    WriteRules {
        /// The tenant's name.
        tenant: String,
        /// The new rules, or `None` to delete them.
        text: Option<String>,
        /// The expected current revision, which is 0 without rules. `None` accepts any revision.
        expected: Option<u64>,
    },
    /// Changes a collection. Requires format level 5 for notification state, and otherwise level 6.
    CommitRecords(RecordCommit),
    /// Changes the deletion of a tenant. Requires format level 6.
    DeleteTenant {
        /// The tenant's name.
        tenant: String,
        /// The change.
        change: DeletionChange,
    },
    /// Opens the configuration store of a recovered group. Requires format level 6.
    FinishRecovery,
}

/// The result of applying a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CommandReply {
    /// The command succeeded and has no result.
    Done,
    /// The ID of the registered node.
    Node(NodeId),
    /// The ID of the new Raft member.
    Member(u64),
    /// The outcome of a primary's proposal.
    Proposal {
        /// Whether the proposal was accepted.
        accepted: bool,
        /// The shard's current configuration.
        config: ShardConfig,
        /// The reason if the proposal was rejected.
        message: String,
    },
    /// The number of changes that were applied.
    #[serde(rename = "Taken")]
    AppliedCount(usize),
    /// The revision of a rule group or of a tenant's write relabeling rules, or 0 if they do not exist.
    Revision(u64),
    /// The reply to each command of a batch.
    Batch(Vec<CommandReply>),
    /// Whether a commit of records was applied.
    Committed(bool),
    /// The command was rejected.
    #[serde(rename = "Refused")]
    Rejected {
        /// The name of the [`ErrorKind`].
        kind: String,
        /// User-facing error message.
        message: String,
    },
}

impl CommandReply {
    /// Converts a rejection to an error.
    pub(crate) fn into_result(self) -> Result<Self, tricord_wire::Error> {
        match self {
            Self::Rejected { kind, message } => {
                Err(tricord_wire::Error::new(kind.parse().unwrap_or(ErrorKind::Internal), message))
            }
            reply => Ok(reply),
        }
    }
}

fn rejected(kind: ErrorKind, message: impl Into<String>) -> CommandReply {
    CommandReply::Rejected { kind: kind.as_str().to_owned(), message: message.into() }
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
            MetadataCommand::SetRestoring { backup, restoring } => self.set_restoring(backup, restoring),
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
        self.shards = (0..bootstrap.shards).map(unplaced).collect();
        self.target_nodes = vec![Vec::new(); bootstrap.shards as usize];
        self.next_member = bootstrap.members.len() as u64 + 1;
        self.version += 1;
        CommandReply::Done
    }

    fn propose(&mut self, from: NodeId, expected: Epoch, proposed: ShardConfig) -> CommandReply {
        let Some(current) = self.shards.get(proposed.shard.0 as usize) else {
            return rejected(ErrorKind::NotFound, format!("shard {} not found", proposed.shard));
        };

        // Accept a retry of a proposal that was applied but whose response was lost.
        let matches_current = ShardConfig { epoch: current.epoch, ..proposed.clone() } == *current;
        if matches_current && current.epoch == Epoch(expected.0 + 1) {
            return CommandReply::Proposal {
                accepted: true,
                config: current.clone(),
                message: String::new(),
            };
        }

        let verdict = if current.primary == Some(from) {
            self.validate_config(expected, &proposed, true)
        } else {
            Err(format!("node {from} is not the primary of shard {}", proposed.shard))
        };
        match verdict {
            Ok(()) => {
                let config = self.configure(proposed);
                CommandReply::Proposal { accepted: true, config, message: String::new() }
            }
            Err(message) => CommandReply::Proposal { accepted: false, config: current.clone(), message },
        }
    }

    fn apply_change(&mut self, change: &PlacementChange) -> bool {
        match change {
            PlacementChange::SetTargetNodes { shard, from, to } => {
                match self.target_nodes.get_mut(shard.0 as usize) {
                    Some(targets) if targets == from && all_distinct(to.iter()) => {
                        targets.clone_from(to);
                        true
                    }
                    _ => false,
                }
            }
            PlacementChange::Configure { expected, config } => {
                let is_valid = self.validate_config(*expected, config, false).is_ok();
                if is_valid {
                    self.configure(config.clone());
                }
                is_valid
            }
        }
    }

    fn configure(&mut self, proposed: ShardConfig) -> ShardConfig {
        self.version += 1;
        let config = &mut self.shards[proposed.shard.0 as usize];
        *config = ShardConfig { epoch: Epoch(config.epoch.0 + 1), ..proposed };
        config.clone()
    }

    /// Validates a proposed configuration. Only a primary may promote a joiner, because only it knows that
    /// the joiner has caught up.
    fn validate_config(
        &self,
        expected: Epoch,
        proposed: &ShardConfig,
        by_primary: bool,
    ) -> Result<(), String> {
        let Some(current) = self.shards.get(proposed.shard.0 as usize) else {
            return Err(format!("shard {} not found", proposed.shard));
        };
        if current.epoch != expected {
            return Err(format!(
                "the epoch of shard {} is {}, not {expected}",
                proposed.shard, current.epoch
            ));
        }

        // While a shard is being restored, it has fewer than `min_insync` in-sync replicas. That is allowed
        // as long as the set does not shrink further.
        let min_replicas = match current.in_sync.len() {
            0 => self.min_insync as usize,
            count => count.min(self.min_insync as usize),
        };
        if proposed.in_sync.len() < min_replicas {
            return Err(format!(
                "{} in-sync replicas would be fewer than min_insync {}",
                proposed.in_sync.len(),
                self.min_insync
            ));
        }

        if !proposed.primary.is_some_and(|primary| proposed.in_sync.contains(&primary)) {
            return Err("the primary is not in the in-sync set".to_owned());
        }
        if !all_distinct(proposed.in_sync.iter().chain(&proposed.joining)) {
            return Err("a node is listed twice".to_owned());
        }
        if let Some(unknown) =
            proposed.in_sync.iter().chain(&proposed.joining).find(|node| !self.nodes.contains_key(node))
        {
            return Err(format!("node {unknown} not found"));
        }

        let first_placement = current.primary.is_none();
        let has_complete_replica = |node: &NodeId| {
            current.in_sync.contains(node)
                || first_placement
                || (by_primary && current.joining.contains(node))
        };
        if let Some(node) = proposed.in_sync.iter().find(|node| !has_complete_replica(node)) {
            return Err(format!("node {node} has no complete replica"));
        }
        if by_primary && let Some(node) = proposed.joining.iter().find(|node| !current.has_replica(**node)) {
            return Err(format!("node {node} has no replica to catch up"));
        }
        Ok(())
    }
}

fn all_distinct<'a>(nodes: impl Iterator<Item = &'a NodeId> + Clone) -> bool {
    nodes.clone().collect::<BTreeSet<_>>().len() == nodes.count()
}

#[cfg(test)]
mod tests;
