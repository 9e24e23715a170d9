//! `tricord cluster init`: creates a cluster.

use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use serde_json::json;
use tokio::time::timeout;
use tricord_metadata_client::Cluster;
use tricord_wire::ErrorKind;
use tricord_wire::proto::metadata as pb;

use super::members;
use crate::cli::TimeoutArguments;
use crate::cli::table;
use crate::config::Settings;

/// How long to keep waiting for the init response after the cluster is known to exist.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);
/// Timeout for fetching the status of the existing cluster after init fails with a conflict.
const CONFLICT_LIMIT: Duration = Duration::from_secs(10);

/// Creates the cluster: the metadata members form a Raft group and generate the cluster ID
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Succeed if the cluster already exists
    #[arg(long)]
    if_absent: bool,
    #[command(flatten)]
    patience: TimeoutArguments,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// Runs the command.
pub(super) async fn run(
    cluster: &Cluster,
    settings: &Settings,
    members: Vec<String>,
    arguments: &Arguments,
) -> Result<()> {
    let replicas = settings.replicas.unwrap_or(3);
    let request = pb::InitRequest {
        members,
        shards: settings.shards,
        replicas,
        min_insync: settings.min_insync.unwrap_or(replicas.min(2)),
        recover: None,
    };
    let limit = arguments.patience.timeout;
    let outcome = match arguments.if_absent {
        true => create_if_absent(cluster, request, limit).await,
        false => cluster.init(request, limit).await.map(|answer| Outcome::Created(answer.cluster_id)),
    };
    let (cluster_id, is_new, missing) = match outcome.context("the cluster was not created")? {
        Outcome::Created(cluster_id) => (cluster_id, true, String::new()),
        Outcome::Exists(status) => {
            let members = members::summary(&status.members);
            (status.map.unwrap_or_default().cluster_id, false, members)
        }
    };
    if arguments.json {
        return table::print(&format!("{}\n", json!({ "cluster_id": cluster_id, "born": is_new })));
    }
    let what = if is_new { "is created" } else { "exists already" };
    table::print(&format!("cluster {cluster_id} {what}\n{missing}"))
}

/// The result of a successful `cluster init`.
enum Outcome {
    Created(String),
    Exists(Box<pb::MetadataStatusResponse>),
}

/// Creates the cluster unless it already exists. The init request goes to the first member, which may be down
/// although the cluster exists, so the cluster status is requested concurrently.
async fn create_if_absent(
    cluster: &Cluster,
    request: pb::InitRequest,
    limit: Duration,
) -> Result<Outcome, tricord_wire::Error> {
    let creating = cluster.init(request, limit);
    tokio::pin!(creating);
    let existing = async {
        match cluster.status(limit).await {
            Ok(status) => status,
            Err(_) => std::future::pending().await,
        }
    };
    let (created, existing) = tokio::select! {
        created = &mut creating => (Some(created), None),
        existing = existing => (timeout(ANSWER_LIMIT, creating).await.ok(), Some(existing)),
    };
    match (created, existing) {
        (Some(Ok(answer)), _) => Ok(Outcome::Created(answer.cluster_id)),
        (_, Some(existing)) => Ok(Outcome::Exists(Box::new(existing))),
        (Some(Err(error)), None) if error.kind == ErrorKind::Conflict => {
            // If the existing cluster has no leader, the conflict is the more useful error.
            let existing = cluster.status(limit.min(CONFLICT_LIMIT)).await;
            existing.map(|existing| Outcome::Exists(Box::new(existing))).map_err(|_| error)
        }
        (Some(Err(error)), None) => Err(error),
        (None, None) => Err(tricord_wire::Error::internal("neither an answer nor a cluster")),
    }
}
