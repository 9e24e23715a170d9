//! Lifecycle of a data node: opening the store, registering, serving and draining.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tricord_fragment::LocalNode;
use tricord_http_server::HealthChecks;
use tricord_metadata_client::{
    ClusterHandle, DiskProbe, HeartbeatHandle, HeartbeatReport, NodeAddress, NodeIdentity, ReplicaReport,
};
use tricord_model::HumanDuration;
use tricord_object_storage::StorageLocation;
use tricord_routing::not_finalized_message;
use tricord_runtime::{
    FairScheduler, MemoryBudget, Metrics as Registry, Shutdown, TokenBuckets, blocking, now_ms, sleep_aligned,
};
use tricord_wire::DataNode;

use crate::agent_states::AgentStates;
use crate::cold::{self, ColdTier};
use crate::config::Config;
use crate::error::Error;
use crate::execution::FragmentExecutor;
use crate::expiry::ExpiryScheduler;
use crate::ha::HaCoordinator;
use crate::maintenance::{MaintenanceThreads, replay_progress_logger};
use crate::memory_guard::MemoryGuard;
use crate::metrics::{QuerierMetrics, StoreCollector};
use crate::replica::{ReplicaDeps, ReplicaManager};
use crate::sampling;
use crate::series_guard::SeriesGuard;
use crate::service::QuerierService;
use crate::size_limit::SizeLimiter;
use crate::span_metrics;
use crate::startup_gate::StartupGate;
use crate::store_mirror::StoreMirror;
use crate::tenant_purge::{PurgeReports, TenantPurger};
use crate::trace_rules::TraceRules;
use crate::write::ShardWriter;
use tricord_storage::{FlushReport, PREVIOUS_FORMAT, Store};

/// Registration is retried practically forever, because `tricord cluster recover` needs the nodes that wait for it.
const REGISTER_TIMEOUT: Duration = Duration::from_secs(10 * 365 * 86_400);

/// Time limit for flushing memtables at shutdown. Orchestrators wait two minutes before they kill the
/// process. Unflushed data is replayed from the WAL at the next start.
const SHUTDOWN_FLUSH_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval at which the status report for the metadata service is rebuilt.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// The file that measures the latency of the disk, in the data directory.
const PROBE_FILE: &str = "querier/PROBE";

/// The dependencies that a data node gets from its process.
pub struct QuerierDeps {
    /// Client for the metadata service.
    pub cluster: ClusterHandle,
    /// The process-wide metrics registry.
    pub metrics: Registry,
    /// The process-wide memory budget.
    pub memory: MemoryBudget,
    /// The part of `memory` that queries may use.
    pub query_memory: MemoryBudget,
    /// The CPU scheduler that all roles in the process share.
    pub scheduler: FairScheduler,
    /// The readiness checks of the process. The data node adds the `shards` check.
    pub health: HealthChecks,
    /// The address at which other nodes reach this node. Its role is that of the process: `querier` or `all`.
    pub address: NodeAddress,
    /// Whether this process is the whole cluster at startup. If so, the node accepts requests while it replays the WAL.
    pub is_single_process: bool,
    /// The bucket or directory to which old data moves, if any. Clusters use separate subdirectories of it.
    pub cold_storage: Option<StorageLocation>,
}

/// A running data node.
pub struct Querier {
    service: Arc<QuerierService>,
    pub(crate) replicas: Arc<ReplicaManager>,
    identity: NodeIdentity,
    heartbeat: HeartbeatHandle,
    maintenance: MaintenanceThreads,
    draining: Arc<AtomicBool>,
    shutdown: Shutdown,
}

/// Opens the store, registers with the metadata service, and starts serving the shards that the shard map
/// assigns to this node. The node is added to `deps.cluster` as a local node.
///
/// The node runs until [`Querier::stop`] is called, even if `shutdown` is triggered. If `shutdown` was
/// already triggered at startup, the node starts in the draining state.
///
/// # Errors
/// Returns an [`Error`] if the data directory is locked, has a newer format or is corrupt, or if registration
/// fails.
pub async fn start(config: Config, deps: QuerierDeps, shutdown: Shutdown) -> Result<Querier, Error> {
    start_with_gate(&StartupGate::default(), config, deps, shutdown).await
}

