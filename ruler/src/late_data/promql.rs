//! Makes PromQL rules see the samples that arrive after their evaluation.
//!
//! Each evaluation is rechecked once, after it has settled. A `recheck` runs in a background task, and compares
//! the results with the series that the rules wrote, so prompt data needs no ledger. A late alert fires from one recheck
//! to the next, which continues it if its condition still held. `checkpoints` stores how far each rule has come. They pass
//! a late alert only after it has been sent, so another process finds it again.

mod checkpoints;
mod recheck;

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::task::JoinSet;
use tricord_rules::{GroupState, LATE_FIRING_MS, Rule};

use super::Periodic;
use crate::evaluation::GroupEvaluator;
use crate::group_status::LateDataStatus;
use checkpoints::RuleProgress;
use recheck::{Recheck, RuleReport};

/// A longer time would read the overlapping ranges of evaluations less often, but delay late alerts.
const RECHECK_INTERVAL_MS: i64 = 3 * 60_000;

/// Rechecks the PromQL rules of a group.
pub(crate) struct PromqlLateData {
    /// By their index in the group.
    rules: BTreeMap<usize, TrackedRule>,
    interval_ms: i64,
    /// The query time of the first evaluation that ran on time.
    first_ms: Option<i64>,
    rechecks: Periodic,
    /// The running recheck, which ends when this is dropped.
    task: JoinSet<BTreeMap<usize, RuleReport>>,
}

#[derive(Default)]
struct TrackedRule {
    /// `None` until a recheck has read the checkpoints.
    progress: Option<RuleProgress>,
    /// The progress that applies once the alerts of the last recheck have been sent.
    unsent_progress: Option<RuleProgress>,
    /// The first evaluation that raised those alerts.
    raised_ms: Option<i64>,
    status: LateDataStatus,
}

impl PromqlLateData {
    pub(crate) fn new(state: &GroupState, interval_ms: i64) -> Self {
        let track =
            |(index, rule): (usize, &Rule)| rule.expression.promql().map(|_| (index, TrackedRule::default()));
        Self {
            rules: state.group().rules.iter().enumerate().filter_map(track).collect(),
            interval_ms,
            first_ms: None,
            rechecks: Periodic::new(RECHECK_INTERVAL_MS),
            task: JoinSet::new(),
        }
    }

    /// Adds the alerts of a finished recheck to `state`. Never waits for a recheck.
    pub(crate) fn apply_findings(&mut self, state: &mut Arc<GroupState>) {
        let Some(Ok(reports)) = self.task.try_join_next() else { return };
        let will_retry = self.rechecks.retry_if_failed(reports.values().any(|report| report.error.is_some()));

        for (index, RuleReport { progress, finding, error }) in reports {
            let rule = self.rules.entry(index).or_default();
            let has_given_up = error.is_some() && !will_retry;
            rule.progress = progress;
            rule.status.error = error;

            if let Some(finding) = finding {
                if finding.has_backlog && finding.alerts.is_empty() {
                    self.rechecks.make_due();
                }
                rule.status.add_changes(finding.changes);
                rule.unsent_progress = (!finding.alerts.is_empty()).then_some(finding.progress);
                Arc::make_mut(state).set_late_alerts(index, finding.alerts);
            } else if has_given_up {
                Arc::make_mut(state).set_late_alerts(index, Vec::new());
            }
        }
    }

    /// Starts a recheck if one is due. The alerts of the evaluation at `eval_ms` must have been sent.
    pub(crate) fn start_if_due(&mut self, evaluator: &GroupEvaluator, state: &Arc<GroupState>, eval_ms: i64) {
        let first_ms = *self.first_ms.get_or_insert(state.query_time_ms(eval_ms));

        let mut is_sending = false;
        for (index, rule) in &mut self.rules {
            if rule.unsent_progress.is_some() && state.has_raised_alerts(*index, eval_ms) {
                rule.raised_ms.get_or_insert(eval_ms);
            }
            is_sending |= rule.raised_ms.is_some_and(|ms| (ms..ms + LATE_FIRING_MS).contains(&eval_ms));
        }

        // After an outage, senders need time to empty their queues.
        let must_wait = is_sending || !self.task.is_empty() || state.is_affected_by_outage(eval_ms);
        if must_wait || !self.rechecks.take_due(eval_ms) {
            return;
        }

        let mut reports = BTreeMap::new();
        for (index, rule) in &mut self.rules {
            let unsent_progress = rule.unsent_progress.take();
            rule.progress = rule.raised_ms.take().and(unsent_progress).or(rule.progress);
            reports.insert(*index, RuleReport { progress: rule.progress, finding: None, error: None });
        }

        let recheck = Recheck {
            evaluator: evaluator.clone(),
            state: Arc::clone(state),
            eval_ms,
            interval_ms: self.interval_ms,
            first_ms,
        };
        self.task.spawn(recheck.run(reports));
    }

    /// Returns the status of each rule, with its index.
    pub(crate) fn statuses(&self) -> impl Iterator<Item = (usize, LateDataStatus)> {
        self.rules.iter().map(|(index, rule)| (*index, rule.status.clone()))
    }

    #[cfg(test)]
    pub(crate) fn is_running(&self) -> bool {
        !self.task.is_empty()
    }
}
