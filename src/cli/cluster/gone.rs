//! `tricord cluster gone`: marks a data node as permanently lost, so that re-replication starts without
//! waiting for it.

use anyhow::Result;
use clap::Args;
use tricord_cli::table;
use tricord_metadata_client::ClusterHandle;
use tricord_model::NodeId;
use tricord_wire::proto::metadata::GoneResponse;

use super::node_name::{PreferredNode, resolve_id};
use crate::cli::flags::MetadataOptions;

/// Marks an unreachable data node as permanently lost and immediately re-replicates its shards
#[derive(Debug, Args)]
pub(crate) struct GoneArguments {
    /// Node ID, pod name, host or RPC address, as shown by `cluster status`
    node: String,
    #[command(flatten)]
    connection: MetadataOptions,
}

/// Marks the node as lost in the metadata group and prints the effect on its replicas.
pub(super) async fn run(cluster: &ClusterHandle, arguments: &GoneArguments) -> Result<()> {
    let timeout = arguments.connection.timeout;
    let node = resolve_id(cluster, &arguments.node, PreferredNode::Dead, timeout).await?;

    let response = cluster.mark_gone(node, timeout).await?;
    table::print(&describe_outcome(node, &response))
}

fn describe_outcome(node: NodeId, response: &GoneResponse) -> String {
    let GoneResponse { copies, homeless, down } = *response;
    if copies == 0 {
        return format!("node {node} is marked as lost; it held no replicas\n");
    }
    let verb = |count| if count == 1 { "is" } else { "are" };
    let replicas = table::format_count(u64::from(copies), "replica");
    let mut text = format!("node {node} is marked as lost: ");
    text.push_str(&match (copies - homeless, homeless) {
        (placed, 0) => {
            format!(
                "its {replicas} {} being recreated on other data nodes; see `tricord cluster status`\n",
                verb(placed)
            )
        }
        (0, _) => {
            "no other data node can accept its replicas yet; they will be recreated when one is available\n"
                .into()
        }
        (placed, unplaced) => format!(
            "{placed} of its {replicas} {} being recreated on other data nodes; the remaining \
             {unplaced} must wait for another node or more disk space\n",
            verb(placed)
        ),
    });
    if down > 0 {
        let (shards, have) =
            (table::format_count(u64::from(down), "shard"), if down == 1 { "has" } else { "have" });
        text.push_str(&format!(
            "{shards} {have} no other live in-sync replica; restart the node if its disk is intact, or \
             else restore a backup\n"
        ));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn describes_re_replication_outcome() {
        let describe =
            |copies, homeless, down| describe_outcome(NodeId(3), &GoneResponse { copies, homeless, down });
        assert!(describe(0, 0, 0).contains("held no replicas"));
        assert!(describe(16, 0, 0).contains("its 16 replicas are being recreated on other data nodes"));
        assert!(describe(16, 16, 0).contains("when one is available"));
        assert!(
            describe(16, 4, 2).contains("12 of its 16 replicas")
                && describe(16, 4, 2).contains("2 shards have no other")
        );
    }
}
