//! The write path on a shard's primary. A write is validated and appended to the WAL under the shard's
//! `append_lock`, and is acknowledged when every in-sync replica has stored it.
//!
//! [`ShardWriter`] admits a request and chooses its thread, `job` appends it, and `outcome` waits for the replicas.

mod background;
mod delete;
mod evict_idle;
mod group_commit;
mod job;
mod outcome;
mod restored;
mod span_periods;
mod stale_markers;

use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tricord_model::{BatchView, Epoch, ShardId, Tenant};
use tricord_replication::{ShardStateMachine, WriteRejection};
use tricord_runtime::{BlockingPool, FairScheduler, Metrics as Registry};
use tricord_storage::WriteCounts;
use tricord_wire::proto::datanode as pb;
use tricord_wire::{Error, ErrorKind};

use crate::memory_guard::MemoryGuard;
use crate::metrics::QuerierMetrics;
use crate::replica::{ReplicaManager, shard_not_hosted};
use group_commit::GroupCommitQueue;
use job::{WalWakeGuard, WriteJob};
use outcome::{AppendOutcome, wait_for_acks};
pub(crate) use span_periods::SpanPeriodEnd;

/// Estimated memory use of an in-flight write, as a multiple of its encoded size.
const BATCH_MEMORY_FACTOR: u64 = 3;
/// Requests up to this size are validated on the receiving thread, because a handoff to the pool would take
/// about as long.
const MAX_INLINE_BYTES: u64 = 256 << 10;
/// Validating a request of this size takes less time than moving the thread's other tasks to another thread.
const MAX_NONBLOCKING_BYTES: u64 = 32 << 10;
/// Retry delay suggested to a client whose write was rejected temporarily.
const RETRY_AFTER: Duration = Duration::from_millis(500);
/// Maximum time for which a write waits for memory. It never waits for more than half of its timeout.
const MEMORY_WAIT_TIMEOUT: Duration = Duration::from_secs(2);

/// The settings of a [`ShardWriter`].
pub(crate) struct WriteLimits {
    pub(crate) max_concurrent: usize,
    pub(crate) timeout: Duration,
    pub(crate) groups_internal_writes: bool,
}

/// Accepts writes and deletes for the shards on this node.
pub(crate) struct ShardWriter {
    replicas: Arc<ReplicaManager>,
    /// Threads for validation. It is CPU-bound, so the pool is only slightly larger than the CPU count.
    pool: BlockingPool,
    /// Groups the internal writes that arrive within one timer tick, such as the span metrics of many tenants.
    internal_group_commit: Option<Arc<GroupCommitQueue>>,
    in_flight: Arc<Semaphore>,
    pub(crate) memory: Arc<MemoryGuard>,
    write_timeout: Duration,
    metrics: QuerierMetrics,
    scheduler: FairScheduler,
}

impl ShardWriter {
    pub(crate) fn new(
        replicas: Arc<ReplicaManager>,
        limits: WriteLimits,
        memory: Arc<MemoryGuard>,
        scheduler: FairScheduler,
        registry: &Registry,
        metrics: QuerierMetrics,
    ) -> Self {
        let threads = std::thread::available_parallelism().map_or(4, |n| n.get() + 2);
        let pool = BlockingPool::with_metrics("writes", threads, registry);

        let new_queue = || {
            let store = Arc::clone(&replicas.store);
            let hosted = Arc::clone(&replicas);
            GroupCommitQueue::new(
                pool.clone(),
                scheduler.clone(),
                move |shard| hosted.shard(shard).is_some_and(|handle| handle.append_lock.is_locked()),
                move || store.wake_wal(),
            )
        };
        let internal_group_commit = limits.groups_internal_writes.then(new_queue);

        Self {
            replicas,
            scheduler,
            pool,
            internal_group_commit,
            in_flight: Arc::new(Semaphore::new(limits.max_concurrent.max(1))),
            memory,
            write_timeout: limits.timeout.max(Duration::from_millis(1)),
            metrics,
        }
    }

