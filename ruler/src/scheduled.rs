//! Runs a group of SQL rules and roll-ups, each in order of its periods and independently of the others.
//!
//! A rule's progress is the end of its last completed period. It is stored after the sink has acknowledged
//! the period and is read again before the next one, so a runner can be canceled at any point. A period runs
//! at least once, and [`run_period`](crate::ScheduledBackend::run_period) makes a repeat harmless.
//! Correctness therefore does not depend on the lease, which only avoids duplicate work.

mod period_clock;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use parking_lot::Mutex;
use tricord_model::{Tenant, format_timestamp};
use tricord_rules::{GroupState, RuleGroup, RuleHealth, ScheduledRule, ScheduledTask, SqlSink};
use tricord_runtime::{Backoff, now_ms};

use crate::backend::Temporality;
use crate::context::RulerContext;
use crate::evaluation::GroupEvaluator;
use crate::group_status::{EvaluationStats, GroupStatus, GroupStatusCell, ScheduledRuleStatus};
use crate::late_data::SqlLateData;
use period_clock::PeriodClock;

const LEASE_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The longest sleep before the schedule is checked again, because the wall clock can jump.
const MAX_SLEEP: Duration = Duration::from_secs(5);
const INITIAL_BACKOFF: Duration = Duration::from_millis(500);
const MAX_BACKOFF: Duration = Duration::from_secs(60);
/// A rule fails if its progress is further in the future than this.
const MAX_CLOCK_SKEW_MS: i64 = 10_000;
/// The first removal of expired results waits until all groups have been loaded.
const EXPIRY_DELAY: Duration = Duration::from_secs(60);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(3600);

/// Waits until this process may evaluate the group, and then runs its rules for as long as it may.
pub(crate) async fn run_while_responsible(
    evaluator: &GroupEvaluator,
    group: Arc<RuleGroup>,
    status_cell: &GroupStatusCell,
) {
    wait_for_responsibility(evaluator, true).await;

    let metrics = evaluator.context.metrics.for_group(&evaluator.key);
    let settings = evaluator.context.settings();
    let interval_ms = group.interval_ms.unwrap_or(settings.interval_ms).max(1);
    metrics.interval.set(interval_ms as f64 / 1000.0);
    metrics.rules.set(group.scheduled_rules.len() as f64);

    let runner = ScheduledGroupRunner {
        evaluator: GroupEvaluator { metrics, ..evaluator.clone() },
        interval_ms,
        state: Arc::new(GroupState::new(Arc::clone(&group), settings)),
        statuses: Mutex::new(vec![ScheduledRuleStatus::default(); group.scheduled_rules.len()]),
        status_cell,
        clock: Mutex::default(),
    };

    let rules =
        join_all(group.scheduled_rules.iter().enumerate().map(|(index, rule)| runner.run_rule(index, rule)));
    tokio::select! {
        _ = rules => {}
        () = runner.remove_expired_periodically() => {}
        () = wait_for_responsibility(evaluator, false) => {}
    }
}

/// Applies the retention to the tables of the tenants that have no scheduled rules anymore, and never returns. Such a
/// tenant has no lease, so every process does this.
pub(crate) async fn expire_orphaned_tables(context: &RulerContext) {
    tokio::time::sleep(EXPIRY_DELAY).await;
    loop {
        for tenant in context.scheduled.list_tenants().await.unwrap_or_default() {
            let set = context.groups.all();
            if set.groups.iter().any(|(key, group)| key.tenant == tenant && !group.scheduled_rules.is_empty())
            {
                continue;
            }

            if let Err(reason) = context.scheduled.remove_expired(&tenant, &BTreeMap::new()).await {
                tracing::warn!(%tenant, reason, "failed to remove expired results of scheduled rules");
            }
        }
        tokio::time::sleep(EXPIRY_INTERVAL).await;
    }
}

async fn wait_for_responsibility(evaluator: &GroupEvaluator, is_responsible: bool) {
    while evaluator.may_evaluate() != is_responsible {
        tokio::time::sleep(LEASE_POLL_INTERVAL).await;
    }
}

fn table_retention_ms(rule: &ScheduledRule) -> i64 {
    match rule.task {
        ScheduledTask::Sql(SqlSink::Table { retention_ms }) => retention_ms,
        _ => 0,
    }
}

fn is_in_future(progress_ms: i64) -> bool {
    progress_ms.saturating_sub(now_ms()) > MAX_CLOCK_SKEW_MS
}

/// The state of a scheduled group while this process holds its lease.
struct ScheduledGroupRunner<'a> {
    evaluator: GroupEvaluator,
    interval_ms: i64,
    state: Arc<GroupState>,
    statuses: Mutex<Vec<ScheduledRuleStatus>>,
    status_cell: &'a GroupStatusCell,
    clock: Mutex<PeriodClock>,
}

