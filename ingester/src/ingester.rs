//! The state that all receivers share, and the steps of a write: routing, rate limiting, forwarding and
//! accounting.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use tokio::time::Instant;
use tricord_metadata_client::{Cluster, TenantUse};
use tricord_model::{ShardId, Tenant};
use tricord_runtime::{FairScheduler, LogLimiter, MemoryBudget, now_ms};
use tricord_wire::{Error as WireError, ErrorKind};

use crate::config::{Config, TenantLimits};
use crate::decode::{self, Decoded};
use crate::error::Error;
use crate::forward::{Forwarded, Forwarder};
use crate::in_flight::InFlight;
use crate::label_cache::LabelCache;
use crate::limits::{self, Limiter};
use crate::log_rules::LogRules;
use crate::metrics::Metrics;
use crate::outcome::{Outcome, Rejected, Written};
use crate::route::spread::Spread;
use crate::route::{RecordIdentity, Rounds, Routed, Router};
use crate::usage::Usage;

/// Work on at most this many bytes runs on the current thread, because a handoff would cost more than the
/// work.
///
/// This is about 0.5 ms of decoding.
const INLINE_BYTES: usize = 512 << 10;
/// Minimum interval between warnings about failed writes.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The process-wide dependencies of an ingester.
#[derive(Clone)]
pub struct Deps {
    /// The cluster to write to.
    pub cluster: Cluster,
    /// The registry for the ingester's metrics.
    pub metrics: tricord_runtime::Metrics,
    /// The process' memory budget.
    pub memory: MemoryBudget,
    /// The process' CPU scheduler, which all roles share.
    pub scheduler: FairScheduler,
}

/// The state of the write path, shared by all listeners.
pub struct Ingester {
    pub(crate) config: Config,
    limiter: Limiter,
    pub(crate) forwarder: Forwarder,
    pub(crate) in_flight: InFlight,
    pub(crate) memory: Arc<LabelCache>,
    spread: Option<Arc<Spread>>,
    log_rules: RwLock<Option<Arc<LogRules>>>,
    pub(crate) metrics: Metrics,
    usage: Usage,
    /// The origin of the monotonic clock for rate limits.
    started: Instant,
    told_failed: LogLimiter,
    scheduler: FairScheduler,
}

impl Ingester {
    /// Creates an ingester for client data.
    #[must_use]
    pub fn new(config: Config, deps: Deps) -> Arc<Self> {
        Self::build(config, deps, false)
    }

    /// Creates an ingester for data that the cluster generates itself, which a restore may replace.
    #[must_use]
    pub fn internal(config: Config, deps: Deps) -> Arc<Self> {
        Self::build(config, deps, true)
    }

    fn build(config: Config, deps: Deps, is_internal: bool) -> Arc<Self> {
        let metrics = Metrics::new(&deps.metrics);
        let memory = Arc::new(LabelCache::new(deps.memory.limit(), metrics.cached_label_sets.clone()));
        let in_flight =
            InFlight::new(config.max_in_flight_bytes.as_u64(), deps.memory, metrics.in_flight_bytes.clone());
        let node_bytes = config.max_in_flight_bytes_per_node.as_usize();
        let forwarder = Forwarder::new(deps.cluster, node_bytes, metrics.clone(), is_internal);
        Arc::new(Self {
            limiter: Limiter::new(config.limits.clone()),
            forwarder,
            in_flight,
            memory,
            spread: Spread::new(config.spread_streams_above.as_u64(), metrics.spread_records.clone()),
            log_rules: RwLock::default(),
            metrics,
            usage: Usage::new(&deps.metrics),
            scheduler: deps.scheduler,
            started: Instant::now(),
            told_failed: LogLimiter::new(LOG_INTERVAL),
            config,
        })
    }

