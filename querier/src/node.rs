//! The life of a data node: open, register, serve, drain.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tricord_fragment::LocalNode;
use tricord_http_server::Health;
use tricord_metadata_client::{Cluster, Heartbeat, Identity, NodeAddress, ReplicaReport, Report};
use tricord_model::HumanDuration;
use tricord_runtime::{FairScheduler, MemoryBudget, Metrics as Registry, Shutdown, TokenBuckets, blocking};
use tricord_wire::{DataNode, DataNodeServer};

use crate::config::Config;
use crate::door::Door;
use crate::error::Error;
use crate::execution::FragmentExecutor;
use crate::maintain::{Maintenance, tell_progress};
use crate::metrics::{Metrics, StoreCollector};
use crate::replica::{Parts, Replicas};
use crate::sampling::{self, TraceRules};
use crate::service::Service;
use crate::span_metrics;
use crate::write::Writer;
use tricord_storage::{FlushReport, Store};

/// How long a start waits for metadata before it gives up.
const REGISTER_LIMIT: Duration = Duration::from_secs(120);

/// How long a stop writes out what is in memory: the rest is read from the log at the next start, and orchestrators wait two
/// minutes.
const FLUSH_AT_STOP: Duration = Duration::from_secs(60);
/// How often the report for metadata is made.
const REPORT_EVERY: Duration = Duration::from_secs(1);

/// What a data node needs from its process.
pub struct Deps {
    /// The metadata service.
    pub cluster: Cluster,
    /// The process' metrics.
    pub metrics: Registry,
    /// The process' memory bound.
    pub memory: MemoryBudget,
    /// The process' CPU scheduler, which all roles share.
    pub scheduler: FairScheduler,
    /// The process' readiness: `shards` is added to it.
    pub health: Health,
    /// Where others reach this node. The role is the process' (`querier`, or `all`).
    pub address: NodeAddress,
    /// Whether all roles run in this process. If so, the node accepts requests while it replays the WAL.
    pub is_single_process: bool,
}

/// A running data node.
pub struct Querier {
    service: Arc<Service>,
    pub(crate) replicas: Arc<Replicas>,
    identity: Identity,
    heartbeat: Heartbeat,
    maintenance: Maintenance,
    draining: Arc<AtomicBool>,
    shutdown: Shutdown,
}

/// Opens the store in the data directory, registers with metadata, and begins to serve the shards that the map gives.
/// The node is added to `deps.cluster` as a local one. It runs until [`Querier::stop`], also after `shutdown` is
/// triggered: that only tells the replicas to stop following the map.
///
/// # Errors
/// [`Error`] when the directory is in use, newer or damaged, or metadata does not take the node.
pub async fn start(config: Config, deps: Deps, shutdown: Shutdown) -> Result<Querier, Error> {
    start_behind(&Door::default(), config, deps, shutdown).await
}

