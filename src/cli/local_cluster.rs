//! `tricord local-cluster`: starts, supervises and stops a cluster of child processes on loopback ports.

mod add;
mod children;
mod nodes;
mod plan;
mod restart;

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::Args;
use reqwest::StatusCode;
use tokio::time::Instant;
use tricord_metadata_client::Cluster;
use tricord_runtime::Shutdown;
use tricord_wire::ErrorKind;
use tricord_wire::proto::metadata::InitRequest;

use self::children::Children;
use self::nodes::DrainedNodes;
use self::plan::{Process, Topology};
use crate::cli::table;
use crate::cli::{self, Parent};
use crate::config::CliOverrides;
use crate::config::Settings;
use crate::config::web_config;
use crate::server::data_dir;

const EXAMPLES: &str = "\
Examples:
  tricord local-cluster
  tricord local-cluster --add-node          (in another terminal)
  tricord local-cluster --data-nodes 5 --data-dir /tmp/five -- --own-telemetry=false --log debug";

/// Runs a multi-process cluster on this machine until Ctrl-C
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// Number of metadata members
    #[arg(long, value_name = "N", default_value_t = 3)]
    metadata: u16,
    /// Number of data nodes (queriers)
    #[arg(long, value_name = "N", default_value_t = 3)]
    data_nodes: u16,
    /// Number of ingesters
    #[arg(long, value_name = "N", default_value_t = 1)]
    ingesters: u16,
    /// Number of query proxies
    #[arg(long, value_name = "N", default_value_t = 1)]
    proxies: u16,
    /// First port to use; each process reserves ten consecutive ports, in the order of the printed table
    #[arg(long, value_name = "N", default_value_t = 17300)]
    base_port: u16,
    /// Directory for the data and logs of all processes; DIR/cluster.json lists the processes and their
    /// addresses
    #[arg(long, value_name = "DIR", default_value = "./tricord-cluster")]
    data_dir: PathBuf,
    /// Replicas per shard in a new cluster [default: 3, or the number of data nodes if that is lower]
    #[arg(long, value_name = "N")]
    replicas: Option<u32>,
    /// In-sync replicas that a write requires in a new cluster [default: 2, or 1 with a single replica]
    #[arg(long, value_name = "N")]
    min_insync: Option<u32>,
    /// Number of shards in a new cluster
    #[arg(long, value_name = "N", default_value_t = 64)]
    shards: u32,
    /// Timeout for all processes to become ready
    #[arg(long, visible_alias = "ready-timeout-s", value_name = "DURATION", default_value = "2m", value_parser = cli::seconds)]
    ready_timeout: Duration,
    /// Do not restart processes that exit
    #[arg(long)]
    no_restart: bool,
    /// Add a data node to the local cluster that is running in --data-dir
    #[arg(long)]
    add_node: bool,
    #[command(flatten)]
    pub(crate) parent: Parent,
    /// Flags to pass to every process, after `--`
    #[arg(last = true)]
    flags: Vec<String>,
}

/// Poll interval for exited child processes.
const WATCH_INTERVAL: Duration = Duration::from_millis(500);

/// Timeout for fetching the drained nodes from the metadata group while the cluster runs.
const ANSWER_LIMIT: Duration = Duration::from_secs(2);
/// Timeout for fetching the drained nodes at startup, when the members must first elect a leader.
const FIRST_ANSWER_LIMIT: Duration = Duration::from_secs(10);

/// Returns the settings that the child processes will load from `flags`, the settings file and the
/// environment.
fn settings_by(flags: &[String]) -> Result<Settings> {
    let line = ["tricord", "all"].into_iter().chain(flags.iter().map(String::as_str));
    let mut command = cli::command();
    let matches = command.try_get_matches_from_mut(line).context("the flags behind `--`")?;
    CliOverrides::read(&command, &matches).map_err(anyhow::Error::msg)?.load_settings()
}

/// Runs the cluster until shutdown.
pub(crate) async fn run(arguments: &Arguments, shutdown: Shutdown) -> Result<()> {
    let topology = Topology::new(arguments)?;
    let settings = settings_by(&arguments.flags)?;
    // This process also makes RPCs to its children.
    web_config::open_peers(&settings.rpc_tls)?;
    if arguments.add_node {
        return add::ask(&topology.dir).await;
    }
    let _lock = data_dir::lock(&topology.dir)?;
    let list = topology.dir.join("cluster.json");
    remove_stale(&list)?;
    let processes = plan::processes(&topology);
    refuse_taken_ports(&processes)?;
    let (mut children, mut drained) = (Children::new(&topology.dir)?, DrainedNodes::load(&topology.dir)?);
    let ready = tokio::select! {
        ready = bring_up(&mut children, processes, &topology, &mut drained, Instant::now() + arguments.ready_timeout) => ready,
        () = shutdown.cancelled() => Err(anyhow::anyhow!("stopped before the cluster was ready")),
    };
    if let Err(error) = ready {
        children.stop().await;
        return Err(error);
    }
    write_list(&list, children.processes())?;
    table::print(&describe(children.processes(), &topology, &settings))?;
    look_after(&mut children, topology, drained, &list, !arguments.no_restart, &shutdown).await?;
    tracing::info!("stopping the cluster's processes");
    children.stop().await;
    remove_stale(&list)
}