    /// Writes decoded data under the tenant's limits. `protocol` is the label value for metrics.
    ///
    /// `Ok` means that every shard of the request has acknowledged. The outcome counts the permanently
    /// rejected data.
    ///
    /// # Errors
    /// [`Error::RateLimited`] or [`Error::Overloaded`] if nothing was written. [`Error::Unavailable`], with
    /// the counts of written data, if a shard did not acknowledge in time. [`Error::Invalid`] if a shard
    /// rejects the whole request.
    pub async fn write(
        &self,
        tenant: &Tenant,
        decoded: Decoded,
        protocol: &'static str,
    ) -> Result<Outcome, Error> {
        let deadline = self.deadline();
        if decoded.batch.is_empty() {
            self.metrics.rejected("invalid", &decoded.rejected);
            return Ok(Outcome { written: Written::default(), rejected: decoded.rejected });
        }
        let items = decoded.batch.samples() + decoded.batch.spans.len();
        let mut router = self.router(tenant, items * 256, deadline).await?;
        let routing = move || {
            router.take(decoded);
            router.finish()
        };
        let routed = self.compute(tenant, items * 512, routing).await;
        let sent = self.send(tenant, routed, deadline).await?;
        self.finish(sent, protocol)
    }

    /// Runs the CPU work of a tenant's write under the fairness scheduler. Work on up to [`MAX_INLINE_BYTES`]
    /// runs on the current thread, and larger work on the blocking pool.
    pub(crate) async fn compute<R: Send + 'static>(
        &self,
        tenant: &Tenant,
        bytes: usize,
        work: impl FnOnce() -> R + Send + 'static,
    ) -> R {
        let _write = self.scheduler.begin_write();
        let (scheduler, tenant) = (self.scheduler.clone(), tenant.clone());
        let work = move || scheduler.run_write(&tenant, work);
        if bytes <= INLINE_BYTES { work() } else { tricord_runtime::blocking(work).await }
    }

    /// Returns the deadline for a request that arrives now.
    pub(crate) fn deadline(&self) -> Instant {
        Instant::now() + Duration::from(self.config.request_timeout)
    }

    /// Rejects a request before it is decoded if the tenant's previous request exceeded the rate limit.
    pub(crate) fn check_held_back(&self, tenant: &Tenant) -> Result<(), Error> {
        let held_back = self.limiter.held_back(tenant, self.started.elapsed());
        held_back.inspect_err(|_| self.usage.refused(tenant, "requests over the rate", 1))
    }

    /// Creates the router that a decoder fills with a request. `bytes` is the estimated request size.
    pub(crate) async fn router(
        &self,
        tenant: &Tenant,
        bytes: usize,
        deadline: Instant,
    ) -> Result<Router, Error> {
        let map =
            self.forwarder.cluster.map_with_shards(deadline).await.map_err(|error| Error::Unavailable {
                message: error.message,
                retry_after: Duration::from_secs(1),
                written: Box::default(),
                rejected: Box::default(),
            })?;
        self.limiter.adopt(&map);
        self.check_held_back(tenant)?;
        let (shards, now_ns) = (map.shard_count(), now_ms().saturating_mul(1_000_000));
        let spreading = self.spread.as_ref().map(|all| all.request(shards, self.started.elapsed(), now_ns));
        let router = Router::new(tenant.clone(), shards, self.limiter.of(tenant), bytes).spreading(spreading);
        Ok(router.with_log_rules(self.log_rules.read().clone(), tenant))
    }

    /// Applies the tenant's rate limits and forwards a request to its shards. See [`Ingester::write`].
    pub(crate) async fn send(
        &self,
        tenant: &Tenant,
        routed: Routed,
        deadline: Instant,
    ) -> Result<ForwardedRequest, Error> {
        let Routed { rounds, items, spans, records, invalid: mut rejected, misshapen, limits } = routed;
        self.metrics.rejected("invalid", &rejected);
        self.metrics.rejected("limit", &misshapen);
        self.usage.refused(tenant, "invalid", rejected.items());
        self.usage.refused(tenant, "labels", misshapen.items());
        rejected.add(misshapen);
        if rounds.is_empty() {
            return Ok(ForwardedRequest { rejected, ..ForwardedRequest::new(tenant) });
        }
        let sent = limits::Sent { items, spans, records };
        let taken = self.take_rates(tenant, &limits, &sent).await;
        taken.inspect_err(|_| self.usage.refused(tenant, "rate", items))?;
        let span = sending_span(tenant, &rounds, items);
        let writing = self.forwarder.write(tenant, limits.max_series, rounds, deadline);
        let forwarded = tracing::Instrument::instrument(writing, span.clone()).await;
        if !forwarded.failed.is_empty() {
            span.record("otel.status", "error");
        }
        Ok(ForwardedRequest { rejected, forwarded, ..ForwardedRequest::new(tenant) })
    }

    /// Charges a request to the tenant's token buckets, which all ingesters share.
    async fn take_rates(
        &self,
        tenant: &Tenant,
        limits: &TenantLimits,
        sent: &limits::Sent,
    ) -> Result<(), Error> {
        for of in limits::rates(tenant, limits, sent) {
            match self.forwarder.take_rate(tenant, &of).await {
                Ok(None) => {}
                Ok(Some(wait)) => {
                    self.limiter.hold_back(tenant, &of, wait, self.started.elapsed());
                    return Err(of.too_fast(tenant, wait));
                }
                Err(error) => {
                    // The data node is too old or has just failed. Enforce the limit locally instead.
                    tracing::debug!(%error, %tenant, "the tenant's rate is counted by this ingester alone");
                    self.limiter.take(tenant, &of, self.started.elapsed())?;
                }
            }
        }
        Ok(())
    }

    /// Returns the accepted and rejected usage of each tenant in this process.
    #[must_use]
    pub fn tenants(&self) -> Vec<TenantUse> {
        self.usage.report()
    }

    /// Resends a request, routed with full label sets, to the shards that did not know some of its series.
    pub(crate) async fn send_named(
        &self,
        tenant: &Tenant,
        routed: Routed,
        deadline: Instant,
        sent: &mut ForwardedRequest,
    ) {
        let span = sending_span(tenant, &routed.rounds, routed.items);
        let allowed = routed.limits.max_series;
        let writing =
            self.forwarder.write_named(tenant, allowed, routed.rounds, deadline, &mut sent.forwarded);
        tracing::Instrument::instrument(writing, span).await;
    }

    /// Records the metrics and usage of a forwarded request and returns its outcome.
    pub(crate) fn finish(&self, sent: ForwardedRequest, protocol: &'static str) -> Result<Outcome, Error> {
        let ForwardedRequest { tenant, mut rejected, mut forwarded } = sent;
        let failed = std::mem::take(&mut forwarded.failed);
        let over_series = forwarded.over_series();
        let (written, refused) = forwarded.sum();
        self.metrics.written(protocol, &written);
        self.metrics.rejected("refused", &refused);
        self.usage.took(&tenant, written.items());
        self.usage.refused(&tenant, "series", over_series);
        self.usage.refused(&tenant, "time", refused.items().saturating_sub(over_series));
        rejected.add(refused);
        let worst = failed.iter().find(|(_, error)| error.retryable()).or(failed.iter().next());
        let Some((shard, first)) = worst else { return Ok(Outcome { written, rejected }) };
        let error = failure(&failed, *shard, first, written, rejected);
        if let Some(others) = self.told_failed.should_log() {
            tracing::warn!(%error, others, "writes are not acknowledged");
        }
        Err(error)
    }

    /// Decodes and writes a text exposition, as `POST /api/v1/import/prometheus` does. Self-monitoring uses
    /// this for metrics.
    ///
    /// # Errors
    /// Same as [`Ingester::write`], plus [`Error::TooLarge`].
    pub async fn import_text(&self, tenant: &Tenant, text: &str) -> Result<Outcome, Error> {
        let options = decode::text::Options { now_ms: now_ms(), ..Default::default() };
        let mut allowance = decode::Allowance::new(self.config.max_decoded_bytes.as_usize());
        let decoded = decode::text::decode(text.as_bytes(), &options, &mut allowance)?;
        self.write(tenant, decoded, "internal").await
    }

    /// Decodes and writes a protobuf OTLP traces request. Self-monitoring uses this for spans.
    ///
    /// # Errors
    /// Same as [`Ingester::write`], plus [`Error::TooLarge`].
    pub async fn export_traces(&self, tenant: &Tenant, request: bytes::Bytes) -> Result<Outcome, Error> {
        let mut allowance = decode::Allowance::new(self.config.max_decoded_bytes.as_usize());
        let decoded = decode::otlp::decode_traces(&request, &mut allowance)?;
        self.write(tenant, decoded, "internal").await
    }

    /// Decodes and writes a protobuf OTLP logs request. Self-monitoring uses this for logs.
    ///
    /// # Errors
    /// Same as [`Ingester::write`], plus [`Error::TooLarge`].
    pub async fn export_logs(&self, tenant: &Tenant, request: bytes::Bytes) -> Result<Outcome, Error> {
        let deadline = self.deadline();
        let mut router = self.router(tenant, request.len(), deadline).await?;
        let limit = self.config.max_decoded_bytes.as_usize();
        let identity = RecordIdentity::from_body(&request);
        router.records(identity, limit, |out| decode::logs::otlp::decode(&request, out))?;
        let sent = self.send(tenant, router.finish(), deadline).await?;
        self.finish(sent, "internal")
    }

    /// Replaces the log rules. The new rules apply from the next request.
    pub fn set_log_rules(&self, mut rules: LogRules) {
        rules.count_in(|rule, result| self.metrics.log_rule(rule, result));
        *self.log_rules.write() = Some(Arc::new(rules));
    }

    /// Returns the ingester's configuration.
    #[must_use]
    pub fn config(&self) -> &Config {
        &self.config
    }
}

