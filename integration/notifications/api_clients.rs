//! Clients for Alertmanager's API v2 and for the on-call API.

use anyhow::{Context, Result, ensure};
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};
use tricord_testkit::{HttpResponse, TestClient, eventually, items};

use super::TIMEOUT;

pub(super) const HOUR_S: i64 = 3_600;

/// Returns the time `offset_s` seconds from now in RFC 3339.
pub(super) fn time_from_now(offset_s: i64) -> String {
    (Timestamp::now() + SignedDuration::from_secs(offset_s)).to_string()
}

/// Parses a JSON string in RFC 3339.
pub(super) fn parse_time(value: &Value) -> Result<Timestamp> {
    Ok(value.as_str().with_context(|| format!("{value} is not a time"))?.parse()?)
}

/// Returns the `id` field of a silence, page or override.
pub(super) fn id_of(value: &Value) -> Result<&str> {
    value["id"].as_str().with_context(|| format!("no ID in {value}"))
}

/// Returns a matcher in the format of API v2 that requires a label to have a value.
pub(super) fn equality_matcher(name: &str, value: &str) -> Value {
    json!({"name": name, "value": value, "isRegex": false})
}

/// Returns a silence that is active for the next hour.
pub(super) fn silence_body(matchers: &[Value]) -> Value {
    json!({
        "matchers": matchers, "startsAt": time_from_now(0), "endsAt": time_from_now(HOUR_S),
        "createdBy": "first-responder", "comment": "maintenance",
    })
}

/// A client for API v2 of Tricord or of a real Alertmanager.
#[derive(Clone)]
pub(super) struct AlertmanagerApi {
    pub(super) http: TestClient,
    prefix: &'static str,
}

impl AlertmanagerApi {
    pub(super) fn for_tricord(http: TestClient) -> Self {
        Self { http, prefix: "/alertmanager/api/v2" }
    }

    pub(super) fn for_alertmanager(http: TestClient) -> Self {
        Self { http, prefix: "/api/v2" }
    }

    /// Returns the absolute path of a route such as `alerts`.
    pub(super) fn path(&self, route: &str) -> String {
        format!("{}/{route}", self.prefix)
    }

    pub(super) async fn get(&self, route: &str) -> Result<Value> {
        self.http.get(&self.path(route), &[]).await?.success().with_context(|| route.to_owned())?.json()
    }

    pub(super) async fn post_alerts(&self, alerts: &[Value]) -> Result<()> {
        self.http.post_json(&self.path("alerts"), &json!(alerts)).await?.success()?;
        Ok(())
    }

    /// Posts an alert that fires until the `resolve_timeout`.
    pub(super) async fn fire(&self, labels: &Value) -> Result<()> {
        self.post_alerts(&[json!({"labels": labels})]).await
    }

    pub(super) async fn resolve(&self, labels: &Value) -> Result<()> {
        self.post_alerts(&[json!({"labels": labels, "endsAt": time_from_now(0)})]).await
    }

    /// Creates or updates a silence, and returns its ID.
    pub(super) async fn post_silence(&self, silence: &Value) -> Result<String> {
        let response = self.http.post_json(&self.path("silences"), silence).await?.success()?.json()?;
        Ok(response["silenceID"].as_str().with_context(|| format!("no ID in {response}"))?.to_owned())
    }

    /// Silences the alerts with this name for an hour, and returns the silence's ID.
    pub(super) async fn silence(&self, alertname: &str) -> Result<String> {
        self.post_silence(&silence_body(&[equality_matcher("alertname", alertname)])).await
    }

    pub(super) async fn expire_silence(&self, id: &str) -> Result<()> {
        self.http.request("DELETE", &self.path(&format!("silence/{id}")), "").await?.success()?;
        Ok(())
    }
}

/// A client for the routes below `/api/v1/on-call`. Its methods return the `data` field of a response.
#[derive(Clone)]
pub(super) struct OnCallApi {
    pub(super) http: TestClient,
}

impl OnCallApi {
    pub(super) fn new(http: TestClient) -> Self {
        Self { http }
    }

    /// Returns the absolute path of a route such as `pages`.
    pub(super) fn path(route: &str) -> String {
        format!("/api/v1/on-call/{route}")
    }

    pub(super) async fn get(&self, route: &str) -> Result<Value> {
        response_data(route, self.http.get(&Self::path(route), &[]).await?)
    }

    pub(super) async fn post(&self, route: &str, body: &Value) -> Result<Value> {
        response_data(route, self.http.post_json(&Self::path(route), body).await?)
    }

    pub(super) async fn delete(&self, route: &str) -> Result<Value> {
        response_data(route, self.http.request("DELETE", &Self::path(route), "").await?)
    }

    pub(super) async fn page(&self, id: &str) -> Result<Value> {
        self.get(&format!("pages/{id}")).await
    }

    /// Acknowledges a page as `first-responder`.
    pub(super) async fn acknowledge(&self, id: &str) -> Result<Value> {
        self.post(&format!("pages/{id}/acknowledge"), &json!({"by": "first-responder"})).await
    }

    /// Puts `substitute` on call in the schedule `primary` for the next hour, and returns the override.
    pub(super) async fn add_override(&self) -> Result<Value> {
        let body = json!({"schedule": "primary", "person": "substitute", "end": time_from_now(HOUR_S)});
        self.post("overrides", &body).await
    }

    /// Waits until the history has at least `count` events that match a query string, and returns them,
    /// oldest first.
    pub(super) async fn wait_for_events(&self, query: &str, count: usize) -> Result<Vec<Value>> {
        eventually(TIMEOUT, || async {
            let data = self.get(&format!("history?limit=5000&{query}")).await?;
            let events: Vec<Value> = items(&data["events"]).iter().rev().cloned().collect();
            ensure!(events.len() >= count, "{query}: expected {count} events, got {data}");
            Ok(events)
        })
        .await
    }

    /// Waits until a LogQL pipeline selects at least `count` lines of the history stream, and returns them,
    /// oldest first. The history API also has the events that have not been written to the logs yet.
    pub(super) async fn wait_for_logged_events(&self, pipeline: &str, count: usize) -> Result<Vec<Value>> {
        let query = format!("{{tricord_event=\"notification\"}} {pipeline} | keep tricord_event");
        eventually(TIMEOUT, || async {
            let parameters = [("query", query.as_str()), ("direction", "forward")];
            let body = self.http.get_json("/loki/api/v1/query_range", &parameters).await?;
            let mut events = Vec::new();
            for entry in items(&body["data"]["result"][0]["values"]) {
                events.push(serde_json::from_str::<Value>(entry[1].as_str().context("no line")?)?);
            }
            ensure!(events.len() >= count, "{query}: expected {count} lines, got {body}");
            Ok(events)
        })
        .await
    }
}

fn response_data(route: &str, response: HttpResponse) -> Result<Value> {
    let body = response.success().with_context(|| route.to_owned())?.json()?;
    ensure!(body["status"] == "success", "{route}: {body}");
    Ok(body["data"].clone())
}
