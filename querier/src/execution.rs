//! Handles fragment requests: inline if the last run was fast, and otherwise on the query thread pools.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use tokio::time::timeout;
use tracing::{Instrument, Span};
use tricord_fragment::{Fragment, LocalNode, Partial};
use tricord_model::{Epoch, ShardId, Tenant};
use tricord_querier_execution::{
    EncodedResponse, FastPathCache, FragmentFingerprint, FragmentTask, INLINE_TIME_BUDGET, QueryPools,
    invalid, run_parallel,
};
use tricord_runtime::{FairScheduler, MemoryBudget, Metrics as Registry, QueryMemoryError, fair_scheduler};
use tricord_storage::ColdReads;
use tricord_telemetry::current_traceparent;
use tricord_wire::proto::datanode as pb;
use tricord_wire::{Error, ErrorKind, ResponseStream};

use crate::cancel::CancelOnDrop;
use crate::metrics::QuerierMetrics;
use crate::replica::ReplicaManager;

/// The default and maximum timeout of a fragment.
const MAX_FRAGMENT_TIMEOUT: Duration = Duration::from_secs(120);

/// The tenant, shards and start time of a fragment.
struct FragmentContext<'a> {
    tenant: &'a Tenant,
    shards: &'a [(ShardId, Epoch)],
    fingerprint: Option<FragmentFingerprint>,
    started: Instant,
}

/// Executes query fragments over the shards of this node.
pub(crate) struct FragmentExecutor {
    replicas: Arc<ReplicaManager>,
    pools: QueryPools,
    fast_path: Arc<FastPathCache>,
    /// New fragments are rejected while this many are waiting for a thread.
    max_queued: usize,
    max_cold_read_bytes: u64,
    metrics: QuerierMetrics,
    scheduler: FairScheduler,
    /// The budget for the memory that fragments allocate.
    memory: MemoryBudget,
}

/// The limits of a [`FragmentExecutor`].
#[derive(Clone, Copy)]
pub(crate) struct ExecutorLimits {
    /// The number of fragments that run at a time.
    pub(crate) max_concurrent: usize,
    /// The number of fragments that may wait for a thread.
    pub(crate) max_queued: usize,
    /// The most that one fragment may download from cold storage.
    pub(crate) max_cold_read_bytes: u64,
}

impl FragmentExecutor {
    pub(crate) fn new(
        replicas: Arc<ReplicaManager>,
        ExecutorLimits { max_concurrent, max_queued, max_cold_read_bytes }: ExecutorLimits,
        scheduler: FairScheduler,
        memory: MemoryBudget,
        registry: &Registry,
        metrics: QuerierMetrics,
    ) -> Self {
        Self {
            replicas,
            pools: QueryPools::new(max_concurrent, registry),
            fast_path: Arc::default(),
            max_queued,
            max_cold_read_bytes,
            metrics,
            scheduler,
            memory,
        }
    }

    /// Executes the fragment of a request and records its metrics.
    pub(crate) async fn execute(
        &self,
        request: pb::ExecuteRequest,
    ) -> Result<ResponseStream<pb::ExecuteChunk>, Error> {
        let started = Instant::now();
        let span = request_span(&request.tenant, &request.traceparent, request.shards.len());
        let tenant = self.scheduler.context(&request.tenant);

        let run = self.memory.query().run(self.run(&request));
        let result = fair_scheduler::with_tenant(tenant, run).instrument(span).await;
        let result = result.map_err(out_of_memory).flatten();

        self.record_metrics(result.as_ref().map(|response| response.size_bytes() as u64), started);
        result.map(EncodedResponse::into_messages)
    }

    fn record_metrics(&self, bytes: Result<u64, &Error>, started: Instant) {
        self.metrics.record_fragment(bytes.map_or_else(|error| error.kind.as_str(), |_| "answered"));
        self.metrics.fragment_seconds.observe(started.elapsed().as_secs_f64());
        bytes.into_iter().for_each(|bytes| self.metrics.partial_bytes.observe(bytes as f64));
    }

