//! Tests that recent samples that were spilled to scratch files can be queried, also after a crash.

use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tricord_testkit::{RemoteSeries, SingleProcess, TestClient, eventually};

use crate::BINARY;
use crate::faults::oracle::now_ms;

const TIMEOUT: Duration = Duration::from_secs(60);
const WINDOW_MS: i64 = 30 * 60_000;
const SERIES_COUNT: i64 = 500;

/// Returns a value that does not compress, so each sample takes eight bytes.
fn sample_value(series: i64, sample: i64) -> f64 {
    (series as f64 + sample as f64 * 0.7).sin()
}

/// Writes one sample per millisecond to each series. The series belong to one target, so they are all in one
/// shard.
async fn write_samples(client: &TestClient, start_ms: i64, samples: Range<i64>) -> Result<()> {
    let build_series = |n: i64| {
        let series = RemoteSeries::new("noise", &[("job", "a"), ("instance", "b"), ("n", &n.to_string())]);
        samples
            .clone()
            .fold(series, |series, sample| series.with_sample(start_ms + sample, sample_value(n, sample)))
    };
    client.remote_write(&(0..SERIES_COUNT).map(build_series).collect::<Vec<_>>()).await
}

async fn check_samples(client: &TestClient, start_ms: i64, sample_count: i64) -> Result<()> {
    let time = (start_ms / 1000 + 1).to_string();
    let data = client.api("/api/v1/query", &[("query", "noise[1m]"), ("time", &time)]).await?;
    let result = data["result"].as_array().context("no matrix")?;
    ensure!(result.len() == SERIES_COUNT as usize, "{} series", result.len());
    for series in result {
        let n = series["metric"]["n"].as_str().context("no label")?.parse()?;
        let pairs = series["values"].as_array().context("no values")?;
        let found = pairs.iter().map(|pair| pair[1].as_str()?.parse::<f64>().ok());
        ensure!(found.eq((0..sample_count).map(|sample| Some(sample_value(n, sample)))), "{series}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn spilled_samples_are_queryable_and_survive_crash() -> Result<()> {
    let mut tricord = SingleProcess::builder(BINARY).flags(["--own-telemetry=false"]).start().await?;
    let (client, start_ms) = (tricord.client(), now_ms() / WINDOW_MS * WINDOW_MS);
    let check_spilled = async |client: &TestClient| {
        let in_files = client.metric_value("tricord_querier_scratch_bytes").await?;
        let in_memory = client.metric_value("tricord_querier_memory_bytes").await?;
        ensure!(
            in_files > 1e6 && in_memory < in_files / 4.0,
            "{in_files} bytes in scratch files, {in_memory} in memory"
        );
        Ok(())
    };
    write_samples(&client, start_ms, 0..300).await?;
    eventually(TIMEOUT, || check_spilled(&client)).await?;
    write_samples(&client, start_ms, 300..310).await?;
    check_samples(&client, start_ms, 310).await?;

    tricord.kill().await?;
    tricord.restart().await?;
    let client = tricord.client();
    check_samples(&client, start_ms, 310).await?;
    check_spilled(&client).await?;

    client.flush().await?;
    ensure!(
        client.metric_value("tricord_querier_scratch_bytes").await? == 0.0,
        "a scratch file remains after the flush"
    );
    check_samples(&client, start_ms, 310).await
}
