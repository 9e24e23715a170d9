//! Shard moves under load: draining nodes while processes are killed, and adding a node.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use serde_json::Value;
use tricord_testkit::{ClusterTopology, LocalCluster, TestClient, env_number, eventually};

use super::oracle::{OracleWriter, check_readable, write_probe};
use super::soak::start_soak_writer;
use super::{BINARY, TIMEOUT, check_healthy, cluster_status, ingester_and_proxy, run_tricord};

/// Duration of the latency measurements before and after rebalancing.
const BASELINE_DURATION: Duration = Duration::from_secs(20);
/// Rebalancing starts after the cluster has been stable for 30 seconds, and moves one shard per second.
const REBALANCE_TIMEOUT: Duration = Duration::from_secs(300);

/// The test continues when the new node has this many in-sync replicas.
const MIN_MOVED_REPLICAS: usize = 4;

/// Returns the number of in-sync or joining replicas on `node`, and the number of shards with a joining
/// replica on any node.
fn replica_counts(status: &Value, node: u64) -> Result<(usize, usize)> {
    let shards = status["shards"].as_array().context("no shards")?;
    let nodes_in = |shard: &Value, list: &str| shard[list].as_array().cloned().unwrap_or_default();
    let has_replica = |shard: &&Value| {
        ["in_sync", "joining"].iter().any(|list| nodes_in(shard, list).contains(&node.into()))
    };
    let joining = shards.iter().filter(|shard| !nodes_in(shard, "joining").is_empty());
    Ok((shards.iter().filter(has_replica).count(), joining.count()))
}

/// Starts draining a node, or cancels the drain if `undo` is set.
async fn drain(metadata: &str, node: u64, undo: bool) -> Result<()> {
    let node = node.to_string();
    let mut args = vec!["cluster", "drain", &node, "--metadata", metadata, "--no-wait"];
    args.extend(undo.then_some("--undo"));
    run_tricord(&args).await.map(drop)
}

