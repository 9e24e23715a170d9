//! The data nodes of a local cluster as metadata knows them: they get their ids in the order of their names, and those that
//! were emptied by `tricord cluster drain` stay off once they have ended.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use tricord_metadata_client::{Cluster, Heartbeat, Identity, NodeAddress, Report};
use tricord_wire::proto::metadata::MetadataStatusResponse;

use super::plan::{self, Process};

/// Says which data nodes stay off: metadata forgets a node that holds nothing after a while.
const FILE: &str = "drained-nodes";
/// How often it is asked while a data node is off.
const ASK_EVERY: Duration = Duration::from_secs(1);

/// Whether one of the data nodes has had an id from metadata.
pub(super) fn any_registered(processes: &[Process], dir: &Path) -> Result<bool> {
    for process in processes.iter().filter(|process| process.role == "querier") {
        if identity(process, dir)?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// What a data node keeps of its registration.
fn identity(process: &Process, dir: &Path) -> Result<Option<Identity>> {
    Ok(Identity::load(&home(process, dir))?.filter(Identity::is_registered))
}

fn home(process: &Process, dir: &Path) -> PathBuf {
    plan::folder(dir, &process.name).join("querier")
}

/// Registers the data nodes that have no id yet, one after the other, and notes the ids of all. Metadata gives them shards
/// soon after; until they are ready the heartbeats that come back speak for them, so that nobody takes their place.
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

/// The data nodes that are drained, by the names of their processes.
#[derive(Debug)]
pub(super) struct DrainedNodes {
    file: PathBuf,
    names: BTreeSet<String>,
    asked: Option<Instant>,
}

impl DrainedNodes {
    /// Those that are known from earlier runs.
    pub(super) fn load(dir: &Path) -> Result<Self> {
        let file = dir.join(FILE);
        let text = match std::fs::read_to_string(&file) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
            read => read.with_context(|| format!("cannot read {}", file.display()))?,
        };
        Ok(Self { file, names: text.lines().map(str::to_owned).collect(), asked: None })
    }

    /// Whether a process is one of them.
    pub(super) fn contains(&self, process: &Process) -> bool {
        self.names.contains(&process.name)
    }

    /// Asks metadata again, where that was not done just now. While it does not answer, what was known holds.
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
