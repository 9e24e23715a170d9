//! `tricord cluster set`: changes the replica count and `min_insync`, and reports the progress.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use clap::{ArgGroup, Args};
use tricord_cli::table;
use tricord_cluster_status::{ClusterView, HealthLevel, ShardState, ShardView, format_count};
use tricord_metadata_client::ClusterHandle;
use tricord_wire::proto::metadata::{SetReplicationRequest, SetReplicationResponse};

use crate::cli::flags::ConnectionOptions;

/// Poll interval for the progress.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Changes the number of replicas of a running cluster, or the number that a write requires
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("values").required(true).multiple(true)))]
pub(crate) struct SetArguments {
    /// Replicas per shard [default: unchanged]
    #[arg(long = "replicas", value_name = "N", group = "values")]
    new_replicas: Option<u32>,
    /// In-sync replicas that a write requires. A higher value takes effect when every shard has all of its
    /// replicas [default: unchanged]
    #[arg(long = "min-insync", value_name = "N", group = "values")]
    new_min_insync: Option<u32>,
    /// Confirm a change that lowers --replicas or --min-insync
    #[arg(long)]
    allow_fewer_copies: bool,
    /// Start the change and return without waiting for it to finish
    #[arg(long)]
    no_wait: bool,
    /// Maximum time to wait for the change to finish [default: unlimited]
    #[arg(long, value_name = "DURATION", value_parser = tricord_cli::parse_duration, conflicts_with = "no_wait")]
    wait: Option<Duration>,
    #[command(flatten)]
    connection: ConnectionOptions,
}

/// Runs the command.
pub(super) async fn run(cluster: &ClusterHandle, arguments: &SetArguments) -> Result<()> {
    let timeout = arguments.connection.timeout;
    let request = SetReplicationRequest {
        replicas: arguments.new_replicas,
        min_insync: arguments.new_min_insync,
        allow_fewer_copies: arguments.allow_fewer_copies,
    };
    let SetReplicationResponse { replicas, min_insync } = cluster.set_replication(request, timeout).await?;

    let started = Instant::now();
    let mut last_line = String::new();
    loop {
        let status = cluster.status(timeout).await?;
        let view = ClusterView::new(&status);
        ensure!(
            view.replicas == replicas && status.pending_min_insync.unwrap_or(view.min_insync) == min_insync,
            "another command has changed the values; see `tricord cluster status`"
        );

        // An operator may lower only `min_insync` because a node is down, so that change waits for no replica.
        let has_replicas = arguments.new_replicas.is_none() || count_complete(&view) == view.shards.len();
        if has_replicas && view.min_insync == min_insync {
            return table::print(&describe_result(replicas, min_insync));
        }

        let line = describe_progress(&view, min_insync);
        if line != last_line {
            table::print(&line)?;
            last_line = line;
        }
        if arguments.no_wait {
            return table::print("the change continues in the background; see `tricord cluster status`\n");
        }
        ensure!(
            arguments.wait.is_none_or(|wait| started.elapsed() < wait),
            "timed out waiting for the change, which continues in the background; see `tricord cluster status`"
        );
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Counts the shards that have exactly the desired number of live in-sync replicas.
fn count_complete(view: &ClusterView) -> usize {
    let is_complete =
        |shard: &&ShardView| shard.state == ShardState::Ok && shard.in_sync.len() == view.replicas as usize;
    view.shards.iter().filter(is_complete).count()
}

fn describe_progress(view: &ClusterView, min_insync: u32) -> String {
    let shards = format_count(view.shards.len(), "shard");
    let replicas = format_count(view.replicas, "replica");
    let mut parts = vec![format!("{} of {shards} have {replicas}", count_complete(view))];
    if view.min_insync != min_insync {
        parts.push(format!("min_insync is still {}", view.min_insync));
    }

    let pending = view.copies_joining + view.copies_waiting;
    if pending > 0 {
        parts.push(format!("{} to copy", format_count(pending, "replica")));
    }
    if view.level == HealthLevel::Trouble {
        parts.push(view.headline.clone());
    }

    let unreachable = view.nodes.iter().filter(|node| node.stores && !node.alive);
    parts.extend(unreachable.map(|node| format!("node {} is unreachable", node.id)));
    format!("{}\n", parts.join("; "))
}

fn describe_result(replicas: u32, min_insync: u32) -> String {
    let mut text = format!("replicas is {replicas} and min_insync is {min_insync}\n");
    if replicas > 1 && min_insync == 1 {
        text.push_str(
            "while other replicas are down, a write may be stored on one disk only; --min-insync 2 prevents \
             that\n",
        );
    }
    text
}
