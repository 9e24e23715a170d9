//! The entry points for agents, samplers and administrators.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use tokio::runtime::Handle;
use tokio::time::{sleep, timeout};
use tricord_api::types::agents::{AgentIdentity, AgentList, AgentListParams, PolicyReport, SamplingRates};
use tricord_correlation::Period;
use tricord_engine::edit_lock::Precondition;
use tricord_engine::lookup::list_label_values;
use tricord_engine::{Engine, Error, QueryContext, stored_tenants};
use tricord_fragment::LabelQuery;
use tricord_model::time_units::HOUR_MS;
use tricord_model::{METRIC_NAME, MatchOp, Matcher, ROOT_SAMPLED_METRIC, Tenant};
use tricord_runtime::{Metrics, Shutdown, now_ms};

use crate::exchange::Exchange;
use crate::opamp::{AgentMessage, ServerMessage};
use crate::registry;
use crate::report::{describe_policy, filter_agents};
use crate::span_counts::CountSource;
use crate::store::{PolicyChange, PolicyStore};
use crate::watcher::PolicyWatcher;

/// Maximum number of tenants whose policies one proxy watches.
const MAX_WATCHERS: usize = 10_000;
/// The pause between two searches for active rollouts doubles, because shards open at different times.
const MIN_RESUME_BACKOFF: Duration = Duration::from_secs(1);
const MAX_RESUME_BACKOFF: Duration = Duration::from_secs(64);
/// How long a query waits for the data that decides whether its counts need a warning.
const SAMPLING_WARNING_TIMEOUT: Duration = Duration::from_secs(1);
/// The same for a rule evaluation.
const RULE_WARNING_TIMEOUT: Duration = Duration::from_millis(100);
/// How long queries reuse that decision for a tenant without a watcher.
const SAMPLING_CACHE_TTL: Duration = Duration::from_secs(3);
/// The same if that data could not be loaded.
const SAMPLING_RETRY_BACKOFF: Duration = Duration::from_secs(30);
const SAMPLING_WARNING: &str = "an agent policy samples traces, or has done so; counts of spans that do not record \
     their sampling rate can be too low";
const ROOT_SAMPLED_WARNING: &str = "a Jaeger sampler records its sampling rate only in root spans, or a rate is \
     invalid; counts of spans can be too low, but entities apply Jaeger's rates";
const OUTAGE_WARNING: &str =
    "a shard was unavailable in this time range; span metrics and the service graph can be late or too low";
const COLD_WRITES_WARNING: &str = "spans arrived for a day in cold storage; if they were resent, span metrics \
     and the service graph count them twice";
const PINPOINT_WARNING: &str = "a Pinpoint agent did not trace all requests; counts of spans can be too low";
/// The metrics whose series cause a warning.
const CAUSE_METRICS: [(&str, &str); 4] = [
    (ROOT_SAMPLED_METRIC, ROOT_SAMPLED_WARNING),
    ("pinpoint_transactions_total", PINPOINT_WARNING),
    ("traces_spanmetrics_outage_intervals_total", OUTAGE_WARNING),
    ("traces_spanmetrics_cold_writes_total", COLD_WRITES_WARNING),
];

type Warnings = Vec<&'static str>;

/// A lookup of reasons why counts of spans can be wrong.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum CauseLookup {
    Policy,
    /// Finds the [`CAUSE_METRICS`] that have series in the time range.
    Metrics {
        start_ms: i64,
        end_ms: i64,
    },
}

impl CauseLookup {
    /// Extends the range to whole hours, so that successive queries share a cache entry.
    fn from_range(start_ms: i64, end_ms: i64) -> Self {
        let now_ms = now_ms();
        let start_of_hour = |time_ms: i64| time_ms.min(now_ms).max(0) / HOUR_MS * HOUR_MS;
        Self::Metrics { start_ms: start_of_hour(start_ms), end_ms: start_of_hour(end_ms) + HOUR_MS }
    }

    /// Returns the possible warnings for the counts of `range`, each with the lookup that decides it.
    fn list(source: CountSource, range: Period) -> Vec<(Self, &'static str)> {
        let in_range = Self::from_range(range.start_ms, range.end_ms);
        let mut causes = vec![
            (Self::Policy, SAMPLING_WARNING),
            // The metric has the arrival time of a span, which can be any time after the span's own.
            (Self::from_range(range.start_ms, i64::MAX), ROOT_SAMPLED_WARNING),
            (in_range, PINPOINT_WARNING),
        ];
        if source == CountSource::SpanMetrics {
            causes.extend([(in_range, OUTAGE_WARNING), (in_range, COLD_WRITES_WARNING)]);
        }
        causes
    }
}