impl ScheduledGroupRunner<'_> {
    fn tenant(&self) -> &Tenant {
        &self.evaluator.key.tenant
    }

    fn period_now_ms(&self) -> i64 {
        self.clock.lock().now_ms()
    }

    async fn run_rule(&self, index: usize, rule: &ScheduledRule) {
        let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF);
        let mut status = ScheduledRuleStatus::default();
        let mut late_data = SqlLateData::new(&self.evaluator, rule, self.interval_ms);
        loop {
            if let (RuleHealth::Good, Some(start_ms)) = (&status.health, status.progress_ms) {
                let wait_ms = self.due_ms(rule, start_ms).saturating_sub(self.period_now_ms());
                if wait_ms > 0 && !is_in_future(start_ms) {
                    tokio::time::sleep(Duration::from_millis(wait_ms.unsigned_abs()).min(MAX_SLEEP)).await;
                    continue;
                }
            }

            let permit = self.evaluator.context.scheduled_permits.acquire(&self.evaluator.key.tenant).await;
            let started = Instant::now();
            status.stats.started_ms = now_ms();
            let result = self.advance(rule, &mut status, &mut late_data).await;
            status.stats.duration = started.elapsed();
            drop(permit);

            self.evaluator.metrics.evaluations.inc();
            let wait = match result {
                Ok(()) => {
                    backoff.reset();
                    status.health = RuleHealth::Good;
                    Duration::ZERO
                }
                Err(reason) => {
                    self.evaluator.metrics.failures.inc();
                    if !matches!(&status.health, RuleHealth::Failing(previous) if *previous == reason) {
                        tracing::warn!(
                            group = %self.evaluator.key, rule = rule.id(), reason, "scheduled rule failed; will retry the same period"
                        );
                    }
                    status.health = RuleHealth::Failing(reason);
                    backoff.next_delay()
                }
            };

            self.publish_status(index, status.clone());
            tokio::time::sleep(wait).await;
        }
    }

    /// Returns when the period that starts at `start_ms` is due.
    fn due_ms(&self, rule: &ScheduledRule, start_ms: i64) -> i64 {
        ScheduledRule::period_from(start_ms, self.interval_ms).end.saturating_add(rule.delay_ms)
    }

    /// Reads the rule's progress, and completes the next period if it is due.
    async fn advance(
        &self,
        rule: &ScheduledRule,
        status: &mut ScheduledRuleStatus,
        late_data: &mut SqlLateData<'_>,
    ) -> Result<(), String> {
        let backend = &self.evaluator.context.scheduled;
        let catch_up_ms = self.evaluator.context.catch_up_ms;
        let tenant = self.tenant();
        let id = rule.id();

        if self.tenant_rules().iter().filter(|(_, other_id, _)| *other_id == id).count() > 1 {
            let other = match rule.rollup() {
                Some(_) => "a roll-up with the same name",
                None => "a SQL rule with the same sink and name",
            };
            return Err(format!("another group has {other}; rename or remove one"));
        }

        let start_ms = match backend.load_progress(tenant, rule).await? {
            Some(progress_ms) => progress_ms,
            None => {
                // Store the starting point first, so that a crash during the first period does not skip it.
                let start_ms = rule.first_start_ms(self.interval_ms, self.period_now_ms(), catch_up_ms);
                backend.save_progress(tenant, rule, start_ms).await?;
                start_ms
            }
        };
        status.progress_ms = Some(start_ms);
        if is_in_future(start_ms) {
            return Err(format!(
                "the rule has already run until {}, which is in the future, and resumes at that time; check \
                 the clock; if it is correct, rename the rule to start again now (see \"Restarting a rule that \
                 ran ahead\" in docs/operate/cluster.md)",
                format_timestamp(start_ms)
            ));
        }
        if self.due_ms(rule, start_ms) > self.period_now_ms() {
            return Ok(());
        }

        let period = ScheduledRule::period_from(start_ms, self.interval_ms);
        let mut output = backend.run_period(tenant, rule, period, self.interval_ms).await?;
        late_data.correct(&mut output.samples, output.end_ms).await;

        let temporality = match rule.rollup() {
            Some(rollup) if rollup.kind.is_cumulative() => Temporality::Delta,
            _ => Temporality::Absolute,
        };
        let target = rule.target_tenant().unwrap_or(tenant);
        let rejection = self.evaluator.write_to(target, output.samples, temporality).await?;

        // Periods are skipped only after the oldest one has run, so a period whose query fails is never
        // skipped.
        let oldest_ms =
            rule.latest_start_ms(self.interval_ms, self.period_now_ms().saturating_sub(catch_up_ms));
        let completed_until_ms = match rejection {
            None => output.end_ms,
            // Samples that are older than the retention would be rejected forever.
            Some(_) if output.end_ms <= oldest_ms => start_ms,
            Some(reason) => return Err(format!("samples were rejected: {reason}")),
        };
        let progress_ms = output.end_ms.max(oldest_ms);
        backend.save_progress(tenant, rule, progress_ms).await?;
        status.progress_ms = Some(progress_ms);

        late_data.audit(output.end_ms).await;
        let has_ignored_input =
            output.warnings.iter().any(|warning| !tricord_rules::ROLLUP_NOTICES.contains(&warning.as_str()));
        let ignored_ms = if has_ignored_input { now_ms() } else { late_data.status.last_change_ms };
        status.last_ignored_ms = status.last_ignored_ms.max(ignored_ms);
        output.warnings.extend(late_data.status.warnings());
        for warning in output.warnings.iter().filter(|warning| !status.warnings.contains(warning)) {
            tracing::warn!(group = %self.evaluator.key, rule = id, warning, "scheduled rule ignored some input");
        }
        status.warnings = output.warnings;
        if rule.rollup().is_some()
            && self.evaluator.context.queries.is_federated(std::slice::from_ref(self.tenant()))
        {
            status.warnings.push(tricord_model::LOCAL_ONLY_WARNING.to_owned());
        }
        if completed_until_ms < progress_ms {
            self.report_skipped(rule, completed_until_ms..progress_ms);
            status.last_skipped_ms = Some(completed_until_ms..progress_ms);
        }
        Ok(())
    }

    fn report_skipped(&self, rule: &ScheduledRule, range_ms: Range<i64>) {
        let count = range_ms.end.abs_diff(range_ms.start).div_ceil(self.interval_ms.unsigned_abs());
        self.evaluator.metrics.missed.inc_by(count);
        let start = format_timestamp(range_ms.start);
        let end = format_timestamp(range_ms.end);
        tracing::warn!(
            group = %self.evaluator.key, rule = rule.id(), count, start, end,
            "skipping periods of a scheduled rule that are older than rules.catch_up"
        );
    }

    /// Lists the IDs of the tenant's scheduled rules in order of their groups, each with whether it is in
    /// this group, and the retention of its table.
    fn tenant_rules(&self) -> Vec<(bool, String, i64)> {
        let set = self.evaluator.context.groups.all();
        let mut rules = Vec::new();
        for (key, group) in set.groups.iter().filter(|(key, _)| key.tenant == *self.tenant()) {
            rules.extend(
                group
                    .scheduled_rules
                    .iter()
                    .map(|rule| (*key == self.evaluator.key, rule.id(), table_retention_ms(rule))),
            );
        }
        rules
    }

    /// Applies the retention of all of the tenant's scheduled rules, if this is the tenant's first such
    /// group.
    async fn remove_expired_periodically(&self) {
        tokio::time::sleep(EXPIRY_DELAY).await;
        loop {
            let rules = self.tenant_rules();
            // Without the lease, the list may lack new rules, whose results would be removed.
            if matches!(rules.first(), Some((true, ..))) && self.evaluator.has_lease() {
                let backend = &self.evaluator.context.scheduled;
                let retentions_ms =
                    rules.into_iter().map(|(_, id, retention_ms)| (id, retention_ms)).collect();
                if let Err(reason) = backend.remove_expired(self.tenant(), &retentions_ms).await {
                    tracing::warn!(tenant = %self.tenant(), reason, "failed to remove expired results of scheduled rules");
                }
            }
            tokio::time::sleep(EXPIRY_INTERVAL).await;
        }
    }

    /// Publishes the group's status and metrics after an attempt of the rule at `index`.
    fn publish_status(&self, index: usize, status: ScheduledRuleStatus) {
        let group_stats: EvaluationStats = status.stats.clone();
        let mut statuses = self.statuses.lock();
        statuses[index] = status;

        let count_due = |(rule, status): (&ScheduledRule, &ScheduledRuleStatus)| {
            let until_ms = now_ms().saturating_sub(rule.delay_ms);
            status
                .progress_ms
                .map_or(0, |progress_ms| until_ms.saturating_sub(progress_ms).max(0) / self.interval_ms)
        };
        let overdue = self.state.group().scheduled_rules.iter().zip(statuses.iter()).map(count_due).max();

        let metrics = &self.evaluator.metrics;
        metrics.overdue.set(overdue.unwrap_or(0) as f64);
        metrics.duration.set(group_stats.duration.as_secs_f64());
        metrics.last_evaluation_time.set(group_stats.started_ms as f64 / 1000.0);

        let status = GroupStatus {
            state: Arc::clone(&self.state),
            rule_stats: Vec::new(),
            group_stats,
            scheduled_rules: statuses.clone(),
            late_data: BTreeMap::new(),
        };
        metrics.observe_status(&status);
        self.status_cell.set(Some(status));
    }
}
