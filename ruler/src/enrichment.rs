//! Adds incident labels and hint annotations to outgoing alerts.
//!
//! Lookups start when an alert begins to fire and run once per service, not per alert. An alert waits at most
//! one second for them; later results go out with the next notification. A failed lookup never blocks an
//! alert.

mod enriched_alert;
mod enricher;
mod hints;
mod incident_labels;
mod lookup_cache;
mod pods;
mod service_graph;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, timeout};
use tricord_alertmanager::Notification;
use tricord_model::Tenant;
use tricord_rules::{EvaluationSettings, GroupState};

use crate::evaluation::GroupEvaluator;
use crate::incidents::{Incident, ServiceGraph, ServiceId};
use enriched_alert::EnrichedAlert;
pub(crate) use enricher::AlertEnricher;
use hints::{HintRequest, ServiceHints};
pub(crate) use incident_labels::IncidentAssignments;
use pods::{PodServices, pod_name};

/// How long alerts wait for the service graph and pod lookups.
const GRAPH_TIMEOUT: Duration = Duration::from_millis(800);
/// How long alerts wait for all lookups together.
const ENRICHMENT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long alerts wait for their incident labels to be stored.
const WRITE_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum number of services to look up hints for in one batch of notifications. Even an alert storm usually
/// has only a few causes.
const MAX_HINTED_SERVICES: usize = 20;

impl AlertEnricher {
    /// Returns the enriched notifications of a group that are due at `now_ms`, and marks them as sent.
    pub(crate) async fn enriched_notifications(
        &self,
        evaluator: &GroupEvaluator,
        state: &mut GroupState,
        assignments: &mut IncidentAssignments,
        settings: &EvaluationSettings,
        now_ms: i64,
    ) -> Vec<Notification> {
        let mut alerts: Vec<EnrichedAlert> = state
            .take_due_notifications(now_ms)
            .into_iter()
            .map(|notification| EnrichedAlert::new(notification, &evaluator.key.tenant, now_ms))
            .collect();
        if alerts.is_empty() || !self.incidents_enabled && !self.hints_enabled {
            return alerts.into_iter().map(|alert| alert.notification).collect();
        }
        let tenants = evaluator.tenants(state.group()).unwrap_or_else(|_| vec![evaluator.key.tenant.clone()]);
        let deadline = Instant::now() + ENRICHMENT_TIMEOUT;
        let (graph, pods) = tokio::join!(
            self.graph_if_needed(&tenants, &alerts, assignments, now_ms),
            self.pods_if_needed(&tenants, &alerts, now_ms)
        );
        let (graph, pods) = (graph.unwrap_or_default(), pods.unwrap_or_default());
        for alert in &mut alerts {
            alert.service = pods.service_for_alert(&alert.rule_labels).or(alert.service.take());
            let incident = graph.find_incident(&alert.rule_labels, alert.service.as_ref());
            let cause = incident.cause.clone();
            let new_incident =
                || self.incidents_enabled.then(|| with_tenant_prefix(incident, &evaluator.key.tenant));
            let assignment = assignments.get_or_assign(
                &alert.rule_labels,
                alert.notification.starts_at_ms,
                now_ms,
                new_incident,
            );
            assignment.add_labels_to(&mut alert.notification.labels);
            assignment.cause = cause.or(assignment.cause.take());
            alert.cause = assignment.cause.clone();
        }
        write_assignments(evaluator, assignments, now_ms).await;
        if self.hints_enabled {
            self.add_hints(&tenants, &mut alerts, assignments, settings, deadline, now_ms).await;
        }
        let interval_ms = state.group().interval_ms.unwrap_or(settings.interval_ms);
        assignments.evict_expired(now_ms, settings.resend_delay_ms.max(interval_ms));
        alerts.into_iter().map(|alert| alert.notification).collect()
    }

    /// Returns the service graph if any of the alerts needs it.
    async fn graph_if_needed(
        &self,
        tenants: &[Tenant],
        alerts: &[EnrichedAlert],
        assignments: &IncidentAssignments,
        now_ms: i64,
    ) -> Option<Arc<ServiceGraph>> {
        let has_service =
            |alert: &&EnrichedAlert| alert.service.is_some() || pod_name(&alert.rule_labels).is_some();
        let is_graph_needed = alerts.iter().filter(has_service).any(|alert| {
            self.hints_enabled && alert.is_firing
                || self.incidents_enabled
                    && !assignments.is_assigned(&alert.rule_labels, alert.notification.starts_at_ms)
        });
        if !is_graph_needed {
            return None;
        }
        self.service_graph(tenants, now_ms, Instant::now() + GRAPH_TIMEOUT).await
    }