/// As [`start`], with a service that others can reach already: it opens when the node is there.
///
/// # Errors
/// As [`start`].
pub async fn start_behind(
    door: &Door,
    config: Config,
    deps: Deps,
    shutdown: Shutdown,
) -> Result<Querier, Error> {
    let metrics = Metrics::new(&deps.metrics);
    let timing = config.timing()?;
    // In a cluster other copies answer meanwhile, and their writes would wait for this one if it took part before it can.
    let store = open(&config, deps.is_single_process).await?;
    deps.metrics.registry().register_collector(Box::new(StoreCollector(store.clone())));
    let dir = config.data_dir.join("querier");
    std::fs::create_dir_all(&dir)
        .map_err(|error| Error::Io(format!("cannot make {}: {error}", dir.display())))?;
    let address = NodeAddress { zone: config.zone.clone(), ..deps.address };
    door.wait(store.clone(), dir.clone());
    let identity =
        deps.cluster.register(Some(&dir), &address, REGISTER_LIMIT).await.map_err(Error::Cluster)?;
    tracing::info!(node = identity.node_id.0, cluster = %identity.cluster_id, "data node registered");
    // Replicas go on until the node is drained, which comes after the servers have stopped taking requests.
    let running = Shutdown::new();
    let replicas = Replicas::start(Parts {
        node: identity.node_id,
        cluster_id: identity.cluster_id.clone(),
        store: store.clone(),
        cluster: deps.cluster.clone(),
        dir,
        timing,
        snapshot_bytes_per_s: config.snapshot_bytes_per_s.as_u64(),
        metrics: metrics.clone(),
        shutdown: running.clone(),
    });
    let draining = Arc::new(AtomicBool::new(shutdown.is_triggered()));
    let writer = Writer::new(
        replicas.clone(),
        config.max_concurrent_writes,
        config.write_timeout.into(),
        deps.memory.clone(),
        deps.scheduler.clone(),
        &deps.metrics,
        metrics.clone(),
    );
    let executor = FragmentExecutor::new(
        replicas.clone(),
        config.max_concurrent_queries,
        config.max_queued_queries,
        deps.scheduler.clone(),
        &deps.metrics,
        metrics.clone(),
    );
    let service = Arc::new(Service {
        scheduler: deps.scheduler.clone(),
        replicas: replicas.clone(),
        writer,
        executor: Arc::new(executor),
        metrics: metrics.clone(),
        draining: draining.clone(),
        rates: (TokenBuckets::default(), std::time::Instant::now()),
    });
    door.open(service.clone());
    let (forgetting, until) = (service.clone(), running.clone());
    tokio::spawn(async move { forgetting.writer.keep_forgetting(until).await });
    deps.cluster.set_local(identity.node_id, service.clone());
    if config.span_metrics.enabled {
        let (cluster, settings) = (deps.cluster.clone(), config.span_metrics.clone());
        tokio::spawn(span_metrics::run(service.clone(), cluster, settings, running.clone()));
    }
    let latest = keep_reporting(replicas.clone(), config.data_dir.clone(), running.clone()).await;
    let report = move || latest.lock().clone();
    let heartbeat = deps.cluster.start_heartbeat(&identity, &address, report).map_err(Error::Cluster)?;
    let checked = replicas.clone();
    deps.health.check("shards", move || checked.ready());
    let maintenance = Maintenance::start(store, deps.memory, metrics, config.merge_bytes_per_s.as_u64())?;
    Ok(Querier { service, replicas, identity, heartbeat, maintenance, draining, shutdown: running })
}

impl Querier {
    /// What other roles talk to.
    #[must_use]
    pub fn service(&self) -> Arc<dyn DataNode> {
        self.service.clone()
    }

    /// What a proxy in this process may ask without a request.
    #[must_use]
    pub fn local(&self) -> Arc<dyn LocalNode> {
        self.service.executor.clone()
    }

    /// Returns a function that reports whether the WAL replay has finished. It does not keep the store open.
    pub fn replay_check(&self) -> impl Fn() -> bool + Send + Sync + use<> {
        let store = Arc::downgrade(&self.replicas.store);
        move || store.upgrade().is_none_or(|store| store.is_replayed())
    }

    /// Who this node is.
    #[must_use]
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Whether every shard that the map gives this node is in sync; else what is waited for.
    ///
    /// # Errors
    /// The text says what is not ready.
    pub fn ready(&self) -> Result<(), String> {
        self.replicas.ready()
    }

    /// Samples traces that are older than some time by rules, which may change.
    pub fn sample_traces(&self, rules: watch::Receiver<Arc<TraceRules>>, full_for: HumanDuration) {
        let full_ms = i64::try_from(full_for.as_millis()).unwrap_or(i64::MAX);
        tokio::spawn(sampling::run(self.service.clone(), rules, full_ms, self.shutdown.clone()));
    }

    /// Drains: lets others lead its shards, says goodbye to metadata, stops replication, writes out what is in memory,
    /// closes the log.
    ///
    /// # Errors
    /// [`Error::Storage`] when memory could not be written out; what was acknowledged is in the log all the same.
    pub async fn stop(self) -> Result<(), Error> {
        // Writes are taken until then, so that none waits for longer than the change takes.
        self.replicas.hand_over().await;
        self.draining.store(true, Ordering::Relaxed);
        self.heartbeat.stop().await;
        self.shutdown.trigger();
        let (store, maintenance) = (self.replicas.store.clone(), self.maintenance);
        let flushed = blocking(move || {
            maintenance.stop();
            let flushed = match store.is_replayed() {
                true => store.flush_within(FLUSH_AT_STOP),
                // A stop must not wait for the end of a long replay.
                false => Ok(FlushReport::default()),
            };
            store.close();
            flushed
        });
        let report = flushed.await?;
        tracing::info!(windows = report.windows, bytes = report.bytes, "data node flushed and stopped");
        Ok(())
    }