/// Like [`start`], for a process whose port is already open. `gate` forwards requests to the node after it
/// has registered.
///
/// # Errors
/// See [`start`].
pub async fn start_with_gate(
    gate: &StartupGate,
    config: Config,
    deps: QuerierDeps,
    shutdown: Shutdown,
) -> Result<Querier, Error> {
    let metrics = QuerierMetrics::new(&deps.metrics);
    let timing = config.timing()?;

    // In a cluster, replay the WAL before joining. Other replicas serve in the meantime, and their writes
    // would have to wait for this node if it joined earlier.
    let store = open_store(&config, deps.is_single_process).await?;
    if deps.cold_storage.is_none() {
        cold::check_not_required(&store)?;
    }
    deps.metrics.registry().register_collector(Box::new(StoreCollector(store.clone())));

    let dir = config.data_dir.join("querier");
    std::fs::create_dir_all(&dir)
        .map_err(|error| Error::Io(format!("cannot create directory {}: {error}", dir.display())))?;
    let address = NodeAddress { zone: config.zone.clone(), ..deps.address };
    gate.set_unregistered(store.clone(), dir.clone());
    let identity =
        deps.cluster.register(Some(&dir), &address, REGISTER_TIMEOUT).await.map_err(Error::Cluster)?;
    tracing::info!(node = identity.node_id.0, cluster = %identity.cluster_id, "data node registered");

    // Replication continues until the node is drained, which happens after the servers stop accepting
    // requests.
    let background_shutdown = Shutdown::new();
    let ha = Arc::new(HaCoordinator::open(&dir, &deps.metrics));

    let cold_bucket = match deps.cold_storage {
        Some(location) => Some(
            cold::attach(
                &store,
                &location,
                &identity,
                &dir,
                config.cold_tier(),
                &deps.metrics,
                background_shutdown.clone(),
            )
            .await?,
        ),
        None => None,
    };

    store.set_flush_clock(now_ms());

    let series_guard = Arc::new(SeriesGuard::new(store.clone(), config.memory_limit()));
    tokio::spawn(series_guard.clone().run(background_shutdown.clone()));

    let replicas = ReplicaManager::start(ReplicaDeps {
        node: identity.node_id,
        cluster_id: identity.cluster_id.clone(),
        store: store.clone(),
        series_guard: series_guard.clone(),
        cluster: deps.cluster.clone(),
        dir: dir.clone(),
        timing,
        snapshot_bytes_per_s: config.snapshot_bytes_per_s.as_u64(),
        metrics: metrics.clone(),
        shutdown: background_shutdown.clone(),
    });
    tokio::spawn(ha.clone().run(replicas.clone(), background_shutdown.clone()));
    let mirror = StoreMirror::new(deps.cluster.clone(), dir.clone(), replicas.followed_version());
    let mirrored_version = Arc::clone(&mirror.mirrored_version);
    tokio::spawn(mirror.run(deps.is_single_process, background_shutdown.clone()));

    let cold = cold_bucket.map(|bucket| {
        Arc::new(ColdTier::new(bucket, replicas.clone(), config.cold_tier(), background_shutdown.clone()))
    });

    let draining = Arc::new(AtomicBool::new(shutdown.is_triggered()));
    let memory_guard = Arc::new(MemoryGuard::new(
        store.clone(),
        series_guard,
        deps.memory,
        config.memory_limit(),
        config.span_metrics.enabled,
    ));
    let writer = ShardWriter::new(
        replicas.clone(),
        config.write_limits(),
        memory_guard.clone(),
        deps.scheduler.clone(),
        &deps.metrics,
        metrics.clone(),
    );

    let executor = FragmentExecutor::new(
        replicas.clone(),
        config.executor_limits(),
        deps.scheduler.clone(),
        deps.query_memory,
        &deps.metrics,
        metrics.clone(),
    );

    let size_limiter =
        SizeLimiter::new(replicas.clone(), deps.cluster.clone(), config.retention_size, &deps.metrics);
    let expiry =
        ExpiryScheduler::new(replicas.clone(), config.expiry()?, size_limiter.subscribe(), &deps.metrics);
    tokio::spawn(size_limiter.run(background_shutdown.clone()));

    let service = Arc::new(QuerierService {
        scheduler: deps.scheduler.clone(),
        replicas: replicas.clone(),
        writer,
        executor: Arc::new(executor),
        metrics: metrics.clone(),
        draining: draining.clone(),
        rate_limits: (TokenBuckets::default(), std::time::Instant::now()),
        ha,
        agents: AgentStates::new(&deps.metrics),
        cold: cold.clone(),
        expiry,
    });
    gate.open(service.clone());

    let expiry_service = service.clone();
    let expiry_shutdown = background_shutdown.clone();
    tokio::spawn(async move { expiry_service.expiry.run(&expiry_service.writer, expiry_shutdown).await });

    let cleanup_service = service.clone();
    let cleanup_shutdown = background_shutdown.clone();
    tokio::spawn(async move { cleanup_service.writer.run_idle_eviction(cleanup_shutdown).await });
    if let Some(cold) = cold {
        tokio::spawn(cold.clone().run_claims());
        let service = service.clone();
        tokio::spawn(async move { cold.run(&service.writer).await });
    }

    deps.cluster.set_local(identity.node_id, service.clone());
    if !config.checksum_interval.is_zero() {
        tokio::spawn(replicas.clone().compare_checksums(config.checksum_interval.into()));
    }

    // This also runs if span metrics are disabled, because spans from before then stay in the WAL until counted.
    tokio::spawn(span_metrics::run(
        service.clone(),
        deps.cluster.clone(),
        config.span_metrics.clone(),
        config.max_concurrent_writes,
        background_shutdown.clone(),
    ));

    let purge_reports = PurgeReports::default();
    let purger = TenantPurger {
        service: service.clone(),
        cluster: deps.cluster.clone(),
        dir,
        mirrored_version,
        compaction_bytes_per_s: config.merge_bytes_per_s.as_u64(),
        reports: purge_reports.clone(),
        shutdown: background_shutdown.clone(),
    };
    tokio::spawn(purger.run());

    let latest_report =
        spawn_reporter(replicas.clone(), config.data_dir.clone(), background_shutdown.clone()).await;
    let report = move || HeartbeatReport {
        tenant_purges: purge_reports.lock().clone(),
        ..latest_report.lock().clone()
    };
    let heartbeat = deps.cluster.start_heartbeat(&identity, &address, report).map_err(Error::Cluster)?;
    let health_replicas = replicas.clone();
    deps.health.add_check("shards", move || health_replicas.check_ready());

    let maintenance =
        MaintenanceThreads::start(store, memory_guard, metrics, config.merge_bytes_per_s.as_u64())?;
    Ok(Querier {
        service,
        replicas,
        identity,
        heartbeat,
        maintenance,
        draining,
        shutdown: background_shutdown,
    })
}