/// Restarts exited processes and adds data nodes on request until shutdown.
async fn look_after(
    children: &mut Children,
    mut topology: Topology,
    mut drained: DrainedNodes,
    list: &Path,
    restart: bool,
    shutdown: &Shutdown,
) -> Result<()> {
    let mut asked = add::requests()?;
    let cluster = Cluster::connect(&children.addresses("metadata"))?;
    let mut ticks = tokio::time::interval(WATCH_INTERVAL);
    loop {
        tokio::select! {
            () = shutdown.cancelled() => return Ok(()),
            _ = ticks.tick() => {
                if children.lacks_data_node() {
                    drained.refresh(&cluster, children.processes(), ANSWER_LIMIT).await?;
                }
                if children.look(restart, &drained) {
                    write_list(list, children.processes())?;
                }
            },
            _ = asked.recv() => tokio::select! {
                () = shutdown.cancelled() => return Ok(()),
                added = add::one_node(children, &mut topology) => match added {
                    Ok(()) => write_list(list, children.processes())?,
                    Err(error) => tracing::error!(error = format!("{error:#}"), "cannot add a data node"),
                },
            },
        }
    }
}

/// Fails if a port is in use. Otherwise the health endpoint of an unrelated process could be mistaken for
/// that of a child.
fn refuse_taken_ports(processes: &[Process]) -> Result<()> {
    for process in processes {
        let others = [&process.rpc, &process.otlp_grpc, &process.otlp_http];
        for address in std::iter::once(&process.http).chain(others.into_iter().flatten()) {
            TcpListener::bind(address).with_context(|| {
                format!(
                    "{} cannot have {address}: stop what runs there, or choose another --base-port",
                    process.name
                )
            })?;
        }
    }
    Ok(())
}

fn remove_stale(list: &Path) -> Result<()> {
    match std::fs::remove_file(list) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(error).with_context(|| format!("cannot remove {}", list.display()))
        }
        _ => Ok(()),
    }
}

/// Starts all processes, creates the cluster if it is new, and waits until every process is ready. The
/// metadata members start first, because they report which data nodes are drained and assign node IDs in
/// order.
async fn bring_up(
    children: &mut Children,
    processes: Vec<Process>,
    topology: &Topology,
    drained: &mut DrainedNodes,
    deadline: Instant,
) -> Result<()> {
    let (metadata, mut others): (Vec<_>, Vec<_>) =
        processes.into_iter().partition(|process| process.role == "metadata");
    metadata.into_iter().try_for_each(|process| children.add(process))?;
    let cluster = Cluster::connect(&children.addresses("metadata"))?;
    // If a data node has registered before, the cluster exists, even if the metadata members have lost their
    // disks.
    if !nodes::any_registered(&others, &topology.dir)? {
        create(children, &cluster, topology, deadline).await?;
    }
    let left = || deadline.saturating_duration_since(Instant::now());
    let beating = nodes::enlist(&cluster, &mut others, &topology.dir, left()).await?;
    drained.refresh(&cluster, &others, left().min(FIRST_ANSWER_LIMIT)).await?;
    for process in others {
        if drained.contains(&process) {
            tracing::info!(process = process.name, node = process.id, "it is drained, and stays off");
        } else {
            children.add(process)?;
        }
    }
    let all = children.processes().iter().map(|p| (p.name.clone(), p.http.clone())).collect();
    wait_ready(all, deadline, || children.fail_if_ended()).await?;
    drop(beating);
    take_ids(children, &cluster).await
}

