//! The task that runs one rule group. It schedules evaluations, catches up on missed ones in order and sends
//! alerts.

mod alert_extension;
mod early_alerts;
mod heartbeats;
mod interruptions;
mod removal;

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::watch;
use tricord_notifications::Notifier;
use tricord_rules::{
    EvaluationSettings, GroupSchedule, GroupState, RuleDependencies, RuleGroup, supports_range_evaluation,
};
use tricord_runtime::{Backoff, ClockJumpDetector, Shutdown, TenantPermit, TenantSemaphore, now_ms};

use crate::alert_route::AlertRoute;
use crate::backend::BackendError;
use crate::context::RulerContext;
use crate::enrichment::{AlertEnricher, IncidentAssignments};
use crate::evaluation::{EvaluationProgress, GroupEvaluator};
use crate::group_status::{EvaluationStats, GroupStatus, GroupStatusCell};
use crate::groups::GroupKey;
use crate::late_data::LateDataTracker;
use crate::metrics::GroupMetrics;
use crate::recover::RecoveredGroup;
use crate::scheduled;
use early_alerts::EarlyProgress;

/// Maximum number of missed evaluations that one range query covers.
const MAX_CATCH_UP_BATCH: usize = 100;
/// The longest sleep before the schedule is checked again, because the wall clock can jump.
const MAX_SLEEP: Duration = Duration::from_secs(5);
const INITIAL_BACKOFF: Duration = Duration::from_millis(500);
const MAX_BACKOFF: Duration = Duration::from_secs(10);

/// Runs a rule group until the group is removed or the process shuts down.
pub(crate) struct GroupRunner {
    evaluator: GroupEvaluator,
    enricher: Arc<AlertEnricher>,
    /// Set if the group's tenant has a notification configuration.
    notifier: Option<Notifier>,
    definition: watch::Receiver<Option<Arc<RuleGroup>>>,
    status_cell: Arc<GroupStatusCell>,
    shutdown: Shutdown,
    backoff: Backoff,
    last_logged_error: Option<String>,
}

/// The state of a group while this process holds its lease.
struct ActiveGroup {
    state: Arc<GroupState>,
    settings: Arc<EvaluationSettings>,
    dependencies: RuleDependencies,
    /// Whether missed evaluations can be caught up with range queries.
    supports_range: bool,
    /// The number of evaluations in the next range query. It doubles after a success and halves after a
    /// permanent error or timeout.
    batch_size: usize,
    /// Whether the last range query timed out.
    range_timed_out: bool,
    schedule: GroupSchedule,
    /// The time of the last evaluation that `state` reflects.
    last_eval_ms: i64,
    /// The time of the last evaluation whose results were already stored at recovery.
    stored_until_ms: i64,
    /// The last time at which the group was idle or was evaluating available data.
    available_ms: i64,
    clock: ClockJumpDetector,
    /// The progress of the next evaluation, if an earlier attempt failed.
    progress: EvaluationProgress,
    /// Whether the group is too slow to catch up: it cannot use range queries, and its last evaluation took
    /// more than half of the interval.
    is_overloaded: bool,
    /// The incident labels and hints that the group's alerts were sent with.
    assignments: IncidentAssignments,
    late_data: LateDataTracker,
    early: EarlyProgress,
}

