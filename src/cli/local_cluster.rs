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
use rustix::process::Signal;
use tokio::time::Instant;
use tricord_cli::table;
use tricord_metadata_client::ClusterHandle;
use tricord_runtime::Shutdown;
use tricord_wire::ErrorKind;
use tricord_wire::proto::metadata::InitRequest;

use self::children::ChildSupervisor;
use self::nodes::DrainedNodes;
use self::plan::{ChildProcess, ClusterTopology};
use crate::cli;
use crate::cli::flags::ParentArguments;
use crate::config::CliOverrides;
use crate::config::Settings;
use crate::config::web_config;
use crate::server::{data_dir, reload, rpc_secret};

const EXAMPLES: &str = "\
Examples:
  tricord local-cluster
  tricord local-cluster --add-node          (in another terminal)
  tricord local-cluster --data-nodes 5 --data-dir /tmp/five -- --own-telemetry=false --log debug";

/// Runs a multi-process cluster on this machine until Ctrl-C
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct LocalClusterArguments {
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
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = tricord_cli::parse_duration)]
    ready_timeout: Duration,
    /// Do not restart processes that exit
    #[arg(long)]
    no_restart: bool,
    /// Add a data node to the local cluster that is running in --data-dir
    #[arg(long)]
    add_node: bool,
    #[command(flatten)]
    pub(crate) parent: ParentArguments,
    /// Flags to pass to every process, after `--`
    #[arg(last = true)]
    flags: Vec<String>,
}

/// Poll interval for exited child processes.
const WATCH_INTERVAL: Duration = Duration::from_millis(500);

/// Timeout for fetching the drained nodes from the metadata group while the cluster runs.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for fetching the drained nodes at startup, when the members must first elect a leader.
const STARTUP_STATUS_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the settings that the child processes will load from `flags`, the settings file and the
/// environment.
fn settings_from_flags(flags: &[String]) -> Result<Settings> {
    let command_line = ["tricord", "all"].into_iter().chain(flags.iter().map(String::as_str));
    let mut command = cli::command_for(Some("all"));
    let describe_error =
        || cli::prometheus_flags::describe(flags).unwrap_or_else(|| "invalid flags after `--`".to_owned());
    let matches = command.try_get_matches_from_mut(command_line).with_context(describe_error)?;
    CliOverrides::from_matches(&command, &matches).map_err(anyhow::Error::msg)?.load_settings()
}

/// Runs the cluster until shutdown.
pub(crate) async fn run(arguments: &LocalClusterArguments, shutdown: Shutdown) -> Result<()> {
    let mut topology = ClusterTopology::new(arguments)?;
    let mut settings = settings_from_flags(&arguments.flags)?;
    // This process also makes RPCs to its children.
    web_config::load_rpc_tls(&settings.rpc_tls)?;
    if arguments.add_node {
        return add::request_node(&topology.dir).await;
    }
    let _lock = data_dir::lock(&topology.dir)?;

    let may_require_auth =
        [&settings.web_config, &settings.access].iter().any(|path| !path.as_os_str().is_empty());
    if may_require_auth && !rpc_secret::has_rpc_credential(&settings) {
        settings.rpc_secret_file = topology.dir.join(rpc_secret::SECRET_FILE);
        rpc_secret::read_or_create(&settings.rpc_secret_file)?;
        topology.flags.push(format!("--rpc-secret-file={}", settings.rpc_secret_file.display()));
    }
    rpc_secret::load(&settings)?;

    let list_path = topology.dir.join("cluster.json");
    remove_process_list(&list_path)?;
    let processes = plan::processes(&topology);
    ensure_ports_free(&processes)?;
    let (mut children, mut drained) =
        (ChildSupervisor::new(&topology.dir)?, DrainedNodes::load(&topology.dir)?);
    let ready = tokio::select! {
        ready = start_cluster(&mut children, processes, &topology, &mut drained, Instant::now() + arguments.ready_timeout) => ready,
        () = shutdown.cancelled() => Err(anyhow::anyhow!("stopped before the cluster was ready")),
    };
    if let Err(error) = ready {
        children.stop().await;
        return Err(error);
    }
    write_process_list(&list_path, children.processes())?;
    table::print(&render_summary(children.processes(), &topology, &settings))?;
    supervise(&mut children, topology, drained, &list_path, !arguments.no_restart, &shutdown).await?;
    tracing::info!("stopping the cluster's processes");
    children.stop().await;
    remove_process_list(&list_path)
}