/// In each round, drains a random node and kills a random process during the drain.
async fn drain_with_kills(
    rounds: u64,
    seed: u64,
    start_writer: impl AsyncFnOnce(TestClient) -> Result<OracleWriter>,
) -> Result<()> {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut cluster =
        LocalCluster::start(BINARY, &ClusterTopology { data_nodes: 4, ..ClusterTopology::default() }).await?;
    let (ingester, proxy) = ingester_and_proxy(&cluster)?;
    let metadata = cluster.metadata_addresses();
    let writer = start_writer(ingester.clone()).await?;
    eventually(TIMEOUT, || check_readable(proxy.clone())).await?;
    for round in 0..rounds {
        let description = format!("round {round} of seed {seed}");
        eventually(TIMEOUT, || check_healthy(&metadata))
            .await
            .with_context(|| format!("before {description}"))?;
        let draining = format!("querier-{}", rng.random_range(1..=4));
        let id = cluster.member(&draining)?.id;
        drain(&metadata, id, false).await.with_context(|| description.clone())?;
        // Wait for a random time, so that the kill hits a different step of the move in each round.
        let started = Instant::now();
        let wait = Duration::from_millis(rng.random_range(0..1_500));
        eventually(TIMEOUT, async || {
            let (remaining, moving) = replica_counts(&cluster_status(&metadata).await?, id)?;
            ensure!(
                started.elapsed() >= wait && (moving > 0 || remaining == 0),
                "{remaining} replicas remaining, {moving} moving"
            );
            Ok(())
        })
        .await
        .with_context(|| description.clone())?;
        let victim = match rng.random_range(0..6) {
            0 => "metadata-1".to_owned(),
            1 => draining.clone(),
            _ => format!("querier-{}", rng.random_range(1..=4)),
        };
        cluster.kill(&victim).await?;
        let context = || format!("{description}: {victim} was killed while {draining} was draining");
        eventually(TIMEOUT, || write_probe(&ingester)).await.with_context(context)?;
        cluster.restart(&victim).await.with_context(context)?;
        eventually(TIMEOUT, async || {
            let (remaining, _) = replica_counts(&cluster_status(&metadata).await?, id)?;
            ensure!(remaining == 0, "{draining} still holds {remaining} shards");
            Ok(())
        })
        .await
        .with_context(context)?;
        eventually(TIMEOUT, || check_healthy(&metadata)).await.with_context(context)?;
        drain(&metadata, id, true).await?;
    }
    let ack_log = writer.finish().await?;
    eventually(TIMEOUT, || ack_log.check_stored(&proxy)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn shard_moves_survive_process_kills() -> Result<()> {
    drain_with_kills(2, 1, OracleWriter::start).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak test"]
async fn many_shard_moves_survive_process_kills() -> Result<()> {
    drain_with_kills(env_number("SOAK_MOVES", 20), env_number("SOAK_SEED", 1), start_soak_writer).await
}

/// A node joins a cluster of three under load and takes over replicas. No data is lost or duplicated.
#[tokio::test(flavor = "multi_thread")]
async fn data_moved_to_new_node_is_stored_once() -> Result<()> {
    let mut topology = ClusterTopology::default();
    topology.flags.push("--metadata-service-calm-after=1s".to_owned());
    let mut cluster = LocalCluster::start(BINARY, &topology).await?;
    let (ingester, proxy) = ingester_and_proxy(&cluster)?;
    let metadata = cluster.metadata_addresses();
    let writer = OracleWriter::start(ingester).await?;
    eventually(TIMEOUT, || check_readable(proxy.clone())).await?;
    let name = cluster.add_node().await?;
    let id = cluster.member(&name)?.id;
    eventually(REBALANCE_TIMEOUT, async || {
        let status = cluster_status(&metadata).await?;
        let shards = status["shards"].as_array().context("no shards")?;
        let has_replica =
            |shard: &&Value| shard["in_sync"].as_array().is_some_and(|nodes| nodes.contains(&id.into()));
        let replicas = shards.iter().filter(has_replica).count();
        ensure!(replicas >= MIN_MOVED_REPLICAS, "{name} has {replicas} shards");
        Ok(())
    })
    .await?;
    let ack_log = writer.finish().await?;
    // Kill one of the original nodes, so that queries are more likely to read the moved replicas.
    cluster.kill("querier-1").await?;
    eventually(TIMEOUT, || ack_log.check_stored(&proxy)).await
}

/// Waits for [`BASELINE_DURATION`]. It polls the cluster status as often as the test does during rebalancing,
/// so that the latencies are comparable.
async fn run_baseline(metadata: &str) -> Result<()> {
    let started = Instant::now();
    eventually(TIMEOUT, async || {
        cluster_status(metadata).await?;
        ensure!(started.elapsed() >= BASELINE_DURATION, "the baseline measurement is still running");
        Ok(())
    })
    .await
}

/// A fourth node joins under load. Replicas are rebalanced without failed writes, and the test prints the
/// effect on write latency.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak test"]
async fn adding_a_node_rebalances_without_rejecting_writes() -> Result<()> {
    let mut cluster = LocalCluster::start(BINARY, &ClusterTopology::default()).await?;
    let (ingester, proxy) = ingester_and_proxy(&cluster)?;
    let metadata = cluster.metadata_addresses();
    let writer = start_soak_writer(ingester.clone()).await?;
    eventually(TIMEOUT, || check_readable(proxy.clone())).await?;
    eventually(TIMEOUT, || check_healthy(&metadata)).await?;
    let started = Instant::now();
    run_baseline(&metadata).await?;
    let (added, name) = (Instant::now(), cluster.add_node().await?);
    let id = cluster.member(&name)?.id;
    eventually(REBALANCE_TIMEOUT, async || {
        let status = cluster_status(&metadata).await?;
        let shards = status["shards"].as_array().context("no shards")?.len();
        let (replicas, moving) = replica_counts(&status, id)?;
        // Each shard has three replicas, spread over four nodes.
        ensure!(
            moving == 0 && replicas >= shards * 3 / 4,
            "{name} holds {replicas} of {shards} shards, {moving} moving"
        );
        Ok(())
    })
    .await?;
    eventually(TIMEOUT, || check_healthy(&metadata)).await?;
    let rebalanced = Instant::now();
    run_baseline(&metadata).await?;
    let finished = Instant::now();
    let ack_log = writer.finish().await?;
    ack_log.check_stored_when_leased(&proxy).await?;
    let p99 = [(started, added), (added, rebalanced), (rebalanced, finished)]
        .map(|(from, to)| ack_log.p99_latency(from, to));
    println!(
        "adding a fourth node: {} samples, {} writes rejected; rebalanced after {:?}; p99 write latency \
         before, during and after: {p99:?}; longest write gap: {:?}",
        ack_log.sample_count(),
        ack_log.errors.len(),
        rebalanced - added,
        ack_log.longest_gap(added, rebalanced)
    );
    ensure!(ack_log.errors.is_empty(), "writes were rejected: {:?}", ack_log.errors.first());
    Ok(())
}
