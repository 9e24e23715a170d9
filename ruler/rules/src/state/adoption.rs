//! Adopts the series and alerts that a previous process stored and that a repeated evaluation does not produce.
//!
//! A repeated evaluation lacks the corrections and alerts for late data, and may read other data than the original did.
//! Without adoption, such a series would get no stale marker, and such an alert no resolved notification.

use std::collections::BTreeSet;
use std::sync::Arc;

use tricord_model::Labels;
use tricord_promql::value::QueryValue;

use super::alerts::{Alert, AlertMap, AlertState, LATE_ALERTS};
use super::{GroupState, RuleState};
use crate::late_data::LateDataPolicy;
use crate::schedule::GroupSchedule;

/// The output of one rule in an evaluation of a previous process.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct StoredOutput {
    eval_ms: i64,
    series: BTreeSet<Labels>,
    alerts: AlertMap,
}

impl GroupState {
    /// Returns whether [`Self::add_stored_output`] uses the output of any rule.
    #[must_use]
    pub fn adopts_stored_output(&self, schedule: &GroupSchedule) -> bool {
        !self.group.align_to_interval
            || self.group.rules.iter().any(|rule| rule.late_data_policy(schedule.interval_ms()).is_some())
    }

    /// Adds the stored output of a future evaluation, in the format of [`Self::rebuild`]. Each rule adopts its part after
    /// it has repeated that evaluation. Add evaluations in time order.
    pub fn add_stored_output(&mut self, schedule: &GroupSchedule, eval_ms: i64, output: &[QueryValue]) {
        let stored =
            Self::rebuild(Arc::clone(&self.group), Arc::clone(&self.settings), schedule, eval_ms, output);

        for ((rule, state), stored) in self.group.rules.iter().zip(&mut self.rules).zip(stored.rules) {
            let policy = rule.late_data_policy(schedule.interval_ms());
            // Aligned groups share their timestamps, so the output may be that of another group.
            if self.group.align_to_interval && policy.is_none() {
                continue;
            }

            let has_late_alerts = stored.series.iter().any(|labels| labels.name() == LATE_ALERTS);
            state.late.awaits_recheck |= matches!(policy, Some(LateDataPolicy::Alert(_)))
                || (has_late_alerts && rule.expression.promql().is_some());
            state.stored.push(StoredOutput { eval_ms, series: stored.series, alerts: stored.alerts });
        }
    }
}

impl RuleState {
    /// Adopts the stored output of the evaluations up to `eval_ms`.
    pub(super) fn adopt_stored_output(&mut self, eval_ms: i64) {
        for stored in self.stored.extract_if(.., |stored| stored.eval_ms <= eval_ms) {
            self.series.extend(stored.series);

            for (labels, alert) in stored.alerts {
                let replayed = self.alerts.get(&labels);
                let is_known = replayed.is_some_and(|replayed| replayed.state == AlertState::Firing);
                if is_known || alert.state != AlertState::Firing || alert.has_ambiguous_owner {
                    continue;
                }

                // Annotations are not stored, so the alert counts as sent until a result provides them.
                let annotations = replayed.map(|replayed| replayed.annotations.clone()).unwrap_or_default();
                let adopted = Alert { annotations, last_sent_ms: Some(eval_ms), is_adopted: true, ..alert };
                self.alerts.insert(labels, adopted);
            }
        }
    }
}
