//! Starts one role or all roles: binds the listeners and connects the roles to each other.
//!
//! A single process calls its metadata member and its data node directly. In a cluster the same calls use
//! gRPC. There is no other difference.

mod alert_links;
pub(crate) mod auth;
mod banner;
mod browser_policy;
mod class_assignments;
mod cluster_connection;
mod credentials;
pub(crate) mod data_dir;
mod exposure;
mod heartbeat;
mod json_file;
mod kafka;
mod mcp;
mod normalize_path;
mod not_found;
mod operator;
mod postgres;
pub(crate) mod process;
pub(crate) mod reload;
mod role_files;
mod rpc_authorization;
pub(crate) mod rpc_secret;
mod ruler;
mod scrape;
pub(crate) mod self_monitoring;
mod setup;
mod shared_settings;
mod stored_retention;
mod targets;
mod trace_sampling;
mod watched_file;

use std::net::Ipv6Addr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use axum::Router;
use tokio::net::TcpListener;
use tonic::service::Routes;
use tricord_api::types::whoami::OtlpPorts;
use tricord_auth::Authenticator;
use tricord_http_server::{bind, serve_internal_rpc};
use tricord_ingester::{Ingester, IngesterListeners, ProtocolListener};
use tricord_metadata_client::{ClusterHandle, NodeAddress};
use tricord_proxy::Proxy;
use tricord_querier::{Querier, StartupGate};
use tricord_routing::NodeRole;
use tricord_runtime::Shutdown;
use tricord_sessions::{sign_in, token_api, whoami};
use tricord_wire::{DataNodeServer, MetadataServer};

use self::browser_policy::ListenerPolicy;
use self::cluster_connection::ClusterConnection;
use self::process::ProcessContext;
use self::role_files::RoleFiles;
use self::setup::StoredSetup;
use crate::config::{AccessFile, LogRulesFile, Settings, WebConfigFile, web_config};

/// The listeners of a process. They are bound first, so that a port conflict is reported before the WAL
/// replay.
struct BoundListeners {
    http: TcpListener,
    rpc: Option<TcpListener>,
    postgres: Option<TcpListener>,
    ingester_listeners: Option<IngesterListeners>,
}

impl BoundListeners {
    async fn bind(role: NodeRole, settings: &Settings, client_auth: &Authenticator) -> Result<Self> {
        let http = bind(&settings.http_listen, "--http-listen").await?;
        let rpc =
            if role.is_stateful() { Some(bind(&settings.rpc_listen, "--rpc-listen").await?) } else { None };

        let ingester_listeners = if role.has_ingester() {
            let mut optional = Vec::new();
            for (protocol, address) in settings.optional_listeners()? {
                optional.push(ProtocolListener::bind(protocol, address).await?);
            }
            Some(IngesterListeners {
                otlp_grpc: bind(&settings.otlp_grpc_listen, "--otlp-grpc-listen").await?,
                otlp_http: bind(&settings.otlp_http_listen, "--otlp-http-listen").await?,
                optional,
                web: client_auth.without_path_normalizer(),
            })
        } else {
            None
        };

        let postgres = postgres::bind(role, settings).await?;
        Ok(Self { http, rpc, postgres, ingester_listeners })
    }

    /// Logs a warning for unauthenticated ports that are reachable from other machines.
    fn warn_if_unauthenticated(&self, requires_auth: bool, has_rpc_credential: bool) -> Result<()> {
        let is_exposed =
            |listener: &TcpListener| listener.local_addr().map(|address| !address.ip().is_loopback());
        if !requires_auth {
            let mut exposed = Vec::new();
            let otlp = self.ingester_listeners.iter().flat_map(|listeners| {
                [("--otlp-grpc-listen", &listeners.otlp_grpc), ("--otlp-http-listen", &listeners.otlp_http)]
            });
            let postgres = self.postgres.iter().map(|listener| ("--postgres-listen", listener));
            for (flag, listener) in [("--http-listen", &self.http)].into_iter().chain(otlp).chain(postgres) {
                if is_exposed(listener)? {
                    exposed.push(format!("{flag} {}", listener.local_addr()?));
                }
            }
            if !exposed.is_empty() {
                tracing::warn!(
                    "unauthenticated clients that can reach {} can read, write and delete all data; set \
                     --web-config or restrict network access",
                    exposed.join(", ")
                );
            }
        }

        for listener in self.ingester_listeners.iter().flat_map(|listeners| &listeners.optional) {
            let address = listener.local_addr()?;
            let is_authenticated = requires_auth && listener.supports_authentication();
            if !is_authenticated && !address.ip().is_loopback() {
                tracing::warn!(%address, "listener accepts unauthenticated writes; restrict network access");
            }
        }

        if let Some(rpc) = self.rpc.as_ref().filter(|_| !requires_auth && !has_rpc_credential)
            && is_exposed(rpc)?
        {
            tracing::warn!(
                "internal RPC is unencrypted and unauthenticated; set --rpc-tls, or allow only Tricord \
                 processes to reach --rpc-listen {}",
                rpc.local_addr()?
            );
        }
        Ok(())
    }

