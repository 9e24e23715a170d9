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

/// Own spans that may wait to be written, at the default interval some 270 a second, and as many log lines.
const OWN_ITEMS: usize = 4_096;

/// One process, while its roles are started and until they have ended.
pub(crate) struct Process {
    pub(crate) settings: Settings,
    pub(crate) metrics: Metrics,
    pub(crate) health: Health,
    pub(crate) memory: MemoryBudget,
    pub(crate) scheduler: FairScheduler,
    /// Who may come in at the ports of users.
    pub(crate) web: Authenticator,
    /// Who may come in at the port for other processes of the cluster.
    pub(crate) peers: Authenticator,
    /// Own spans and log lines that wait to be written.
    pub(crate) collected: TelemetryBuffers,
    /// Ends what takes from users: listeners, rules, own telemetry.
    pub(crate) front: Shutdown,
    /// Ends what stores, once nothing can reach it any more.
    pub(crate) back: Shutdown,
    /// What must have happened between both, in order: flushes and goodbyes.
    closing: VecDeque<(String, CloseFuture)>,
    front_tasks: JoinSet<Result<()>>,
    back_tasks: JoinSet<Result<()>>,
    /// All routes of the HTTP port, once the roles are up.
    routes: Arc<OnceLock<Router>>,
}

type CloseFuture = std::pin::Pin<Box<dyn Future<Output = Result<()>> + Send>>;

/// What the port answers until a role is up.
async fn starting() -> Response {
    let body =
        r#"{"status":"error","errorType":"unavailable","error":"tricord is starting: see /health/ready"}"#;
    let headers = [("content-type", "application/json"), ("retry-after", "1")];
    (StatusCode::SERVICE_UNAVAILABLE, headers, body).into_response()
}

impl Process {
    /// The shared parts, before anything runs.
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

    /// Serves health and metrics at once, and the roles' routes as soon as [`Process::open`] has named them.
    pub(crate) fn serve_http(&mut self, listener: TcpListener) {
        // Before anybody can ask: without a check, a process is ready.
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

    /// Names the routes of what this process does. Only the first call counts.
    pub(crate) fn open(&self, role: Role, router: Router) {
        let router = tricord_http_server::traced(router, &self.metrics);
        let router = router.merge(self.health.router(&self.metrics));
        let router = router.fallback(move |request| not_found::not_found(role, request));
        // With their state, handlers get their layers once and not for each request.
        let _ = self.routes.set(router.with_state(()));
    }

    /// Runs work that ends on `front`.
    pub(crate) fn on_front(&mut self, work: impl Future<Output = Result<()>> + Send + 'static) {
        self.front_tasks.spawn(work);
    }

    /// Runs work that ends on `back`.
    pub(crate) fn on_back(&mut self, work: impl Future<Output = Result<()>> + Send + 'static) {
        self.back_tasks.spawn(work);
    }

    /// Adds a step between both ends: it runs when users are gone, before those that were added earlier.
    pub(crate) fn on_close(&mut self, name: &str, work: impl Future<Output = Result<()>> + Send + 'static) {
        self.closing.push_front((name.to_owned(), Box::pin(work)));
    }

    /// Runs until the shutdown or until a part fails, then ends everything in order.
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

/// The first task that ends with an error. Never `None`: tasks that end well, or their lack, are waited over.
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
    /// Servers cut their connections before this.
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
