//! The incident labels and hints that each alert of a group was sent with.
//!
//! Alertmanager identifies an alert by its labels, so they must not change until the alert resolves, even if
//! another ruler takes over the group. Each alert therefore writes a sample of [`INCIDENTS`] when it begins
//! to fire and periodically afterwards. The next ruler reads these samples back.

use std::collections::BTreeMap;
use std::sync::Arc;

use tricord_model::{Labels, METRIC_NAME, Sample, escape_regexp};
use tricord_promql::value::QueryValue;
use tricord_rules::{AlertState, GroupState};

use super::enricher::AlertEnricher;
use super::hints::{Hints, quoted};
use crate::incidents::{Cause, Incident, Place, Role};
use crate::outside::Failure;
use crate::round::Evaluation;

/// The metric that stores each alert's labels together with its incident labels.
const INCIDENTS: &str = "tricord_alert_incident";
pub(super) const INCIDENT: &str = "incident";
pub(super) const INCIDENT_ROLE: &str = "incident_role";
/// How often the assignment of an alert that keeps firing is written again.
const WRITE_EVERY_MS: i64 = 6 * 3_600_000;
/// How long an unused assignment is retained. This is longer than resolved alerts are resent.
const KEPT_MS: i64 = 20 * 60_000;

/// The incident assignments of all alerts of a group.
#[derive(Clone, Debug, Default)]
pub(crate) struct IncidentAssignments {
    by_alert: BTreeMap<Labels, IncidentAssignment>,
    /// Alerts that started firing up to this time may already have been sent by the group's previous ruler.
    taken_over_ms: i64,
}

/// The incident labels and hints that one alert was sent with.
#[derive(Clone, Debug, Default)]
pub(super) struct IncidentAssignment {
    pub(super) starts_ms: i64,
    /// The values of [`INCIDENT_LABEL`] and [`INCIDENT_ROLE_LABEL`], if the alert has them.
    pub(super) incident: Option<String>,
    pub(super) role: Option<String>,
    /// When the assignment was last stored, or 0 if it has not been stored.
    stored_ms: i64,
    /// The hints for the alert's service and for the likely cause.
    pub(super) hints: BTreeMap<Place, Arc<Hints>>,
    /// The most recently identified cause.
    pub(super) cause: Option<Cause>,
    used_ms: i64,
}

impl IncidentAssignment {
    fn labels(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let role = self.role.as_deref().map(|role| (INCIDENT_ROLE, role));
        self.incident.as_deref().map(|id| (INCIDENT, id)).into_iter().chain(role)
    }

    fn is_due(&self, now_ms: i64) -> bool {
        self.stored_ms == 0 || now_ms.saturating_sub(self.stored_ms) >= WRITE_EVERY_MS
    }

    /// Adds the incident labels to an alert's labels.
    pub(super) fn put(&self, labels: &mut BTreeMap<String, String>) {
        labels.extend(self.labels().map(|(name, value)| (name.to_owned(), value.to_owned())));
    }
}

impl IncidentAssignments {
    /// Returns the assignment of the alert that started firing at `starts_ms`. A new assignment gets its
    /// labels from `incident`, unless the alert already has incident labels of its own.
    pub(super) fn of(
        &mut self,
        alert: &Labels,
        starts_ms: i64,
        now_ms: i64,
        incident: impl FnOnce() -> Option<Incident>,
    ) -> &mut IncidentAssignment {
        let is_old = starts_ms <= self.taken_over_ms;
        let mark = self.by_alert.entry(alert.clone()).or_default();
        if mark.starts_ms != starts_ms && !(is_old && mark.starts_ms > 0) {
            *mark = IncidentAssignment { starts_ms, ..IncidentAssignment::default() };
            let has_own = [INCIDENT, INCIDENT_ROLE].iter().any(|name| alert.get(name).is_some());
            // If the previous ruler sent the alert without incident labels, adding them now would change its
            // identity.
            let may_be_sent = starts_ms < self.taken_over_ms;
            let found = if has_own || may_be_sent { None } else { incident() };
            if let Some(Incident { id, role, .. }) = found {
                mark.incident = Some(id);
                mark.role = role.map(Role::as_str).map(str::to_owned);
            }
        }
        mark.used_ms = now_ms;
        mark
    }

