//! `tricord cluster status`: prints a health summary and tables of members, processes, nodes and shards.
//! `tricord_cluster_status` computes the contents.

use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use clap::Args;
use futures::future::join_all;
use tricord_cli::table;
use tricord_cluster_status::{ClusterView, HealthLevel, NodeView, ProcessView, ShardState};
use tricord_metadata_client::ClusterHandle;

use crate::cli::flags::MetadataOptions;

/// A group with a quorum has elected a leader after this time.
const ELECTION_TIME: Duration = Duration::from_secs(6);

/// Shows nodes, shards, in-sync replicas and replication lag
#[derive(Debug, Args)]
pub(crate) struct StatusArguments {
    #[command(flatten)]
    connection: MetadataOptions,
    /// Print JSON
    #[arg(long)]
    json: bool,
    /// Print only the messages, and fail if the cluster is degraded or worse
    #[arg(long)]
    check: bool,
}

/// Runs the command.
pub(super) async fn run(
    cluster: &ClusterHandle,
    addresses: &[String],
    arguments: &StatusArguments,
) -> Result<()> {
    let no_leader_hint =
        "no metadata leader responded; check that --metadata lists the members' --rpc-listen addresses";
    let status = tokio::select! {
        status = cluster.status(arguments.connection.timeout) => status.context(no_leader_hint)?,
        Some(error) = detect_lost_quorum(addresses) => return Err(error),
    };

    let view = ClusterView::new(&status);
    table::print(&match (arguments.json, arguments.check) {
        (true, _) => format!("{}\n", serde_json::to_string_pretty(&view)?),
        (false, true) => {
            [&view.headline].into_iter().chain(&view.notes).map(|text| format!("{text}\n")).collect()
        }
        (false, false) => render_status(&view),
    })?;

    ensure!(!arguments.check || view.level < HealthLevel::Degraded, "the cluster is not healthy");
    Ok(())
}

/// Waits for an election. Returns an error with the unreachable members if no majority responds after it.
async fn detect_lost_quorum(addresses: &[String]) -> Option<anyhow::Error> {
    tokio::time::sleep(ELECTION_TIME).await;
    let reasons = join_all(addresses.iter().map(|address| super::find_unreachable_reason(address))).await;

    let members = addresses.iter().zip(reasons);
    let unreachable: Vec<&str> = members
        .filter(|(_, reason)| !matches!(reason, Ok(None)))
        .map(|(address, _)| address.as_str())
        .collect();
    (unreachable.len() * 2 >= addresses.len()).then(|| {
        anyhow!(
            "no metadata leader responded, and the members at {} are unreachable; start them to restore the quorum, \
             without which no failover is possible",
            unreachable.join(", ")
        )
    })
}

/// Renders the human-readable output.
fn render_status(view: &ClusterView) -> String {
    let states =
        [ShardState::Ok, ShardState::Degraded, ShardState::ReadOnly, ShardState::NoPrimary, ShardState::Down];
    let states = states.iter().map(|state| (state, view.count(*state))).filter(|(_, count)| *count > 0);
    let states = states.map(|(state, count)| format!("{count} {}", state.as_str())).collect::<Vec<_>>();
    let mut header = format!(
        "cluster {}  map version {}  replicas {}  min in sync {}  shards {}: {}\n{}\n",
        view.cluster_id,
        view.version,
        view.replicas,
        view.min_insync,
        view.shards.len(),
        states.join(", "),
        view.headline,
    );
    for note in view.notes.iter().chain([&view.upgrade.message]) {
        header.push_str(&format!("{note}\n"));
    }
    let sections =
        [header, render_members(view), render_processes(view), render_nodes(view), render_shards(view)];
    sections.into_iter().filter(|section| !section.is_empty()).collect::<Vec<_>>().join("\n")
}

fn render_members(view: &ClusterView) -> String {
    let rows = view.members.iter().map(|member| {
        let kind = if member.voter { "voter" } else { "learner" };
        let state = match (member.leader, member.answers) {
            (true, _) => "leader",
            (false, false) => "unreachable",
            _ => "",
        };
        vec![member.id.to_string(), member.rpc.clone(), kind.to_owned(), state.to_owned()]
    });
    table::render(&["metadata", "rpc", "kind", ""], &rows.collect::<Vec<_>>())
}

/// Renders the processes that store no shards.
fn render_processes(view: &ClusterView) -> String {
    let row = |process: &ProcessView| {
        let heartbeat_age = format!("{:.1}s", process.heartbeat_age_ms as f64 / 1e3);
        [&process.role, &process.version, &heartbeat_age, &process.zone, &process.http]
            .map(Clone::clone)
            .to_vec()
    };
    let rows: Vec<Vec<String>> = view.processes.iter().map(row).collect();
    if rows.is_empty() {
        String::new()
    } else {
        table::render(&["process", "version", "heartbeat", "zone", "http"], &rows)
    }
}

fn render_nodes(view: &ClusterView) -> String {
    let headers = [
        "node",
        "role",
        "version",
        "state",
        "heartbeat",
        "primaries",
        "in sync",
        "joining",
        "disk",
        "free",
        "zone",
        "rpc",
        "http",
    ];
    table::render(&headers, &view.nodes.iter().map(node_row).collect::<Vec<_>>())
}

fn node_row(node: &NodeView) -> Vec<String> {
    let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let state = match (node.alive, node.draining) {
        (true, false) if node.demotion.is_some() => "demoted",
        (true, false) => "alive",
        (true, true) => "draining",
        (false, _) => "dead",
    };
    vec![
        node.id.to_string(),
        node.role.clone(),
        node.version.clone(),
        state.to_owned(),
        or_dash(node.heartbeat_age_ms.map(|age_ms| format!("{:.1}s", age_ms as f64 / 1e3))),
        node.primaries.to_string(),
        node.copies.to_string(),
        node.joining.to_string(),
        or_dash(node.disk_used_bytes.map(table::format_bytes)),
        or_dash(node.disk_free_bytes.map(table::format_bytes)),
        node.zone.clone(),
        node.rpc.clone(),
        node.http.clone(),
    ]
}

fn render_shards(view: &ClusterView) -> String {
    let join_ids = |nodes: &[u64]| nodes.iter().map(u64::to_string).collect::<Vec<_>>().join(",");
    let rows = view.shards.iter().map(|shard| {
        vec![
            shard.shard.to_string(),
            shard.state.as_str().to_owned(),
            shard.epoch.to_string(),
            if shard.primary == 0 { "-".to_owned() } else { shard.primary.to_string() },
            join_ids(&shard.in_sync),
            join_ids(&shard.joining),
            shard.max_lag().map_or("-".to_owned(), |lag| lag.to_string()),
            shard.todo.join("; "),
        ]
    });
    let headers = ["shard", "state", "epoch", "primary", "in sync", "joining", "lag", ""];
    table::render(&headers, &rows.collect::<Vec<_>>())
}
