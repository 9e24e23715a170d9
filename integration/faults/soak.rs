//! The long tests of `make soak`: random kills, with the write gap that each one causes, and every kind of
//! partition.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tricord_testkit::{ClusterTopology, LocalCluster, TestClient, env_number, eventually};

use super::oracle::{OracleWriter, check_readable, write_probe};
use super::partitions::{PartitionKind, run_partitions};
use super::{BINARY, TIMEOUT, check_healthy, ingester_and_proxy};

/// Maximum time without an acknowledged write after a primary is killed.
const MAX_WRITE_GAP: Duration = Duration::from_secs(6);

/// Starts a writer at the rates of a busy cluster: `SOAK_SAMPLES_PER_S`, `SOAK_LINES_PER_S` and
/// `SOAK_SPANS_PER_S`.
pub(super) async fn start_soak_writer(client: TestClient) -> Result<OracleWriter> {
    let names = ["SOAK_SAMPLES_PER_S", "SOAK_LINES_PER_S", "SOAK_SPANS_PER_S"];
    let [samples, lines, spans] = names.map(|name| env_number(name, 20_000.0));
    OracleWriter::with_rates(client, samples, lines, spans).await
}

/// Kills a random data node or metadata member `SOAK_KILLS` times under load. `SOAK_SEED` seeds the choice.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak test"]
async fn survives_random_kills() -> Result<()> {
    let (rounds, seed) = (env_number("SOAK_KILLS", 100), env_number("SOAK_SEED", 1));
    let mut rng = StdRng::seed_from_u64(seed);
    let mut cluster = LocalCluster::start(BINARY, &ClusterTopology::default()).await?;
    let (ingester, proxy) = ingester_and_proxy(&cluster)?;
    let metadata = cluster.metadata_addresses();
    let started = Instant::now();
    let writer = start_soak_writer(ingester.clone()).await?;
    eventually(TIMEOUT, || check_readable(proxy.clone())).await?;
    let mut failover_periods = Vec::new();
    let mut killed = BTreeSet::new();
    for round in 0..rounds {
        eventually(TIMEOUT, || check_healthy(&metadata))
            .await
            .with_context(|| format!("before round {round}"))?;
        // Each data node is the primary of some shards, so killing any data node causes a failover.
        let role = if rng.random_bool(0.75) { "querier" } else { "metadata" };
        let name = format!("{role}-{}", rng.random_range(1..=3));
        let killed_at = Instant::now();
        cluster.kill(&name).await?;
        eventually(TIMEOUT, || write_probe(&ingester))
            .await
            .with_context(|| format!("after killing {name}"))?;
        if role == "querier" {
            failover_periods.push((killed_at, Instant::now()));
        }
        let response =
            proxy.post_form("/api/v1/query", &[("query", "count(serial)")]).await?.success()?.json()?;
        ensure!(
            response.get("warnings").is_none(),
            "unexpected warnings although replicas remain: {response}"
        );
        cluster.restart(&name).await?;
        killed.insert(name);
    }
    let ack_log = writer.finish().await?;
    eventually(TIMEOUT, || ack_log.check_stored(&proxy)).await?;
    let mut gaps: Vec<Duration> =
        failover_periods.iter().map(|(from, to)| ack_log.longest_gap(*from, *to)).collect();
    gaps.sort_unstable();
    let (median, worst) = (gaps.get(gaps.len() / 2), gaps.last());
    println!(
        "{rounds} kills of {killed:?}, {} with a failover: median write gap {median:?}, longest \
         {worst:?}; {} samples acknowledged, {:.0} per second, {} writes rejected",
        gaps.len(),
        ack_log.sample_count(),
        ack_log.sample_count() as f64 / started.elapsed().as_secs_f64(),
        ack_log.errors.len()
    );
    ensure!(
        worst.is_none_or(|worst| *worst <= MAX_WRITE_GAP),
        "the longest write gap exceeds {MAX_WRITE_GAP:?}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak test; needs network namespaces"]
async fn survives_all_partition_kinds() -> Result<()> {
    run_partitions(&PartitionKind::ALL).await
}
