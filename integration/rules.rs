//! Tests of the ruler: recorded series, alert notifications and recovery after a kill.

mod backfill;
pub(crate) mod causes;
mod clocks;
mod faults;
mod files;
mod incidents;
mod late_data;
mod links;
pub(crate) mod mock_alertmanager;
mod outages;
mod peers;
mod prometheus_parity;
mod random;
pub(crate) mod real_alertmanager;
pub(crate) mod rollups;
mod tenants;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};
use tricord_testkit::{ClusterTopology, LocalCluster, SingleProcess, TestClient, eventually, now_ns};

use mock_alertmanager::MockAlertmanager;

use crate::BINARY;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Writes a file into `dir` and returns its path.
pub(crate) fn write_file(dir: &Path, name: &str, text: &str) -> Result<PathBuf> {
    let path = dir.join(name);
    std::fs::write(&path, text)?;
    Ok(path)
}

/// Returns a rule file with `count` groups, each with one alert that always fires.
pub(crate) fn always_firing_rules(count: usize) -> String {
    let group = |index: usize| {
        let rule = json!({ "alert": format!("A{index}"), "expr": "vector(1)" });
        json!({ "name": format!("g{index}"), "interval": "1s", "rules": [rule] })
    };
    json!({ "groups": Vec::from_iter((0..count).map(group)) }).to_string()
}

/// Returns the rule with this name from the rules API.
async fn fetch_rule(client: &TestClient, name: &str) -> Result<Value> {
    let groups = client.get_json("/api/v1/rules", &[("rule_name[]", name)]).await?;
    let rule = groups["data"]["groups"][0]["rules"][0].clone();
    ensure!(!rule.is_null(), "no rule {name}: {groups}");
    Ok(rule)
}

/// Returns the samples of the last ten minutes, sorted by their timestamps in milliseconds.
async fn recent_samples(client: &TestClient, selector: &str) -> Result<Vec<(i64, f64)>> {
    let data = client.api("/api/v1/query", &[("query", &format!("{selector}[10m]"))]).await?;
    let mut found = Vec::new();
    for series in data["result"].as_array().context("no series")? {
        for pair in series["values"].as_array().into_iter().flatten() {
            let time_ms = (pair[0].as_f64().context("no timestamp")? * 1000.0).round() as i64;
            found.push((time_ms, pair[1].as_str().context("no value")?.parse()?));
        }
    }
    found.sort_by_key(|(time_ms, _)| *time_ms);
    Ok(found)
}

const CHAINED_RULES: &str = r#"
groups:
- name: chain
  interval: 1s
  rules:
  - record: now:seconds
    expr: time()
  - record: now:twice
    expr: now:seconds * 2
  - record: errors:lines
    expr: sum by (app) (count_over_time({app="shop"} |= "error" [10m]))
"#;

#[tokio::test(flavor = "multi_thread")]
async fn records_series_and_reloads_rule_files() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let file = write_file(dir.path(), "chain.yaml", CHAINED_RULES)?;
    let tricord = SingleProcess::builder(BINARY)
        .flags([format!("--rule-files={}/*.yaml", dir.path().display())])
        .start()
        .await?;
    let client = tricord.client();
    client.push_line(&[("app", "shop")], now_ns(), "an error").await?;

    eventually(TIMEOUT, || async {
        let found = client.query("errors:lines", None).await?;
        ensure!(found == [("errors:lines{app=\"shop\"}".to_owned(), "1".to_owned())], "{found:?}");
        Ok(())
    })
    .await?;
    // A rule sees the output of the previous rule in the same evaluation.
    let twice = eventually(TIMEOUT, || async {
        let status = fetch_rule(&client, "now:twice").await?;
        ensure!(status["health"] == "ok" && status["query"] == "now:seconds * 2", "{status}");
        let samples = recent_samples(&client, "now:twice").await?;
        ensure!(!samples.is_empty(), "no results");
        Ok(samples)
    })
    .await?;
    for (time_ms, value) in twice {
        ensure!((value - time_ms as f64 / 500.0).abs() < 1e-6, "{value} at {time_ms}");
    }

    // An emptied or invalid file keeps the previous rules active. A valid file then adds a rule.
    let reload = "tricord_rule_files_last_reload_successful";
    for text in ["", "groups: [{name: chain, rules: [{record: a, expr: 'up('}]}]"] {
        std::fs::write(&file, text)?;
        client.request("POST", "/-/reload", "").await?;
        eventually(TIMEOUT, || ensure_metric_value(&client, reload, "0")).await?;
    }
    ensure!(fetch_rule(&client, "now:twice").await?["health"] == "ok", "the previous rules were unloaded");
    std::fs::write(&file, format!("{CHAINED_RULES}  - record: new\n    expr: vector(7)\n"))?;
    eventually(TIMEOUT, || ensure_metric_value(&client, reload, "1")).await?;
    client.wait_for_value(TIMEOUT, "new", 7.0).await?;
    Ok(())
}

