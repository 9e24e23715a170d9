//! The state that all request handlers share.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use tricord_agent_control::{ControlPlane, MAX_MESSAGE_BYTES};
use tricord_correlation::EntityDefinitions;
use tricord_engine::scatter::ScatterExecutor;
use tricord_engine::{Engine, EngineSettings, Error};
use tricord_metadata_client::{ClusterHandle, TenantUse};
use tricord_model::{HumanDuration, LimitOverrides, Tenant};
use tricord_runtime::{TenantPermit, TenantSemaphore};

use crate::config::Config;
use crate::dashboards::DashboardStore;
use crate::metrics::{ProxyMetrics, QueryLabels};
use crate::status::ClusterStatusCache;

/// Maximum number of a tenant's clients that tail logs. Each polls the data nodes once per second, through the
/// admission queue.
const MAX_TAILS: usize = 1000;

/// Returns a tenant's ingestion limits in the settings of this process.
type IngestionLimitsFn = Arc<dyn Fn(&Tenant) -> LimitOverrides + Send + Sync>;

/// The process-wide services on which the proxy depends.
#[derive(Clone)]
pub struct ProxyDeps {
    /// The shard map and the data node clients.
    pub cluster: ClusterHandle,
    /// The registry for the proxy's metrics.
    pub metrics: tricord_runtime::Metrics,
    /// The memory budget of the process's queries and their results.
    pub memory: tricord_runtime::MemoryBudget,
    /// The directory to which SQL queries spill. `None` uses the system's temporary directory.
    pub spill_dir: Option<PathBuf>,
    /// The process's CPU scheduler, which all roles share.
    pub scheduler: tricord_runtime::FairScheduler,
    /// Ends the responses that would otherwise delay a shutdown, such as live tails.
    pub shutdown: tricord_runtime::Shutdown,
    /// Returns the configured ingestion limits of a tenant for which no ingester reports them.
    pub ingestion_limits: IngestionLimitsFn,
    /// The knowledge of span attributes and exporters.
    pub entity_definitions: Arc<EntityDefinitions>,
    /// Whether the ruler inspects continuously.
    pub is_inspection_enabled: bool,
}

/// The query proxy. Clones share their state.
#[derive(Clone)]
pub struct Proxy(Arc<ProxyState>);

struct ProxyState {
    engine: Arc<Engine>,
    #[cfg(feature = "sql")]
    sql: Arc<tricord_sql_planner::SqlEngine>,
    config: Config,
    metrics: ProxyMetrics,
    status: ClusterStatusCache,
    dashboards: DashboardStore,
    started_ms: i64,
    /// One permit per client that tails logs.
    tails: TenantSemaphore,
    control_plane: Arc<ControlPlane>,
    /// One permit per OpAMP WebSocket.
    agent_sockets: TenantSemaphore,
    /// Reports whether the data node in this process has replayed its WAL. Unset if the process has no data
    /// node.
    replay_check: OnceLock<Box<dyn Fn() -> bool + Send + Sync>>,
    scheduler: tricord_runtime::FairScheduler,
    shutdown: tricord_runtime::Shutdown,
    ingestion_limits: IngestionLimitsFn,
    entity_definitions: Arc<EntityDefinitions>,
    is_inspection_enabled: bool,
    /// `global.scrape_interval` of the scrape configuration, if it is set.
    scrape_interval: parking_lot::Mutex<Option<HumanDuration>>,
}

impl Proxy {
    /// Creates a proxy and its query engine.
    ///
    /// # Errors
    /// [`Error::BadData`] if a setting is invalid.
    pub fn new(config: Config, deps: ProxyDeps) -> Result<Self, Error> {
        let engine = Arc::new(Engine::new(
            config.engine_settings()?,
            deps.cluster.clone(),
            &deps.metrics,
            deps.memory,
        ));
        let control_plane = ControlPlane::new(Arc::clone(&engine), &deps.metrics, deps.shutdown.clone());
        Ok(Self(Arc::new(ProxyState {
            #[cfg(feature = "sql")]
            sql: {
                let settings = tricord_sql_planner::SqlSettings {
                    max_rows: config.sql_max_rows,
                    max_spill_bytes: config.sql_max_spill_bytes.as_u64(),
                    spill_dir: deps.spill_dir,
                };
                Arc::new(tricord_sql_planner::SqlEngine::new(
                    Arc::clone(&engine),
                    Arc::clone(&control_plane),
                    &settings,
                )?)
            },
            control_plane,
            agent_sockets: TenantSemaphore::new(engine.memory().limit() as usize / MAX_MESSAGE_BYTES),
            scheduler: deps.scheduler,
            shutdown: deps.shutdown,
            ingestion_limits: deps.ingestion_limits,
            entity_definitions: deps.entity_definitions,
            is_inspection_enabled: deps.is_inspection_enabled,
            engine,
            config,
            metrics: ProxyMetrics::new(&deps.metrics),
            dashboards: DashboardStore::new(deps.cluster.clone()),
            status: ClusterStatusCache::new(deps.cluster),
            started_ms: tricord_runtime::now_ms(),
            tails: TenantSemaphore::new(MAX_TAILS),
            replay_check: OnceLock::new(),
            scrape_interval: parking_lot::Mutex::default(),
        })))
    }

