//! Sends the alerts that fired and ended without a notification, because the group was catching up or in a grace period.
//!
//! Such an alert is sent as firing, and later as resolved, with its original times. It changes no stored series.

use super::alerts::{Alert, AlertMap, AlertState};
use super::outage::OutageEffect;
use super::{GroupState, RuleState};
use crate::late_data::LATE_FIRING_MS;

/// Maximum number of missed alerts per rule, which is the notifier's limit for a tenant.
const MAX_MISSED_ALERTS: usize = 20_000;

impl GroupState {
    /// Declares that a previous process has sent the alerts that ended before `time_ms`.
    pub fn set_unsent_since_ms(&mut self, time_ms: i64) {
        self.unsent_since_ms = time_ms;
    }

    /// Returns the earliest end of the alerts that have ended and are still to be sent as firing.
    #[must_use]
    pub fn oldest_unsent_ms(&self) -> Option<i64> {
        let missed = self.rules.iter().flat_map(|state| state.missed.values());
        missed.filter(|alert| alert.last_sent_ms.is_none()).filter_map(|alert| alert.resolved_ms).min()
    }

    /// Remembers the alerts of a rule that the evaluation at `eval_ms` has resolved before they were sent.
    pub(super) fn collect_missed_alerts(&mut self, rule_index: usize, eval_ms: i64) {
        let (outage, interval_ms) = (self.outage_for_rule(rule_index, eval_ms), self.interval_ms());
        let (Some(rule), Some(state)) = (self.group.rules.get(rule_index), self.rules.get_mut(rule_index))
        else {
            return;
        };

        let is_missed = |alert: &Alert| {
            alert.resolved_ms == Some(eval_ms)
                && alert.last_sent_ms.is_none()
                && !outage.is_some_and(|outage| outage.may_have_caused(alert))
        };
        let has_missed = eval_ms >= self.unsent_since_ms && state.alerts.values().any(is_missed);
        // The rechecks of LogQL and TraceQL rules find their missed alerts.
        if !has_missed || rule.late_data_policy(interval_ms).is_some() {
            return;
        }

        for (labels, alert) in state.alerts.iter().filter(|(_, alert)| is_missed(alert)) {
            if state.missed.len() < MAX_MISSED_ALERTS {
                state.missed.insert(labels.clone(), alert.clone());
            }
        }
    }
}

impl RuleState {
    /// Returns the versions of the missed alerts that are due at `now_ms`.
    pub(super) fn take_due_missed(&mut self, now_ms: i64, outage: Option<OutageEffect>) -> AlertMap {
        let mut due = AlertMap::new();
        self.missed.retain(|labels, alert| {
            // A new episode takes over.
            if self.alerts.get(labels).is_some_and(|current| current.state == AlertState::Firing) {
                return false;
            }

            let duration_ms =
                alert.resolved_ms.zip(alert.fired_ms).map_or(0, |(end, start)| end.abs_diff(start));
            match alert.last_sent_ms {
                None if outage.is_some_and(|outage| outage.should_delay(alert)) => true,
                None => {
                    let firing = Alert { state: AlertState::Firing, resolved_ms: None, ..alert.clone() };
                    due.insert(labels.clone(), firing);
                    alert.last_sent_ms = Some(now_ms);
                    true
                }
                Some(sent_ms)
                    if now_ms.abs_diff(sent_ms) < duration_ms.min(LATE_FIRING_MS.unsigned_abs()) =>
                {
                    true
                }
                Some(_) => {
                    // A retained alert is sent and resent like any other.
                    if self.alerts.get(labels).is_none_or(|current| current.state == AlertState::Pending) {
                        due.insert(labels.clone(), Alert { last_sent_ms: None, ..alert.clone() });
                    }
                    false
                }
            }
        });
        due
    }
}