    /// Ends everything without draining, as a crash would, but lets go of the directory.
    #[cfg(test)]
    pub(crate) async fn kill(self) {
        self.shutdown.trigger();
        drop(self.heartbeat);
        let (store, maintenance) = (self.replicas.store.clone(), self.maintenance);
        blocking(move || {
            maintenance.stop();
            store.close();
        })
        .await;
    }
}

/// Runs a data node in a process of its own: serves gRPC on the listener until shutdown, then drains.
///
/// # Errors
/// As [`start`], and [`Error::Io`] when serving fails.
pub async fn run(config: Config, listener: TcpListener, deps: Deps, shutdown: Shutdown) -> Result<(), Error> {
    let querier = start(config, deps, shutdown.clone()).await?;
    let routes = tonic::service::Routes::new(DataNodeServer::service(querier.service()));
    let served =
        tricord_http_server::serve_grpc(listener, routes, shutdown, tricord_auth::Authenticator::default())
            .await;
    querier.stop().await?;
    served.map_err(|error| Error::Io(error.to_string()))
}

/// Opens the store; `early` leaves it to maintenance to read the shards back, and requests wait for those that they need.
async fn open(config: &Config, early: bool) -> Result<Arc<Store>, Error> {
    let store = config.store()?;
    std::fs::create_dir_all(&store.dir)
        .map_err(|error| Error::Io(format!("cannot make {}: {error}", store.dir.display())))?;
    let open = move || if early { Store::open_early(store) } else { Store::open(store, &tell_progress()) };
    Ok(blocking(open).await?)
}

/// What heartbeats tell, made again and again on another thread than theirs: the store may keep whoever asks it
/// waiting for longer than a node counts as alive. The first report is there when this ends: metadata sends no copy to
/// a disk that it does not know.
async fn keep_reporting(replicas: Arc<Replicas>, dir: PathBuf, shutdown: Shutdown) -> Arc<Mutex<Report>> {
    let make = move || {
        let (replicas, dir) = (replicas.clone(), dir.clone());
        blocking(move || {
            replicas.hold_log();
            report(&replicas, &dir)
        })
    };
    let latest = Arc::new(Mutex::new(make().await));
    let kept = latest.clone();
    tokio::spawn(async move {
        loop {
            tokio::select! {
                () = shutdown.cancelled() => return,
                () = tokio::time::sleep(REPORT_EVERY) => {}
            }
            let report = make().await;
            *kept.lock() = report;
        }
    });
    latest
}

fn report(replicas: &Arc<Replicas>, dir: &Path) -> Report {
    let now_ms = replicas.now_ms();
    let report_of = |handle: Arc<crate::replica::ReplicaHandle>| {
        let status = handle.peek(|machine| machine.status(now_ms));
        ReplicaReport {
            shard: handle.id.0,
            epoch: status.epoch.0,
            durable_seq: status.durable.0,
            committed_seq: status.committed.0,
            series: replicas.store.series_in(handle.id),
            bytes: 0,
            arrived_bytes: handle.arrived_bytes.load(Ordering::Relaxed),
        }
    };
    let stats = replicas.store.stats();
    let (disk_free_bytes, disk_total_bytes) = space(dir);
    replicas.metrics.disk_free.set(i64::try_from(disk_free_bytes).unwrap_or(i64::MAX));
    replicas.metrics.disk_total.set(i64::try_from(disk_total_bytes).unwrap_or(i64::MAX));
    Report {
        replicas: replicas.all().into_iter().map(report_of).collect(),
        disk_used_bytes: stats.disk_bytes + stats.log_bytes,
        disk_free_bytes,
        disk_total_bytes,
        followed_version: replicas.followed_version(),
        tenants: replicas.tenants.report(replicas),
        credentials: Vec::new(),
    }
}

/// Bytes that this process may still write to the file system of a directory, and that file system's size; 0 where that
/// is unknown.
fn space(dir: &Path) -> (u64, u64) {
    let bytes = |blocks: u64, size: u64| blocks.saturating_mul(size);
    rustix::fs::statvfs(dir)
        .map_or((0, 0), |fs| (bytes(fs.f_bavail, fs.f_frsize), bytes(fs.f_blocks, fs.f_frsize)))
}
