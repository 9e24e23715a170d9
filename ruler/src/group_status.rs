//! The status that a group's runner publishes for the HTTP API, the stall alert and the extension of its alerts.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, RwLock};
use tricord_alertmanager::Notification;
use tricord_model::format_timestamp;
use tricord_rules::{GroupState, RuleHealth};

/// Holds the latest status of a group. Empty if this process has not evaluated the group or has lost its
/// lease.
#[derive(Debug, Default)]
pub(crate) struct GroupStatusCell {
    status: RwLock<Option<Arc<GroupStatus>>>,
    /// When the runner began to try to complete its next evaluation.
    attempt_start: Mutex<Option<Instant>>,
    /// Since when the runner has had work to do without sending its alerts.
    unsent_since: Mutex<Option<Instant>>,
    pub(crate) sent_alerts: Mutex<SentAlerts>,
}

/// The last version of each firing alert that a runner has sent, by its labels.
#[derive(Debug, Default)]
pub(crate) struct SentAlerts(BTreeMap<BTreeMap<String, String>, Notification>);

impl SentAlerts {
    /// Adds alerts, and removes those that are resolved or have expired.
    pub(crate) fn record(&mut self, alerts: &[Notification], now_ms: i64) {
        self.0.extend(alerts.iter().map(|alert| (alert.labels.clone(), alert.clone())));
        self.0.retain(|_, alert| alert.ends_at_ms > now_ms);
    }

    /// Gives `lifetime_ms` to the alerts with one of `names` that have less than half of it left, and returns them.
    pub(crate) fn renew(
        &mut self,
        names: &BTreeSet<String>,
        now_ms: i64,
        lifetime_ms: i64,
    ) -> Vec<Notification> {
        let mut renewed = Vec::new();
        for alert in self.0.values_mut() {
            let has_name = alert.labels.get("alertname").is_some_and(|name| names.contains(name));
            if has_name && (1..lifetime_ms / 2).contains(&alert.ends_at_ms.saturating_sub(now_ms)) {
                alert.ends_at_ms = now_ms.saturating_add(lifetime_ms);
                renewed.push(alert.clone());
            }
        }
        renewed
    }
}

/// A snapshot of a group after an evaluation.
#[derive(Clone, Debug)]
pub(crate) struct GroupStatus {
    pub(crate) state: Arc<GroupState>,
    /// One entry per rule.
    pub(crate) rule_stats: Vec<EvaluationStats>,
    /// The statistics of the entire evaluation.
    pub(crate) group_stats: EvaluationStats,
    /// One entry per scheduled rule.
    pub(crate) scheduled_rules: Vec<ScheduledRuleStatus>,
    /// By the index of each rule that is rechecked.
    pub(crate) late_data: BTreeMap<usize, LateDataStatus>,
}

impl GroupStatus {
    /// Returns the number of rules whose last evaluation failed, or whose results were rejected.
    pub(crate) fn count_failing_rules(&self) -> usize {
        let is_failing = |health: &RuleHealth| matches!(health, RuleHealth::Failing(_));
        let is_rejected =
            |index: usize| self.rule_stats.get(index).is_some_and(|stats| stats.write_rejection.is_some());

        let rules = self.state.rules().enumerate();
        let failing = rules.filter(|(index, (_, rule))| is_failing(rule.health()) || is_rejected(*index));
        failing.count() + self.scheduled_rules.iter().filter(|rule| is_failing(&rule.health)).count()
    }

    /// Returns when a rule last noticed input that it cannot take into account, or 0.
    pub(crate) fn last_ignored_ms(&self) -> i64 {
        let late = self.late_data.values().map(|status| status.last_change_ms);
        late.chain(self.scheduled_rules.iter().map(|rule| rule.last_ignored_ms)).max().unwrap_or(0)
    }
}

/// The late data that a rule has missed since this process took over its group.
#[derive(Clone, Debug, Default)]
pub(crate) struct LateDataStatus {
    /// The number of results that changed after they had become final.
    changed_results: u64,
    pub(crate) last_change_ms: i64,
    /// The reason if the last check for late data failed.
    pub(crate) error: Option<String>,
}

impl LateDataStatus {
    pub(crate) fn add_changes(&mut self, count: u64) {
        if count > 0 {
            self.changed_results += count;
            self.last_change_ms = tricord_runtime::now_ms();
        }
    }

    /// Returns the warnings for the rules API.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let changes = (self.changed_results > 0).then(|| {
            format!(
                "data that arrived too late, or was deleted, has changed {} of the rule's results, last noticed at {}; \
                 raise the group's query_offset or the rule's delay",
                self.changed_results,
                format_timestamp(self.last_change_ms)
            )
        });
        let error = self.error.as_ref().map(|reason| format!("cannot check for late data: {reason}"));
        changes.into_iter().chain(error).collect()
    }
}

/// The status of a scheduled rule after its last attempt.
#[derive(Clone, Debug, Default)]
pub(crate) struct ScheduledRuleStatus {
    pub(crate) health: RuleHealth,
    pub(crate) stats: EvaluationStats,
    /// The start of the next period.
    pub(crate) progress_ms: Option<i64>,
    /// The periods that this runner skipped most recently.
    pub(crate) last_skipped_ms: Option<Range<i64>>,
    /// When the rule last noticed input that it cannot take into account, or 0.
    pub(crate) last_ignored_ms: i64,
    /// The warnings of the last completed period.
    pub(crate) warnings: Vec<String>,
}

/// The timing and write result of a rule or group evaluation.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct EvaluationStats {
    /// The start time in milliseconds, or 0 if there has been no evaluation.
    pub(crate) started_ms: i64,
    pub(crate) duration: Duration,
    /// The reason if storage rejected some of the results.
    pub(crate) write_rejection: Option<String>,
    /// The warnings of the rule's query.
    pub(crate) warnings: Vec<String>,
}

impl GroupStatusCell {
    pub(crate) fn get(&self) -> Option<Arc<GroupStatus>> {
        self.status.read().clone()
    }

    pub(crate) fn set(&self, status: Option<GroupStatus>) {
        *self.status.write() = status.map(Arc::new);
    }

    /// Records that the runner has work to do. A retry keeps the time of the first attempt.
    pub(crate) fn begin_attempt(&self) {
        self.attempt_start.lock().get_or_insert_with(Instant::now);
        self.unsent_since.lock().get_or_insert_with(Instant::now);
    }

    /// Records that the runner has completed an evaluation.
    pub(crate) fn end_attempt(&self) {
        *self.attempt_start.lock() = None;
    }

    /// Records that the runner has no evaluation to do.
    pub(crate) fn set_idle(&self) {
        self.end_attempt();
        *self.unsent_since.lock() = None;
    }

    pub(crate) fn record_send(&self) {
        *self.unsent_since.lock() = Some(Instant::now());
    }

    /// Returns whether the runner has been busy for longer than `timeout` without sending its alerts.
    pub(crate) fn is_send_overdue(&self, timeout: Duration) -> bool {
        self.unsent_since.lock().is_some_and(|since| since.elapsed() > timeout)
    }

    /// Returns whether the runner has tried for longer than `timeout` without completing an evaluation.
    pub(crate) fn is_stalled(&self, timeout: Duration) -> bool {
        self.attempt_start.lock().is_some_and(|start| start.elapsed() > timeout)
    }
}
