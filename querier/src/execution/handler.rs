//! Answering a fragment: at once where it was quick the last time, and otherwise on the threads for queries.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use tokio::time::timeout;
use tracing::{Instrument, Span};
use tricord_fragment::{Fragment, LocalNode, Partial};
use tricord_model::{Epoch, ShardId, Tenant};
use tricord_runtime::telemetry::current_traceparent;
use tricord_runtime::{Metrics as Registry, fair};
use tricord_wire::proto::datanode as pb;
use tricord_wire::{Error, ErrorKind, ResponseStream};

use super::fast_path::{Quick, Shape};
use super::invalid;
use super::response_stream::{Form, Outgoing};
use super::task::Task;
use super::workers::{Threads, work_off};
use crate::metrics::Metrics;
use crate::replica::Replicas;

/// How long a fragment may run when its caller names no limit.
const MAX_QUERY_TIME: Duration = Duration::from_secs(120);
/// For so long a fragment that was quick the last time may keep the thread that has received it.
const AT_ONCE: Duration = Duration::from_millis(5);

/// Stops a query whose caller is gone or whose time is over.
struct CancelOnDrop(Arc<AtomicBool>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Whose fragment it is, over what, and since when.
struct Asked<'a> {
    tenant: &'a Tenant,
    shards: &'a [(ShardId, Epoch)],
    shape: Option<Shape>,
    started: Instant,
}

/// Executes query fragments over the shards of this node.
pub(crate) struct FragmentExecutor {
    replicas: Arc<Replicas>,
    threads: Threads,
    quick: Arc<Quick>,
    /// New fragments are rejected while this many are waiting for a thread.
    max_queued: usize,
    metrics: Metrics,
}

impl FragmentExecutor {
    /// Creates an executor that runs `max_concurrent` fragments at a time and queues up to `max_queued` more.
    pub(crate) fn new(
        replicas: Arc<Replicas>,
        max_concurrent: usize,
        max_queued: usize,
        registry: &Registry,
        metrics: Metrics,
    ) -> Self {
        let threads = Threads::new(max_concurrent, registry);
        Self { replicas, threads, quick: Arc::default(), max_queued, metrics }
    }

    /// Executes the fragment of a request and records its metrics.
    pub(crate) async fn execute(
        &self,
        request: pb::ExecuteRequest,
    ) -> Result<ResponseStream<pb::ExecuteChunk>, Error> {
        let started = Instant::now();
        let span = request_span(&request.tenant, &request.traceparent, request.shards.len());
        let result = fair::working_for(&request.tenant, self.run(&request)).instrument(span).await;
        self.count(result.as_ref().map(|answer| answer.len() as u64), started);
        result.map(Outgoing::into_messages)
    }

    fn count(&self, bytes: Result<u64, &Error>, started: Instant) {
        self.metrics.query(bytes.map_or_else(|error| error.kind.as_str(), |_| "answered"));
        self.metrics.query_seconds.observe(started.elapsed().as_secs_f64());
        bytes.into_iter().for_each(|bytes| self.metrics.partial_bytes.observe(bytes as f64));
    }

    async fn run(&self, request: &pb::ExecuteRequest) -> Result<Outgoing, Error> {
        self.replicas.check_meant(&request.cluster_id, 0)?;
        let tenant = Tenant::new(&request.tenant)?;
        let form = Form { uncompressed: request.uncompressed, in_parts: request.in_parts };
        let fragment = Fragment::decode(&request.fragment).map_err(|error| invalid(error.to_string()))?;
        let shards: Vec<(ShardId, Epoch)> =
            request.shards.iter().map(|part| (ShardId(part.shard), Epoch(part.epoch))).collect();
        self.replicas.all_readable(&shards, request.may_be_behind)?;
        if self.threads.computing.waiting() >= self.max_queued {
            let text = "too many query fragments wait on this data node: come back shortly";
            return Err(Error::overloaded(text, Duration::from_secs(1)));
        }
        let limit = match request.timeout_ms {
            0 => MAX_QUERY_TIME,
            ms => Duration::from_millis(ms).min(MAX_QUERY_TIME),
        };
        let asked = self.asked(&tenant, &shards, &fragment);
        let quickly = self.was_quick(&asked).then(|| self.on_this_thread(&asked, &fragment)).flatten();
        let answer = match quickly {
            Some(partial) => Outgoing::new(partial, fragment.limits.max_bytes, form)?,
            None => self.in_pool(&asked, fragment, form, limit).await?,
        };
        // This process may have been stopped meanwhile, and others may have gone on without it.
        self.replicas.all_readable(&shards, request.may_be_behind)?;
        Ok(answer)
    }