impl GroupRunner {
    pub(crate) fn new(
        context: Arc<RulerContext>,
        enricher: Arc<AlertEnricher>,
        notifier: Option<Notifier>,
        key: GroupKey,
        definition: watch::Receiver<Option<Arc<RuleGroup>>>,
        shutdown: Shutdown,
    ) -> Self {
        let status_cell = context.register_group(&key);
        let evaluator = GroupEvaluator { context, key, metrics: GroupMetrics::default() };
        Self {
            evaluator,
            enricher,
            notifier,
            definition,
            status_cell,
            shutdown,
            backoff: Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF),
            last_logged_error: None,
        }
    }

    pub(crate) async fn run(self) {
        let extension = self.extend_alerts();
        tokio::select! {
            () = self.evaluate_group() => {}
            () = extension => {}
        }
    }

    async fn evaluate_group(mut self) {
        let mut active: Option<ActiveGroup> = None;
        while !self.shutdown.is_triggered() {
            let Some(group) = self.definition.borrow_and_update().clone() else { break };
            if !group.scheduled_rules.is_empty() {
                active = None;
                self.status_cell.set_idle();
                self.run_scheduled_group(group).await;
                continue;
            }

            if !self.evaluator.may_evaluate() {
                // Another ruler may be evaluating the group, so the local state is out of date.
                if active.take().is_some() {
                    self.evaluator.context.metrics.remove_group(&self.evaluator.key);
                }
                self.status_cell.set(None);
                self.status_cell.set_idle();
                self.sleep_or_wake(Duration::from_secs(1)).await;
                continue;
            }

            self.status_cell.begin_attempt();
            let settings = self.evaluator.context.settings_for(&self.evaluator.key.tenant);
            let mut group = match active.take() {
                Some(mut existing) => {
                    if existing.apply_changes(&self.evaluator, group, settings) {
                        self.publish_status(&existing, EvaluationStats::default());
                    }
                    existing
                }
                None => match self.recover_group(group, settings).await {
                    Ok(recovered_group) => recovered_group,
                    Err(error) => {
                        let wait =
                            self.record_failure(&format!("failed to recover the group's state: {error}"));
                        self.sleep_or_wake(wait).await;
                        continue;
                    }
                },
            };

            // Canceling is safe: an interrupted evaluation is repeated later and writes the same samples.
            let shutdown = self.shutdown.clone();
            let wait = tokio::select! {
                wait = self.step(&mut group) => wait,
                () = shutdown.cancelled() => break,
            };

            // A slow query is not an outage, even if it times out.
            let is_waiting_for_data = self.last_logged_error.is_some() && group.progress.duration().is_none();
            if !is_waiting_for_data {
                group.available_ms = now_ms();
            }
            active = Some(group);
            self.sleep_or_wake(wait).await;
        }

        self.status_cell.set_idle();
        if let Some(active) = active.filter(|_| !self.shutdown.is_triggered()) {
            self.mark_series_stale(active).await;
        }
        self.evaluator.context.unregister_group(&self.evaluator.key, &self.status_cell);
    }

    /// Runs a group of scheduled rules until its lease is lost, its definition changes or the process shuts
    /// down.
    async fn run_scheduled_group(&mut self, group: Arc<RuleGroup>) {
        tokio::select! {
            () = scheduled::run_while_responsible(&self.evaluator, group, &self.status_cell) => {
                self.evaluator.context.metrics.remove_group(&self.evaluator.key);
            }
            _ = self.definition.changed() => {}
            () = self.shutdown.cancelled() => {}
        }
        self.status_cell.set(None);
    }

    /// Sleeps for `wait`, but at most [`MAX_SLEEP`]. Wakes early on shutdown or if the group definition
    /// changes.
    async fn sleep_or_wake(&mut self, wait: Duration) {
        if !wait.is_zero() {
            tokio::select! {
                () = tokio::time::sleep(wait.min(MAX_SLEEP)) => {}
                _ = self.definition.changed() => {}
                () = self.shutdown.cancelled() => {}
            }
        }
    }

    /// Logs an error unless it repeats the previous one. Returns the delay before the next attempt.
    fn record_failure(&mut self, reason: &str) -> Duration {
        if self.last_logged_error.as_deref() != Some(reason) {
            tracing::warn!(group = %self.evaluator.key, reason, "rule group evaluation failed; will retry from the same point");
            self.last_logged_error = Some(reason.to_owned());
        }
        self.backoff.next_delay()
    }

    fn reset_backoff(&mut self) {
        self.backoff.reset();
        self.status_cell.end_attempt();
        self.last_logged_error = None;
    }

    async fn recover_group(
        &mut self,
        group: Arc<RuleGroup>,
        settings: Arc<EvaluationSettings>,
    ) -> Result<ActiveGroup, BackendError> {
        let schedule = schedule(&self.evaluator.key, &group, &settings);
        let recovered = self.evaluator.recover(&group, &settings, &schedule, now_ms()).await?;
        let RecoveredGroup { state, last_eval_ms, stored_until_ms, available_ms } = recovered;
        let assignments = self
            .enricher
            .restore_assignments(&self.evaluator, &state, last_eval_ms, stored_until_ms, now_ms())
            .await?;

        self.evaluator.metrics = self.evaluator.context.metrics.for_group(&self.evaluator.key);
        let late_data =
            LateDataTracker::new(&self.evaluator, &state, schedule.interval_ms(), stored_until_ms);
        let active = ActiveGroup {
            state: Arc::new(state),
            settings,
            dependencies: RuleDependencies::from_group(&group),
            supports_range: supports_range_evaluation(&group),
            batch_size: MAX_CATCH_UP_BATCH,
            range_timed_out: false,
            schedule,
            last_eval_ms,
            stored_until_ms,
            available_ms,
            clock: ClockJumpDetector::default(),
            progress: EvaluationProgress::default(),
            is_overloaded: false,
            assignments,
            late_data,
            early: EarlyProgress::default(),
        };
        active.update_config_metrics(&self.evaluator);
        Ok(active)
    }

    /// Runs the next due evaluation or batch of evaluations. Returns how long to wait before the next call.
    async fn step(&mut self, group: &mut ActiveGroup) -> Duration {
        let now_ms = group.read_clock(&self.evaluator);
        group.detect_outage(&self.evaluator, now_ms);

        let latest_ms = group.schedule.at_or_before(now_ms);
        group.skip_expired(&self.evaluator, now_ms);
        let next_ms = group.schedule.after(group.last_eval_ms);
        let due = group.schedule.count_between(group.last_eval_ms, latest_ms);
        self.evaluator.metrics.overdue.set(due as f64);
        if next_ms > now_ms {
            self.status_cell.set_idle();
            return Duration::from_millis(next_ms.abs_diff(now_ms));
        }

        let is_catching_up = due > 1;
        let context = Arc::clone(&self.evaluator.context);
        let _catch_up_permit =
            if is_catching_up { self.wait_for_permit(&context.catch_up_permits, group).await } else { None };

        let is_stored = next_ms <= group.stored_until_ms;
        let started = Instant::now();
        let started_ms = now_ms;
        let batch = group.next_batch(next_ms, due, is_stored);
        let result = if batch.len() > 1 {
            let ActiveGroup { state, dependencies, .. } = group;
            match self.evaluator.evaluate_range(state, dependencies, &batch, is_stored).await {
                Ok(()) => {
                    group.batch_size = (group.batch_size * 2).min(MAX_CATCH_UP_BATCH);
                    group.range_timed_out = false;
                    Ok(batch.last().copied().unwrap_or(next_ms))
                }
                Err(BackendError::Transient(reason)) => Err(reason),
                Err(failure) => {
                    group.batch_size = batch.len() / 2;
                    group.range_timed_out = matches!(failure, BackendError::Timeout(_));
                    return Duration::ZERO;
                }
            }
        } else {
            let ActiveGroup { state, dependencies, progress, late_data, .. } = group;
            if !is_catching_up && !is_stored && progress.has_no_completed_rules() {
                late_data.recheck(&self.evaluator, state, next_ms).await;
            }
            let result =
                self.evaluator.evaluate_once(state, dependencies, next_ms, is_stored, progress).await;
            result.map(|()| group.finish_evaluation(next_ms))
        };

        let metrics = &self.evaluator.metrics;
        let wait = match result {
            Ok(last_eval_ms) => {
                let count = group.schedule.count_between(group.last_eval_ms, last_eval_ms);
                group.last_eval_ms = last_eval_ms;
                if !is_stored {
                    metrics.iterations.inc_by(count);
                    metrics.caught_up.inc_by(if is_catching_up { count } else { 0 });
                }
                metrics.duration.set(started.elapsed().as_secs_f64());
                metrics.last_evaluation_time.set(started_ms as f64 / 1000.0);

                self.reset_backoff();
                let was_overloaded = std::mem::take(&mut group.is_overloaded);
                if was_overloaded && !is_stored {
                    group.skip_to_latest(&self.evaluator);
                }
                Duration::ZERO
            }
            Err(reason) => self.record_failure(&reason),
        };

        // While catching up, send alerts only after the latest evaluation. Also send them while evaluations
        // fail, because Alertmanager would otherwise expire them.
        let is_backing_off = !wait.is_zero();
        if is_backing_off {
            self.alert_while_waiting(group, started.elapsed()).await;
        } else if group.last_eval_ms == latest_ms {
            self.send_alerts(group, latest_ms).await;
            if !is_stored {
                group.late_data.finish(&self.evaluator, &group.state, latest_ms).await;
            }
        }

        let stats = EvaluationStats { started_ms, duration: started.elapsed(), ..EvaluationStats::default() };
        self.publish_status(group, stats);
        wait
    }

    /// Waits for a permit, and keeps resending the group's firing alerts in the meantime.
    async fn wait_for_permit(
        &self,
        permits: &TenantSemaphore,
        group: &mut ActiveGroup,
    ) -> Option<TenantPermit> {
        let mut permit = pin!(permits.acquire(&self.evaluator.key.tenant));
        loop {
            tokio::select! {
                permit = &mut permit => return permit,
                () = tokio::time::sleep(MAX_SLEEP) => if group.is_replay_complete() {
                    self.send_alerts(group, now_ms()).await;
                },
            }
        }
    }

    /// Publishes the group's status for the HTTP API.
    fn publish_status(&self, group: &ActiveGroup, stats: EvaluationStats) {
        let state = Arc::clone(&group.state);
        let rule_stats = group.progress.rule_stats.clone();
        let status = GroupStatus {
            state,
            rule_stats,
            group_stats: stats,
            scheduled_rules: Vec::new(),
            late_data: group.late_data.statuses(),
        };
        self.evaluator.metrics.observe_status(&status);
        self.status_cell.set(Some(status));
    }

    /// Enriches and sends the alerts that are due.
    async fn send_alerts(&self, group: &mut ActiveGroup, now_ms: i64) {
        if !self.evaluator.may_evaluate() {
            return;
        }

        // During a replay, the alerts of the previous process must be extended.
        if group.is_replay_complete() {
            self.status_cell.record_send();
        }
        let route =
            AlertRoute::for_group(&self.evaluator.context, self.notifier.as_ref(), &self.evaluator.key);
        if !route.has_destination() {
            // Mark the alerts as sent and skip the enrichment lookups. The effect is the same as if they had been
            // lost in transit.
            Arc::make_mut(&mut group.state).take_due_notifications(now_ms);
            return;
        }

        group.verify_heartbeats(&self.evaluator, now_ms).await;
        let ActiveGroup { state, assignments, settings, .. } = group;
        let state = Arc::make_mut(state);
        let notifications =
            self.enricher.enriched_notifications(&self.evaluator, state, assignments, settings, now_ms).await;
        self.status_cell.sent_alerts.lock().record(&notifications, tricord_runtime::now_ms());
        route.send(notifications, &self.enricher);
    }
}

