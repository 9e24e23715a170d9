//! Log ingestion under faults. Acknowledged lines are stored exactly once, regardless of client retries.

use anyhow::{Context, Result, ensure};
use tokio::task::JoinSet;
use tricord_testkit::{ClusterTopology, LocalCluster, TestClient, TestStream, eventually};

use super::log_oracle::{LineOracle, write_probe_lines};
use super::oracle::now_ms;
use super::sender_group::SenderGroup;
use super::{BINARY, TIMEOUT, check_healthy, ingester_and_proxy};

/// Concurrent senders. Together they send 20,000 lines per second, or as many as the machine allows.
const SENDERS: usize = 8;
const LINES_PER_S_PER_SENDER: f64 = 2_500.0;
/// The number of distinct requests that the deduplication test repeats.
const REQUESTS: usize = 6;
const LINES_PER_REQUEST: usize = 200;

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_lines_are_stored_once_despite_kills() -> Result<()> {
    let mut cluster = LocalCluster::start(BINARY, &ClusterTopology::default()).await?;
    let (ingester, proxy) = ingester_and_proxy(&cluster)?;
    let metadata = cluster.metadata_addresses();
    let mut group = SenderGroup::default();
    let mut senders = JoinSet::new();
    for _ in 0..SENDERS {
        senders.spawn(LineOracle::send(ingester.clone(), LINES_PER_S_PER_SENDER, group.add("lines")));
    }
    group.wait_for_acks().await?;

    for node in ["querier-1", "querier-3", "ingester-1"] {
        eventually(TIMEOUT, || write_probe_lines(&ingester))
            .await
            .with_context(|| format!("before {node}"))?;
        cluster.kill(node).await?;
        cluster.restart(node).await?;
        eventually(TIMEOUT, || check_healthy(&metadata)).await?;
    }
    eventually(TIMEOUT, || write_probe_lines(&ingester)).await?;
    group.stop();
    let mut acknowledged = 0;
    while let Some(oracle) = senders.join_next().await {
        let oracle = oracle?;
        eventually(TIMEOUT, || oracle.check_stored(&proxy)).await?;
        acknowledged += oracle.acknowledged;
    }
    println!("{acknowledged} lines are stored exactly once");
    Ok(())
}

async fn count_repeated_lines(proxy: &TestClient) -> Result<f64> {
    let query = [("query", "sum(count_over_time({app=\"repeated\"}[1h]))")];
    let response = proxy.get_json("/loki/api/v1/query", &query).await?;
    let value = &response["data"]["result"][0]["value"][1];
    value
        .as_str()
        .with_context(|| format!("no value: {response}"))?
        .parse()
        .context("the count is not a number")
}

/// A client that missed a response retries after the primaries have changed, the nodes have restarted, and
/// the original request has been flushed from their WALs.
#[tokio::test(flavor = "multi_thread")]
async fn retries_after_failovers_are_deduplicated() -> Result<()> {
    let mut cluster = LocalCluster::start(BINARY, &ClusterTopology::default()).await?;
    let (ingester, proxy) = ingester_and_proxy(&cluster)?;
    let metadata = cluster.metadata_addresses();
    let start_ns = (now_ms() - 60_000) * 1_000_000;
    let stream = |request: usize| {
        let lines = (0..LINES_PER_REQUEST).map(|n| (start_ns + n as i64, format!("line {n}")));
        TestStream::new(&[("app", "repeated"), ("request", &request.to_string())]).with_lines(lines)
    };
    let send_all = async || {
        for request in 0..REQUESTS {
            ingester.push_logs(&[stream(request)]).await?;
        }
        Ok(())
    };
    eventually(TIMEOUT, &send_all).await?;
    for node in ["querier-1", "querier-2", "querier-3"] {
        proxy.flush().await?;
        cluster.kill(node).await?;
        eventually(TIMEOUT, &send_all).await.with_context(|| format!("without {node}"))?;
        cluster.restart(node).await?;
        eventually(TIMEOUT, || check_healthy(&metadata)).await?;
        let lines = count_repeated_lines(&proxy).await?;
        ensure!(lines == (REQUESTS * LINES_PER_REQUEST) as f64, "{lines} lines after restarting {node}");
    }
    Ok(())
}
