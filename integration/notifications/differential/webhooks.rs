//! Runs the scenarios in `scenarios.yaml` concurrently against both servers, and compares the webhook bodies.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{ComparedServer, ServerPair, mask_times_and_addresses};
use crate::notifications::api_clients::{equality_matcher, silence_body, time_from_now};
use crate::webhook_receiver::ReceivedRequest;

const SCENARIOS: &str = include_str!("scenarios.yaml");
/// The scenario whose notifications never end.
const REPEATING_SCENARIO: &str = "repeat";

#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
enum ScenarioStep {
    /// Posts alerts with these label sets.
    Fire(Vec<Value>),
    /// Posts complete alerts.
    Post(Vec<Value>),
    Resolve(Value),
    /// Posts an alert that ends in two seconds, and is not sent again.
    ExpireSoon(Value),
    /// Creates a silence with these matchers.
    Silence(Vec<Value>),
    ExpireSilence,
    /// Waits for this total number of notifications.
    Expect(usize),
}

fn belongs_to(scenario: &str, request: &ReceivedRequest) -> bool {
    request.text("/alerts/0/labels/case") == scenario
}

async fn run_scenario(server: &ComparedServer, name: &str, steps: &[ScenarioStep]) -> Result<()> {
    let mut silence_id = String::new();
    for step in steps {
        let mut alerts = Vec::new();
        match step {
            ScenarioStep::Fire(label_sets) => {
                alerts.extend(label_sets.iter().map(|labels| json!({"labels": labels})));
            }
            ScenarioStep::Post(complete) => alerts.extend(complete.iter().cloned()),
            ScenarioStep::Resolve(labels) => {
                alerts.push(json!({"labels": labels, "endsAt": time_from_now(0)}))
            }
            ScenarioStep::ExpireSoon(labels) => {
                alerts.push(json!({"labels": labels, "endsAt": time_from_now(2)}))
            }
            ScenarioStep::Silence(matchers) => {
                let matchers = [matchers.as_slice(), &[equality_matcher("case", name)]].concat();
                silence_id = server.api.post_silence(&silence_body(&matchers)).await?;
            }
            ScenarioStep::ExpireSilence => server.api.expire_silence(&silence_id).await?,
            ScenarioStep::Expect(count) => {
                server.fixture.receiver.wait_for_nth(count - 1, |request| belongs_to(name, request)).await?;
            }
        }
        for alert in &mut alerts {
            let labels = alert["labels"].as_object_mut().context("an alert has no labels")?;
            labels.insert("case".to_owned(), name.into());
            labels.entry("alertname").or_insert_with(|| "Down".into());
        }
        if !alerts.is_empty() {
            server.api.post_alerts(&alerts).await?;
        }
    }
    Ok(())
}

/// Returns the bodies of a scenario by their path and group key. Only within those is the order defined.
fn bodies_by_group(server: &ComparedServer, name: &str) -> Value {
    let mut groups: BTreeMap<String, Vec<Value>> = BTreeMap::new();
    for request in server.fixture.receiver.filter(|request| belongs_to(name, request)) {
        let mut body = request.body.clone();
        mask_times_and_addresses(&mut body);
        groups.entry(format!("{} {}", request.path, request.text("/groupKey"))).or_default().push(body);
    }
    if name == REPEATING_SCENARIO {
        groups.values_mut().for_each(Vec::dedup);
    }
    json!(groups)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Alertmanager"]
async fn webhook_bodies_equal_those_of_alertmanager() -> Result<()> {
    // The YAML reader supports only unit variants of enums, so the steps are converted through JSON.
    let scenarios: BTreeMap<String, Vec<ScenarioStep>> =
        serde_json::from_value(tricord_yaml::from_str(SCENARIOS)?)?;
    let servers = ServerPair::start().await?;
    let mut runs = Vec::new();
    for (product, server) in [("Tricord", &servers.ours), ("Alertmanager", &servers.theirs)] {
        for (name, steps) in &scenarios {
            runs.push(async move {
                run_scenario(server, name, steps).await.with_context(|| format!("{name} on {product}"))
            });
        }
    }
    try_join_all(runs).await?;

    let mut differences = Vec::new();
    for name in scenarios.keys() {
        let (ours, theirs) = (bodies_by_group(&servers.ours, name), bodies_by_group(&servers.theirs, name));
        if ours != theirs {
            differences.push(format!("{name}\nTricord:      {ours}\nAlertmanager: {theirs}"));
        }
    }
    ensure!(differences.is_empty(), "{}", differences.join("\n"));

    // Nothing failed, so every request is a new notification, including those after the `repeat_interval`.
    let requests = servers.ours.fixture.receiver.requests();
    let keys: BTreeSet<&str> = requests.iter().map(|request| request.header("Idempotency-Key")).collect();
    ensure!(keys.len() == requests.len(), "{} keys for {} notifications", keys.len(), requests.len());
    Ok(())
}
