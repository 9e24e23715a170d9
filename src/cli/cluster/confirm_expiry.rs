//! `tricord cluster confirm-expiry`: ends the grace period before old data is deleted.

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use clap::Args;
use tricord_metadata_client::ClusterHandle;
use tricord_model::NodeId;
use tricord_wire::proto::datanode::FlushRequest;

use crate::cli::{TimeoutArguments, table};

/// Deletes the data that a shorter retention or a clock jump has hidden, without waiting for the grace period
#[derive(Debug, Args)]
pub(crate) struct ConfirmExpiryArguments {
    #[command(flatten)]
    timeout_arguments: TimeoutArguments,
}

/// Sends the confirmation to every primary.
pub(super) async fn run(cluster: &ClusterHandle, arguments: &ConfirmExpiryArguments) -> Result<()> {
    let timeout = arguments.timeout_arguments.timeout;
    let map = cluster.wait_ready(timeout).await?;
    let primaries: BTreeSet<NodeId> = map.shards.iter().filter_map(|shard| shard.primary).collect();

    for node in primaries {
        let service = cluster.data_node(node)?;
        let request = FlushRequest { confirm_expiry: true, ..FlushRequest::default() };
        tokio::time::timeout(timeout, service.flush(request))
            .await
            .with_context(|| format!("timeout waiting for data node {node}"))?
            .with_context(|| format!("data node {node}"))?;
    }

    table::print("expiry is confirmed; the data nodes delete the expired data in the background\n")
}
