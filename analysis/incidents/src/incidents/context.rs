//! Finds the alerts and changes of the services that ongoing incidents involve.

use tricord_api::types::changes::Change;
use tricord_api::types::entities::{EntityId, EntityKind};
use tricord_api::types::incidents::{Incident, IncidentAlert, IncidentEventKind};
use tricord_correlation::alerts::AlertCatalog;
use tricord_correlation::changes::{MAX_REPORT_DISTANCE_MS, list_shared_changes};
use tricord_correlation::period::{DAY_MS, HOUR_MS, MINUTE_MS, Period};
use tricord_correlation::reader::{host_name, service_entity};
use tricord_correlation::resource::ServiceId;
use tricord_correlation::session::CorrelationSession;
use tricord_engine::Error;
use tricord_model::{Labels, METRIC_NAME};
use tricord_promql::value::EvalGrid;

use super::tracker::add_event;
use crate::matching::{involved_services, is_ongoing, is_same_entity};

const FIRING_ALERTS: &str = r#"ALERTS{alertstate="firing"}"#;
/// An alert that already fired this long before the onset is about something else.
const ALERT_LEAD_MS: i64 = 5 * MINUTE_MS;
const ALERT_LOOKBACK_MS: i64 = 5 * MINUTE_MS;
/// Changes are listed from this long before the onset.
const CHANGE_LEAD_MS: i64 = HOUR_MS;
/// The most alerts, and the most changes, of one incident.
const MAX_ENTRIES: usize = 20;
/// Only this many firing alerts are matched with an incident.
const MAX_MATCHED_ALERTS: usize = 1_000;

/// The current alerts and the changes of one incident.
pub(super) struct IncidentContext {
    id: String,
    time_s: i64,
    alerts: Vec<IncidentAlert>,
    changes: Vec<Change>,
}

impl IncidentContext {
    /// Adds the alerts and changes that the incident does not have yet.
    pub(super) fn add_to(&self, incidents: &mut [Incident]) {
        let Some(incident) = incidents.iter_mut().find(|incident| incident.id == self.id) else { return };

        for alert in &self.alerts {
            if incident.alerts.len() < MAX_ENTRIES && !incident.alerts.contains(alert) {
                let name = alert.labels.get("alertname").map_or("", String::as_str);
                add_event(
                    incident,
                    self.time_s,
                    IncidentEventKind::Alert,
                    &format!("Alert {name} is firing."),
                    "",
                );
                incident.alerts.push(alert.clone());
            }
        }

        for change in &self.changes {
            // The time of a change moves if another source reports it.
            let is_same = |known: &Change| {
                (&known.service, &known.kind, &known.version)
                    == (&change.service, &change.kind, &change.version)
                    && (known.time_ms - change.time_ms).abs() <= MAX_REPORT_DISTANCE_MS
            };
            if incident.changes.len() < MAX_ENTRIES && !incident.changes.iter().any(is_same) {
                let text = format!("{}: {}", change.service, change.description);
                add_event(incident, change.time_ms / 1000, IncidentEventKind::Change, &text, "");
                incident.changes.push(change.clone());
            }
        }
        incident.changes.sort_by_key(|change| -change.time_ms);
    }
}

/// Returns the labels of the alerts that fire at `time_ms`, and did not before `onset_ms`.
async fn find_new_alerts(
    session: &CorrelationSession<'_>,
    onset_ms: i64,
    time_ms: i64,
) -> Result<Vec<Labels>, Error> {
    let query = format!(
        "{FIRING_ALERTS} unless {FIRING_ALERTS} offset {}ms",
        (time_ms - onset_ms).max(0) + ALERT_LEAD_MS
    );
    let grid = EvalGrid { start_ms: time_ms, end_ms: time_ms, step_ms: ALERT_LOOKBACK_MS };
    let result = session.evaluate_promql(&query, grid).await;

    let columns = session.skip_over_limit("the alerts of incidents", result)?.unwrap_or_default();
    let alerts = columns.into_iter().take(MAX_MATCHED_ALERTS);
    Ok(alerts
        .map(|column| column.labels.filtered(|name| name != METRIC_NAME && name != "alertstate"))
        .collect())
}

/// Returns the context of each ongoing incident.
pub(super) async fn load(
    session: &CorrelationSession<'_>,
    incidents: &[Incident],
    time_s: i64,
) -> Result<Vec<IncidentContext>, Error> {
    let time_ms = time_s * 1000;
    let ongoing = incidents.iter().filter(|one| is_ongoing(one) && one.opened_s <= time_s);
    // An incident that has lasted for days needs no further context.
    let ongoing: Vec<&Incident> =
        ongoing.filter(|incident| time_ms - incident.onset_s * 1000 < DAY_MS).collect();
    let Some(onset_s) = ongoing.iter().map(|incident| incident.onset_s.min(time_s)).min() else {
        return Ok(Vec::new());
    };

    let period = Period { start_ms: onset_s * 1000, end_ms: time_ms }.widen(CHANGE_LEAD_MS, 0);
    let changes =
        session.skip_over_limit("changes", list_shared_changes(session, period).await)?.unwrap_or_default();

    let mut catalog = None;
    let mut contexts = Vec::new();
    for incident in ongoing {
        let onset_ms = incident.onset_s * 1000;
        let alerts = find_new_alerts(session, onset_ms, time_ms).await?;
        if catalog.is_none() && !alerts.is_empty() {
            catalog.insert(AlertCatalog::default()).load(session, time_ms).await?;
        }

        let services = involved_services(incident);
        let is_involved =
            |service: &ServiceId| services.iter().any(|own| is_same_entity(own, &service_entity(service)));
        let is_related = |alert: &Labels| {
            let subject = catalog.as_ref().map(|catalog| catalog.identify(alert));
            names_host(alert, &incident.cause.entity)
                || subject.is_some_and(|subject| {
                    subject.services.first().is_some_and(|found| is_involved(&found.service))
                })
        };

        let related = alerts.into_iter().filter(is_related).map(|labels| IncidentAlert {
            labels: labels.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
        });
        let own_changes = changes
            .iter()
            .filter(|change| change.time_ms >= onset_ms - CHANGE_LEAD_MS && is_involved(&change.service));
        contexts.push(IncidentContext {
            id: incident.id.clone(),
            time_s,
            alerts: related.collect(),
            changes: own_changes.cloned().collect(),
        });
    }
    Ok(contexts)
}

fn names_host(alert: &Labels, entity: &EntityId) -> bool {
    let resource = tricord_engine::catalog::resolve_labels(tricord_model::Signal::Metrics, alert);
    entity.kind == EntityKind::Host && host_name(&resource) == entity.name
}
