//! An outgoing alert and the annotations that enrichment adds to it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tricord_alertmanager::Notification;
use tricord_model::{Labels, Tenant};

use super::enricher::AlertEnricher;
use super::hints::Hints;
use crate::incidents::{Cause, Place};

/// An outgoing alert during enrichment.
pub(super) struct EnrichedAlert {
    /// The labels that the rule produced, without incident labels.
    pub(super) alert: Labels,
    /// The service that the alert is about.
    pub(super) place: Option<Place>,
    pub(super) cause: Option<Cause>,
    pub(super) notice: Notification,
    pub(super) is_firing: bool,
}

impl EnrichedAlert {
    pub(super) fn new(notice: tricord_rules::Notification, tenant: &Tenant, now_ms: i64) -> Self {
        let labels = notice.labels.iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
        Self {
            place: Place::of(&notice.labels),
            cause: None,
            is_firing: notice.ends_ms > now_ms,
            notice: Notification {
                tenant: tenant.clone(),
                labels: labels.collect(),
                annotations: notice.annotations,
                starts_at_ms: notice.starts_ms,
                ends_at_ms: notice.ends_ms,
                generator_url: notice.generator,
            },
            alert: notice.labels,
        }
    }

    /// Returns the services whose hints the alert needs: its own service and the likely cause.
    pub(super) fn places(&self) -> impl Iterator<Item = &Place> {
        self.place.iter().chain(self.cause.as_ref().map(|cause| &cause.place))
    }

    /// Adds the configured annotations and the hints of the alert's service, followed by recent changes and
    /// the likely cause.
    pub(super) fn annotate(&mut self, enricher: &AlertEnricher, known: &BTreeMap<Place, Arc<Hints>>) {
        let changes: BTreeSet<&str> =
            self.places().filter_map(|place| known.get(place)?.change.as_deref()).collect();
        let changes = changes.into_iter().collect::<Vec<_>>().join("\n");
        if let Some(place) = self.place.clone() {
            enricher.notes(&place.service).for_each(|(name, text)| self.add(name, text));
            let hints = known.get(&place).into_iter().flat_map(|hints| &hints.annotations);
            hints.for_each(|(name, text)| self.add(name, text));
        }
        if !changes.is_empty() {
            self.add("recent_changes", &changes);
        }
        if let Some(cause) = self.cause.take() {
            self.add("incident_cause", &cause.place.to_string());
            self.add("incident_evidence", &cause.evidence);
        }
    }

    /// Adds an annotation unless the alert already has a non-empty one with that name.
    fn add(&mut self, name: &str, text: &str) {
        if self.notice.annotations.get(name).is_none_or(String::is_empty) {
            self.notice.annotations.insert(name.to_owned(), text.to_owned());
        }
    }
}
