//! Tests that queries of a target with very many series, which are all in one shard, do not delay writes.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use tricord_testkit::{ClusterTopology, LocalCluster, TestClient, now_ns};

use super::memory_limit::post_with_retries;
use crate::BINARY;

const SERIES: usize = 1_400_000;
const METRICS: usize = 40;
const SERIES_PER_WRITE: usize = 10_000;
const QUERY_COUNT: usize = 3;
const QUERY_TIMEOUT: Duration = Duration::from_secs(180);
const WRITE_INTERVAL: Duration = Duration::from_millis(10);
const MAX_WRITE_LATENCY: Duration = Duration::from_millis(250);

async fn write_target(client: &TestClient, time_s: u64) -> Result<()> {
    let sample = |id: usize| {
        let metric = id % METRICS;
        let pod = id / METRICS;
        format!("pod_{metric}{{job=\"state\",instance=\"0\",pod=\"pod-{pod}\"}} 1 {time_s}000\n")
    };
    for first in (0..SERIES).step_by(SERIES_PER_WRITE) {
        let body: String = (first..first + SERIES_PER_WRITE).map(sample).collect();
        post_with_retries(client, "/api/v1/import/prometheus", "text/plain", body.as_bytes()).await?;
    }
    Ok(())
}

async fn count_series(client: &TestClient, time_s: u64) -> Result<()> {
    for _ in 0..QUERY_COUNT {
        let counts = client.query(r#"count by (__name__) ({job="state"})"#, Some(time_s as f64)).await?;
        let expected = (SERIES / METRICS).to_string();
        ensure!(counts.len() == METRICS && counts.iter().all(|(_, count)| *count == expected), "{counts:?}");
    }
    Ok(())
}

/// Writes to all shards at least once and until `is_done` is set. Returns the longest latency.
async fn longest_write(client: &TestClient, is_done: &AtomicBool) -> Result<Duration> {
    let body: String = (0..300).map(|id| format!("up{{job=\"shop\",instance=\"{id}\"}} 1\n")).collect();
    let mut longest = Duration::ZERO;
    loop {
        let started = Instant::now();
        client.import(&body).await?;
        longest = longest.max(started.elapsed());

        if is_done.load(Ordering::Relaxed) {
            return Ok(longest);
        }
        tokio::time::sleep(WRITE_INTERVAL).await;
    }
}

fn count_demotions(cluster: &mut LocalCluster) -> Result<usize> {
    let members = cluster.members().filter(|member| member.role == "metadata");
    let names: Vec<String> = members.map(|member| member.name.clone()).collect();
    names.iter().map(|name| Ok(cluster.process(name)?.log().matches("demoting a data node").count())).sum()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak test"]
async fn query_of_a_large_target_neither_delays_writes_nor_demotes_a_node() -> Result<()> {
    let mut topology = ClusterTopology::default();
    topology.flags.extend(["--memory-limit=8GiB", "--rules-inspection-interval=0s"].map(str::to_owned));
    let mut cluster = LocalCluster::start(BINARY, &topology).await?;

    let time_s = now_ns() / 1_000_000_000;
    write_target(&cluster.ingester()?.with_tenant("large"), time_s).await?;
    let reader = cluster.proxy()?.with_tenant("large").with_timeout(QUERY_TIMEOUT);
    let writer = cluster.ingester()?.with_tenant("steady");
    // The first write creates the series, and is not measured.
    longest_write(&writer, &AtomicBool::new(true)).await?;
    let demotions_before = count_demotions(&mut cluster)?;

    let is_done = AtomicBool::new(false);
    let queries = async {
        let result = count_series(&reader, time_s).await;
        is_done.store(true, Ordering::Relaxed);
        result
    };
    let (counted, longest) = tokio::join!(queries, longest_write(&writer, &is_done));
    counted?;

    let longest = longest?;
    ensure!(longest <= MAX_WRITE_LATENCY, "a write took {longest:?}");
    ensure!(count_demotions(&mut cluster)? == demotions_before, "a data node was demoted");
    Ok(())
}
