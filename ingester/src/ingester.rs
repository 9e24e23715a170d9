//! The state that all receivers share, and the start of a write: admission and routing. [`send`] has the
//! remaining steps.

mod send;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use tokio::time::Instant;
use tricord_metadata_client::{ClusterHandle, TenantUse, convert};
use tricord_model::Tenant;
use tricord_runtime::{FairScheduler, LogLimiter, MemoryBudget, Shutdown, now_ms};

use crate::admission::{AdmissionController, AdmissionPermit};
use crate::agent_dictionary::AgentDictionary;
use crate::config::Config;
use crate::decode::{self, DecodedRequest};
use crate::error::Error;
use crate::forward::Forwarder;
use crate::ha::HaTracker;
use crate::in_flight::InFlightLimiter;
use crate::label_cache::LabelCache;
use crate::limits::TenantLimiter;
use crate::log_rules::{LogRules, RetryKeyProvider};
use crate::metrics::IngesterMetrics;
use crate::outcome::{WriteOutcome, WrittenCounts};
use crate::route::stream_spreading::StreamSpreader;
use crate::route::{RecordIdentity, ShardRouter};
use crate::translate::{InstanceDerivation, TranslationConfig};
use crate::usage::{SignalCounts, UsageTracker};
use crate::write_rules::WriteRuleCache;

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

/// The period and the grace time of jobs in seconds, by the keys of their heartbeats.
pub(crate) type JobSchedules = BTreeMap<String, [f64; 2]>;

/// The state of the write path, shared by all listeners.
pub struct Ingester {
    pub(crate) config: Config,
    pub(crate) agent_dictionary: AgentDictionary,
    limiter: TenantLimiter,
    admission: AdmissionController,
    pub(crate) forwarder: Forwarder,
    /// Set if HA deduplication is enabled.
    pub(crate) ha: Option<Arc<HaTracker>>,
    pub(crate) in_flight: InFlightLimiter,
    /// The publisher's copy, which heartbeats use without a metadata quorum.
    pub(crate) job_schedules: RwLock<BTreeMap<Tenant, JobSchedules>>,
    pub(crate) label_cache: Arc<LabelCache>,
    /// The OTLP settings for a cluster that does not derive `instance`, and for one that does.
    translations: [Arc<TranslationConfig>; 2],
    spreader: Option<Arc<StreamSpreader>>,
    log_rules: RwLock<Option<Arc<LogRules>>>,
    retry_keys: RetryKeyProvider,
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

        let mut deriving = config.otlp.clone();
        if deriving.derive_instance == InstanceDerivation::Auto {
            deriving.derive_instance = InstanceDerivation::Always;
        }

        Arc::new(Self {
            agent_dictionary,
            limiter: TenantLimiter::new(config.limits.clone()),
            admission: AdmissionController::new(&deps.metrics),
            forwarder,
            ha: HaTracker::new(&config, &deps.metrics),
            in_flight,
            job_schedules: RwLock::default(),
            translations: [Arc::new(config.otlp.clone()), Arc::new(deriving)],
            label_cache,
            spreader: StreamSpreader::new(
                config.spread_streams_above.as_u64(),
                metrics.spread_records.clone(),
            ),
            log_rules: RwLock::default(),
            retry_keys: RetryKeyProvider::default(),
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

    /// Makes this ingester spread high-volume log streams in the same way as the others, until shutdown.
    pub fn share_stream_spreading(&self, shutdown: Shutdown) {
        if let Some(spreader) = self.spreader.clone() {
            spreader.start_exchange(self.forwarder.cluster.clone(), self.started, shutdown);
        }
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

    /// Returns the OTLP settings that apply to this cluster. The shard map must have arrived.
    pub(crate) fn translation(&self) -> Arc<TranslationConfig> {
        Arc::clone(&self.translations[usize::from(self.forwarder.cluster.map().derives_instances)])
    }

    /// Returns the deadline for a request that arrives now.
    pub(crate) fn deadline(&self) -> Instant {
        Instant::now() + Duration::from(self.config.request_timeout)
    }

    /// Waits until a request of about `bytes` may be decoded and forwarded.
    pub(crate) async fn admit(&self, tenant: &Tenant, bytes: usize) -> Result<AdmissionPermit<'_>, Error> {
        if let Some(permit) = self.admission.try_admit(bytes) {
            return Ok(permit);
        }
        // The requests to a shard that is down fill the window, and must not block those to other shards.
        if !self.forwarder.cluster.map().is_writable() {
            return Ok(self.admission.bypass());
        }

        self.check_throttled(tenant)?;
        self.admission.admit(tenant, bytes, self.in_flight.is_low(), self.deadline()).await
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
        let write_rules = if self.is_internal {
            None
        } else {
            self.write_rules.for_request(&map, tenant).await.map_err(unavailable)?
        };

        if let Some(spreader) = &self.spreader {
            spreader.wait_until_loaded().await;
        }

        let log_rules = self.log_rules.read().clone();
        let retry_key = self.retry_keys.for_request(log_rules.as_deref(), tenant).await;

        let shards = map.shard_count();
        let now_ns = now_ms().saturating_mul(1_000_000);
        let request_spreader = self
            .spreader
            .as_ref()
            .map(|spreader| spreader.for_request(shards, self.started.elapsed(), now_ns));

        let router = ShardRouter::new(tenant.clone(), shards, self.limiter.limits_for(tenant), bytes)
            .with_spreader(request_spreader)
            .with_retry_key(retry_key)
            .with_write_rules(write_rules);
        Ok(router.with_log_rules(log_rules, tenant))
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
        self.retry_keys.prepare(&rules, &self.forwarder.cluster);
        *self.log_rules.write() = Some(Arc::new(rules));
    }

    /// Returns the ingester's configuration.
    #[must_use]
    pub fn config(&self) -> &Config {
        &self.config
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
