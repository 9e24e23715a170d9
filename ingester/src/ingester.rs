//! The state that all receivers share, and the steps of a write: routing, rate limiting, forwarding and
//! accounting.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::MatchedPath;
use parking_lot::RwLock;
use tokio::time::Instant;
use tricord_metadata_client::{ClusterHandle, TenantUse, convert};
use tricord_model::{ShardId, Tenant};
use tricord_runtime::{FairScheduler, LogLimiter, MemoryBudget, now_ms};
use tricord_wire::{Error as WireError, ErrorKind};

use crate::agent_dictionary::AgentDictionary;
use crate::config::{Config, TenantLimits};
use crate::decode::{self, DecodedRequest};
use crate::error::Error;
use crate::forward::{ForwardResult, Forwarder};
use crate::ha::HaTracker;
use crate::in_flight::InFlightLimiter;
use crate::label_cache::LabelCache;
use crate::limits::{self, TenantLimiter};
use crate::log_rules::LogRules;
use crate::metrics::IngesterMetrics;
use crate::outcome::{Rejections, WriteOutcome, WrittenCounts};
use crate::request_route::current_route;
use crate::route::stream_spreading::StreamSpreader;
use crate::route::{BatchRounds, RecordIdentity, RoutedRequest, ShardRouter};
use crate::usage::{SignalCounts, UsageTracker};
use crate::write_rules::{RelabelCounts, WriteRuleCache};

/// Maximum input size for work that runs on the current thread. For smaller inputs, a handoff to the blocking
/// pool would cost more than the work.
///
/// This is about 0.5 ms of decoding.
const MAX_INLINE_BYTES: usize = 512 << 10;
/// Minimum interval between warnings about failed writes.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The process-wide dependencies of an ingester.
#[derive(Clone)]
pub struct IngesterDeps {
    /// The cluster to write to.
    pub cluster: ClusterHandle,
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
    pub(crate) agent_dictionary: AgentDictionary,
    limiter: TenantLimiter,
    pub(crate) forwarder: Forwarder,
    /// Set if HA deduplication is enabled.
    pub(crate) ha: Option<Arc<HaTracker>>,
    pub(crate) in_flight: InFlightLimiter,
    pub(crate) label_cache: Arc<LabelCache>,
    spreader: Option<Arc<StreamSpreader>>,
    log_rules: RwLock<Option<Arc<LogRules>>>,
    write_rules: WriteRuleCache,
    pub(crate) metrics: IngesterMetrics,
    usage: UsageTracker,
    /// Whether the ingester writes only data that the cluster generates itself.
    is_internal: bool,
    /// The origin of the monotonic clock for rate limits.
    started: Instant,
    failure_log_limiter: LogLimiter,
    scheduler: FairScheduler,
}

impl Ingester {
    /// Creates an ingester for client data.
    #[must_use]
    pub fn new(config: Config, deps: IngesterDeps) -> Arc<Self> {
        Self::build(config, deps, false)
    }

    /// Creates an ingester for data that the cluster generates itself, which a restore may replace.
    #[must_use]
    pub fn new_internal(config: Config, deps: IngesterDeps) -> Arc<Self> {
        Self::build(config, deps, true)
    }

