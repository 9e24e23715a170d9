//! `tricord cluster demote`: takes a data node out of service without moving its data.

use anyhow::{Context, Result};
use clap::Args;
use tricord_cli::table;
use tricord_metadata_client::ClusterHandle;
use tricord_routing::{NodeInfo, ShardMap};
use tricord_wire::proto::metadata::DemoteRequest;

use super::node_name::{PreferredNode, find_node};
use crate::cli::flags::MetadataOptions;

/// Takes a data node out of service without moving its data
#[derive(Debug, Args)]
pub(crate) struct DemoteArguments {
    /// Node ID, pod name, host or RPC address, as shown by `cluster status`
    node: String,
    /// Readmit the node, also after an automatic demotion
    #[arg(long)]
    undo: bool,
    #[command(flatten)]
    connection: MetadataOptions,
}

/// Runs the command.
pub(super) async fn run(cluster: &ClusterHandle, arguments: &DemoteArguments) -> Result<()> {
    let timeout = arguments.connection.timeout;
    let map = cluster.wait_ready(timeout).await?;
    let NodeInfo { id, rpc, .. } = find_node(&map.nodes, &arguments.node, PreferredNode::Live)?;

    cluster.demote(DemoteRequest { node: id.0, undo: arguments.undo }, timeout).await?;
    if arguments.undo {
        return table::print(&format!(
            "node {id} at {rpc} is readmitted, and serves again when it is in sync\n"
        ));
    }

    let is_unused = |map: &ShardMap| map.shards.iter().all(|config| !config.in_sync.contains(id));
    cluster
        .wait_for(timeout, is_unused)
        .await
        .context("the node is demoted, but some shards still need it")?;
    table::print(&format!("node {id} at {rpc} is out of service; use --undo to readmit it\n"))
}
