//! Finds the current service and incident of active alerts. Unlike the incident labels of outgoing alerts, the
//! results are not stored, and they need neither an Alertmanager nor `rules.incidents`.

use std::collections::BTreeMap;

use tokio::time::Instant;
use tricord_model::{Labels, Tenant};

use super::enricher::AlertEnricher;
use super::{ALERT_NAME_LABEL, ENRICHMENT_TIMEOUT, MINUTE_MS, TOPOLOGY_TIMEOUT};
use crate::incidents::{AlertIdentity, Incident, ResolvedService, ServiceId, ServiceTopology};

/// An alert is analyzed at most this long after its onset. Later, the baseline would include the incident.
const MAX_ANALYSIS_DELAY_MS: i64 = 25 * MINUTE_MS;
/// Older alerts are not analyzed, which limits the cost of alerts that always fire.
const MAX_ALERT_AGE_MS: i64 = 24 * 60 * MINUTE_MS;

/// A pending or firing alert.
pub(crate) struct ActiveAlert {
    pub(crate) labels: Labels,
    pub(crate) active_at_ms: i64,
}

/// The service and the incident that an alert belongs to.
pub(crate) struct AlertScope {
    pub(crate) service: Option<ResolvedService>,
    /// It has a cause only if a root cause analysis found one.
    pub(crate) incident: Incident,
    /// The service to which the failing calls lead, if no analysis has found a cause.
    pub(crate) suspect: Option<ResolvedService>,
    /// Whether the analysis has no result yet but is running.
    pub(crate) is_analyzing: bool,
    /// The annotations that `rules.services` configures for the service.
    pub(crate) annotations: Vec<(&'static str, String)>,
}

/// An alert's identity and its service in the topology.
struct LocatedAlert {
    identity: AlertIdentity,
    service: Option<ResolvedService>,
    /// The service to analyze.
    analyzed: Option<ServiceId>,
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
        self.find_scopes_in(&topology, tenants, alerts, now_ms, Instant::now() + ENRICHMENT_TIMEOUT).await
    }

    /// Like [`Self::find_scopes`], with a topology that is already loaded.
    pub(super) async fn find_scopes_in(
        &self,
        topology: &ServiceTopology,
        tenants: &[Tenant],
        alerts: &[ActiveAlert],
        now_ms: i64,
        deadline: Instant,
    ) -> Vec<AlertScope> {
        let labels = alerts.iter().map(|alert| alert.labels.clone()).collect();
        let mut identities = Self::identify_with_catalog(topology, labels, deadline).await.into_iter();
        let located: Vec<_> = alerts
            .iter()
            .map(|alert| identities.next().unwrap_or_else(|| self.backend.identify_alert(&alert.labels)))
            .map(|identity| {
                let service = topology.resolve(&identity);
                let analyzed = service.as_ref().map(|service| topology.analyzed_service(service));
                LocatedAlert { identity, service, analyzed }
            })
            .collect();

        // The newest alert of a service determines the time of its analysis.
        let mut analysis_times = BTreeMap::new();
        for (alert, LocatedAlert { analyzed, .. }) in alerts.iter().zip(&located) {
            if let Some(analyzed) =
                analyzed.clone().filter(|_| now_ms - alert.active_at_ms <= MAX_ALERT_AGE_MS)
            {
                let time_ms = now_ms.min(alert.active_at_ms.saturating_add(MAX_ANALYSIS_DELAY_MS));
                let latest_ms = analysis_times.entry(analyzed).or_insert(time_ms);
                *latest_ms = time_ms.max(*latest_ms);
            }
        }
        self.rankings.refresh_at(tenants, analysis_times.clone());

        let mut scopes = Vec::new();
        for (alert, LocatedAlert { identity, service, analyzed }) in alerts.iter().zip(located) {
            let name = alert.labels.get(ALERT_NAME_LABEL).unwrap_or_default();
            let Some(service) = service else {
                let incident = Incident::named(&identity.environment, name);
                scopes.push(AlertScope {
                    service: None,
                    incident,
                    suspect: None,
                    is_analyzing: false,
                    annotations: Vec::new(),
                });
                continue;
            };

            let ranked = analyzed.clone().and_then(|analyzed| {
                let time_ms = *analysis_times.get(&analyzed)?;
                self.rankings.latest(tenants, analyzed, time_ms, alert.active_at_ms)
            });
            let mut incident = topology.find_incident(name, &service, ranked.as_ref());
            let mut suspect = None;
            if ranked.is_none() {
                // The failing calls are good enough for grouping, but they can lead to a service that always fails.
                incident.role = None;
                suspect = incident.cause.take().map(|cause| cause.service);
            }

            let is_analyzing = ranked.is_none()
                && analyzed.is_some_and(|analyzed| self.rankings.is_analyzing(tenants, analyzed));
            let annotations = self
                .configured_annotations(&service.id.name)
                .map(|(name, text)| (name, text.to_owned()))
                .collect();
            scopes.push(AlertScope { service: Some(service), incident, suspect, is_analyzing, annotations });
        }
        scopes
    }
}
