//! State shared by the roles of a process (settings, metrics, health, memory budget) and their shutdown
//! order.

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::Result;
use axum::Router;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use tokio::net::TcpListener;
use tokio::sync::{Notify, SetOnce};
use tokio::task::JoinSet;
use tower::ServiceExt;
use tricord_api::{ApiError, BindEndpoint, RouterSelector, declared_only, openapi, routes};
use tricord_auth::Authenticator;
use tricord_http_server::HealthChecks;
use tricord_routing::NodeRole;
use tricord_runtime::{FairScheduler, MemoryBudget, Metrics, Shutdown};
use tricord_telemetry::TelemetryBuffers;

use crate::build_info;
use crate::config::Settings;
use crate::server::browser_policy::ListenerPolicy;
use crate::server::reload::{self, FileReloader};
use crate::server::shared_settings::SettingDigests;
use crate::server::{normalize_path, not_found, rpc_authorization};

/// Capacity of the self-monitoring buffers for spans and for log lines. At the default interval, this allows
/// about 270 of each per second.
const TELEMETRY_BUFFER_CAPACITY: usize = 4_096;

/// Queries and their results may use the memory limit divided by this value. Stored data uses half of the limit,
/// and writes use the rest.
const QUERY_MEMORY_DIVISOR: u64 = 4;

/// The longest time for which a request waits for the roles to start.
const STARTUP_WAIT: Duration = Duration::from_secs(1);

/// The shared state and background tasks of a process.
///
/// Shutdown has three stages: the frontend tasks stop, the close steps run, and then the backend tasks stop.
pub(crate) struct ProcessContext {
    pub(crate) settings: Settings,
    pub(crate) metrics: Metrics,
    pub(crate) health: HealthChecks,
    pub(crate) memory: MemoryBudget,
    query_memory: OnceLock<MemoryBudget>,
    pub(crate) scheduler: FairScheduler,
    /// Authenticates requests on the client-facing ports.
    pub(crate) client_auth: Authenticator,
    /// Authenticates other processes of the cluster on the RPC port.
    pub(crate) peer_auth: Authenticator,
    /// Self-monitoring spans and log lines that have not been written yet.
    pub(crate) telemetry_buffers: TelemetryBuffers,
    /// Stops the tasks that generate work: client listeners, rule evaluation and self-monitoring.
    pub(crate) frontend_shutdown: Shutdown,
    /// Stops storage and the RPC server, after the frontend has stopped.
    pub(crate) backend_shutdown: Shutdown,
    /// If set, a single process notifies this when it is ready, instead of printing its banner.
    pub(crate) on_ready: Option<Arc<Notify>>,
    /// If set, continuous inspection starts only after this is notified.
    pub(crate) inspection_start: Option<Arc<Notify>>,
    pub(super) reloader: FileReloader,
    pub(super) setting_digests: SettingDigests,
    /// Named steps, such as flushing the data node, that run in order between the frontend and backend
    /// shutdowns.
    close_steps: VecDeque<(String, CloseFuture)>,
    frontend_tasks: JoinSet<Result<()>>,
    backend_tasks: JoinSet<Result<()>>,
    /// All routes of the HTTP port. Set after the roles have started.
    routes: Arc<SetOnce<RouterSelector>>,
}

type CloseFuture = std::pin::Pin<Box<dyn Future<Output = Result<()>> + Send>>;

/// Serves a request that arrives before the roles have started, or responds with 503 if they take too long. A load
/// balancer may not notice a quick restart.
async fn serve_when_started(routes: Arc<SetOnce<RouterSelector>>, request: Request) -> Response {
    if let Ok(select) = tokio::time::timeout(STARTUP_WAIT, routes.wait()).await {
        let router = select(&request);
        return router.oneshot(request).await.into_response();
    }

    let error = ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "tricord is starting: see /health/ready");
    ([("retry-after", "1")], error).into_response()
}

impl ProcessContext {
    /// Returns the memory budget of queries, which the proxy and the data node of one process share.
    pub(crate) fn query_memory(&self, role: NodeRole) -> MemoryBudget {
        let name = if role == NodeRole::Querier { "tricord_querier_query" } else { "tricord_proxy" };
        let limit_bytes = self.memory.limit() / QUERY_MEMORY_DIVISOR;
        self.query_memory.get_or_init(|| self.memory.child_budget(limit_bytes, name, &self.metrics)).clone()
    }

    /// Creates the shared state without starting any role.
    pub(crate) fn new(settings: Settings) -> Self {
        let metrics = Metrics::new();
        tricord_runtime::register_process_metrics(&metrics, build_info::commit(), build_info::IS_DEV_BUILD);
        Self {
            memory: MemoryBudget::with_metrics(settings.memory_limit.bytes(), &metrics),
            query_memory: OnceLock::new(),
            telemetry_buffers: TelemetryBuffers::new(TELEMETRY_BUFFER_CAPACITY, &metrics),
            client_auth: Authenticator::with_path_normalizer(normalize_path::normalize_uri)
                .with_metrics(&metrics)
                .with_browser_policy(Arc::new(ListenerPolicy::new(&settings, false)))
                .with_routes(routes::find),
            peer_auth: Authenticator::for_peers(rpc_authorization::is_authorized)
                .with_routes(rpc_authorization::find_audited_route),
            scheduler: FairScheduler::new(),
            health: HealthChecks::new(),
            frontend_shutdown: Shutdown::new(),
            backend_shutdown: Shutdown::new(),
            on_ready: None,
            inspection_start: None,
            reloader: FileReloader::default(),
            setting_digests: SettingDigests::default(),
            close_steps: VecDeque::new(),
            frontend_tasks: JoinSet::new(),
            backend_tasks: JoinSet::new(),
            routes: Arc::default(),
            settings,
            metrics,
        }
    }