    /// Writes a batch to each shard in the request. Each shard succeeds or fails independently.
    pub(crate) async fn write(&self, request: pb::WriteRequest) -> Result<pb::WriteResponse, Error> {
        let started = Instant::now();
        self.replicas.check_recipient(&request.cluster_id, 0)?;
        let tenant = Tenant::from_internal_name(&request.tenant)?;
        let bytes: u64 = request.shards.iter().map(|part| part.batch.len() as u64).sum();
        self.metrics.write_bytes.observe(bytes as f64);

        let shards: Vec<u32> = request.shards.iter().map(|part| part.shard).collect();
        let restore = request.restore();
        let job = WriteJob { restore, ..self.admit(tenant, bytes)? };
        if job.is_throttled(request.internal) {
            self.wait_for_memory(&request, started).await?;
        }

        let timeout = self.effective_timeout(request.timeout_ms);
        let deadline = started + timeout;
        let run_inline = bytes <= MAX_INLINE_BYTES && self.replicas.store.is_replayed();
        let group = self.internal_group_commit.as_ref().filter(|_| run_inline && request.internal);
        let may_read_disk =
            restore != pb::RestoreKind::None || request.shards.iter().any(|part| part.continuation.is_some());

        let scheduler = self.scheduler.clone();
        let validate = move || -> Vec<AppendOutcome> {
            scheduler.run_write(&job.tenant, || {
                request.shards.into_iter().map(|part| job.start_write(part, request.internal)).collect()
            })
        };

        let results = if let Some(queue) = group {
            self.metrics.delayed_writes.inc();
            let shard_ids = shards.iter().copied().map(ShardId).collect();
            queue.run(started, shard_ids, move || wait_for_acks(validate(), deadline)).await?
        } else {
            let _write = self.scheduler.begin_write();
            let is_short = run_inline && bytes <= MAX_NONBLOCKING_BYTES && !may_read_disk;
            let parts = if is_short && shards.iter().all(|shard| self.is_uncontended(ShardId(*shard))) {
                let _wake = WalWakeGuard(&self.replicas.store);
                validate()
            } else {
                self.append_on_pool(run_inline, validate).await
            };
            wait_for_acks(parts, deadline).await
        };
        let response = self.build_response(shards, results);

        self.replicas.series_guard.measure_if_changed();
        let counts = response.shards.iter().filter_map(|result| result.counts.as_ref());
        self.memory.spans.record(counts.map(|counts| counts.spans).sum(), bytes);
        self.metrics.write_seconds.observe(started.elapsed().as_secs_f64());
        Ok(response)
    }

    /// Returns whether a write would get a shard's locks immediately. Another holder might be waiting for the disk.
    fn is_uncontended(&self, shard: ShardId) -> bool {
        self.replicas.shard(shard).is_some_and(|handle| !handle.append_lock.is_locked())
            && !self.replicas.store.is_locked(shard)
    }

    /// Waits briefly for a flush if the memtables are full. Spans also wait for a full period to end.
    async fn wait_for_memory(&self, request: &pb::WriteRequest, started: Instant) -> Result<(), Error> {
        let deadline = started + MEMORY_WAIT_TIMEOUT.min(self.effective_timeout(request.timeout_ms) / 2);
        let has_spans =
            |part: &pb::ShardWrite| BatchView::read(&part.batch).is_ok_and(|batch| !batch.spans.is_empty());
        if self.memory.spans.is_period_full() && request.shards.first().is_some_and(has_spans) {
            self.memory.wait_for_span_period(deadline).await;
        }
        if self.memory.wait_for_memtables(deadline).await { Ok(()) } else { Err(memory_limit_error()) }
    }

    /// Returns the timeout of a request. `timeout_ms` is the caller's timeout, or 0 if it has none.
    fn effective_timeout(&self, timeout_ms: u64) -> Duration {
        let requested = Duration::from_millis(timeout_ms);
        if requested.is_zero() { self.write_timeout } else { requested.min(self.write_timeout) }
    }

    /// Checks that this node is the shard's primary in `epoch` and currently accepts writes.
    pub(crate) fn check_primary(&self, shard: ShardId, epoch: Epoch) -> Result<(), Error> {
        let handle = self.replicas.shard(shard).ok_or_else(|| shard_not_hosted(shard))?;
        let now_ms = self.replicas.now_ms();
        handle.inspect_machine(|machine: &ShardStateMachine| {
            machine.check_writable(now_ms, epoch).map_err(|reason| rejection_error(shard, reason))
        })
    }

