//! `tricord cluster restore`: restores a backup into an empty cluster.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use tricord_backup::{RestoreOptions, restore_backup};
use tricord_metadata_client::ClusterHandle;

use super::{REPORTER, ThrottleArguments, open_location};
use crate::cli::{self, TimeoutArguments, table};

const HELP: &str = "\
The cluster must be running, hold no data from clients, and have the same number of shards as the backup; nodes and \
replicas may differ. Its self-monitoring data and rule results are replaced, so its processes do not need \
--own-telemetry=false. Nothing is changed until all files are verified. The cluster then rejects writes and \
queries until the restore has finished. Run the command again to resume an interrupted restore.

Examples:
  tricord cluster restore --from /backup --metadata 10.0.0.1:7301
  tricord cluster restore --from s3://bucket/tricord/20260131T020000Z-1c24f0 --metadata 10.0.0.1:7301
  tricord cluster restore --from /backup              (into a single process on this machine)";

/// Restores a backup into an empty cluster or single process
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct RestoreArguments {
    /// Backup to restore: LOCATION for the newest backup, or LOCATION/NAME for a specific one (see
    /// `tricord cluster backups`)
    #[arg(long, value_name = "LOCATION")]
    from: PathBuf,
    /// Allow restoring a backup with missing shards or cold storage files
    #[arg(long)]
    partial: bool,
    #[command(flatten)]
    throttle: ThrottleArguments,
    /// Maximum time to wait until the restored shards have enough in-sync replicas [default: unlimited]
    #[arg(long, visible_alias = "wait-s", value_name = "DURATION", value_parser = cli::parse_duration)]
    wait: Option<Duration>,
    #[command(flatten)]
    timeout_arguments: TimeoutArguments,
}

/// Runs the command.
pub(crate) async fn run(cluster: &ClusterHandle, arguments: &RestoreArguments) -> Result<()> {
    let options = RestoreOptions {
        allow_partial: arguments.partial,
        max_bytes_per_s: arguments.throttle.bytes_per_s(),
        replication_timeout: arguments.wait,
        timeout: arguments.timeout_arguments.timeout,
    };
    let manifest = restore_backup(cluster, &open_location(&arguments.from)?, options, REPORTER).await?;
    table::print(&format!(
        "restored cluster {}: {} shards from the backup of cluster {} created at {}\n",
        cluster.map().cluster_id,
        manifest.copied_shards(),
        manifest.cluster_id,
        manifest.created
    ))
}
