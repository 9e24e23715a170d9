//! Tests that a fault with hundreds of alerts causes only a few notifications, using a real Alertmanager with
//! the shipped configuration.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;
use serde_json::{Value, json};
use serde_yaml_ng::Value as Yaml;
use tricord_testkit::{Client, Single, eventually};

use super::real_alertmanager::{Receiver, Stock};
use super::{BINARY, LIMIT, write};
use crate::traces::apis::now_ns;

const CONFIGURATION: &str = include_str!("../../deploy/monitoring/alertmanager.yaml");
const PODS: usize = 250;

const RULES: &str = r#"
groups:
- name: storm
  interval: 1s
  rules:
  - alert: Watchdog
    expr: vector(1)
    labels: { service: web }
  - alert: Broken
    expr: last_over_time(broken[10m]) > 0
    annotations: { owner: "{{ if eq $labels.service_name `web` }}Web team{{ end }}" }
"#;

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

/// Returns the shipped configuration with a webhook receiver and short group waits.
fn configuration(url: &str) -> Result<String> {
    let mut shipped: Yaml = serde_yaml_ng::from_str(CONFIGURATION)?;
    let more = format!("webhook_configs: [{{ url: '{url}', send_resolved: false }}]");
    let more: BTreeMap<String, Yaml> = serde_yaml_ng::from_str(&more)?;
    let receiver = shipped["receivers"][0].as_mapping_mut().context("no receiver")?;
    receiver.extend(more.into_iter().map(|(name, value)| (name.into(), value)));
    let waits: BTreeMap<String, Yaml> = serde_yaml_ng::from_str("{ group_wait: 5s, group_interval: 5s }")?;
    let route = shipped["route"].as_mapping_mut().context("no route")?;
    route.extend(waits.into_iter().map(|(name, value)| (name.into(), value)));
    Ok(serde_yaml_ng::to_string(&shipped)?)
}

/// Sends traces that call `services` in order. The last service fails, and the error propagates to all its
/// callers.
async fn fail(client: &Client, services: &[&str], traces: Range) -> Result<()> {
    let now = now_ns();
    let mut resources = Vec::new();
    for trace in traces {
        let span = |id: usize, kind: u32| {
            json!({
                "traceId": format!("{trace:032x}"), "spanId": format!("{id:016x}"), "name": "pay", "kind": kind,
                "parentSpanId": if id == 1 { String::new() } else { format!("{:016x}", id - 1) },
                "startTimeUnixNano": now.to_string(), "endTimeUnixNano": (now + 1_000_000).to_string(),
                "status": { "code": 2 },
            })
        };
        for (at, service) in services.iter().enumerate() {
            let called = span(2 * at + 1, 2);
            let calls = (at + 1 < services.len()).then(|| span(2 * at + 2, 3));
            let spans: Vec<Value> = std::iter::once(called).chain(calls).collect();
            let name = json!({ "key": "service.name", "value": { "stringValue": service } });
            resources
                .push(json!({ "resource": { "attributes": [name] }, "scopeSpans": [{ "spans": spans }] }));
        }
    }
    let body = json!({ "resourceSpans": resources }).to_string();
    client.post("/v1/traces", &[("Content-Type", "application/json")], body).await?.success()?;
    Ok(())
}

type Range = std::ops::Range<u32>;

/// Returns the alerts with this name from Alertmanager.
async fn alerts(alertmanager: &Client, name: &str) -> Result<Vec<Value>> {
    let filter = format!("alertname=\"{name}\"");
    let answer = alertmanager.get("/api/v2/alerts", &[("filter", &filter)]).await?.success()?.json()?;
    Ok(answer.as_array().context("no list")?.clone())
}

/// Checks that every alert of the storm was sent after `since` and has the correct incident. Returns their
/// label sets.
async fn storm(alertmanager: &Client, since: Timestamp) -> Result<BTreeSet<String>> {
    let found = alerts(alertmanager, "Broken").await?;
    ensure!(found.len() == 4 * PODS, "{} alerts", found.len());
    for alert in &found {
        let updated: Timestamp = text(&alert["updatedAt"]).parse()?;
        ensure!(updated > since, "not sent again: {alert}");
        let labels = &alert["labels"];
        let expected = match labels["service_name"].as_str() {
            Some("bank") => ("bank", Some("cause")),
            Some(_) => ("bank", Some("symptom")),
            None => ("Broken node", None),
        };
        let incident = (labels["incident"].as_str().unwrap_or_default(), labels["incident_role"].as_str());
        ensure!(incident == expected, "{alert}");
    }
    Ok(found.iter().map(|alert| alert["labels"].to_string()).collect())
}

