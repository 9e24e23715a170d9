//! Maps labels and trace IDs to shards, and shards to the nodes that store them.
//!
//! The first step is a fixed hash function, which is part of the storage format. The second is the
//! [`ShardMap`], which the metadata service publishes and every process watches.

mod hash;
mod map;
mod tenant_deletion;

pub use hash::{ShardResolver, ha_cluster_shard, profile_shard, series_shard, target_shard, trace_shard};
pub use map::{
    ARCHIVES_FORMAT_LEVEL, CHANGE_PROBE_FORMAT_LEVEL, Demotion, EPOCHS_PER_GROUP, FORMAT_LEVEL,
    JOIN_OPERANDS_FORMAT_LEVEL, LITERAL_SETS_FORMAT_LEVEL, NodeInfo, NodeRole, OPERATION_STATS_FORMAT_LEVEL,
    PROFILE_DELETES_FORMAT_LEVEL, PROFILES_FORMAT_LEVEL, RestoreState, STORE_FORMAT_LEVEL, ShardConfig,
    ShardMap, StoredWriteRules, TenantWriteRules, VERSIONS_PER_GROUP, ZERO_BUCKET_FORMAT_LEVEL,
    group_generation, short_cluster_id,
};
pub use tenant_deletion::{DeletionPhase, TenantDeletion, TenantDeletions};
