//! Adds the service and the incident to the alerts of `GET /api/v1/alerts?incidents=true`.

use jiff::Timestamp;
use serde_json::{Map, Value, json};
use tricord_model::{Labels, Tenant};

use crate::enrichment::{ActiveAlert, AlertEnricher, AlertScope};

/// Extends rendered alerts, which may come from a peer.
pub(crate) async fn add_incidents(
    enricher: &AlertEnricher,
    tenants: &[Tenant],
    alerts: &mut [Value],
    now_ms: i64,
) {
    let active: Vec<ActiveAlert> = alerts.iter().map(parse_alert).collect();
    let scopes = enricher.find_scopes(tenants, &active, now_ms).await;
    for (alert, scope) in alerts.iter_mut().zip(scopes) {
        if let Some(alert) = alert.as_object_mut() {
            add_scope(alert, scope);
        }
    }
}

fn parse_alert(alert: &Value) -> ActiveAlert {
    let labels = alert["labels"].as_object().into_iter().flatten();
    let pairs = labels.filter_map(|(name, value)| Some((name.as_str(), value.as_str()?)));
    let active_at = alert["activeAt"].as_str().and_then(|text| text.parse::<Timestamp>().ok());
    ActiveAlert {
        labels: Labels::from_pairs(pairs),
        active_at_ms: active_at.map_or(0, Timestamp::as_millisecond),
    }
}

fn add_scope(alert: &mut Map<String, Value>, scope: AlertScope) {
    let AlertScope { service, incident, is_analyzing, annotations, .. } = scope;
    if let Some(existing) = alert.get_mut("annotations").and_then(Value::as_object_mut) {
        for (name, text) in annotations {
            existing.entry(name).or_insert(Value::String(text));
        }
    }
    if let Some(service) = service {
        alert.insert("service".to_owned(), json!(service.selector));
    }

    let mut rendered = json!({ "id": incident.id });
    if is_analyzing {
        rendered["analyzing"] = json!(true);
    }
    if let Some(role) = incident.role {
        rendered["role"] = json!(role.as_str());
    }
    if let Some(cause) = incident.cause {
        rendered["cause"] = json!(cause.service.selector);
        rendered["evidence"] = json!(cause.evidence);
    }
    alert.insert("incident".to_owned(), rendered);
}
