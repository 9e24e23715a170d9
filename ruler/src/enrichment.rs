//! Adds incident labels and hint annotations to outgoing alerts.
//!
//! Lookups start when an alert begins to fire and run once per service, not per alert. An alert waits at most
//! one second for them; later results go out with the next notification. A failed lookup never blocks an
//! alert.
//!
//! No alert waits for root cause analysis. The first notification fixes the incident labels and is often the only
//! one that a receiver gets, so the analysis for an alert with a `for` duration starts while the alert is still
//! pending.

mod alert_scope;
mod enriched_alert;
mod enricher;
mod hints;
mod incident_labels;
mod incident_lookup;
mod incoming_alert;
mod lookup_cache;
mod ranking;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, timeout, timeout_at};
use tricord_alertmanager::Notification;
use tricord_api::types::causes::omit_quoted_text;
use tricord_model::time_units::MINUTE_MS;
use tricord_model::{Labels, Tenant};
use tricord_rules::{AlertState, EvaluationSettings, GroupState};

use crate::evaluation::GroupEvaluator;
use crate::incidents::{AlertIdentity, Incident, ResolvedService, ServiceChange, ServiceId, ServiceTopology};
pub(crate) use alert_scope::{ActiveAlert, AlertScope};
use enriched_alert::EnrichedAlert;
pub(crate) use enricher::AlertEnricher;
use hints::{HintAnnotations, join_lines};
pub(crate) use hints::{append_params, append_tenants};
pub(crate) use incident_labels::IncidentAssignments;
pub use incident_lookup::IncidentLookup;

const ALERT_NAME_LABEL: &str = "alertname";
/// How long alerts wait for the service graph and the catalog.
const TOPOLOGY_TIMEOUT: Duration = Duration::from_millis(800);
/// How long alerts wait for all lookups and writes together.
const ENRICHMENT_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for storing incident labels.
const WRITE_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum number of services to look up hints for in one batch of notifications. Even an alert storm usually
/// has only a few causes.
const MAX_HINTED_SERVICES: usize = 20;
/// Maximum age of the changes that an alert lists.
const MAX_CHANGE_AGE_MS: i64 = 60 * MINUTE_MS;
/// Root cause analysis starts at least this long before a pending alert fires.
const MIN_ANALYSIS_LEAD_MS: i64 = 30_000;
/// Maximum number of pending alerts per group whose services are analyzed.
const MAX_PENDING_ALERTS: usize = 1000;
/// How long a firing alert is analyzed. Afterwards, the default baseline overlaps the incident.
const ANALYSIS_PERIOD_MS: i64 = 30 * MINUTE_MS;

/// The state that the alerts of one batch of notifications share.
struct BatchContext<'a> {
    /// The tenant of the rule group.
    tenant: &'a Tenant,
    /// The tenants whose data the rule group reads.
    tenants: Vec<Tenant>,
    topology: ServiceTopology,
    external_url: &'a str,
    /// The approximate time between two notifications of a firing alert.
    resend_ms: i64,
    /// How long before an alert fires its analysis starts.
    analysis_lead_ms: i64,
    now_ms: i64,
    deadline: Instant,
}

fn source_tenants(evaluator: &GroupEvaluator, state: &GroupState) -> Vec<Tenant> {
    evaluator.tenants(state.group()).unwrap_or_else(|_| vec![evaluator.key.tenant.clone()])
}