/// A request that has been forwarded to its shards.
#[derive(Debug, Default)]
pub(crate) struct ForwardedRequest {
    tenant: Tenant,
    /// Data that was rejected before forwarding.
    rejected: Rejected,
    forwarded: Forwarded,
}

impl ForwardedRequest {
    fn new(tenant: &Tenant) -> Self {
        Self { tenant: tenant.clone(), ..Self::default() }
    }

    /// Returns whether any shard needs the request again with full label sets.
    pub(crate) fn lacks_labels(&self) -> bool {
        !self.forwarded.unknowing.is_empty()
    }

    /// Marks the shards that need full label sets as failed, because the request cannot be resent.
    pub(crate) fn cannot_name(&mut self, why: &Error) {
        let kind = if why.retryable() { ErrorKind::Overloaded } else { ErrorKind::Invalid };
        let error = WireError { kind, message: why.to_string(), retry_after: why.retry_after() };
        for shard in std::mem::take(&mut self.forwarded.unknowing) {
            self.forwarded.failed.insert(shard, error.clone());
        }
    }
}

fn sending_span(tenant: &Tenant, rounds: &Rounds, items: u64) -> tracing::Span {
    tracing::info_span!(
        target: "tricord::request",
        "write",
        otel.name = "write to shards",
        otel.kind = "client",
        tenant = tenant.as_str(),
        items,
        shards = rounds.first().map_or(0, Vec::len),
        otel.status = tracing::field::Empty,
    )
}

/// Builds the error for a request with failed shards. `shard` and `shard_error` determine the kind and
/// message.
fn failure(
    failed: &BTreeMap<ShardId, WireError>,
    shard: ShardId,
    first: &WireError,
    written: Written,
    rejected: Rejected,
) -> Error {
    let message = match failed.len() {
        1 => format!("shard {shard} did not acknowledge: {}", first.message),
        many => format!("{many} shards did not acknowledge, shard {shard} for one: {}", first.message),
    };
    let retry_after = failed.values().filter_map(|error| error.retry_after).max();
    let retry_after = retry_after.unwrap_or(Duration::from_secs(1));
    match first.kind {
        ErrorKind::Invalid => Error::Invalid(message),
        // The message itself exceeds a limit, so a retry would fail too.
        ErrorKind::Limit => Error::TooLarge(message),
        ErrorKind::Overloaded if written == Written::default() => Error::Overloaded { message, retry_after },
        // Any other failure of a data node may be transient, and retrying is safe.
        _ => Error::Unavailable {
            message,
            retry_after,
            written: Box::new(written),
            rejected: Box::new(rejected),
        },
    }
}