    /// Runs `validate`, which appends each shard's part, on the pool, and then wakes the WAL writer.
    async fn append_on_pool(
        &self,
        run_inline: bool,
        validate: impl FnOnce() -> Vec<AppendOutcome> + Send + 'static,
    ) -> Vec<AppendOutcome> {
        let replicas = self.replicas.clone();
        // Once started, validation continues even if the caller disconnects, so that every appended entry is
        // recorded.
        let validate = move || {
            let _wake = WalWakeGuard(&replicas.store);
            validate()
        };

        if run_inline { self.pool.run_in_place(validate).await } else { self.pool.run(validate).await }
    }

    fn build_response(
        &self,
        shards: Vec<u32>,
        results: Vec<Result<WriteCounts, Error>>,
    ) -> pb::WriteResponse {
        let results =
            shards.into_iter().zip(results).map(|(shard, result)| self.record_result(shard, result));
        pb::WriteResponse { shards: results.collect() }
    }

    fn admit(&self, tenant: Tenant, bytes: u64) -> Result<WriteJob, Error> {
        let permit = self.in_flight.clone().try_acquire_owned().map_err(|_| {
            Error::overloaded(
                "too many concurrent writes on this data node; retry later or raise \
                 querier.max_concurrent_writes",
                RETRY_AFTER,
            )
        })?;
        let reservation = self
            .memory
            .budget
            .try_reserve(bytes.saturating_mul(BATCH_MEMORY_FACTOR))
            .ok_or_else(memory_limit_error)?;
        let admission = Arc::new((permit, reservation));
        let replicas = self.replicas.clone();
        Ok(WriteJob {
            replicas,
            tenant,
            restore: pb::RestoreKind::None,
            admission,
            runtime: Handle::current(),
        })
    }

    fn record_result(&self, shard: u32, outcome: Result<WriteCounts, Error>) -> pb::ShardWriteResult {
        match outcome {
            Ok(counts) => {
                self.metrics.record_write("acknowledged");
                self.metrics.samples.inc_by(counts.samples + counts.histograms);
                self.metrics.spans.inc_by(counts.spans);
                self.metrics.logs.inc_by(counts.logs);
                self.metrics.profiles.inc_by(counts.profiles);
                self.metrics.record_rejected("samples", counts.rejected_samples);
                self.metrics.record_rejected("exemplars", counts.rejected_exemplars);
                self.metrics.record_rejected("spans", counts.rejected_spans);
                self.metrics.record_rejected("log_records", counts.rejected_logs);
                self.metrics.record_rejected("profiles", counts.rejected_profiles);
                pb::ShardWriteResult { shard, failure: None, counts: Some(counts_to_proto(counts)) }
            }
            Err(error) => {
                self.metrics.record_write(error.kind.as_str());
                pb::ShardWriteResult { shard, failure: Some(error.to_failure()), counts: None }
            }
        }
    }
}

fn memory_limit_error() -> Error {
    Error::overloaded("this data node has reached its memory limit; retry later", RETRY_AFTER)
}

fn rejection_error(shard: ShardId, reason: WriteRejection) -> Error {
    let kind = match reason {
        WriteRejection::StaleEpoch(_) => ErrorKind::StaleEpoch,
        WriteRejection::NotPrimary | WriteRejection::NotReady => ErrorKind::NotServing,
        WriteRejection::TooFewReplicas(..) | WriteRejection::LeaseExpired | WriteRejection::LogFailed => {
            ErrorKind::Unavailable
        }
    };
    // The query engine strips the `shard N: ` prefix, also from errors of other versions. Do not change it.
    Error { kind, message: format!("shard {shard}: {reason}"), retry_after: Some(RETRY_AFTER) }
}

fn counts_to_proto(counts: WriteCounts) -> pb::WriteCounts {
    pb::WriteCounts {
        samples: counts.samples,
        histograms: counts.histograms,
        exemplars: counts.exemplars,
        spans: counts.spans,
        rejected_samples: counts.rejected_samples,
        rejected_exemplars: counts.rejected_exemplars,
        rejected_spans: counts.rejected_spans,
        reasons: counts.reasons,
        refused_series: counts.rejected_series_indexes,
        rejected_logs: counts.rejected_logs,
        accepted_logs: counts
            .accepted_log_range_ms
            .map(|times| pb::TimeRange { first_ms: *times.start(), last_ms: *times.end() }),
        series: counts.series,
        over_series: counts.over_series_limit,
        profiles: counts.profiles,
        rejected_profiles: counts.rejected_profiles,
    }
}
