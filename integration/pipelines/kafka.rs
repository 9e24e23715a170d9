//! Tests of the Kafka consumer. Those in `mock_cluster` use the brokers that are built into librdkafka.

mod broker;
mod client;
mod cpu_benchmark;
mod kills;
mod mock_cluster;
mod real_broker;

use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tricord_testkit::{SingleProcess, TestClient, eventually};

use crate::BINARY;

const TIMEOUT: Duration = Duration::from_secs(120);

/// Starts a process that consumes from `brokers`, with `config` as the file `kafka.yaml` in `dir`.
async fn start_consumer(brokers: &str, dir: &Path, config: &str) -> Result<SingleProcess> {
    let file = dir.join("kafka.yaml");
    std::fs::write(&file, config)?;

    let flags = [format!("--kafka-brokers={brokers}"), format!("--kafka-config={}", file.display())];
    SingleProcess::builder(BINARY).flags(flags).start().await
}

fn numbered_lines(numbers: Range<u64>) -> impl Iterator<Item = String> {
    numbers.map(|number| format!("line {number}"))
}

/// Returns the number of log records of the last hour that match a LogQL log query.
async fn count_lines(client: &TestClient, query: &str) -> Result<u64> {
    let logql = format!("sum(count_over_time({query}[1h]))");
    let data = client.api("/loki/api/v1/query", &[("query", logql.as_str())]).await?;
    Ok(data["result"][0]["value"][1].as_str().unwrap_or("0").parse()?)
}

async fn wait_for_lines(client: &TestClient, query: &str, expected: u64) -> Result<()> {
    eventually(TIMEOUT, async || {
        let count = count_lines(client, query).await?;
        ensure!(count == expected, "{query} has {count} lines instead of {expected}");
        Ok(())
    })
    .await
}

/// Waits until the series `tricord_ingester_kafka_{series}` has a value that satisfies `is_expected`.
async fn wait_for_metric(client: &TestClient, series: &str, is_expected: impl Fn(f64) -> bool) -> Result<()> {
    let name = format!("tricord_ingester_kafka_{series}");
    eventually(TIMEOUT, async || {
        let value = client.metric_value(&name).await?;
        is_expected(value).then_some(()).with_context(|| format!("{name} is {value}"))
    })
    .await
}