/// Restarts exited processes, forwards SIGHUP and adds data nodes on request until shutdown.
async fn supervise(
    children: &mut ChildSupervisor,
    mut topology: ClusterTopology,
    mut drained: DrainedNodes,
    list_path: &Path,
    restart: bool,
    shutdown: &Shutdown,
) -> Result<()> {
    let mut add_requests = add::listen_for_requests()?;
    let mut reload_requests = reload::listen_for_sighup()?;
    let cluster = ClusterHandle::connect(&children.rpc_addresses("metadata"))?;
    let mut ticks = tokio::time::interval(WATCH_INTERVAL);
    loop {
        tokio::select! {
            () = shutdown.cancelled() => return Ok(()),
            _ = ticks.tick() => {
                if children.has_stopped_data_node() {
                    drained.refresh(&cluster, children.processes(), STATUS_TIMEOUT).await?;
                }
                if children.poll(restart, &drained) {
                    write_process_list(list_path, children.processes())?;
                }
            },
            _ = reload_requests.recv() => children.send_signal(Signal::HUP, |_| true),
            _ = add_requests.recv() => tokio::select! {
                () = shutdown.cancelled() => return Ok(()),
                added = add::start_node(children, &mut topology) => match added {
                    Ok(()) => write_process_list(list_path, children.processes())?,
                    Err(error) => tracing::error!(error = format!("{error:#}"), "cannot add a data node"),
                },
            },
        }
    }
}

/// Fails if a port is in use. Otherwise the health endpoint of an unrelated process could be mistaken for
/// that of a child.
fn ensure_ports_free(processes: &[ChildProcess]) -> Result<()> {
    for process in processes {
        let other_addresses = [&process.rpc, &process.otlp_grpc, &process.otlp_http];
        for address in std::iter::once(&process.http).chain(other_addresses.into_iter().flatten()) {
            TcpListener::bind(address).with_context(|| {
                format!(
                    "{} cannot bind {address}; stop the process that uses it, or choose another --base-port",
                    process.name
                )
            })?;
        }
    }
    Ok(())
}

fn remove_process_list(list_path: &Path) -> Result<()> {
    match std::fs::remove_file(list_path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(error).with_context(|| format!("cannot remove {}", list_path.display()))
        }
        _ => Ok(()),
    }
}

/// Starts all processes, creates the cluster if it is new, and waits until every process is ready. The
/// metadata members start first, because they report which data nodes are drained and assign node IDs in
/// order.
async fn start_cluster(
    children: &mut ChildSupervisor,
    processes: Vec<ChildProcess>,
    topology: &ClusterTopology,
    drained: &mut DrainedNodes,
    deadline: Instant,
) -> Result<()> {
    let (metadata, mut others): (Vec<_>, Vec<_>) =
        processes.into_iter().partition(|process| process.role == "metadata");
    metadata.into_iter().try_for_each(|process| children.add(process))?;
    let cluster = ClusterHandle::connect(&children.rpc_addresses("metadata"))?;
    // If a data node has registered before, the cluster exists, even if the metadata members have lost their
    // disks.
    if !nodes::any_registered(&others, &topology.dir)? {
        create_cluster(children, &cluster, topology, deadline).await?;
    }
    let remaining = || deadline.saturating_duration_since(Instant::now());
    let heartbeats = nodes::register_nodes(&cluster, &mut others, &topology.dir, remaining()).await?;
    drained.refresh(&cluster, &others, remaining().min(STARTUP_STATUS_TIMEOUT)).await?;
    for process in others {
        if drained.contains(&process) {
            tracing::info!(process = process.name, node = process.id, "not starting drained data node");
        } else {
            children.add(process)?;
        }
    }
    let endpoints = children.processes().iter().map(|p| (p.name.clone(), p.http.clone())).collect();
    wait_ready(endpoints, deadline, || children.fail_if_exited()).await?;
    drop(heartbeats);
    update_process_ids(children, &cluster).await
}

