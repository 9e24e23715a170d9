//! The `overview` tool: open incidents, alerts, unhealthy services and recent changes.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tricord_api::client::RequestTarget;
use tricord_api::client::prometheus::{RuleAlert, RuleAlertList};
use tricord_api::routes::{correlation, incidents, rules};
use tricord_api::types::catalog::{CatalogParams, ServiceSummary};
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

/// An error ratio that is unhealthy even if the baseline has it too.
const HIGH_ERROR_RATIO: f64 = 0.05;
/// Fewer errors or requests than these are too few to rate a service.
const MIN_ERRORS: f64 = 3.0;
const MIN_REQUESTS: f64 = 20.0;
/// A smaller increase in the number of errors, which has a Poisson distribution, counts as noise.
const MIN_STANDARD_DEVIATIONS: f64 = 3.0;

async fn run(arguments: &Arguments, api: &ApiSession) -> Result<ToolOutput, Error> {
    let (range, environment) = (arguments.range(15 * MINUTE_MS)?, arguments.text("environment"));
    let baseline_range = TimeRange { start_ms: range.start_ms - HOUR_MS, end_ms: range.start_ms };
    let service = ServiceParams { environment: environment.to_owned(), ..ServiceParams::default() };
    let services_request = |range: TimeRange| {
        correlation::SERVICES.request(&CatalogParams {
            service: service.clone(),
            start: Some(range.start()),
            end: Some(range.end()),
            ..CatalogParams::default()
        })
    };

    // The requests run in sequence, so that a call needs no more query slots than one query.
    let current = api.get(services_request(range)).await?;
    let baseline = api.get(services_request(baseline_range)).await?;
    let (unhealthy, others) = rate_services(&current.services, &baseline.services, range);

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

/// The traffic of a service in one period. All numbers are zero if it had none.
#[derive(Clone, Copy, Debug, Default)]
struct ServiceTraffic {
    requests: f64,
    errors: f64,
    error_ratio: f64,
    p95_seconds: f64,
    /// Whether scrapes of the service are failing, and it sends no other data.
    is_down: bool,
}

impl ServiceTraffic {
    fn from_response(summary: &ServiceSummary) -> Self {
        let is_down = summary.details.activity.is_down;
        let Some(traffic) = &summary.details.traffic else { return Self { is_down, ..Self::default() } };
        Self {
            is_down,
            requests: traffic.stats.requests as f64,
            errors: traffic.stats.errors as f64,
            error_ratio: traffic.stats.error_ratio,
            p95_seconds: traffic.latency_seconds.as_ref().map_or(0.0, |latency| latency.p95),
        }
    }

    /// Returns how this traffic is worse than `baseline`, which covers one hour. The factor and margin for errors
    /// are those of deployment verdicts.
    fn symptoms(self, baseline: Self, range: TimeRange) -> Vec<&'static str> {
        let raised_ratio = (baseline.error_ratio * 1.5).max(baseline.error_ratio + 0.005);
        let expected_errors = baseline.error_ratio * self.requests;
        let is_significant =
            self.errors - expected_errors >= MIN_STANDARD_DEVIATIONS * expected_errors.sqrt();
        let has_more_errors = is_significant && self.error_ratio >= raised_ratio;
        let has_errors =
            self.errors >= MIN_ERRORS && (has_more_errors || self.error_ratio >= HIGH_ERROR_RATIO);
        let is_slow = self.requests.min(baseline.requests) >= MIN_REQUESTS
            && self.p95_seconds >= (baseline.p95_seconds * 2.0).max(baseline.p95_seconds + 0.01);
        let expected_requests = baseline.requests * range.duration_ms() as f64 / HOUR_MS as f64;
        let is_silent = self.requests == 0.0 && expected_requests >= MIN_REQUESTS;
        let symptoms = [
            ("down", self.is_down),
            ("errors", has_errors),
            ("latency", is_slow),
            ("no_requests", is_silent),
        ];
        symptoms.into_iter().filter_map(|(name, is_present)| is_present.then_some(name)).collect()
    }

    fn add_to(self, summary: &mut Value) {
        if self.requests > 0.0 {
            summary["requests"] = Value::from(self.requests);
            summary["error_ratio"] = Value::from(self.error_ratio);
            summary["p95_ms"] = Value::from(self.p95_seconds * 1000.0);
        }
    }
}

