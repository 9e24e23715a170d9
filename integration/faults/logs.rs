//! Log ingestion under faults. Acknowledged lines are stored exactly once, regardless of client retries.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tokio::task::JoinSet;
use tricord_testkit::{Client, LocalCluster, Shape, eventually};

use super::log_oracle::{Lines, acknowledges_lines};
use super::oracle::now_ms;
use super::{BINARY, LIMIT, faces, healthy};

/// Concurrent senders. Together they send 20,000 lines per second, or as many as the machine allows.
const SENDERS: usize = 8;
const EACH_PER_S: f64 = 2_500.0;
/// The number of distinct requests that the deduplication test repeats.
const REQUESTS: usize = 6;
const TOGETHER: usize = 200;

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_records_are_there_once_whoever_is_killed() -> Result<()> {
    let mut cluster = LocalCluster::start(BINARY, &Shape::default()).await?;
    let (ingester, proxy) = faces(&cluster)?;
    let metadata = cluster.metadata_addresses();
    let (stop, mut senders) = (Arc::new(AtomicBool::new(false)), JoinSet::new());
    for _ in 0..SENDERS {
        senders.spawn(Lines::send(ingester.clone(), EACH_PER_S, stop.clone()));
    }
    for node in ["querier-1", "querier-3", "ingester-1"] {
        eventually(LIMIT, || acknowledges_lines(&ingester))
            .await
            .with_context(|| format!("before {node}"))?;
        cluster.kill(node).await?;
        cluster.restart(node).await?;
        eventually(LIMIT, || healthy(&metadata)).await?;
    }
    eventually(LIMIT, || acknowledges_lines(&ingester)).await?;
    stop.store(true, Ordering::Relaxed);
    let mut taken = 0;
    while let Some(lines) = senders.join_next().await {
        let lines = lines?;
        eventually(LIMIT, || lines.check_kept(&proxy)).await?;
        taken += lines.taken;
    }
    println!("{taken} lines are there once");
    Ok(())
}

async fn count(proxy: &Client) -> Result<f64> {
    let query = [("query", "sum(count_over_time({app=\"repeated\"}[1h]))"), ("partial_response", "deny")];
    let answer = proxy.get("/loki/api/v1/query", &query).await?.success()?.json()?;
    let value = &answer["data"]["result"][0]["value"][1];
    value.as_str().with_context(|| format!("no value: {answer}"))?.parse().context("a number")
}

/// A client that missed a response retries after the primaries have changed, the nodes have restarted, and
/// the original request has been flushed from their WALs.
#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_is_repeated_after_failovers_counts_once() -> Result<()> {
    let mut cluster = LocalCluster::start(BINARY, &Shape::default()).await?;
    let (ingester, proxy) = faces(&cluster)?;
    let metadata = cluster.metadata_addresses();
    let start_ns = (now_ms() - 60_000) * 1_000_000;
    let request = |request: usize| {
        let values = (0..TOGETHER).map(|n| json!([(start_ns + n as i64).to_string(), format!("line {n}")]));
        let stream = json!({"app": "repeated", "request": request.to_string()});
        json!({"streams": [{"stream": stream, "values": values.collect::<Vec<_>>()}]}).to_string()
    };
    let send_all = async || {
        for body in (0..REQUESTS).map(request) {
            let headers = [("content-type", "application/json")];
            ingester.post("/loki/api/v1/push", &headers, body).await?.success()?;
        }
        Ok(())
    };
    eventually(LIMIT, &send_all).await?;
    for node in ["querier-1", "querier-2", "querier-3"] {
        proxy.post("/api/v1/admin/flush", &[], "").await?.success()?;
        cluster.kill(node).await?;
        eventually(LIMIT, &send_all).await.with_context(|| format!("without {node}"))?;
        cluster.restart(node).await?;
        eventually(LIMIT, || healthy(&metadata)).await?;
        let lines = count(&proxy).await?;
        ensure!(lines == (REQUESTS * TOGETHER) as f64, "{lines} lines after {node} was started again");
    }
    Ok(())
}
