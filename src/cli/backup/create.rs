//! `tricord cluster backup`: creates one backup.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use tricord_backup::{BackupManifest, BackupOptions, ProgressReporter, create_backup};
use tricord_cli::{stderr, table};
use tricord_metadata_client::{ClusterHandle, TcpDialer, discover_nodes};
use tricord_model::ByteSize;
use tricord_routing::ShardMap;

use super::{REPORTER, ThrottleArguments, deletions, open_location};
use crate::cli::flags::{ConnectionOptions, setting_flags};

const HELP: &str = "\
The backup contains every write that was acknowledged before the command started. Each shard is copied from one in-sync \
replica; if a shard has none available, the backup fails and reports the shard. Only files that are not yet in the location \
are written, but each backup can be restored independently. backup.json is written last, so a backup without it is \
incomplete. Use `tricord check` to verify backups. A backup includes tenant limits, tokens and rule groups, but not \
settings; back those up separately. Object storage credentials come from the standard environment variables, such \
as AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION and AWS_ENDPOINT.

Examples:
  tricord cluster backup --into /backup --metadata 10.0.0.1:7301,10.0.0.2:7301
  tricord cluster backup --into /backup               (back up a single process on this machine)
  tricord cluster backup --into s3://bucket/tricord --every 1d --keep 7 --metadata 10.0.0.1:7301
  tricord cluster backup --into /backup --data-nodes 10.0.1.1:7301    (without the metadata group)";

/// Backs up a running cluster or single process to a directory or object storage
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct BackupArguments {
    /// Backup location: a directory, s3://BUCKET/PREFIX, gs://… or az://…. It must be new, empty or contain
    /// earlier backups
    #[arg(long, value_name = "LOCATION")]
    pub(super) into: PathBuf,
    /// Copy directly from data nodes, without the metadata group: the --rpc-listen addresses of one or more
    /// data nodes. The backup then omits rule groups, silences, dashboards and saved views
    #[arg(long, value_name = "HOST:PORT,…", value_delimiter = ',')]
    pub(crate) data_nodes: Vec<String>,
    /// Skip shards that have no available replica, and unreadable cold storage files, configuration records or
    /// deletion log, instead of failing
    #[arg(long)]
    partial: bool,
    /// After the backup, keep only this many backups of the cluster. The newest complete backup is
    /// never deleted
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..))]
    keep: Option<u32>,
    #[command(flatten)]
    pub(crate) schedule: ScheduleArguments,
    #[command(flatten)]
    throttle: ThrottleArguments,
    /// Maximum uncompressed size of each backup file, up to 64MiB
    #[arg(long, value_name = "BYTES", default_value = "8MiB", value_parser = tricord_cli::min_size_parser(ByteSize::kib(64)))]
    part_bytes: ByteSize,
    #[command(flatten)]
    connection: ConnectionOptions,
}

// The schedule of periodic backups. Not a doc comment: that would become the help of the command.
#[derive(Clone, Debug, Args)]
#[command(args = setting_flags(&["web_config", "access"]))]
pub(crate) struct ScheduleArguments {
    /// Keep running and create a backup at this interval, such as 1d
    #[arg(long, value_name = "DURATION", value_parser = parse_interval, conflicts_with = "data_nodes")]
    pub(crate) every: Option<Duration>,
    /// Address that serves /metrics and /health/live; requires --every
    #[arg(id = "metrics_listen", long = "http-listen", value_name = "HOST:PORT", requires = "every")]
    pub(super) http_listen: Option<String>,
}

fn parse_interval(text: &str) -> Result<Duration, String> {
    match tricord_cli::parse_duration(text)? {
        interval if interval < Duration::from_secs(1) => Err("the interval must be at least 1s".to_owned()),
        interval => Ok(interval),
    }
}

/// Runs the command once.
pub(crate) async fn run(cluster: &ClusterHandle, arguments: &BackupArguments) -> Result<()> {
    let map = wait_for_map(cluster, arguments).await?;
    print_summary(&create_from_arguments(cluster, &map, arguments, REPORTER).await?, arguments)
}

/// Runs the command once, using the shard map that the data nodes last received. That map may be outdated,
/// which is safe because a replica serves a backup only while it holds a lease.
pub(crate) async fn run_without_metadata(arguments: &BackupArguments) -> Result<()> {
    let node_reports = discover_nodes(&TcpDialer, &arguments.data_nodes, "").await?;
    for (node, reason) in &node_reports.unreachable {
        stderr::print(&format!("tricord: data node {node} is unreachable: {reason}\n"));
    }
    let cluster = ClusterHandle::fixed(node_reports.map.clone());
    print_summary(&create_from_arguments(&cluster, &node_reports.map, arguments, REPORTER).await?, arguments)
}

/// Waits for the first shard map.
pub(super) async fn wait_for_map(cluster: &ClusterHandle, arguments: &BackupArguments) -> Result<ShardMap> {
    let is_known = |map: &ShardMap| map.version > 0 && map.shard_count() > 0;
    let map = cluster.wait_for(arguments.connection.timeout, is_known).await;
    Ok((*map.context(
        "no shard map is available; check that the cluster was created with `tricord cluster init`",
    )?)
    .clone())
}

/// Creates a backup with the options in `arguments`.
pub(super) async fn create_from_arguments(
    cluster: &ClusterHandle,
    map: &ShardMap,
    arguments: &BackupArguments,
    reporter: ProgressReporter,
) -> Result<BackupManifest> {
    let options = BackupOptions {
        allow_partial: arguments.partial,
        keep: arguments.keep.map(|keep| keep as usize),
        max_bytes_per_s: arguments.throttle.bytes_per_s(),
        part_bytes: arguments.part_bytes,
        configuration_timeout: arguments.data_nodes.is_empty().then_some(arguments.connection.timeout),
    };
    let location = open_location(&arguments.into)?;
    create_backup(cluster, map, deletions::read(cluster).await?, &location, options, reporter).await
}

/// Prints one line about a finished backup.
pub(super) fn print_summary(manifest: &BackupManifest, arguments: &BackupArguments) -> Result<()> {
    let missing: Vec<String> = manifest.missing.iter().map(u32::to_string).collect();
    let missing_suffix = match missing.as_slice() {
        [] => String::new(),
        missing => format!("; missing shards: {}", missing.join(", ")),
    };
    let cold_suffix = match manifest.missing_cold_files() {
        0 => String::new(),
        files => format!("; missing cold files: {files}"),
    };
    table::print(&format!(
        "created backup of cluster {} in {}: {}, {} ({} new), named {}{missing_suffix}{cold_suffix}\n",
        manifest.cluster_id,
        open_location(&arguments.into)?.display_name(),
        table::format_count(manifest.copied_shards() as u64, "shard"),
        table::format_bytes(manifest.bytes()),
        table::format_bytes(manifest.new_bytes()),
        manifest.name,
    ))
}
