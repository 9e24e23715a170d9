//! Finds the replicas that a node has yet to receive, although the shard map does not assign them to it. Such a
//! node must not be ready, or an orchestrator would remove the next replica of the same shards.

use tricord_model::NodeId;
use tricord_routing::{NodeRole, ShardConfig, ShardMap};

/// Checks that no rebuild on `node` is pending. The error describes the rebuild.
pub(super) fn check_finished(map: &ShardMap, node: NodeId) -> Result<(), String> {
    let Some(local) = map.node(node) else {
        return Err("waiting for a shard map that lists this data node".to_owned());
    };

    // The metadata leader removes a replaced node from the map after its replicas are rebuilt.
    if let Some(replaced) = map.nodes.iter().find(|other| other.id != node && other.rpc == local.rpc) {
        return Err(format!(
            "node {} has the same address, and its replicas are not rebuilt yet; see `tricord cluster status`",
            replaced.id
        ));
    }

    // Without spare nodes, every shard needs this node, even if its predecessor was removed long ago. A process
    // with all roles is exempt, because a load balancer would stop sending it requests that it can serve.
    let needs_every_shard =
        local.role == NodeRole::Querier && !local.draining && map.nodes.len() <= map.replicas as usize;
    let is_missing = |config: &&ShardConfig| {
        let primary = config.primary.and_then(|primary| map.node(primary));
        needs_every_shard && primary.is_some_and(|primary| primary.alive) && !config.has_replica(node)
    };

    match map.shards.iter().filter(is_missing).count() {
        0 => Ok(()),
        missing => Err(format!("{missing} shards are not in sync yet")),
    }
}

#[cfg(test)]
mod tests {
    use tricord_model::{Epoch, ShardId};
    use tricord_routing::NodeInfo;

    use super::*;

    /// Checks whether node 1 is ready. Nodes are numbered from 1 in the order of `addresses`.
    #[track_caller]
    fn check(addresses: &[&str], in_sync: &[u64], expected: bool) {
        let node = |(id, address): (u64, &&str)| NodeInfo::querier(NodeId(id), address);
        let nodes = (1..).zip(addresses).map(node).collect();

        let in_sync: Vec<NodeId> = in_sync.iter().copied().map(NodeId).collect();
        let primary = in_sync.first().copied();
        let shard = ShardConfig { shard: ShardId(0), epoch: Epoch(1), primary, in_sync, joining: Vec::new() };

        let map = ShardMap { nodes, shards: vec![shard], replicas: 3, ..ShardMap::default() };
        assert_eq!(check_finished(&map, NodeId(1)).is_ok(), expected);
    }

    #[test]
    fn only_a_pending_rebuild_makes_a_node_unready() {
        // A first installation, a restart and a scale-up.
        check(&["a:1"], &[], true);
        check(&["a:1", "b:1", "c:1"], &[1, 2, 3], true);
        check(&["a:1", "b:1", "c:1", "d:1"], &[2, 3, 4], true);

        // A replacement, before it is listed, beside its predecessor, and after that is removed.
        check(&[], &[], false);
        check(&["a:1", "b:1", "c:1", "a:1"], &[2, 3, 4], false);
        check(&["a:1", "b:1", "c:1"], &[2, 3], false);
    }
}
