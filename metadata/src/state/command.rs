//! The commands in the Raft log, and their replies. The serde names are part of the log format.

use serde::{Deserialize, Serialize};
use tricord_model::{Epoch, LimitOverrides, NodeId, ShardId};
use tricord_routing::{Demotion, NodeInfo, ShardConfig};
use tricord_wire::ErrorKind;

use super::{
    BootstrapParams, CredentialChange, DeletionChange, RecordCommit, RecoveryParams, RuleGroupChange,
    RulerAssignment,
};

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
    /// Sets or ends the demotions of nodes.
    Demote(Vec<(NodeId, Option<Demotion>)>),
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
    /// Commands that share a log entry.
    Batch(Vec<MetadataCommand>),
    /// Removes dead nodes that have no replicas.
    #[serde(rename = "Forget")]
    RemoveNodes(Vec<NodeId>),
    /// Changes the replica count and `min_insync`.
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
    /// Raises the format level.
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
        /// The setting of the backup's cluster, if the restore has finished.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        derives_instances: Option<bool>,
    },
    /// Replaces or deletes a tenant's write relabeling rules.
    WriteRules {
        /// The tenant's name.
        tenant: String,
        /// The new rules, or `None` to delete them.
        text: Option<String>,
        /// The expected current revision, which is 0 without rules. `None` accepts any revision.
        expected: Option<u64>,
    },
    /// Changes a collection.
    CommitRecords(RecordCommit),
    /// Changes the deletion of a tenant.
    DeleteTenant {
        /// The tenant's name.
        tenant: String,
        /// The change.
        change: DeletionChange,
    },
    /// Opens the configuration store of a recovered group.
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

pub(super) fn rejected(kind: ErrorKind, message: impl Into<String>) -> CommandReply {
    CommandReply::Rejected { kind: kind.as_str().to_owned(), message: message.into() }
}
