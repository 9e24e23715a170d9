//! Starts one role or all roles: binds the listeners and connects the roles to each other.
//!
//! A single process calls its metadata member and its data node directly. In a cluster the same calls use
//! gRPC. There is no other difference.

pub(crate) mod auth;
mod banner;
mod credentials;
pub(crate) mod data_dir;
mod heartbeat;
mod normalize_path;
mod not_found;
pub(crate) mod process;
mod role;
mod rpc_authorization;
mod ruler;
mod self_monitoring;
mod trace_sampling;
mod watched_file;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use axum::Router;
use tokio::net::TcpListener;
use tonic::service::Routes;
use tricord_auth::Authenticator;
use tricord_http_server::{bind, serve_grpc};
use tricord_ingester::{Ingester, SyslogAddress, SyslogListener};
use tricord_metadata_client::{Cluster, NodeAddress};
use tricord_proxy::Proxy;
use tricord_querier::{Door, Querier};
use tricord_runtime::Shutdown;
use tricord_wire::{DataNodeServer, Metadata, MetadataServer};

use self::process::Process;
pub(crate) use self::role::Role;
use crate::config::{AccessFile, LogRulesFile, Settings, TraceRulesFile, WebConfigFile, web_config};

/// The listeners of a process. They are bound first, so that a port conflict is reported before the WAL
/// replay.
struct Sockets {
    http: TcpListener,
    rpc: Option<TcpListener>,
    otlp: Option<tricord_ingester::Listeners>,
}

impl Sockets {
    async fn bind(role: Role, settings: &Settings, web: &Authenticator) -> Result<Self> {
        let http = bind(&settings.http_listen, "--http-listen").await?;
        let rpc = if role.stores() { Some(bind(&settings.rpc_listen, "--rpc-listen").await?) } else { None };
        let otlp = if role.has_ingester() {
            let mut syslog = Vec::new();
            for of in SyslogAddress::read_all(&settings.syslog_listen)? {
                syslog.push(SyslogListener::bind(of).await?);
            }
            Some(tricord_ingester::Listeners {
                otlp_grpc: bind(&settings.otlp_grpc_listen, "--otlp-grpc-listen").await?,
                otlp_http: bind(&settings.otlp_http_listen, "--otlp-http-listen").await?,
                syslog,
                web: web.plain(),
            })
        } else {
            None
        };
        Ok(Self { http, rpc, otlp })
    }

    /// Logs a warning for unauthenticated ports that are reachable from other machines.
    fn warn_of_open(&self, asks_who: bool, knows_peers: bool) -> Result<()> {
        let is_far =
            |listener: &TcpListener| listener.local_addr().map(|address| !address.ip().is_loopback());
        if !asks_who {
            let mut open = Vec::new();
            let otlp = self.otlp.iter().flat_map(|of| {
                [("--otlp-grpc-listen", &of.otlp_grpc), ("--otlp-http-listen", &of.otlp_http)]
            });
            for (flag, listener) in [("--http-listen", &self.http)].into_iter().chain(otlp) {
                if is_far(listener)? {
                    open.push(format!("{flag} {}", listener.local_addr()?));
                }
            }
            if !open.is_empty() {
                tracing::warn!(
                    "anybody who reaches {} can read, write and delete all data: say with --web-config who may, or let \
                     nobody else into that network",
                    open.join(", ")
                );
            }
        }
        if let Some(rpc) = self.rpc.as_ref().filter(|_| !knows_peers)
            && is_far(rpc)?
        {
            tracing::warn!(
                "calls between roles are not encrypted, and nobody is asked who he is: say so with --rpc-tls, or let only \
                 Tricord's own processes reach --rpc-listen {}",
                rpc.local_addr()?
            );
        }
        Ok(())
    }

    /// Returns the address that other processes use: the advertised host with the ports that were actually
    /// bound.
    fn address(&self, role: Role, settings: &Settings) -> Result<NodeAddress> {
        let http = self.http.local_addr()?;
        let listen = match &self.rpc {
            Some(rpc) => rpc.local_addr()?,
            None => http,
        };
        let rpc = match settings.advertise.as_str() {
            "" if listen.ip().is_unspecified() && matches!(role, Role::Querier | Role::Metadata) => bail!(
                "others cannot reach {listen}: say with --advertise HOST:PORT under which address they can reach \
                 --rpc-listen"
            ),
            "" if listen.ip().is_unspecified() => format!("127.0.0.1:{}", listen.port()),
            "" => listen.to_string(),
            given => given.to_owned(),
        };
        let host = rpc.rsplit_once(':').map_or(rpc.as_str(), |(host, _)| host);
        Ok(NodeAddress {
            role: role.as_str().to_owned(),
            http: format!("{host}:{}", http.port()),
            zone: settings.zone.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            rpc,
        })
    }
}

