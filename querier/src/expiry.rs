//! Appends the expiry entries of the shards for which this node is primary, and reports the data that will be
//! removed after the grace period.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use prometheus_client::metrics::gauge::Gauge;
use tokio::sync::{Mutex, watch};
use tricord_model::{HumanDuration, ShardId, SizeCutoff, format_timestamp};
use tricord_runtime::{LogLimiter, Metrics as Registry, Shutdown, blocking, now_ms, sleep_aligned};
use tricord_storage::{ExpiryAges, ExpiryDecision, ExpiryTarget, Store};
use tricord_wire::Error;

use crate::replica::ReplicaManager;
use crate::trace_rules::TraceRules;
use crate::write::ShardWriter;

/// Interval between checks for due entries.
const PASS_INTERVAL: Duration = Duration::from_secs(2);
/// Interval between the entries of a shard while the settings and the clock are unchanged.
const ENTRY_INTERVAL: Duration = Duration::from_secs(60);
/// Timeout for the first shard map when an operator requests a cleanup.
const FIRST_MAP_TIMEOUT: Duration = Duration::from_secs(10);
/// Minimum interval between repeated warnings.
const LOG_INTERVAL: Duration = Duration::from_secs(600);

/// The data node's settings for expiry.
pub(crate) struct ExpirySettings {
    pub(crate) ages: ExpiryAges,
    /// The targets whose setting was omitted. They keep a longer stored age.
    pub(crate) omitted: Vec<ExpiryTarget>,
    pub(crate) grace_ms: i64,
}

/// The grace periods that an operator ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Confirmation {
    Rules,
    All,
}

/// A shard's latest decision, and the time at which this node first saw it.
struct ObservedDecision {
    decision: Option<Arc<ExpiryDecision>>,
    instant: Instant,
}

/// The data that one target will remove after the grace period.
#[derive(Default)]
struct PendingRemoval {
    records: u64,
    /// The part of `records` that an upgrade or a short downtime does not explain.
    unexpected_records: u64,
    before_ms: i64,
    waited_ms: i64,
}

/// Computes the next decision of each shard.
struct ExpiryPlanner {
    store: Arc<Store>,
    settings: ExpirySettings,
    /// The cluster's cutoff for this node's size limit, if it has one.
    size_cutoff: watch::Receiver<Option<SizeCutoff>>,
    trace_rules: Option<Arc<TraceRules>>,
    /// The start of the node on the monotonic clock and on the wall clock.
    started: Instant,
    started_ms: i64,
    observed: BTreeMap<ShardId, ObservedDecision>,
    /// The pending removals that the current pass has found.
    pending: BTreeMap<ExpiryTarget, PendingRemoval>,
    /// The targets that the previous pass has found.
    reported: Vec<ExpiryTarget>,
    log_limiter: LogLimiter,
    pending_records: Gauge,
}

/// A decision to append, and the decision on which it is based.
struct DueEntry {
    shard: ShardId,
    previous: Option<Arc<ExpiryDecision>>,
    next: ExpiryDecision,
}

/// The expiry task of a data node.
pub(crate) struct ExpiryScheduler {
    replicas: Arc<ReplicaManager>,
    /// The lock also serializes passes.
    planner: Arc<Mutex<ExpiryPlanner>>,
    /// Whether any log retention rule or downsampling rule is configured.
    has_rules: bool,
    pub(crate) grace_ms: i64,
    /// The trace rules, after sampling has started.
    pub(crate) trace_rules: OnceLock<watch::Receiver<Arc<TraceRules>>>,
}

impl ExpiryScheduler {
    pub(crate) fn new(
        replicas: Arc<ReplicaManager>,
        settings: ExpirySettings,
        size_cutoff: watch::Receiver<Option<SizeCutoff>>,
        registry: &Registry,
    ) -> Self {
        let grace_ms = settings.grace_ms;
        let has_rules = settings.ages.keys().any(ExpiryTarget::is_rule);
        let planner = ExpiryPlanner {
            store: replicas.store.clone(),
            settings,
            size_cutoff,
            trace_rules: None,
            started: Instant::now(),
            started_ms: now_ms(),
            observed: BTreeMap::new(),
            pending: BTreeMap::new(),
            reported: Vec::new(),
            log_limiter: LogLimiter::new(LOG_INTERVAL),
            pending_records: registry.gauge(
                "tricord_querier_expiry_pending_records",
                "Upper bound of the records that will be removed after the retention grace period, in the \
                 shards for which this node is primary, except those that an upgrade or a short downtime explains",
            ),
        };
        Self {
            replicas,
            planner: Arc::new(Mutex::new(planner)),
            has_rules,
            grace_ms,
            trace_rules: OnceLock::new(),
        }
    }

