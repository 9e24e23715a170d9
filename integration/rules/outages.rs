//! Tricord's own outage neither fires nor resolves alerts.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tricord_runtime::now_ms;
use tricord_testkit::{SingleProcess, TestClient, eventually};

use super::{BINARY, TIMEOUT, fetch_rule, recent_samples, write_file};

const RULES: &str = "
groups:
- name: gate
  interval: 1s
  rules:
  - {alert: GateDown, expr: absent(doors_open)}
  - {alert: DoorOpen, expr: doors_open > 0}
";
const GAP_MS: i64 = 2_000;

/// Waits for an evaluation after the current time, and returns the activation time of `DoorOpen`.
async fn wait_for_evaluation(client: &TestClient) -> Result<String> {
    let after_ms = now_ms();
    eventually(TIMEOUT, || async {
        let completed = recent_samples(client, "tricord_rule_group_completed").await?;
        ensure!(completed.last().is_some_and(|(time_ms, _)| *time_ms > after_ms), "no new evaluation");

        let rule = fetch_rule(client, "DoorOpen").await?;
        Ok(rule["alerts"][0]["activeAt"].as_str().context("no alert")?.to_owned())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn gap_in_the_data_of_an_outage_changes_no_alert() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let file = write_file(dir.path(), "rules.yaml", "groups: []")?;
    let mut tricord = SingleProcess::builder(BINARY)
        .flags(["--shards=1", "--proxy-lookback-delta=1s"])
        .flags(["--metadata-service-rule-lease=500ms", "--metadata-service-node-lease=1500ms"])
        .flags([format!("--rule-files={}", file.display())])
        .start()
        .await?;
    let client = tricord.client();

    // The samples are written in advance, so that a slow machine causes no other gaps.
    let start_ms = now_ms();
    let lines: Vec<String> =
        (0..600).map(|step| format!("doors_open 1 {}\n", start_ms + step * 500)).collect();
    client.import(&lines.concat()).await?;
    std::fs::write(&file, RULES)?;
    let active_at = wait_for_evaluation(&client).await?;

    // The start of the outage is known only now, so the rules hide its samples.
    tricord.kill().await?;
    let killed_ms = now_ms();
    let with_gap =
        format!("(doors_open unless on () vector(time() * 1000) > {killed_ms} < {})", killed_ms + GAP_MS);
    std::fs::write(&file, RULES.replace("doors_open", &with_gap))?;
    tokio::time::sleep(Duration::from_millis(GAP_MS.unsigned_abs())).await;

    tricord.restart().await?;
    ensure!(wait_for_evaluation(&client).await? == active_at, "the catch-up resolved the alert");

    tricord.kill().await?;
    tricord.restart().await?;
    ensure!(wait_for_evaluation(&client).await? == active_at, "the replay of the outage resolved the alert");

    let false_alerts = recent_samples(&client, r#"ALERTS{alertname="GateDown"}"#).await?;
    ensure!(false_alerts.is_empty(), "{false_alerts:?}");
    Ok(())
}
