//! The shard map: the nodes and the current epoch of each shard, and other cluster-wide state.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tricord_model::{Epoch, NodeId, ShardId, Tenant, TenantOverrides, TokenCredentials, named_enum};

use crate::{FORMAT_LEVEL, TenantDeletion, TenantDeletions};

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

named_enum! {
    /// The role of a process.
    ///
    /// The name of a role is also its subcommand.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
    #[serde(rename_all = "lowercase")]
    pub enum NodeRole {
        /// Member of the metadata Raft group.
        Metadata = "metadata",
        /// Data node.
        Querier = "querier",
        /// Receives writes.
        Ingester = "ingester",
        /// Serves queries.
        Proxy = "proxy",
        /// All roles in one process.
        All = "all",
    }
}

impl NodeRole {
    /// Returns whether the process runs a data node or a metadata member.
    #[must_use]
    pub fn is_stateful(self) -> bool {
        matches!(self, Self::All | Self::Querier | Self::Metadata)
    }

    /// Returns whether the process runs an ingester.
    #[must_use]
    pub fn has_ingester(self) -> bool {
        matches!(self, Self::All | Self::Ingester)
    }
}

/// Progress of a restore from a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreState {
    /// Name of the backup that is being restored. While it is set, data nodes reject all writes and queries.
    pub backup: Option<String>,
    /// The epoch in which each shard was replaced. Kept after the restore, so that a replica that still holds
    /// entries of an earlier epoch is recognized as obsolete whenever it rejoins.
    pub epochs: BTreeMap<ShardId, Epoch>,
}

/// A tenant's write relabeling rules.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredWriteRules {
    /// The version of the shard map in which the rules last changed. It is never 0 and never reused.
    pub revision: u64,
    /// A YAML list, as in Prometheus' `write_relabel_configs`.
    pub text: Arc<str>,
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
    /// The cluster's format level. See [`ShardMap::is_finalized`].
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

    /// Returns whether the cluster may write what the previous release cannot read. It is false until the first map arrives.
    #[must_use]
    pub fn is_finalized(&self) -> bool {
        self.format_level >= FORMAT_LEVEL
    }

    /// Returns whether the map has shards and each has a primary, so that writes can be routed.
    #[must_use]
    pub fn is_placed(&self) -> bool {
        !self.shards.is_empty() && self.shards.iter().all(|shard| shard.primary.is_some())
    }
}