/// Checks that the always-firing alert names `cause`, and keeps the incident label that it was first sent
/// with.
async fn cause_is(alertmanager: &Client, cause: &str) -> Result<()> {
    let found = alerts(alertmanager, "Watchdog").await?;
    let [alert] = found.as_slice() else { anyhow::bail!("{found:?}") };
    ensure!(alert["annotations"]["incident_cause"] == cause, "{alert}");
    ensure!(alert["labels"]["incident"] == "Watchdog web", "{alert}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_storm_is_a_few_notices_and_one_names_the_cause() -> Result<()> {
    let (dir, receiver) = (tempfile::tempdir()?, Receiver::start().await?);
    let stock = Stock::start(dir.path(), &configuration(&receiver.url)?)?;
    let alertmanager = &stock.client;
    eventually(LIMIT, || async { alertmanager.get("/-/ready", &[]).await?.success() }).await?;
    let rules = write(dir.path(), "rules.yaml", RULES)?;
    let flags = [
        format!("--rule-files={}", rules.display()),
        format!("--alertmanager=http://{}", stock.address),
        "--rules-incidents=true".to_owned(),
        "--rules-log-lines=1".to_owned(),
        "--rules-resend-delay=6s".to_owned(),
        "--rules-services=[{service: bank, owner: Bank team}, {service: web, owner: Nobody}]".to_owned(),
        "--querier-span-metrics-interval=1s".to_owned(),
        "--external-url=http://tricord.example".to_owned(),
    ];
    let mut tricord = Single::builder(BINARY).flags(flags).start().await?;
    let client = tricord.client();
    // The watchdog fires before any traces exist for its service.
    eventually(LIMIT, || async {
        ensure!(alerts(alertmanager, "Watchdog").await?.len() == 1, "it does not fire");
        Ok(())
    })
    .await?;
    let line = json!({"streams": [{"stream": {"service_name": "bank"}, "values": [[now_ns().to_string(), "error: no money"]]}]});
    let kind = ("Content-Type", "application/json");
    client.post("/loki/api/v1/push", &[kind], line.to_string()).await?.success()?;
    fail(&client, &["web", "shop", "bank"], 1..21).await?;
    eventually(LIMIT, || cause_is(alertmanager, "bank")).await?;

    let mut series = String::new();
    for pod in 0..PODS {
        for service in ["web", "shop", "bank"] {
            writeln!(series, "broken{{service_name=\"{service}\",pod=\"{pod}\"}} 1")?;
        }
        writeln!(series, "broken{{job=\"node\",instance=\"{pod}\"}} 1")?;
    }
    client.import(&series).await?;
    let labels = eventually(LIMIT, || storm(alertmanager, Timestamp::UNIX_EPOCH)).await?;
    eventually(LIMIT, || async {
        let told: BTreeSet<String> = receiver.incidents().into_iter().collect();
        ensure!(told == ["Broken node", "Watchdog web", "bank"].map(str::to_owned).into(), "{told:?}");
        Ok(())
    })
    .await?;
    // Enrichment annotations are sent as soon as they are available.
    eventually(LIMIT, || async {
        let found = alerts(alertmanager, "Broken").await?;
        let of = |service| found.iter().find(|alert| alert["labels"]["service_name"] == service);
        let annotations = &of("bank").context("no alert")?["annotations"];
        ensure!(annotations["log_lines"] == "error: no money" && annotations["owner"] == "Bank team");
        let trace = text(&annotations["trace_url"]);
        ensure!(trace.starts_with("http://tricord.example/api/v1/traces/"), "{annotations}");
        // Enrichment does not overwrite an annotation that the rule sets.
        ensure!(of("web").context("no alert")?["annotations"]["owner"] == "Web team");
        Ok(())
    })
    .await?;
    let notices = receiver.incidents();
    ensure!(notices.len() <= 5, "{} notices: {notices:?}", notices.len());

    // A new cause does not change the labels, even after a restart.
    fail(&client, &["web", "shop", "bank", "store"], 100..180).await?;
    eventually(LIMIT, || cause_is(alertmanager, "store")).await?;
    tricord.kill().await?;
    let killed = Timestamp::now();
    tricord.restart().await?;
    let after = eventually(LIMIT, || storm(alertmanager, killed)).await?;
    ensure!(labels == after, "labels have changed");
    Ok(())
}
