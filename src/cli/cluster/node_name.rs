//! Finds the data node that a command names by its ID, RPC address, host or pod.

use std::time::Duration;

use anyhow::{Result, bail};
use tricord_metadata_client::ClusterHandle;
use tricord_model::NodeId;
use tricord_routing::NodeInfo;

/// The node that a name selects if both a live and a dead node have it, as after the replacement of a disk.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PreferredNode {
    Live,
    Dead,
}

/// Returns the ID of the node. An ID is not looked up, so that it works before the shards are placed.
pub(super) async fn resolve_id(
    cluster: &ClusterHandle,
    name: &str,
    preferred: PreferredNode,
    timeout: Duration,
) -> Result<NodeId> {
    if let Ok(id) = name.parse() {
        return Ok(NodeId(id));
    }

    let map = cluster.wait_ready(timeout).await?;
    Ok(find_node(&map.nodes, name, preferred)?.id)
}

/// Returns the only node that has the name.
pub(super) fn find_node<'a>(
    nodes: &'a [NodeInfo],
    name: &str,
    preferred: PreferredNode,
) -> Result<&'a NodeInfo> {
    let mut found: Vec<&NodeInfo> = nodes.iter().filter(|node| has_name(node, name)).collect();

    // Nodes on different ports of one host are not each other's replacement.
    let is_one_address = found.windows(2).all(|pair| pair[0].rpc == pair[1].rpc);
    let is_preferred = |node: &&NodeInfo| node.alive == (preferred == PreferredNode::Live);
    if is_one_address && found.iter().any(is_preferred) {
        found.retain(is_preferred);
    }

    match found[..] {
        [node] => Ok(node),
        [] => bail!("no data node has the ID, name or address {name:?}; see `tricord cluster status`"),
        _ => bail!("several data nodes have the name or address {name:?}; use the node ID"),
    }
}

fn has_name(node: &NodeInfo, name: &str) -> bool {
    if let Ok(id) = name.parse() {
        return node.id == NodeId(id);
    }

    let host = node.rpc.rsplit_once(':').map_or("", |(host, _)| host);
    let first_label = host.split_once('.').map_or(host, |(label, _)| label);
    [node.rpc.as_str(), host, host.trim_matches(['[', ']']), first_label].contains(&name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_nodes_by_id_address_host_or_pod() {
        let node =
            |(id, rpc, alive): (u64, &str, bool)| NodeInfo { alive, ..NodeInfo::querier(NodeId(id), rpc) };
        let nodes = [
            (1, "querier-1.querier:7301", false),
            (2, "querier-10.querier:7301", true),
            (3, "querier-1.querier:7301", true),
            (4, "10.0.0.1:7301", true),
            (5, "10.0.0.1:7311", false),
            (6, "[fd00::1]:7301", true),
        ]
        .map(node);

        for (name, preferred, expected) in [
            ("1", PreferredNode::Live, Some(1)),
            ("10", PreferredNode::Live, None),
            ("querier-1", PreferredNode::Live, Some(3)),
            ("querier-1", PreferredNode::Dead, Some(1)),
            ("querier-10.querier", PreferredNode::Dead, Some(2)),
            ("10.0.0.1", PreferredNode::Live, None),
            ("10.0.0.1:7311", PreferredNode::Live, Some(5)),
            ("fd00::1", PreferredNode::Live, Some(6)),
        ] {
            let found = find_node(&nodes, name, preferred).ok().map(|node| node.id.0);
            assert_eq!(found, expected, "{name}");
        }
    }
}
