//! Which processes a local cluster has, with their ports and flags: the same for the same arguments, so that a known
//! directory comes up again as it was.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use serde::Serialize;

use super::Arguments;

/// Ports that each process has for itself.
const PORTS_EACH: u16 = 10;
/// Says how many data nodes were added since the cluster was created.
const ADDED_FILE: &str = "added-nodes";

/// What the whole should look like.
#[derive(Clone, Debug)]
pub(crate) struct Topology {
    pub(crate) metadata: u16,
    pub(crate) data_nodes: u16,
    pub(crate) ingesters: u16,
    pub(crate) proxies: u16,
    pub(crate) base_port: u16,
    pub(crate) dir: PathBuf,
    pub(crate) shards: u32,
    pub(crate) replicas: u32,
    pub(crate) min_insync: u32,
    pub(crate) flags: Vec<String>,
    /// Data nodes that were added while the cluster ran.
    pub(crate) added: u16,
}

impl Topology {
    pub(crate) fn new(arguments: &Arguments) -> Result<Self> {
        let data_nodes = arguments.data_nodes;
        let replicas = arguments.replicas.unwrap_or_else(|| u32::from(data_nodes).min(3));
        // Absolute: whoever starts a process again by its arguments may be elsewhere.
        let dir = std::path::absolute(&arguments.data_dir)?;
        let topology = Self {
            metadata: arguments.metadata,
            data_nodes,
            ingesters: arguments.ingesters,
            proxies: arguments.proxies,
            base_port: arguments.base_port,
            shards: arguments.shards,
            replicas,
            min_insync: arguments.min_insync.unwrap_or_else(|| replicas.min(2)),
            flags: arguments.flags.clone(),
            added: read_added(&dir)?,
            dir,
        };
        if topology.metadata == 0 || topology.data_nodes == 0 {
            bail!("a cluster needs at least one metadata member and one data node");
        }
        let possible = topology.replicas.min(u32::from(data_nodes));
        if topology.min_insync > possible {
            bail!(
                "{data_nodes} data nodes with {} copies of each shard can never have {} of them in sync: lower \
                 --min-insync, or raise --data-nodes or --replicas",
                topology.replicas,
                topology.min_insync
            );
        }
        let processes =
            [topology.metadata, topology.data_nodes, topology.ingesters, topology.proxies, topology.added];
        let ports = processes.iter().map(|count| u32::from(*count)).sum::<u32>() * u32::from(PORTS_EACH);
        if u32::from(topology.base_port) + ports > u32::from(u16::MAX) {
            bail!(
                "{ports} ports from {} do not fit below 65536; choose a lower --base-port",
                topology.base_port
            );
        }
        Ok(topology)
    }
}

/// One process: how it is started, and its row in the table and in `cluster.json`.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Process {
    /// `metadata`, `querier`, `ingester` or `proxy`.
    pub(crate) role: &'static str,
    /// `querier-2`: the name of its folder and its log.
    pub(crate) name: String,
    /// The id that metadata gave it, or the number within its role where it has none.
    pub(crate) id: u64,
    pub(crate) pid: Option<u32>,
    pub(crate) http: String,
    /// Where other roles reach it; absent for those that nobody calls.
    pub(crate) rpc: Option<String>,
    pub(crate) otlp_grpc: Option<String>,
    pub(crate) otlp_http: Option<String>,
    /// How to start the same process again by hand.
    pub(crate) args: Vec<String>,
}

/// All processes, in the order in which they are started.
pub(crate) fn processes(topology: &Topology) -> Vec<Process> {
    let roles = [
        ("metadata", topology.metadata),
        ("querier", topology.data_nodes),
        ("ingester", topology.ingesters),
        ("proxy", topology.proxies),
    ];
    let members = members(topology);
    let mut processes = Vec::new();
    let mut port = topology.base_port;
    for (role, count) in roles {
        for number in 1..=count {
            processes.push(process(topology, role, number, port, &members));
            port += PORTS_EACH;
        }
    }
    processes.extend((1..=topology.added).map(|number| added(topology, number)));
    processes
}

/// A data node that was added, after all that were there from the beginning.
pub(crate) fn added(topology: &Topology, number: u16) -> Process {
    let at_first = topology.metadata + topology.data_nodes + topology.ingesters + topology.proxies;
    let port = topology.base_port + (at_first + number - 1) * PORTS_EACH;
    process(topology, "querier", topology.data_nodes + number, port, &members(topology))
}

fn members(topology: &Topology) -> String {
    let members = (0..topology.metadata).map(|i| address(topology.base_port + i * PORTS_EACH + 1));
    members.collect::<Vec<_>>().join(",")
}

/// How many nodes have been added to the cluster in a directory.
fn read_added(dir: &Path) -> Result<u16> {
    let path = dir.join(ADDED_FILE);
    match std::fs::read_to_string(&path) {
        Ok(text) => text.trim().parse().with_context(|| format!("{} is damaged", path.display())),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(0),
        Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
    }
}

/// Remembers the added nodes, so that the next start has them too.
pub(crate) fn write_added(dir: &Path, added: u16) -> Result<()> {
    let path = dir.join(ADDED_FILE);
    std::fs::write(&path, added.to_string()).with_context(|| format!("cannot write {}", path.display()))
}

fn address(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

fn process(topology: &Topology, role: &'static str, number: u16, port: u16, members: &str) -> Process {
    let name = format!("{role}-{number}");
    let serves_rpc = matches!(role, "metadata" | "querier");
    let rpc = serves_rpc.then(|| address(port + 1));
    let otlp = |offset: u16| (role == "ingester").then(|| address(port + offset));
    let (otlp_grpc, otlp_http) = (otlp(2), otlp(3));
    let mut args = vec![role.to_owned()];
    let mut flag = |name: &str, value: &str| args.extend([name.to_owned(), value.to_owned()]);
    flag("--data-dir", &folder(&topology.dir, &name).to_string_lossy());
    flag("--http-listen", &address(port));
    flag("--rpc-listen", &address(port + 1));
    flag("--metadata", members);
    if let (Some(grpc), Some(http)) = (&otlp_grpc, &otlp_http) {
        flag("--otlp-grpc-listen", grpc);
        flag("--otlp-http-listen", http);
    }
    args.extend(topology.flags.iter().cloned());
    Process {
        role,
        name,
        id: u64::from(number),
        pid: None,
        http: address(port),
        rpc,
        otlp_grpc,
        otlp_http,
        args,
    }
}

/// The folder of one process.
pub(crate) fn folder(dir: &Path, name: &str) -> PathBuf {
    dir.join(name)
}

/// The file that one process logs to.
pub(crate) fn log_file(dir: &Path, name: &str) -> PathBuf {
    dir.join(format!("{name}.log"))
}
