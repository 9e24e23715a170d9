//! Tests that a fault with hundreds of alerts causes only a few notifications, using a real Alertmanager with
//! the shipped configuration.

use std::collections::BTreeSet;
use std::fmt::Write;

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;
use serde_json::{Value, json};
use tricord_testkit::{SingleProcess, SpanKind, TestClient, TestSpan, eventually, now_ns, resource_spans};

use super::real_alertmanager::RealAlertmanager;
use super::{BINARY, TIMEOUT, write_file};
use crate::webhook_receiver::WebhookReceiver;

const SHIPPED_CONFIG: &str = include_str!("../../deploy/monitoring/alertmanager.yaml");
const POD_COUNT: usize = 250;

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

fn string_value(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

/// Returns the shipped configuration with a webhook receiver and short group waits.
fn alertmanager_config(url: &str) -> Result<String> {
    let mut shipped: Value = tricord_yaml::from_str(SHIPPED_CONFIG)?;
    shipped["receivers"][0]["webhook_configs"] = json!([{ "url": url, "send_resolved": false }]);
    shipped["route"]["group_wait"] = "5s".into();
    shipped["route"]["group_interval"] = "5s".into();
    Ok(tricord_yaml::to_string(&shipped)?)
}

/// Sends traces that call `services` in order. The last service fails, and the error propagates to all its
/// callers.
async fn send_failing_traces(client: &TestClient, services: &[&str], trace_ids: TraceIdRange) -> Result<()> {
    let now = now_ns();
    let mut resources = Vec::new();
    for trace in trace_ids {
        let span = |id: usize, kind: SpanKind| {
            TestSpan::new(trace, id, "pay", now, now + 1_000_000)
                .with_parent(id - 1)
                .with_kind(kind)
                .with_error(true)
        };
        for (index, service) in services.iter().enumerate() {
            let mut spans = vec![span(2 * index + 1, SpanKind::Server)];
            spans.extend((index + 1 < services.len()).then(|| span(2 * index + 2, SpanKind::Client)));
            resources.push(resource_spans(&[("service.name", *service)], &spans));
        }
    }
    client.export_traces(&resources).await
}

type TraceIdRange = std::ops::Range<u32>;

/// Returns the alerts with this name from Alertmanager.
async fn fetch_alerts(alertmanager: &TestClient, name: &str) -> Result<Vec<Value>> {
    let filter = format!("alertname=\"{name}\"");
    let response = alertmanager.get_json("/api/v2/alerts", &[("filter", &filter)]).await?;
    Ok(response.as_array().context("response is not an array")?.clone())
}

/// Checks that every alert of the storm was sent after `since` and has the correct incident. Returns their
/// label sets.
async fn check_storm_alerts(alertmanager: &TestClient, since: Timestamp) -> Result<BTreeSet<String>> {
    let found = fetch_alerts(alertmanager, "Broken").await?;
    ensure!(found.len() == 4 * POD_COUNT, "{} alerts", found.len());
    for alert in &found {
        let updated: Timestamp = string_value(&alert["updatedAt"]).parse()?;
        ensure!(updated > since, "alert was not resent: {alert}");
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
async fn check_watchdog_cause(alertmanager: &TestClient, cause: &str) -> Result<()> {
    let found = fetch_alerts(alertmanager, "Watchdog").await?;
    let [alert] = found.as_slice() else { anyhow::bail!("{found:?}") };
    ensure!(alert["annotations"]["incident_cause"] == cause, "{alert}");
    ensure!(alert["labels"]["incident"] == "Watchdog web", "{alert}");
    Ok(())
}

/// Returns the `incident` group label of each notification received so far.
fn notified_incidents(receiver: &WebhookReceiver) -> Vec<String> {
    let requests = receiver.requests();
    requests.iter().map(|request| request.text("/groupLabels/incident").to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Alertmanager"]
async fn alert_storm_is_grouped_into_few_notifications() -> Result<()> {
    let (dir, receiver) = (tempfile::tempdir()?, WebhookReceiver::start().await?);
    let server = RealAlertmanager::start(dir.path(), &alertmanager_config(&receiver.url)?)?;
    let alertmanager = &server.client;
    server.wait_ready().await?;
    let rules = write_file(dir.path(), "rules.yaml", RULES)?;
    let flags = [
        format!("--rule-files={}", rules.display()),
        format!("--alertmanager=http://{}", server.address),
        "--rules-incidents=true".to_owned(),
        "--rules-log-lines=1".to_owned(),
        "--rules-resend-delay=6s".to_owned(),
        "--rules-services=[{service: bank, owner: Bank team}, {service: web, owner: Nobody}]".to_owned(),
        "--querier-span-metrics-interval=1s".to_owned(),
        "--external-url=http://tricord.example".to_owned(),
    ];
    let mut tricord = SingleProcess::builder(BINARY).flags(flags).start().await?;
    let client = tricord.client();
    // The watchdog fires before any traces exist for its service.
    eventually(TIMEOUT, || async {
        ensure!(fetch_alerts(alertmanager, "Watchdog").await?.len() == 1, "the watchdog is not firing");
        Ok(())
    })
    .await?;
    client.push_line(&[("service_name", "bank")], now_ns(), "error: no money").await?;
    send_failing_traces(&client, &["web", "shop", "bank"], 1..21).await?;
    eventually(TIMEOUT, || check_watchdog_cause(alertmanager, "bank")).await?;

    let mut series = String::new();
    for pod in 0..POD_COUNT {
        for service in ["web", "shop", "bank"] {
            writeln!(series, "broken{{service_name=\"{service}\",pod=\"{pod}\"}} 1")?;
        }
        writeln!(series, "broken{{job=\"node\",instance=\"{pod}\"}} 1")?;
    }
    client.import(&series).await?;
    let labels = eventually(TIMEOUT, || check_storm_alerts(alertmanager, Timestamp::UNIX_EPOCH)).await?;
    eventually(TIMEOUT, || async {
        let notified: BTreeSet<String> = notified_incidents(&receiver).into_iter().collect();
        ensure!(
            notified == ["Broken node", "Watchdog web", "bank"].map(str::to_owned).into(),
            "{notified:?}"
        );
        Ok(())
    })
    .await?;
    // Enrichment annotations are sent as soon as they are available.
    eventually(TIMEOUT, || async {
        let found = fetch_alerts(alertmanager, "Broken").await?;
        let alert_for = |service| found.iter().find(|alert| alert["labels"]["service_name"] == service);
        let annotations = &alert_for("bank").context("no alert")?["annotations"];
        ensure!(annotations["log_lines"] == "error: no money" && annotations["owner"] == "Bank team");
        let trace = string_value(&annotations["trace_url"]);
        ensure!(trace.starts_with("http://tricord.example/api/v1/traces/"), "{annotations}");
        // Enrichment does not overwrite an annotation that the rule sets.
        ensure!(alert_for("web").context("no alert")?["annotations"]["owner"] == "Web team");
        Ok(())
    })
    .await?;
    let notifications = notified_incidents(&receiver);
    ensure!(notifications.len() <= 5, "{} notifications: {notifications:?}", notifications.len());

    // A new cause does not change the labels, even after a restart.
    send_failing_traces(&client, &["web", "shop", "bank", "store"], 100..180).await?;
    eventually(TIMEOUT, || check_watchdog_cause(alertmanager, "store")).await?;
    tricord.kill().await?;
    let killed_at = Timestamp::now();
    tricord.restart().await?;
    let labels_after_restart = eventually(TIMEOUT, || check_storm_alerts(alertmanager, killed_at)).await?;
    ensure!(labels == labels_after_restart, "labels have changed");
    Ok(())
}