/// Returns the unhealthy services, sorted by the number of errors above the baseline, and the other services,
/// sorted by the number of requests.
fn rate_services(
    current: &[ServiceSummary],
    baseline: &[ServiceSummary],
    range: TimeRange,
) -> (Vec<Value>, Vec<Value>) {
    let mut services: BTreeMap<[&String; 3], (Value, [ServiceTraffic; 2])> = BTreeMap::new();
    for (period, list) in [current, baseline].into_iter().enumerate() {
        for summary in list {
            let id = &summary.service;
            let entry = services.entry([&id.name, &id.namespace, &id.environment]);
            let (_, traffic) = entry.or_insert_with(|| (json!(id), Default::default()));
            traffic[period] = ServiceTraffic::from_response(summary);
        }
    }
    let (mut unhealthy, mut others) = (Vec::new(), Vec::new());
    for (mut summary, [now, before]) in services.into_values() {
        now.add_to(&mut summary);
        let symptoms = now.symptoms(before, range);
        if symptoms.is_empty() {
            others.push((now.requests, summary));
            continue;
        }
        summary["symptoms"] = Value::from(symptoms);
        summary["previous_hour"] = json!({});
        before.add_to(&mut summary["previous_hour"]);
        unhealthy.push(((now.errors - before.error_ratio * now.requests).max(0.0), summary));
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

    fn service(name: &str, errors: u32, p95: f64) -> ServiceSummary {
        let mut summary = service_without_traffic(name);
        summary.details.traffic = Some(decode_fixture(&json!({
            "requests": 1000, "request_rate": 1, "errors": errors, "error_ratio": f64::from(errors) / 1000.0,
            "latency_seconds": {"p50": p95, "p95": p95, "p99": p95},
        })));
        summary
    }

    fn service_without_traffic(name: &str) -> ServiceSummary {
        decode_fixture(&json!({
            "service": name, "signals": [], "first_seen": 0, "last_seen": 0, "instances": 1, "versions": [],
        }))
    }

    #[test]
    fn service_whose_scrapes_fail_is_unhealthy() {
        let mut host = service_without_traffic("host");
        host.details.activity.is_down = true;
        let (unhealthy, _) = rate_services(&[host], &[], TimeRange { start_ms: 0, end_ms: HOUR_MS });
        assert_eq!(unhealthy[0]["symptoms"], json!(["down"]));
    }

    #[test]
    fn rates_services_against_the_previous_hour() {
        let baseline = [
            service("broken", 500, 0.1),
            service("failing", 1, 0.1),
            service("flaky", 5, 0.1),
            service("gone", 0, 0.1),
            service("noisy", 30, 0.1),
            service("slow", 0, 0.1),
        ];
        let current = [
            service("broken", 510, 0.1),
            service("failing", 40, 0.1),
            service("flaky", 11, 0.1),
            service_without_traffic("logs-only"),
            service("noisy", 35, 0.1),
            service("slow", 0, 0.3),
        ];
        let (unhealthy, others) =
            rate_services(&current, &baseline, TimeRange { start_ms: 0, end_ms: HOUR_MS });
        let rows = |list: &[Value]| {
            Value::Array(
                list.iter().map(|service| json!([service["service"], service["symptoms"][0]])).collect(),
            )
        };
        assert_eq!(
            rows(&unhealthy),
            json!([
                ["failing", "errors"],
                ["broken", "errors"],
                ["gone", "no_requests"],
                ["slow", "latency"]
            ])
        );
        assert_eq!(rows(&others), json!([["flaky", null], ["noisy", null], ["logs-only", null]]));
    }
}
