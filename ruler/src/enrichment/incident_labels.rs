//! The incident labels and hints that each alert of a group was sent with.
//!
//! Alertmanager identifies an alert by its labels, so they must not change until the alert resolves, even if
//! another ruler takes over the group. Each alert therefore writes a sample of [`INCIDENT_METRIC`] when it
//! begins to fire and periodically afterwards. The next ruler reads these samples back.

use std::collections::BTreeMap;
use std::sync::Arc;

use tricord_api::types::incidents::LOG_LINES_ANNOTATION;
use tricord_model::text::quote;
use tricord_model::{Labels, METRIC_NAME, Sample, escape_regexp};
use tricord_promql::value::QueryValue;
use tricord_rules::{AlertState, GroupState};

use super::enricher::AlertEnricher;
use super::hints::HintAnnotations;
use crate::backend::BackendError;
use crate::evaluation::GroupEvaluator;
use crate::incidents::{Incident, IncidentCause, IncidentRole, ResolvedService};

/// The metric that stores each alert's labels together with its incident labels.
const INCIDENT_METRIC: &str = "tricord_alert_incident";
pub(super) const INCIDENT_LABEL: &str = "incident";
pub(super) const INCIDENT_ROLE_LABEL: &str = "incident_role";
/// How often the assignment of an alert that keeps firing is written again.
const REWRITE_INTERVAL_MS: i64 = 6 * 3_600_000;
/// How long an unused assignment is retained. This exceeds the 15 minutes for which resolved alerts are
/// resent.
const ASSIGNMENT_TTL_MS: i64 = 20 * 60_000;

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
    /// The most recently identified service of the alert.
    pub(super) service: Option<ResolvedService>,
    /// The hints, and the service for which they were found.
    pub(super) hints: Option<(ResolvedService, Arc<HintAnnotations>)>,
    /// The most recent list of changes that was not empty.
    pub(super) recent_changes: String,
    /// The most recently identified cause.
    pub(super) cause: Option<IncidentCause>,
    last_used_ms: i64,
}

impl IncidentAssignment {
    fn labels(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let role = self.role.as_deref().map(|role| (INCIDENT_ROLE_LABEL, role));
        self.incident.as_deref().map(|id| (INCIDENT_LABEL, id)).into_iter().chain(role)
    }

    fn needs_write(&self, now_ms: i64) -> bool {
        self.stored_ms == 0 || now_ms.saturating_sub(self.stored_ms) >= REWRITE_INTERVAL_MS
    }

    pub(super) fn has_hints_of(&self, service: &ResolvedService) -> bool {
        self.hints.as_ref().is_some_and(|(known, _)| known == service)
    }

    pub(super) fn needs_hints_of(&self, service: &ResolvedService) -> bool {
        let has_lines =
            self.hints.as_ref().is_some_and(|(_, hints)| hints.contains_key(LOG_LINES_ANNOTATION));
        has_lines || !self.has_hints_of(service)
    }

    pub(super) fn remove_log_lines(&mut self) {
        if let Some((_, hints)) = &mut self.hints
            && hints.contains_key(LOG_LINES_ANNOTATION)
        {
            Arc::make_mut(hints).remove(LOG_LINES_ANNOTATION);
        }
    }

    /// Adds the incident labels to an alert's labels.
    pub(super) fn add_labels_to(&self, labels: &mut BTreeMap<String, String>) {
        labels.extend(self.labels().map(|(name, value)| (name.to_owned(), value.to_owned())));
    }
}

impl IncidentAssignments {
    /// Returns the assignment of the alert that started firing at `starts_ms`. A new assignment gets its
    /// labels from `incident`, unless the alert already has incident labels of its own.
    pub(super) fn get_or_assign(
        &mut self,
        alert: &Labels,
        starts_ms: i64,
        now_ms: i64,
        incident: impl FnOnce() -> Option<Incident>,
    ) -> &mut IncidentAssignment {
        let predates_takeover = starts_ms <= self.taken_over_ms;
        let assignment = self.by_alert.entry(alert.clone()).or_default();
        if assignment.starts_ms != starts_ms && !(predates_takeover && assignment.starts_ms > 0) {
            *assignment = IncidentAssignment { starts_ms, ..IncidentAssignment::default() };
            let has_own_labels =
                [INCIDENT_LABEL, INCIDENT_ROLE_LABEL].iter().any(|name| alert.get(name).is_some());
            // If the previous ruler sent the alert without incident labels, adding them now would change its
            // identity.
            let may_have_been_sent = starts_ms < self.taken_over_ms;
            let assigned = if has_own_labels || may_have_been_sent { None } else { incident() };
            if let Some(Incident { id, role, .. }) = assigned {
                assignment.incident = Some(id);
                assignment.role = role.map(IncidentRole::as_str).map(str::to_owned);
            }
        }

        assignment.last_used_ms = now_ms;
        assignment
    }

