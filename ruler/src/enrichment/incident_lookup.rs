//! Finds the context of a notification when it is sent. Unlike the annotations of outgoing alerts, this also
//! covers alerts that were posted over HTTP, and analyses that finished after the ruler sent an alert.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::time::Instant;
use tricord_model::{Labels, Tenant};
use tricord_notifications::{IncidentContext, NotifiedAlert};
use tricord_runtime::{TenantSemaphore, now_ms};

use super::alert_scope::{ActiveAlert, AlertScope};
use super::enricher::AlertEnricher;
use super::hints::join_lines;
use super::incoming_alert::InvestigateLink;
use super::{ENRICHMENT_TIMEOUT, MAX_CHANGE_AGE_MS, TOPOLOGY_TIMEOUT};
use crate::incidents::{IncidentRole, ServiceChange, ServiceId, ServiceTopology};

/// Maximum number of services that a context names.
const MAX_NAMED_SERVICES: usize = 5;
/// Maximum number of concurrent prefetches per tenant. Further ones are skipped.
const MAX_PREFETCHES: usize = 16;

/// Looks up the services and the likely cause of alerts.
pub struct IncidentLookup {
    enricher: Arc<AlertEnricher>,
    external_url: String,
    prefetch_permits: TenantSemaphore,
}

fn to_active_alerts(alerts: &[NotifiedAlert]) -> Vec<ActiveAlert> {
    let to_active = |alert: &NotifiedAlert| ActiveAlert {
        labels: Labels::from_pairs(alert.labels.iter().map(|(name, value)| (name.as_str(), value.as_str()))),
        active_at_ms: alert.starts_at_ms.max(0),
    };
    alerts.iter().map(to_active).collect()
}

impl IncidentLookup {
    pub(crate) fn new(enricher: Arc<AlertEnricher>, external_url: &str) -> Self {
        let prefetch_permits = TenantSemaphore::new(MAX_PREFETCHES);
        Self { enricher, external_url: external_url.to_owned(), prefetch_permits }
    }

    /// Starts the analyses that [`Self::describe`] uses, without waiting.
    pub fn prefetch(&self, tenant: &Tenant, alerts: &[NotifiedAlert]) {
        let permit = self.prefetch_permits.try_acquire(tenant);
        let Some(permit) = permit.filter(|_| self.enricher.hints_enabled) else { return };
        let enricher = Arc::clone(&self.enricher);
        let tenants = [tenant.clone()];
        let alerts = to_active_alerts(alerts);
        tokio::spawn(async move {
            let _permit = permit;
            enricher.find_scopes(&tenants, &alerts, now_ms()).await;
        });
    }

    /// Returns the services of `alerts` and of their likely causes.
    pub async fn find_services(&self, tenant: &Tenant, alerts: &[NotifiedAlert]) -> BTreeSet<ServiceId> {
        let tenants = std::slice::from_ref(tenant);
        let alerts = to_active_alerts(alerts);
        let mut services = BTreeSet::new();
        for AlertScope { service, incident, suspect, .. } in
            self.enricher.find_scopes(tenants, &alerts, now_ms()).await
        {
            let causes = incident.cause.map(|cause| cause.service).into_iter().chain(suspect);
            services.extend(causes.chain(service).map(|service| service.selector));
        }
        services
    }

    /// Returns what is known about the alerts of one group after at most a second. If hints are disabled, that
    /// is only the link to the investigate screen.
    pub async fn describe(&self, tenant: &Tenant, alerts: &[NotifiedAlert]) -> IncidentContext {
        let tenants = std::slice::from_ref(tenant);
        let now_ms = now_ms();
        let started = Instant::now();
        let deadline = started + ENRICHMENT_TIMEOUT;

        let mut topology = ServiceTopology::default();
        let mut scopes = Vec::new();
        if self.enricher.hints_enabled {
            let active = to_active_alerts(alerts);
            topology = self.enricher.topology(tenants, now_ms, started + TOPOLOGY_TIMEOUT).await;
            scopes = self.enricher.find_scopes_in(&topology, tenants, &active, now_ms, deadline).await;
        }

        // The context describes the alert that is closest to the cause.
        let distance = |scope: &AlertScope| {
            let incident = &scope.incident;
            (scope.service.is_none(), incident.cause.is_none(), incident.role != Some(IncidentRole::Cause))
        };
        let index = (0..scopes.len()).min_by_key(|index| distance(&scopes[*index])).unwrap_or(0);
        let (Some(alert), scope) = (alerts.get(index), scopes.get(index)) else {
            return IncidentContext::default();
        };

        let mut context = match scope {
            Some(scope) => self.describe_scope(tenants, &topology, scope, alert.starts_at_ms, deadline).await,
            None => IncidentContext::default(),
        };

        let services = scopes.iter().filter_map(|scope| scope.service.as_ref());
        let names: BTreeSet<String> = services.map(|service| service.selector.qualified_name()).collect();
        context.service = names.iter().take(MAX_NAMED_SERVICES).cloned().collect::<Vec<_>>().join(", ");
        if names.len() > MAX_NAMED_SERVICES {
            context.service.push_str(", …");
        }

        // The screen has no rule or history for an alert that was posted over HTTP, so prefer its service.
        let link =
            InvestigateLink { external_url: &self.external_url, tenant, starts_at_ms: alert.starts_at_ms };
        context.investigate_url = match scope.and_then(|scope| scope.service.as_ref()) {
            Some(service) => link.for_service(&service.selector),
            None => link.for_alert(&alert.labels).unwrap_or_else(|| link.for_service(&ServiceId::default())),
        };
        context
    }

    /// Returns the cause, the recent changes, the owner and the runbook of an alert's service.
    async fn describe_scope(
        &self,
        tenants: &[Tenant],
        topology: &ServiceTopology,
        scope: &AlertScope,
        starts_at_ms: i64,
        deadline: Instant,
    ) -> IncidentContext {
        let Some(service) = &scope.service else { return IncidentContext::default() };

        let now_ms = now_ms();
        let since_ms = now_ms.saturating_sub(MAX_CHANGE_AGE_MS);
        let (hints, changes) = tokio::join!(
            self.enricher.service_hints(
                tenants,
                service,
                starts_at_ms.min(now_ms),
                &self.external_url,
                deadline
            ),
            self.enricher.recent_changes(tenants, since_ms, now_ms, deadline)
        );

        let hints = hints.unwrap_or_default();
        let changes = changes.unwrap_or_default();
        let changes: Vec<&ServiceChange> =
            changes.iter().filter(|change| change.time_ms >= since_ms).collect();

        let annotation = |name: &str| {
            let configured = scope.annotations.iter().find(|(other, _)| *other == name).map(|(_, text)| text);
            configured.or_else(|| hints.get(name)).cloned().unwrap_or_default()
        };
        let cause = scope.incident.cause.as_ref();
        let cause_id = cause.map(|cause| &cause.service.id);

        IncidentContext {
            cause: cause.map(|cause| cause.name.clone()).unwrap_or_default(),
            evidence: cause.map(|cause| cause.evidence.clone()).unwrap_or_default(),
            recent_changes: join_lines(&topology.describe_changes(&service.id, cause_id, &changes)),
            owner: annotation("owner"),
            runbook_url: annotation("runbook_url"),
            ..IncidentContext::default()
        }
    }
}
