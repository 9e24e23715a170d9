//! Compares the responses of API v2.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tricord_testkit::{eventually, items};

use super::{ServerPair, mask_times_and_addresses};
use crate::notifications::TIMEOUT;
use crate::notifications::api_clients::{
    AlertmanagerApi, HOUR_S, equality_matcher, silence_body, time_from_now,
};

const UNKNOWN_ID: &str = "00000000-0000-4000-8000-000000000000";

/// Routes, each with the number of elements in its response.
const QUERIES: &[(&str, usize)] = &[
    ("receivers", 11),
    ("alerts", 6),
    ("alerts?silenced=false", 5),
    ("alerts?inhibited=false", 5),
    ("alerts?active=false", 2),
    ("alerts?filter=zone=a", 2),
    ("alerts?filter=alertname=~%22Host.*%22&filter=zone!=a", 1),
    ("alerts?filter=zone=%22%22", 3),
    ("alerts?receiver=sec.*", 3),
    ("alerts?receiver=sec", 0),
    ("alerts/groups", 7),
    ("alerts/groups?silenced=false&inhibited=false", 4),
    ("alerts/groups?active=false", 4),
    ("alerts/groups?filter=zone=b", 1),
    ("alerts/groups?receiver=first|third", 3),
    ("silences", 5),
    ("silences?filter=alertname=Silenced", 1),
    ("silences?filter=zone=~%22x|y%22", 1),
];

/// Creates alerts and silences in every state, and returns the IDs of the silences.
async fn populate(api: &AlertmanagerApi) -> Result<Vec<String>> {
    let alerts = [
        json!({"labels": {"alertname": "ZoneDown", "zone": "a"}, "generatorURL": "http://example.com/graph"}),
        json!({"labels": {"alertname": "HostDown", "zone": "a", "blank": ""},
            "annotations": {"summary": "<ü>"}}),
        json!({"labels": {"alertname": "HostDown", "zone": "b"}}),
        json!({"labels": {"alertname": "Silenced", "case": "group-by"}}),
        json!({"labels": {"alertname": "Muted", "case": "time-intervals"}}),
        json!({"labels": {"alertname": "Muted", "case": "time-intervals", "instance": "b"},
            "startsAt": "2020-01-02T03:04:05.120Z", "endsAt": "2090-01-01T00:00:00Z"}),
        json!({"labels": {"alertname": "Resolved", "zone": "c", "case": "time-intervals"},
            "startsAt": "2020-01-01T00:00:00Z", "endsAt": "2020-01-02T00:00:00Z"}),
    ];
    api.post_alerts(&alerts).await?;

    let mut pending = silence_body(&[json!({"name": "zone", "value": "x|y", "isRegex": true})]);
    pending["startsAt"] = "2080-01-01T00:00:00Z".into();
    pending["endsAt"] = "2081-01-01T00:00:00Z".into();
    let mut ids = vec![api.silence("Silenced").await?, api.post_silence(&pending).await?];
    let expired = api.silence("ZoneDown").await?;
    api.expire_silence(&expired).await?;

    // Extending a silence keeps its ID. Changing its matchers replaces it.
    let replaced = api.silence("Replaced").await?;
    let mut silence = api.get(&format!("silence/{replaced}")).await?;
    silence["endsAt"] = "2070-01-01T00:00:00Z".into();
    ensure!(api.post_silence(&silence).await? == replaced, "extending a silence changed its ID");
    let negated = json!({"name": "zone", "value": "a", "isRegex": false, "isEqual": false});
    silence["matchers"] = json!([equality_matcher("alertname", "Replacement"), negated]);
    ids.extend([api.post_silence(&silence).await?, replaced, expired]);
    Ok(ids)
}

