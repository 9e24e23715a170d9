//! The write path on a shard's primary. A write is validated and appended to the WAL under the shard's
//! `append_lock`, and is acknowledged when every in-sync replica has stored it.

mod forget;
mod sampling;
mod span_periods;

use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};
use tricord_model::codec::Reader;
use tricord_model::{BatchView, Deletion, Epoch, Seq, ShardId, Tenant};
use tricord_replication::{Refusal, Shard};
use tricord_runtime::{
    FairScheduler, MemoryBudget, Metrics as Registry, Pool, Reservation, fair_scheduler, now_ms,
};
use tricord_wire::proto::datanode as pb;
use tricord_wire::{Error, ErrorKind};

use crate::metrics::Metrics;
use crate::replica::{Acknowledged, ReplicaHandle, Replicas};
use tricord_storage::{self as storage, Counts, Entry, SeriesRoom, Store, Validated};

/// Estimated memory use of an in-flight write, as a multiple of its encoded size.
const DECODED_FACTOR: u64 = 3;
/// Requests up to this size are validated on the receiving thread, because a handoff to the pool would take
/// about as long.
const SMALL_BYTES: u64 = 256 << 10;
/// Retry delay suggested to a client whose write was rejected temporarily.
const COME_BACK: Duration = Duration::from_millis(500);

/// Accepts writes and deletes for the shards on this node.
pub(crate) struct Writer {
    replicas: Arc<Replicas>,
    /// Threads for validation. It is CPU-bound, so the pool is only slightly larger than the CPU count.
    pool: Pool,
    in_flight: Arc<Semaphore>,
    memory: MemoryBudget,
    limit: Duration,
    metrics: Metrics,
    scheduler: FairScheduler,
}

/// An appended entry that is not acknowledged yet.
struct Appended {
    handle: Arc<ReplicaHandle>,
    seq: Seq,
    tenure: u64,
    counts: Counts,
}

/// An admitted request: the state that its per-shard appends share on a blocking thread.
struct Request {
    replicas: Arc<Replicas>,
    tenant: Tenant,
    /// The concurrency permit and memory reservation. They are held until all entries of the request are
    /// durable.
    held: Arc<(OwnedSemaphorePermit, Reservation)>,
    runtime: Handle,
}

/// The result of validating and appending one shard's part of a request.
enum Started {
    Appended(Appended),
    /// There was nothing to append.
    Empty(Counts),
    Failed(Error),
}

impl Started {
    /// Returns an outcome that waits for the shard's last entry. Used when an earlier request already
    /// appended the same change. That entry may still be replicating, and the retry must not be acknowledged
    /// before it.
    fn behind_others(handle: &Arc<ReplicaHandle>, counts: Counts) -> Self {
        let tenure = handle.acknowledged.borrow().tenure;
        let seq = handle.peek(|machine| machine.last().seq);
        Self::Appended(Appended { handle: Arc::clone(handle), seq, tenure, counts })
    }
}

impl Writer {
    pub(crate) fn new(
        replicas: Arc<Replicas>,
        max_concurrent: usize,
        write_timeout: Duration,
        memory: MemoryBudget,
        scheduler: FairScheduler,
        registry: &Registry,
        metrics: Metrics,
    ) -> Self {
        let threads = std::thread::available_parallelism().map_or(4, |n| n.get() + 2);
        Self {
            replicas,
            scheduler,
            pool: Pool::observed("writes", threads, registry),
            in_flight: Arc::new(Semaphore::new(max_concurrent.max(1))),
            memory,
            limit: write_timeout.max(Duration::from_millis(1)),
            metrics,
        }
    }

