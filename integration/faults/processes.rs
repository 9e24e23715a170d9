//! Processes that shut down, are paused, or lose their disk.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use tricord_testkit::{ClusterTopology, LocalCluster, TestClient, eventually};

use super::oracle::{OracleWriter, check_readable, write_probe};
use super::small_disk::SmallDisk;
use super::{BINARY, TIMEOUT, check_healthy, cluster_status, ingester_and_proxy};

/// No write fails during a rolling restart, because each node hands over its shards before it stops.
#[tokio::test(flavor = "multi_thread")]
async fn rolling_restart_rejects_no_writes() -> Result<()> {
    let mut cluster = LocalCluster::start(BINARY, &ClusterTopology::default()).await?;
    let (ingester, proxy) = ingester_and_proxy(&cluster)?;
    let metadata = cluster.metadata_addresses();
    let writer = OracleWriter::start(ingester).await?;
    eventually(TIMEOUT, || check_readable(proxy.clone())).await?;
    let mut shutdown_periods = Vec::new();
    for node in ["querier-1", "querier-2", "querier-3"] {
        eventually(TIMEOUT, || check_healthy(&metadata)).await?;
        let process = cluster.process(node)?;
        let stopped = Instant::now();
        process.terminate(Duration::from_secs(60)).await?;
        shutdown_periods.push((stopped, Instant::now()));
        let log = process.log();
        ensure!(log.contains("handed over shards to other nodes"), "{node} did not hand over its shards");
        cluster.restart(node).await?;
    }
    eventually(TIMEOUT, || check_healthy(&metadata)).await?;
    let ack_log = writer.finish().await?;
    for (from, to) in shutdown_periods {
        println!("longest write gap during a shutdown: {:?}", ack_log.longest_gap(from, to));
    }
    ensure!(ack_log.errors.is_empty(), "writes were rejected: {:?}", ack_log.errors);
    ack_log.check_stored_when_leased(&proxy).await
}

/// Replaces every disk in turn, and relies only on readiness, as Kubernetes does.
#[tokio::test(flavor = "multi_thread")]
async fn node_on_an_empty_disk_is_ready_only_after_the_rebuild() -> Result<()> {
    let topology = ClusterTopology { metadata: 1, shards: 4, ..ClusterTopology::default() };
    let mut cluster = LocalCluster::start(BINARY, &topology).await?;
    let (ingester, proxy) = ingester_and_proxy(&cluster)?;
    let metadata = cluster.metadata_addresses();
    eventually(TIMEOUT, || check_healthy(&metadata)).await?;
    eventually(TIMEOUT, async || ingester.import("survivor 7\n").await).await?;

    for node in ["querier-1", "querier-2", "querier-3"] {
        cluster.process(node)?.terminate(TIMEOUT).await?;
        std::fs::remove_dir_all(cluster.data_dir().join(node))?;
        cluster.restart(node).await?;

        let status = cluster_status(&metadata).await?;
        let shards = status["shards"].as_array().context("no shards")?;
        let is_rebuilt = shards.iter().all(|shard| shard["in_sync"].as_array().map(Vec::len) == Some(3));
        ensure!(is_rebuilt, "{node} is ready before the rebuild has finished: {status}");
    }

    ensure!(eventually(TIMEOUT, || proxy.value("survivor", None)).await? == 7.0);
    Ok(())
}

/// A node that was paused for longer than its leases does not serve stale data.
#[tokio::test(flavor = "multi_thread")]
async fn paused_node_is_fenced_after_resuming() -> Result<()> {
    let mut cluster = LocalCluster::start(BINARY, &ClusterTopology::default()).await?;
    let (ingester, proxy) = ingester_and_proxy(&cluster)?;
    let metadata = cluster.metadata_addresses();
    let writer = OracleWriter::start(ingester.clone()).await?;
    eventually(TIMEOUT, || check_readable(proxy.clone())).await?;
    for node in ["querier-2", "metadata-1"] {
        cluster.process(node)?.pause()?;
        eventually(TIMEOUT, || write_probe(&ingester))
            .await
            .with_context(|| format!("while {node} is paused"))?;
        let response =
            proxy.post_form("/api/v1/query", &[("query", "count(serial)")]).await?.success()?.json()?;
        ensure!(
            response.get("warnings").is_none(),
            "unexpected warnings although replicas remain: {response}"
        );
        cluster.process(node)?.resume()?;
        // Every query must see the latest acknowledged write, even right after the node resumes.
        for round in 0..50 {
            let marker = format!("woken_{}{round}", node.replace('-', "_"));
            ingester.import(&format!("{marker} {round}\n")).await.with_context(|| marker.clone())?;
            let value = proxy.value(&format!("{marker} or vector(-1)"), None).await?;
            ensure!(value == f64::from(round), "{marker} was acknowledged, but the query returned {value}");
        }
        eventually(TIMEOUT, || check_healthy(&metadata)).await?;
    }
    writer.finish().await?.check_stored_when_leased(&proxy).await
}

/// A node that lost its disk rejoins as a new node. When its new disk is full, writes continue without it and
/// no data is lost.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs user namespaces"]
async fn cluster_survives_lost_disk_and_full_disk() -> Result<()> {
    let topology = ClusterTopology { flags: fast_replacement_flags(), ..ClusterTopology::default() };
    let mut cluster = LocalCluster::start(BINARY, &topology).await?;
    let (ingester, proxy) = ingester_and_proxy(&cluster)?;
    let metadata = cluster.metadata_addresses();
    let writer = OracleWriter::start(ingester.clone()).await?;
    eventually(TIMEOUT, || check_readable(proxy.clone())).await?;
    cluster.kill("querier-3").await?;
    let disk = SmallDisk::mount(96).await?;
    disk.respawn_member(&mut cluster, "querier-3")?;
    let node = TestClient::new(&cluster.member("querier-3")?.http);
    // The lost node is considered gone after two seconds, and the new node replaces it.
    eventually(TIMEOUT, || check_healthy(&metadata)).await.context("replacing the lost replicas")?;
    eventually(TIMEOUT, || node.ready()).await?;

    disk.fill()?;
    eventually(TIMEOUT, || write_probe(&ingester)).await.context("writing while a disk is full")?;
    for _ in 0..20 {
        eventually(TIMEOUT, || write_probe(&ingester)).await.context("writing while a disk is full")?;
    }
    cluster.kill("querier-3").await?;
    // The node returns to its original data directory, with the identity that was marked as gone.
    cluster.restart("querier-3").await?;
    eventually(TIMEOUT, || check_healthy(&metadata))
        .await
        .context("after restarting on the original disk")?;
    writer.finish().await?.check_stored_when_leased(&proxy).await
}

/// Returns flags that replace a node after it has been unreachable for two seconds.
fn fast_replacement_flags() -> Vec<String> {
    let flags = ["--own-telemetry=false", "--node-gone-after=2s"];
    flags.map(str::to_owned).to_vec()
}