    /// Keeps the assignments valid when [`GroupState::rewind`] changes the start times of their alerts.
    pub(crate) fn rewind(&mut self, from_ms: i64, to_ms: i64) {
        if self.taken_over_ms > to_ms {
            self.taken_over_ms -= from_ms - to_ms;
        }
        for assignment in self.by_alert.values_mut().filter(|assignment| assignment.starts_ms > to_ms) {
            assignment.starts_ms -= from_ms - to_ms;
            assignment.stored_ms = 0;
        }
    }

    /// Returns whether the alert's incident labels are already fixed, so that no lookup is needed.
    pub(super) fn is_assigned(&self, alert: &Labels, starts_ms: i64) -> bool {
        starts_ms < self.taken_over_ms
            || self.by_alert.get(alert).is_some_and(|assignment| assignment.starts_ms == starts_ms)
    }

    /// Removes the assignments of alerts that are no longer sent. A firing alert uses its assignment about
    /// every `resend_ms`.
    pub(super) fn evict_expired(&mut self, now_ms: i64, resend_ms: i64) {
        let since_ms = now_ms.saturating_sub(ASSIGNMENT_TTL_MS).saturating_sub(resend_ms.saturating_mul(4));
        self.by_alert.retain(|_, assignment| assignment.last_used_ms >= since_ms);
    }

    /// Returns samples for the assignments that are new or due to be rewritten. Rewriting is necessary
    /// because an alert can fire for longer than the retention period.
    pub(super) fn samples_to_write(&self, now_ms: i64) -> Vec<(Labels, Sample)> {
        let sample = |(alert, assignment): (&Labels, &IncidentAssignment)| {
            let mut labels = alert.to_builder();
            labels.set(METRIC_NAME, INCIDENT_METRIC);
            assignment.labels().for_each(|(name, value)| {
                labels.set(name, value);
            });
            let time_ms = if assignment.stored_ms == 0 { assignment.starts_ms } else { now_ms };
            (labels.finish(), Sample::float(time_ms, 1.0))
        };
        let due = self
            .by_alert
            .iter()
            .filter(|(_, assignment)| assignment.incident.is_some() && assignment.needs_write(now_ms));
        due.map(sample).collect()
    }

    /// Records that the result of `samples_to_write` at `now_ms` was stored.
    pub(super) fn mark_written(&mut self, now_ms: i64) {
        for assignment in self.by_alert.values_mut() {
            if assignment.needs_write(now_ms) {
                assignment.stored_ms = now_ms;
            }
        }
    }

