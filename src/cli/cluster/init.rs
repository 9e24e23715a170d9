//! `tricord cluster init`: creates a cluster.

use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use serde_json::json;
use tokio::time::timeout;
use tricord_cli::table;
use tricord_metadata_client::ClusterHandle;
use tricord_wire::ErrorKind;
use tricord_wire::proto::metadata as pb;

use super::members;
use crate::cli::flags::{MetadataOptions, setting_flags};
use crate::config::Settings;

/// How long to keep waiting for the init response after the cluster is known to exist.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for fetching the status of the existing cluster after init fails with a conflict.
const CONFLICT_TIMEOUT: Duration = Duration::from_secs(10);

/// Creates the cluster: the metadata members form a Raft group and generate the cluster ID
#[derive(Debug, Args)]
#[command(args = setting_flags(&["replicas", "min_insync", "shards"]))]
pub(crate) struct InitArguments {
    /// Succeed if the cluster already exists
    #[arg(long)]
    if_absent: bool,
    #[command(flatten)]
    connection: MetadataOptions,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// Runs the command.
pub(super) async fn run(
    cluster: &ClusterHandle,
    settings: &Settings,
    members: Vec<String>,
    arguments: &InitArguments,
) -> Result<()> {
    let replicas = settings.replicas.unwrap_or(3);
    let request = pb::InitRequest {
        members,
        shards: settings.shards,
        replicas,
        min_insync: settings.min_insync.unwrap_or(replicas.min(2)),
        recover: None,
    };
    let request_timeout = arguments.connection.timeout;
    let outcome = if arguments.if_absent {
        create_if_absent(cluster, request, request_timeout).await
    } else {
        cluster.init(request, request_timeout).await.map(|response| InitOutcome::Created(response.cluster_id))
    };
    let (cluster_id, is_new, member_summary) = match outcome.context("cannot create the cluster")? {
        InitOutcome::Created(cluster_id) => (cluster_id, true, String::new()),
        InitOutcome::Exists(status) => {
            let members = members::summary(&status.members);
            let map = status.map.unwrap_or_default();
            settings.cluster_settings().warn_if_different(
                map.replicas,
                map.min_insync,
                map.shards.len() as u32,
            );
            (map.cluster_id, false, members)
        }
    };
    if arguments.json {
        return table::print(&format!("{}\n", json!({ "cluster_id": cluster_id, "born": is_new })));
    }
    let result = if is_new { "created" } else { "already exists" };
    table::print(&format!("cluster {cluster_id} {result}\n{member_summary}"))
}

/// The result of a successful `cluster init`.
enum InitOutcome {
    Created(String),
    Exists(Box<pb::MetadataStatusResponse>),
}

/// Creates the cluster unless it already exists. The init request goes to the first member, which may be down
/// although the cluster exists, so the cluster status is requested concurrently.
async fn create_if_absent(
    cluster: &ClusterHandle,
    request: pb::InitRequest,
    request_timeout: Duration,
) -> Result<InitOutcome, tricord_wire::Error> {
    let init_call = cluster.init(request, request_timeout);
    tokio::pin!(init_call);
    let existing = async {
        match cluster.status(request_timeout).await {
            Ok(status) => status,
            Err(_) => std::future::pending().await,
        }
    };
    let (created, existing) = tokio::select! {
        created = &mut init_call => (Some(created), None),
        existing = existing => (timeout(RESPONSE_TIMEOUT, init_call).await.ok(), Some(existing)),
    };
    match (created, existing) {
        (Some(Ok(response)), _) => Ok(InitOutcome::Created(response.cluster_id)),
        (_, Some(existing)) => Ok(InitOutcome::Exists(Box::new(existing))),
        (Some(Err(error)), None) if error.kind == ErrorKind::Conflict => {
            // The status request fails if the existing cluster has no leader. In that case, return the
            // conflict error, which is more useful than the status error.
            let existing = cluster.status(request_timeout.min(CONFLICT_TIMEOUT)).await;
            existing.map(|existing| InitOutcome::Exists(Box::new(existing))).map_err(|_| error)
        }
        (Some(Err(error)), None) => Err(error),
        (None, None) => {
            Err(tricord_wire::Error::internal("received neither an init response nor a cluster status"))
        }
    }
}
