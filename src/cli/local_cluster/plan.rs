//! Computes the processes of a local cluster, with their ports and flags. The result is deterministic, so a
//! cluster restarts from its directory with the same addresses.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use serde::Serialize;

use super::LocalClusterArguments;

const PORTS_PER_PROCESS: u16 = 10;
/// Stores the number of data nodes that were added after the cluster was created.
const ADDED_NODES_FILE: &str = "added-nodes";

/// The desired process counts and settings of a local cluster.
#[derive(Clone, Debug)]
pub(crate) struct ClusterTopology {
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
    /// The number of data nodes added with `--add-node`.
    pub(crate) added_nodes: u16,
}

impl ClusterTopology {
    pub(crate) fn new(arguments: &LocalClusterArguments) -> Result<Self> {
        let data_nodes = arguments.data_nodes;
        let replicas = arguments.replicas.unwrap_or_else(|| u32::from(data_nodes).min(3));
        // Use an absolute path, so that a process can be restarted with its recorded arguments from any
        // working directory.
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
            added_nodes: read_added_count(&dir)?,
            dir,
        };
        if topology.metadata == 0 || topology.data_nodes == 0 {
            bail!("a cluster needs at least one metadata member and one data node");
        }
        let max_insync = topology.replicas.min(u32::from(data_nodes));
        if topology.min_insync > max_insync {
            bail!(
                "{data_nodes} data nodes with {} replicas per shard cannot provide {} in-sync replicas; \
                 lower --min-insync, or raise --data-nodes or --replicas",
                topology.replicas,
                topology.min_insync
            );
        }
        let processes = [
            topology.metadata,
            topology.data_nodes,
            topology.ingesters,
            topology.proxies,
            topology.added_nodes,
        ];
        let ports =
            processes.iter().map(|count| u32::from(*count)).sum::<u32>() * u32::from(PORTS_PER_PROCESS);
        if u32::from(topology.base_port) + ports > u32::from(u16::MAX) {
            bail!(
                "{ports} ports starting at {} do not fit below 65536; choose a lower --base-port",
                topology.base_port
            );
        }
        Ok(topology)
    }
}

/// A child process: its command line, and its entry in the printed table and in `cluster.json`.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct ChildProcess {
    /// `metadata`, `querier`, `ingester` or `proxy`.
    pub(crate) role: &'static str,
    /// The name of its directory and log file, such as `querier-2`.
    pub(crate) name: String,
    /// The ID that the metadata group assigned, or else the process's ordinal within its role.
    pub(crate) id: u64,
    pub(crate) pid: Option<u32>,
    pub(crate) http: String,
    /// The RPC address. `None` for roles that serve no RPCs.
    pub(crate) rpc: Option<String>,
    pub(crate) otlp_grpc: Option<String>,
    pub(crate) otlp_http: Option<String>,
    /// The command line arguments, for restarting the process manually.
    pub(crate) args: Vec<String>,
}

/// Returns all processes in start order.
pub(crate) fn processes(topology: &ClusterTopology) -> Vec<ChildProcess> {
    let roles = [
        ("metadata", topology.metadata),
        ("querier", topology.data_nodes),
        ("ingester", topology.ingesters),
        ("proxy", topology.proxies),
    ];
    let members = metadata_addresses(topology);
    let mut processes = Vec::new();
    let mut port = topology.base_port;
    for (role, count) in roles {
        for number in 1..=count {
            processes.push(plan_process(topology, role, number, port, &members));
            port += PORTS_PER_PROCESS;
        }
    }
    processes.extend((1..=topology.added_nodes).map(|number| added_node(topology, number)));
    processes
}

/// Returns the added data node with the 1-based index `number`. Its ports follow those of the initial
/// processes.
pub(crate) fn added_node(topology: &ClusterTopology, number: u16) -> ChildProcess {
    let initial_count = topology.metadata + topology.data_nodes + topology.ingesters + topology.proxies;
    let port = topology.base_port + (initial_count + number - 1) * PORTS_PER_PROCESS;
    plan_process(topology, "querier", topology.data_nodes + number, port, &metadata_addresses(topology))
}

fn metadata_addresses(topology: &ClusterTopology) -> String {
    let members =
        (0..topology.metadata).map(|i| loopback_address(topology.base_port + i * PORTS_PER_PROCESS + 1));
    members.collect::<Vec<_>>().join(",")
}

/// Reads the number of data nodes that were added to the cluster in `dir`.
fn read_added_count(dir: &Path) -> Result<u16> {
    let path = dir.join(ADDED_NODES_FILE);
    match std::fs::read_to_string(&path) {
        Ok(text) => text.trim().parse().with_context(|| format!("{} is corrupt", path.display())),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(0),
        Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
    }
}

/// Persists the number of added data nodes, so that the next start includes them.
pub(crate) fn write_added_count(dir: &Path, added_nodes: u16) -> Result<()> {
    let path = dir.join(ADDED_NODES_FILE);
    std::fs::write(&path, added_nodes.to_string()).with_context(|| format!("cannot write {}", path.display()))
}

fn loopback_address(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

fn plan_process(
    topology: &ClusterTopology,
    role: &'static str,
    number: u16,
    port: u16,
    members: &str,
) -> ChildProcess {
    let name = format!("{role}-{number}");
    let serves_rpc = matches!(role, "metadata" | "querier");
    let rpc = serves_rpc.then(|| loopback_address(port + 1));
    let otlp = |offset: u16| (role == "ingester").then(|| loopback_address(port + offset));
    let (otlp_grpc, otlp_http) = (otlp(2), otlp(3));
    let mut args = vec![role.to_owned()];
    let mut flag = |name: &str, value: &str| args.extend([name.to_owned(), value.to_owned()]);
    flag("--data-dir", &process_dir(&topology.dir, &name).to_string_lossy());
    flag("--http-listen", &loopback_address(port));
    flag("--rpc-listen", &loopback_address(port + 1));
    flag("--metadata", members);
    if let (Some(grpc), Some(http)) = (&otlp_grpc, &otlp_http) {
        flag("--otlp-grpc-listen", grpc);
        flag("--otlp-http-listen", http);
    }
    args.extend(topology.flags.iter().cloned());
    ChildProcess {
        role,
        name,
        id: u64::from(number),
        pid: None,
        http: loopback_address(port),
        rpc,
        otlp_grpc,
        otlp_http,
        args,
    }
}

/// Returns the data directory of a process.
pub(crate) fn process_dir(dir: &Path, name: &str) -> PathBuf {
    dir.join(name)
}

/// Returns the path of a process's log file.
pub(crate) fn log_file(dir: &Path, name: &str) -> PathBuf {
    dir.join(format!("{name}.log"))
}