    /// Makes SIGHUP reload the watched files.
    pub(crate) fn reload_on_sighup(&mut self) -> Result<()> {
        let signals = reload::listen_for_sighup()?;
        let shutdown = self.frontend_shutdown.clone();
        let reloader = self.reloader.clone();
        self.spawn_frontend(reloader.reload_on_signals(signals, shutdown));
        Ok(())
    }

    /// Serves health and metrics immediately, and the roles' routes after [`Self::set_routes`] is called.
    pub(crate) fn serve_http(&mut self, listener: TcpListener) {
        // Register the check before serving, because a process without checks reports that it is ready.
        let role_routes = self.routes.clone();
        self.health.add_check("started", move || match role_routes.get() {
            Some(_) => Ok(()),
            None => Err("the roles are starting".to_owned()),
        });
        let role_routes = self.routes.clone();
        let fallback = move |request: Request| serve_when_started(role_routes, request);
        let startup_routes = self.health.router(&self.metrics).fallback(fallback);

        let role_routes = self.routes.clone();
        let routes = move |request: &Request| {
            role_routes.get().map_or_else(|| startup_routes.clone(), |select| select(request))
        };
        let shutdown = self.frontend_shutdown.clone();
        let client_auth = self.client_auth.clone();
        self.spawn_frontend(async move {
            Ok(tricord_http_server::serve_with_dynamic_routes(listener, routes, shutdown, client_auth)
                .await?)
        });
    }

    /// Sets the routes of the process's roles. Only the first call has an effect.
    pub(crate) fn set_routes(&self, role: NodeRole, router: Router) {
        let router = router.bind(&routes::server::OPENAPI, openapi::serve).merge(self.reloader.router());
        let router = tricord_http_server::instrument_router(router, &self.metrics);
        let router = router.merge(self.health.router(&self.metrics));
        let _ = self.routes.set(declared_only(router, move |request| not_found::not_found(role, request)));
    }

    /// Spawns a task that must exit when `frontend_shutdown` is triggered.
    pub(crate) fn spawn_frontend(&mut self, work: impl Future<Output = Result<()>> + Send + 'static) {
        self.frontend_tasks.spawn(work);
    }

    /// Spawns a task that must exit when `backend_shutdown` is triggered.
    pub(crate) fn spawn_backend(&mut self, work: impl Future<Output = Result<()>> + Send + 'static) {
        self.backend_tasks.spawn(work);
    }

    /// Adds a step that runs between the frontend and backend shutdowns. Steps run in reverse order of
    /// registration.
    pub(crate) fn on_close(&mut self, name: &str, work: impl Future<Output = Result<()>> + Send + 'static) {
        self.close_steps.push_front((name.to_owned(), Box::pin(work)));
    }

    /// Runs until `shutdown` is triggered or a task fails, then shuts down in stages.
    pub(crate) async fn run(mut self, shutdown: Shutdown) -> Result<()> {
        let shutdown_requested =
            self.metrics.gauge("tricord_shutdown_requested", "1 while the process stops because of a signal");
        let result = tokio::select! {
            () = shutdown.cancelled() => Ok(()),
            Some(failed) = first_failure(&mut self.frontend_tasks) => Err(failed),
            Some(failed) = first_failure(&mut self.backend_tasks) => Err(failed),
        };
        // The last write of self-monitoring includes it, so that `TricordProcessDown` ignores this process.
        shutdown_requested.set(i64::from(result.is_ok()));
        tracing::info!("shutting down: finishing in-flight requests and flushing data");
        self.frontend_shutdown.trigger();
        drain(&mut self.frontend_tasks, "frontend").await;
        for (name, step) in self.close_steps {
            if let Err(error) = step.await {
                tracing::error!(step = name, error = format!("{error:#}"), "shutdown step failed");
            }
        }
        self.backend_shutdown.trigger();
        drain(&mut self.backend_tasks, "backend").await;
        tracing::info!("stopped");
        result
    }
}

/// Waits for the first task that fails or panics. Never returns `None`: if no task fails, it stays pending.
async fn first_failure(tasks: &mut JoinSet<Result<()>>) -> Option<anyhow::Error> {
    loop {
        match tasks.join_next().await {
            Some(Ok(Ok(()))) => {}
            Some(Ok(Err(error))) => return Some(error),
            Some(Err(panicked)) => return Some(panicked.into()),
            None => std::future::pending().await,
        }
    }
}

async fn drain(tasks: &mut JoinSet<Result<()>>, stage: &str) {
    /// Timeout for the tasks of one shutdown stage to stop. It is longer than the time that the servers wait
    /// before they close their connections.
    const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);
    let join_all = async {
        while let Some(result) = tasks.join_next().await {
            if let Err(error) = result.map_err(anyhow::Error::from).and_then(|result| result) {
                tracing::error!(error = format!("{error:#}"), "task failed during shutdown");
            }
        }
    };
    if tokio::time::timeout(DRAIN_TIMEOUT, join_all).await.is_err() {
        tracing::warn!(stage, "timed out waiting for tasks to stop");
    }
}