    async fn run(&self, request: &pb::ExecuteRequest) -> Result<EncodedResponse, Error> {
        self.replicas.check_recipient(&request.cluster_id, 0)?;
        let tenant = Tenant::from_internal_name(&request.tenant)?;
        self.replicas.check_not_deleted(&tenant)?;
        let uncompressed = request.uncompressed;
        let fragment = Fragment::decode(&request.fragment).map_err(|error| invalid(error.to_string()))?;

        let shards: Vec<(ShardId, Epoch)> =
            request.shards.iter().map(|entry| (ShardId(entry.shard), Epoch(entry.epoch))).collect();
        self.replicas.check_all_readable(&shards, request.may_be_behind)?;

        let time_limit = match request.timeout_ms {
            0 => MAX_FRAGMENT_TIMEOUT,
            ms => Duration::from_millis(ms).min(MAX_FRAGMENT_TIMEOUT),
        };
        let context = self.context(&tenant, &shards, &fragment);
        let inline_partial = self
            .inline_budget(&context, &fragment)
            .and_then(|budget| self.run_inline(&context, &fragment, budget));
        let response = match inline_partial {
            Some(partial) => EncodedResponse::new(partial, fragment.limits.max_bytes, uncompressed)?,
            None => {
                let attempts = self.run_attempts(&context, &fragment, uncompressed, request.allows_cold_gaps);
                let timed_out = |_| {
                    Error::new(ErrorKind::Timeout, format!("query fragment timed out after {time_limit:?}"))
                };
                timeout(time_limit, attempts).await.map_err(timed_out)??
            }
        };

        // This process may have been paused during the query and lost its shards to other replicas.
        self.replicas.check_all_readable(&shards, request.may_be_behind)?;
        Ok(response)
    }

    fn check_queue(&self, pools: &QueryPools) -> Result<(), Error> {
        if pools.compute.waiting() >= self.max_queued {
            let message = "too many query fragments are queued on this data node; retry later or raise \
                 querier.max_queued_queries";
            return Err(Error::overloaded(message, Duration::from_secs(1)));
        }
        Ok(())
    }

