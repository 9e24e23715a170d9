//! The data node's interface to the other roles: each call checked, then handed to writing, replication or execution.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use tokio::time::timeout;
use tracing::Instrument;
use tricord_fragment::Fragment;
use tricord_model::{Epoch, ShardId, Tenant};
use tricord_runtime::{Rate, Rates, blocking, fair, now_ms};
use tricord_wire::proto::datanode as pb;
use tricord_wire::{DataNode, Error, ErrorKind, ResponseStream};

use crate::metrics::Metrics;
use crate::outgoing::{Form, Outgoing};
use crate::replica::Replicas;
use crate::task::{Quick, Task, Threads, work_off};
use crate::write::Writer;
use tricord_storage::{self as storage, CleanReport, MergeReport, Store};

/// How long a fragment may run when its caller names no limit.
const MAX_QUERY_TIME: Duration = Duration::from_secs(120);

/// How long cleaning tries again while deletes are left, and after which wait.
const MAX_CLEAN_WAIT: Duration = Duration::from_secs(20);
const CLEAN_AGAIN: Duration = Duration::from_millis(500);

/// A data node.
pub(crate) struct Service {
    pub(crate) replicas: Arc<Replicas>,
    pub(crate) writer: Writer,
    pub(crate) threads: Threads,
    pub(crate) quick: Quick,
    pub(crate) max_queued: usize,
    pub(crate) metrics: Metrics,
    pub(crate) draining: Arc<AtomicBool>,
    /// What tenants may send, of those whose rate is counted here, and the clock for it.
    pub(crate) rates: (Rates, Instant),
}

/// Stops a query whose caller is gone or whose time is over.
struct CancelOnDrop(Arc<AtomicBool>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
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
        let _write = fair::Write::begin();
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
        let started = Instant::now();
        let span = request_span(&request);
        let tenant = request.tenant.clone();
        let result = fair::working_for(&tenant, self.run(request)).instrument(span).await;
        self.metrics.query(result.as_ref().map_or_else(|error| error.kind.as_str(), |_| "answered"));
        self.metrics.query_seconds.observe(started.elapsed().as_secs_f64());
        let answer = result?;
        self.metrics.partial_bytes.observe(answer.len() as f64);
        Ok(answer.into_messages())
    }

    async fn flush(&self, request: pb::FlushRequest) -> Result<pb::FlushResponse, Error> {
        let started = Instant::now();
        loop {
            let (store, draining) = (self.replicas.store.clone(), self.draining.clone());
            let answer = blocking(move || flush(&store, request, &draining)).await?;
            // A follower learns a little later that an entry is committed, and writes out nothing before.
            if answer.deletes_left == 0 || started.elapsed() > MAX_CLEAN_WAIT {
                return Ok(answer);
            }
            tokio::time::sleep(CLEAN_AGAIN).await;
        }
    }

    async fn status(&self, request: pb::NodeStatusRequest) -> Result<pb::NodeStatusResponse, Error> {
        let replicas = self.replicas.clone();
        let mut status = blocking(move || status(&replicas)).await;
        self.replicas.bear_witness(&request, &mut status)?;
        Ok(status)
    }
}

impl Service {
    /// Answers a fragment.
    async fn run(&self, request: pb::ExecuteRequest) -> Result<Outgoing, Error> {
        self.replicas.check_meant(&request.cluster_id, 0)?;
        let invalid = |error: String| Error::new(ErrorKind::Invalid, error);
        let tenant = Tenant::new(&request.tenant)?;
        let form = Form { uncompressed: request.uncompressed, in_parts: request.in_parts };
        let fragment = Fragment::decode(&request.fragment).map_err(|error| invalid(error.to_string()))?;
        let shards: Vec<(ShardId, Epoch)> =
            request.shards.iter().map(|part| (ShardId(part.shard), Epoch(part.epoch))).collect();
        let may_be_behind = request.may_be_behind;
        self.replicas.all_readable(&shards, may_be_behind)?;
        if self.threads.computing.waiting() >= self.max_queued {
            let text = "too many query fragments wait on this data node: come back shortly";
            return Err(Error::overloaded(text, Duration::from_secs(1)));
        }
        let cancelled = Arc::new(AtomicBool::new(false));
        let _guard = CancelOnDrop(cancelled.clone());
        let limit = match request.timeout_ms {
            0 => MAX_QUERY_TIME,
            ms => Duration::from_millis(ms).min(MAX_QUERY_TIME),
        };
        let ids: Vec<ShardId> = shards.iter().map(|(shard, _)| *shard).collect();
        let store = self.replicas.store.clone();
        let max_bytes = fragment.limits.max_bytes;
        let shape = self.quick.shape(&tenant, ids.len(), &fragment);
        let was_quick = shape.is_some_and(|shape| self.quick.begin(shape));
        let task = Task::new(store, tenant, &ids, fragment, cancelled)?.expected_quick(was_quick);
        let started = Instant::now();
        let finish = move |task: &Task| {
            let mut partial = task.finish()?;
            partial.stats.micros = started.elapsed().as_micros() as u64;
            fair::let_others_pass();
            Outgoing::new(partial, max_bytes, form)
        };
        let work = work_off(task, &self.threads, self.metrics.cancelled.clone(), finish);
        let late = |_| Error::new(ErrorKind::Timeout, format!("a query fragment took longer than {limit:?}"));
        let answer = timeout(limit, work).await.map_err(late)??;
        shape.into_iter().for_each(|shape| self.quick.end(shape, started.elapsed()));
        // This process may have been stopped meanwhile, and others may have gone on without it.
        self.replicas.all_readable(&shards, may_be_behind)?;
        Ok(answer)
    }
}

/// Writes out what is in memory, and merges and cleans where that is asked for.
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

/// The span of a fragment, which continues the caller's trace.
fn request_span(request: &pb::ExecuteRequest) -> tracing::Span {
    if request.traceparent.is_empty() {
        return tracing::Span::none();
    }
    tracing::info_span!(
        target: "tricord::request",
        "execute",
        otel.name = "execute fragment",
        otel.kind = "server",
        tenant = %request.tenant,
        traceparent = %request.traceparent,
        shards = request.shards.len(),
    )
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
            ..Default::default()
        }
    };
    pb::NodeStatusResponse {
        node: replicas.node.0,
        replicas: replicas.all().into_iter().map(status_of).collect(),
        ..store_status(&replicas.store)
    }
}

/// What a node's status says of its store, whoever the node is.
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
