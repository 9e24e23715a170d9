//! Part `copies`: measures the cost of replication by writing the same load to clusters with one and with
//! three replicas per shard.

use std::path::Path;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use serde::Serialize;
use tricord_testkit::{ClusterTopology, LocalCluster, TestClient};

use crate::ingest::{self, AckStats, SCRAPES_PER_BATCH, ScenarioLoad};
use crate::load::{LoadScenario, WriteProtocol};
use crate::proc;

const DATA_NODES: u16 = 3;

/// Measurements of one ingestion round on a cluster.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct ReplicationRound {
    /// Replicas per shard.
    #[serde(rename = "copies")]
    pub(crate) replicas: u32,
    pub(crate) samples: u64,
    pub(crate) wall_s: f64,
    /// CPU time of all cluster processes, per million samples.
    pub(crate) cpu_s_per_million: f64,
    /// The data nodes' share of `cpu_s_per_million`.
    pub(crate) data_nodes_s_per_million: f64,
    pub(crate) samples_per_s: f64,
    pub(crate) ack_p50_ms: f64,
    pub(crate) ack_p99_ms: f64,
}

/// Returns the total CPU time of the members with `role`, or of all members if `role` is empty.
fn cpu_s(cluster: &LocalCluster, role: &str) -> Result<f64> {
    let members = cluster.members().filter(|member| role.is_empty() || member.role == role);
    members.map(|member| proc::cpu_s(member.pid)).sum()
}

/// Starts a cluster of three data nodes with `replicas` replicas per shard.
///
/// # Errors
/// Fails if the cluster does not start.
pub(crate) async fn start_cluster(tricord: &Path, replicas: u32) -> Result<LocalCluster> {
    let topology = ClusterTopology {
        data_nodes: DATA_NODES,
        shards: 64,
        replicas,
        min_insync: replicas.min(2),
        flags: vec!["--own-telemetry=false".to_owned(), "--retention=0".to_owned()],
        ..ClusterTopology::default()
    };
    LocalCluster::start(tricord, &topology).await
}

/// Writes a scenario to a new cluster with `replicas` replicas per shard, and measures the cost.
///
/// # Errors
/// Fails if the cluster does not start or does not acknowledge every sample.
pub(crate) async fn run_round(
    tricord: &Path,
    replicas: u32,
    scenario: LoadScenario,
    start_ms: i64,
) -> Result<ReplicationRound> {
    let cluster = start_cluster(tricord, replicas).await?;
    let ingester: TestClient = cluster.ingester()?;
    let mut load = ScenarioLoad::new(scenario, WriteProtocol::V1, start_ms);
    let mut batches = Vec::new();
    while let Some(batch) = load.next_batch(SCRAPES_PER_BATCH)? {
        batches.push(batch);
    }
    let (started, cpu_before, nodes_before) =
        (Instant::now(), cpu_s(&cluster, "")?, cpu_s(&cluster, "querier")?);
    let mut acks = AckStats::default();
    for batch in batches {
        ingest::send_batch_to(&ingester, WriteProtocol::V1, batch, &mut acks)
            .await
            .context("cannot write to the cluster")?;
    }
    let wall_s = started.elapsed().as_secs_f64();
    let million_samples = scenario.samples() as f64 / 1e6;
    let (total_cpu_s, nodes_cpu_s) =
        (cpu_s(&cluster, "")? - cpu_before, cpu_s(&cluster, "querier")? - nodes_before);
    ensure!(acks.samples == scenario.samples(), "the cluster acknowledged only {} samples", acks.samples);
    let samples = acks.samples;
    let (ack_p50_ms, ack_p99_ms) = acks.p50_and_p99_ms();
    Ok(ReplicationRound {
        replicas,
        samples,
        wall_s,
        cpu_s_per_million: total_cpu_s / million_samples,
        data_nodes_s_per_million: nodes_cpu_s / million_samples,
        samples_per_s: samples as f64 / wall_s,
        ack_p50_ms,
        ack_p99_ms,
    })
}