impl Querier {
    /// Returns the service that other roles call.
    #[must_use]
    pub fn service(&self) -> Arc<dyn DataNode> {
        self.service.clone()
    }

    /// Returns the interface through which a proxy in this process runs fragments without encoding a request.
    #[must_use]
    pub fn local(&self) -> Arc<dyn LocalNode> {
        self.service.executor.clone()
    }

    /// Returns a function that reports whether the WAL replay has finished. It does not keep the store open.
    pub fn replay_check(&self) -> impl Fn() -> bool + Send + Sync + use<> {
        let store = Arc::downgrade(&self.replicas.store);
        move || store.upgrade().is_none_or(|store| store.is_replayed())
    }

    /// Returns a function that checks the WAL and syncs a small file. Unlike the syncs of the WAL, that takes the same
    /// time on a busy and on a demoted node. It does not keep the store open.
    #[must_use]
    pub fn disk_probe(&self, data_dir: &Path) -> DiskProbe {
        let store = Arc::downgrade(&self.replicas.store);
        let path = data_dir.join(PROBE_FILE);
        let sync_file = move || {
            let mut file = File::options().write(true).create(true).truncate(false).open(&path)?;
            file.write_all(b"\n")?;
            file.sync_data()
        };

        Arc::new(move || {
            let wal_failure = store.upgrade().and_then(|store| store.wal_failure());
            match wal_failure {
                Some(error) => Err(error.to_string()),
                None => sync_file().map_err(|error| error.to_string()),
            }
        })
    }