    /// Returns the address that other processes use: the advertised host with the ports that were actually
    /// bound.
    fn advertised_address(&self, role: NodeRole, settings: &Settings) -> Result<NodeAddress> {
        let http = self.http.local_addr()?;
        let listen = match &self.rpc {
            Some(rpc) => rpc.local_addr()?,
            None => http,
        };

        let rpc = match settings.advertise.as_str() {
            "" if listen.ip().is_unspecified()
                && role.is_stateful()
                && (role != NodeRole::All || !settings.metadata.is_empty()) =>
            {
                bail!(
                    "cannot advertise the wildcard address {listen}; set --advertise HOST:PORT to the \
                 address at which other processes reach --rpc-listen"
                )
            }
            "" if listen.ip().is_unspecified() => format!("127.0.0.1:{}", listen.port()),
            "" => listen.to_string(),
            advertised => bracket_ipv6_host(advertised),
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

/// Puts a bare IPv6 host in brackets. A manifest that advertises `$(POD_IP):7301` cannot know the address family.
fn bracket_ipv6_host(address: &str) -> String {
    match address.rsplit_once(':') {
        Some((host, port)) if host.parse::<Ipv6Addr>().is_ok() => format!("[{host}]:{port}"),
        _ => address.to_owned(),
    }
}

/// Runs a role, or all of them, until shutdown.
pub(crate) async fn run(role: NodeRole, mut process: ProcessContext, shutdown: Shutdown) -> Result<()> {
    if process.settings.retention_size.as_u64() > 0 && !process.settings.cold_storage.is_empty() {
        bail!(
            "retention_size cannot be combined with cold_storage, because it would delete the older data in the \
             bucket too; remove it, and lower cold_after to limit the disk usage"
        );
    }

    process.reload_on_sighup()?;
    let files = RoleFiles::load(role, &process.settings)?;
    let _lock = if role.is_stateful() { Some(data_dir::lock(&process.settings.data_dir)?) } else { None };
    if matches!(role, NodeRole::All | NodeRole::Querier) {
        stored_retention::sync_data_dir(&mut process.settings)?;
        class_assignments::load(&mut process.settings)?;
    }

    let web_config = WebConfigFile::open(&process.settings.web_config)?;
    let access = AccessFile::open(&process.settings.access)?;
    let rpc_tls = web_config::load_rpc_tls(&process.settings.rpc_tls)?;

    // Only a process that creates its own cluster can require sign-in without a file.
    let may_enable_sign_in = role == NodeRole::All && process.settings.metadata.is_empty();
    if may_enable_sign_in {
        process.client_auth.begin_startup();
    }

    let requires_auth = access.is_some()
        || web_config.as_ref().is_some_and(|file| file.parsed.requires_authentication())
        || (role == NodeRole::All && credentials::had_sign_in(&process.settings.data_dir));
    rpc_secret::apply(&mut process, may_enable_sign_in, requires_auth)?;

    let listeners = BoundListeners::bind(role, &process.settings, &process.client_auth).await?;
    listeners.warn_if_unauthenticated(requires_auth, rpc_secret::has_rpc_credential(&process.settings))?;

    // Apply TLS and authentication before any port serves requests.
    if let Some(file) = web_config {
        auth::watch_web_config(file, &mut process);
    }
    if let Some(file) = rpc_tls {
        auth::watch_rpc_tls(file, &mut process);
    }
    if let Some(file) = access {
        auth::watch_access(file, &mut process);
    }

    let address = listeners.advertised_address(role, &process.settings)?;
    if process.settings.zone.is_empty() && std::env::var_os("TRICORD_ZONE").is_some() {
        tracing::warn!(
            "TRICORD_ZONE is empty, so replicas of a shard may be placed in the same zone; Kubernetes \
             exposes the zone to pods since version 1.35, so use the `zones` overlay on older versions"
        );
    }
    let commit = crate::build_info::commit();
    tracing::info!(role = role.as_str(), version = address.version, commit, http = address.http, "starting");

    let BoundListeners { http, rpc, postgres, ingester_listeners } = listeners;
    // The OTLP listeners already have their authenticator, so the redirects apply only to the HTTP port.
    if matches!(role, NodeRole::All | NodeRole::Proxy) {
        let policy = Arc::new(ListenerPolicy::new(&process.settings, true));
        process.client_auth = process.client_auth.with_browser_policy(policy);
    }
    process.serve_http(http);

    // A shutdown must not wait for a long WAL replay to finish.
    let started = tokio::select! {
        started = start_roles(role, &mut process, &address, rpc, postgres, ingester_listeners, files) => started,
        () = shutdown.cancelled() => Err(anyhow::anyhow!("interrupted during startup")),
    };
    if let Err(error) = started {
        shutdown.trigger();
        process.run(shutdown).await?;
        return Err(error);
    }
    process.run(shutdown).await
}

async fn start_roles(
    role: NodeRole,
    process: &mut ProcessContext,
    address: &NodeAddress,
    rpc: Option<TcpListener>,
    #[cfg_attr(not(feature = "sql"), expect(unused_variables))] postgres_listener: Option<TcpListener>,
    ingester_listeners: Option<IngesterListeners>,
    files: RoleFiles,
) -> Result<()> {
    let trace_rules = files.trace_rules.map(|file| trace_sampling::watch_rules(file, process));

    let ClusterConnection { cluster, member, is_single_process } =
        cluster_connection::start(role, process, address).await?;
    let mut grpc = Routes::default();
    if let Some(member) = member {
        grpc = MetadataServer::add_to(grpc, member);
    }

    cluster.register_metrics(&mut process.metrics.registry());
    credentials::watch_tokens(process, &cluster);

    let startup_gate = StartupGate::default();
    if matches!(role, NodeRole::All | NodeRole::Querier) {
        grpc = DataNodeServer::add_to(grpc, startup_gate.service());
    }
    // Serve RPCs before the roles are ready. Metadata members may be waiting for `cluster init`, and a data
    // node may be waiting for `cluster recover`, which reads the node's shard map. Both commands connect to
    // this listener.
    serve_rpc(process, rpc, grpc);

    let mut local_data_node = None;
    let mut replay_check = None;
    let mut disk_probe = None;
    if matches!(role, NodeRole::All | NodeRole::Querier) {
        let querier =
            start_querier(role, process, &startup_gate, &cluster, address, is_single_process).await?;
        local_data_node = Some((querier.identity().node_id, querier.local()));
        disk_probe = Some((querier.identity().node_id, querier.disk_probe(&process.settings.data_dir)));
        replay_check = Some(querier.replay_check());
        // A duration of zero disables sampling, just as it disables retention.
        let full_retention = process.settings.traces_full_retention;
        if let Some(rules) = trace_rules.as_ref().filter(|_| full_retention.as_millis() > 0) {
            querier.sample_traces(rules.clone(), full_retention);
        }
        process.on_close("data node", async move { Ok(querier.stop().await?) });
    }

    if role != NodeRole::Metadata {
        heartbeat::start_probes(process, cluster.clone(), address, disk_probe);
    }

    let mut routes = Router::new();
    let otlp_ports = ingester_listeners.as_ref().map(otlp_ports).transpose()?;
    let ingester = if role.has_ingester() {
        start_ingester(process, &cluster, ingester_listeners, files.log_rules, &mut routes)
    } else {
        self_monitoring::internal_ingester(process, cluster.clone())
    };
    if role.has_ingester() {
        kafka::start(files.kafka, process, &ingester);
        scrape::start_publisher(process, &ingester, address);
    }

    let setup = StoredSetup::new(&process.settings, &cluster, is_single_process);
    let scrape_targets = role.has_ingester().then(|| {
        scrape::start(files.scrape_config, Arc::clone(&setup.scrape_jobs), process, &ingester, address)
    });
    routes = routes.merge(targets::routes(role, process, &cluster, address, scrape_targets));

    // A proxy forwards the user's session when it lists the scrape targets of an ingester.
    if role == NodeRole::Ingester {
        credentials::watch_sessions(process, &cluster);
    }

    if matches!(role, NodeRole::All | NodeRole::Proxy) {
        let sessions = credentials::watch_sessions(process, &cluster);
        routes = routes.merge(sign_in::routes(process.client_auth.clone(), sessions, is_single_process));
        routes = routes.merge(token_api::routes(cluster.clone(), process.client_auth.clone()));

        let proxy = start_proxy(role, process, &cluster)?;
        stored_retention::sync_cluster(process, cluster.clone(), proxy.clone());

        if let Some(directory) = files.dashboards {
            let proxy = proxy.clone();
            directory.watch(
                process,
                "tricord_proxy_dashboards_last_reload_successful",
                move |(tenant, dashboards)| {
                    proxy.dashboards().provision(&tenant, dashboards);
                },
            );
        }

        // Apply the members before the ruler starts, so that no rule is evaluated on local data only.
        if let Some(file) = files.federation {
            let proxy = proxy.clone();
            let metrics = process.metrics.clone();
            file.watch(process, "tricord_proxy_federation_last_reload_successful", move |config| {
                proxy.engine().set_federation(config.connect(&metrics));
            });
        }

        routes =
            routes.merge(whoami::routes(proxy.clone(), process.settings.proxy.enable_admin_api, otlp_ports));
        routes = routes.merge(trace_sampling::routes(&proxy, trace_rules));
        if let Some(is_replayed) = replay_check {
            proxy.set_replay_check(is_replayed);
        }
        local_data_node.into_iter().for_each(|(node, service)| proxy.scatter().set_local(node, service));
        #[cfg(feature = "sql")]
        postgres::start(postgres_listener, process, &proxy);

        let query_routes = match files.ruler {
            Some(rules) => ruler::start(rules, process, &cluster, address, proxy, &setup)?,
            None => proxy.router(tricord_proxy::RuleRoutes::default()),
        };
        routes = routes.merge(mcp::routes(process, query_routes.clone()));
        routes = routes.merge(query_routes);
        routes = routes.merge(tricord_ui::routes(tricord_proxy::not_found));
    }

    heartbeat::start(role, process, cluster.clone(), address.clone(), ingester.clone(), setup);
    self_monitoring::start(process, role.as_str(), address.http.clone(), ingester);
    credentials::finish_startup(&process.client_auth, &cluster);
    process.set_routes(role, routes);
    if role == NodeRole::All {
        print_banner(process, &cluster, address).await;
    }
    Ok(())
}

fn serve_rpc(process: &mut ProcessContext, listener: Option<TcpListener>, routes: Routes) {
    let Some(listener) = listener else { return };
    let shutdown = process.backend_shutdown.clone();
    let peer_auth = process.peer_auth.clone();
    process
        .spawn_backend(async move { Ok(serve_internal_rpc(listener, routes, shutdown, peer_auth).await?) });
}

async fn start_querier(
    role: NodeRole,
    process: &ProcessContext,
    startup_gate: &StartupGate,
    cluster: &ClusterHandle,
    address: &NodeAddress,
    is_single_process: bool,
) -> Result<Querier> {
    let config = process.settings.querier_config();
    let deps = tricord_querier::QuerierDeps {
        cluster: cluster.clone(),
        metrics: process.metrics.clone(),
        memory: process.memory.clone(),
        query_memory: process.query_memory(role),
        health: process.health.clone(),
        address: address.clone(),
        is_single_process,
        scheduler: process.scheduler.clone(),
        cold_storage: process.settings.cold_storage()?,
    };

    let shutdown = process.backend_shutdown.clone();
    let querier =
        tricord_querier::start_with_gate(startup_gate, config, deps, shutdown).await.context("data node")?;
    class_assignments::store(&process.settings)?;
    Ok(querier)
}

fn start_ingester(
    process: &mut ProcessContext,
    cluster: &ClusterHandle,
    listeners: Option<IngesterListeners>,
    log_rules: Option<LogRulesFile>,
    routes: &mut Router,
) -> Arc<Ingester> {
    let deps = tricord_ingester::IngesterDeps {
        cluster: cluster.clone(),
        metrics: process.metrics.clone(),
        memory: process.memory.clone(),
        scheduler: process.scheduler.clone(),
    };
    let ingester = Ingester::new(process.settings.ingester.clone(), deps);
    ingester.share_stream_spreading(process.frontend_shutdown.clone());

    // Apply the log rules before any listener starts, so that no record bypasses them.
    if let Some(file) = log_rules {
        let ingester = ingester.clone();
        file.watch(process, "tricord_ingester_log_rules_last_reload_successful", move |rules| {
            ingester.set_log_rules(rules);
        });
    }

    *routes = std::mem::take(routes).merge(tricord_ingester::router(ingester.clone()));
    let cluster_for_check = cluster.clone();
    process.health.add_check("shard map", move || {
        if cluster_for_check.map().is_placed() {
            Ok(())
        } else {
            Err("not every shard has a primary; check that the cluster exists (`tricord cluster init`) \
                 and that its data nodes are running"
                .to_owned())
        }
    });

    if let Some(listeners) = listeners {
        let server = ingester.clone();
        let metrics = process.metrics.clone();
        let shutdown = process.frontend_shutdown.clone();
        process.spawn_frontend(async move {
            Ok(tricord_ingester::run(server, listeners, &metrics, shutdown).await?)
        });
    }
    ingester
}

fn start_proxy(role: NodeRole, process: &ProcessContext, cluster: &ClusterHandle) -> Result<Proxy> {
    let config = process.settings.proxy_config();
    let metrics = process.metrics.clone();
    let memory = process.query_memory(role);
    let limits = process.settings.ingester.limits.clone();
    let deps = tricord_proxy::ProxyDeps {
        cluster: cluster.clone(),
        metrics,
        memory,
        spill_dir: role.is_stateful().then(|| process.settings.data_dir.join(data_dir::SPILL_DIRECTORY)),
        scheduler: process.scheduler.clone(),
        shutdown: process.frontend_shutdown.clone(),
        ingestion_limits: Arc::new(move |tenant: &tricord_model::Tenant| {
            limits.for_tenant(tenant).to_overrides()
        }),
        entity_definitions: Arc::new(process.settings.entity_definitions()?),
        is_inspection_enabled: !process.settings.rules.inspection_interval.is_zero(),
    };

    let proxy = Proxy::new(config, deps).context("query proxy")?;
    let proxy_for_check = proxy.clone();
    process.health.add_check("proxy", move || proxy_for_check.ready());
    Ok(proxy)
}

/// Waits up to 30 seconds for all shards to have a primary, then prints the startup banner or notifies
/// [`ProcessContext::on_ready`].
async fn print_banner(process: &ProcessContext, cluster: &ClusterHandle, address: &NodeAddress) {
    if let Err(error) = cluster.wait_ready(Duration::from_secs(30)).await {
        tracing::warn!(%error, "some shards have no primary yet; see /health/ready");
    }
    if let Some(on_ready) = &process.on_ready {
        return on_ready.notify_one();
    }
    let settings = &process.settings;
    banner::print(
        settings,
        &address.http,
        &settings.otlp_grpc_listen,
        &settings.otlp_http_listen,
        if process.client_auth.has_tls() { "https" } else { "http" },
        process.client_auth.has_basic_auth(),
    );
}

fn otlp_ports(listeners: &IngesterListeners) -> Result<OtlpPorts> {
    Ok(OtlpPorts {
        grpc_port: listeners.otlp_grpc.local_addr()?.port(),
        http_port: listeners.otlp_http.local_addr()?.port(),
    })
}

#[cfg(test)]
mod tests {
    use super::bracket_ipv6_host;

    #[test]
    fn advertised_ipv6_host_gets_brackets() {
        assert_eq!(bracket_ipv6_host("fd00::1:7301"), "[fd00::1]:7301");
        for address in ["[fd00::1]:7301", "10.0.0.1:7301", "querier-0.querier:7301"] {
            assert_eq!(bracket_ipv6_host(address), address);
        }
    }
}
