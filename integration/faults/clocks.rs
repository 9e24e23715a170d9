//! Wall clocks that jump by an hour while the cluster is under load.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use tricord_testkit::{ClusterTopology, FakeClock, LocalCluster, eventually};

use super::oracle::{OracleWriter, check_readable, write_probe};
use super::{BINARY, TIMEOUT, check_healthy, check_reported, cluster_status, ingester_and_proxy};

/// Duration of each clock offset. It exceeds every lease and the timeout after which a node is considered
/// dead.
const SKEW_DURATION: Duration = Duration::from_secs(5);

async fn shard_epochs(metadata: &str) -> Result<Vec<u64>> {
    let status = cluster_status(metadata).await?;
    let shards = status["shards"].as_array().context("no shards")?;
    shards.iter().map(|shard| shard["epoch"].as_u64().context("no epoch")).collect()
}

/// Leases and heartbeats use monotonic clocks, so no primary changes, queries keep working and no data is
/// lost. A primary whose clock is wrong uses the time of the other data nodes.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs faketime"]
async fn wall_clock_jumps_do_not_affect_leases() -> Result<()> {
    let clock = FakeClock::new()?;
    let mut cluster = LocalCluster::start(BINARY, &ClusterTopology::default()).await?;
    let (ingester, proxy) = ingester_and_proxy(&cluster)?;
    let metadata = cluster.metadata_addresses();
    let wrapper = clock.wrapper();
    // A restarting node hands over its shards. Restart `querier-3` and `querier-1` last, so that `querier-2`,
    // whose clock will jump, becomes the primary of some shards.
    for (name, has_fake_clock) in
        [("metadata-1", true), ("querier-2", true), ("querier-3", false), ("querier-1", false)]
    {
        eventually(TIMEOUT, || check_healthy(&metadata)).await?;
        cluster.process(name)?.terminate(Duration::from_secs(60)).await?;
        cluster.restart_with(name, if has_fake_clock { &wrapper } else { &[] }, &[]).await?;
    }
    eventually(TIMEOUT, || check_healthy(&metadata)).await?;
    let writer = OracleWriter::start(ingester.clone()).await?;
    eventually(TIMEOUT, || check_readable(proxy.clone())).await?;
    let epochs_before = shard_epochs(&metadata).await?;
    for (offset, direction) in [(3600, Some("1h ahead")), (-3600, Some("1h behind")), (0, None)] {
        clock.set_offset(offset)?;
        let started = Instant::now();
        while started.elapsed() < SKEW_DURATION {
            let response = proxy.post_form("/api/v1/query", &[("query", "count(serial)")]).await?;
            let response = response.success().with_context(|| format!("{offset} s"))?.json()?;
            ensure!(response.get("warnings").is_none(), "{offset} s: {response}");
        }
        if let Some(direction) = direction {
            let parts = [cluster.member("querier-2")?.rpc.as_deref().context("no address")?, direction];
            eventually(TIMEOUT, || check_reported(&metadata, &parts)).await?;
        }
        ensure!(shard_epochs(&metadata).await? == epochs_before, "{offset} s: a shard epoch changed");
    }
    eventually(TIMEOUT, || write_probe(&ingester)).await?;
    let ack_log = writer.finish().await?;
    ensure!(ack_log.errors.is_empty(), "a write was rejected: {:?}", ack_log.errors.first());
    ack_log.check_stored_when_leased(&proxy).await
}