    /// Writes a batch to each shard in the request. Each shard succeeds or fails independently.
    pub(crate) async fn write(&self, request: pb::WriteRequest) -> Result<pb::WriteResponse, Error> {
        let started = Instant::now();
        self.replicas.check_meant(&request.cluster_id, 0)?;
        let tenant = Tenant::new(&request.tenant)?;
        let bytes: u64 = request.shards.iter().map(|part| part.batch.len() as u64).sum();
        self.metrics.write_bytes.observe(bytes as f64);
        let shards: Vec<u32> = request.shards.iter().map(|part| part.shard).collect();
        let job = self.admit(tenant, bytes)?;
        let _write = self.scheduler.begin_write();
        let scheduler = self.scheduler.clone();
        let validate = move || {
            scheduler.run_write(&job.tenant, || {
                request.shards.into_iter().map(|part| job.start(part, request.internal)).collect()
            })
        };
        let is_short = bytes <= SMALL_BYTES && self.replicas.store.is_replayed();
        let answer = self.answer(shards, is_short, validate, started, request.timeout_ms).await;
        self.metrics.write_seconds.observe(started.elapsed().as_secs_f64());
        Ok(answer)
    }

    /// Applies a deletion to each shard in the request. Each shard succeeds or fails independently.
    pub(crate) async fn delete(&self, request: pb::DeleteRequest) -> Result<pb::WriteResponse, Error> {
        let started = Instant::now();
        self.replicas.check_meant(&request.cluster_id, 0)?;
        let invalid = |error: &dyn std::fmt::Display| Error::new(ErrorKind::Invalid, error.to_string());
        let tenant = Tenant::new(&request.tenant)?;
        if request.deletion.len() > Deletion::MAX_BYTES {
            return Err(invalid(&format!("a deletion takes more than {} bytes", Deletion::MAX_BYTES)));
        }
        let deletion = Deletion::decode(&mut Reader::new(&request.deletion));
        let deletion = deletion.map_err(|error| invalid(&format_args!("cannot read a deletion: {error}")))?;
        let shards: Vec<u32> = request.shards.iter().map(|of| of.shard).collect();
        let job = self.admit(tenant, request.deletion.len() as u64)?;
        let validate = move || request.shards.into_iter().map(|of| job.start_delete(of, &deletion)).collect();
        Ok(self.answer(shards, false, validate, started, request.timeout_ms).await)
    }

    /// Runs `validate`, which appends each shard's part, and waits until every part is acknowledged, fails or
    /// times out.
    async fn answer(
        &self,
        shards: Vec<u32>,
        is_short: bool,
        validate: impl FnOnce() -> Vec<Started> + Send + 'static,
        started: Instant,
        timeout_ms: u64,
    ) -> pb::WriteResponse {
        let asked = Duration::from_millis(timeout_ms);
        let deadline = started + if asked.is_zero() { self.limit } else { asked.min(self.limit) };
        let replicas = self.replicas.clone();
        // Once started, validation continues even if the caller disconnects, so that every appended entry is
        // recorded.
        let validate = move || {
            let _wake = WakeLog(&replicas.store);
            validate()
        };
        let parts = match is_short {
            true => self.pool.run_in_place(validate).await,
            false => self.pool.run(validate).await,
        };
        let mut results = Vec::with_capacity(parts.len());
        for (shard, part) in shards.into_iter().zip(parts) {
            let outcome = self.finish(part, deadline).await;
            results.push(self.result(shard, outcome));
        }
        pb::WriteResponse { shards: results }
    }

    fn admit(&self, tenant: Tenant, bytes: u64) -> Result<Request, Error> {
        let permit = self.in_flight.clone().try_acquire_owned().map_err(|_| {
            Error::overloaded("too many writes at once on this data node: come back shortly", COME_BACK)
        })?;
        let reservation = self.memory.try_reserve(bytes.saturating_mul(DECODED_FACTOR)).ok_or_else(|| {
            Error::overloaded("this data node is at its memory bound: come back shortly", COME_BACK)
        })?;
        let held = Arc::new((permit, reservation));
        Ok(Request { replicas: self.replicas.clone(), tenant, held, runtime: Handle::current() })
    }

    /// Waits until one shard's part is acknowledged.
    async fn finish(&self, part: Started, deadline: Instant) -> Result<Counts, Error> {
        let appended = match part {
            Started::Appended(appended) => appended,
            Started::Empty(counts) => return Ok(counts),
            Started::Failed(error) => return Err(error),
        };
        let (tenure, seq) = (appended.tenure, appended.seq);
        let mut acknowledged = appended.handle.acknowledged.subscribe();
        let done = |now: &Acknowledged| now.tenure != tenure || now.seq >= seq;
        let shard = appended.handle.id;
        match timeout_at(deadline, acknowledged.wait_for(done)).await {
            Ok(Ok(now)) if now.tenure == tenure => Ok(appended.counts),
            Ok(_) => {
                let text = format!("shard {shard} got another primary during the write: send it again");
                Err(Error::new(ErrorKind::NotServing, text))
            }
            Err(_) => {
                let text = format!("not every in-sync replica of shard {shard} has stored the write in time");
                Err(Error::new(ErrorKind::Timeout, text))
            }
        }
    }