    /// Returns the node's identity.
    #[must_use]
    pub fn identity(&self) -> &NodeIdentity {
        &self.identity
    }

    /// Starts sampling traces that are older than `sample_after`. `rules` may change while the node runs.
    pub fn sample_traces(&self, rules: watch::Receiver<Arc<TraceRules>>, sample_after: HumanDuration) {
        let sample_after_ms = i64::try_from(sample_after.as_millis()).unwrap_or(i64::MAX);
        self.service.expiry.trace_rules.get_or_init(|| rules.clone());
        tokio::spawn(sampling::run(self.service.clone(), rules, sample_after_ms, self.shutdown.clone()));
    }

    /// Drains the node: hands over its shards, stops the heartbeats to the metadata service, stops
    /// replication, flushes the memtables and closes the WAL.
    ///
    /// # Errors
    /// Returns [`Error::Storage`] if the flush fails. Acknowledged writes are still in the WAL.
    pub async fn stop(self) -> Result<(), Error> {
        self.service.ha.copy_to_followers(&self.replicas).await;
        // Accept writes during the handover, so that no write is delayed by more than the change of primary.
        self.replicas.hand_over().await;
        self.draining.store(true, Ordering::Relaxed);
        self.heartbeat.stop().await;
        self.shutdown.trigger();

        let store = self.replicas.store.clone();
        let maintenance = self.maintenance;
        let ha = self.service.ha.clone();
        let flushed = blocking(move || {
            ha.save();
            maintenance.stop();
            let flushed = if store.is_replayed() {
                store.flush_within(SHUTDOWN_FLUSH_TIMEOUT)
            } else {
                // Shutdown must not wait for a long replay to finish.
                Ok(FlushReport::default())
            };
            store.close();
            flushed
        });

        let report = flushed.await?;
        tracing::info!(windows = report.windows, bytes = report.bytes, "data node flushed and stopped");
        Ok(())
    }

    /// Simulates a crash: stops without draining, but releases the data directory.
    #[cfg(test)]
    pub(crate) async fn kill(self) {
        self.shutdown.trigger();
        drop(self.heartbeat);
        let store = self.replicas.store.clone();
        let maintenance = self.maintenance;
        blocking(move || {
            maintenance.stop();
            store.close();
        })
        .await;
    }
}

/// Opens the store. With `defer_replay`, the maintenance thread replays the WAL, and requests wait only for
/// the shards that they need.
async fn open_store(config: &Config, defer_replay: bool) -> Result<Arc<Store>, Error> {
    let store_config = config.store_config()?;
    std::fs::create_dir_all(&store_config.dir).map_err(|error| {
        Error::Io(format!("cannot create directory {}: {error}", store_config.dir.display()))
    })?;
    let has_class_changes = !config.previous_classes.is_empty();
    blocking(move || {
        let store = if defer_replay {
            Store::open_with_deferred_replay(store_config)?
        } else {
            Store::open(store_config, &replay_progress_logger())?
        };

        // The previous release would delete such a tenant's stored data when the shorter class expires.
        if has_class_changes
            && store.format() <= PREVIOUS_FORMAT
            && let Some(tenant) = store.find_tenant_moved_to_longer_class()?
        {
            let feature = format!("a longer retention class for the tenant {tenant}");
            let message = not_finalized_message(&feature);
            return Err(Error::Config(format!("undo the change of retention_class first: {message}")));
        }
        Ok(store)
    })
    .await
}