/// The control plane of one proxy. Its methods fail with [`Error::Unavailable`] if they need a missing shard.
pub struct ControlPlane {
    engine: Arc<Engine>,
    watchers: Mutex<HashMap<Tenant, Arc<PolicyWatcher>>>,
    /// The result of a lookup for a tenant, and when it must be repeated.
    sampling_cache: Mutex<HashMap<(Tenant, CauseLookup), (Warnings, Instant)>>,
    shutdown: Shutdown,
    messages: Counter,
    halts: Counter,
}

impl ControlPlane {
    /// Creates a control plane. Within a runtime, it resumes the active rollouts in the background.
    #[must_use]
    pub fn new(engine: Arc<Engine>, metrics: &Metrics, shutdown: Shutdown) -> Arc<Self> {
        let plane = Arc::new(Self {
            engine,
            watchers: Mutex::default(),
            sampling_cache: Mutex::default(),
            shutdown,
            messages: metrics.counter("tricord_proxy_opamp_messages_total", "OpAMP messages and keepalives"),
            halts: metrics
                .counter("tricord_proxy_agent_rollout_halts_total", "Rollouts halted because agents failed"),
        });

        if let Ok(runtime) = Handle::try_current() {
            let plane = Arc::clone(&plane);
            runtime.spawn(async move {
                tokio::select! {
                    () = plane.resume_rollouts() => {}
                    () = plane.shutdown.cancelled() => {}
                }
            });
        }
        plane
    }

    /// Starts the watchers of the tenants with active rollouts, whose agents may all be silent.
    async fn resume_rollouts(self: &Arc<Self>) {
        let mut visited = BTreeSet::new();
        let mut backoff = MIN_RESUME_BACKOFF;
        loop {
            sleep(backoff).await;
            match self.visit_tenants(&mut visited).await {
                Ok(()) if backoff == MAX_RESUME_BACKOFF => return,
                Ok(()) => {}
                Err(error) => tracing::debug!(%error, "cannot search for active agent rollouts"),
            }
            backoff = (2 * backoff).min(MAX_RESUME_BACKOFF);
        }
    }

    /// Reads the policies of each tenant that is not in `visited`. An error does not hold up other tenants.
    async fn visit_tenants(self: &Arc<Self>, visited: &mut BTreeSet<Tenant>) -> Result<(), Error> {
        let mut result = Ok(());
        for tenant in stored_tenants::list(&self.engine).await? {
            if visited.contains(&tenant) {
                continue;
            }
            let loaded = self.store(&tenant).load().await;
            match loaded {
                Ok(policies) => {
                    if policies.needs_checks() {
                        self.watcher(&tenant)?;
                    }
                    visited.insert(tenant);
                }
                Err(error) => result = Err(error),
            }
        }
        result
    }

    fn store<'a>(&'a self, tenant: &'a Tenant) -> PolicyStore<'a> {
        PolicyStore { engine: &self.engine, tenant }
    }

    /// Returns the tenant's watcher, and starts it if necessary.
    fn watcher(self: &Arc<Self>, tenant: &Tenant) -> Result<Arc<PolicyWatcher>, Error> {
        let mut watchers = self.watchers.lock();
        if let Some(watcher) = watchers.get(tenant) {
            return Ok(Arc::clone(watcher));
        }
        if watchers.len() >= MAX_WATCHERS {
            return Err(Error::Overloaded {
                message: format!("this proxy has reached its limit of {MAX_WATCHERS} tenants with agents"),
                retry_after: Duration::from_secs(60),
            });
        }
        let watcher = Arc::new(PolicyWatcher::new());
        watchers.insert(tenant.clone(), Arc::clone(&watcher));
        tokio::spawn(Arc::clone(self).run_watcher(tenant.clone(), Arc::clone(&watcher)));
        Ok(watcher)
    }

