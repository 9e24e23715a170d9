//! The data node's implementation of [`DataNode`]. It delegates each call to the writer, the replica manager
//! or the fragment executor.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use tricord_auth::audit_detail;
use tricord_model::{Epoch, ShardId, Tenant};
use tricord_runtime::{FairScheduler, TokenBuckets, TokenRate, blocking, now_ms};
use tricord_wire::proto::datanode as pb;
use tricord_wire::{DataNode, Error, ErrorKind, ResponseStream};

use crate::agent_states::AgentStates;
use crate::cold::ColdTier;
use crate::execution::FragmentExecutor;
use crate::expiry::{Confirmation, ExpiryScheduler};
use crate::ha::HaCoordinator;
use crate::metrics::QuerierMetrics;
use crate::replica::ReplicaManager;
use crate::write::ShardWriter;
use tricord_storage::{self as storage, CleanupReport, CompactionReport, Store};

/// How long a flush request retries the cleanup while deletes are still pending.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(20);
const CLEANUP_RETRY_DELAY: Duration = Duration::from_millis(500);

/// The service through which other roles call this data node.
pub(crate) struct QuerierService {
    pub(crate) replicas: Arc<ReplicaManager>,
    pub(crate) writer: ShardWriter,
    pub(crate) executor: Arc<FragmentExecutor>,
    pub(crate) metrics: QuerierMetrics,
    pub(crate) draining: Arc<AtomicBool>,
    /// The token buckets of the tenants whose rate limit this node tracks, and the origin of their clock.
    pub(crate) rate_limits: (TokenBuckets, Instant),
    pub(crate) ha: Arc<HaCoordinator>,
    pub(crate) agents: AgentStates,
    pub(crate) scheduler: FairScheduler,
    pub(crate) cold: Option<Arc<ColdTier>>,
    pub(crate) expiry: ExpiryScheduler,
}

#[async_trait::async_trait]
impl DataNode for QuerierService {
    async fn write(&self, request: pb::WriteRequest) -> Result<pb::WriteResponse, Error> {
        if self.draining.load(Ordering::Relaxed) {
            return Err(Error::new(ErrorKind::Unavailable, "this data node is shutting down"));
        }
        self.writer.write(request).await
    }

    async fn delete(&self, request: pb::DeleteRequest) -> Result<pb::WriteResponse, Error> {
        if self.draining.load(Ordering::Relaxed) {
            return Err(Error::new(ErrorKind::Unavailable, "this data node is shutting down"));
        }
        self.writer.delete(request).await
    }

    async fn take_rate(&self, request: pb::TakeRateRequest) -> Result<pb::TakeRateResponse, Error> {
        self.replicas.check_recipient(&request.cluster_id, 0)?;
        let rate_limit = TokenRate { rate: request.rate, burst: request.burst };
        if !(rate_limit.rate > 0.0 && rate_limit.burst >= 0.0) {
            return Err(Error::new(
                ErrorKind::Invalid,
                "rate must be positive and burst must not be negative",
            ));
        }
        let (buckets, clock_origin) = &self.rate_limits;
        let taken = buckets.take(&request.tenant, request.items, rate_limit, clock_origin.elapsed());
        let wait_us =
            taken.err().map_or(0, |wait| u64::try_from(wait.as_micros()).unwrap_or(u64::MAX).max(1));
        Ok(pb::TakeRateResponse { wait_us })
    }

    async fn claim_samples(
        &self,
        request: pb::ClaimSamplesRequest,
    ) -> Result<pb::ClaimSamplesResponse, Error> {
        self.replicas.check_recipient(&request.cluster_id, 0)?;
        let shard = ShardId(request.shard);
        self.writer.check_primary(shard, Epoch(request.epoch))?;
        self.ha.recover(&self.replicas, shard).await;

        // Check again, because the primary may have changed during the recovery.
        self.writer.check_primary(shard, Epoch(request.epoch))?;
        self.replicas.check_not_deleted(&Tenant::new(&request.tenant)?)?;
        self.ha.claim(request, now_ms())
    }