    fn context<'a>(
        &self,
        tenant: &'a Tenant,
        shards: &'a [(ShardId, Epoch)],
        fragment: &Fragment,
    ) -> FragmentContext<'a> {
        FragmentContext {
            tenant,
            shards,
            fingerprint: self.fast_path.fingerprint(tenant, shards.len(), fragment),
            started: Instant::now(),
        }
    }

    /// Returns how long the fragment may run inline, if at all.
    fn inline_budget(&self, context: &FragmentContext<'_>, fragment: &Fragment) -> Option<Duration> {
        if fragment.is_change_probe() {
            return Some(INLINE_TIME_BUDGET);
        }
        self.fast_path.begin_run(context.fingerprint?, fragment.limits.is_background)
    }

    fn create_task(
        &self,
        context: &FragmentContext<'_>,
        fragment: Fragment,
        cancelled: Arc<AtomicBool>,
    ) -> Result<FragmentTask, Error> {
        let shards = context.shards.iter().map(|(shard, _)| *shard).collect();
        FragmentTask::new(
            self.replicas.store.clone(),
            context.tenant.clone(),
            shards,
            fragment,
            &self.memory,
            cancelled,
        )
    }

    /// Returns the partial if it can be computed without blocking. Errors are ignored because the rerun in
    /// the pool reports them.
    fn run_inline(
        &self,
        context: &FragmentContext<'_>,
        fragment: &Fragment,
        budget: Duration,
    ) -> Option<Partial> {
        let work = || {
            self.create_task(context, fragment.clone(), Arc::default())
                .ok()?
                .try_run_inline(context.started + budget)
        };

        // A probe needs no permit. Otherwise, its query would wait twice in the queue of a busy node.
        if fragment.is_change_probe() {
            return work();
        }

        let tenant = self.scheduler.context(context.tenant.as_str());
        let mut partial = self.pools.compute.try_run_inline(tenant.as_ref(), work)??;
        let elapsed = context.started.elapsed();
        self.fast_path.end_run(context.fingerprint?, elapsed);
        partial.stats.micros = elapsed.as_micros() as u64;
        Some(partial)
    }

    /// Executes a fragment on the thread pools. Repeats it if it needs cold storage or cannot read it; see
    /// [`ColdReads`].
    async fn run_attempts(
        &self,
        context: &FragmentContext<'_>,
        fragment: &Fragment,
        uncompressed: bool,
        allows_cold_gaps: bool,
    ) -> Result<EncodedResponse, Error> {
        let mut attempt = Arc::new(ColdReads::new(self.max_cold_read_bytes));
        loop {
            let result =
                self.run_in_pool(context, fragment.clone(), uncompressed, Arc::clone(&attempt)).await;
            match attempt.next_attempt() {
                // The caller would not report the gaps.
                Some(next) if next.omits_data() && !allows_cold_gaps => {
                    return Err(Error::new(ErrorKind::Unavailable, "cannot read data from cold storage"));
                }
                Some(next) => attempt = Arc::new(next),
                None => return result,
            }
        }
    }

    async fn run_in_pool(
        &self,
        context: &FragmentContext<'_>,
        fragment: Fragment,
        uncompressed: bool,
        attempt: Arc<ColdReads>,
    ) -> Result<EncodedResponse, Error> {
        let pools =
            if attempt.may_send_requests() { self.pools.for_cold_reads() } else { self.pools.clone() };
        self.check_queue(&pools)?;

        let cancelled = Arc::new(AtomicBool::new(false));
        let _guard = CancelOnDrop(cancelled.clone());

        let max_bytes = fragment.limits.max_bytes;
        let fast_path = Arc::clone(&self.fast_path);
        let fingerprint = context.fingerprint;
        let started = context.started;
        let finish = move |task: &FragmentTask| {
            let mut partial = task.finish()?;
            partial.stats.micros = started.elapsed().as_micros() as u64;
            fair_scheduler::yield_if_throttled();
            let response = EncodedResponse::new(partial, max_bytes, uncompressed)?;
            // Scale the time to estimate an inline run: a batched run on threads that have just woken takes
            // about 1.5 times as long.
            if let Some((fingerprint, elapsed)) = fingerprint.zip(task.compute_time()) {
                fast_path.end_run(fingerprint, elapsed * 2 / 3);
            }
            Ok(response)
        };

        let task = self.create_task(context, fragment, cancelled)?.with_cold_reads(attempt);
        run_parallel(task, &pools, self.metrics.cancelled_fragments.clone(), finish).await
    }
}

impl LocalNode for FragmentExecutor {
    fn try_execute_inline(
        &self,
        tenant: &Tenant,
        shards: &[(ShardId, Epoch)],
        fragment: &Fragment,
    ) -> Option<(Partial, u64)> {
        let context = self.context(tenant, shards, fragment);
        let budget = self.inline_budget(&context, fragment)?;

        let _span = request_span(tenant.as_str(), &current_traceparent(), shards.len()).entered();
        self.replicas.check_all_readable(shards, false).ok()?;
        let partial = self.run_inline(&context, fragment, budget)?;
        self.replicas.check_all_readable(shards, false).ok()?;
        let bytes = partial.body.encoded_len().ok().filter(|bytes| *bytes <= fragment.limits.max_bytes)?;
        self.record_metrics(Ok(bytes), context.started);
        Some((partial, bytes))
    }
}

fn out_of_memory(error: QueryMemoryError) -> Error {
    let message = format!("{error} on the data nodes");
    match error.retry_after() {
        Some(delay) => Error::overloaded(message, delay),
        None => Error::new(ErrorKind::Limit, message),
    }
}

/// Creates the tracing span of a fragment, which continues the caller's trace.
fn request_span(tenant: &str, traceparent: &str, shards: usize) -> Span {
    if traceparent.is_empty() {
        return Span::none();
    }
    tracing::info_span!(
        target: "tricord::request",
        "execute",
        otel.name = "execute fragment",
        otel.kind = "server",
        tenant = %Tenant::owner_in(tenant),
        traceparent = %traceparent,
        shards,
    )
}
