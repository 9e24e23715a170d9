//! The state that all request handlers share.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tricord_metadata_client::Cluster;
use tricord_proxy_engine::scatter::Scatter;
use tricord_proxy_engine::{Engine, Error, Settings};

use crate::config::Config;
use crate::metrics::{Metrics, QueryLabels};
use crate::status::ClusterStatus;

/// How many may follow logs at once. Each asks data nodes once in a second, in turn with other queries.
const MAX_TAILS: usize = 1000;

/// What the proxy needs of the process around it.
#[derive(Clone)]
pub struct Deps {
    /// The cluster's map and the clients for its data nodes.
    pub cluster: Cluster,
    /// Where it registers its metrics.
    pub metrics: tricord_runtime::Metrics,
    /// The process' memory bound, of which queries and their answers may take a part.
    pub memory: tricord_runtime::MemoryBudget,
    /// The process' CPU scheduler, which all roles share.
    pub scheduler: tricord_runtime::FairScheduler,
}

/// The query proxy; clones are the same proxy.
#[derive(Clone)]
pub struct Proxy(Arc<Inner>);

struct Inner {
    engine: Engine,
    config: Config,
    metrics: Metrics,
    status: ClusterStatus,
    started_ms: i64,
    /// Room for those who follow logs.
    tails: Arc<Semaphore>,
    /// Reports whether the data node in this process has replayed its WAL. Unset if the process has no data node.
    replay_check: OnceLock<Box<dyn Fn() -> bool + Send + Sync>>,
    scheduler: tricord_runtime::FairScheduler,
}

impl Proxy {
    /// A proxy over a cluster.
    ///
    /// # Errors
    /// [`Error::BadData`] where a setting makes no sense.
    pub fn new(config: Config, deps: Deps) -> Result<Self, Error> {
        let engine =
            Engine::new(config.engine_settings()?, deps.cluster.clone(), &deps.metrics, &deps.memory);
        Ok(Self(Arc::new(Inner {
            scheduler: deps.scheduler,
            engine,
            config,
            metrics: Metrics::new(&deps.metrics),
            status: ClusterStatus::new(deps.cluster),
            started_ms: tricord_runtime::now_ms(),
            tails: Arc::new(Semaphore::new(MAX_TAILS)),
            replay_check: OnceLock::new(),
        })))
    }

    /// Whether queries can be answered: what they wait for, where not.
    ///
    /// # Errors
    /// The reason, for people.
    pub fn ready(&self) -> Result<(), String> {
        match self.scatter().cluster().map().shards.is_empty() {
            true => {
                Err("the shard map: the cluster is not initialized, or metadata cannot be reached".to_owned())
            }
            false => Ok(()),
        }
    }

    /// Makes `status/walreplay` report the WAL replay of the data node in this process. Only the first call has an effect.
    pub fn set_replay_check(&self, is_replayed: impl Fn() -> bool + Send + Sync + 'static) {
        let _ = self.0.replay_check.set(Box::new(is_replayed));
    }

    pub(crate) fn is_replaying(&self) -> bool {
        self.0.replay_check.get().is_some_and(|is_replayed| !is_replayed())
    }

    /// Sends fragments to data nodes.
    #[must_use]
    pub fn scatter(&self) -> &Scatter {
        self.engine().scatter()
    }

    pub(crate) fn metrics(&self) -> &Metrics {
        &self.0.metrics
    }

    /// Returns the query engine, for clients in this process.
    #[must_use]
    pub fn engine(&self) -> &Engine {
        &self.0.engine
    }

    pub(crate) fn settings(&self) -> &Settings {
        self.engine().settings()
    }

    pub(crate) fn config(&self) -> &Config {
        &self.0.config
    }

    /// Refuses what is off unless it is enabled, in Prometheus' words.
    pub(crate) fn check_admin(&self) -> Result<(), Error> {
        if self.config().enable_admin_api {
            return Ok(());
        }
        let text = "admin APIs disabled: start the proxy with --proxy-enable-admin-api";
        Err(Error::Unavailable(text.to_owned()))
    }

    /// What metadata says of the cluster.
    pub(crate) fn cluster_status(&self) -> &ClusterStatus {
        &self.0.status
    }

    pub(crate) fn started_ms(&self) -> i64 {
        self.0.started_ms
    }

    /// Room for one more who follows logs, until it is dropped.
    ///
    /// # Errors
    /// [`Error::Overloaded`] where there is none.
    pub(crate) fn acquire_tail_permit(&self) -> Result<OwnedSemaphorePermit, Error> {
        self.0.tails.clone().try_acquire_owned().map_err(|_| Error::Overloaded {
            message: format!("{MAX_TAILS} clients follow logs already: come back later"),
            retry_after: Duration::from_secs(10),
        })
    }

    /// Counts a query that ends now.
    pub(crate) fn count(&self, kind: &'static str, outcome: &'static str, started: Instant) {
        self.metrics().queries.get_or_create(&QueryLabels { kind, outcome }).inc();
        self.metrics().query_seconds.observe(started.elapsed().as_secs_f64());
    }

    pub(crate) fn scheduler(&self) -> &tricord_runtime::FairScheduler {
        &self.0.scheduler
    }
}
