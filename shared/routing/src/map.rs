//! The shard map: the nodes and the current epoch of each shard, and other cluster-wide state.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tricord_model::{Epoch, NodeId, ShardId, Tenant, TenantOverrides, TokenCredentials};

use crate::{TenantDeletion, TenantDeletions};

/// Size of the range of map versions that one metadata group may use. A group that is created to replace a
/// lost group starts at the next range. Every version from the old group is therefore lower, including
/// versions that no surviving node has seen and any that the old group publishes if it returns.
pub const VERSIONS_PER_GROUP: u64 = 1_000_000_000;
/// Size of the range of epochs that one metadata group may use for each shard. See [`VERSIONS_PER_GROUP`].
pub const EPOCHS_PER_GROUP: u64 = 1_000_000;

/// Returns how many times the metadata group had been recreated when it published the map `version`.
#[must_use]
pub fn group_generation(version: u64) -> u64 {
    version / VERSIONS_PER_GROUP
}

/// The role of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NodeRole {
    /// Member of the metadata Raft group.
    Metadata,
    /// Data node.
    Querier,
    /// Receives writes.
    Ingester,
    /// Serves queries.
    Proxy,
    /// All roles in one process.
    All,
}

impl NodeRole {
    /// Returns the role's name, which is also its subcommand.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Metadata => "metadata",
            Self::Querier => "querier",
            Self::Ingester => "ingester",
            Self::Proxy => "proxy",
            Self::All => "all",
        }
    }

    /// Parses a role name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::Metadata, Self::Querier, Self::Ingester, Self::Proxy, Self::All]
            .into_iter()
            .find(|role| role.as_str() == name)
    }
}

/// The highest format level that this Tricord version supports. The level covers the metadata group's state
/// and the data that data nodes exchange. A cluster uses the highest level that all metadata members and data
/// nodes support, so they can be upgraded in any order. A process that reports no level has level 1.
///
/// | Level | Adds |
/// |---|---|
/// | 2 | tokens, rule groups, and tenant limits other than rate and label limits |
/// | 3 | dense columns in compacted windows |
/// | 4 | [`RestoreState`] |
/// | 5 | [archives](tricord_model::Tenant::archive), [`StoredWriteRules`], version 2 log blocks, profiles, roll-ups, downsampled series, the cold tier and notification state |
/// | 6 | namespaces, imports and mirrors of the configuration store; change probes; operation statistics; the TraceQL hint `zero_bucket`; batches of metadata commands; changes of the replica count |
/// | 7 | deletes of profiles; long lists of literals in deletes; the shard counts of high-volume log streams in the configuration store; health probes and [`Demotion`]; operands in PromQL fragments |
pub const FORMAT_LEVEL: u32 = 7;

/// The format level from which all data nodes can delete profiles.
pub const PROFILE_DELETES_FORMAT_LEVEL: u32 = 7;

/// The format level from which all data nodes match a list of literals as a set, however long it is.
pub const LITERAL_SETS_FORMAT_LEVEL: u32 = 7;

/// The format level from which all data nodes can join the series of a fragment with its operand.
pub const JOIN_OPERANDS_FORMAT_LEVEL: u32 = 7;

/// The format level from which the configuration store has namespaces, and data nodes mirror it.
pub const STORE_FORMAT_LEVEL: u32 = 6;

/// The format level from which all data nodes apply the TraceQL hint `zero_bucket`.
pub const ZERO_BUCKET_FORMAT_LEVEL: u32 = 6;

/// The format level from which all data nodes compute operation statistics.
pub const OPERATION_STATS_FORMAT_LEVEL: u32 = 6;

/// The format level from which all data nodes respond to the change probes of the result cache.
pub const CHANGE_PROBE_FORMAT_LEVEL: u32 = 6;

/// The format level from which all data nodes can store archives.
pub const ARCHIVES_FORMAT_LEVEL: u32 = 5;

/// The format level from which all data nodes can store and query profiles.
pub const PROFILES_FORMAT_LEVEL: u32 = 5;

/// Progress of a restore from a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreState {
    /// Name of the backup that is being restored. While it is set, data nodes reject all writes and queries.
    pub backup: Option<String>,
    /// The epoch in which each shard was replaced. Kept after the restore, so that a replica that still holds
    /// entries of an earlier epoch is recognized as obsolete whenever it rejoins.
    pub epochs: BTreeMap<ShardId, Epoch>,
}

impl RestoreState {
    /// The format level from which all metadata members and data nodes support this state.
    pub const FORMAT_LEVEL: u32 = 4;
}

/// A tenant's write relabeling rules.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredWriteRules {
    /// The version of the shard map in which the rules last changed. It is never 0 and never reused.
    pub revision: u64,
    /// A YAML list, as in Prometheus' `write_relabel_configs`.
    pub text: Arc<str>,
}

impl StoredWriteRules {
    /// The format level from which all metadata members and data nodes support write relabeling rules.
    pub const FORMAT_LEVEL: u32 = 5;
}

/// Write relabeling rules by tenant name.
pub type TenantWriteRules = BTreeMap<String, StoredWriteRules>;

/// A registered process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeInfo {
    /// Node ID, which is stored with the node's data.
    pub id: NodeId,
    /// Role of the process.
    pub role: NodeRole,
    /// `host:port` of its gRPC listener.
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
    /// Set while the node is out of service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub demotion: Option<Demotion>,
}

impl NodeInfo {
    /// Returns a live data node without a zone, for tests.
    #[must_use]
    pub fn querier(id: NodeId, rpc: &str) -> Self {
        Self {
            id,
            role: NodeRole::Querier,
            rpc: rpc.to_owned(),
            http: String::new(),
            zone: String::new(),
            version: String::new(),
            alive: true,
            draining: false,
            demotion: None,
        }
    }
}