    /// Runs passes until shutdown.
    pub(crate) async fn run(&self, writer: &ShardWriter, shutdown: Shutdown) {
        let log_limiter = LogLimiter::new(LOG_INTERVAL);
        let passes = async {
            loop {
                sleep_aligned(PASS_INTERVAL).await;

                let is_ready = self.replicas.store.is_replayed() && self.replicas.check_may_expire().is_ok();
                if is_ready
                    && let Err(error) = self.run_pass(writer, None).await
                    && let Some(suppressed) = log_limiter.should_log()
                {
                    tracing::warn!(%error, suppressed, "cannot append an expiry entry; will retry");
                }
            }
        };

        tokio::select! {
            () = shutdown.cancelled() => {}
            () = passes => {}
        }
    }

    /// Ends the grace period of new rules, because an operator has requested a cleanup.
    pub(crate) async fn confirm_rules(&self, writer: &ShardWriter) -> Result<(), Error> {
        if self.has_rules
            && self.replicas.cluster.wait_for(FIRST_MAP_TIMEOUT, |map| map.version > 0).await.is_ok()
        {
            self.run_pass(writer, Some(Confirmation::Rules)).await?;
        }
        Ok(())
    }

    /// Appends the entries that are due. Returns the first error after trying all shards.
    pub(crate) async fn run_pass(
        &self,
        writer: &ShardWriter,
        confirmation: Option<Confirmation>,
    ) -> Result<(), Error> {
        let replicas = &self.replicas;
        replicas.check_may_expire()?;

        let mut planner = Arc::clone(&self.planner).lock_owned().await;
        planner.trace_rules = self.trace_rules.get().map(|rules| Arc::clone(&rules.borrow()));
        let mut handles = replicas.handles();
        handles
            .retain(|handle| handle.inspect_machine(|machine| machine.view().primary == Some(replicas.node)));

        let (mut planner, entries) = blocking(move || {
            let entries: Vec<DueEntry> =
                handles.iter().filter_map(|handle| planner.plan(handle.id, confirmation)).collect();
            planner.report_pending();
            (planner, entries)
        })
        .await;

        let mut result = Ok(());
        for DueEntry { shard, previous, next } in entries {
            let Some(handle) = replicas.shard(shard) else { continue };
            let observed = ObservedDecision::new(Some(Arc::new(next.clone())));

            match writer.append_expiry(handle, previous, next).await {
                Ok(()) => drop(planner.observed.insert(shard, observed)),
                Err(error) => result = result.and(Err(error)),
            }
        }
        result
    }
}

impl ObservedDecision {
    fn new(decision: Option<Arc<ExpiryDecision>>) -> Self {
        Self { decision, instant: Instant::now() }
    }
}

