//! The human-readable cluster status, derived from the metadata service's status response.
//!
//! `tricord cluster status` and the web UI both display a [`ClusterView`]. Its serialized form is their
//! JSON output, so the field names are a public interface.
//!
//! The metadata service is the source of truth, and the caller fetches the response from it; this crate does
//! no I/O. `build` derives shard states, lag and replica counts, and the `summary` module turns them into a
//! headline and notes. The [`disk`] module has the free space rule, which placement also uses, and
//! [`targets`] has the state of scrape targets.

mod build;
mod deletion;
pub mod disk;
mod format;
mod summary;
pub mod targets;
mod upgrade;

pub use deletion::{deletion_state, describe_deletion};
pub use format::{format_bytes, format_count, pluralize};
pub use upgrade::{UpgradeState, UpgradeView};

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Serialize;

/// The status of a cluster at one point in time.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
pub struct ClusterView {
    /// Unique ID, generated when the cluster is created.
    pub cluster_id: String,
    /// The version of the shard map.
    pub version: u64,
    /// Target number of replicas per shard.
    pub replicas: u32,
    /// Minimum number of live in-sync replicas that a write requires.
    pub min_insync: u32,
    /// ID of the metadata leader, or 0 if unknown.
    pub leader: u64,
    /// The Raft term of the metadata group.
    pub term: u64,
    /// Overall health of the cluster.
    pub level: HealthLevel,
    /// The most severe status message.
    pub headline: String,
    /// The remaining status messages, most severe first.
    pub notes: Vec<String>,
    /// Number of shards in each state. States without shards are omitted.
    pub shard_states: BTreeMap<ShardState, usize>,
    /// Number of replicas that are catching up.
    pub copies_joining: usize,
    /// Number of replicas that are assigned to live nodes but have not started to catch up.
    pub copies_waiting: usize,
    /// Members of the metadata group.
    pub members: Vec<MemberView>,
    /// All registered processes.
    pub nodes: Vec<NodeView>,
    /// All shards, ordered by shard number.
    pub shards: Vec<ShardView>,
    /// Processes that store no shards: ingesters, query proxies and metadata members.
    pub processes: Vec<ProcessView>,
    /// Usage per tenant.
    pub tenants: Vec<TenantView>,
    /// The cluster's format level, which rises when an upgrade is finalized.
    pub format_level: u32,
    /// Whether the cluster can go back to the previous release.
    pub upgrade: UpgradeView,
}

/// A process that stores no shards.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
pub struct ProcessView {
    /// `ingester`, `proxy` or `metadata`.
    pub role: String,
    /// `host:port` of its HTTP listener.
    pub http: String,
    /// Failure domain, or empty if not set.
    pub zone: String,
    /// Tricord version of the process.
    pub version: String,
    /// Age of the last heartbeat, in milliseconds.
    pub heartbeat_age_ms: u64,
}

/// A tenant's usage.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
pub struct TenantView {
    /// Tenant name.
    pub tenant: String,
    /// Number of active series.
    pub series: u64,
    /// Ingestion rate, in samples, spans and log records per second.
    pub items_per_s: f64,
    /// Number of items rejected in the last few minutes, by reason.
    pub refused: BTreeMap<String, u64>,
}

/// Overall cluster health, ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum HealthLevel {
    /// All replicas are in sync and on their target nodes.
    Ok,
    /// No replica is missing, but an operation such as a drain or an upgrade is in progress, or the
    /// configuration needs attention.
    Working,
    /// Redundancy or disk space is reduced, but writes and queries still succeed.
    Degraded,
    /// Some writes or queries fail.
    Trouble,
}

/// Health of a shard, ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
pub enum ShardState {
    /// The target number of replicas is live and in sync.
    #[serde(rename = "ok")]
    Ok,
    /// Fewer than the target number of replicas are live and in sync.
    #[serde(rename = "degraded")]
    Degraded,
    /// Fewer than `min_insync` replicas are live and in sync, so writes fail.
    #[serde(rename = "read-only")]
    ReadOnly,
    /// Some in-sync replicas are live, but the primary is not.
    #[serde(rename = "no primary")]
    NoPrimary,
    /// No in-sync replica is live.
    #[serde(rename = "down")]
    Down,
}

impl ShardState {
    /// Returns the state's name as it appears in JSON.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Degraded => "degraded",
            Self::ReadOnly => "read-only",
            Self::NoPrimary => "no primary",
            Self::Down => "down",
        }
    }
}

/// A member of the metadata group.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
pub struct MemberView {
    /// Member ID within the group.
    pub id: u64,
    /// `host:port` of its internal RPC listener.
    pub rpc: String,
    /// Whether it is a Raft voter rather than a learner.
    pub voter: bool,
    /// Whether it is the Raft leader.
    pub leader: bool,
    /// Time since it last responded to the leader, in milliseconds.
    pub heard_age_ms: Option<u64>,
    /// Whether the leader can reach it.
    pub answers: bool,
}

