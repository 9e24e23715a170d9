//! An outgoing alert and the annotations that enrichment adds to it.

use tricord_alertmanager::Notification;
use tricord_model::{Labels, Tenant};

use super::enricher::AlertEnricher;
use super::incident_labels::{IncidentAssignment, IncidentAssignments};
use crate::incidents::{IncidentCause, ResolvedService};

/// An outgoing alert during enrichment.
pub(super) struct EnrichedAlert {
    /// The labels that the rule produced, without incident labels.
    pub(super) rule_labels: Labels,
    /// The service that the alert is about.
    pub(super) service: Option<ResolvedService>,
    pub(super) cause: Option<IncidentCause>,
    pub(super) notification: Notification,
    pub(super) is_firing: bool,
}

impl EnrichedAlert {
    pub(super) fn new(notification: tricord_rules::AlertNotification, tenant: &Tenant, now_ms: i64) -> Self {
        let labels = notification.labels.iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
        Self {
            service: None,
            cause: None,
            is_firing: notification.ends_at_ms > now_ms,
            notification: Notification {
                tenant: tenant.clone(),
                labels: labels.collect(),
                annotations: notification.annotations,
                starts_at_ms: notification.starts_at_ms,
                ends_at_ms: notification.ends_at_ms,
                generator_url: notification.generator_url,
            },
            rule_labels: notification.labels,
        }
    }

    /// Returns the alert's assignment, whose incident labels must already be decided.
    pub(super) fn assignment<'a>(
        &self,
        assignments: &'a mut IncidentAssignments,
        now_ms: i64,
    ) -> &'a mut IncidentAssignment {
        assignments.get_or_assign(&self.rule_labels, self.notification.starts_at_ms, now_ms, || None)
    }

    /// Adds the configured annotations and the hints of the alert's service, followed by recent changes and
    /// the likely cause.
    pub(super) fn annotate(&mut self, enricher: &AlertEnricher, assignment: &IncidentAssignment) {
        if let Some(service) = self.service.clone() {
            enricher
                .configured_annotations(&service.id.name)
                .for_each(|(name, text)| self.add_if_missing(name, text));
        }
        if let Some((_, hints)) = &assignment.hints {
            hints.iter().for_each(|(name, text)| self.add_if_missing(name, text));
        }
        if !assignment.recent_changes.is_empty() {
            self.add_if_missing("recent_changes", &assignment.recent_changes);
        }
        if let Some(cause) = self.cause.take() {
            self.add_if_missing("incident_cause", &cause.name);
            self.add_if_missing("incident_evidence", &cause.evidence);
        }
    }

    /// Adds an annotation unless the alert already has a non-empty one with that name.
    fn add_if_missing(&mut self, name: &str, text: &str) {
        if self.notification.annotations.get(name).is_none_or(String::is_empty) {
            self.notification.annotations.insert(name.to_owned(), text.to_owned());
        }
    }
}
