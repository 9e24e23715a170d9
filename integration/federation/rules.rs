//! One set of rules covers all members.

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tricord_testkit::{SingleProcess, TestClient, eventually};

use super::{BINARY, EntryPoint, TIMEOUT, local_member, query_lines, remote_member};

const RULES: &str = r#"
groups:
  - name: all
    interval: 1s
    rules:
      - {record: "cluster:orders:sum", expr: "sum by (__cluster__) (orders)"}
      - {record: "orders:sum", expr: "sum(orders)"}
      - {alert: ManyOrders, expr: "cluster:orders:sum > 1", for: 1h}
      - {alert: Unhealthy, expr: "unhealthy > 0"}
      - {alert: Idle, expr: "count(orders) < 2 and on () unhealthy"}
  - name: local
    interval: 1s
    rules:
      - {record: "local:time", expr: 'time() * sum(orders{__cluster__="hq"})'}
  - name: traces
    interval: 1s
    rules:
      - {alert: NestedFailure, expr: "{} >> { status = error } | count_over_time() > 0"}
  - name: tags
    interval: 1s
    rules:
      - {alert: TeamTotal, expr: 'count(up{tag_team=~".+"}) < 2'}
      - {alert: TeamDown, expr: 'up{tag_team=~".+"} == 0'}
      - {alert: TeamSmall, expr: 'count by (__cluster__) (up{tag_team=~".+"}) < 1'}
      - {record: "team:up:sum", expr: 'sum by (tag_team) (up)'}
      - {record: "team:time", expr: 'time() + 0 * absent(up{tag_team="none", __cluster__="hq"})'}
"#;

/// Waits for the pending alert of the remote member, and returns the time at which it became active.
async fn wait_for_alert(client: &TestClient) -> Result<Value> {
    eventually(TIMEOUT, || async {
        let response = client.get_json("/api/v1/alerts", &[]).await?;
        let alerts = response["data"]["alerts"].as_array().context("not a list")?;
        ensure!(alerts.len() == 1 && alerts[0]["labels"]["__cluster__"] == "eu", "{response}");
        Ok(alerts[0]["activeAt"].clone())
    })
    .await
}

async fn wait_for_result(client: &TestClient, query: &str, expected: &[&str]) -> Result<()> {
    eventually(TIMEOUT, || async {
        let lines = query_lines(client, query).await?;
        ensure!(lines == expected, "{query}: {lines:?}");
        Ok(())
    })
    .await
}

/// Checks that a member that a query with tags can never read is no outage.
async fn check_rules_with_tags(client: &TestClient) -> Result<()> {
    client.request("PUT", "/api/v1/tags/owners", "service,team\ncart,shop\n").await?.success()?;
    client.import("up{job=\"cart\",instance=\"a\"} 1\n").await?;

    eventually(TIMEOUT, || async {
        let response = client.get_json("/api/v1/rules", &[]).await?;
        let groups = response["data"]["groups"].as_array().context("not a list")?;
        let group = groups.iter().find(|group| group["name"] == "tags").context("no group")?;
        let rules = &group["rules"];

        for rule in [&rules[0], &rules[3]] {
            let error = rule["lastError"].as_str().unwrap_or_default();
            ensure!(rule["health"] == "err" && error.contains("__cluster__ matcher"), "{rule}");
        }
        for rule in [&rules[1], &rules[2]] {
            let has_warning = rule["warnings"].to_string().contains("cluster eu was not queried");
            ensure!(rule["health"] == "ok" && has_warning, "{rule}");
        }
        ensure!(rules[4]["health"] == "ok", "{group}");
        Ok(())
    })
    .await?;

    // The group does not wait.
    let checked_s = tricord_runtime::now_ms() as f64 / 1000.0;
    eventually(TIMEOUT, || async {
        ensure!(client.value(r#"max(team:time{__cluster__="hq"})"#, None).await? > checked_s);
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn rules_keep_the_cluster_label_and_never_use_partial_data() -> Result<()> {
    let mut eu = SingleProcess::start(BINARY).await?;
    eu.client().import("orders 2\n").await?;
    let rules = eu.dir().join("rules.yaml");
    std::fs::write(&rules, RULES)?;
    let members = [local_member("hq"), remote_member("eu", &[&eu])];
    let mut entry = EntryPoint::start(&members, &[format!("--rule-files={}", rules.display())]).await?;
    let client = entry.client();
    client.import("orders 1\n").await?;

    let by_cluster =
        [r#"cluster:orders:sum{__cluster__="eu"} 2"#, r#"cluster:orders:sum{__cluster__="hq"} 1"#];
    wait_for_result(&client, "cluster:orders:sum", &by_cluster).await?;
    wait_for_result(&client, "orders:sum", &[r#"orders:sum{__cluster__="hq"} 3"#]).await?;
    // The recorded series is stored locally, and matches a series of the member.
    let ratio = r#"cluster:orders:sum{__cluster__="eu"} / orders{__cluster__="eu"}"#;
    wait_for_result(&client, ratio, &[r#"{__cluster__="eu"} 1"#]).await?;

    let selected =
        client.api("/api/v1/query", &[("query", "cluster:orders:sum"), ("clusters", "eu")]).await?;
    let series = selected["result"].as_array().context("not a list")?;
    ensure!(series.len() == 1 && series[0]["metric"]["__cluster__"] == "eu", "{selected}");

    eventually(TIMEOUT, || async {
        let rules = client.get("/api/v1/rules", &[]).await?.success()?.text();
        ensure!(rules.contains("traces that cross clusters"), "{rules}");
        Ok(())
    })
    .await?;

    check_rules_with_tags(&client).await?;

    let active_at = wait_for_alert(&client).await?;
    // Wait for a later evaluation, so that a lost state would show as a later activation time.
    let evaluations = r#"count_over_time(ALERTS{__cluster__="eu"}[1m]) > bool 1"#;
    client.wait_for_value(TIMEOUT, evaluations, 1.0).await?;
    entry.server.kill().await?;
    entry.server.restart().await?;
    ensure!(wait_for_alert(&client).await? == active_at);

    eu.kill().await?;
    let killed_s = tricord_runtime::now_ms() as f64 / 1000.0;
    eventually(TIMEOUT, || async {
        ensure!(client.value(r#"local:time{__cluster__="hq"}"#, None).await? > killed_s + 2.0);
        let rules = client.get("/api/v1/rules", &[]).await?.success()?.text();
        ensure!(rules.contains("cluster eu is unavailable"), "{rules}");
        Ok(())
    })
    .await?;
    let total = client.value(r#"orders:sum{__cluster__="hq"}"#, None).await?;
    ensure!(total == 3.0, "a rule recorded the partial sum {total}");

    // The group waits, but alerts on local data. The member's alert stays, and the partial count proves nothing.
    client.import("unhealthy 1\n").await?;
    eventually(TIMEOUT, || async {
        let alerts = client.get("/api/v1/alerts", &[]).await?.success()?.text();
        ensure!(
            alerts.contains("Unhealthy") && alerts.contains("ManyOrders") && !alerts.contains("Idle"),
            "{alerts}"
        );
        Ok(())
    })
    .await
}