/// A registered process.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
pub struct NodeView {
    /// Node ID.
    pub id: u64,
    /// `querier`, `ingester`, `proxy` or `all`.
    pub role: String,
    /// `host:port` of its internal RPC listener.
    pub rpc: String,
    /// `host:port` of its HTTP listener.
    pub http: String,
    /// Failure domain, or empty if not set.
    pub zone: String,
    /// Tricord version of the process.
    pub version: String,
    /// Whether the metadata service receives its heartbeats.
    pub alive: bool,
    /// Whether its replicas are being moved to other nodes.
    pub draining: bool,
    /// Whether it is a data node.
    pub stores: bool,
    /// Age of its last heartbeat, in milliseconds.
    pub heartbeat_age_ms: Option<u64>,
    /// Bytes used by its data.
    pub disk_used_bytes: Option<u64>,
    /// Bytes free on its disk.
    pub disk_free_bytes: Option<u64>,
    /// Size of its disk in bytes.
    pub disk_total_bytes: Option<u64>,
    /// Bytes of disk space available for additional replicas.
    pub disk_room_bytes: Option<u64>,
    /// For an unreachable node, the milliseconds until its replicas are rebuilt on other nodes, or 0 if that
    /// has started.
    pub gone_in_ms: Option<u64>,
    /// Number of shards for which it is the primary.
    pub primaries: usize,
    /// Number of in-sync replicas, including primaries.
    pub copies: usize,
    /// Number of replicas that are catching up.
    pub joining: usize,
    /// Number of replicas that are assigned to it but have not started to catch up.
    pub waiting: usize,
    /// Number of in-sync replicas that are removed once their replacements are in sync.
    pub leaving: usize,
    /// Number of active series across its replicas.
    pub series: Option<u64>,
    /// Drain progress, if the node is draining.
    pub drain: Option<DrainView>,
    /// The reason why the node is out of service, if it is demoted.
    pub demotion: Option<DemotionView>,
}

/// The reason why a data node is demoted.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
pub struct DemotionView {
    /// `manual`, `failed_disk`, `hung_disk`, `slow_disk`, `partitioned`, `slow_network` or `flapping`.
    pub reason: String,
    /// A human-readable description.
    pub detail: String,
}

/// Progress of a node drain.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
pub struct DrainView {
    /// Number of replicas still on the node.
    pub left: u32,
    /// Number of replicas on the node when the current metadata leader first saw the drain.
    pub of: u32,
    /// Human-readable description of what the drain is waiting for.
    pub waits_for: String,
}

/// The status of one shard.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
pub struct ShardView {
    /// Shard number.
    pub shard: u32,
    /// The version of its configuration.
    pub epoch: u64,
    /// ID of the primary's node, or 0 if there is none.
    pub primary: u64,
    /// Nodes with every acknowledged write.
    pub in_sync: Vec<u64>,
    /// Nodes that are catching up.
    pub joining: Vec<u64>,
    /// Nodes that are assigned a replica but have not started to catch up.
    pub waiting: Vec<u64>,
    /// In-sync nodes whose replicas are removed once the replacements are in sync.
    pub leaving: Vec<u64>,
    /// Health of the shard.
    pub state: ShardState,
    /// Replication lag in log entries, by node. `None` until both the node and the primary have reported.
    pub lag: BTreeMap<u64, Option<u64>>,
    /// Snapshot bytes received so far, for each node that is receiving a snapshot.
    pub arrived_bytes: BTreeMap<u64, u64>,
    /// The copy's size and attempts, for each joining node that has needed a snapshot.
    pub snapshots: BTreeMap<u64, ShardSnapshotView>,
    /// Number of active series, as reported by the primary.
    pub series: Option<u64>,
    /// Human-readable list of the problems and steps that remain until the shard reaches its target
    /// placement.
    pub todo: Vec<String>,
}

/// The copying of a shard to a joining node, as its primary reports it.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
pub struct ShardSnapshotView {
    /// Estimated size of the snapshot in bytes. It excludes unflushed data.
    pub estimated_bytes: u64,
    /// Number of the current attempt. It is 1 unless the copy has started over.
    pub attempt: u32,
    /// The cause of the last restart, or empty.
    pub restart_reason: String,
    /// How often the transfer has continued after an interruption.
    pub resumes: u32,
}

impl ShardView {
    /// Returns the largest replication lag among the replicas other than the primary.
    #[must_use]
    pub fn max_lag(&self) -> Option<u64> {
        let followers = self.lag.iter().filter(|(node, _)| **node != self.primary);
        followers.filter_map(|(_, lag)| *lag).max()
    }
}

#[cfg(test)]
mod tests;
