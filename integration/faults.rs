//! Fault injection on real processes under load. Acknowledged writes must survive, and the cluster must
//! recover automatically.
//!
//! The short tests run with `make test`, and the long ones with `make soak`.

mod checksums;
mod clocks;
mod corruption;
mod disk_full;
mod disks;
mod group_commit;
pub(crate) mod log_oracle;
mod logs;
mod mixed;
mod network;
pub(crate) mod oracle;
mod overload;
mod partitions;
mod processes;
mod rolling_upgrade;
mod sender_group;
mod shard_moves;
mod slow_network;
pub(crate) mod small_disk;
mod soak;
mod spans;
mod traces;

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tricord_testkit::{LocalCluster, TestClient, eventually};

use crate::BINARY;

const TIMEOUT: Duration = Duration::from_secs(90);

/// Runs the binary and returns its stdout. If it fails, the error contains its stderr.
pub(crate) async fn run_tricord(args: &[&str]) -> Result<String> {
    let output = tokio::process::Command::new(BINARY).args(args).output().await?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

/// Moves the replicas of a data node to a new node, and waits until the old node has dropped them.
pub(crate) async fn replace_data_node(cluster: &mut LocalCluster, name: &str) -> Result<()> {
    let node = cluster.member(name)?.id.to_string();
    let metadata = cluster.metadata_addresses();

    cluster.add_node().await?;
    let drain = ["cluster", "drain", &node, "--metadata", &metadata];
    eventually(TIMEOUT, || run_tricord(&drain)).await?;

    // A node drops its moved shards at startup, and then once a minute.
    cluster.kill(name).await?;
    cluster.restart(name).await?;
    let process = &*cluster.process(name)?;
    eventually(TIMEOUT, || async {
        process.log().contains("dropped shards that have moved").then_some(()).context("no shard was dropped")
    })
    .await
}

/// Returns the output of `tricord cluster status --json`.
pub(crate) async fn cluster_status(metadata: &str) -> Result<serde_json::Value> {
    Ok(serde_json::from_str(&run_tricord(&["cluster", "status", "--json", "--metadata", metadata]).await?)?)
}

/// Checks that `node` is not in the in-sync set of any shard, so that no write waits for it.
async fn check_not_in_sync(metadata: &str, node: u64) -> Result<()> {
    let status = cluster_status(metadata).await?;
    let shards = status["shards"].as_array().context("no shards")?;
    let primary_count = shards.iter().filter(|shard| shard["primary"] == node).count();
    let is_in_sync = |shard: &&serde_json::Value| {
        shard["in_sync"].as_array().is_none_or(|nodes| nodes.contains(&node.into()))
    };
    let in_sync_count = shards.iter().filter(is_in_sync).count();
    ensure!(
        in_sync_count == 0,
        "node {node} is still in sync for {in_sync_count} shards and primary for {primary_count}"
    );
    Ok(())
}

/// Checks that the metadata group reports a primary and a full in-sync set for every shard.
pub(crate) async fn check_healthy(metadata: &str) -> Result<()> {
    let status = cluster_status(metadata).await?;
    let shards = status["shards"].as_array().context("no shards")?;
    let unhealthy = shards.iter().filter(|shard| {
        let in_sync_count = shard["in_sync"].as_array().map_or(0, Vec::len) as u64;
        Some(in_sync_count) != status["replicas"].as_u64() || shard["state"] != "ok"
    });
    let unhealthy = unhealthy.count();
    ensure!(unhealthy == 0 && !shards.is_empty(), "{unhealthy} of {} shards are unhealthy", shards.len());
    Ok(())
}

/// Returns clients for the ingester and the proxy of a local cluster.
fn ingester_and_proxy(cluster: &LocalCluster) -> Result<(TestClient, TestClient)> {
    Ok((cluster.ingester()?, cluster.proxy()?))
}