    /// Loads the assignments that a previous ruler stored.
    fn load(&mut self, value: &QueryValue, now_ms: i64) {
        let QueryValue::Matrix(series) = value else { return };
        for (labels, points) in series {
            let Some(starts_ms) = points.t_ms.last().copied() else { continue };
            let alert =
                labels.filtered(|name| ![METRIC_NAME, INCIDENT_LABEL, INCIDENT_ROLE_LABEL].contains(&name));
            let assignment = self.by_alert.entry(alert).or_default();

            // Keep the newest assignment, because the same alert may have fired earlier in a different
            // incident.
            if assignment.starts_ms < starts_ms {
                let value = |name| labels.get(name).map(str::to_owned);
                let incident = value(INCIDENT_LABEL);
                let role = value(INCIDENT_ROLE_LABEL);
                *assignment = IncidentAssignment {
                    starts_ms,
                    incident,
                    role,
                    stored_ms: starts_ms,
                    last_used_ms: now_ms,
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
        evaluator: &GroupEvaluator,
        state: &GroupState,
        last_eval_ms: i64,
        stored_until_ms: i64,
        now_ms: i64,
    ) -> Result<IncidentAssignments, BackendError> {
        let mut assignments =
            IncidentAssignments { taken_over_ms: stored_until_ms, ..IncidentAssignments::default() };

        let alerting = state.rules().filter(|(rule, _)| rule.alerting().is_some());
        let names: Vec<String> = alerting.map(|(rule, _)| escape_regexp(&rule.name)).collect();
        let firing = state.rules().flat_map(|(_, rule)| rule.active_alerts());
        let firing = firing.filter(|(_, alert)| alert.state == AlertState::Firing);
        let oldest_ms = firing.filter_map(|(_, alert)| alert.fired_ms).min();
        // Replayed evaluations can also produce alerts.
        let oldest_ms = oldest_ms.or((last_eval_ms < stored_until_ms).then_some(last_eval_ms));
        let Some(oldest_ms) = oldest_ms.filter(|_| self.incidents_enabled && !names.is_empty()) else {
            return Ok(assignments);
        };

        // Assignments are rewritten every `REWRITE_INTERVAL_MS`, so it is enough to look back two intervals.
        // After a longer outage, Alertmanager has expired the alerts anyway.
        let range_ms = now_ms
            .saturating_sub(oldest_ms.min(last_eval_ms))
            .min(2 * REWRITE_INTERVAL_MS)
            .saturating_add(2000);
        let query = format!("{INCIDENT_METRIC}{{alertname=~{}}}[{range_ms}ms]", quote(&names.join("|")));

        match evaluator.query_own_tenant(&query, now_ms.saturating_add(1000)).await {
            Ok(value) => assignments.load(&value, now_ms),
            Err(failure @ BackendError::Transient(_)) => return Err(failure),
            // Retrying would not help, and the group must still be evaluated.
            Err(error) => {
                tracing::warn!(group = %evaluator.key, %error, "failed to restore incident labels; firing alerts will be sent without them")
            }
        }
        Ok(assignments)
    }
}

#[cfg(test)]
mod tests {
    use tricord_model::SeriesPoints;

    use super::*;

    fn alert(name: &str) -> Labels {
        Labels::from_pairs([("alertname", name), ("job", "shop")])
    }

    fn incident(id: &str) -> Option<Incident> {
        Some(Incident { id: id.to_owned(), role: Some(IncidentRole::Symptom), cause: None })
    }

    fn assigned_incident(
        assignments: &mut IncidentAssignments,
        alert: &Labels,
        starts_ms: i64,
        current_incident: &str,
    ) -> String {
        let assignment = assignments.get_or_assign(alert, starts_ms, 5000, || incident(current_incident));
        assignment.incident.clone().unwrap_or_default()
    }

    #[test]
    fn labels_are_stable_across_takeover_until_the_alert_resolves() {
        let mut assignments = IncidentAssignments::default();
        assert_eq!(assigned_incident(&mut assignments, &alert("a"), 1000, "bank"), "bank");
        assert_eq!(assigned_incident(&mut assignments, &alert("a"), 1000, "shop"), "bank");
        let written = assignments.samples_to_write(5000);
        assert_eq!((written.len(), written[0].1.t_ms), (1, 1000));
        assignments.mark_written(5000);
        assert!(assignments.samples_to_write(6000).is_empty());
        // The assignment is rewritten before retention can delete it.
        assert_eq!(
            assignments.samples_to_write(5000 + REWRITE_INTERVAL_MS)[0].1.t_ms,
            5000 + REWRITE_INTERVAL_MS
        );

        // Another ruler takes over. It computes a slightly later start time, as it would if the rule had
        // changed.
        let series =
            |(labels, sample): (Labels, Sample)| (labels, [sample].into_iter().collect::<SeriesPoints>());
        let mut successor = IncidentAssignments { taken_over_ms: 3000, ..IncidentAssignments::default() };
        successor.load(&QueryValue::Matrix(written.into_iter().map(series).collect()), 4000);
        assert_eq!(assigned_incident(&mut successor, &alert("a"), 2000, "shop"), "bank");
        let mut labels = BTreeMap::new();
        successor.get_or_assign(&alert("a"), 2000, 5000, || None).add_labels_to(&mut labels);
        assert_eq!(labels["incident_role"], "symptom");
        // If the alert resolves and fires again, it gets a new assignment.
        assert_eq!(assigned_incident(&mut successor, &alert("a"), 4000, "shop"), "shop");
    }

    #[test]
    fn alert_sent_without_incident_labels_never_gains_them() {
        let mut assignments = IncidentAssignments { taken_over_ms: 3000, ..IncidentAssignments::default() };
        assert_eq!(assigned_incident(&mut assignments, &alert("a"), 2000, "bank"), "");
        // An alert that started in the previous ruler's last evaluation may not have been sent yet.
        assert_eq!(assigned_incident(&mut assignments, &alert("b"), 3000, "bank"), "bank");
        let self_labeled = Labels::from_pairs([("alertname", "c"), ("incident", "ours")]);
        assert_eq!(assigned_incident(&mut assignments, &self_labeled, 4000, "bank"), "");
        assignments.evict_expired(5000 + ASSIGNMENT_TTL_MS, 0);
        assert!(assignments.is_assigned(&alert("b"), 3000));
        assignments.evict_expired(5001 + ASSIGNMENT_TTL_MS, 0);
        assert!(!assignments.is_assigned(&alert("b"), 3000));
    }
}
