//! Compares the rules API with Debian's Prometheus, which evaluates the same rule file.

use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::Value;
use tricord_testkit::{Client, Process, Single, eventually, free_ports};

use super::{BINARY, write};

const LIMIT: Duration = Duration::from_secs(60);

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
fn timeless(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            for field in ["evaluationTime", "lastEvaluation", "activeAt", "lastError"] {
                fields.remove(field);
            }
            fields.values_mut().for_each(timeless);
        }
        Value::Array(values) => values.iter_mut().for_each(timeless),
        _ => {}
    }
}

async fn rules(client: &Client) -> Result<Value> {
    let mut answer = client.get("/api/v1/rules", &[]).await?.success()?.json()?;
    let text = answer.to_string();
    ensure!(!text.contains("unknown") && text.contains("firing"), "not every rule was evaluated: {text}");
    timeless(&mut answer);
    Ok(answer)
}

#[tokio::test(flavor = "multi_thread")]
async fn prometheus_tells_the_same_of_the_same_rules() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let file = write(dir.path(), "rules.yaml", RULES)?;
    let config = write(dir.path(), "prometheus.yml", &format!("rule_files: ['{}']\n", file.display()))?;
    let [port] = free_ports::<1>()?;
    let args = [
        format!("--config.file={}", config.display()),
        format!("--storage.tsdb.path={}", dir.path().join("data").display()),
        format!("--web.listen-address=127.0.0.1:{port}"),
    ];
    let log = dir.path().join("prometheus.log");
    let _prometheus = Process::start_as_given("prometheus", "prometheus".as_ref(), &args, &log)?;
    let tricord = Single::builder(BINARY).flags([format!("--rule-files={}", file.display())]).start().await?;
    let (ours, theirs) = (tricord.client(), Client::new(&format!("127.0.0.1:{port}")));
    eventually(LIMIT, || async {
        let (ours, theirs) = (rules(&ours).await?, rules(&theirs).await?);
        ensure!(ours == theirs, "Tricord:\n{ours:#}\nPrometheus:\n{theirs:#}");
        Ok(())
    })
    .await
}