impl AlertEnricher {
    /// Returns the enriched notifications of a group that are due at `now_ms`, and marks them as sent.
    pub(crate) async fn enriched_notifications(
        self: &Arc<Self>,
        evaluator: &GroupEvaluator,
        state: &mut GroupState,
        assignments: &mut IncidentAssignments,
        settings: &EvaluationSettings,
        now_ms: i64,
    ) -> Vec<Notification> {
        let interval_ms = state.group().interval_ms.unwrap_or(settings.interval_ms);
        let analysis_lead_ms = interval_ms.max(MIN_ANALYSIS_LEAD_MS);
        let is_enabled = self.incidents_enabled || self.hints_enabled;
        if is_enabled {
            self.analyze_pending_alerts(evaluator, state, analysis_lead_ms, now_ms);
        }

        let mut alerts: Vec<EnrichedAlert> = state
            .take_due_notifications(now_ms)
            .into_iter()
            .map(|notification| EnrichedAlert::new(notification, &evaluator.key.tenant, now_ms))
            .collect();
        let tenants = source_tenants(evaluator, state);
        for alert in &mut alerts {
            append_tenants(&mut alert.notification.generator_url, &tenants);
        }
        if alerts.is_empty() || !is_enabled {
            return alerts.into_iter().map(|alert| alert.notification).collect();
        }

        let mut batch = BatchContext {
            tenant: &evaluator.key.tenant,
            tenants,
            topology: ServiceTopology::default(),
            external_url: &settings.external_url,
            resend_ms: settings.resend_delay_ms.max(interval_ms),
            analysis_lead_ms,
            now_ms,
            deadline: Instant::now() + ENRICHMENT_TIMEOUT,
        };

        let identities = self.identify_alerts(&mut batch, &alerts, assignments).await;
        for (alert, identity) in alerts.iter_mut().zip(&identities) {
            self.assign_incident(&batch, alert, identity, assignments);
        }
        write_assignments(evaluator, assignments, now_ms, batch.deadline).await;
        if self.hints_enabled {
            self.add_hints(&batch, &mut alerts, assignments).await;
        }

        // Start the analyses last, so that they do not compete with the lookups that the alerts wait for.
        let since_ms = now_ms.saturating_sub(ANALYSIS_PERIOD_MS);
        let recent =
            alerts.iter().filter(|alert| alert.is_firing && alert.notification.starts_at_ms >= since_ms);
        let services =
            recent.filter_map(|alert| Some(batch.topology.analyzed_service(alert.service.as_ref()?)));
        self.rankings.refresh(&batch.tenants, services.collect(), now_ms);

        assignments.evict_expired(now_ms, batch.resend_ms);
        alerts.into_iter().map(|alert| alert.notification).collect()
    }

    /// Starts root cause analysis for the alerts that are about to fire.
    fn analyze_pending_alerts(
        self: &Arc<Self>,
        evaluator: &GroupEvaluator,
        state: &GroupState,
        lead_ms: i64,
        now_ms: i64,
    ) {
        let horizon_ms = now_ms.saturating_add(lead_ms);
        let mut pending: Vec<Labels> = Vec::new();
        for (rule, rule_state) in state.rules() {
            let for_ms = rule.alerting().map_or(0, |alerting| alerting.for_ms);
            let imminent = rule_state.active_alerts().filter(|(_, alert)| {
                alert.state == AlertState::Pending
                    && alert.active_since_ms.saturating_add(for_ms) <= horizon_ms
            });
            pending
                .extend(imminent.map(|(labels, _)| labels.clone()).take(MAX_PENDING_ALERTS - pending.len()));
        }
        if pending.is_empty() {
            return;
        }

        let enricher = Arc::clone(self);
        let tenants = source_tenants(evaluator, state);
        tokio::spawn(async move {
            // Nothing waits for this task, so it can give slow lookups more time than a notification does.
            let topology = enricher.topology(&tenants, now_ms, Instant::now() + 5 * TOPOLOGY_TIMEOUT).await;
            let deadline = Instant::now() + ENRICHMENT_TIMEOUT;
            let identities = Self::identify_with_catalog(&topology, pending, deadline).await;
            let services: BTreeSet<ServiceId> = identities
                .iter()
                .filter_map(|alert| Some(topology.analyzed_service(&topology.resolve(alert)?)))
                .collect();
            enricher.rankings.refresh(&tenants, services, now_ms);
        });
    }

