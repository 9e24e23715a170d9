//! `tricord cluster restore`: restores a backup into an empty cluster.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use tricord_backup::{RestoreOptions, restore_backup};
use tricord_cli::table;
use tricord_metadata_client::ClusterHandle;
use tricord_querier::{ShardCounts, StoreResharder};
use tricord_routing::ShardMap;
use tricord_wire::Resharder;
use xxhash_rust::xxh3::xxh3_64;

use super::{REPORTER, ThrottleArguments, deletions, open_location};
use crate::cli::flags::ConnectionOptions;

const HELP: &str = "\
The cluster must be running and hold no data from clients. Its nodes, replicas and shard count may differ from the \
backup's. With the same shard count, its self-monitoring data and rule results are replaced, so its processes do not \
need --own-telemetry=false. With another count, this command rewrites every record, which takes longer. Nothing is \
changed until all files are verified. The cluster then rejects writes and queries until the restore has finished. Run \
the command again to resume an interrupted restore.

Examples:
  tricord cluster restore --from /backup --metadata 10.0.0.1:7301
  tricord cluster restore --from s3://bucket/tricord/20260131T020000Z-1c24f0 --metadata 10.0.0.1:7301
  tricord cluster restore --from /backup              (into a single process on this machine)";

/// Restores a backup into an empty cluster or single process
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct RestoreArguments {
    /// Backup to restore: LOCATION for the backup with the newest data, or LOCATION/NAME for a specific one (see
    /// `tricord cluster backups`)
    #[arg(long, value_name = "LOCATION")]
    from: PathBuf,
    /// Allow restoring a backup with missing shards, cold storage files or configuration records
    #[arg(long)]
    partial: bool,
    /// Bring back the tenants whose deletion this backup or a later one records
    #[arg(long)]
    keep_deleted_tenants: bool,
    /// Bring back the data, tokens and users whose removal a later backup records, and proceed if later backups are unreadable
    #[arg(long)]
    keep_deleted_data: bool,
    /// With another shard count, accept that counts and averages over downsampled metrics and sampled traces change
    #[arg(long)]
    allow_approximate: bool,
    /// With another shard count, the directory for a temporary copy of one shard [default: $TMPDIR or /tmp]
    #[arg(long, value_name = "DIR")]
    work_dir: Option<PathBuf>,
    #[command(flatten)]
    throttle: ThrottleArguments,
    /// Maximum time to wait until the restored shards have enough in-sync replicas [default: unlimited]
    #[arg(long, value_name = "DURATION", value_parser = tricord_cli::parse_duration)]
    wait: Option<Duration>,
    #[command(flatten)]
    connection: ConnectionOptions,
}

/// Runs the command.
pub(crate) async fn run(cluster: &ClusterHandle, arguments: &RestoreArguments) -> Result<()> {
    let options = RestoreOptions {
        allow_partial: arguments.partial,
        allow_approximate: arguments.allow_approximate,
        keep_deleted_tenants: arguments.keep_deleted_tenants,
        keep_deleted_data: arguments.keep_deleted_data,
        max_bytes_per_s: arguments.throttle.bytes_per_s(),
        replication_timeout: arguments.wait,
        timeout: arguments.connection.timeout,
    };
    let new_resharder = |map: &ShardMap, backup_shards: u32| -> Result<Box<dyn Resharder>> {
        let parent = arguments.work_dir.clone().unwrap_or_else(std::env::temp_dir);
        // The name is fixed, so that a resumed restore removes the files of the interrupted one.
        let dir = parent.join(format!("tricord-restore-{:016x}", xxh3_64(map.cluster_id.as_bytes())));

        let counts = ShardCounts { old: backup_shards, new: map.shard_count() };
        let resharder = StoreResharder::new(dir, counts, arguments.allow_approximate);
        Ok(Box::new(resharder.context("cannot use the directory for temporary files (--work-dir)")?))
    };

    let delete_data = |recorded| deletions::repeat(cluster, recorded);

    let from = open_location(&arguments.from)?;
    let manifest = restore_backup(cluster, &from, options, REPORTER, new_resharder, delete_data).await?;

    let map = cluster.map();
    let mut change = String::new();
    if map.shard_count() != manifest.shards {
        change = format!("; the shard count is now {}", map.shard_count());
    }
    table::print(&format!(
        "restored cluster {}: {} shards from the backup of cluster {} created at {}{change}\n",
        map.cluster_id,
        manifest.copied_shards(),
        manifest.cluster_id,
        manifest.created
    ))
}