    async fn run_watcher(self: Arc<Self>, tenant: Tenant, watcher: Arc<PolicyWatcher>) {
        let store = self.store(&tenant);
        tokio::select! {
            () = watcher.run(&store, &self.halts) => {}
            () = self.shutdown.cancelled() => {
                watcher.publish(&Err(Error::Unavailable("this proxy is shutting down".to_owned())));
            }
        }
        self.watchers.lock().remove(&tenant);
    }

    /// Records an agent's message, and returns the response.
    ///
    /// # Errors
    /// [`Error::Execution`] if there are too many agents.
    pub async fn handle_message(
        self: &Arc<Self>,
        tenant: &Tenant,
        message: &AgentMessage,
    ) -> Result<ServerMessage, Error> {
        self.messages.inc();
        let watcher = self.watcher(tenant)?;
        let mut policies = watcher.policies().await?;
        let mut snapshot = registry::update(&self.engine, tenant, message, None).await?;
        let known = snapshot.agents.pop();

        // Another proxy may have offered a revision that is not yet in this proxy's cache.
        if let Some(agent) = &known
            && agent.state.is_ahead_of(&policies)
        {
            watcher.wait_for_check(|set| !agent.state.is_ahead_of(set)).await;
            policies = watcher.policies().await?;
        }

        let exchange = Exchange::new(known, message, &policies, snapshot.now_ms);
        if exchange.is_changed {
            registry::update(&self.engine, tenant, message, Some(&exchange.state)).await?;
        }
        if exchange.has_unsaved_evidence(&policies) {
            if exchange.is_changed {
                watcher.wait_for_check(|set| !exchange.has_unsaved_evidence(set)).await;
            } else {
                watcher.request_check();
            }
        }
        Ok(exchange.response)
    }

    /// Returns the rates of the policy that selects a sampler, from the cache.
    pub async fn sampling_rates(
        self: &Arc<Self>,
        tenant: &Tenant,
        sampler: &AgentIdentity,
    ) -> Result<Option<SamplingRates>, Error> {
        let policies = self.watcher(tenant)?.policies().await?;
        let selected = policies.resolve(sampler, |spec| spec.sampling.is_some());
        Ok(selected.and_then(|(_, revision)| revision.spec.sampling.clone()))
    }

    /// Returns the reasons why counts of the spans in `range` can be wrong: a stored revision of a policy drops traces,
    /// or one of the `CAUSE_METRICS` has series. The caller must hold no query permit, unless `context` is that of an
    /// admitted SQL query.
    #[tricord_runtime::boxed_future]
    pub async fn sampling_warning(
        &self,
        context: &QueryContext,
        source: CountSource,
        range: Period,
    ) -> Option<String> {
        self.join_warnings(context, source, range, false).await
    }

    /// Returns [`Self::sampling_warning`] for a rule over span metrics. A slow lookup must not delay alerts, so it
    /// continues in the background, and the rule gets the last known result.
    pub async fn rule_sampling_warning(
        self: &Arc<Self>,
        context: &QueryContext,
        range: Period,
    ) -> Option<String> {
        let source = CountSource::SpanMetrics;
        let (plane, task_context) = (Arc::clone(self), context.clone());
        let lookup = tokio::spawn(async move { plane.sampling_warning(&task_context, source, range).await });
        match timeout(RULE_WARNING_TIMEOUT, lookup).await {
            Ok(Ok(warning)) => warning,
            _ => self.join_warnings(context, source, range, true).await,
        }
    }

    async fn join_warnings(
        &self,
        context: &QueryContext,
        source: CountSource,
        range: Period,
        is_cache_only: bool,
    ) -> Option<String> {
        let mut warnings = Vec::new();
        for (lookup, warning) in CauseLookup::list(source, range) {
            for tenant in context.tenants() {
                if self.find_warnings(context, tenant, lookup, is_cache_only).await.contains(&warning) {
                    warnings.push(warning);
                    break;
                }
            }
        }
        (!warnings.is_empty()).then(|| warnings.join("; "))
    }

