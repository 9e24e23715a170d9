//! `tricord local-cluster --add-node`: adds a data node to a running local cluster. The command sends SIGUSR1
//! to the supervising process and waits for a new entry in `cluster.json`.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;
use tricord_metadata_client::Cluster;

use super::children::Children;
use super::plan::{self, Topology};
use super::{refuse_taken_ports, take_ids, wait_ready};
use crate::cli::table;
use crate::server::data_dir;

/// Timeout for a new node to become ready.
const READY_LIMIT: Duration = Duration::from_secs(60);
/// Timeout for the new node to appear in `cluster.json`.
const ANSWER_LIMIT: Duration = Duration::from_secs(75);

/// Installs the handler for SIGUSR1, which requests a new data node.
pub(super) fn requests() -> Result<tokio::signal::unix::Signal> {
    signal(SignalKind::user_defined1()).context("cannot take signals")
}

/// Starts one more data node and waits until it is ready.
pub(super) async fn one_node(children: &mut Children, topology: &mut Topology) -> Result<()> {
    let process = plan::added(topology, topology.added + 1);
    refuse_taken_ports(std::slice::from_ref(&process))?;
    // Persist the count before the node starts: once it has registered, it must be part of the cluster after
    // a restart.
    plan::write_added(&topology.dir, topology.added + 1)?;
    topology.added += 1;
    tracing::info!(process = process.name, "a data node is added");
    let (http, cluster) = (process.http.clone(), Cluster::connect(&children.addresses("metadata"))?);
    children.add(process)?;
    wait_ready(vec![(http.clone(), http)], Instant::now() + READY_LIMIT, || Ok(())).await?;
    take_ids(children, &cluster).await
}

/// Requests a new data node from the cluster that is running in `dir`, and waits for it.
pub(super) async fn ask(dir: &Path) -> Result<()> {
    let list = dir.join("cluster.json");
    let before = rows(&list).with_context(|| {
        format!("no local cluster is ready in {}: start one, or name its --data-dir", dir.display())
    })?;
    let holder = data_dir::holder(dir).with_context(|| {
        format!("no local cluster runs in {}: start it without --add-node", dir.display())
    })?;
    let pid = Pid::from_raw(holder).with_context(|| format!("{holder} is not a process id"))?;
    kill_process(pid, Signal::USR1).with_context(|| format!("cannot reach process {holder}"))?;
    let deadline = Instant::now() + ANSWER_LIMIT;
    loop {
        let now = rows(&list).unwrap_or_default();
        if now.len() > before.len()
            && let Some(added) = now.last()
        {
            let text = |name: &str| added[name].as_str().unwrap_or_default().to_owned();
            let said = format!("{} runs, with its HTTP listener at {}\n", text("name"), text("http"));
            return table::print(&said);
        }
        if Instant::now() > deadline {
            bail!("the cluster did not add a node in time; its log says why");
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

fn rows(list: &Path) -> Result<Vec<Value>> {
    Ok(serde_json::from_slice(&std::fs::read(list)?)?)
}
