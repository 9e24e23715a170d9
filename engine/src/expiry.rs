//! Ends the retention grace period of all shards.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use tricord_metadata_client::ClusterHandle;
use tricord_model::NodeId;
use tricord_wire::proto::datanode::{FlushRequest, NodeStatusRequest, ReplicaStatus};

use crate::error::Error;

/// Sends an operator's confirmation to every primary.
///
/// # Errors
/// [`Error::Unavailable`] with the shards that may not be confirmed. The other shards stay confirmed.
pub async fn confirm(cluster: &ClusterHandle, timeout: Duration) -> Result<(), Error> {
    let map = cluster.map();
    if map.shards.is_empty() {
        let message = "cannot confirm expiry until the cluster is initialized";
        return Err(Error::Unavailable(message.to_owned()));
    }

    let primaries: BTreeSet<NodeId> = map.shards.iter().filter_map(|config| config.primary).collect();
    let mut calls = Vec::new();
    for node in &primaries {
        calls.push(tokio::time::timeout(timeout, confirm_node(cluster, *node)));
    }
    let results = join_all(calls).await;

    let mut unconfirmed: Vec<u32> = map.shards.iter().map(|config| config.shard.0).collect();
    let mut failures = Vec::new();
    for (node, result) in primaries.iter().zip(results) {
        match result {
            Ok(Ok(confirmed)) => unconfirmed.retain(|shard| !confirmed.contains(shard)),
            Ok(Err(error)) => failures.push(format!("data node {node}: {error}")),
            Err(_) => failures.push(format!("timeout waiting for data node {node}")),
        }
    }
    if unconfirmed.is_empty() {
        return Ok(());
    }

    let reason = if failures.is_empty() { "no serving primary".to_owned() } else { failures.join("; ") };
    Err(Error::Unavailable(format!(
        "cannot confirm expiry for shards {unconfirmed:?}: {reason}; check `tricord cluster status` and retry"
    )))
}

/// Returns the shards that a node has confirmed. During a start or a failover, they differ from the shard map.
async fn confirm_node(cluster: &ClusterHandle, node: NodeId) -> Result<Vec<u32>, Error> {
    let service = cluster.data_node(node)?;

    let before = service.status(NodeStatusRequest::default()).await?;
    service.flush(FlushRequest { confirm_expiry: true, ..FlushRequest::default() }).await?;
    let after = service.status(NodeStatusRequest::default()).await?;

    Ok(stable_primary_shards(&before.replicas, &after.replicas))
}

/// Returns the shards for which a node was the primary of the same epoch at both times.
fn stable_primary_shards(before: &[ReplicaStatus], after: &[ReplicaStatus]) -> Vec<u32> {
    let primary_epochs = |replicas: &[ReplicaStatus]| -> BTreeSet<(u32, u64)> {
        let primaries = replicas.iter().filter(|replica| replica.state == "primary");
        primaries.map(|replica| (replica.shard, replica.epoch)).collect()
    };
    primary_epochs(before).intersection(&primary_epochs(after)).map(|(shard, _)| *shard).collect()
}

#[cfg(test)]
mod tests {
    use tricord_model::{Epoch, ShardId};
    use tricord_routing::{ShardConfig, ShardMap};

    use super::*;

    #[tokio::test]
    async fn shard_without_a_primary_fails_the_confirmation() {
        let config = ShardConfig {
            shard: ShardId(0),
            epoch: Epoch(0),
            primary: None,
            in_sync: Vec::new(),
            joining: Vec::new(),
        };
        let map = ShardMap { shards: vec![config], ..ShardMap::default() };

        let error = confirm(&ClusterHandle::fixed(map), Duration::from_secs(1)).await.unwrap_err();
        assert!(error.to_string().contains("shards [0]: no serving primary"), "{error}");
    }

    #[test]
    fn shard_whose_primary_changes_is_not_confirmed() {
        let replica = |shard, epoch, state: &str| ReplicaStatus {
            shard,
            epoch,
            state: state.to_owned(),
            ..ReplicaStatus::default()
        };
        let before = [replica(0, 1, "primary"), replica(1, 1, "starting"), replica(2, 1, "primary")];
        let after = [replica(0, 1, "primary"), replica(1, 1, "primary"), replica(2, 3, "primary")];

        assert_eq!(stable_primary_shards(&before, &after), [0]);
    }
}