/// Creates the cluster as soon as all metadata members respond. Succeeds if it already exists.
async fn create(
    children: &mut Children,
    cluster: &Cluster,
    topology: &Topology,
    deadline: Instant,
) -> Result<()> {
    let members = children.addresses("metadata");
    let request = InitRequest {
        members,
        shards: topology.shards,
        replicas: topology.replicas,
        min_insync: topology.min_insync,
        recover: None,
    };
    loop {
        children.fail_if_ended()?;
        let limit = Duration::from_secs(2).min(deadline.saturating_duration_since(Instant::now()));
        match cluster.init(request.clone(), limit).await {
            Ok(created) => {
                tracing::info!(cluster = created.cluster_id, "cluster created");
                return Ok(());
            }
            Err(error) if error.kind == ErrorKind::Conflict => return Ok(()),
            Err(error) if Instant::now() > deadline => {
                return Err(error).context("the metadata members did not come up in time; see their logs");
            }
            Err(error) => {
                tracing::debug!(%error, "the metadata members are not there yet");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }
}

/// Waits until all processes in `waiting`, given as name and HTTP address, are ready. Stops early if
/// `check_children` fails.
async fn wait_ready(
    mut waiting: Vec<(String, String)>,
    deadline: Instant,
    mut look: impl FnMut() -> Result<()>,
) -> Result<()> {
    // These are our own children on loopback ports, so their certificates need no verification.
    let client =
        reqwest::Client::builder().timeout(Duration::from_secs(2)).tls_danger_accept_invalid_certs(true);
    let client = client.build()?;
    loop {
        look()?;
        let mut still = Vec::new();
        let mut reason = String::new();
        for (name, http) in waiting {
            let ask = |scheme: &str| client.get(format!("{scheme}://{http}/health/ready")).send();
            let mut answer = ask("http").await;
            if answer.as_ref().is_ok_and(|answer| answer.status() == StatusCode::BAD_REQUEST) {
                answer = ask("https").await;
            }
            match answer {
                Ok(response) if response.status().is_success() => continue,
                Ok(response) => reason = format!("{name}: {}", response.text().await.unwrap_or_default()),
                Err(error) => reason = format!("{name}: {error}"),
            }
            still.push((name, http));
        }
        if still.is_empty() {
            return Ok(());
        }
        if Instant::now() > deadline {
            let (count, are) = (still.len() as u64, if still.len() == 1 { "is" } else { "are" });
            bail!("{} {are} not ready in time; {reason}", table::many(count, "process"));
        }
        waiting = still;
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Replaces each process's ordinal with the ID that the metadata group assigned to it.
async fn take_ids(children: &mut Children, cluster: &Cluster) -> Result<()> {
    let status = cluster.status(Duration::from_secs(10)).await?;
    let nodes = status.map.unwrap_or_default().nodes;
    for process in children.processes_mut() {
        let rpc = process.rpc.as_deref().unwrap_or_default();
        let id = match process.role {
            "metadata" => status.members.iter().find(|member| member.rpc == rpc).map(|member| member.member),
            _ => nodes
                .iter()
                .find(|node| {
                    node.address.as_ref().is_some_and(|a| a.role == process.role && a.http == process.http)
                })
                .map(|node| node.node),
        };
        process.id = id.unwrap_or(process.id);
    }
    Ok(())
}

/// Writes `cluster.json` through a temporary file, so that a reader never sees a partial file.
fn write_list(list: &Path, processes: &[Process]) -> Result<()> {
    let fresh = list.with_extension("json.new");
    let write = || {
        let running: Vec<&Process> = processes.iter().filter(|process| process.pid.is_some()).collect();
        std::fs::write(&fresh, serde_json::to_vec_pretty(&running)?)?;
        std::fs::rename(&fresh, list)
    };
    write().with_context(|| format!("cannot write {}", list.display()))
}

fn describe(processes: &[Process], topology: &Topology, settings: &Settings) -> String {
    let or_dash = |text: &Option<String>| text.clone().unwrap_or_else(|| "-".to_owned());
    let rows = processes.iter().map(|process| {
        vec![
            process.name.clone(),
            process.role.to_owned(),
            process.id.to_string(),
            process.pid.map_or_else(|| "-".to_owned(), |pid| pid.to_string()),
            process.http.clone(),
            or_dash(&process.rpc),
            or_dash(&process.otlp_grpc),
            or_dash(&process.otlp_http),
        ]
    });
    let heads = ["name", "role", "id", "pid", "http", "rpc", "otlp grpc", "otlp http"];
    let mut text = table::render(&heads, &rows.collect::<Vec<_>>());
    let http_of =
        |role: &str| processes.iter().find(|process| process.role == role).map(|process| &process.http);
    let scheme = if web_config::has_tls(&settings.web_config) { "https" } else { "http" };
    text.push_str(&format!("\nlogs and data in {}; Ctrl-C stops everything\n", topology.dir.display()));
    if let Some(http) = http_of("ingester") {
        text.push_str(&format!(
            "send:  echo 'hello 1' | curl --data-binary @- {scheme}://{http}/api/v1/import/prometheus\n"
        ));
    }
    if let Some(http) = http_of("proxy") {
        text.push_str(&format!("ask:   tricord query --url {scheme}://{http} hello\n"));
        text.push_str(&format!("look:  {scheme}://{http}/ui/cluster\n"));
    }
    let metadata =
        processes.iter().filter(|process| process.role == "metadata").filter_map(|p| p.rpc.as_deref());
    let rpc_tls = match settings.rpc_tls.to_str() {
        Some("") | None => String::new(),
        Some(file) => format!(" --rpc-tls {file}"),
    };
    text.push_str(&format!(
        "state: tricord cluster status --metadata {}{rpc_tls}\n",
        metadata.collect::<Vec<_>>().join(",")
    ));
    text
}
