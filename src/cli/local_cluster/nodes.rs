//! Registration and drain state of the data nodes in a local cluster. Nodes receive their IDs in the order of
//! their names. A node that `tricord cluster drain` has emptied is not restarted after it exits.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use tricord_metadata_client::{ClusterHandle, HeartbeatHandle, HeartbeatReport, NodeAddress, NodeIdentity};
use tricord_wire::proto::metadata::MetadataStatusResponse;

use super::plan::{self, ChildProcess};

/// Lists the drained data nodes. They are stored on disk because the metadata group eventually removes an
/// empty node.
const DRAINED_NODES_FILE: &str = "drained-nodes";
/// Poll interval for the drain state while a data node is stopped.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Returns whether any data node has registered with the metadata group before.
pub(super) fn any_registered(processes: &[ChildProcess], dir: &Path) -> Result<bool> {
    for process in processes.iter().filter(|process| process.role == "querier") {
        if load_identity(process, dir)?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Loads a data node's stored identity, if it has registered.
fn load_identity(process: &ChildProcess, dir: &Path) -> Result<Option<NodeIdentity>> {
    Ok(NodeIdentity::load(&identity_dir(process, dir))?.filter(NodeIdentity::is_registered))
}

fn identity_dir(process: &ChildProcess, dir: &Path) -> PathBuf {
    plan::process_dir(dir, &process.name).join("querier")
}

/// Registers the data nodes that have no ID yet, sequentially, and stores each node's ID in `processes`. The
/// metadata group assigns shards soon after registration. The returned heartbeats run on behalf of the new
/// nodes until they are ready, so that their shards are not reassigned.
pub(super) async fn register_nodes(
    cluster: &ClusterHandle,
    processes: &mut [ChildProcess],
    dir: &Path,
    timeout: Duration,
) -> Result<Vec<HeartbeatHandle>> {
    let mut heartbeats = Vec::new();
    for process in processes.iter_mut().filter(|process| process.role == "querier") {
        let identity = match load_identity(process, dir)? {
            Some(identity) => identity,
            None => {
                let address = NodeAddress {
                    role: process.role.to_owned(),
                    rpc: process.rpc.clone().unwrap_or_default(),
                    http: process.http.clone(),
                    version: env!("CARGO_PKG_VERSION").to_owned(),
                    ..NodeAddress::default()
                };
                let registered = cluster.register(Some(&identity_dir(process, dir)), &address, timeout).await;
                let identity = registered
                    .with_context(|| format!("cannot register {} with the metadata group", process.name))?;
                heartbeats.push(cluster.start_heartbeat(&identity, &address, HeartbeatReport::default)?);
                identity
            }
        };
        process.id = identity.node_id.0;
    }
    Ok(heartbeats)
}

/// The drained data nodes, by process name.
#[derive(Debug)]
pub(super) struct DrainedNodes {
    file: PathBuf,
    names: BTreeSet<String>,
    last_refresh: Option<Instant>,
}

impl DrainedNodes {
    /// Loads the nodes that earlier runs recorded as drained.
    pub(super) fn load(dir: &Path) -> Result<Self> {
        let file = dir.join(DRAINED_NODES_FILE);
        let text = match std::fs::read_to_string(&file) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
            result => result.with_context(|| format!("cannot read {}", file.display()))?,
        };
        Ok(Self { file, names: text.lines().map(str::to_owned).collect(), last_refresh: None })
    }

    /// Returns whether `process` is a drained data node.
    pub(super) fn contains(&self, process: &ChildProcess) -> bool {
        self.names.contains(&process.name)
    }

    /// Fetches the drain state from the metadata group, at most once per [`POLL_INTERVAL`]. If the request
    /// fails, the previous state stays in effect.
    pub(super) async fn refresh(
        &mut self,
        cluster: &ClusterHandle,
        processes: &[ChildProcess],
        timeout: Duration,
    ) -> Result<()> {
        if self.last_refresh.is_some_and(|last_refresh| last_refresh.elapsed() < POLL_INTERVAL) {
            return Ok(());
        }
        self.last_refresh = Some(Instant::now());
        match cluster.status(timeout).await {
            Ok(status) => self.apply_status(&status, processes),
            Err(error) => {
                tracing::debug!(%error, "cannot fetch drained nodes from the metadata group");
                Ok(())
            }
        }
    }

    fn apply_status(&mut self, status: &MetadataStatusResponse, processes: &[ChildProcess]) -> Result<()> {
        let before = self.names.clone();
        let nodes = status.map.iter().flat_map(|map| &map.nodes);
        for node in nodes {
            let is_node = |process: &&ChildProcess| process.role == "querier" && process.id == node.node;
            let Some(process) = processes.iter().find(is_node) else { continue };
            let is_empty = status.drains.iter().any(|drain| drain.node == node.node && drain.remaining == 0);
            if node.draining && is_empty {
                self.names.insert(process.name.clone());
            } else {
                self.names.remove(&process.name);
            }
        }
        if self.names == before {
            return Ok(());
        }
        let text: String = self.names.iter().map(|name| format!("{name}\n")).collect();
        std::fs::write(&self.file, text).with_context(|| format!("cannot write {}", self.file.display()))
    }
}