    fn build(config: Config, deps: IngesterDeps, is_internal: bool) -> Arc<Self> {
        let metrics = IngesterMetrics::new(&deps.metrics);
        let label_cache = Arc::new(LabelCache::new(deps.memory.limit(), metrics.cached_label_sets.clone()));
        let agent_dictionary = AgentDictionary::new(deps.cluster.clone(), deps.memory.limit());
        let in_flight = InFlightLimiter::new(
            config.max_in_flight_bytes.as_u64(),
            deps.memory,
            metrics.in_flight_bytes.clone(),
        );
        let max_bytes_per_node = config.max_in_flight_bytes_per_node.as_usize();
        let forwarder = Forwarder::new(deps.cluster, max_bytes_per_node, metrics.clone(), is_internal);

        Arc::new(Self {
            agent_dictionary,
            limiter: TenantLimiter::new(config.limits.clone()),
            forwarder,
            ha: HaTracker::new(&config, &deps.metrics),
            in_flight,
            label_cache,
            spreader: StreamSpreader::new(
                config.spread_streams_above.as_u64(),
                metrics.spread_records.clone(),
            ),
            log_rules: RwLock::default(),
            write_rules: WriteRuleCache::default(),
            metrics,
            usage: UsageTracker::new(&deps.metrics),
            is_internal,
            scheduler: deps.scheduler,
            started: Instant::now(),
            failure_log_limiter: LogLimiter::new(LOG_INTERVAL),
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
        decoded: DecodedRequest,
        protocol: &'static str,
    ) -> Result<WriteOutcome, Error> {
        let deadline = self.deadline();
        if decoded.batch.is_empty() {
            self.metrics.record_rejected("invalid", &decoded.rejected);
            self.usage.record_rejections(tenant, "invalid", &decoded.rejected);
            return Ok(WriteOutcome { written: WrittenCounts::default(), rejected: decoded.rejected });
        }

        let items = decoded.batch.sample_count() + decoded.batch.spans.len();
        let mut router = self.new_router(tenant, items * 256, deadline).await?;
        let routing = move || {
            router.add_decoded(decoded);
            router.finish()
        };
        let routed = self.run_cpu_work(tenant, items * 512, routing).await;

        let request = self.send(tenant, routed, deadline).await?;
        self.finish(request, protocol)
    }

    /// Runs the CPU work of a tenant's write under the fairness scheduler. Work on up to [`MAX_INLINE_BYTES`]
    /// runs on the current thread, and larger work on the blocking pool.
    pub(crate) async fn run_cpu_work<R: Send + 'static>(
        &self,
        tenant: &Tenant,
        bytes: usize,
        work: impl FnOnce() -> R + Send + 'static,
    ) -> R {
        let _write = self.scheduler.begin_write();
        let scheduler = self.scheduler.clone();
        let tenant = tenant.clone();
        let work = move || scheduler.run_write(&tenant, work);
        if bytes <= MAX_INLINE_BYTES { work() } else { tricord_runtime::blocking(work).await }
    }

    /// Returns the deadline for a request that arrives now.
    pub(crate) fn deadline(&self) -> Instant {
        Instant::now() + Duration::from(self.config.request_timeout)
    }

    /// Rejects a request before it is decoded if the tenant's previous request exceeded the rate limit.
    pub(crate) fn check_throttled(&self, tenant: &Tenant) -> Result<(), Error> {
        let result = self.limiter.check_throttle(tenant, self.started.elapsed());
        result.inspect_err(|error| {
            let counts = SignalCounts { requests: 1, ..SignalCounts::default() };
            self.usage.record_rejected(tenant, "requests over the rate", counts, Some(&error.to_string()));
        })
    }

    /// Creates the router that a decoder fills with a request. `bytes` is the estimated request size.
    pub(crate) async fn new_router(
        &self,
        tenant: &Tenant,
        bytes: usize,
        deadline: Instant,
    ) -> Result<ShardRouter, Error> {
        let map = self
            .forwarder
            .cluster
            .map_with_shards(deadline)
            .await
            .map_err(|error| unavailable(error.message))?;

        map.check_not_deleted(tenant).map_err(Error::Invalid)?;
        self.limiter.update_overrides(&map);
        self.check_throttled(tenant)?;
        let write_rules = match self.is_internal {
            true => None,
            false => self.write_rules.for_request(&map, tenant).await.map_err(unavailable)?,
        };

        let shards = map.shard_count();
        let now_ns = now_ms().saturating_mul(1_000_000);
        let request_spreader = self
            .spreader
            .as_ref()
            .map(|spreader| spreader.for_request(shards, self.started.elapsed(), now_ns));

        let router = ShardRouter::new(tenant.clone(), shards, self.limiter.limits_for(tenant), bytes)
            .with_spreader(request_spreader)
            .with_write_rules(write_rules);
        Ok(router.with_log_rules(self.log_rules.read().clone(), tenant))
    }

    /// Applies the tenant's rate limits and forwards a request to its shards. See [`Ingester::write`].
    pub(crate) async fn send(
        &self,
        tenant: &Tenant,
        routed: RoutedRequest,
        deadline: Instant,
    ) -> Result<ForwardedRequest, Error> {
        let RoutedRequest {
            rounds,
            items,
            spans,
            records,
            profiles,
            invalid: mut rejected,
            over_limit,
            limits,
            relabeled,
            rules_revision,
        } = routed;

        self.metrics.record_rejected("invalid", &rejected);
        self.metrics.record_rejected("limit", &over_limit);
        self.usage.record_rejections(tenant, "invalid", &rejected);
        self.usage.record_rejections(tenant, "labels", &over_limit);
        rejected.add(over_limit);
        if rounds.is_empty() {
            return Ok(ForwardedRequest { rejected, relabeled, ..ForwardedRequest::new(tenant) });
        }

        let counts = limits::RequestCounts { items, spans, records, profiles };
        let charged = self.charge_rate_limits(tenant, &limits, &counts).await;
        charged.inspect_err(|error| {
            let samples = items.saturating_sub(spans + records + profiles);
            let counts = SignalCounts { samples, spans, records, profiles, requests: 0 };
            self.usage.record_rejected(tenant, "rate", counts, Some(&error.to_string()));
        })?;

        let span = forward_span(tenant, &rounds, items);
        let writing = self.forwarder.write(tenant, limits.max_series, rounds, deadline);
        let forwarded = tracing::Instrument::instrument(writing, span.clone()).await;
        if !forwarded.failed.is_empty() {
            span.record("otel.status", "error");
        }

        Ok(ForwardedRequest {
            rejected,
            forwarded,
            relabeled,
            rules_revision,
            ..ForwardedRequest::new(tenant)
        })
    }

    /// Charges a request to the tenant's token buckets, which all ingesters share.
    async fn charge_rate_limits(
        &self,
        tenant: &Tenant,
        limits: &TenantLimits,
        counts: &limits::RequestCounts,
    ) -> Result<(), Error> {
        for charge in limits::rate_charges(tenant, limits, counts) {
            match self.forwarder.charge_cluster_bucket(tenant, &charge).await {
                Ok(None) => {}
                Ok(Some(wait)) => {
                    self.limiter.throttle(tenant, &charge, wait, self.started.elapsed());
                    return Err(charge.rate_limit_error(tenant, wait));
                }
                Err(error) => {
                    // The data node has just failed or runs a version without this RPC. Enforce the limit
                    // locally instead.
                    let route = current_route();
                    let route = route.as_ref().map(MatchedPath::as_str);
                    tracing::debug!(%error, %tenant, route, "cannot check the cluster-wide rate limit; enforcing it on this ingester only");
                    self.limiter.charge_locally(tenant, &charge, self.started.elapsed())?;
                }
            }
        }
        Ok(())
    }

    /// Returns the accepted and rejected usage of each tenant in this process, with its configured limits.
    #[must_use]
    pub fn tenant_usage(&self) -> Vec<TenantUse> {
        let mut report = self.usage.report();
        // The other roles have an internal ingester, whose settings do not apply to the writes of clients.
        for usage in report.iter_mut().filter(|_| !self.is_internal) {
            let limits = Tenant::new(&usage.tenant).ok().map(|tenant| self.config.limits.for_tenant(&tenant));
            usage.configured_limits = limits.map(|limits| convert::limits_to_proto(&limits.to_overrides()));
        }
        report
    }

    /// Adds Kafka messages that were skipped to the tenant's rejected data. `message` describes the last one.
    pub(crate) fn record_invalid_kafka_messages(&self, tenant: &Tenant, count: u64, message: &str) {
        let counts = SignalCounts { requests: count, ..SignalCounts::default() };
        self.usage.record_rejected(tenant, "kafka", counts, Some(message));
    }

    /// Resends a request, routed with full label sets, to the shards that did not know some of its series.
    pub(crate) async fn resend_with_labels(
        &self,
        tenant: &Tenant,
        routed: RoutedRequest,
        deadline: Instant,
        request: &mut ForwardedRequest,
    ) {
        // Other rules may route a series to a shard that is not part of the resend, which would lose it.
        if routed.rules_revision != request.rules_revision {
            let message = "the write relabeling rules changed during the request; retry it";
            request.fail_resend(&unavailable(message.to_owned()));
            return;
        }

        let span = forward_span(tenant, &routed.rounds, routed.items);
        let max_series = routed.limits.max_series;
        let writing = self.forwarder.write_with_labels(
            tenant,
            max_series,
            routed.rounds,
            deadline,
            &mut request.forwarded,
        );
        tracing::Instrument::instrument(writing, span).await;
    }

    /// Records the metrics and usage of a forwarded request and returns its outcome.
    pub(crate) fn finish(
        &self,
        request: ForwardedRequest,
        protocol: &'static str,
    ) -> Result<WriteOutcome, Error> {
        let ForwardedRequest { tenant, mut rejected, mut forwarded, relabeled, .. } = request;
        let failed = std::mem::take(&mut forwarded.failed);
        let over_series_limit = forwarded.over_series_limit();
        let (written, shard_rejected) = forwarded.into_totals();

        self.metrics.record_written(protocol, &written);
        self.metrics.relabel_dropped.inc_by(relabeled.dropped);
        self.metrics.relabel_collisions.inc_by(relabeled.collisions);
        self.metrics.record_rejected("refused", &shard_rejected);
        self.usage.record_accepted(&tenant, written);
        self.usage.record_shard_rejections(&tenant, &shard_rejected, over_series_limit);
        rejected.add(shard_rejected);

        let representative = failed.iter().find(|(_, error)| error.retryable()).or(failed.iter().next());
        let Some((shard, shard_error)) = representative else {
            return Ok(WriteOutcome { written: relabeled.add_to(written), rejected });
        };

        let error = shard_failure_error(&failed, *shard, shard_error, written, rejected);
        if let Some(suppressed) = self.failure_log_limiter.should_log() {
            let route = current_route();
            let route = route.as_ref().map(MatchedPath::as_str);
            tracing::warn!(%error, %tenant, route, protocol, suppressed, "shards did not acknowledge a write");
        }
        Err(error)
    }

    /// Decodes and writes a text exposition, as `POST /api/v1/import/prometheus` does. Self-monitoring uses
    /// this for metrics.
    ///
    /// # Errors
    /// Same as [`Ingester::write`], plus [`Error::TooLarge`].
    #[tricord_runtime::boxed_future]
    pub async fn import_text(&self, tenant: &Tenant, text: &str) -> Result<WriteOutcome, Error> {
        let options = decode::text::TextOptions { now_ms: now_ms(), ..Default::default() };
        let mut budget = decode::DecodeBudget::new(self.config.max_decoded_bytes.as_usize());
        let decoded = decode::text::decode(text.as_bytes(), &options, &mut budget)?;
        self.write(tenant, decoded, "internal").await
    }

    /// Decodes and writes a protobuf OTLP traces request. Self-monitoring uses this for spans.
    ///
    /// # Errors
    /// Same as [`Ingester::write`], plus [`Error::TooLarge`].
    #[tricord_runtime::boxed_future]
    pub async fn export_traces(&self, tenant: &Tenant, request: bytes::Bytes) -> Result<WriteOutcome, Error> {
        let mut budget = decode::DecodeBudget::new(self.config.max_decoded_bytes.as_usize());
        let decoded = decode::otlp::decode_traces(&request, &mut budget)?;
        self.write(tenant, decoded, "internal").await
    }

    /// Decodes and writes a protobuf OTLP logs request. Self-monitoring uses this for logs.
    ///
    /// # Errors
    /// Same as [`Ingester::write`], plus [`Error::TooLarge`].
    #[tricord_runtime::boxed_future]
    pub async fn export_logs(&self, tenant: &Tenant, request: bytes::Bytes) -> Result<WriteOutcome, Error> {
        let deadline = self.deadline();
        let mut router = self.new_router(tenant, request.len(), deadline).await?;
        let limit = self.config.max_decoded_bytes.as_usize();
        let identity = RecordIdentity::from_body(&request);
        router.add_records(identity, limit, |out| decode::logs::otlp::decode(&request, out))?;
        let request = self.send(tenant, router.finish(), deadline).await?;
        self.finish(request, "internal")
    }

    /// Replaces the log rules. The new rules apply from the next request.
    pub fn set_log_rules(&self, mut rules: LogRules) {
        rules.register_counters(|rule, result| self.metrics.log_rule_counter(rule, result));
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
    rejected: Rejections,
    forwarded: ForwardResult,
    relabeled: RelabelCounts,
    /// The revision of the write relabeling rules with which the request was routed.
    rules_revision: u64,
}

impl ForwardedRequest {
    fn new(tenant: &Tenant) -> Self {
        Self { tenant: tenant.clone(), ..Self::default() }
    }

    /// Returns whether any shard needs the request again with full label sets.
    pub(crate) fn needs_labels(&self) -> bool {
        !self.forwarded.needs_labels.is_empty()
    }

    /// Marks the shards that need full label sets as failed, because the request cannot be resent.
    pub(crate) fn fail_resend(&mut self, cause: &Error) {
        let kind = if cause.retryable() { ErrorKind::Overloaded } else { ErrorKind::Invalid };
        let error = WireError { kind, message: cause.to_string(), retry_after: cause.retry_after() };
        for shard in std::mem::take(&mut self.forwarded.needs_labels) {
            self.forwarded.failed.insert(shard, error.clone());
        }
    }
}

/// Returns the error for a request that the client should retry.
pub(crate) fn unavailable(message: String) -> Error {
    Error::Unavailable {
        message,
        retry_after: Duration::from_secs(1),
        written: Box::default(),
        rejected: Box::default(),
    }
}

/// Returns the span for forwarding a request. A write without a route, such as a scrape, is sampled here.
fn forward_span(tenant: &Tenant, rounds: &BatchRounds, items: u64) -> tracing::Span {
    // The self-monitoring tenant always needs its span, which excludes the write's log lines from collection.
    let is_optional = tracing::Span::current().is_none() && tenant.as_str() != Tenant::SELF_MONITORING;
    let should_start_trace =
        || current_route().is_none() && tricord_http_server::should_trace_write("forward");
    if is_optional && !should_start_trace() {
        return tracing::Span::none();
    }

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
fn shard_failure_error(
    failed: &BTreeMap<ShardId, WireError>,
    shard: ShardId,
    shard_error: &WireError,
    written: WrittenCounts,
    rejected: Rejections,
) -> Error {
    let message = match failed.len() {
        1 => format!("shard {shard} did not acknowledge: {}", shard_error.message),
        count => {
            format!("{count} shards did not acknowledge, including shard {shard}: {}", shard_error.message)
        }
    };

    let retry_after = failed.values().filter_map(|error| error.retry_after).max();
    let retry_after = retry_after.unwrap_or(Duration::from_secs(1));
    match shard_error.kind {
        ErrorKind::Invalid => Error::Invalid(message),
        // The message itself exceeds a limit, so a retry would fail too.
        ErrorKind::Limit => Error::TooLarge(message),
        ErrorKind::Overloaded if written == WrittenCounts::default() => {
            Error::Overloaded { message, retry_after }
        }
        // Any other failure of a data node may be transient, and retrying is safe.
        _ => Error::Unavailable {
            message,
            retry_after,
            written: Box::new(written),
            rejected: Box::new(rejected),
        },
    }
}
