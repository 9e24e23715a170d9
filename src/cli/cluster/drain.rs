//! `tricord cluster drain`: moves all replicas off a data node and reports the progress.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use clap::Args;
use tricord_cli::table;
use tricord_cluster_status::ClusterView;
use tricord_metadata_client::ClusterHandle;
use tricord_wire::proto::metadata::DrainRequest;

use super::node_name::{PreferredNode, resolve_id};
use crate::cli::flags::MetadataOptions;

/// Poll interval for the drain's progress.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Moves all replicas off a data node so that it can be removed
#[derive(Debug, Args)]
pub(crate) struct DrainArguments {
    /// Node ID, pod name, host or RPC address, as shown by `cluster status`
    node: String,
    /// Cancel the drain
    #[arg(long)]
    undo: bool,
    /// Start the drain and return without waiting for it to finish
    #[arg(long)]
    no_wait: bool,
    /// Maximum time to wait for the drain to finish [default: unlimited]
    #[arg(long, value_name = "DURATION", value_parser = tricord_cli::parse_duration, conflicts_with = "no_wait")]
    wait: Option<Duration>,
    /// Drain even if shards end up with fewer replicas than --replicas
    #[arg(long)]
    allow_fewer_copies: bool,
    #[command(flatten)]
    connection: MetadataOptions,
}

/// Runs the command.
pub(super) async fn run(cluster: &ClusterHandle, arguments: &DrainArguments) -> Result<()> {
    let DrainArguments { undo, allow_fewer_copies, .. } = *arguments;
    let timeout = arguments.connection.timeout;
    let node = resolve_id(cluster, &arguments.node, PreferredNode::Live, timeout).await?.0;

    let request_drain = || cluster.drain(DrainRequest { node, undo, allow_fewer_copies }, timeout);
    if undo {
        request_drain().await?;
        return table::print(&format!("drain canceled; node {node} accepts replicas again\n"));
    }
    let deadline = arguments.wait.map(|wait| Instant::now() + wait);
    let mut last_line = String::new();
    loop {
        let status = request_drain().await?;
        let line = match status.remaining {
            0 => {
                let view = ClusterView::new(&cluster.status(timeout).await?);
                format!("node {node} holds no shards and {}\n", view.shutdown_advice(node))
            }
            remaining => format!(
                "node {node} still holds {}; {}\n",
                table::format_count(u64::from(remaining), "shard"),
                status.waits_for
            ),
        };
        if last_line != line {
            table::print(&line)?;
            last_line = line;
        }
        if status.remaining == 0 || arguments.no_wait {
            return Ok(());
        }
        if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
            bail!(
                "timed out waiting for the drain, which continues in the background; use --undo to cancel it"
            );
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
