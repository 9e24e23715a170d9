//! From labels and trace ids to shards, and from shards to the nodes that hold them.

mod hash;
mod map;

pub use hash::{RULE_VERSION, Sharder, series_shard, target_shard, trace_shard};
pub use map::{
    EPOCHS_EACH, FORMAT_LEVEL, NodeInfo, NodeRole, RestoreState, ShardConfig, ShardMap, VERSIONS_EACH,
    generation,
};