    /// Checks whether the proxy can serve queries.
    ///
    /// # Errors
    /// Returns what the proxy is waiting for, followed by the reason.
    pub fn ready(&self) -> Result<(), String> {
        if self.scatter().cluster().map().shards.is_empty() {
            Err("the shard map: the cluster is not initialized, or metadata cannot be reached".to_owned())
        } else {
            Ok(())
        }
    }

    /// Makes `status/walreplay` report the WAL replay of the data node in this process. Only the first call
    /// has an effect.
    pub fn set_replay_check(&self, is_replayed: impl Fn() -> bool + Send + Sync + 'static) {
        let _ = self.0.replay_check.set(Box::new(is_replayed));
    }

    /// Sets the scrape interval that `status/config` reports. `None` and 0 select Prometheus' default.
    pub fn set_scrape_interval(&self, interval: Option<HumanDuration>) {
        *self.0.scrape_interval.lock() = interval.filter(|interval| !interval.is_zero());
    }

    pub(crate) fn scrape_interval(&self) -> HumanDuration {
        self.0.scrape_interval.lock().unwrap_or(HumanDuration::from_secs(60))
    }

    pub(crate) fn is_replaying(&self) -> bool {
        self.0.replay_check.get().is_some_and(|is_replayed| !is_replayed())
    }

    /// Returns the component that sends fragments to data nodes.
    #[must_use]
    pub fn scatter(&self) -> &ScatterExecutor {
        self.engine().scatter()
    }

    /// Returns the knowledge of span attributes and exporters.
    #[must_use]
    pub fn entity_definitions(&self) -> Arc<EntityDefinitions> {
        Arc::clone(&self.0.entity_definitions)
    }

    /// Returns the dashboards of all tenants.
    #[must_use]
    pub fn dashboards(&self) -> &DashboardStore {
        &self.0.dashboards
    }

    pub(crate) fn is_inspection_enabled(&self) -> bool {
        self.0.is_inspection_enabled
    }

    pub(crate) fn metrics(&self) -> &ProxyMetrics {
        &self.0.metrics
    }

    /// Returns the query engine, for clients in this process.
    #[must_use]
    pub fn engine(&self) -> &Arc<Engine> {
        &self.0.engine
    }

    /// Returns the SQL engine, for clients in this process.
    #[cfg(feature = "sql")]
    #[must_use]
    pub fn sql(&self) -> &Arc<tricord_sql_planner::SqlEngine> {
        &self.0.sql
    }

    pub(crate) fn settings(&self) -> &EngineSettings {
        self.engine().settings()
    }

    pub(crate) fn config(&self) -> &Config {
        &self.0.config
    }

    /// Fails unless the admin API is enabled. The message starts with the same words as in Prometheus.
    pub(crate) fn check_admin(&self) -> Result<(), Error> {
        if self.config().enable_admin_api {
            return Ok(());
        }
        let text = "admin APIs disabled: start the proxy with --proxy-enable-admin-api";
        Err(Error::Unavailable(text.to_owned()))
    }

    /// Returns the cache of the cluster status that the metadata group reports.
    pub(crate) fn cluster_status(&self) -> &ClusterStatusCache {
        &self.0.status
    }

    /// Returns the usage of each tenant, summed over all processes and cached for up to one second.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if the metadata service does not respond within three seconds.
    #[tricord_runtime::boxed_future]
    pub async fn tenant_usage(&self) -> Result<Arc<[TenantUse]>, Error> {
        self.0.status.tenant_usage().await
    }

    /// Returns the ingestion limits of `tenant` in the settings of this process.
    pub(crate) fn configured_ingestion_limits(&self, tenant: &Tenant) -> LimitOverrides {
        (self.0.ingestion_limits)(tenant)
    }

    pub(crate) fn started_ms(&self) -> i64 {
        self.0.started_ms
    }

    /// Returns a permit that a client holds while it tails logs.
    ///
    /// # Errors
    /// [`Error::Overloaded`] if too many clients are already tailing.
    pub(crate) fn acquire_tail_permit(&self, tenant: &Tenant) -> Result<TenantPermit, Error> {
        self.0.tails.try_acquire(tenant).ok_or_else(|| Error::Overloaded {
            message: format!("too many live tail clients (limit {MAX_TAILS}); retry later"),
            retry_after: Duration::from_secs(10),
        })
    }

    /// Returns the control plane of agents.
    #[must_use]
    pub fn control_plane(&self) -> &Arc<ControlPlane> {
        &self.0.control_plane
    }

    /// Returns the permit of an OpAMP WebSocket. Each socket can buffer one message, so the number of permits
    /// depends on the memory limit.
    pub(crate) fn acquire_agent_socket_permit(&self, tenant: &Tenant) -> Result<TenantPermit, Error> {
        self.0.agent_sockets.try_acquire(tenant).ok_or_else(|| Error::Overloaded {
            message: "too many OpAMP WebSockets; poll over HTTP, add proxies or raise memory_limit"
                .to_owned(),
            retry_after: Duration::from_secs(30),
        })
    }

    /// Records the outcome and duration of a query that ends now.
    pub(crate) fn record_query(&self, kind: &'static str, outcome: &'static str, started: Instant) {
        self.metrics().queries.get_or_create(&QueryLabels { kind, outcome }).inc();
        self.metrics().query_seconds.observe(started.elapsed().as_secs_f64());
    }

    pub(crate) fn scheduler(&self) -> &tricord_runtime::FairScheduler {
        &self.0.scheduler
    }

    pub(crate) fn shutdown(&self) -> &tricord_runtime::Shutdown {
        &self.0.shutdown
    }
}
