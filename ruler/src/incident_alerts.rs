//! Sends the incidents that inspection finds as ordinary alerts, so that routing, silences and on-call apply to them.

use std::collections::BTreeMap;

use tricord_alertmanager::Notification;
use tricord_api::types::incidents::{INCIDENT_ALERT_NAME, Incident, IncidentStatus, omit_quotes_of_alert};
use tricord_api::types::inspection::Severity;
use tricord_model::Tenant;

use crate::Ruler;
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

fn to_notification(incident: &Incident, tenant: &Tenant, external_url: &str) -> Notification {
    let mut url = format!("{}/ui/incident", external_url.trim_end_matches('/'));
    append_params(&mut url, &[("id", &incident.id)]);
    append_tenants(&mut url, std::slice::from_ref(tenant));

    let cause = &incident.cause;
    let service = cause.nearest_service();
    let labels = to_map(&[
        ("alertname", INCIDENT_ALERT_NAME),
        ("incident_id", &incident.id),
        ("severity", incident.severity.as_str()),
        ("entity", &cause.entity.name),
        ("service", service.map_or("", |service| &service.name)),
        ("env", &service.unwrap_or(&cause.entity).environment),
    ]);

    Notification {
        tenant: tenant.clone(),
        labels,
        annotations: to_map(&[("summary", &incident.summary), ("investigate_url", &url)]),
        starts_at_ms: incident.opened_s * 1000,
        ends_at_ms: 0,
        generator_url: url,
    }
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
        let selected = open.filter(|incident| min_severity.is_some_and(|min| incident.severity >= min));
        IncidentAlerts(selected.map(|incident| to_notification(incident, tenant, external_url)).collect())
    }

    /// Sends an alert for each selected open incident, and resolves the other alerts in
    /// `sent`. If the incidents are unknown, `open` is `None`, and the alerts in `sent` keep firing.
    pub fn send_incident_alerts(
        &self,
        tenant: &Tenant,
        open: Option<&[Incident]>,
        sent: &mut IncidentAlerts,
        now_ms: i64,
    ) {
        let mut due = Vec::new();
        if let Some(open) = open {
            due = std::mem::replace(sent, self.build_incident_alerts(tenant, open)).0;
            due.retain(|previous| sent.0.iter().all(|alert| alert.labels != previous.labels));
            due.iter_mut().for_each(|resolved| resolved.ends_at_ms = now_ms);
        }

        let ends_at_ms =
            now_ms + (VALID_INTERVALS * self.context.inspection_interval_ms).max(MIN_VALIDITY_MS);
        due.extend(sent.0.iter().map(|alert| Notification { ends_at_ms, ..alert.clone() }));
        if due.is_empty() {
            return;
        }

        // Only a summary that was just read is known to quote no deleted data.
        let includes_quotes = self.enricher.log_lines > 0 && open.is_some();
        for alert in due.iter_mut().filter(|alert| !includes_quotes || alert.ends_at_ms <= now_ms) {
            omit_quotes_of_alert(&alert.labels, &mut alert.annotations);
        }

        let sender = &self.context.sender;
        let external_url = &self.context.settings().external_url;
        if let Some(notifier) = &self.notifier {
            notifier
                .enqueue_alerts(tenant, self.enricher.to_incoming_alerts(due.clone(), sender, external_url));
        }

        // Stored receivers do not change what external Alertmanagers get.
        let min_severity = self.context.incident_notifications.min_severity();
        due.retain(|alert| {
            let is_critical =
                alert.labels.get("severity").is_some_and(|name| name == Severity::Critical.as_str());
            min_severity.is_some_and(|min| is_critical || min < Severity::Critical)
        });
        sender.send(due);
    }

    /// Returns whether this process sends a tenant's notifications, but cannot receive the alerts of other processes.
    #[must_use]
    pub fn is_detached_notifier(&self, tenant: &Tenant) -> bool {
        self.context.groups.is_detached_notifier(tenant)
    }
}
