//! Tests of the cold tier. Most of them send the same data to a server with cold storage and to a reference server
//! without it, and compare the responses byte by byte.
//!
//! A merge also moves all days that are due to cold storage, and cleaning the tombstones also rewrites the objects
//! that have deleted data.

mod batch;
mod bucket;
mod comparison;
mod costs;
mod crashes;
mod directory;
mod equivalence;
mod outages;
mod ownership;
mod recovery;
mod s3_proxy;
pub(crate) mod tenant_deletion;

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use tricord_testkit::{ClusterTopology, LocalCluster, TestClient, eventually};

use crate::BINARY;
use crate::all_signals_fixture::write_config;
use crate::traces::span_metrics::SHORT_INTERVAL_FLAG;

const TIMEOUT: Duration = Duration::from_secs(60);
/// Makes data nodes delete unused objects soon, but not before all replicas have stopped using them.
const SHORT_DELETE_DELAY_FLAG: &str = "--querier-cold-delete-delay=3s";
/// Pending span metrics keep flushed entries in the WAL, which delays cleanups and makes restarts replay them.
const SPAN_METRICS_FLAGS: [&str; 2] = ["--querier-span-metrics-enabled=true", SHORT_INTERVAL_FLAG];

/// Writes a settings file into `dir`, and returns the flags that all servers of a test share.
fn shared_flags(dir: &Path) -> Result<Vec<String>> {
    let config = dir.join("tricord.yaml");
    write_config(&config, "30d", "400d")?;
    let flags = [
        "--own-telemetry=false",
        "--proxy-enable-admin-api=true",
        // A hedged request would read the same objects on a second replica.
        "--proxy-hedge-after=0",
        // Recent span metrics depend on timing, so they would differ between two servers.
        "--querier-span-metrics-enabled=false",
    ];
    Ok(flags.map(str::to_owned).into_iter().chain([format!("--config={}", config.display())]).collect())
}

/// Returns a topology in which each of three data nodes has all shards.
fn three_replicas(shards: u32) -> ClusterTopology {
    ClusterTopology { metadata: 1, shards, flags: Vec::new(), ..ClusterTopology::default() }
}

fn data_node_clients(cluster: &LocalCluster) -> Vec<TestClient> {
    let nodes = cluster.members().filter(|member| member.role == "querier");
    nodes.map(|member| TestClient::new(&member.http)).collect()
}

/// Checks that each node refers to at least `min_objects` objects, and has no unfinished move.
async fn check_moved(nodes: &[TestClient], min_objects: usize) -> Result<()> {
    for node in nodes {
        let moving_days = node.sum_metric("tricord_cold_moving_days").await?;
        let objects = node.sum_metric("tricord_cold_objects").await?;
        ensure!(
            moving_days == 0.0 && objects >= min_objects as f64,
            "{} has {objects} of {min_objects} objects, and {moving_days} days are moving",
            node.url("")
        );
    }
    Ok(())
}

/// Moves all old data to cold storage, and waits until `nodes` have replaced their local copies.
pub(crate) async fn move_to_cold(
    reader: &TestClient,
    nodes: &[TestClient],
    min_objects: usize,
) -> Result<()> {
    eventually(TIMEOUT, || async {
        reader.admin("merge").await?;
        check_moved(nodes, min_objects).await
    })
    .await
}