impl ActiveGroup {
    /// Applies a changed group definition or changed settings. Returns whether anything changed.
    fn apply_changes(
        &mut self,
        evaluator: &GroupEvaluator,
        group: Arc<RuleGroup>,
        settings: Arc<EvaluationSettings>,
    ) -> bool {
        if Arc::ptr_eq(self.state.group(), &group) && Arc::ptr_eq(&self.settings, &settings) {
            return false;
        }
        self.schedule = schedule(&evaluator.key, &group, &settings);
        self.dependencies = RuleDependencies::from_group(&group);
        self.supports_range = supports_range_evaluation(&group);
        Arc::make_mut(&mut self.state).replace_group(group, Arc::clone(&settings));
        self.settings = settings;
        self.late_data =
            LateDataTracker::new(evaluator, &self.state, self.schedule.interval_ms(), self.last_eval_ms);
        self.progress = EvaluationProgress::default();
        self.update_config_metrics(evaluator);
        true
    }

    fn update_config_metrics(&self, evaluator: &GroupEvaluator) {
        evaluator.metrics.interval.set(self.schedule.interval_ms() as f64 / 1000.0);
        evaluator.metrics.rules.set(self.state.group().rules.len() as f64);
    }

    /// Returns whether the state has caught up with the stored results.
    fn is_replay_complete(&self) -> bool {
        self.last_eval_ms >= self.stored_until_ms
    }