impl ExpiryPlanner {
    /// Returns a shard's next entry if it is due, and records the shard's pending removals.
    fn plan(&mut self, shard: ShardId, confirmation: Option<Confirmation>) -> Option<DueEntry> {
        let previous = self.store.last_expiry(shard);
        let observed = self.observed.entry(shard).or_insert_with(|| ObservedDecision::new(None));
        if observed.decision != previous {
            *observed = ObservedDecision::new(previous.clone());
        }
        let elapsed = observed.instant.elapsed();

        let (base, base_age) = match &previous {
            Some(previous) => (Arc::clone(previous), elapsed),
            None => (Arc::new(self.initial_decision(shard)), self.started.elapsed()),
        };

        let mut ages = self.settings.ages.clone();
        for (target, age_ms) in ages.iter_mut().filter(|(target, _)| self.settings.omitted.contains(target)) {
            *age_ms = base.age_ms(target).unwrap_or(0).max(*age_ms);
        }

        let now_ms = now_ms();
        let elapsed_ms = i64::try_from(base_age.as_millis()).unwrap_or(0);
        let grace_ms = if confirmation == Some(Confirmation::All) { 0 } else { self.settings.grace_ms };
        let mut next = base.advance(&ages, now_ms, elapsed_ms, grace_ms);

        // A dry run drops nothing, so it needs no grace period.
        let rules = self.trace_rules.as_deref();
        let edit_grace_ms = if rules.is_some_and(|rules| rules.dry_run) { 0 } else { grace_ms };
        next.set_sampling_rules(&base, rules.map(TraceRules::digest).as_deref(), edit_grace_ms);
        if confirmation == Some(Confirmation::Rules) {
            next.confirm_rules();
        }

        let mut wanted = ExpiryDecision::new(&ages, now_ms);
        let mut targets: Vec<ExpiryTarget> = ages.into_keys().collect();
        let size_cutoff = *self.size_cutoff.borrow();
        if let Some(cutoff) = &size_cutoff {
            next.add_size_cutoff(&base, cutoff, elapsed_ms, grace_ms);
            wanted.add_size_cutoff(&base, cutoff, 0, 0);
            targets.push(ExpiryTarget::from_size_cutoff(cutoff));
        }

        for target in &targets {
            self.record_pending(shard, target, &next, &wanted);
        }

        let has_expired_data = |target: &ExpiryTarget| {
            self.store.count_expiring(shard, target, i64::MIN, wanted.before_ms(target)) > 0
        };
        let is_urgent = match &previous {
            Some(previous) => !previous.is_close_to(&next),
            None => targets.iter().any(has_expired_data),
        };

        let is_due = is_urgent || confirmation.is_some() || elapsed >= ENTRY_INTERVAL;
        is_due.then_some(DueEntry { shard, previous, next })
    }

    /// Returns the basis of a shard's first entry, as of the start of the node. It omits the classes and rules if
    /// the shard's data may have been written with other settings, so that they start with a grace period.
    fn initial_decision(&self, shard: ShardId) -> ExpiryDecision {
        let is_new = self.store.is_new_shard(shard);
        let mut ages = self.settings.ages.clone();

        ages.retain(|target, age_ms| match target {
            ExpiryTarget::Clock | ExpiryTarget::TraceSampling => true,
            ExpiryTarget::LogRule(_) | ExpiryTarget::DownsamplingRule(_) => is_new,
            ExpiryTarget::Size(_) => false,
            // Only a primary with a longer retention can have accepted data that had already expired.
            ExpiryTarget::Class(_) => {
                let before_ms = self.started_ms.saturating_sub(*age_ms);
                is_new && self.store.count_expiring(shard, target, i64::MIN, before_ms) == 0
            }
        });
        ExpiryDecision::new(&ages, self.started_ms)
    }

    /// Records the data between a target's cutoffs in `decision` and `wanted`.
    fn record_pending(
        &mut self,
        shard: ShardId,
        target: &ExpiryTarget,
        decision: &ExpiryDecision,
        wanted: &ExpiryDecision,
    ) {
        let Some(waited_ms) = decision.waited_ms(target) else { return };
        let after_ms = decision.before_ms(target);
        let before_ms = wanted.before_ms(target);
        let records = self.store.count_expiring(shard, target, after_ms, before_ms);
        if records == 0 {
            return;
        }

        let alert_before_ms = decision.alert_before_ms(target, wanted);
        let removal = self.pending.entry(target.clone()).or_default();
        removal.records += records;
        removal.unexpected_records += self.store.count_expiring(shard, target, after_ms, alert_before_ms);
        removal.before_ms = before_ms;
        removal.waited_ms = removal.waited_ms.max(waited_ms);
    }

    fn report_pending(&mut self) {
        let pending = std::mem::take(&mut self.pending);
        let is_reminder_due = self.log_limiter.should_log().is_some();

        for (target, removal) in &pending {
            if is_reminder_due || !self.reported.contains(target) {
                let remaining_ms = self.settings.grace_ms.saturating_sub(removal.waited_ms);
                tracing::warn!(
                    setting = %target,
                    before = %format_timestamp(removal.before_ms),
                    max_records = removal.records,
                    remaining = %HumanDuration::from_secs(remaining_ms.unsigned_abs() / 1_000),
                    "old data will be deleted after the grace period; to keep it, restart with the previous \
                     retention settings or correct the clock; to delete it now, run `tricord cluster confirm-expiry`"
                );
            }
        }

        let records: u64 = pending.values().map(|removal| removal.unexpected_records).sum();
        self.pending_records.set(records.cast_signed());
        self.reported = pending.into_keys().collect();
    }
}
