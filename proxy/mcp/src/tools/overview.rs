//! The `overview` tool: open incidents, alerts, unhealthy services and recent changes.

use serde_json::{Value, json};
use tricord_api::client::RequestTarget;
use tricord_api::client::prometheus::{RuleAlert, RuleAlertList};
use tricord_api::routes::{correlation, incidents, rules};
use tricord_api::types::catalog::{CatalogParams, ServiceSummary, ServiceTraffic};
use tricord_api::types::changes::ChangesParams;
use tricord_api::types::correlation::ServiceParams;
use tricord_api::types::incidents::{Incident, IncidentsParams};

use super::incidents::summarize_incident;
use super::{END, ENVIRONMENT, ToolDefinition, summarize_change};
use crate::api::ApiSession;
use crate::arguments::{Arguments, Parameter};
use crate::error::Error;
use crate::json::{humanize, items};
use crate::output::ToolOutput;
use crate::time::{HOUR_MS, MINUTE_MS, TimeRange};

pub(super) static TOOL: ToolDefinition = ToolDefinition {
    name: "overview",
    description: "Start here. Lists open incidents, active alerts, the services with more errors or latency than \
                  in the previous hour, the other services, and recent deployments and other changes.",
    parameters: &[Parameter::text("start", "now-15m (default), RFC 3339 or Unix time"), END, ENVIRONMENT],
    examples: &[r#"{"start": "now-30m"}"#],
    run: |arguments, api| Box::pin(run(arguments, api)),
};

async fn run(arguments: &Arguments, api: &ApiSession) -> Result<ToolOutput, Error> {
    let (range, environment) = (arguments.range(15 * MINUTE_MS)?, arguments.text("environment"));
    let baseline_range = TimeRange { start_ms: range.start_ms - HOUR_MS, end_ms: range.start_ms };
    let service = ServiceParams { environment: environment.to_owned(), ..ServiceParams::default() };
    let params = CatalogParams {
        service: service.clone(),
        start: Some(range.start()),
        end: Some(range.end()),
        health: Some(true),
        ..CatalogParams::default()
    };

    // The requests run in sequence, so that a call needs no more query slots than one query.
    let services = api.get(correlation::SERVICES.request(&params)).await?.services;
    let (unhealthy, others) = rank_services(&services);

    let params = ChangesParams {
        service,
        start: Some(baseline_range.start()),
        end: Some(range.end()),
        ..ChangesParams::default()
    };
    let changes: Value = api.get(correlation::LIST_CHANGES.request(&params).returning()).await?;
    let changes: Vec<Value> = items(&changes["changes"]).iter().map(summarize_change).collect();

    let alerts = match api.get(rules::ALERTS.request(&()).returning()).await {
        Ok(RuleAlertList { alerts }) => summarize_alerts(alerts),
        Err(error) => {
            api.warn(format!("cannot list the alerts: {error}"));
            Vec::new()
        }
    };
    let open_incidents = list_open_incidents(api, environment).await;

    let hint = if !open_incidents.is_empty() {
        "Call incidents with the id of an incident for its evidence and timeline. Incidents and alerts are the \
         current ones, regardless of the time range."
    } else if unhealthy.is_empty() && alerts.is_empty() {
        "No alert is active and no service is unhealthy. To look further, call find_root_cause without a service, \
         or use discover and query."
    } else {
        "Call find_root_cause for an unhealthy service, or correlate with the labels of an alert. A change alone \
         is not evidence of a cause. Alerts are the current ones, regardless of the time range."
    };

    // Fields are serialized in alphabetical order, so the name `active_incidents` puts the incidents first.
    let data = json!({
        "active_incidents": open_incidents, "alerts": alerts, "unhealthy_services": unhealthy,
        "other_services": others, "changes": changes,
    });
    Ok(ToolOutput::new(
        range,
        humanize(data),
        RequestTarget::new("/ui/overview").param("env", environment),
        hint,
    ))
}

/// Returns the open incidents, except those of other environments. A failure becomes a warning.
async fn list_open_incidents(api: &ApiSession, environment: &str) -> Vec<Value> {
    let is_selected = |incident: &&Incident| {
        let own = &incident.cause.entity.environment;
        environment.is_empty() || own.is_empty() || own == environment
    };

    let params = IncidentsParams { status: "open".to_owned(), ..IncidentsParams::default() };
    match api.get(incidents::LIST.request(&params)).await {
        Ok(list) => list.incidents.iter().filter(is_selected).map(summarize_incident).collect(),
        Err(error) => {
            api.warn(format!("cannot list the incidents: {error}"));
            Vec::new()
        }
    }
}

/// Returns the alerts, with the firing ones first.
fn summarize_alerts(mut alerts: Vec<RuleAlert>) -> Vec<Value> {
    let summarize = |alert: &RuleAlert| {
        let mut summary =
            json!({"labels": alert.labels, "state": alert.state, "active_since": alert.active_at});
        if let Some(annotation) = alert.annotations.get("summary").or(alert.annotations.get("description")) {
            summary["summary"] = Value::from(annotation.as_str());
        }
        summary
    };

    alerts.sort_by_key(|alert| alert.state != "firing");
    alerts.iter().map(summarize).collect()
}

fn add_traffic(mut summary: Value, traffic: ServiceTraffic) -> Value {
    if traffic.stats.requests > 0 {
        summary["requests"] = Value::from(traffic.stats.requests as f64);
        summary["error_ratio"] = Value::from(traffic.stats.error_ratio);
    }
    if let Some(latency) = traffic.latency_seconds {
        summary["p95_ms"] = Value::from(latency.p95 * 1000.0);
    }
    summary
}

/// Returns the unhealthy services, sorted by the number of errors above the baseline, and the other services,
/// sorted by the number of requests.
fn rank_services(services: &[ServiceSummary]) -> (Vec<Value>, Vec<Value>) {
    let mut unhealthy = Vec::new();
    let mut others = Vec::new();
    for ServiceSummary { service, details } in services {
        let now = details.traffic.unwrap_or_default();
        let mut summary = add_traffic(json!(service), now);
        if details.symptoms.is_empty() {
            others.push((now.stats.requests as f64, summary));
            continue;
        }

        let before = details.previous_hour.unwrap_or_default();
        summary["symptoms"] = json!(details.symptoms);
        summary["previous_hour"] = add_traffic(json!({}), before);
        let added_errors = (now.stats.error_ratio - before.stats.error_ratio) * now.stats.requests as f64;
        unhealthy.push((added_errors.max(0.0), summary));
    }
    (sort_by_rank(unhealthy), sort_by_rank(others))
}

fn sort_by_rank(mut ranked: Vec<(f64, Value)>) -> Vec<Value> {
    ranked.sort_by(|left, right| right.0.total_cmp(&left.0));
    ranked.into_iter().map(|(_, summary)| summary).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::decode_fixture;

    #[test]
    fn new_errors_rank_before_usual_ones() {
        let traffic = |errors: u32| json!({ "requests": 1000, "request_rate": 1, "errors": errors, "error_ratio": f64::from(errors) / 1000.0 });
        let services = [("broken", 510, 500), ("failing", 40, 1)].map(|(name, errors, earlier_errors)| {
            let mut summary: ServiceSummary = decode_fixture(&json!({
                "service": name, "signals": [], "first_seen": 0, "last_seen": 0, "instances": 1, "versions": [],
                "symptoms": ["errors"], "previous_hour": traffic(earlier_errors),
            }));
            summary.details.traffic = Some(decode_fixture(&traffic(errors)));
            summary
        });

        let (unhealthy, _) = rank_services(&services);
        assert_eq!([&unhealthy[0]["service"], &unhealthy[1]["service"]], ["failing", "broken"]);
    }
}