/// Creates the cluster as soon as all metadata members respond. Succeeds if it already exists.
async fn create_cluster(
    children: &mut ChildSupervisor,
    cluster: &ClusterHandle,
    topology: &ClusterTopology,
    deadline: Instant,
) -> Result<()> {
    let members = children.rpc_addresses("metadata");
    let request = InitRequest {
        members,
        shards: topology.shards,
        replicas: topology.replicas,
        min_insync: topology.min_insync,
        recover: None,
    };
    loop {
        children.fail_if_exited()?;
        let timeout = Duration::from_secs(2).min(deadline.saturating_duration_since(Instant::now()));
        match cluster.init(request.clone(), timeout).await {
            Ok(created) => {
                tracing::info!(cluster = created.cluster_id, "cluster created");
                return Ok(());
            }
            Err(error) if error.kind == ErrorKind::Conflict => return Ok(()),
            Err(error) if Instant::now() > deadline => {
                return Err(error)
                    .context("timed out waiting for the metadata members to start; see their logs");
            }
            Err(error) => {
                tracing::debug!(%error, "metadata members are not reachable yet");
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
    mut check_children: impl FnMut() -> Result<()>,
) -> Result<()> {
    // These are our own children on loopback ports, so their certificates need no verification.
    let client =
        reqwest::Client::builder().timeout(Duration::from_secs(2)).tls_danger_accept_invalid_certs(true);
    let client = client.build()?;
    loop {
        check_children()?;
        let mut not_ready = Vec::new();
        let mut reason = String::new();
        for (name, http) in waiting {
            let probe = |scheme: &str| client.get(format!("{scheme}://{http}/health/ready")).send();
            let mut result = probe("http").await;
            if result.as_ref().is_ok_and(|result| result.status() == StatusCode::BAD_REQUEST) {
                result = probe("https").await;
            }
            match result {
                Ok(response) if response.status().is_success() => continue,
                Ok(response) => reason = format!("{name}: {}", response.text().await.unwrap_or_default()),
                Err(error) => reason = format!("{name}: {error}"),
            }
            not_ready.push((name, http));
        }
        if not_ready.is_empty() {
            return Ok(());
        }
        if Instant::now() > deadline {
            let (count, verb) = (not_ready.len() as u64, if not_ready.len() == 1 { "is" } else { "are" });
            bail!("timed out: {} {verb} not ready; {reason}", table::format_count(count, "process"));
        }
        waiting = not_ready;
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Replaces each process's ordinal with the ID that the metadata group assigned to it.
async fn update_process_ids(children: &mut ChildSupervisor, cluster: &ClusterHandle) -> Result<()> {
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
fn write_process_list(list_path: &Path, processes: &[ChildProcess]) -> Result<()> {
    let running: Vec<&ChildProcess> = processes.iter().filter(|process| process.pid.is_some()).collect();
    tricord_file_io::replace(list_path, &serde_json::to_vec_pretty(&running)?)
        .with_context(|| format!("cannot write {}", list_path.display()))
}

fn render_summary(processes: &[ChildProcess], topology: &ClusterTopology, settings: &Settings) -> String {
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
    let headers = ["name", "role", "id", "pid", "http", "rpc", "otlp grpc", "otlp http"];
    let mut text = table::render(&headers, &rows.collect::<Vec<_>>());
    let http_address =
        |role: &str| processes.iter().find(|process| process.role == role).map(|process| &process.http);
    let scheme = if web_config::has_tls(&settings.web_config) { "https" } else { "http" };
    text.push_str(&format!(
        "\nlogs and data are in {}; press Ctrl-C to stop all processes\n",
        topology.dir.display()
    ));
    if let Some(http) = http_address("ingester") {
        text.push_str(&format!(
            "write:  echo 'hello 1' | curl --data-binary @- {scheme}://{http}/api/v1/import/prometheus\n"
        ));
    }
    if let Some(http) = http_address("proxy") {
        text.push_str(&format!("query:  tricord query --url {scheme}://{http} hello\n"));
        text.push_str(&format!("web UI: {scheme}://{http}/ui/\n"));
    }
    let metadata =
        processes.iter().filter(|process| process.role == "metadata").filter_map(|p| p.rpc.as_deref());
    let rpc_tls = match settings.rpc_tls.to_str() {
        Some("") | None => String::new(),
        Some(file) => format!(" --rpc-tls {file}"),
    };
    text.push_str(&format!(
        "status: tricord cluster status --metadata {}{rpc_tls}\n",
        metadata.collect::<Vec<_>>().join(",")
    ));
    text
}
