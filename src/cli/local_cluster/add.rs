//! `tricord local-cluster --add-node`: adds a data node to a running local cluster. The command sends SIGUSR1
//! to the supervising process and waits for a new entry in `cluster.json`.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;
use tricord_cli::table;
use tricord_metadata_client::ClusterHandle;

use super::children::ChildSupervisor;
use super::plan::{self, ClusterTopology};
use super::{ensure_ports_free, update_process_ids, wait_ready};
use crate::server::data_dir;

/// Timeout for a new node to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for the new node to appear in `cluster.json`.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(75);

/// Installs the handler for SIGUSR1, which requests a new data node.
pub(super) fn listen_for_requests() -> Result<tokio::signal::unix::Signal> {
    signal(SignalKind::user_defined1()).context("cannot install the signal handler")
}

/// Starts one more data node and waits until it is ready.
pub(super) async fn start_node(children: &mut ChildSupervisor, topology: &mut ClusterTopology) -> Result<()> {
    let process = plan::added_node(topology, topology.added_nodes + 1);
    ensure_ports_free(std::slice::from_ref(&process))?;
    // Persist the count before the node starts: once it has registered, it must be part of the cluster after
    // a restart.
    plan::write_added_count(&topology.dir, topology.added_nodes + 1)?;
    topology.added_nodes += 1;
    tracing::info!(process = process.name, "adding data node");
    let (http, cluster) =
        (process.http.clone(), ClusterHandle::connect(&children.rpc_addresses("metadata"))?);
    children.add(process)?;
    wait_ready(vec![(http.clone(), http)], Instant::now() + READY_TIMEOUT, || Ok(())).await?;
    update_process_ids(children, &cluster).await
}

/// Requests a new data node from the cluster that is running in `dir`, and waits for it.
pub(super) async fn request_node(dir: &Path) -> Result<()> {
    let list_path = dir.join("cluster.json");
    let before = read_process_list(&list_path).with_context(|| {
        format!(
            "no local cluster is ready in {}; start one, or set --data-dir to its directory",
            dir.display()
        )
    })?;
    let supervisor_pid = data_dir::lock_holder(dir).with_context(|| {
        format!("no local cluster is running in {}; start it without --add-node", dir.display())
    })?;
    let pid = Pid::from_raw(supervisor_pid)
        .with_context(|| format!("{supervisor_pid} is not a valid process ID"))?;
    kill_process(pid, Signal::USR1).with_context(|| format!("cannot signal process {supervisor_pid}"))?;
    let deadline = Instant::now() + RESPONSE_TIMEOUT;
    loop {
        let current = read_process_list(&list_path).unwrap_or_default();
        if current.len() > before.len()
            && let Some(added) = current.last()
        {
            let field = |name: &str| added[name].as_str().unwrap_or_default().to_owned();
            let message = format!("{} is running and serves HTTP at {}\n", field("name"), field("http"));
            return table::print(&message);
        }
        if Instant::now() > deadline {
            bail!("timed out waiting for the cluster to add a node; see its log for the cause");
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

fn read_process_list(list_path: &Path) -> Result<Vec<Value>> {
    Ok(serde_json::from_slice(&std::fs::read(list_path)?)?)
}