/// Runs a role, or all of them, until shutdown.
pub(crate) async fn run(role: Role, mut process: Process, shutdown: Shutdown) -> Result<()> {
    if role == Role::All && !process.settings.metadata.is_empty() {
        bail!(
            "all roles in one process have a metadata member of their own: leave --metadata out, or start a role of \
             that cluster (tricord querier, ingester or proxy)"
        );
    }
    let log_rules = match role.has_ingester() {
        true => LogRulesFile::open(&process.settings.log_rules)?,
        false => None,
    };
    let trace_rules = match role {
        Role::All | Role::Querier | Role::Proxy => TraceRulesFile::open(&process.settings.trace_rules)?,
        Role::Ingester | Role::Metadata => None,
    };
    let rules = match role {
        Role::All | Role::Proxy => Some(ruler::open(&process.settings)?),
        Role::Ingester | Role::Querier | Role::Metadata => None,
    };
    let _lock = if role.stores() { Some(data_dir::lock(&process.settings.data_dir)?) } else { None };
    let web_config = WebConfigFile::open(&process.settings.web_config)?;
    let access = AccessFile::open(&process.settings.access)?;
    let peers = web_config::open_peers(&process.settings.rpc_tls)?;
    let sockets = Sockets::bind(role, &process.settings, &process.web).await?;
    let asks_who = access.is_some() || web_config.as_ref().is_some_and(|file| file.rules.asks_who());
    sockets.warn_of_open(asks_who, peers.is_some())?;
    // Apply TLS and authentication before any port serves requests.
    if let Some(file) = web_config {
        auth::follow_web_config(file, &mut process);
    }
    if let Some(file) = peers {
        auth::follow_peers(file, &mut process);
    }
    if let Some(file) = access {
        auth::follow_access(file, &mut process);
    }
    let address = sockets.address(role, &process.settings)?;
    if process.settings.zone.is_empty() && std::env::var_os("TRICORD_ZONE").is_some() {
        tracing::warn!(
            "TRICORD_ZONE is empty: copies of the same data may lie in one zone. Kubernetes tells pods their zone from version \
             1.35 on; before, use the overlay `zones`"
        );
    }
    tracing::info!(role = role.as_str(), version = address.version, http = address.http, "starting");
    let Sockets { http, rpc, otlp } = sockets;
    process.serve_http(http);
    // A shutdown must not wait for a long WAL replay to finish.
    let started = tokio::select! {
        started = start(role, &mut process, &address, rpc, otlp, (log_rules, trace_rules, rules)) => started,
        () = shutdown.cancelled() => Err(anyhow::anyhow!("stopped while starting")),
    };
    if let Err(error) = started {
        shutdown.trigger();
        process.run(shutdown).await?;
        return Err(error);
    }
    process.run(shutdown).await
}

async fn start(
    role: Role,
    process: &mut Process,
    address: &NodeAddress,
    rpc: Option<TcpListener>,
    otlp: Option<tricord_ingester::Listeners>,
    (log_rules, trace_rules, rules): (Option<LogRulesFile>, Option<TraceRulesFile>, Option<ruler::Opened>),
) -> Result<()> {
    let trace_rules = trace_rules.map(|file| trace_sampling::follow(file, process));
    let mut grpc = Routes::default();
    let cluster = match role {
        Role::All | Role::Metadata => {
            let member = start_metadata(role, process, address).await?;
            grpc = grpc.add_service(MetadataServer::service(member.clone()));
            Cluster::local(member)?
        }
        _ if process.settings.metadata.is_empty() => {
            bail!("this role needs a cluster: give its metadata members with --metadata HOST:PORT,…")
        }
        _ => Cluster::connect(&process.settings.metadata)?,
    };
    cluster.register_metrics(&mut process.metrics.registry());
    credentials::follow(process, &cluster);
    if !matches!(role, Role::All | Role::Metadata) {
        let reached = cluster.clone();
        process.health.check("metadata", move || reached.reached());
    }
    let door = Door::default();
    if matches!(role, Role::All | Role::Querier) {
        grpc = grpc.add_service(DataNodeServer::service(door.service()));
    }
    // Serve RPCs now. Metadata members may wait for `cluster init`, and a data node may wait for a metadata
    // group that is recovered from the node's shard map. Both need this listener to make progress.
    serve_rpc(process, rpc, grpc);
    let (mut local, mut replay_check) = (None, None);
    if matches!(role, Role::All | Role::Querier) {
        let querier = start_querier(role, process, &door, &cluster, address).await?;
        local = Some((querier.identity().node_id, querier.local()));
        replay_check = Some(querier.replay_check());
        // A duration of zero disables sampling, just as it disables retention.
        let full_for = process.settings.traces_full_retention;
        if let Some(rules) = trace_rules.as_ref().filter(|_| full_for.as_millis() > 0) {
            querier.sample_traces(rules.clone(), full_for);
        }
        process.on_close("data node", async move { Ok(querier.stop().await?) });
    }
    let mut routes = Router::new();
    let ingester = match role.has_ingester() {
        true => start_ingester(process, &cluster, otlp, log_rules, &mut routes),
        false => self_monitoring::own_ingester(process, cluster.clone()),
    };
    if matches!(role, Role::All | Role::Proxy) {
        let proxy = start_proxy(process, &cluster)?;
        if let Some(is_replayed) = replay_check {
            proxy.set_replay_check(is_replayed);
        }
        local.into_iter().for_each(|(node, service)| proxy.scatter().set_local(node, service));
        let queries = match rules {
            Some(rules) => ruler::start(rules, process, &cluster, address, proxy)?,
            None => proxy.router(),
        };
        routes = routes.merge(queries).merge(trace_sampling::routes(trace_rules));
    }
    heartbeat::start(process, cluster.clone(), address.clone(), ingester.clone());
    self_monitoring::start(process, role.as_str(), address.http.clone(), ingester);
    process.open(role, routes);
    if role == Role::All {
        print_banner(process, &cluster, address).await;
    }
    Ok(())
}

