//! Tests of the ruler: recorded series, alert notifications and recovery after a kill.

mod alertmanager;
mod backfill;
mod faults;
mod files;
mod incidents;
mod prometheus_parity;
mod random;
mod real_alertmanager;
mod tenants;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};
use tricord_testkit::{Client, LocalCluster, Shape, Single, eventually};

use alertmanager::Alertmanager;

const BINARY: &str = env!("CARGO_BIN_EXE_tricord");
const LIMIT: Duration = Duration::from_secs(60);

/// Writes a file into `dir` and returns its path.
fn write(dir: &Path, name: &str, text: &str) -> Result<PathBuf> {
    let path = dir.join(name);
    std::fs::write(&path, text)?;
    Ok(path)
}

/// Returns the rule with this name from the rules API.
async fn rule(client: &Client, name: &str) -> Result<Value> {
    let groups = client.get("/api/v1/rules", &[("rule_name[]", name)]).await?.success()?.json()?;
    let rule = groups["data"]["groups"][0]["rules"][0].clone();
    ensure!(!rule.is_null(), "no rule {name}: {groups}");
    Ok(rule)
}

/// Returns the samples of the last ten minutes, sorted by their timestamps in milliseconds.
async fn samples(client: &Client, selector: &str) -> Result<Vec<(i64, f64)>> {
    let data = client.api("/api/v1/query", &[("query", &format!("{selector}[10m]"))]).await?;
    let mut found = Vec::new();
    for series in data["result"].as_array().context("no series")? {
        for pair in series["values"].as_array().into_iter().flatten() {
            let time_ms = (pair[0].as_f64().context("no time")? * 1000.0).round() as i64;
            found.push((time_ms, pair[1].as_str().context("no value")?.parse()?));
        }
    }
    found.sort_by_key(|(time_ms, _)| *time_ms);
    Ok(found)
}

const CHAIN: &str = r#"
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
async fn results_are_series_and_files_are_read_again() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let file = write(dir.path(), "chain.yaml", CHAIN)?;
    let tricord = Single::builder(BINARY)
        .flags([format!("--rule-files={}/*.yaml", dir.path().display())])
        .start()
        .await?;
    let client = tricord.client();
    let now_ns = crate::logs::shippers::now_ns()?.to_string();
    let line = json!({"streams": [{"stream": {"app": "shop"}, "values": [[now_ns, "an error"]]}]});
    let kind = ("Content-Type", "application/json");
    client.post("/loki/api/v1/push", &[kind], line.to_string()).await?.success()?;

    eventually(LIMIT, || async {
        let found = client.query("errors:lines", None).await?;
        ensure!(found == [("errors:lines{app=\"shop\"}".to_owned(), "1".to_owned())], "{found:?}");
        Ok(())
    })
    .await?;
    // A rule sees the output of the previous rule in the same evaluation.
    let twice = samples(&client, "now:twice").await?;
    ensure!(!twice.is_empty(), "no results");
    for (time_ms, value) in twice {
        ensure!((value - time_ms as f64 / 500.0).abs() < 1e-6, "{value} at {time_ms}");
    }
    let shown = rule(&client, "now:twice").await?;
    ensure!(shown["health"] == "ok" && shown["query"] == "now:seconds * 2", "{shown}");

    // An invalid file keeps the previous rules active. A valid file then adds a rule.
    let reload = "tricord_rule_files_last_reload_successful";
    std::fs::write(&file, "groups: [{name: chain, rules: [{record: a, expr: 'up('}]}]")?;
    eventually(LIMIT, || metric(&client, reload, "0")).await?;
    ensure!(rule(&client, "now:twice").await?["health"] == "ok", "the former rules are gone");
    std::fs::write(&file, format!("{CHAIN}  - record: new\n    expr: vector(7)\n"))?;
    eventually(LIMIT, || metric(&client, reload, "1")).await?;
    eventually(LIMIT, || async {
        ensure!(client.value("new", None).await? == 7.0, "another value");
        Ok(())
    })
    .await?;
    Ok(())
}