    /// Updates the catch-up state after a single evaluation has completed, and returns `eval_ms`.
    fn finish_evaluation(&mut self, eval_ms: i64) -> i64 {
        let half_interval = Duration::from_millis(self.schedule.interval_ms().unsigned_abs() / 2);
        let is_sequential = !self.supports_range || self.range_timed_out;
        self.is_overloaded =
            is_sequential && self.progress.duration().is_some_and(|duration| duration > half_interval);
        self.progress.clear();
        self.batch_size = self.batch_size.max(2);
        eval_ms
    }

    /// Skips the evaluations that are older than `rules.catch_up`, but never the latest one.
    fn skip_expired(&mut self, evaluator: &GroupEvaluator, now_ms: i64) {
        let oldest_ms = self.schedule.at_or_before(now_ms.saturating_sub(evaluator.context.catch_up_ms));
        // If the replay of stored evaluations is still in progress, do not skip until it reaches
        // `stored_until_ms` or `oldest_ms`, whichever is earlier.
        if self.last_eval_ms >= self.stored_until_ms.min(oldest_ms) {
            self.skip_until(evaluator, oldest_ms, now_ms);
        }
    }

    /// Skips all due evaluations except the latest, because timely alerts matter more than series without
    /// gaps.
    fn skip_to_latest(&mut self, evaluator: &GroupEvaluator) {
        let now_ms = now_ms();
        self.skip_until(evaluator, now_ms, now_ms);
    }

