//! Finds the current service and incident of active alerts for the HTTP API. Unlike the incident labels of
//! notifications, the results are not stored, and they need neither an Alertmanager nor `rules.incidents`.

use std::collections::BTreeSet;

use tokio::time::Instant;
use tricord_model::{Labels, Tenant};

use super::enricher::AlertEnricher;
use super::{ALERT_NAME_LABEL, ENRICHMENT_TIMEOUT, MAX_ANALYSIS_AGE_MS, TOPOLOGY_TIMEOUT};
use crate::incidents::{Incident, ServiceId};

/// A pending or firing alert.
pub(crate) struct ActiveAlert {
    pub(crate) labels: Labels,
    /// Whether the alert is younger than [`super::ANALYSIS_PERIOD_MS`], so that its service is analyzed.
    pub(crate) is_recent: bool,
}

/// The service and the incident that an alert belongs to.
pub(crate) struct AlertScope {
    pub(crate) service: Option<ServiceId>,
    pub(crate) incident: Incident,
    /// The annotations that `rules.services` configures for the service.
    pub(crate) annotations: Vec<(&'static str, String)>,
}

impl AlertEnricher {
    /// Returns the scope of each alert, in order. Starts root cause analyses in the background, whose results
    /// later calls use.
    pub(crate) async fn find_scopes(
        &self,
        tenants: &[Tenant],
        alerts: &[ActiveAlert],
        now_ms: i64,
    ) -> Vec<AlertScope> {
        if alerts.is_empty() {
            return Vec::new();
        }
        let topology = self.topology(tenants, now_ms, Instant::now() + 5 * TOPOLOGY_TIMEOUT).await;
        let labels = alerts.iter().map(|alert| alert.labels.clone()).collect();
        let deadline = Instant::now() + ENRICHMENT_TIMEOUT;
        let mut identities = Self::identify_with_catalog(&topology, labels, deadline).await.into_iter();
        let since_ms = now_ms.saturating_sub(MAX_ANALYSIS_AGE_MS);
        let (mut scopes, mut to_analyze) = (Vec::new(), BTreeSet::new());
        for ActiveAlert { labels, is_recent } in alerts {
            let identity = identities.next().unwrap_or_else(|| self.backend.identify_alert(labels));
            let name = labels.get(ALERT_NAME_LABEL).unwrap_or_default();
            let Some(service) = topology.resolve(&identity) else {
                let incident = Incident::named(&identity.environment, name);
                scopes.push(AlertScope { service: None, incident, annotations: Vec::new() });
                continue;
            };
            let traced = topology.traced_service(&service);
            if *is_recent {
                to_analyze.extend(traced.clone());
            }
            let ranked = traced.and_then(|traced| self.rankings.latest(tenants, traced, since_ms));
            let incident = topology.find_incident(name, &service, ranked.as_ref());
            let annotations = self
                .configured_annotations(&service.id.name)
                .map(|(name, text)| (name, text.to_owned()))
                .collect();
            scopes.push(AlertScope { service: Some(service.selector), incident, annotations });
        }
        self.rankings.refresh(tenants, to_analyze, now_ms);
        scopes
    }
}