    /// Returns the identity of each alert. Loads the topology into `batch` if any alert needs it.
    async fn identify_alerts(
        &self,
        batch: &mut BatchContext<'_>,
        alerts: &[EnrichedAlert],
        assignments: &IncidentAssignments,
    ) -> Vec<AlertIdentity> {
        let mut identities: Vec<AlertIdentity> =
            alerts.iter().map(|alert| self.backend.identify_alert(&alert.rule_labels)).collect();
        let is_topology_needed = alerts.iter().zip(&identities).any(|(alert, identity)| {
            let is_unassigned = !assignments.is_assigned(&alert.rule_labels, alert.notification.starts_at_ms);
            let may_have_service = identity.has_pod || !identity.candidates.is_empty();
            let needs_hints = self.hints_enabled && alert.is_firing;
            let needs_incident = self.incidents_enabled && is_unassigned;
            may_have_service && (needs_hints || needs_incident)
        });

        if is_topology_needed {
            batch.topology =
                self.topology(&batch.tenants, batch.now_ms, Instant::now() + TOPOLOGY_TIMEOUT).await;
            let labels: Vec<Labels> = alerts.iter().map(|alert| alert.rule_labels.clone()).collect();
            let resolved = Self::identify_with_catalog(&batch.topology, labels, batch.deadline).await;
            identities.iter_mut().zip(resolved).for_each(|(identity, resolved)| *identity = resolved);
        }
        identities
    }

    /// Sets the service, the likely cause and the incident labels of an alert.
    fn assign_incident(
        &self,
        batch: &BatchContext<'_>,
        alert: &mut EnrichedAlert,
        identity: &AlertIdentity,
        assignments: &mut IncidentAssignments,
    ) {
        let BatchContext { topology, now_ms, .. } = batch;
        let starts_ms = alert.notification.starts_at_ms;
        let name = alert.rule_labels.get(ALERT_NAME_LABEL).unwrap_or_default();
        let service = topology.resolve(identity);

        // An analysis is at least as old as the previous notification, which started it.
        let previous_ms = now_ms.saturating_sub(batch.resend_ms);
        let lead_start_ms = starts_ms.saturating_sub(batch.analysis_lead_ms);

        let incident = match &service {
            Some(service) => {
                let analyzed = topology.analyzed_service(service);
                let ranked = self.rankings.latest(&batch.tenants, analyzed, previous_ms, lead_start_ms);
                topology.find_incident(name, service, ranked.as_ref())
            }
            None => Incident::named(&identity.environment, name),
        };

        let cause = incident.cause.clone();
        let new_incident = || self.incidents_enabled.then(|| with_tenant_prefix(incident, batch.tenant));
        let assignment = assignments.get_or_assign(&alert.rule_labels, starts_ms, *now_ms, new_incident);
        assignment.add_labels_to(&mut alert.notification.labels);
        let has_current_quotes = alert.is_firing && cause.is_some();
        assignment.cause = cause.or(assignment.cause.take());
        if !has_current_quotes && let Some(cause) = &mut assignment.cause {
            cause.evidence = omit_quoted_text(&cause.evidence);
        }
        // A resolved alert keeps its service, because the topology may not have been loaded for it.
        if service.is_some() && (alert.is_firing || assignment.service.is_none()) {
            assignment.service = service;
        }

        alert.cause.clone_from(&assignment.cause);
        alert.service.clone_from(&assignment.service);
    }