    async fn sync_elections(
        &self,
        request: pb::SyncElectionsRequest,
    ) -> Result<pb::SyncElectionsResponse, Error> {
        self.replicas.check_recipient(&request.cluster_id, 0)?;
        let ha = self.ha.clone();
        let replicas = self.replicas.clone();
        blocking(move || ha.handle_sync(&replicas, &request)).await
    }

    async fn sync_agents(&self, request: pb::SyncAgentsRequest) -> Result<pb::SyncAgentsResponse, Error> {
        self.replicas.check_recipient(&request.cluster_id, 0)?;
        self.writer.check_primary(ShardId(request.shard), Epoch(request.epoch))?;
        self.replicas.check_not_deleted(&Tenant::new(&request.tenant)?)?;
        self.agents.sync(&request, now_ms())
    }

    async fn replicate(&self, request: pb::ReplicateRequest) -> Result<pb::ReplicateResponse, Error> {
        let _write = self.scheduler.begin_write();
        self.replicas.series_guard.measure_if_changed();
        self.replicas.replicate(request).await
    }

    async fn beacon(&self, request: pb::BeaconRequest) -> Result<pb::BeaconResponse, Error> {
        self.replicas.handle_heartbeat(&request)
    }

    async fn probe(&self, request: pb::ProbeRequest) -> Result<pb::ProbeResponse, Error> {
        self.replicas.check_recipient(&request.cluster_id, request.to_node)?;
        Ok(pb::ProbeResponse { time_ms: tricord_runtime::system_time_ms(), padding: request.padding })
    }

    async fn checksum(&self, request: pb::ChecksumRequest) -> Result<pb::ChecksumResponse, Error> {
        self.replicas.handle_checksum(request).await
    }

    async fn install_snapshot(
        &self,
        chunks: ResponseStream<pb::SnapshotChunk>,
    ) -> Result<pb::SnapshotResponse, Error> {
        self.replicas.install_snapshot(chunks).await
    }

    async fn backup(&self, request: pb::BackupRequest) -> Result<ResponseStream<pb::SnapshotChunk>, Error> {
        self.replicas.backup(request).await
    }

    async fn restore(
        &self,
        chunks: ResponseStream<pb::SnapshotChunk>,
    ) -> Result<pb::SnapshotResponse, Error> {
        self.replicas.restore(chunks).await
    }

    async fn execute(&self, request: pb::ExecuteRequest) -> Result<ResponseStream<pb::ExecuteChunk>, Error> {
        self.executor.execute(request).await
    }

    async fn flush(&self, request: pb::FlushRequest) -> Result<pb::FlushResponse, Error> {
        if request.confirm_expiry {
            audit_detail("action", "confirm-expiry");
            self.expiry.run_pass(&self.writer, Some(Confirmation::All)).await?;
            tracing::info!("an operator confirmed the deletion of expired data");
            return Ok(pb::FlushResponse::default());
        }

        if request.clean {
            self.expiry.confirm_rules(&self.writer).await?;
        }

        let started = Instant::now();
        loop {
            let is_last_attempt = started.elapsed() > CLEANUP_TIMEOUT;
            let store = self.replicas.store.clone();
            let draining = self.draining.clone();
            let response = blocking(move || flush_store(&store, request, &draining)).await?;
            if let Some(cold) = self.cold.as_ref().filter(|_| request.merge || request.clean) {
                cold.run_now(&self.writer, request.clean).await?;
            }
            // Retry while deletes are pending, because a follower flushes only committed entries and learns
            // the commit position with a delay. A tombstone also stays until its cold objects are rewritten.
            if response.deletes_left == 0 || is_last_attempt {
                return Ok(response);
            }
            tokio::time::sleep(CLEANUP_RETRY_DELAY).await;
        }
    }

