//! The description of the cluster that `tricord import` writes to.
//!
//! An import requests it with an empty remote write request, because only that route is certain to reach an
//! ingester and to accept a write-only token. Release 0.3.0 responds with status 204 instead.

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::ingester::Ingester;

/// The facts about a cluster that an import needs before it writes.
#[derive(Debug, Serialize, Deserialize)]
pub struct ImportTarget {
    /// A short hash of the cluster ID. The ID stays private, because keys are derived from it.
    pub cluster_hash: u32,
    /// The label that names an HA cluster.
    pub ha_cluster_label: String,
    /// The label that names an HA replica. It is empty if deduplication is disabled.
    pub ha_replica_label: String,
}

impl ImportTarget {
    /// The query parameter of a remote write request whose response is this type in JSON.
    pub const PARAMETER: &str = "describe_target";

    /// The ingester must have received the shard map.
    pub(super) fn new(ingester: &Ingester) -> Self {
        let config = ingester.config();
        Self {
            cluster_hash: xxh3_64(ingester.forwarder.cluster.map().cluster_id.as_bytes()) as u32,
            ha_cluster_label: config.ha_cluster_label.clone(),
            ha_replica_label: config.ha_replica_label.clone(),
        }
    }
}