/// Spawns a task that periodically rebuilds the status report that heartbeats send, and returns the latest
/// report.
///
/// The heartbeat thread cannot build the report itself, because the store may block a caller for longer than
/// the liveness timeout. The first report is built before this function returns, because the metadata service
/// assigns no replicas to a node whose disk size is unknown.
async fn spawn_reporter(
    replicas: Arc<ReplicaManager>,
    dir: PathBuf,
    shutdown: Shutdown,
) -> Arc<Mutex<HeartbeatReport>> {
    let refresh = move || {
        let replicas = replicas.clone();
        let dir = dir.clone();
        blocking(move || {
            replicas.retain_wal_for_followers();
            build_report(&replicas, &dir)
        })
    };

    let latest_report = Arc::new(Mutex::new(refresh().await));
    let shared = latest_report.clone();
    tokio::spawn(async move {
        loop {
            tokio::select! {
                () = shutdown.cancelled() => return,
                () = sleep_aligned(REPORT_INTERVAL) => {}
            }
            let report = refresh().await;
            *shared.lock() = report;
        }
    });

    latest_report
}

fn build_report(replicas: &Arc<ReplicaManager>, dir: &Path) -> HeartbeatReport {
    let now_ms = replicas.now_ms();
    let replica_report = |handle: Arc<crate::replica::ReplicaHandle>| {
        let status = handle.inspect_machine(|machine| machine.status(now_ms));
        ReplicaReport {
            shard: handle.id.0,
            epoch: status.epoch.0,
            durable_seq: status.durable.0,
            committed_seq: status.committed.0,
            series: replicas.store.series_count(handle.id),
            bytes: 0,
            arrived_bytes: handle.snapshot_received_bytes.load(Ordering::Relaxed),
            snapshots: handle.joiner_copies.reports(),
        }
    };

    let stats = replicas.store.stats();
    let (disk_free_bytes, disk_total_bytes) = disk_space(dir);
    replicas.metrics.disk_free.set(i64::try_from(disk_free_bytes).unwrap_or(i64::MAX));
    replicas.metrics.disk_total.set(i64::try_from(disk_total_bytes).unwrap_or(i64::MAX));

    let retry_warning = (stats.retry_covered_ms < tricord_storage::RETRY_PERIOD_MS.unsigned_abs()).then_some(
        "a data node detects retries of its busiest tenant for less than 10 minutes \
         (tricord_querier_retry_detection_seconds); send larger batches or raise memory_limit",
    );

    HeartbeatReport {
        warnings: Vec::from_iter(retry_warning.map(str::to_owned)),
        problems: Vec::from_iter(replicas.series_guard.describe_problem(replicas.node)),
        replicas: replicas.handles().into_iter().map(replica_report).collect(),
        disk_used_bytes: stats.disk_bytes + stats.wal_bytes,
        disk_free_bytes,
        disk_total_bytes,
        followed_version: replicas.followed_version(),
        tenants: replicas.tenants.report(replicas),
        ..HeartbeatReport::default()
    }
}

/// Returns the available and total bytes of the file system that contains `dir`, or zeros if they are
/// unknown.
fn disk_space(dir: &Path) -> (u64, u64) {
    let bytes = |blocks: u64, size: u64| blocks.saturating_mul(size);
    rustix::fs::statvfs(dir)
        .map_or((0, 0), |fs| (bytes(fs.f_bavail, fs.f_frsize), bytes(fs.f_blocks, fs.f_frsize)))
}
