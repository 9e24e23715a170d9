//! Status requests to the data nodes that hold replicas.

use std::collections::BTreeSet;

use tricord_metadata_client::ClusterHandle;
use tricord_model::NodeId;
use tricord_routing::ShardMap;
use tricord_wire::Error;
use tricord_wire::proto::datanode as pb;

/// Returns the nodes with an in-sync or joining replica, whether they are alive or not.
pub(crate) fn replica_nodes(map: &ShardMap) -> BTreeSet<NodeId> {
    map.shards.iter().flat_map(|config| config.in_sync.iter().chain(&config.joining)).copied().collect()
}

/// Requests the status of a node. With `restore`, the response includes the fields that a restore checks.
pub(crate) async fn request_status(
    cluster: &ClusterHandle,
    node: NodeId,
    restore: bool,
) -> Result<pb::NodeStatusResponse, Error> {
    cluster.data_node(node)?.status(pb::NodeStatusRequest { restore, ..Default::default() }).await
}
