//! Rules see each event once, even if it arrives late and the ruler restarts.

use std::fmt::Write;

use anyhow::{Result, ensure};
use serde_json::json;
use tricord_runtime::now_ms;
use tricord_testkit::{SingleProcess, TestClient, TestSpan, eventually};

use super::mock_alertmanager::MockAlertmanager;
use super::{BINARY, TIMEOUT, recent_samples, write_file};

const ERRORS: &str = r#"sum by (app) (count_over_time({app=~".+"} |= "error" [1s]))"#;
const SLOW_SPANS: &str = "{ duration > 10s } | count_over_time()";
const SQL_PERIOD: &str = "WHERE time >= $start AND time < $end";

/// Waits until the samples of each metric add up to `expected`.
async fn wait_for_totals(client: &TestClient, metrics: &[&str], expected: f64) -> Result<()> {
    eventually(TIMEOUT, || async {
        for metric in metrics {
            let total: f64 = recent_samples(client, metric).await?.iter().map(|(_, value)| value).sum();
            ensure!(total == expected, "{metric} adds up to {total}");
        }
        Ok(())
    })
    .await
}

/// Waits until at least `count` rules have a checkpoint after `after_ms`.
async fn wait_for_rechecks(client: &TestClient, count: usize, after_ms: i64) -> Result<()> {
    let query = format!(
        "timestamp(tricord_rule_group_ledger{{series=\"checkpoint\"}}) > {}",
        after_ms as f64 / 1000.0
    );
    eventually(TIMEOUT, || async {
        let found = client.query(&query, None).await?;
        ensure!(found.len() >= count, "{found:?}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn late_events_fire_and_are_counted_once_through_restarts() -> Result<()> {
    let mut alertmanager = MockAlertmanager::start().await?;
    let mut metrics = vec!["late:lines", "late:spans", "late:peak"];
    let rules = json!([
        {"record": "late:lines", "expr": ERRORS},
        {"record": "late:spans", "expr": SLOW_SPANS},
        {"record": "late:peak", "expr": format!("max({ERRORS})")},
        {"alert": "Errors", "expr": ERRORS},
        // The line may be the first of many, so this alert must wait for the others.
        {"alert": "FewErrors", "expr": format!("{ERRORS} < 5")},
    ]);
    let mut groups = vec![json!({"name": "events", "interval": "1s", "rules": rules})];
    if cfg!(feature = "sql") {
        metrics.extend(["late:rows", "late:long_spans"]);
        let rules = [("late:rows", "logs"), ("late:long_spans", "spans")].map(|(metric, table)| {
            json!({"metrics": metric, "sql": format!("SELECT count(*) AS value FROM {table} {SQL_PERIOD}"), "delay": "0s"})
        });
        groups.push(json!({"name": "sql", "interval": "1s", "rules": rules}));
    }

    let dir = tempfile::tempdir()?;
    let file = write_file(dir.path(), "rules.yaml", &json!({ "groups": groups }).to_string())?;
    let flags = [
        format!("--rule-files={}", file.display()),
        format!("--alertmanager=http://{}", alertmanager.address),
        "--metadata-service-rule-lease=500ms".to_owned(),
        "--metadata-service-node-lease=1500ms".to_owned(),
        "--shards=2".to_owned(),
    ];
    let mut tricord = SingleProcess::builder(BINARY).flags(flags).start().await?;
    let client = tricord.client();
    // `late:peak` has no ledger, and the SQL rule over spans has two.
    wait_for_rechecks(&client, if cfg!(feature = "sql") { 7 } else { 4 }, 0).await?;

    let ago_ns = |seconds: i64| (now_ms() - seconds * 1000) * 1_000_000;
    client.push_line(&[("app", "shop")], ago_ns(240), "an error").await?;
    let span = TestSpan::new(1, 1, "GET /report", ago_ns(1_300), ago_ns(100));
    client.export_spans(&[("service.name", "shop")], &[span]).await?;

    // A new process rechecks immediately, which saves the wait for the next recheck.
    for _ in 0..2 {
        tricord.kill().await?;
        let killed_ms = now_ms();
        tricord.restart().await?;
        wait_for_rechecks(&client, 2, killed_ms).await?;
        wait_for_totals(&client, &metrics, 1.0).await?;

        // The alert was not resolved yet, so the second process continues it.
        eventually(TIMEOUT, || async {
            let alerts = client.get_json("/api/v1/alerts", &[]).await?;
            let list = &alerts["data"]["alerts"];
            ensure!(list[0]["state"] == "firing" && list[1].is_null(), "{alerts}");
            Ok(())
        })
        .await?;
    }

    let alert = alertmanager.next_alert(TIMEOUT).await?;
    ensure!(alert["labels"] == json!({"alertname": "Errors", "app": "shop"}), "{alert}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn late_samples_are_recorded_and_fire_after_they_have_settled() -> Result<()> {
    let increase = "increase(late_errors_total[10s]) > 0";
    let rules = json!([
        {"record": "late:errors", "expr": increase},
        {"alert": "Direct", "expr": increase},
        {"alert": "Recorded", "expr": "late:errors"},
        {"alert": "Lasting", "expr": "late:errors", "for": "20s"},
    ]);
    let group = json!({"name": "samples", "interval": "1s", "align_evaluation_time_on_interval": true, "rules": rules});
    let dir = tempfile::tempdir()?;
    let file = write_file(dir.path(), "rules.yaml", &json!({ "groups": [group] }).to_string())?;
    let flags = [
        format!("--rule-files={}", file.display()),
        "--metadata-service-rule-lease=500ms".to_owned(),
        "--metadata-service-node-lease=1500ms".to_owned(),
        "--shards=2".to_owned(),
    ];
    let mut tricord = SingleProcess::builder(BINARY).flags(flags).start().await?;
    let client = tricord.client();

    let checkpoints = eventually(TIMEOUT, || async {
        let found = client.query(r#"tricord_rule_group_rechecked{rule!=""}"#, None).await?;
        ensure!(found.len() == 4, "{found:?}");
        Ok(found)
    })
    .await?;

    // The group gets a past, in which its evaluations missed an error. That saves the wait until they settle.
    let start_s = now_ms() / 1000 - 420;
    let mut text = String::new();
    for (series, _) in checkpoints {
        writeln!(text, "{series} {start_s} {}", now_ms())?;
    }
    for (series, _) in client.query("tricord_rule_group_completed", None).await? {
        for second in start_s..start_s + 60 {
            writeln!(text, "{series} {second} {second}000")?;
        }
    }
    writeln!(text, "late_errors_total 0 {}000\nlate_errors_total 1 {}000", start_s + 10, start_s + 15)?;
    client.import(&text).await?;

    // A new process rechecks immediately.
    tricord.kill().await?;
    tricord.restart().await?;
    eventually(TIMEOUT, || async {
        let firing = client.query(r#"count by (alertname) (ALERTS{alertstate="firing"})"#, None).await?;
        let has_fired = |name: &str| firing.iter().any(|(series, _)| series.contains(name));
        ensure!(firing.len() == 2 && has_fired("Direct") && has_fired("Recorded"), "{firing:?}");
        Ok(())
    })
    .await?;

    let recorded = recent_samples(&client, "late:errors").await?;
    ensure!(recorded.len() == 5 && recorded[0].0 == (start_s + 15) * 1000, "{recorded:?}");
    Ok(())
}