async fn metric(client: &Client, name: &str, value: &str) -> Result<()> {
    let metrics = client.get("/metrics", &[]).await?.success()?.text();
    ensure!(metrics.lines().any(|line| line == format!("{name} {value}")), "no {name} {value} in\n{metrics}");
    Ok(())
}

const ALERTS: &str = r#"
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
async fn state(client: &Client) -> Result<String> {
    let alerts = client.get("/api/v1/alerts", &[]).await?.success()?.json()?;
    match alerts["data"]["alerts"].as_array().map(Vec::as_slice) {
        Some([]) => Ok("none".to_owned()),
        Some([alert]) => Ok(alert["state"].as_str().unwrap_or_default().to_owned()),
        _ => bail!("{alerts}"),
    }
}

async fn becomes(client: &Client, expected: &str) -> Result<()> {
    eventually(LIMIT, || async {
        let state = state(client).await?;
        ensure!(state == expected, "it is {state}, not {expected}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alert_lives_through_a_kill() -> Result<()> {
    let mut alertmanager = Alertmanager::start().await?;
    let dir = tempfile::tempdir()?;
    let rules = write(dir.path(), "rules.yaml", ALERTS)?;
    let alerting = format!(
        "global: {{external_labels: {{site: south}}}}\nalerting: {{alertmanagers: [{{static_configs: [{{targets: ['{}']}}]}}]}}",
        alertmanager.address
    );
    let alerting = write(dir.path(), "alerting.yaml", &alerting)?;
    let flags = [
        format!("--rule-files={}", rules.display()),
        format!("--alerting-config={}", alerting.display()),
        "--rules-resend-delay=1s".to_owned(),
        "--external-url=http://tricord.example/".to_owned(),
    ];
    let mut tricord = Single::builder(BINARY).flags(flags).start().await?;
    let client = tricord.client();
    let known = client.get("/api/v1/alertmanagers", &[]).await?.success()?.json()?;
    let url = format!("http://{}/api/v2/alerts", alertmanager.address);
    ensure!(known["data"]["activeAlertmanagers"] == json!([{ "url": url }]), "{known}");

    client.import("broken 2\n").await?;
    becomes(&client, "pending").await?;
    // The process is killed while the alert is pending. The restart must not reset its `for` timer.
    tricord.kill().await?;
    tricord.restart().await?;
    becomes(&client, "firing").await?;
    let fired = alertmanager.next(LIMIT).await?;
    let labels = json!({"alertname": "Broken", "severity": "critical", "site": "south"});
    ensure!(fired["labels"] == labels && fired["annotations"]["summary"] == "2 broken at south", "{fired}");
    ensure!(
        fired["generatorURL"].as_str().is_some_and(|url| url.starts_with("http://tricord.example/graph?"))
    );
    tricord.kill().await?;
    tricord.restart().await?;

    // No evaluation is missing or duplicated, and the alert keeps its original start time.
    let from = Instant::now();
    eventually(LIMIT, || async {
        let rounds = samples(&client, "tricord_rule_group_completed").await?;
        let last_s = rounds.last().context("no rounds")?.1;
        ensure!(
            from.elapsed() > Duration::from_secs(2) && client.value("time()", None).await? - last_s < 2.0
        );
        for pair in rounds.windows(2) {
            ensure!(pair[1].0 - pair[0].0 == 1000, "a hole after {pair:?}");
        }
        Ok(())
    })
    .await?;
    let since = samples(&client, "ALERTS_FOR_STATE").await?;
    let first = since.first().context("no alert")?.1;
    ensure!(since.iter().all(|(_, since)| *since == first), "`for` began anew: {since:?}");
    for pair in since.windows(2) {
        ensure!(pair[1].0 - pair[0].0 == 1000, "a hole after {pair:?}");
    }

    client.import("broken 0\n").await?;
    becomes(&client, "none").await?;
    let resolved = alertmanager.resolved(LIMIT).await?;
    ensure!(resolved["labels"] == labels && resolved["startsAt"] == fired["startsAt"], "{resolved} {fired}");
    Ok(())
}

const YAML: (&str, &str) = ("Content-Type", "application/yaml");

#[tokio::test(flavor = "multi_thread")]
async fn groups_are_changed_over_http_and_files_stay() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let rules = write(dir.path(), "rules.yaml", CHAIN)?;
    let tricord =
        Single::builder(BINARY).flags([format!("--rule-files={}", rules.display())]).start().await?;
    let client = tricord.client();
    for (base, name) in [("/prometheus/config/v1/rules", "one"), ("/loki/api/v1/rules", "two")] {
        // Grafana sends this request to detect whether rules are editable.
        let probe = client.get(&format!("{base}/test/test"), &[]).await?;
        ensure!(probe.status == 404 && probe.text().contains("group does not exist"), "{}", probe.text());

        let group = format!("name: {name}\ninterval: 1s\nrules:\n- {{record: {name}, expr: vector(5)}}\n");
        let put = client.post(&format!("{base}/by%2Fhand"), &[YAML], group.clone()).await?;
        ensure!(put.status == 202 && put.json()?["status"] == "success", "{} {}", put.status, put.text());
        let read = client.get(&format!("{base}/by%2Fhand/{name}"), &[]).await?.success()?.text();
        ensure!(read.contains("vector(5)"), "{read}");
        eventually(LIMIT, || async {
            ensure!(client.value(name, None).await? == 5.0, "another value");
            Ok(())
        })
        .await?;
        let all = client.get(base, &[]).await?.success()?.text();
        ensure!(all.contains("by/hand:") && all.contains("rules.yaml:"), "{all}");
        // Grafana rejects a listing with unknown fields.
        ensure!(!all.contains("language"), "{all}");

        for (namespace, group, status, why) in [
            ("by%2Fhand", "name: a\nrules: [{record: a, expr: 'up('}]", 400, "cannot be read"),
            ("by%2Fhand", CHAIN, 400, "one group alone"),
            ("by%2Fhand", "name: a\nsource_tenants: [shop]\nrules: []", 403, "source_tenants"),
            (&rules.display().to_string().replace('/', "%2F"), group.as_str(), 403, "--rule-files"),
        ] {
            let refused = client.post(&format!("{base}/{namespace}"), &[YAML], group).await?;
            ensure!(refused.status == status && refused.text().contains(why), "{}", refused.text());
        }
    }
    // The groups are stored in the metadata group, so they survive a restart.
    let mut tricord = tricord;
    tricord.kill().await?;
    tricord.restart().await?;
    eventually(LIMIT, || async {
        let shown = rule(&client, "one").await?;
        ensure!(shown["health"] == "ok", "{shown}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn another_proxy_goes_on_when_one_dies() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let names = ["g1", "g2", "g3", "g4", "g5", "g6"];
    let group =
        |name: &str| format!("- {{name: {name}, interval: 1s, rules: [{{record: {name}, expr: time()}}]}}\n");
    let text = format!("groups:\n{}", names.map(group).concat());
    let rules = write(dir.path(), "rules.yaml", &text)?;
    let flags = vec!["--own-telemetry=false".to_owned(), format!("--rule-files={}", rules.display())];
    let mut cluster = LocalCluster::start(BINARY, &Shape { proxies: 2, flags, ..Shape::default() }).await?;
    let (first, second) = (cluster.proxy()?, Client::new(&cluster.member("proxy-2")?.http));
    // Each proxy reports the state of all groups, including those that the other proxy evaluates.
    for proxy in [&first, &second] {
        eventually(LIMIT, || async {
            for name in names {
                let shown = rule(proxy, name).await?;
                ensure!(shown["health"] == "ok", "{name}: {shown}");
            }
            Ok(())
        })
        .await?;
    }
    cluster.kill("proxy-1").await?;
    let killed_s = second.value("time()", None).await?;
    eventually(LIMIT, || async {
        for name in names {
            let selector = format!("tricord_rule_group_completed{{rule_group=\"{name}\"}}");
            let rounds = samples(&second, &selector).await?;
            ensure!(rounds.last().context("no rounds")?.1 > killed_s, "{name} stands still");
            for pair in rounds.windows(2) {
                ensure!(pair[1].0 - pair[0].0 == 1000, "{name}: a hole after {pair:?}");
            }
        }
        Ok(())
    })
    .await
}
