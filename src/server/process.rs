//! State shared by the roles of a process (settings, metrics, health, memory budget) and their shutdown
//! order.

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::Result;
use axum::Router;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tricord_auth::Authenticator;
use tricord_http_server::Health;
use tricord_runtime::{FairScheduler, MemoryBudget, Metrics, Shutdown};
use tricord_telemetry::TelemetryBuffers;

use crate::config::Settings;
use crate::server::role::Role;
use crate::server::{normalize_path, not_found, rpc_authorization};

/// Capacity of the self-monitoring buffers for spans and for log lines. At the default interval, this allows
/// about 270 of each per second.
const OWN_ITEMS: usize = 4_096;

/// The shared state and background tasks of a process.
///
/// Shutdown has three stages: the frontend tasks stop, the close steps run, and then the backend tasks stop.
pub(crate) struct Process {
    pub(crate) settings: Settings,
    pub(crate) metrics: Metrics,
    pub(crate) health: Health,
    pub(crate) memory: MemoryBudget,
    pub(crate) scheduler: FairScheduler,
    /// Authenticates requests on the client-facing ports.
    pub(crate) web: Authenticator,
    /// Authenticates other processes of the cluster on the RPC port.
    pub(crate) peers: Authenticator,
    /// Self-monitoring spans and log lines that have not been written yet.
    pub(crate) collected: TelemetryBuffers,
    /// Stops the tasks that generate work: client listeners, rule evaluation and self-monitoring.
    pub(crate) front: Shutdown,
    /// Stops storage and the RPC server, after the frontend has stopped.
    pub(crate) back: Shutdown,
    /// Named steps, such as flushing the data node, that run in order between the frontend and backend
    /// shutdowns.
    closing: VecDeque<(String, CloseFuture)>,
    front_tasks: JoinSet<Result<()>>,
    back_tasks: JoinSet<Result<()>>,
    /// All routes of the HTTP port. Set after the roles have started.
    routes: Arc<OnceLock<Router>>,
}

type CloseFuture = std::pin::Pin<Box<dyn Future<Output = Result<()>> + Send>>;

/// Returns the 503 response that the HTTP port serves until the roles have started.
async fn starting() -> Response {
    let body =
        r#"{"status":"error","errorType":"unavailable","error":"tricord is starting: see /health/ready"}"#;
    let headers = [("content-type", "application/json"), ("retry-after", "1")];
    (StatusCode::SERVICE_UNAVAILABLE, headers, body).into_response()
}

impl Process {
    /// Creates the shared state without starting any role.
    pub(crate) fn new(settings: Settings) -> Self {
        let metrics = Metrics::new();
        tricord_runtime::observe_process(&metrics);
        Self {
            memory: MemoryBudget::observed(settings.memory_limit.bytes(), &metrics),
            collected: TelemetryBuffers::new(OWN_ITEMS, &metrics),
            web: Authenticator::with_path_normalizer(normalize_path::tidy).counted(&metrics),
            peers: Authenticator::for_peers(rpc_authorization::is_authorized),
            scheduler: FairScheduler::new(),
            health: Health::new(),
            front: Shutdown::new(),
            back: Shutdown::new(),
            closing: VecDeque::new(),
            front_tasks: JoinSet::new(),
            back_tasks: JoinSet::new(),
            routes: Arc::default(),
            settings,
            metrics,
        }
    }

    /// Serves health and metrics immediately, and the roles' routes after [`Self::set_routes`] is called.
    pub(crate) fn serve_http(&mut self, listener: TcpListener) {
        // Register the check before serving, because a process without checks reports that it is ready.
        let opened = self.routes.clone();
        self.health.check("started", move || match opened.get() {
            Some(_) => Ok(()),
            None => Err("the roles are starting".to_owned()),
        });
        let (opened, first) = (self.routes.clone(), self.health.router(&self.metrics).fallback(starting));
        let routes = move || opened.get().unwrap_or(&first).clone();
        let (shutdown, web) = (self.front.clone(), self.web.clone());
        self.on_front(async move {
            Ok(tricord_http_server::serve_changing(listener, routes, shutdown, web).await?)
        });
    }

    /// Sets the routes of the process's roles. Only the first call has an effect.
    pub(crate) fn open(&self, role: Role, router: Router) {
        let router = tricord_http_server::traced(router, &self.metrics);
        let router = router.merge(self.health.router(&self.metrics));
        let router = router.fallback(move |request| not_found::not_found(role, request));
        // `with_state` applies the layers to the handlers once instead of for each request.
        let _ = self.routes.set(router.with_state(()));
    }

    /// Spawns a task that must exit when `frontend_shutdown` is triggered.
    pub(crate) fn on_front(&mut self, work: impl Future<Output = Result<()>> + Send + 'static) {
        self.front_tasks.spawn(work);
    }

    /// Spawns a task that must exit when `backend_shutdown` is triggered.
    pub(crate) fn on_back(&mut self, work: impl Future<Output = Result<()>> + Send + 'static) {
        self.back_tasks.spawn(work);
    }

    /// Adds a step that runs between the frontend and backend shutdowns. Steps run in reverse order of
    /// registration.
    pub(crate) fn on_close(&mut self, name: &str, work: impl Future<Output = Result<()>> + Send + 'static) {
        self.closing.push_front((name.to_owned(), Box::pin(work)));
    }

    /// Runs until `shutdown` is triggered or a task fails, then shuts down in stages.
    pub(crate) async fn run(mut self, shutdown: Shutdown) -> Result<()> {
        let result = tokio::select! {
            () = shutdown.cancelled() => Ok(()),
            Some(failed) = first_failure(&mut self.front_tasks) => Err(failed),
            Some(failed) = first_failure(&mut self.back_tasks) => Err(failed),
        };
        tracing::info!("stopping: requests in flight are finished, data in memory is written out");
        self.front.trigger();
        drain(&mut self.front_tasks, "front").await;
        for (name, step) in self.closing {
            if let Err(error) = step.await {
                tracing::error!(step = name, error = format!("{error:#}"), "a step of stopping failed");
            }
        }
        self.back.trigger();
        drain(&mut self.back_tasks, "back").await;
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

async fn drain(tasks: &mut JoinSet<Result<()>>, part: &str) {
    /// Longer than the time after which the servers close their connections.
    const LIMIT: Duration = Duration::from_secs(60);
    let all = async {
        while let Some(ended) = tasks.join_next().await {
            if let Err(error) = ended.map_err(anyhow::Error::from).and_then(|ended| ended) {
                tracing::error!(error = format!("{error:#}"), "ended badly");
            }
        }
    };
    if tokio::time::timeout(LIMIT, all).await.is_err() {
        tracing::warn!(part, "did not end in time");
    }
}