    async fn status(&self, request: pb::NodeStatusRequest) -> Result<pb::NodeStatusResponse, Error> {
        let replicas = self.replicas.clone();
        let for_restore = request.restore;
        let expiry_shard = request.expiry_shard.map(ShardId);
        let tenants_after = request.tenants_after.clone();
        let mut status = blocking(move || {
            let mut status = node_status(&replicas);
            if let Some(after) = tenants_after {
                status.tenants = replicas.list_tenants(&after);
            }
            if for_restore {
                replicas.add_restore_status(&mut status);
            }

            let decision = expiry_shard.and_then(|shard| replicas.store.last_expiry(shard));
            status.expiry_time_ms =
                decision.map(|decision| decision.before_ms(&storage::ExpiryTarget::Clock));
            status
        })
        .await;

        if !request.erasure_tenant.is_empty() {
            let tenant = Tenant::from_internal_name(&request.erasure_tenant)?;
            let store = self.replicas.store.clone();
            // The store keeps a replica that is being dropped for longer than the status lists it.
            let dropping = store.shards().len().saturating_sub(status.replicas.len());
            let progress = blocking(move || store.request_scrub(&tenant)).await;
            status.erasing_replicas = progress.on_disk + dropping as u64;
            status.erasing_cold_replicas = progress.in_cold_storage;
        }

        if let Some((cold, probe)) = self.cold.as_ref().zip(request.cold_probe) {
            status.has_cold_probe = Some(cold.has_probe(probe).await);
        }

        status.retention_grace_ms = Some(self.expiry.grace_ms);
        status.has_cold_storage = self.cold.is_some();
        self.replicas.add_cluster_status(&request, &mut status)?;
        Ok(status)
    }
}

/// Flushes the memtables, then compacts and cleans up if the request specifies it.
fn flush_store(
    store: &Store,
    request: pb::FlushRequest,
    draining: &AtomicBool,
) -> Result<pb::FlushResponse, storage::Error> {
    let flushed = store.flush()?;

    let should_continue = |_| !draining.load(Ordering::Relaxed);
    let compacted = if request.merge {
        store.compact(now_ms(), true, &should_continue)?
    } else {
        CompactionReport::default()
    };

    let cleaned = if request.clean {
        store.clean_tombstones(now_ms(), &should_continue)?
    } else {
        CleanupReport::default()
    };
    if cleaned.windows > 0 {
        tracing::info!(windows = cleaned.windows, bytes = cleaned.bytes, "removed deleted data from disk");
    }

    Ok(pb::FlushResponse {
        windows: flushed.windows,
        bytes: flushed.bytes,
        merged: compacted.windows,
        merged_bytes: compacted.bytes,
        deletes_left: cleaned.pending_deletes,
    })
}

fn node_status(replicas: &ReplicaManager) -> pb::NodeStatusResponse {
    let now_ms = replicas.now_ms();
    let replica_status = |handle: Arc<crate::replica::ReplicaHandle>| {
        let status = handle.inspect_machine(|machine| machine.status(now_ms));
        pb::ReplicaStatus {
            shard: handle.id.0,
            epoch: status.epoch.0,
            state: status.role.as_str().to_owned(),
            durable_seq: status.durable.0,
            committed_seq: status.committed.0,
            series: replicas.store.series_count(handle.id),
            span_period_seq: replicas.store.last_span_period_end(handle.id).0,
            ..Default::default()
        }
    };

    pb::NodeStatusResponse {
        node: replicas.node.0,
        replicas: replicas.handles().into_iter().map(replica_status).collect(),
        ..store_status(&replicas.store)
    }
}

/// Returns the status fields that depend only on the store, not on the node's identity.
pub(crate) fn store_status(store: &Store) -> pb::NodeStatusResponse {
    let stats = store.stats();
    pb::NodeStatusResponse {
        disk_bytes: stats.disk_bytes + stats.wal_bytes,
        memory_bytes: stats.memory_bytes,
        format: storage::CURRENT_FORMAT,
        window_ms: store.window_ms(),
        classes: store.classes(),
        resumes_snapshots: true,
        ..Default::default()
    }
}
