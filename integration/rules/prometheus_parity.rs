//! Compares the rules API with Debian's Prometheus, which evaluates the same rule file.

use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::Value;
use tricord_testkit::{SingleProcess, TestClient, eventually, free_ports};

use super::{BINARY, write_file};
use crate::prometheus_process::spawn_prometheus;

const TIMEOUT: Duration = Duration::from_secs(60);

const RULES: &str = r#"
groups:
- name: of both
  interval: 1s
  limit: 5
  rules:
  - record: three
    expr: vector(3)
    labels: { team: shop }
  - alert: Fires
    expr: three > 2
    labels: { severity: "{{ $value }}" }
    annotations: { text: "{{ $labels.team }} has {{ $value | humanize }}" }
  - alert: Waits
    expr: three{team="shop"} == 3
    for: 1h
    keep_firing_for: 5m
  - alert: Fails
    expr: label_replace(vector(1), "alertname", "a", "", "") or label_replace(vector(1), "alertname", "b", "", "")
"#;

/// Removes timestamps, durations and error messages from a response.
fn remove_volatile_fields(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            for field in ["evaluationTime", "lastEvaluation", "activeAt", "lastError"] {
                fields.remove(field);
            }
            fields.values_mut().for_each(remove_volatile_fields);
        }
        Value::Array(values) => values.iter_mut().for_each(remove_volatile_fields),
        _ => {}
    }
}

async fn fetch_rules(client: &TestClient) -> Result<Value> {
    let mut response = client.get_json("/api/v1/rules", &[]).await?;
    let text = response.to_string();
    ensure!(!text.contains("unknown") && text.contains("firing"), "not every rule was evaluated: {text}");
    remove_volatile_fields(&mut response);
    Ok(response)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus"]
async fn rules_api_matches_prometheus() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let file = write_file(dir.path(), "rules.yaml", RULES)?;
    let config = write_file(dir.path(), "prometheus.yml", &format!("rule_files: ['{}']\n", file.display()))?;
    let [port] = free_ports::<1>()?;
    let (_prometheus, theirs) = spawn_prometheus(&config, port, &[])?;
    let tricord =
        SingleProcess::builder(BINARY).flags([format!("--rule-files={}", file.display())]).start().await?;
    let ours = tricord.client();
    eventually(TIMEOUT, || async {
        let (ours, theirs) = (fetch_rules(&ours).await?, fetch_rules(&theirs).await?);
        ensure!(ours == theirs, "Tricord:\n{ours:#}\nPrometheus:\n{theirs:#}");
        Ok(())
    })
    .await
}