    async fn add_hints(
        &self,
        batch: &BatchContext<'_>,
        alerts: &mut [EnrichedAlert],
        assignments: &mut IncidentAssignments,
    ) {
        let BatchContext { tenants, topology, external_url, .. } = batch;
        let now_ms = batch.now_ms;
        let deadline = batch.deadline;

        // Hints describe the time when an alert started firing, so its service is looked up only once. Log lines are
        // looked up for each notification, because they may have been deleted.
        let mut lookup_times: BTreeMap<ResolvedService, i64> = BTreeMap::new();
        let mut without_hints = BTreeSet::new();
        let mut needs_changes = false;
        for alert in alerts.iter().filter(|alert| alert.is_firing) {
            let Some(service) = &alert.service else { continue };
            needs_changes = true;
            let assignment = alert.assignment(assignments, now_ms);
            if !assignment.has_hints_of(service) {
                without_hints.insert(service.clone());
            }
            if assignment.needs_hints_of(service) {
                let latest = lookup_times.entry(service.clone()).or_default();
                *latest = alert.notification.starts_at_ms.max(*latest);
            }
        }

        let mut lookup_times = Vec::from_iter(lookup_times);
        lookup_times.sort_by_key(|(service, _)| !without_hints.contains(service));
        let lookups =
            lookup_times.into_iter().take(MAX_HINTED_SERVICES).map(|(service, time_ms)| async move {
                let hints = self.service_hints(tenants, &service, time_ms, external_url, deadline).await?;
                Some((service, hints))
            });
        let since_ms = now_ms.saturating_sub(MAX_CHANGE_AGE_MS);
        let list_changes = async {
            if needs_changes { self.recent_changes(tenants, since_ms, now_ms, deadline).await } else { None }
        };
        let (hints, changes) = tokio::join!(join_all(lookups), list_changes);

        let hints: BTreeMap<ResolvedService, Arc<HintAnnotations>> = hints.into_iter().flatten().collect();
        let changes = changes.unwrap_or_default();
        let changes: Vec<&ServiceChange> =
            changes.iter().filter(|change| change.time_ms >= since_ms).collect();

        let mut change_lists: BTreeMap<(ServiceId, Option<ServiceId>), String> = BTreeMap::new();
        for alert in alerts {
            let assignment = alert.assignment(assignments, now_ms);
            if let Some(service) = &alert.service {
                let is_outdated = assignment.needs_hints_of(service);
                let found = hints.get(service).filter(|_| is_outdated);
                if let Some(hints) = found {
                    assignment.hints = Some((service.clone(), Arc::clone(hints)));
                }
                if found.is_none() || !alert.is_firing {
                    assignment.remove_log_lines();
                }

                let cause = alert.cause.as_ref().map(|cause| cause.service.id.clone());
                let list =
                    change_lists.entry((service.id.clone(), cause)).or_insert_with_key(|(service, cause)| {
                        join_lines(&topology.describe_changes(service, cause.as_ref(), &changes))
                    });
                // An alert keeps its last list after the changes in it are older than an hour.
                if alert.is_firing && !list.is_empty() {
                    assignment.recent_changes.clone_from(list);
                }
            }
            alert.annotate(self, assignment);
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

/// Stores the incident labels for the next ruler of the group. The write continues in the background after
/// `deadline`. A failed or late write is repeated with the next notification.
async fn write_assignments(
    evaluator: &GroupEvaluator,
    assignments: &mut IncidentAssignments,
    now_ms: i64,
    deadline: Instant,
) {
    let samples = assignments.samples_to_write(now_ms);
    if samples.is_empty() {
        return;
    }

    let writer = evaluator.clone();
    let write = tokio::spawn(async move { timeout(WRITE_TIMEOUT, writer.write(samples)).await.ok() });
    match timeout_at(deadline, write).await.ok().and_then(Result::ok).flatten() {
        Some(Ok(rejection)) => {
            assignments.mark_written(now_ms);
            if let Some(reason) = rejection {
                tracing::warn!(group = %evaluator.key, reason, "incident labels were rejected by storage");
            }
        }
        Some(Err(reason)) => {
            tracing::debug!(group = %evaluator.key, reason, "failed to store incident labels; will retry")
        }
        None => tracing::debug!(group = %evaluator.key, "timed out storing incident labels; will retry"),
    }
}
