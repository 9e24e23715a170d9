//! `tricord cluster drain`: empties a data node, and says how far that is.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use clap::Args;
use tricord_metadata_client::Cluster;
use tricord_wire::proto::metadata::DrainRequest;

use crate::cli::TimeoutArguments;
use crate::cli::{self, table};

/// How often the rest is asked for.
const ASK_EVERY: Duration = Duration::from_millis(500);

/// Moves everything off a data node, before it is taken away
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// The node's id, from `cluster status`
    node: u64,
    /// Take the mark back
    #[arg(long)]
    undo: bool,
    /// Mark it and return at once
    #[arg(long)]
    no_wait: bool,
    /// How long to wait until nothing is left there [default: for ever]
    #[arg(long, visible_alias = "wait-s", value_name = "DURATION", value_parser = cli::seconds, conflicts_with = "no_wait")]
    wait: Option<Duration>,
    /// Drain even where shards are then left with fewer copies than --replicas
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