fn serve_rpc(process: &mut Process, listener: Option<TcpListener>, routes: Routes) {
    let Some(listener) = listener else { return };
    let (back, peers) = (process.back.clone(), process.peers.clone());
    process.on_back(async move { Ok(serve_grpc(listener, routes, back, peers).await?) });
}

async fn start_metadata(role: Role, process: &Process, address: &NodeAddress) -> Result<Arc<dyn Metadata>> {
    let config = process.settings.metadata_config(role == Role::All, &address.rpc);
    let deps = tricord_metadata::Deps::new(process.metrics.clone());
    let member = tricord_metadata::start(config, deps, process.back.clone()).await.context("metadata")?;
    let checked = member.clone();
    process.health.check("metadata", move || checked.readiness());
    Ok(member)
}

async fn start_querier(
    role: Role,
    process: &Process,
    door: &Door,
    cluster: &Cluster,
    address: &NodeAddress,
) -> Result<Querier> {
    let config = process.settings.querier_config();
    let deps = tricord_querier::Deps {
        cluster: cluster.clone(),
        metrics: process.metrics.clone(),
        memory: process.memory.clone(),
        health: process.health.clone(),
        address: address.clone(),
        is_single_process: role == Role::All,
        scheduler: process.scheduler.clone(),
    };
    tricord_querier::start_behind(door, config, deps, process.back.clone()).await.context("data node")
}

fn start_ingester(
    process: &mut Process,
    cluster: &Cluster,
    listeners: Option<tricord_ingester::Listeners>,
    log_rules: Option<LogRulesFile>,
    routes: &mut Router,
) -> Arc<Ingester> {
    let deps = tricord_ingester::Deps {
        cluster: cluster.clone(),
        metrics: process.metrics.clone(),
        memory: process.memory.clone(),
        scheduler: process.scheduler.clone(),
    };
    let ingester = Ingester::new(process.settings.ingester.clone(), deps);
    // Apply the log rules before any listener starts, so that no record bypasses them.
    if let Some(file) = log_rules {
        let ingester = ingester.clone();
        file.follow(process, "tricord_ingester_log_rules_last_reload_successful", move |rules| {
            ingester.set_log_rules(rules);
        });
    }
    *routes = std::mem::take(routes).merge(tricord_ingester::router(ingester.clone()));
    let placed = cluster.clone();
    process.health.check("shard map", move || match placed.map().is_placed() {
        true => Ok(()),
        false => {
            Err("every shard needs a primary: does the cluster exist (`tricord cluster init`), and are its data nodes up?".to_owned())
        }
    });
    if let Some(listeners) = listeners {
        let (served, metrics, front) = (ingester.clone(), process.metrics.clone(), process.front.clone());
        process.on_front(async move { Ok(tricord_ingester::run(served, listeners, &metrics, front).await?) });
    }
    ingester
}

fn start_proxy(process: &Process, cluster: &Cluster) -> Result<Proxy> {
    let config = process.settings.proxy_config();
    let (metrics, memory) = (process.metrics.clone(), process.memory.clone());
    let deps = tricord_proxy::Deps {
        cluster: cluster.clone(),
        metrics,
        memory,
        scheduler: process.scheduler.clone(),
    };
    let proxy = Proxy::new(config, deps).context("query proxy")?;
    let checked = proxy.clone();
    process.health.check("proxy", move || checked.ready());
    Ok(proxy)
}

/// Prints the startup banner after all shards have a primary.
async fn print_banner(process: &Process, cluster: &Cluster, address: &NodeAddress) {
    if let Err(error) = cluster.wait_ready(Duration::from_secs(30)).await {
        tracing::warn!(%error, "shards have no primary yet; see /health/ready");
    }
    let settings = &process.settings;
    banner::print(
        settings,
        &address.http,
        &settings.otlp_grpc_listen,
        &settings.otlp_http_listen,
        if process.web.has_tls() { "https" } else { "http" },
        process.web.has_passwords(),
    );
}