    /// Returns the result of a lookup for a tenant, or the last known result if it cannot be loaded.
    async fn find_warnings(
        &self,
        query: &QueryContext,
        tenant: &Tenant,
        lookup: CauseLookup,
        is_cache_only: bool,
    ) -> Warnings {
        // A query starts no watcher, which would poll for minutes.
        let watcher = self.watchers.lock().get(tenant).filter(|_| lookup == CauseLookup::Policy).cloned();
        let key = (tenant.clone(), lookup);
        let cached = self.sampling_cache.lock().get(&key).cloned();
        let (known, expiry) = cached.unwrap_or_else(|| (Vec::new(), Instant::now()));
        if is_cache_only || (watcher.is_none() && Instant::now() < expiry) {
            return known;
        }

        let load = async {
            let drops_traces = match (lookup, watcher) {
                (CauseLookup::Metrics { start_ms, end_ms }, _) => {
                    return self.load_metric_warnings(query, tenant, Period { start_ms, end_ms }).await;
                }
                (_, Some(watcher)) => watcher.policies().await?.drops_traces(),
                (_, None) => self.store(tenant).load().await?.drops_traces(),
            };
            Ok(Vec::from_iter(drops_traces.then_some(SAMPLING_WARNING)))
        };
        let (warnings, ttl) = match timeout(SAMPLING_WARNING_TIMEOUT, load).await {
            Ok(Ok(warnings)) => (warnings, SAMPLING_CACHE_TTL),
            _ => (known, SAMPLING_RETRY_BACKOFF),
        };

        let mut cache = self.sampling_cache.lock();
        if cache.len() >= 2 * MAX_WATCHERS {
            cache.clear();
        }
        cache.insert(key, (warnings.clone(), Instant::now() + ttl));
        warnings
    }

    async fn load_metric_warnings(
        &self,
        query: &QueryContext,
        tenant: &Tenant,
        period: Period,
    ) -> Result<Warnings, Error> {
        // Only Pinpoint's metric has this label.
        let untraced = Matcher::new("type", MatchOp::NotRegex, "sampled_.*")
            .map_err(|error| Error::Internal(error.to_string()))?;
        let matchers =
            CAUSE_METRICS.map(|(name, _)| vec![Matcher::equal(METRIC_NAME, name), untraced.clone()]);
        let Period { start_ms, end_ms } = period;
        let series = LabelQuery { matchers: matchers.into(), start_ms, end_ms, limit: 0 };

        let context = self.engine.context(tenant.clone().into(), now_ms()).with_permit_of(query);
        let context = context.with_partial_results(true).without_shard_wait();
        let names =
            list_label_values(&self.engine, &context, METRIC_NAME.to_owned(), series).await?.value.items;

        let found = CAUSE_METRICS.into_iter().filter(|(name, _)| names.iter().any(|other| other == name));
        Ok(found.map(|(_, warning)| warning).collect())
    }

    /// Lists the tenant's agents.
    pub async fn list_agents(&self, tenant: &Tenant, filter: &AgentListParams) -> Result<AgentList, Error> {
        let snapshot = registry::list(&self.engine, tenant).await?;
        Ok(filter_agents(snapshot.agents, filter))
    }

    /// Returns the policy `name`, or all policies, and a warning if their agents could not be counted.
    ///
    /// # Errors
    /// [`Error::NotFound`] if the named policy does not exist.
    pub async fn list_policies(
        self: &Arc<Self>,
        tenant: &Tenant,
        name: Option<&str>,
    ) -> Result<(Vec<PolicyReport>, Option<String>), Error> {
        let set = self.watcher(tenant)?.reload(&self.store(tenant)).await?;
        let policies = match name {
            Some(name) => std::slice::from_ref(set.find(name)?),
            None => set.policies.as_slice(),
        };
        let snapshot = registry::list(&self.engine, tenant).await;
        let agents = snapshot.as_ref().ok().map(|snapshot| snapshot.agents.as_slice());
        let reports = policies.iter().map(|policy| describe_policy(&set, policy, agents)).collect();
        Ok((reports, snapshot.err().map(|error| format!("cannot count agents: {error}"))))
    }

    /// Changes a policy durably, and returns it unless it has been deleted.
    ///
    /// # Errors
    /// [`Error::BadData`] if the change is invalid, or [`Error::NotFound`] if it needs an existing policy.
    pub async fn change_policy(
        self: &Arc<Self>,
        tenant: &Tenant,
        name: &str,
        change: PolicyChange,
        precondition: &Precondition,
    ) -> Result<Option<PolicyReport>, Error> {
        let (watcher, store) = (self.watcher(tenant)?, self.store(tenant));
        store.apply(name, change, precondition).await?;
        let set = watcher.reload(&store).await?;
        Ok(set.find(name).ok().map(|policy| describe_policy(&set, policy, None)))
    }
}