/// The reason why a data node is out of service. It keeps its replicas and receives their entries, but is a primary
/// or in sync only where a shard has no alternative.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Demotion {
    /// The kind of fault, as a label value.
    pub reason: String,
    /// A human-readable description.
    pub detail: String,
}

impl Demotion {
    /// The format level from which processes probe data nodes, and the leader demotes them.
    pub const FORMAT_LEVEL: u32 = 7;
    /// The reason of a demotion that only an operator can end.
    pub const MANUAL: &str = "manual";
}

/// The replica configuration of one shard. Every change increments the epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardConfig {
    /// The shard.
    pub shard: ShardId,
    /// The version of this configuration.
    pub epoch: Epoch,
    /// The replica that orders writes. `None` only before the shard is first placed.
    pub primary: Option<NodeId>,
    /// The replicas that have every acknowledged write, including the primary.
    pub in_sync: Vec<NodeId>,
    /// Replicas that are catching up.
    pub joining: Vec<NodeId>,
}

impl ShardConfig {
    /// Returns whether `node` has an in-sync or joining replica.
    #[must_use]
    pub fn has_replica(&self, node: NodeId) -> bool {
        self.in_sync.contains(&node) || self.joining.contains(&node)
    }
}

/// Returns the start of a cluster ID, which distinguishes clusters in errors that can reach a tenant or a readiness probe.
#[must_use]
pub fn short_cluster_id(cluster_id: &str) -> &str {
    cluster_id.get(..8).unwrap_or(cluster_id)
}

/// The shard map, as published by the metadata service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardMap {
    /// Increases with every change to the map.
    pub version: u64,
    /// Generated when the cluster is created, and verified by every node. Only cluster administrators may see it, because
    /// it is the key of live tail checkpoints. See [`short_cluster_id`].
    pub cluster_id: String,
    /// All shards, indexed by shard number.
    pub shards: Vec<ShardConfig>,
    /// All registered processes, ordered by ID.
    pub nodes: Vec<NodeInfo>,
    /// Target number of replicas per shard.
    pub replicas: u32,
    /// Minimum number of in-sync replicas that a write requires.
    pub min_insync: u32,
    /// Per-tenant limits that override the settings.
    pub limits: TenantOverrides,
    /// Per-tenant write relabeling rules.
    #[serde(default, skip_serializing_if = "TenantWriteRules::is_empty")]
    pub write_rules: TenantWriteRules,
    /// Whether ingesters derive `instance` for services without `service.instance.id`. Clusters of release 0.2.0 and
    /// earlier do not, so that their series keep their labels.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub derives_instances: bool,
    /// The tenants whose deletion is scheduled, running or finished.
    #[serde(default, skip_serializing_if = "TenantDeletions::is_empty")]
    pub tenant_deletions: TenantDeletions,
    /// The highest format level that all metadata members and data nodes support. See [`FORMAT_LEVEL`].
    #[serde(default)]
    pub format_level: u32,
    /// Authentication tokens that all processes accept.
    #[serde(default)]
    pub credentials: TokenCredentials,
    /// The current or last restore.
    #[serde(default)]
    pub restore: RestoreState,
}

impl ShardMap {
    /// Returns the number of shards in the cluster.
    #[must_use]
    pub fn shard_count(&self) -> u32 {
        self.shards.len() as u32
    }

    /// Returns the configuration of `shard`.
    #[must_use]
    pub fn shard(&self, shard: ShardId) -> Option<&ShardConfig> {
        self.shards.get(shard.0 as usize)
    }

    /// Replaces a shard's configuration if `config` has a higher epoch.
    pub fn merge_config(&mut self, config: &ShardConfig) {
        if let Some(current) = self.shards.get_mut(config.shard.0 as usize)
            && current.epoch < config.epoch
        {
            current.clone_from(config);
        }
    }

    /// Looks up a registered process by ID.
    #[must_use]
    pub fn node(&self, id: NodeId) -> Option<&NodeInfo> {
        let index = self.nodes.binary_search_by_key(&id, |node| node.id).ok()?;
        self.nodes.get(index)
    }

    /// Returns whether every shard has at least `min_insync` live in-sync replicas.
    #[must_use]
    pub fn is_writable(&self) -> bool {
        let is_alive = |id: &&NodeId| self.node(**id).is_some_and(|node| node.alive);
        self.shards
            .iter()
            .all(|config| config.in_sync.iter().filter(is_alive).count() >= self.min_insync as usize)
    }

    /// Returns the nodes that are out of service.
    #[must_use]
    pub fn demoted_nodes(&self) -> Vec<NodeId> {
        self.nodes.iter().filter(|node| node.demotion.is_some()).map(|node| node.id).collect()
    }

    /// Checks that the grace period of a tenant's deletion has not ended. An archive follows its owner.
    ///
    /// # Errors
    /// The message with which the tenant's requests are rejected.
    pub fn check_not_deleted(&self, tenant: &Tenant) -> Result<(), String> {
        let owner = tenant.owner_name();
        let is_deleted = self.tenant_deletions.get(owner).is_some_and(TenantDeletion::has_started);
        if is_deleted { Err(TenantDeletion::rejection(owner)) } else { Ok(()) }
    }

    /// Returns whether the map has shards and each has a primary, so that writes can be routed.
    #[must_use]
    pub fn is_placed(&self) -> bool {
        !self.shards.is_empty() && self.shards.iter().all(|shard| shard.primary.is_some())
    }
}
