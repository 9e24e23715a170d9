//! A data node that is killed while concurrent writes share WAL syncs.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;
use tricord_testkit::{ClusterTopology, LocalCluster, TestClient, eventually};

use super::{BINARY, TIMEOUT, ingester_and_proxy};

/// Writes are sent in bursts, so that they overlap.
const WRITES_PER_BURST: usize = 4;
const BURST_INTERVAL: Duration = Duration::from_millis(40);
const MIN_WRITES: f64 = 200.0;

/// Sends numbered writes without waiting for their responses. Returns the acknowledged numbers.
async fn write_independently(client: TestClient, stop: Arc<AtomicBool>) -> Vec<usize> {
    let mut writes = JoinSet::new();
    let mut bursts = tokio::time::interval(BURST_INTERVAL);
    bursts.set_missed_tick_behavior(MissedTickBehavior::Delay);

    while !stop.load(Ordering::Relaxed) {
        bursts.tick().await;
        for _ in 0..WRITES_PER_BURST {
            let client = client.clone();
            let number = writes.len();
            let line = format!("grouped{{n=\"{number}\"}} {number}\n");
            writes.spawn(async move { client.import(&line).await.is_ok().then_some(number) });
        }
    }

    writes.join_all().await.into_iter().flatten().collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn kill_during_group_commits_keeps_acknowledged_writes_and_logs_failures() -> Result<()> {
    let mut topology = ClusterTopology {
        metadata: 1,
        data_nodes: 1,
        shards: 4,
        replicas: 1,
        min_insync: 1,
        ..ClusterTopology::default()
    };
    topology.flags.push("--ingester-request-timeout=2s".to_owned());
    let mut cluster = LocalCluster::start(BINARY, &topology).await?;
    let (ingester, proxy) = ingester_and_proxy(&cluster)?;
    let node = TestClient::new(&cluster.member("querier-1")?.http);

    // Writes would pile up while the shards have no primary. This query needs all shards.
    let parameters = [("query", "grouped")];
    eventually(TIMEOUT, || proxy.api("/api/v1/query", &parameters)).await?;

    let stop = Arc::new(AtomicBool::new(false));
    let writer = tokio::spawn(write_independently(ingester.clone(), Arc::clone(&stop)));
    let has_enough_writes = || async {
        let written = node.sum_metric("tricord_querier_samples_total").await?;
        ensure!(written >= MIN_WRITES, "only {written} samples were written");
        Ok(())
    };
    eventually(TIMEOUT, has_enough_writes).await?;
    ensure!(
        node.sum_metric("tricord_querier_delayed_writes_total").await? == 0.0,
        "a client's write was delayed"
    );

    cluster.kill("querier-1").await?;
    stop.store(true, Ordering::Relaxed);
    ensure!(ingester.import("late 1\n").await.is_err(), "a write succeeded without a data node");
    let acknowledged = writer.await?;
    ensure!(!acknowledged.is_empty(), "no write was acknowledged");

    cluster.restart("querier-1").await?;
    let has_all_writes = || async {
        let stored = proxy.query("grouped", None).await?;
        for number in acknowledged.iter().map(usize::to_string) {
            ensure!(stored.iter().any(|(_, value)| *value == number), "write {number} is lost");
        }
        Ok(())
    };
    eventually(TIMEOUT, has_all_writes).await?;

    let log = cluster.process("ingester-1")?.log();
    let mut lines = log.lines();
    let warning = lines.find(|line| line.contains("did not acknowledge a write")).context("no warning")?;
    ensure!(warning.contains(r#" tenant=default route="/api/v1/import/prometheus""#), "{warning}");
    Ok(())
}