    fn result(&self, shard: u32, outcome: Result<Counts, Error>) -> pb::ShardWriteResult {
        match outcome {
            Ok(counts) => {
                self.metrics.write("acknowledged");
                self.metrics.samples.inc_by(counts.samples + counts.histograms);
                self.metrics.spans.inc_by(counts.spans);
                self.metrics.logs.inc_by(counts.logs);
                self.metrics.reject("samples", counts.rejected_samples);
                self.metrics.reject("exemplars", counts.rejected_exemplars);
                self.metrics.reject("spans", counts.rejected_spans);
                self.metrics.reject("log_records", counts.rejected_logs);
                pb::ShardWriteResult { shard, failure: None, counts: Some(counts_to_proto(counts)) }
            }
            Err(error) => {
                self.metrics.write(error.kind.as_str());
                pb::ShardWriteResult { shard, failure: Some(error.to_failure()), counts: None }
            }
        }
    }
}

/// Wakes the WAL writer on drop, so that queued entries are written even if validation fails or panics.
struct WakeLog<'a>(&'a Store);

impl Drop for WakeLog<'_> {
    fn drop(&mut self) {
        self.0.wake_log();
    }
}

impl Request {
    /// Validates one shard's part and appends it.
    fn start(&self, part: pb::ShardWrite, is_internal: bool) -> Started {
        fair_scheduler::maybe_yield();
        self.try_start(part, is_internal).unwrap_or_else(Started::Failed)
    }

    fn try_start(&self, part: pb::ShardWrite, is_internal: bool) -> Result<Started, Error> {
        let (shard, epoch) = (ShardId(part.shard), Epoch(part.epoch));
        let handle = self.writable(shard, epoch)?;
        let batch = BatchView::read(&part.batch)
            .map_err(|error| Error::new(ErrorKind::Invalid, format!("cannot read a batch: {error}")))?;
        if !batch.logs.is_empty() {
            self.replicas.takes_logs(&handle)?;
        }
        let store = &self.replicas.store;
        let series = part.series.map(|room| SeriesRoom { allowed: room.allowed, left: room.left });
        // Samples that are too old or too far in the future are detected with the wall clock.
        let validate = || store.validate_within(shard, &self.tenant, batch, series, is_internal, now_ms());
        self.append(&handle, epoch, validate)
    }

    /// Validates and appends a delete for one shard. Appends nothing if the shard has no matching data.
    fn start_delete(&self, of: pb::ShardEpoch, deletion: &Deletion) -> Started {
        let (shard, epoch) = (ShardId(of.shard), Epoch(of.epoch));
        let start = || {
            let handle = self.writable(shard, epoch)?;
            if deletion.logs.is_some() {
                self.replicas.takes_logs(&handle)?;
            }
            let store = &self.replicas.store;
            if deletion.pins.is_some() {
                self.replicas.takes_samples(&handle)?;
                return self.append(&handle, epoch, || store.validate_delete(shard, &self.tenant, deletion));
            }
            let has_any = store.reader(&[shard], &self.tenant, i64::MIN).has_any(deletion)?;
            // Check again, because another primary may have accepted writes during the lookup.
            self.writable(shard, epoch)?;
            match has_any {
                true => self.append(&handle, epoch, || store.validate_delete(shard, &self.tenant, deletion)),
                // The data may have been removed by a delete that is still replicating.
                false => Ok(Started::behind_others(&handle, Counts::default())),
            }
        };
        start().unwrap_or_else(Started::Failed)
    }