/// Checks that `/metrics` reports `value` for `name`, which includes the labels.
pub(crate) async fn ensure_metric_value(client: &TestClient, name: &str, value: &str) -> Result<()> {
    let metrics = client.metrics_text().await?;
    ensure!(metrics.lines().any(|line| line == format!("{name} {value}")), "no {name} {value} in\n{metrics}");
    Ok(())
}

const ALERT_RULES: &str = r#"
groups:
- name: alerts
  interval: 1s
  rules:
  - record: shop:broken
    expr: max(last_over_time(broken[10m]))
  - alert: Broken
    expr: shop:broken > 0
    for: 4s
    labels: { severity: "{{ if gt $value 1.0 }}critical{{ else }}warning{{ end }}" }
    annotations: { summary: "{{ $value }} broken at {{ $externalLabels.site }}" }
"#;

/// Returns the state of the only alert, or `none`.
async fn alert_state(client: &TestClient) -> Result<String> {
    let alerts = client.get_json("/api/v1/alerts", &[]).await?;
    match alerts["data"]["alerts"].as_array().map(Vec::as_slice) {
        Some([]) => Ok("none".to_owned()),
        Some([alert]) => Ok(alert["state"].as_str().unwrap_or_default().to_owned()),
        _ => bail!("{alerts}"),
    }
}

