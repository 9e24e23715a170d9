//! `tricord cluster backup`: creates one backup.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use tricord_backup::{BackupOptions, Manifest, Reporter, create_backup};
use tricord_metadata_client::{Cluster, Tcp, survey};
use tricord_model::ByteSize;
use tricord_routing::ShardMap;

use super::{REPORTER, ThrottleArguments, open_location};
use crate::cli::{self, TimeoutArguments, stderr, table};

const HELP: &str = "\
Everything that was acknowledged before the command began is in the backup. A copy comes from one in-sync replica of each \
shard; a shard that none can give fails the backup, and is named. Where earlier backups are, only what is new is written, and \
each can be restored alone. backup.json is written last: what has none is no whole backup. `tricord check` reads them and says \
what is damaged. Limits, tokens and rules of tenants are in it, settings are not: keep them yourself. Object storage takes credentials from the usual variables, such \
as AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION and AWS_ENDPOINT.

Examples:
  tricord cluster backup --into /backup --metadata 10.0.0.1:7301,10.0.0.2:7301
  tricord cluster backup --into /backup               (of a single process on this machine)
  tricord cluster backup --into s3://bucket/tricord --every 1d --keep 7 --metadata 10.0.0.1:7301
  tricord cluster backup --into /backup --data-nodes 10.0.1.1:7301    (while metadata is lost)";

/// Backs up a running cluster or single process to a directory or object storage
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct BackupArguments {
    /// Backup location: a directory, s3://BUCKET/PREFIX, gs://… or az://…. It must be new, empty or contain
    /// earlier backups
    #[arg(long, value_name = "PLACE")]
    pub(super) into: PathBuf,
    /// Copy directly from data nodes, without the metadata group: the --rpc-listen addresses of one or more
    /// data nodes
    #[arg(long, value_name = "HOST:PORT,…", value_delimiter = ',')]
    pub(crate) data_nodes: Vec<String>,
    /// Skip shards that have no available replica instead of failing
    #[arg(long)]
    partial: bool,
    /// After the backup, keep only this many backups of the cluster. The newest backup with all shards is
    /// never deleted
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..))]
    keep: Option<u32>,
    #[command(flatten)]
    pub(crate) schedule: Schedule,
    #[command(flatten)]
    throttle: ThrottleArguments,
    /// Maximum uncompressed size of each backup file, up to 64MiB
    #[arg(long, value_name = "BYTES", default_value = "8MiB", value_parser = cli::at_least(ByteSize::kib(64)))]
    part_bytes: ByteSize,
    #[command(flatten)]
    patience: TimeoutArguments,
}

// The schedule of periodic backups. Not a doc comment: that would become the help of the command.
#[derive(Clone, Debug, Args)]
pub(crate) struct Schedule {
    /// Keep running and create a backup at this interval, such as 1d
    #[arg(long, value_name = "DURATION", value_parser = at_least_a_second, conflicts_with = "data_nodes")]
    pub(crate) every: Option<Duration>,
    /// Address that serves /metrics and /health/live; requires --every
    #[arg(id = "metrics_listen", long = "http-listen", value_name = "HOST:PORT", requires = "every")]
    pub(super) http_listen: Option<String>,
}

fn at_least_a_second(text: &str) -> Result<Duration, String> {
    match cli::seconds(text)? {
        every if every < Duration::from_secs(1) => Err("give a second or more".to_owned()),
        every => Ok(every),
    }
}

/// Runs the command once.
pub(crate) async fn run(cluster: &Cluster, arguments: &BackupArguments) -> Result<()> {
    let map = wait_for_map(cluster, arguments).await?;
    print_summary(&create(cluster, &map, arguments, REPORTER).await?, arguments)
}

/// Runs the command once with the shard map known to the data nodes. A replica serves a backup only while it
/// holds a lease, so the content of the backup does not depend on the source of the map.
pub(crate) async fn run_without_metadata(arguments: &BackupArguments) -> Result<()> {
    let found = survey(&Tcp, &arguments.data_nodes, "").await?;
    for (node, why) in &found.silent {
        stderr::print(&format!("tricord: data node {node} does not answer: {why}\n"));
    }
    let cluster = Cluster::fixed(found.map.clone());
    print_summary(&create(&cluster, &found.map, arguments, REPORTER).await?, arguments)
}

/// Waits for the first shard map.
pub(super) async fn wait_for_map(cluster: &Cluster, arguments: &BackupArguments) -> Result<ShardMap> {
    let is_known = |map: &ShardMap| map.version > 0 && map.shard_count() > 0;
    let map = cluster.wait_for(arguments.patience.timeout, is_known).await;
    Ok((*map.context("no shard map: does the cluster exist (`tricord cluster init`)?")?).clone())
}

/// Creates a backup with the options in `arguments`.
pub(super) async fn create(
    cluster: &Cluster,
    map: &ShardMap,
    arguments: &BackupArguments,
    reporter: Reporter,
) -> Result<Manifest> {
    let options = BackupOptions {
        allow_partial: arguments.partial,
        keep: arguments.keep.map(|keep| keep as usize),
        max_bytes_per_s: arguments.throttle.bytes_per_s(),
        part_bytes: arguments.part_bytes,
        rule_groups_timeout: arguments.data_nodes.is_empty().then_some(arguments.patience.timeout),
    };
    create_backup(cluster, map, &open_location(&arguments.into)?, options, reporter).await
}

/// Prints one line about a finished backup.
pub(super) fn print_summary(manifest: &Manifest, arguments: &BackupArguments) -> Result<()> {
    let missing: Vec<String> = manifest.missing.iter().map(u32::to_string).collect();
    let without = match missing.as_slice() {
        [] => String::new(),
        missing => format!("; without the shards {}", missing.join(", ")),
    };
    table::print(&format!(
        "backup of cluster {} in {}: {}, {} ({} new), called {}{without}\n",
        manifest.cluster_id,
        open_location(&arguments.into)?.shown(),
        table::many(manifest.copied_shards() as u64, "shard"),
        table::bytes(manifest.bytes()),
        table::bytes(manifest.new_bytes()),
        manifest.name,
    ))
}