    /// Returns the shard's replica if it accepts writes in `epoch`.
    fn writable(&self, shard: ShardId, epoch: Epoch) -> Result<Arc<ReplicaHandle>, Error> {
        let gone = || Error::new(ErrorKind::NotServing, format!("shard {shard} is not on this node"));
        let handle = self.replicas.shard(shard).ok_or_else(gone)?;
        self.check_writable(&handle, epoch)?;
        Ok(handle)
    }

    fn check_writable(&self, handle: &ReplicaHandle, epoch: Epoch) -> Result<(), Error> {
        self.replicas.check_not_restoring()?;
        let now_ms = self.replicas.now_ms();
        handle.peek(|machine: &Shard| machine.writable(now_ms, epoch).map_err(|why| refused(handle.id, why)))
    }

    /// Validates an entry and appends it, both under the shard's `append_lock`.
    fn append(
        &self,
        handle: &Arc<ReplicaHandle>,
        epoch: Epoch,
        validate: impl FnOnce() -> Result<Validated, storage::Error>,
    ) -> Result<Started, Error> {
        let replicas = &self.replicas;
        let order = handle.order.lock();
        // Check again, because the role may have changed while this thread waited. It cannot change while the
        // lock is held.
        self.check_writable(handle, epoch)?;
        let validated = validate()?;
        if validated.is_empty {
            return Ok(match validated.counts.duplicates {
                0 => Started::Empty(validated.counts),
                _ => Started::behind_others(handle, validated.counts),
            });
        }
        let tenure = handle.acknowledged.borrow().tenure;
        let payload = validated.payload;
        let seq = replicas.with(handle, |state, now_ms| {
            let place = state.machine.append(now_ms);
            let entry = Entry { shard: handle.id, seq: place.seq, epoch: place.epoch, payload };
            state.tail.push(entry.clone());
            replicas.store.append_later(vec![entry], self.note_durable(handle, place.seq));
            place.seq
        });
        drop(order);
        Ok(Started::Appended(Appended { handle: Arc::clone(handle), seq, tenure, counts: validated.counts }))
    }

    /// Returns a callback that notifies the state machine when an entry is durable, even if the caller has
    /// disconnected.
    fn note_durable(
        &self,
        handle: &Arc<ReplicaHandle>,
        seq: Seq,
    ) -> Box<dyn FnOnce(Result<(), storage::Error>) + Send> {
        let (replicas, handle) = (self.replicas.clone(), handle.clone());
        let (held, runtime) = (self.held.clone(), self.runtime.clone());
        Box::new(move |durable| {
            let _held = held;
            match durable {
                Ok(()) => {
                    // The state machine's actions may spawn tasks.
                    let _runtime = runtime.enter();
                    replicas.machine(&handle, |machine, now_ms| machine.durable(now_ms, seq));
                    handle.progressed.notify_waiters();
                }
                // Do not touch the state machine here, because the appending thread may still hold its lock.
                Err(error) => tracing::error!(shard = handle.id.0, %error, "cannot append to the log"),
            }
        })
    }
}

fn refused(shard: ShardId, why: Refusal) -> Error {
    let kind = match why {
        Refusal::StaleEpoch(_) => ErrorKind::StaleEpoch,
        Refusal::NotPrimary | Refusal::NotReady => ErrorKind::NotServing,
        Refusal::TooFewReplicas(..) | Refusal::LeaseLapsed | Refusal::LogFailed => ErrorKind::Unavailable,
    };
    // The query engine strips the `shard N: ` prefix, also from errors of other versions. Do not change it.
    Error { kind, message: format!("shard {shard}: {why}"), retry_after: Some(COME_BACK) }
}

fn counts_to_proto(counts: Counts) -> pb::WriteCounts {
    pb::WriteCounts {
        samples: counts.samples,
        histograms: counts.histograms,
        exemplars: counts.exemplars,
        spans: counts.spans,
        rejected_samples: counts.rejected_samples,
        rejected_exemplars: counts.rejected_exemplars,
        rejected_spans: counts.rejected_spans,
        reasons: counts.reasons,
        refused_series: counts.refused_series,
        rejected_logs: counts.rejected_logs,
        accepted_logs: counts
            .accepted_logs
            .map(|times| pb::TimeRange { first_ms: *times.start(), last_ms: *times.end() }),
        series: counts.series,
        over_series: counts.over_series,
    }
}