async fn wait_for_alert_state(client: &TestClient, expected: &str) -> Result<()> {
    eventually(TIMEOUT, || async {
        let state = alert_state(client).await?;
        ensure!(state == expected, "alert is {state}, expected {expected}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn alert_state_survives_kill() -> Result<()> {
    let mut alertmanager = MockAlertmanager::start().await?;
    let dir = tempfile::tempdir()?;
    let rules = write_file(dir.path(), "rules.yaml", ALERT_RULES)?;
    let alerting = format!(
        "global: {{external_labels: {{site: south}}}}\nalerting: {{alertmanagers: [{{static_configs: [{{targets: ['{}']}}]}}]}}",
        alertmanager.address
    );
    let alerting = write_file(dir.path(), "alerting.yaml", &alerting)?;
    let flags = [
        format!("--rule-files={}", rules.display()),
        format!("--alerting-config={}", alerting.display()),
        "--rules-resend-delay=1s".to_owned(),
        "--external-url=http://tricord.example/".to_owned(),
    ];
    let mut tricord = SingleProcess::builder(BINARY).flags(flags).start().await?;
    let client = tricord.client();
    let discovered = client.get_json("/api/v1/alertmanagers", &[]).await?;
    let url = format!("http://{}/api/v2/alerts", alertmanager.address);
    ensure!(discovered["data"]["activeAlertmanagers"] == json!([{ "url": url }]), "{discovered}");

    client.import("broken 2\n").await?;
    wait_for_alert_state(&client, "pending").await?;
    // The process is killed while the alert is pending. The restart must not reset its `for` timer.
    tricord.kill().await?;
    tricord.restart().await?;
    wait_for_alert_state(&client, "firing").await?;
    let fired = alertmanager.next_alert(TIMEOUT).await?;
    let labels = json!({"alertname": "Broken", "severity": "critical", "site": "south"});
    ensure!(fired["labels"] == labels && fired["annotations"]["summary"] == "2 broken at south", "{fired}");
    ensure!(
        fired["generatorURL"].as_str().is_some_and(|url| url.starts_with("http://tricord.example/graph?"))
    );
    tricord.kill().await?;
    tricord.restart().await?;

    // No evaluation is missing or duplicated, and the alert keeps its original start time.
    let restarted = Instant::now();
    eventually(TIMEOUT, || async {
        let evaluations = recent_samples(&client, "tricord_rule_group_completed").await?;
        let last_s = evaluations.last().context("no evaluations")?.1;
        ensure!(
            restarted.elapsed() > Duration::from_secs(2)
                && client.value("time()", None).await? - last_s < 2.0
        );
        for pair in evaluations.windows(2) {
            ensure!(pair[1].0 - pair[0].0 == 1000, "missing or duplicate evaluation at {pair:?}");
        }
        Ok(())
    })
    .await?;
    let active_since = recent_samples(&client, "ALERTS_FOR_STATE").await?;
    let first = active_since.first().context("no alert")?.1;
    ensure!(
        active_since.iter().all(|(_, start_s)| *start_s == first),
        "the `for` timer was reset: {active_since:?}"
    );
    for pair in active_since.windows(2) {
        ensure!(pair[1].0 - pair[0].0 == 1000, "missing or duplicate evaluation at {pair:?}");
    }

    client.import("broken 0\n").await?;
    wait_for_alert_state(&client, "none").await?;
    let resolved = alertmanager.next_resolved(TIMEOUT).await?;
    ensure!(resolved["labels"] == labels && resolved["startsAt"] == fired["startsAt"], "{resolved} {fired}");
    Ok(())
}

const YAML_CONTENT_TYPE: (&str, &str) = ("Content-Type", "application/yaml");

#[tokio::test(flavor = "multi_thread")]
async fn api_modifies_rule_groups_but_not_rule_files() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let rules = write_file(dir.path(), "rules.yaml", CHAINED_RULES)?;
    let tricord =
        SingleProcess::builder(BINARY).flags([format!("--rule-files={}", rules.display())]).start().await?;
    let client = tricord.client();
    for (base, name) in [("/prometheus/config/v1/rules", "one"), ("/loki/api/v1/rules", "two")] {
        // Grafana sends this request to detect whether rules are editable.
        let probe = client.get(&format!("{base}/test/test"), &[]).await?;
        ensure!(probe.status == 404 && probe.text().contains("group does not exist"), "{}", probe.text());

        let group = format!("name: {name}\ninterval: 1s\nrules:\n- {{record: {name}, expr: vector(5)}}\n");
        let created = client.post(&format!("{base}/by%2Fhand"), &[YAML_CONTENT_TYPE], group.clone()).await?;
        ensure!(
            created.status == 202 && created.json()?["status"] == "success",
            "{} {}",
            created.status,
            created.text()
        );
        let stored = client.get(&format!("{base}/by%2Fhand/{name}"), &[]).await?.success()?.text();
        ensure!(stored.contains("vector(5)"), "{stored}");
        client.wait_for_value(TIMEOUT, name, 5.0).await?;
        let listing = client.get(base, &[]).await?.success()?.text();
        ensure!(listing.contains("by/hand:") && listing.contains("rules.yaml:"), "{listing}");
        // Grafana rejects a listing with unknown fields.
        ensure!(!listing.contains("language"), "{listing}");

        for (namespace, group, status, expected_error) in [
            ("by%2Fhand", "name: a\nrules: [{record: a, expr: 'up('}]", 400, "invalid expression"),
            ("by%2Fhand", CHAINED_RULES, 400, "send a single rule group"),
            ("by%2Fhand", "name: a\nsource_tenants: [shop]\nrules: []", 403, "source_tenants"),
            (&rules.display().to_string().replace('/', "%2F"), group.as_str(), 403, "--rule-files"),
        ] {
            let rejected = client.post(&format!("{base}/{namespace}"), &[YAML_CONTENT_TYPE], group).await?;
            ensure!(
                rejected.status == status && rejected.text().contains(expected_error),
                "{}",
                rejected.text()
            );
        }
    }
    // The groups are stored in the metadata group, so they survive a restart.
    let mut tricord = tricord;
    tricord.kill().await?;
    tricord.restart().await?;
    eventually(TIMEOUT, || async {
        let status = fetch_rule(&client, "one").await?;
        ensure!(status["health"] == "ok", "{status}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn second_proxy_takes_over_groups_of_killed_proxy() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let names = ["g1", "g2", "g3", "g4", "g5", "g6"];
    let group =
        |name: &str| format!("- {{name: {name}, interval: 1s, rules: [{{record: {name}, expr: time()}}]}}\n");
    let text = format!("groups:\n{}", names.map(group).concat());
    let rules = write_file(dir.path(), "rules.yaml", &text)?;
    let flags = vec!["--own-telemetry=false".to_owned(), format!("--rule-files={}", rules.display())];
    let mut cluster =
        LocalCluster::start(BINARY, &ClusterTopology { proxies: 2, flags, ..ClusterTopology::default() })
            .await?;
    let (first, second) = (cluster.proxy()?, TestClient::new(&cluster.member("proxy-2")?.http));
    // Each proxy reports the state of all groups, including those that the other proxy evaluates.
    for proxy in [&first, &second] {
        eventually(TIMEOUT, || async {
            for name in names {
                let status = fetch_rule(proxy, name).await?;
                ensure!(status["health"] == "ok", "{name}: {status}");
            }
            Ok(())
        })
        .await?;
    }
    cluster.kill("proxy-1").await?;
    let killed_s = second.value("time()", None).await?;
    eventually(TIMEOUT, || async {
        for name in names {
            let selector = format!("tricord_rule_group_completed{{rule_group=\"{name}\"}}");
            let evaluations = recent_samples(&second, &selector).await?;
            ensure!(
                evaluations.last().context("no evaluations")?.1 > killed_s,
                "{name} has not been evaluated since the kill"
            );
            for pair in evaluations.windows(2) {
                ensure!(pair[1].0 - pair[0].0 == 1000, "{name}: missing or duplicate evaluation at {pair:?}");
            }
        }
        Ok(())
    })
    .await
}