    fn asked<'a>(
        &self,
        tenant: &'a Tenant,
        shards: &'a [(ShardId, Epoch)],
        fragment: &Fragment,
    ) -> Asked<'a> {
        Asked {
            tenant,
            shards,
            shape: self.quick.shape(tenant, shards.len(), fragment),
            started: Instant::now(),
        }
    }

    fn was_quick(&self, asked: &Asked<'_>) -> bool {
        asked.shape.is_some_and(|shape| self.quick.begin(shape))
    }

    fn task(&self, asked: &Asked<'_>, fragment: Fragment, cancelled: Arc<AtomicBool>) -> Result<Task, Error> {
        let shards = asked.shards.iter().map(|(shard, _)| *shard).collect();
        Task::new(self.replicas.store.clone(), asked.tenant.clone(), shards, fragment, cancelled)
    }

    /// The answer, if it is had without waiting for anything. Whatever goes wrong shows again in the pool.
    fn on_this_thread(&self, asked: &Asked<'_>, fragment: &Fragment) -> Option<Partial> {
        let work =
            || self.task(asked, fragment.clone(), Arc::default()).ok()?.at_once(asked.started + AT_ONCE);
        let mut partial = self.threads.computing.run_at_once(asked.tenant, work)??;
        let took = asked.started.elapsed();
        self.quick.end(asked.shape?, took);
        partial.stats.micros = took.as_micros() as u64;
        Some(partial)
    }

    /// Answers a fragment on as many threads as it is worth.
    async fn in_pool(
        &self,
        asked: &Asked<'_>,
        fragment: Fragment,
        form: Form,
        limit: Duration,
    ) -> Result<Outgoing, Error> {
        let cancelled = Arc::new(AtomicBool::new(false));
        let _guard = CancelOnDrop(cancelled.clone());
        let (max_bytes, quick) = (fragment.limits.max_bytes, Arc::clone(&self.quick));
        let (shape, started) = (asked.shape, asked.started);
        let finish = move |task: &Task| {
            let mut partial = task.finish()?;
            partial.stats.micros = started.elapsed().as_micros() as u64;
            fair::let_others_pass();
            let answer = Outgoing::new(partial, max_bytes, form)?;
            // In batches, on threads that have just woken, it takes half as long again as at once.
            shape.zip(task.computed()).into_iter().for_each(|(shape, took)| quick.end(shape, took * 2 / 3));
            Ok(answer)
        };
        let task = self.task(asked, fragment, cancelled)?;
        let work = work_off(task, &self.threads, self.metrics.cancelled.clone(), finish);
        let late = |_| Error::new(ErrorKind::Timeout, format!("a query fragment took longer than {limit:?}"));
        timeout(limit, work).await.map_err(late)?
    }
}

impl LocalNode for FragmentExecutor {
    fn at_once(
        &self,
        tenant: &Tenant,
        shards: &[(ShardId, Epoch)],
        fragment: &Fragment,
    ) -> Option<(Partial, u64)> {
        let asked = Some(self.asked(tenant, shards, fragment)).filter(|asked| self.was_quick(asked))?;
        let _span = request_span(tenant.as_str(), &current_traceparent(), shards.len()).entered();
        self.replicas.all_readable(shards, false).ok()?;
        let partial = self.on_this_thread(&asked, fragment)?;
        self.replicas.all_readable(shards, false).ok()?;
        let bytes = partial.body.encoded_len().ok().filter(|bytes| *bytes <= fragment.limits.max_bytes)?;
        self.count(Ok(bytes), asked.started);
        Some((partial, bytes))
    }
}

/// The span of a fragment, which continues the caller's trace.
fn request_span(tenant: &str, traceparent: &str, shards: usize) -> Span {
    if traceparent.is_empty() {
        return Span::none();
    }
    tracing::info_span!(
        target: "tricord::request",
        "execute",
        otel.name = "execute fragment",
        otel.kind = "server",
        tenant = %tenant,
        traceparent = %traceparent,
        shards,
    )
}
