//! Sends the incidents that inspection finds as ordinary alerts, so that routing, silences and on-call apply to them.

use std::collections::{BTreeMap, BTreeSet};

use tricord_alertmanager::Notification;
use tricord_api::types::incidents::{
    INCIDENT_ALERT_NAME, Incident, IncidentStatus, SLO_BURN_LABEL, omit_quotes_of_alert,
};
use tricord_api::types::inspection::{Finding, FindingKind, Severity};
use tricord_model::Tenant;
use tricord_notifications::{Notifier, is_incident_selected};

use crate::Ruler;
use crate::alert_route::AlertRoute;
use crate::enrichment::{append_params, append_tenants};

/// An alert expires after this many inspection intervals, which leaves time for a failover.
const VALID_INTERVALS: i64 = 4;
const MIN_VALIDITY_MS: i64 = 60_000;

/// The alerts that were last sent for one tenant's incidents.
#[derive(Debug)]
pub struct IncidentAlerts(Vec<Notification>);

fn to_map(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    let set = pairs.iter().filter(|(_, value)| !value.is_empty());
    set.map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

fn to_notification(
    incident: &Incident,
    cause: &Finding,
    tenant: &Tenant,
    external_url: &str,
) -> Notification {
    let mut url = format!("{}/ui/incident", external_url.trim_end_matches('/'));
    append_params(&mut url, &[("id", &incident.id)]);
    append_tenants(&mut url, std::slice::from_ref(tenant));

    let service = cause.nearest_service();
    let related = if incident.is_overflow() { &[][..] } else { incident.related.as_slice() };
    // A critical incident is sent anyway, and a change of its labels would notify again.
    let is_slow_burn = incident.severity < Severity::Critical
        && [cause].into_iter().chain(related).any(|finding| finding.kind == FindingKind::SloBurn);
    let labels = to_map(&[
        ("alertname", INCIDENT_ALERT_NAME),
        ("incident_id", &incident.id),
        ("severity", incident.severity.as_str()),
        ("entity", &cause.entity.name),
        ("service", service.map_or("", |service| &service.name)),
        ("env", &service.unwrap_or(&cause.entity).environment),
        (SLO_BURN_LABEL, if is_slow_burn { "true" } else { "" }),
    ]);

    let summary = if incident.is_overflow() { &cause.summary } else { &incident.summary };
    Notification {
        tenant: tenant.clone(),
        labels,
        annotations: to_map(&[("summary", summary), ("investigate_url", &url)]),
        starts_at_ms: incident.opened_s * 1000,
        ends_at_ms: 0,
        generator_url: url,
    }
}

/// Returns the alerts of an incident. An overflow has one for each entity, so that a further problem causes a notification.
fn to_notifications(incident: &Incident, tenant: &Tenant, external_url: &str) -> Vec<Notification> {
    let causes = if incident.is_overflow() {
        incident.related.as_slice()
    } else {
        std::slice::from_ref(&incident.cause)
    };
    let mut alerts =
        Vec::from_iter(causes.iter().map(|cause| to_notification(incident, cause, tenant, external_url)));
    alerts.sort_by(|a, b| a.labels.cmp(&b.labels));
    alerts.dedup_by(|a, b| a.labels == b.labels);
    alerts
}

impl Ruler {
    /// Returns the alerts of the open incidents that `rules.incident_notifications` or a stored receiver selects, without sending them.
    #[must_use]
    pub fn build_incident_alerts(&self, tenant: &Tenant, incidents: &[Incident]) -> IncidentAlerts {
        let is_routed = self.notifier.as_ref().is_some_and(|notifier| notifier.routes_incidents(tenant));
        let min_severity = if is_routed {
            Some(Severity::Warning)
        } else {
            self.context.incident_notifications.min_severity()
        };
        let external_url = &self.context.settings().external_url;

        let open = incidents.iter().filter(|incident| incident.status == IncidentStatus::Open);
        let alerts = open.flat_map(|incident| to_notifications(incident, tenant, external_url));
        IncidentAlerts(alerts.filter(|alert| is_incident_selected(&alert.labels, min_severity)).collect())
    }

    /// Sends an alert for each selected open incident, and resolves the other alerts in `sent`.
    pub fn send_incident_alerts(
        &self,
        tenant: &Tenant,
        open: &[Incident],
        sent: &mut IncidentAlerts,
        now_ms: i64,
    ) {
        let mut due = std::mem::replace(sent, self.build_incident_alerts(tenant, open)).0;
        let firing = BTreeSet::from_iter(sent.0.iter().map(|alert| &alert.labels));
        due.retain(|previous| !firing.contains(&previous.labels));
        due.iter_mut().for_each(|resolved| resolved.ends_at_ms = now_ms);

        let ends_at_ms = now_ms + self.incident_validity_ms();
        due.extend(sent.0.iter().map(|alert| Notification { ends_at_ms, ..alert.clone() }));

        // Only a summary that was just read is known to quote no deleted data.
        let includes_quotes = self.enricher.log_lines > 0;
        for alert in due.iter_mut().filter(|alert| !includes_quotes || alert.ends_at_ms <= now_ms) {
            omit_quotes_of_alert(&alert.labels, &mut alert.annotations);
        }

        AlertRoute::for_incidents(&self.context, self.notifier.as_ref(), tenant).send(due, &self.enricher);
    }

    /// Keeps the alerts of a tenant's incidents firing after a failed inspection. `sent` is `None` if this process has never
    /// been able to load the incidents.
    pub async fn extend_incident_alerts(&self, tenant: &Tenant, sent: Option<&IncidentAlerts>) {
        let (last_sent, names) = match sent {
            Some(sent) => (sent.0.clone(), BTreeSet::new()),
            None => (Vec::new(), BTreeSet::from([INCIDENT_ALERT_NAME.to_owned()])),
        };
        let route = AlertRoute::for_incidents(&self.context, self.notifier.as_ref(), tenant);
        route.extend_alerts(last_sent, names, self.incident_validity_ms(), &self.enricher).await;
    }

    fn incident_validity_ms(&self) -> i64 {
        (VALID_INTERVALS * self.context.inspection_interval_ms).max(MIN_VALIDITY_MS)
    }

    /// Returns the tenants that have a notification configuration.
    #[must_use]
    pub fn notified_tenants(&self) -> Vec<Tenant> {
        self.notifier.as_ref().map(Notifier::tenants).unwrap_or_default()
    }

    /// Returns whether this process sends a tenant's notifications, but cannot receive the alerts of other processes.
    #[must_use]
    pub fn is_detached_notifier(&self, tenant: &Tenant) -> bool {
        self.context.groups.is_detached_notifier(tenant)
    }
}

#[cfg(test)]
mod tests {
    use tricord_api::types::entities::{EntityId, EntityKind};
    use tricord_api::types::incidents::OVERFLOW_ENTITY_NAME;
    use tricord_model::period::Period;

    use super::*;

    #[test]
    fn an_overflow_has_one_alert_for_each_entity() {
        let finding = |kind: EntityKind, name: &str| Finding {
            entity: EntityId { kind, name: name.to_owned(), ..EntityId::default() },
            ..Finding::default()
        };
        let incident = Incident {
            id: "a".to_owned(),
            status: IncidentStatus::Open,
            severity: Severity::Critical,
            summary: String::new(),
            onset_s: 0,
            cause_onset_s: None,
            opened_s: 0,
            recovered_s: None,
            resolved_s: None,
            expected_until_s: None,
            acknowledged_by: None,
            assignee: None,
            cause: finding(EntityKind::Pipeline, OVERFLOW_ENTITY_NAME),
            related: ["pay", "cart", "pay"].map(|name| finding(EntityKind::Service, name)).into(),
            affected: Vec::new(),
            alerts: Vec::new(),
            changes: Vec::new(),
            profiles: Vec::new(),
            snapshot: None,
            baseline: Period { start_ms: 0, end_ms: 1 },
            timeline: Vec::new(),
        };

        let alerts = to_notifications(&incident, &Tenant::new("shop").unwrap(), "");
        assert!(alerts.iter().map(|alert| alert.labels["service"].as_str()).eq(["cart", "pay"]));
    }
}