    /// Returns whether the alert's incident labels are already fixed, so that no lookup is needed.
    pub(super) fn know(&self, alert: &Labels, starts_ms: i64) -> bool {
        starts_ms < self.taken_over_ms
            || self.by_alert.get(alert).is_some_and(|mark| mark.starts_ms == starts_ms)
    }

    /// Returns the hints already found for an alert.
    pub(super) fn hints(&self, alert: &Labels) -> Option<&BTreeMap<Place, Arc<Hints>>> {
        self.by_alert.get(alert).map(|mark| &mark.hints)
    }

    /// Removes the assignments of alerts that are no longer sent. A firing alert uses its assignment about
    /// every `resend_ms`.
    pub(super) fn tidy(&mut self, now_ms: i64, resend_ms: i64) {
        let since_ms = now_ms.saturating_sub(KEPT_MS).saturating_sub(resend_ms.saturating_mul(4));
        self.by_alert.retain(|_, mark| mark.used_ms >= since_ms);
    }

    /// Returns samples for the assignments that are new or due to be rewritten. Rewriting is necessary
    /// because an alert can fire for longer than the retention period.
    pub(super) fn unwritten(&self, now_ms: i64) -> Vec<(Labels, Sample)> {
        let sample = |(alert, mark): (&Labels, &IncidentAssignment)| {
            let mut labels = alert.to_builder();
            labels.set(METRIC_NAME, INCIDENTS);
            mark.labels().for_each(|(name, value)| {
                labels.set(name, value);
            });
            let time_ms = if mark.stored_ms == 0 { mark.starts_ms } else { now_ms };
            (labels.finish(), Sample::float(time_ms, 1.0))
        };
        let due = self.by_alert.iter().filter(|(_, mark)| mark.incident.is_some() && mark.is_due(now_ms));
        due.map(sample).collect()
    }

    /// Records that the result of `samples_to_write` at `now_ms` was stored.
    pub(super) fn written(&mut self, now_ms: i64) {
        for mark in self.by_alert.values_mut() {
            if mark.is_due(now_ms) {
                mark.stored_ms = now_ms;
            }
        }
    }

    /// Loads the assignments that a previous ruler stored.
    fn read(&mut self, value: &QueryValue, now_ms: i64) {
        let QueryValue::Matrix(series) = value else { return };
        for (labels, points) in series {
            let Some(starts_ms) = points.t_ms.last().copied() else { continue };
            let alert = labels.filtered(|name| ![METRIC_NAME, INCIDENT, INCIDENT_ROLE].contains(&name));
            let mark = self.by_alert.entry(alert).or_default();
            // Keep the newest assignment, because the same alert may have fired earlier in a different
            // incident.
            if mark.starts_ms < starts_ms {
                let value = |name| labels.get(name).map(str::to_owned);
                let (incident, role) = (value(INCIDENT), value(INCIDENT_ROLE));
                *mark = IncidentAssignment {
                    starts_ms,
                    incident,
                    role,
                    stored_ms: starts_ms,
                    used_ms: now_ms,
                    ..IncidentAssignment::default()
                };
            }
        }
    }
}