    fn skip_until(&mut self, evaluator: &GroupEvaluator, until_ms: i64, now_ms: i64) {
        let before_latest_ms = self.schedule.at_or_before(now_ms).saturating_sub(self.schedule.interval_ms());
        let until_ms = until_ms.min(before_latest_ms);
        if self.last_eval_ms < until_ms {
            let count = self.schedule.count_between(self.last_eval_ms, until_ms);
            evaluator.metrics.missed.inc_by(count);
            tracing::warn!(
                group = %evaluator.key, count, "skipping rule group evaluations because they are too old or the group is too slow \
                     to catch up"
            );
            self.last_eval_ms = until_ms;
            self.progress.clear();
        }
    }

    /// Returns the times of the evaluations to run next: one, or several if the group is catching up with
    /// range queries.
    fn next_batch(&self, next_ms: i64, due: u64, is_stored: bool) -> Vec<i64> {
        if !self.supports_range || !self.progress.has_no_completed_rules() {
            return vec![next_ms];
        }
        let missed = usize::try_from(due.saturating_sub(1)).unwrap_or(usize::MAX);
        let count = missed.min(self.batch_size).max(1);
        let times_ms = (0..count as i64).map(|step| next_ms + step * self.schedule.interval_ms());
        times_ms.take_while(|eval_ms| !is_stored || *eval_ms <= self.stored_until_ms).collect()
    }
}

fn schedule(key: &GroupKey, group: &RuleGroup, settings: &EvaluationSettings) -> GroupSchedule {
    GroupSchedule::new(key.tenant.as_str(), &key.namespace, group, settings.interval_ms)
}
