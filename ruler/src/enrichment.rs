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
use tricord_rules::{GroupState, Settings};

use crate::incidents::{Graph, Incident, Place};
use crate::round::Evaluation;
use enriched_alert::EnrichedAlert;
pub(crate) use enricher::AlertEnricher;
use hints::{Hints, Question};
pub(crate) use incident_labels::IncidentAssignments;
use pods::{Pods, pod};

/// How long alerts wait for the service graph and pod lookups.
const GRAPH_TIMEOUT: Duration = Duration::from_millis(800);
/// How long alerts wait for all lookups together.
const ENRICHMENT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long alerts wait for their incident labels to be stored.
const WRITE_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum number of services to look up hints for in one batch of notifications. An alert storm has only a
/// few causes.
const MAX_SERVICES: usize = 20;

impl AlertEnricher {
    /// Returns the enriched notifications of a group that are due at `now_ms`, and marks them as sent.
    pub(crate) async fn notifications(
        &self,
        evaluation: &Evaluation,
        state: &mut GroupState,
        marks: &mut IncidentAssignments,
        settings: &Settings,
        now_ms: i64,
    ) -> Vec<Notification> {
        let mut enriched: Vec<EnrichedAlert> = state
            .notices(now_ms)
            .into_iter()
            .map(|notice| EnrichedAlert::new(notice, &evaluation.key.tenant, now_ms))
            .collect();
        if enriched.is_empty() || !self.labels && !self.hints {
            return enriched.into_iter().map(|enriched| enriched.notice).collect();
        }
        let tenants =
            evaluation.tenants(state.group()).unwrap_or_else(|_| vec![evaluation.key.tenant.clone()]);
        let until = Instant::now() + ENRICHMENT_TIMEOUT;
        let (graph, pods) = tokio::join!(
            self.graph_if_needed(&tenants, &enriched, marks, now_ms),
            self.pods_if_needed(&tenants, &enriched, now_ms)
        );
        let (graph, pods) = (graph.unwrap_or_default(), pods.unwrap_or_default());
        for enriched in &mut enriched {
            enriched.place = pods.place(&enriched.alert).or(enriched.place.take());
            let incident = graph.incident(&enriched.alert, enriched.place.as_ref());
            let cause = incident.cause.clone();
            let labelled = || self.labels.then(|| with_tenant_prefix(incident, &evaluation.key.tenant));
            let mark = marks.of(&enriched.alert, enriched.notice.starts_at_ms, now_ms, labelled);
            mark.put(&mut enriched.notice.labels);
            mark.cause = cause.or(mark.cause.take());
            enriched.cause = mark.cause.clone();
        }
        write_marks(evaluation, marks, now_ms).await;
        if self.hints {
            self.add_hints(&tenants, &mut enriched, marks, settings, until, now_ms).await;
        }
        let interval_ms = state.group().interval_ms.unwrap_or(settings.interval_ms);
        marks.tidy(now_ms, settings.resend_delay_ms.max(interval_ms));
        enriched.into_iter().map(|enriched| enriched.notice).collect()
    }

    /// Returns the service graph if any of the alerts needs it.
    async fn graph_if_needed(
        &self,
        tenants: &[Tenant],
        enriched: &[EnrichedAlert],
        marks: &IncidentAssignments,
        now_ms: i64,
    ) -> Option<Arc<Graph>> {
        let has_place =
            |enriched: &&EnrichedAlert| enriched.place.is_some() || pod(&enriched.alert).is_some();
        let is_needed = enriched.iter().filter(has_place).any(|enriched| {
            self.hints && enriched.is_firing
                || self.labels && !marks.know(&enriched.alert, enriched.notice.starts_at_ms)
        });
        if !is_needed {
            return None;
        }
        self.graph(tenants, now_ms, Instant::now() + GRAPH_TIMEOUT).await
    }

    /// Returns the services of pods if any of the alerts names a pod.
    async fn pods_if_needed(
        &self,
        tenants: &[Tenant],
        enriched: &[EnrichedAlert],
        now_ms: i64,
    ) -> Option<Arc<Pods>> {
        enriched.iter().find(|enriched| pod(&enriched.alert).is_some())?;
        self.pods(tenants, now_ms, Instant::now() + GRAPH_TIMEOUT).await
    }

    async fn add_hints(
        &self,
        tenants: &[Tenant],
        enriched: &mut [EnrichedAlert],
        marks: &mut IncidentAssignments,
        settings: &Settings,
        until: Instant,
        now_ms: i64,
    ) {
        // Hints describe the time when an alert started firing, so each service is looked up once per alert.
        // The cause may be identified later, and is then looked up at the current time.
        let mut at_ms: BTreeMap<&Place, i64> = BTreeMap::new();
        for enriched in enriched.iter().filter(|enriched| enriched.is_firing) {
            let known = marks.hints(&enriched.alert);
            let begun = enriched.place.as_ref().map(|place| (place, enriched.notice.starts_at_ms));
            let cause = enriched.cause.as_ref().map(|cause| (&cause.place, now_ms));
            for (place, time_ms) in begun.into_iter().chain(cause) {
                if !known.is_some_and(|known| known.contains_key(place)) {
                    let latest = at_ms.entry(place).or_insert(time_ms);
                    *latest = time_ms.max(*latest);
                }
            }
        }
        let looking = at_ms.into_iter().take(MAX_SERVICES).map(|(place, at_ms)| async move {
            let question = Question {
                tenants: tenants.to_vec(),
                place: place.clone(),
                at_ms,
                lines: self.log_lines,
                external_url: settings.external_url.clone(),
            };
            Some((place.clone(), self.look(question, until).await?))
        });
        let found: BTreeMap<Place, Arc<Hints>> = join_all(looking).await.into_iter().flatten().collect();
        for enriched in enriched {
            let mark = marks.of(&enriched.alert, enriched.notice.starts_at_ms, now_ms, || None);
            for place in enriched.places() {
                if let Some(hints) = found.get(place) {
                    mark.hints.entry(place.clone()).or_insert_with(|| Arc::clone(hints));
                }
            }
            enriched.annotate(self, &mark.hints);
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
async fn write_marks(evaluation: &Evaluation, marks: &mut IncidentAssignments, now_ms: i64) {
    let samples = marks.unwritten(now_ms);
    if samples.is_empty() {
        return;
    }
    match timeout(WRITE_TIMEOUT, evaluation.write(samples)).await {
        Ok(Ok(refused)) => {
            marks.written(now_ms);
            if let Some(why) = refused {
                tracing::warn!(group = %evaluation.key, why, "the incidents of alerts cannot be kept");
            }
        }
        Ok(Err(why)) => tracing::debug!(group = %evaluation.key, why, "the incidents of alerts wait"),
        Err(_) => tracing::debug!(group = %evaluation.key, "the incidents of alerts take long to write"),
    }
}
