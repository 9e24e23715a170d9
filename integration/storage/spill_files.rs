//! Tests that recent samples that were spilled to scratch files can be queried, also after a crash.

use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tricord_testkit::{Client, RemoteSeries, Single, eventually};

use crate::faults::oracle::now_ms;
use crate::server::memory::metric;

const BINARY: &str = env!("CARGO_BIN_EXE_tricord");
const LIMIT: Duration = Duration::from_secs(60);
const WINDOW_MS: i64 = 30 * 60_000;
const SERIES: i64 = 500;

/// Returns a value that does not compress, so each sample takes eight bytes.
fn value(series: i64, sample: i64) -> f64 {
    (series as f64 + sample as f64 * 0.7).sin()
}

/// Writes one sample per millisecond to each series. The series belong to one target, so they are all in one
/// shard.
async fn write(client: &Client, start_ms: i64, samples: Range<i64>) -> Result<()> {
    let one = |n: i64| {
        let series = RemoteSeries::new("noise", &[("job", "a"), ("instance", "b"), ("n", &n.to_string())]);
        samples.clone().fold(series, |series, sample| series.at(start_ms + sample, value(n, sample)))
    };
    client.remote_write(&(0..SERIES).map(one).collect::<Vec<_>>()).await
}

async fn check(client: &Client, start_ms: i64, samples: i64) -> Result<()> {
    let time = (start_ms / 1000 + 1).to_string();
    let data = client.api("/api/v1/query", &[("query", "noise[1m]"), ("time", &time)]).await?;
    let all = data["result"].as_array().context("no matrix")?;
    ensure!(all.len() == SERIES as usize, "{} series", all.len());
    for series in all {
        let n = series["metric"]["n"].as_str().context("no label")?.parse()?;
        let pairs = series["values"].as_array().context("no values")?;
        let found = pairs.iter().map(|pair| pair[1].as_str()?.parse::<f64>().ok());
        ensure!(found.eq((0..samples).map(|sample| Some(value(n, sample)))), "{series}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn samples_leave_memory_before_their_window_ends_and_none_is_lost() -> Result<()> {
    let mut tricord = Single::builder(BINARY).flags(["--own-telemetry=false"]).start().await?;
    let (client, start_ms) = (tricord.client(), now_ms() / WINDOW_MS * WINDOW_MS);
    let are_spilled = async |client: &Client| {
        let in_files = metric(client, "tricord_querier_scratch_bytes").await?;
        let in_memory = metric(client, "tricord_querier_memory_bytes").await?;
        ensure!(in_files > 1e6 && in_memory < in_files / 4.0, "{in_files} in files, {in_memory} in memory");
        Ok(())
    };
    write(&client, start_ms, 0..300).await?;
    eventually(LIMIT, || are_spilled(&client)).await?;
    write(&client, start_ms, 300..310).await?;
    check(&client, start_ms, 310).await?;

    tricord.kill().await?;
    tricord.restart().await?;
    let client = tricord.client();
    check(&client, start_ms, 310).await?;
    are_spilled(&client).await?;

    client.post_form("/api/v1/admin/flush", &[]).await?.success()?;
    ensure!(metric(&client, "tricord_querier_scratch_bytes").await? == 0.0, "a scratch file is left");
    check(&client, start_ms, 310).await
}
