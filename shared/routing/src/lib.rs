//! Maps labels and trace IDs to shards, and shards to the nodes that store them.
//!
//! The first step is a fixed hash function, which is part of the storage format. The second is the
//! [`ShardMap`], which the metadata service publishes and every process watches.

mod format_level;
mod hash;
mod map;
mod tenant_deletion;

pub use format_level::{
    FORMAT_LEVEL, PREVIOUS_FORMAT_LEVEL, check_cluster_level, check_peer_level, not_finalized_message,
};
pub use hash::{ShardResolver, ha_cluster_shard, profile_shard, series_shard, target_shard, trace_shard};
pub use map::{
    Demotion, EPOCHS_PER_GROUP, NodeInfo, NodeRole, RestoreState, ShardConfig, ShardMap, StoredWriteRules,
    TenantWriteRules, VERSIONS_PER_GROUP, group_generation, short_cluster_id,
};
pub use tenant_deletion::{DeletionPhase, TenantDeletion, TenantDeletions};
