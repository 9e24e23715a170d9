//! Fault injection on real processes under load. Acknowledged writes must survive, and the cluster must
//! recover automatically.
//!
//! The short tests run with `make test`, and the long ones with `make soak`.

mod checksums;
mod clocks;
mod corruption;
mod demotion;
mod disk_full;
mod disks;
mod group_commit;
pub(crate) mod log_oracle;
mod logs;
mod long_copies;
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
use tricord_testkit::{LocalCluster, TestClient, eventually, rpc_tls_flag};

use crate::BINARY;

const TIMEOUT: Duration = Duration::from_secs(90);
/// These flags readmit a repaired node and return its primaries within seconds.
const QUICK_RECOVERY_FLAGS: [&str; 2] =
    ["--metadata-service-demotion-backoff=200ms", "--metadata-service-calm-after=2s"];

/// Runs the binary and returns its stdout. If it fails, the error contains its stderr.
pub(crate) async fn run_tricord(args: &[&str]) -> Result<String> {
    let output = tokio::process::Command::new(BINARY).args(args).args(rpc_tls_flag(args)).output().await?;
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

/// Checks that one message of the cluster status contains all `parts`.
async fn check_reported(metadata: &str, parts: &[&str]) -> Result<()> {
    let status = cluster_status(metadata).await?;
    let notes = status["notes"].as_array().context("no notes")?;
    let messages: Vec<&str> =
        notes.iter().chain([&status["headline"]]).filter_map(|text| text.as_str()).collect();
    ensure!(
        messages.iter().any(|text| parts.iter().all(|part| text.contains(part))),
        "{parts:?} is not in {messages:?}"
    );
    Ok(())
}

/// Returns the ID of the data node at `address`, provided that it is the primary of a shard.
async fn find_primary(metadata: &str, address: &str) -> Result<u64> {
    let status = cluster_status(metadata).await?;
    let nodes = status["nodes"].as_array().context("no nodes")?;
    let id = nodes.iter().find(|node| node["rpc"] == address).and_then(|node| node["id"].as_u64());

    let shards = status["shards"].as_array().context("no shards")?;
    id.filter(|id| shards.iter().any(|shard| shard["primary"] == *id))
        .with_context(|| format!("{address} has no primaries"))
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
