//! The data node's implementation of [`DataNode`]. It delegates each call to the writer, the replica manager
//! or the fragment executor.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use tricord_runtime::{FairScheduler, Rate, TokenBuckets, blocking, now_ms};
use tricord_wire::proto::datanode as pb;
use tricord_wire::{DataNode, Error, ErrorKind, ResponseStream};

use crate::execution::FragmentExecutor;
use crate::metrics::Metrics;
use crate::replica::Replicas;
use crate::write::Writer;
use tricord_storage::{self as storage, CleanReport, MergeReport, Store};

/// How long a flush request retries the cleanup while deletes are still pending.
const MAX_CLEAN_WAIT: Duration = Duration::from_secs(20);
const CLEAN_AGAIN: Duration = Duration::from_millis(500);

/// The service through which other roles call this data node.
pub(crate) struct Service {
    pub(crate) replicas: Arc<Replicas>,
    pub(crate) writer: Writer,
    pub(crate) executor: Arc<FragmentExecutor>,
    pub(crate) metrics: Metrics,
    pub(crate) draining: Arc<AtomicBool>,
    /// The token buckets of the tenants whose rate limit this node tracks, and the origin of their clock.
    pub(crate) rates: (TokenBuckets, Instant),
    pub(crate) scheduler: FairScheduler,
}

#[async_trait::async_trait]
impl DataNode for Service {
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
        self.replicas.check_meant(&request.cluster_id, 0)?;
        let allowed = Rate { rate: request.rate, burst: request.burst };
        if !(allowed.rate > 0.0 && allowed.burst >= 0.0) {
            return Err(Error::new(ErrorKind::Invalid, "a rate must be above 0, and its burst not below"));
        }
        let (rates, started) = &self.rates;
        let taken = rates.take(&request.tenant, request.items, allowed, started.elapsed());
        let wait_us =
            taken.err().map_or(0, |wait| u64::try_from(wait.as_micros()).unwrap_or(u64::MAX).max(1));
        Ok(pb::TakeRateResponse { wait_us })
    }

    async fn replicate(&self, request: pb::ReplicateRequest) -> Result<pb::ReplicateResponse, Error> {
        let _write = self.scheduler.begin_write();
        self.replicas.replicate(request).await
    }

    async fn beacon(&self, request: pb::BeaconRequest) -> Result<pb::BeaconResponse, Error> {
        self.replicas.answer_heartbeat(&request)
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
        let started = Instant::now();
        loop {
            let (store, draining) = (self.replicas.store.clone(), self.draining.clone());
            let answer = blocking(move || flush(&store, request, &draining)).await?;
            // A follower learns the commit position with a delay, and flushes only committed entries.
            if answer.deletes_left == 0 || started.elapsed() > MAX_CLEAN_WAIT {
                return Ok(answer);
            }
            tokio::time::sleep(CLEAN_AGAIN).await;
        }
    }

    async fn status(&self, request: pb::NodeStatusRequest) -> Result<pb::NodeStatusResponse, Error> {
        let replicas = self.replicas.clone();
        let for_restore = request.restore;
        let mut status = blocking(move || {
            let mut status = status(&replicas);
            if for_restore {
                replicas.add_restore_status(&mut status);
            }
            status
        })
        .await;
        self.replicas.bear_witness(&request, &mut status)?;
        Ok(status)
    }
}

/// Flushes the memtables, then compacts and cleans up if the request specifies it.
fn flush(
    store: &Store,
    request: pb::FlushRequest,
    draining: &AtomicBool,
) -> Result<pb::FlushResponse, storage::Error> {
    let flushed = store.flush()?;
    let goes_on = |_| !draining.load(Ordering::Relaxed);
    let merged = match request.merge {
        true => store.merge(now_ms(), true, &goes_on)?,
        false => MergeReport::default(),
    };
    let cleaned = match request.clean {
        true => store.clean(now_ms(), &goes_on)?,
        false => CleanReport::default(),
    };
    if cleaned.windows > 0 {
        tracing::info!(
            windows = cleaned.windows,
            bytes = cleaned.bytes,
            "what was deleted is removed from disk"
        );
    }
    Ok(pb::FlushResponse {
        windows: flushed.windows,
        bytes: flushed.bytes,
        merged: merged.windows,
        merged_bytes: merged.bytes,
        deletes_left: cleaned.left,
    })
}

fn status(replicas: &Replicas) -> pb::NodeStatusResponse {
    let now_ms = replicas.now_ms();
    let status_of = |handle: Arc<crate::replica::ReplicaHandle>| {
        let status = handle.peek(|machine| machine.status(now_ms));
        pb::ReplicaStatus {
            shard: handle.id.0,
            epoch: status.epoch.0,
            state: status.role.as_str().to_owned(),
            durable_seq: status.durable.0,
            committed_seq: status.committed.0,
            series: replicas.store.series_in(handle.id),
            span_period_seq: replicas.store.last_span_period_end(handle.id).0,
            ..Default::default()
        }
    };
    pb::NodeStatusResponse {
        node: replicas.node.0,
        replicas: replicas.all().into_iter().map(status_of).collect(),
        ..store_status(&replicas.store)
    }
}

/// Returns the status fields that depend only on the store, not on the node's identity.
pub(crate) fn store_status(store: &Store) -> pb::NodeStatusResponse {
    let stats = store.stats();
    let (format, window_ms) = store.layout();
    pb::NodeStatusResponse {
        disk_bytes: stats.disk_bytes + stats.log_bytes,
        memory_bytes: stats.memory_bytes,
        format,
        window_ms,
        classes: store.classes(),
        ..Default::default()
    }
}
