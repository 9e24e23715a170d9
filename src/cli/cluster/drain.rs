//! `tricord cluster drain`: moves all replicas off a data node and reports the progress.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use clap::Args;
use tricord_metadata_client::Cluster;
use tricord_wire::proto::metadata::DrainRequest;

use crate::cli::TimeoutArguments;
use crate::cli::{self, table};

/// Poll interval for the drain's progress.
const ASK_EVERY: Duration = Duration::from_millis(500);

/// Moves all replicas off a data node so that it can be removed
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Node ID, as shown by `cluster status`
    node: u64,
    /// Cancel the drain
    #[arg(long)]
    undo: bool,
    /// Start the drain and return without waiting for it to finish
    #[arg(long)]
    no_wait: bool,
    /// Maximum time to wait for the drain to finish [default: unlimited]
    #[arg(long, visible_alias = "wait-s", value_name = "DURATION", value_parser = cli::seconds, conflicts_with = "no_wait")]
    wait: Option<Duration>,
    /// Drain even if shards end up with fewer replicas than --replicas
    #[arg(long)]
    allow_fewer_copies: bool,
    #[command(flatten)]
    patience: TimeoutArguments,
}

/// Runs the command.
pub(super) async fn run(cluster: &Cluster, arguments: &Arguments) -> Result<()> {
    let Arguments { node, undo, allow_fewer_copies, .. } = *arguments;
    let ask = || cluster.drain(DrainRequest { node, undo, allow_fewer_copies }, arguments.patience.timeout);
    if undo {
        ask().await?;
        return table::print(&format!("node {node} takes copies again\n"));
    }
    let deadline = arguments.wait.map(|wait| Instant::now() + wait);
    let mut said = String::new();
    loop {
        let now = ask().await?;
        let line = match now.remaining {
            0 => format!("node {node} holds no shard and can be switched off\n"),
            left => format!(
                "node {node} still holds {}; {}\n",
                table::many(u64::from(left), "shard"),
                now.waits_for
            ),
        };
        if said != line {
            table::print(&line)?;
            said = line;
        }
        if now.remaining == 0 || arguments.no_wait {
            return Ok(());
        }
        if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
            bail!("the drain goes on, but did not end in time; --undo takes it back");
        }
        tokio::time::sleep(ASK_EVERY).await;
    }
}
