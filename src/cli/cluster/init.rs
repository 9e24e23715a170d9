//! `tricord cluster init`: creates a cluster, once.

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

/// How long the answer to the request is waited for once the cluster is known to exist.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);
/// How long the cluster is looked for whose existence refuses the request.
const CONFLICT_LIMIT: Duration = Duration::from_secs(10);

/// Creates the cluster, once: the metadata members form a group and choose its id
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Succeed when the cluster exists already
    #[arg(long)]
    if_absent: bool,
    #[command(flatten)]
    patience: TimeoutArguments,
    /// For machines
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

/// What `--if-absent` came to.
enum Outcome {
    Created(String),
    Exists(Box<pb::MetadataStatusResponse>),
}

/// Creates the cluster unless one of the members knows it. The first one creates it, and may be away though it exists.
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
            // Where nobody leads it, the refusal says more than that.
            let existing = cluster.status(limit.min(CONFLICT_LIMIT)).await;
            existing.map(|existing| Outcome::Exists(Box::new(existing))).map_err(|_| error)
        }
        (Some(Err(error)), None) => Err(error),
        (None, None) => Err(tricord_wire::Error::internal("neither an answer nor a cluster")),
    }
}
