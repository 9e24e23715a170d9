//! An outgoing alert and the annotations that enrichment adds to it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tricord_alertmanager::Notification;
use tricord_model::{Labels, Tenant};

use super::enricher::AlertEnricher;
use super::hints::ServiceHints;
use crate::incidents::{IncidentCause, ServiceId};

/// An outgoing alert during enrichment.
pub(super) struct EnrichedAlert {
    /// The labels that the rule produced, without incident labels.
    pub(super) rule_labels: Labels,
    /// The service that the alert is about.
    pub(super) service: Option<ServiceId>,
    pub(super) cause: Option<IncidentCause>,
    pub(super) notification: Notification,
    pub(super) is_firing: bool,
}

impl EnrichedAlert {
    pub(super) fn new(notification: tricord_rules::AlertNotification, tenant: &Tenant, now_ms: i64) -> Self {
        let labels = notification.labels.iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
        Self {
            service: ServiceId::from_labels(&notification.labels),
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

    /// Returns the services whose hints the alert needs: its own service and the likely cause.
    pub(super) fn related_services(&self) -> impl Iterator<Item = &ServiceId> {
        self.service.iter().chain(self.cause.as_ref().map(|cause| &cause.service_id))
    }

    /// Adds the configured annotations and the hints of the alert's service, followed by recent changes and
    /// the likely cause.
    pub(super) fn annotate(
        &mut self,
        enricher: &AlertEnricher,
        hints_by_service: &BTreeMap<ServiceId, Arc<ServiceHints>>,
    ) {
        let changes: BTreeSet<&str> = self
            .related_services()
            .filter_map(|service| hints_by_service.get(service)?.recent_change.as_deref())
            .collect();
        let changes = changes.into_iter().collect::<Vec<_>>().join("\n");
        if let Some(service) = self.service.clone() {
            enricher
                .configured_annotations(&service.service)
                .for_each(|(name, text)| self.add_if_missing(name, text));
            let hints = hints_by_service.get(&service).into_iter().flat_map(|hints| &hints.annotations);
            hints.for_each(|(name, text)| self.add_if_missing(name, text));
        }
        if !changes.is_empty() {
            self.add_if_missing("recent_changes", &changes);
        }
        if let Some(cause) = self.cause.take() {
            self.add_if_missing("incident_cause", &cause.service_id.to_string());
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