/// Returns a response without the values that are specific to one server.
async fn fetch_masked(api: &AlertmanagerApi, route: &str, silence_ids: &[String]) -> Result<Value> {
    let mut text = api.get(route).await?.to_string();
    for (index, id) in silence_ids.iter().enumerate() {
        text = text.replace(id, &format!("<silence {index}>"));
    }
    let mut response: Value = serde_json::from_str(&text)?;
    mask_times_and_addresses(&mut response);
    remove_newer_fields(&mut response);
    let items = response.as_array_mut().context("not an array")?;
    // Like later versions of Alertmanager, Tricord reports a group that a time interval mutes as suppressed.
    items.retain(|item| item["receiver"]["name"] != "muted" && item["receiver"]["name"] != "inactive");
    // Tricord sorts the receivers, and Alertmanager keeps the order of the file.
    if route == "receivers" {
        items.sort_by_key(Value::to_string);
    }
    Ok(response)
}

/// Removes the fields that Alertmanager added after version 0.25.
fn remove_newer_fields(value: &mut Value) {
    match value {
        Value::Array(values) => values.iter_mut().for_each(remove_newer_fields),
        Value::Object(fields) => {
            fields.remove("mutedBy");
            fields.values_mut().for_each(remove_newer_fields);
        }
        _ => {}
    }
}

/// Returns requests that both servers must reject, as a route and a body. A request without a body is a GET.
fn invalid_requests() -> Vec<(String, Option<Value>)> {
    let regex = |value: &str| json!([{"name": "zone", "value": value, "isRegex": true}]);
    let mut requests = Vec::new();
    for route in
        ["alerts?filter=a=~(", "alerts?receiver=(", "silences?filter=a=~(", &format!("silence/{UNKNOWN_ID}")]
    {
        requests.push((route.to_owned(), None));
    }
    for alert in [
        json!({"labels": {}}),
        json!({"labels": {"zone": "a"}, "startsAt": time_from_now(HOUR_S), "endsAt": time_from_now(0)}),
    ] {
        requests.push(("alerts".to_owned(), Some(json!([alert]))));
    }
    for (field, value) in [
        ("matchers", regex(".*")),
        ("matchers", regex("(")),
        ("startsAt", time_from_now(2 * HOUR_S).into()),
        ("endsAt", time_from_now(-HOUR_S).into()),
        ("id", UNKNOWN_ID.into()),
    ] {
        let mut silence = silence_body(&[equality_matcher("zone", "a")]);
        silence[field] = value;
        requests.push(("silences".to_owned(), Some(silence)));
    }
    requests
}

async fn response_status(api: &AlertmanagerApi, route: &str, body: Option<&Value>) -> Result<u16> {
    let response = match body {
        Some(body) => api.http.post_json(&api.path(route), body).await?,
        None => api.http.get(&api.path(route), &[]).await?,
    };
    Ok(response.status)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Alertmanager"]
async fn api_responses_equal_those_of_alertmanager() -> Result<()> {
    let servers = ServerPair::start().await?;
    let (ours, theirs) = (&servers.ours.api, &servers.theirs.api);
    let our_ids = populate(ours).await.context("Tricord")?;
    let their_ids = populate(theirs).await.context("Alertmanager")?;

    for (route, body) in invalid_requests() {
        let our_status = response_status(ours, &route, body.as_ref()).await?;
        let their_status = response_status(theirs, &route, body.as_ref()).await?;
        ensure!(
            our_status == their_status && our_status >= 400,
            "{route} {body:?}: {our_status}, but Alertmanager responds with {their_status}"
        );
    }
    for (route, count) in QUERIES {
        // Alertmanager updates its groups and inhibitions asynchronously.
        eventually(TIMEOUT, || async {
            let our_body = fetch_masked(ours, route, &our_ids).await?;
            let their_body = fetch_masked(theirs, route, &their_ids).await?;
            ensure!(our_body == their_body, "{route}\nTricord:      {our_body}\nAlertmanager: {their_body}");
            ensure!(items(&our_body).len() == *count, "{route}: expected {count} elements in {our_body}");
            Ok(())
        })
        .await?;
    }
    Ok(())
}
