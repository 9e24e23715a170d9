//! Kills data nodes while SQL queries run.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use serde_json::{Value, json};
use tricord_testkit::{ClusterTopology, LocalCluster, TestClient, eventually};

use super::support::{BINARY, query_rows, send_query, write_logs};

const TIMEOUT: Duration = Duration::from_secs(60);
const STREAMS: usize = 200;
const LINES_PER_STREAM: usize = 50;
const LINES: usize = STREAMS * LINES_PER_STREAM;
const COUNT: &str = "SELECT count(*) FROM logs";
/// Queries with their `pushdown` parameter. Each returns `LINES` only if no row is lost or read twice.
const QUERIES: [(&str, &str); 3] = [
    (COUNT, "true"),
    ("SELECT count(line) FROM logs", "false"),
    ("SELECT count(*) FROM logs a JOIN logs b ON a.line = b.line", "true"),
];

fn names_shards(messages: &Value) -> bool {
    messages.to_string().contains("shard")
}

/// Repeats a query until `is_done` is set. Each response must be correct, name its gap or be a 503.
async fn repeat_query(
    proxy: &TestClient,
    (query, pushdown): (&str, &str),
    responses: &AtomicUsize,
    is_done: &AtomicBool,
) -> Result<()> {
    while !is_done.load(Ordering::Relaxed) {
        let response =
            send_query(proxy, query, &[("pushdown", pushdown), ("partial_response", "allow")]).await?;
        let body = response.json()?;
        if response.status == 200 {
            let count = body["data"]["rows"][0][0].as_u64();
            let is_named_gap = count < Some(LINES as u64) && names_shards(&body["warnings"]);
            ensure!(count == Some(LINES as u64) || is_named_gap, "{query}: {body}");
        } else {
            ensure!(response.status == 503, "{query}: status {}: {body}", response.status);
        }
        responses.fetch_add(1, Ordering::Relaxed);
    }
    Ok(())
}

async fn wait_for_more_responses(responses: &AtomicUsize) -> Result<()> {
    let target = responses.load(Ordering::Relaxed) + 2 * QUERIES.len();
    eventually(TIMEOUT, || async {
        ensure!(responses.load(Ordering::Relaxed) >= target, "the queries make no progress");
        Ok(())
    })
    .await
}

async fn check_complete(proxy: &TestClient) -> Result<()> {
    let rows = query_rows(proxy, COUNT).await?;
    ensure!(rows == json!([[LINES]]), "{rows}");
    Ok(())
}

async fn check_gap_is_reported(proxy: &TestClient) -> Result<()> {
    let body = send_query(proxy, COUNT, &[("partial_response", "allow")]).await?.success()?.json()?;
    let count = body["data"]["rows"][0][0].as_u64().unwrap_or_default();
    ensure!((1..LINES as u64).contains(&count) && names_shards(&body["warnings"]), "{body}");
    let denied = send_query(proxy, COUNT, &[]).await?;
    ensure!(denied.status == 503 && denied.text().contains("shard"), "{}: {}", denied.status, denied.text());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_data_nodes_never_cause_a_silently_wrong_result() -> Result<()> {
    let mut topology =
        ClusterTopology { metadata: 1, shards: 12, replicas: 2, min_insync: 2, ..ClusterTopology::default() };
    topology.flags.push("--proxy-missing-shard-wait=200ms".to_owned());
    let mut cluster = LocalCluster::start(BINARY, &topology).await?;
    let proxy = cluster.proxy()?;
    write_logs(&cluster.ingester()?, "shop", STREAMS, LINES_PER_STREAM).await?;
    check_complete(&proxy).await?;

    let (responses, is_done) = (AtomicUsize::new(0), AtomicBool::new(false));
    let readers = try_join_all(QUERIES.map(|query| repeat_query(&proxy, query, &responses, &is_done)));
    let kills = async {
        // Every shard survives the first kill, but some have both replicas on the two killed nodes.
        wait_for_more_responses(&responses).await?;
        cluster.kill("querier-1").await?;
        eventually(TIMEOUT, || check_complete(&proxy)).await?;
        wait_for_more_responses(&responses).await?;
        cluster.kill("querier-2").await?;
        eventually(TIMEOUT, || check_gap_is_reported(&proxy)).await?;
        is_done.store(true, Ordering::Relaxed);
        anyhow::Ok(())
    };
    tokio::try_join!(readers, kills)?;
    Ok(())
}