    /// Returns the services of pods if any of the alerts names a pod.
    async fn pods_if_needed(
        &self,
        tenants: &[Tenant],
        alerts: &[EnrichedAlert],
        now_ms: i64,
    ) -> Option<Arc<PodServices>> {
        alerts.iter().find(|alert| pod_name(&alert.rule_labels).is_some())?;
        self.pod_services(tenants, now_ms, Instant::now() + GRAPH_TIMEOUT).await
    }

    async fn add_hints(
        &self,
        tenants: &[Tenant],
        alerts: &mut [EnrichedAlert],
        assignments: &mut IncidentAssignments,
        settings: &EvaluationSettings,
        deadline: Instant,
        now_ms: i64,
    ) {
        // Hints describe the time when an alert started firing, so each service is looked up only once per
        // alert. The service that caused the incident may be identified later, so its hints are looked up at
        // the current time.
        let mut lookup_times: BTreeMap<&ServiceId, i64> = BTreeMap::new();
        for alert in alerts.iter().filter(|alert| alert.is_firing) {
            let cached_hints = assignments.hints(&alert.rule_labels);
            let alert_service =
                alert.service.as_ref().map(|service| (service, alert.notification.starts_at_ms));
            let cause = alert.cause.as_ref().map(|cause| (&cause.service_id, now_ms));
            for (service, time_ms) in alert_service.into_iter().chain(cause) {
                if !cached_hints.is_some_and(|cached_hints| cached_hints.contains_key(service)) {
                    let latest = lookup_times.entry(service).or_insert(time_ms);
                    *latest = time_ms.max(*latest);
                }
            }
        }
        let lookups =
            lookup_times.into_iter().take(MAX_HINTED_SERVICES).map(|(service, time_ms)| async move {
                let request = HintRequest {
                    tenants: tenants.to_vec(),
                    service_id: service.clone(),
                    time_ms,
                    log_lines: self.log_lines,
                    external_url: settings.external_url.clone(),
                };
                Some((service.clone(), self.service_hints(request, deadline).await?))
            });
        let hints_by_service: BTreeMap<ServiceId, Arc<ServiceHints>> =
            join_all(lookups).await.into_iter().flatten().collect();
        for alert in alerts {
            let assignment = assignments.get_or_assign(
                &alert.rule_labels,
                alert.notification.starts_at_ms,
                now_ms,
                || None,
            );
            for service in alert.related_services() {
                if let Some(hints) = hints_by_service.get(service) {
                    assignment.hints.entry(service.clone()).or_insert_with(|| Arc::clone(hints));
                }
            }
            alert.annotate(self, &assignment.hints);
        }
    }
}

/// Prefixes the incident ID with the tenant, because tenants can have services with the same name.
fn with_tenant_prefix(mut incident: Incident, tenant: &Tenant) -> Incident {
    if *tenant != Tenant::default() {
        incident.id = format!("{tenant}:{}", incident.id);
    }
    incident
}

/// Stores the incident labels for the next ruler of the group. A failed write is retried with the next
/// notification.
async fn write_assignments(evaluator: &GroupEvaluator, assignments: &mut IncidentAssignments, now_ms: i64) {
    let samples = assignments.samples_to_write(now_ms);
    if samples.is_empty() {
        return;
    }
    match timeout(WRITE_TIMEOUT, evaluator.write(samples)).await {
        Ok(Ok(rejection)) => {
            assignments.mark_written(now_ms);
            if let Some(reason) = rejection {
                tracing::warn!(group = %evaluator.key, reason, "incident labels were rejected by storage");
            }
        }
        Ok(Err(reason)) => {
            tracing::debug!(group = %evaluator.key, reason, "failed to store incident labels; will retry")
        }
        Err(_) => tracing::debug!(group = %evaluator.key, "timed out storing incident labels; will retry"),
    }
}
