//! A network link that adds 500 ms of latency, or drops large packets.

use std::time::Duration;

use anyhow::{Context, Result};
use tricord_testkit::{ClusterTopology, LocalCluster, SlowLink, eventually};

use super::oracle::{OracleWriter, check_readable, write_probe};
use super::{
    BINARY, QUICK_RECOVERY_FLAGS, TIMEOUT, check_healthy, check_not_in_sync, check_reported, find_primary,
    ingester_and_proxy,
};

const LINK_DELAY: Duration = Duration::from_millis(500);

/// Starts a cluster in which all calls to one data node pass through a link. Also returns the ID of that node.
async fn start_cluster_with_link() -> Result<(LocalCluster, SlowLink, u64)> {
    let mut topology = ClusterTopology::default();
    topology.flags.extend(QUICK_RECOVERY_FLAGS.map(str::to_owned));
    let mut cluster = LocalCluster::start(BINARY, &topology).await?;
    let metadata = cluster.metadata_addresses();

    let slow = cluster.member("querier-3")?.clone();
    let link = SlowLink::start(slow.rpc.as_deref().context("the data node has no RPC address")?).await?;
    cluster.process("querier-3")?.terminate(Duration::from_secs(60)).await?;
    cluster.restart_with("querier-3", &[], &[&format!("--advertise={}", link.address())]).await?;

    eventually(TIMEOUT, || check_healthy(&metadata)).await?;
    let address = link.address().to_string();
    eventually(TIMEOUT, || find_primary(&metadata, &address)).await?;
    Ok((cluster, link, slow.id))
}

/// A node with a slow link still responds, but delays every write while it is in sync. It must be removed
/// from all in-sync sets, and rejoin when the link recovers.
#[tokio::test(flavor = "multi_thread")]
async fn node_with_slow_link_leaves_in_sync_sets_until_it_recovers() -> Result<()> {
    let (cluster, link, node) = start_cluster_with_link().await?;
    let (ingester, proxy) = ingester_and_proxy(&cluster)?;
    let metadata = cluster.metadata_addresses();
    let writer = OracleWriter::with_rate(ingester.clone(), 2_000.0).await?;
    eventually(TIMEOUT, || check_readable(proxy.clone())).await?;

    link.set_delay(LINK_DELAY);
    eventually(TIMEOUT, || check_not_in_sync(&metadata, node)).await?;
    eventually(TIMEOUT, || write_probe(&ingester)).await?;

    link.set_delay(Duration::ZERO);
    eventually(TIMEOUT, || check_healthy(&metadata)).await.context("after the link recovered")?;
    writer.finish().await?.check_stored_when_leased(&proxy).await
}

/// Small probes and lease heartbeats reach the node, but writes do not.
#[tokio::test(flavor = "multi_thread")]
async fn node_with_wrong_mtu_is_demoted_until_it_recovers() -> Result<()> {
    let (cluster, link, node) = start_cluster_with_link().await?;
    let ingester = cluster.ingester()?;
    let metadata = cluster.metadata_addresses();
    let message = [link.address(), "is demoted", "MTU"];
    let lines: String = (0..2_000).map(|n| format!("large{{n=\"{n}\"}} 1\n")).collect();

    link.set_drops_large_packets(true);
    eventually(TIMEOUT, || ingester.import(&lines)).await?;
    eventually(TIMEOUT, || check_reported(&metadata, &message)).await?;
    eventually(TIMEOUT, || check_not_in_sync(&metadata, node)).await?;

    link.set_drops_large_packets(false);
    eventually(TIMEOUT, || check_healthy(&metadata)).await.context("after the link recovered")
}
