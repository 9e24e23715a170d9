//! Tests that an aggregation of 10,000 series over a week succeeds with the default query limits.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tricord_testkit::{RemoteSeries, SingleProcess, TestClient, eventually, now_ns};

use crate::BINARY;

const TIMEOUT: Duration = Duration::from_secs(180);
const DAY_S: i64 = 86_400;
const RANGE_S: i64 = 7 * DAY_S;
const STEP_S: i64 = 100;
const SCRAPES_PER_WRITE: usize = 20;
/// The jobs and their numbers of series. A job has one instance, so one shard stores all its series.
const JOBS: [(&str, u32); 2] = [("api", 9_000), ("database", 1_000)];

/// Writes counters that increase by 1 per second.
async fn write_counters(client: &TestClient, times_s: &[i64]) -> Result<()> {
    let samples: Vec<(i64, f64)> = times_s.iter().map(|time_s| (time_s * 1_000, *time_s as f64)).collect();
    for (job, count) in JOBS {
        let counter = |id: u32| {
            let id = id.to_string();
            let labels = [("job", job), ("instance", "host"), ("id", id.as_str())];
            RemoteSeries { samples: samples.clone(), ..RemoteSeries::new("requests_total", &labels) }
        };
        let series: Vec<RemoteSeries> = (0..count).map(counter).collect();
        eventually(TIMEOUT, || client.remote_write(&series)).await?;
    }
    Ok(())
}

async fn check(tricord: &SingleProcess, interval_s: i64) -> Result<()> {
    let client = tricord.client().with_timeout(TIMEOUT);
    let end_s = (now_ns() / 1_000_000_000) as i64;
    let start_s = end_s - RANGE_S;
    let window_s = 2 * interval_s;
    let times_s: Vec<i64> = (start_s - window_s..=end_s).step_by(interval_s as usize).collect();
    for times_s in times_s.chunks(SCRAPES_PER_WRITE) {
        write_counters(&client, times_s).await?;
    }

    let query = format!("sum by (job) (rate(requests_total[{window_s}s]))");
    let [start, end, step] = [start_s, end_s, STEP_S].map(|seconds| seconds.to_string());
    let parameters = [
        ("query", query.as_str()),
        ("start", start.as_str()),
        ("end", end.as_str()),
        ("step", step.as_str()),
    ];
    let data = client.api("/api/v1/query_range", &parameters).await?;

    for (index, (job, count)) in JOBS.into_iter().enumerate() {
        let points = data["result"][index]["values"].as_array().context("a job is missing")?;
        ensure!(points.len() as i64 == RANGE_S / STEP_S + 1, "{job} has {} points", points.len());
        for point in points {
            let rate: f64 = point[1].as_str().context("a value is missing")?.parse()?;
            ensure!((rate - f64::from(count)).abs() < 1e-6, "{job} has the point {point}");
        }
    }
    Ok(())
}

/// The series have few samples, but their rates are 60 million values.
#[tokio::test(flavor = "multi_thread")]
async fn aggregates_a_week_with_default_settings() -> Result<()> {
    check(&SingleProcess::start(BINARY).await?, DAY_S).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak test"]
async fn aggregates_100_million_samples_with_little_memory() -> Result<()> {
    let tricord =
        SingleProcess::builder(BINARY).flags(["--memory-limit=512MiB", "--shards=2"]).start().await?;
    check(&tricord, 60).await
}
