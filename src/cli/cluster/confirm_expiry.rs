//! `tricord cluster confirm-expiry`: ends the grace period before old data is deleted.

use anyhow::Result;
use clap::Args;
use tricord_cli::table;
use tricord_engine::expiry;
use tricord_metadata_client::ClusterHandle;

use crate::cli::flags::ConnectionOptions;

/// Deletes the data that a shorter retention or a clock jump has hidden, without waiting for the grace period
#[derive(Debug, Args)]
pub(crate) struct ConfirmExpiryArguments {
    #[command(flatten)]
    connection: ConnectionOptions,
}

/// Sends the confirmation to every primary.
pub(super) async fn run(cluster: &ClusterHandle, arguments: &ConfirmExpiryArguments) -> Result<()> {
    let timeout = arguments.connection.timeout;
    cluster.wait_ready(timeout).await?;
    expiry::confirm(cluster, timeout).await?;

    table::print("expiry is confirmed; the data nodes delete the expired data in the background\n")
}
