//! `tricord cluster status`: prints a health summary and tables of members, processes, nodes and shards.
//! `tricord_view` computes the contents.

use anyhow::{Context, Result};
use clap::Args;
use tricord_metadata_client::Cluster;
use tricord_view::{ClusterView, NodeView, ProcessView, ShardState};

use crate::cli::TimeoutArguments;
use crate::cli::table;

/// Shows nodes, shards, in-sync replicas and replication lag
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    patience: TimeoutArguments,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// Runs the command.
pub(super) async fn run(cluster: &Cluster, arguments: &Arguments) -> Result<()> {
    let unanswered = "no metadata leader answered: does --metadata name the --rpc-listen of its members?";
    let status = cluster.status(arguments.patience.timeout).await.context(unanswered)?;
    let view = ClusterView::new(&status);
    table::print(&match arguments.json {
        true => format!("{}\n", serde_json::to_string_pretty(&view)?),
        false => text(&view),
    })
}

/// Renders the human-readable output.
fn text(view: &ClusterView) -> String {
    let states =
        [ShardState::Ok, ShardState::Degraded, ShardState::ReadOnly, ShardState::NoPrimary, ShardState::Down];
    let states = states.iter().map(|state| (state, view.count(*state))).filter(|(_, count)| *count > 0);
    let states = states.map(|(state, count)| format!("{count} {}", state.as_str())).collect::<Vec<_>>();
    let mut head = format!(
        "cluster {}  map version {}  copies {}  min in sync {}  shards {}: {}\n{}\n",
        view.cluster_id,
        view.version,
        view.replicas,
        view.min_insync,
        view.shards.len(),
        states.join(", "),
        view.headline,
    );
    for note in &view.notes {
        head.push_str(&format!("{note}\n"));
    }
    let parts = [head, members(view), processes(view), nodes(view), shards(view)];
    parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("\n")
}

fn members(view: &ClusterView) -> String {
    let rows = view.members.iter().map(|member| {
        let votes = if member.voter { "voter" } else { "learner" };
        let is = match (member.leader, member.answers) {
            (true, _) => "leader",
            (false, Some(false)) => "silent",
            _ => "",
        };
        vec![member.id.to_string(), member.rpc.clone(), votes.to_owned(), is.to_owned()]
    });
    table::render(&["metadata", "rpc", "kind", ""], &rows.collect::<Vec<_>>())
}

/// Renders the processes that store no shards. A leader with an older version does not report them.
fn processes(view: &ClusterView) -> String {
    let row = |process: &ProcessView| {
        let heard = format!("{:.1}s", process.heartbeat_age_ms as f64 / 1e3);
        [&process.role, &process.version, &heard, &process.zone, &process.http].map(Clone::clone).to_vec()
    };
    let rows: Vec<Vec<String>> = view.processes.iter().map(row).collect();
    if rows.is_empty() {
        String::new()
    } else {
        table::render(&["process", "build", "heard", "zone", "http"], &rows)
    }
}

fn nodes(view: &ClusterView) -> String {
    let heads = [
        "node",
        "role",
        "build",
        "state",
        "heard",
        "primaries",
        "in sync",
        "joining",
        "disk",
        "free",
        "zone",
        "rpc",
        "http",
    ];
    table::render(&heads, &view.nodes.iter().map(node).collect::<Vec<_>>())
}

fn node(node: &NodeView) -> Vec<String> {
    let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let state = match (node.alive, node.draining) {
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
        or_dash(node.disk_used_bytes.map(table::bytes)),
        or_dash(node.disk_free_bytes.map(table::bytes)),
        node.zone.clone(),
        node.rpc.clone(),
        node.http.clone(),
    ]
}

fn shards(view: &ClusterView) -> String {
    let list = |nodes: &[u64]| nodes.iter().map(u64::to_string).collect::<Vec<_>>().join(",");
    let rows = view.shards.iter().map(|shard| {
        vec![
            shard.shard.to_string(),
            shard.state.as_str().to_owned(),
            shard.epoch.to_string(),
            if shard.primary == 0 { "-".to_owned() } else { shard.primary.to_string() },
            list(&shard.in_sync),
            list(&shard.joining),
            shard.worst_lag().map_or("-".to_owned(), |lag| lag.to_string()),
            shard.todo.join("; "),
        ]
    });
    let heads = ["shard", "state", "epoch", "primary", "in sync", "joining", "lag", ""];
    table::render(&heads, &rows.collect::<Vec<_>>())
}
