//! Registration and drain state of the data nodes in a local cluster. Nodes receive their IDs in the order of
//! their names. A node that `tricord cluster drain` has emptied is not restarted after it exits.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use tricord_metadata_client::{Cluster, Heartbeat, Identity, NodeAddress, Report};
use tricord_wire::proto::metadata::MetadataStatusResponse;

use super::plan::{self, Process};

/// Lists the drained data nodes. They are stored on disk because the metadata group eventually removes an
/// empty node.
const FILE: &str = "drained-nodes";
/// Poll interval for the drain state while a data node is stopped.
const ASK_EVERY: Duration = Duration::from_secs(1);

/// Returns whether any data node has registered with the metadata group before.
pub(super) fn any_registered(processes: &[Process], dir: &Path) -> Result<bool> {
    for process in processes.iter().filter(|process| process.role == "querier") {
        if identity(process, dir)?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Loads a data node's stored identity, if it has registered.
fn identity(process: &Process, dir: &Path) -> Result<Option<Identity>> {
    Ok(Identity::load(&home(process, dir))?.filter(Identity::is_registered))
}

fn home(process: &Process, dir: &Path) -> PathBuf {
    plan::folder(dir, &process.name).join("querier")
}

/// Registers the data nodes that have no ID yet, sequentially, and stores each node's ID in `processes`. The
/// metadata group assigns shards soon after registration. The returned heartbeats run on behalf of the new
/// nodes until they are ready, so that their shards are not reassigned.
pub(super) async fn enlist(
    cluster: &Cluster,
    processes: &mut [Process],
    dir: &Path,
    limit: Duration,
) -> Result<Vec<Heartbeat>> {
    let mut beating = Vec::new();
    for process in processes.iter_mut().filter(|process| process.role == "querier") {
        let identity = match identity(process, dir)? {
            Some(identity) => identity,
            None => {
                let address = NodeAddress {
                    role: process.role.to_owned(),
                    rpc: process.rpc.clone().unwrap_or_default(),
                    http: process.http.clone(),
                    version: env!("CARGO_PKG_VERSION").to_owned(),
                    ..NodeAddress::default()
                };
                let registered = cluster.register(Some(&home(process, dir)), &address, limit).await;
                let identity =
                    registered.with_context(|| format!("metadata does not take {}", process.name))?;
                beating.push(cluster.start_heartbeat(&identity, &address, Report::default)?);
                identity
            }
        };
        process.id = identity.node_id.0;
    }
    Ok(beating)
}

/// The drained data nodes, by process name.
#[derive(Debug)]
pub(super) struct DrainedNodes {
    file: PathBuf,
    names: BTreeSet<String>,
    asked: Option<Instant>,
}

impl DrainedNodes {
    /// Loads the nodes that earlier runs recorded as drained.
    pub(super) fn load(dir: &Path) -> Result<Self> {
        let file = dir.join(FILE);
        let text = match std::fs::read_to_string(&file) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
            read => read.with_context(|| format!("cannot read {}", file.display()))?,
        };
        Ok(Self { file, names: text.lines().map(str::to_owned).collect(), asked: None })
    }

    /// Returns whether `process` is a drained data node.
    pub(super) fn contains(&self, process: &Process) -> bool {
        self.names.contains(&process.name)
    }

    /// Fetches the drain state from the metadata group, at most once per [`POLL_INTERVAL`]. If the request
    /// fails, the previous state stays in effect.
    pub(super) async fn refresh(
        &mut self,
        cluster: &Cluster,
        processes: &[Process],
        limit: Duration,
    ) -> Result<()> {
        if self.asked.is_some_and(|asked| asked.elapsed() < ASK_EVERY) {
            return Ok(());
        }
        self.asked = Some(Instant::now());
        match cluster.status(limit).await {
            Ok(status) => self.learn(&status, processes),
            Err(error) => {
                tracing::debug!(%error, "metadata does not say which nodes are drained");
                Ok(())
            }
        }
    }

    fn learn(&mut self, status: &MetadataStatusResponse, processes: &[Process]) -> Result<()> {
        let before = self.names.clone();
        let nodes = status.map.iter().flat_map(|map| &map.nodes);
        for node in nodes {
            let is_node = |process: &&Process| process.role == "querier" && process.id == node.node;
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