impl AlertEnricher {
    /// Reads back the assignments of a group that another ruler may have evaluated until `stored_until_ms`.
    /// `state` is the group state as of `last_eval_ms`.
    ///
    /// # Errors
    /// [`BackendError::Transient`]. The caller must retry, because without their incident labels Alertmanager
    /// would treat the alerts as new.
    pub(crate) async fn restore_assignments(
        &self,
        evaluation: &Evaluation,
        state: &GroupState,
        done_ms: i64,
        stored_until_ms: i64,
        now_ms: i64,
    ) -> Result<IncidentAssignments, Failure> {
        let mut marks =
            IncidentAssignments { taken_over_ms: stored_until_ms, ..IncidentAssignments::default() };
        let alerting = state.rules().filter(|(rule, _)| rule.alerting().is_some());
        let names: Vec<String> = alerting.map(|(rule, _)| escape_regexp(&rule.name)).collect();
        let firing = state.rules().flat_map(|(_, rule)| rule.active_alerts());
        let firing = firing.filter(|(_, alert)| alert.state == AlertState::Firing);
        let oldest_ms = firing.filter_map(|(_, alert)| alert.fired_ms).min();
        // Replayed evaluations can also produce alerts.
        let oldest_ms = oldest_ms.or((done_ms < stored_until_ms).then_some(done_ms));
        let Some(oldest_ms) = oldest_ms.filter(|_| self.labels && !names.is_empty()) else {
            return Ok(marks);
        };
        // Assignments are rewritten every `REWRITE_INTERVAL_MS`, so two intervals are enough. After a longer
        // outage, Alertmanager has expired the alerts anyway.
        let range_ms =
            now_ms.saturating_sub(oldest_ms.min(done_ms)).min(2 * WRITE_EVERY_MS).saturating_add(2000);
        let query = format!("{INCIDENTS}{{alertname=~{}}}[{range_ms}ms]", quoted(&names.join("|")));
        match evaluation.read_back(&query, now_ms.saturating_add(1000)).await {
            Ok(value) => marks.read(&value, now_ms),
            Err(failure @ Failure::Passing(_)) => return Err(failure),
            // Retrying would not help, and the group must still be evaluated.
            Err(error) => {
                tracing::warn!(group = %evaluation.key, %error, "alerts that fire lose their incidents")
            }
        }
        Ok(marks)
    }
}

#[cfg(test)]
mod tests {
    use tricord_model::Points;

    use super::*;

    fn alert(name: &str) -> Labels {
        Labels::from_pairs([("alertname", name), ("job", "shop")])
    }

    fn incident(id: &str) -> Option<Incident> {
        Some(Incident { id: id.to_owned(), role: Some(Role::Symptom), cause: None })
    }

    fn label(marks: &mut IncidentAssignments, alert: &Labels, starts_ms: i64, now: &str) -> String {
        let mark = marks.of(alert, starts_ms, 5000, || incident(now));
        mark.incident.clone().unwrap_or_default()
    }

    #[test]
    fn labels_stay_until_an_alert_ends_whoever_sends_it() {
        let mut marks = IncidentAssignments::default();
        assert_eq!(label(&mut marks, &alert("a"), 1000, "bank"), "bank");
        assert_eq!(label(&mut marks, &alert("a"), 1000, "shop"), "bank");
        let written = marks.unwritten(5000);
        assert_eq!((written.len(), written[0].1.t_ms), (1, 1000));
        marks.written(5000);
        assert!(marks.unwritten(6000).is_empty());
        // The assignment is rewritten before retention can delete it.
        assert_eq!(marks.unwritten(5000 + WRITE_EVERY_MS)[0].1.t_ms, 5000 + WRITE_EVERY_MS);

        // Another ruler takes over. It computes a slightly later start time, as it would if the rule had
        // changed.
        let series = |(labels, sample): (Labels, Sample)| (labels, [sample].into_iter().collect::<Points>());
        let mut next = IncidentAssignments { taken_over_ms: 3000, ..IncidentAssignments::default() };
        next.read(&QueryValue::Matrix(written.into_iter().map(series).collect()), 4000);
        assert_eq!(label(&mut next, &alert("a"), 2000, "shop"), "bank");
        let mut labels = BTreeMap::new();
        next.of(&alert("a"), 2000, 5000, || None).put(&mut labels);
        assert_eq!(labels["incident_role"], "symptom");
        // If the alert resolves and fires again, it gets a new assignment.
        assert_eq!(label(&mut next, &alert("a"), 4000, "shop"), "shop");
    }

    #[test]
    fn what_was_sent_without_labels_goes_on_without_them() {
        let mut marks = IncidentAssignments { taken_over_ms: 3000, ..IncidentAssignments::default() };
        assert_eq!(label(&mut marks, &alert("a"), 2000, "bank"), "");
        // An alert that started in the previous ruler's last evaluation may not have been sent yet.
        assert_eq!(label(&mut marks, &alert("b"), 3000, "bank"), "bank");
        let own = Labels::from_pairs([("alertname", "c"), ("incident", "ours")]);
        assert_eq!(label(&mut marks, &own, 4000, "bank"), "");
        marks.tidy(5000 + KEPT_MS, 0);
        assert!(marks.know(&alert("b"), 3000));
        marks.tidy(5001 + KEPT_MS, 0);
        assert!(!marks.know(&alert("b"), 3000));
    }
}
