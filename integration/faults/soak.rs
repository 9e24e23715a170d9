//! The long tests of `make soak`: random kills, with the write gap that each one causes, and every kind of
//! partition.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tricord_testkit::{Client, LocalCluster, Shape, eventually};

use super::oracle::{Writer, acknowledges, written};
use super::partitions::{Partition, run};
use super::{BINARY, LIMIT, faces, healthy};

/// Maximum time without an acknowledged write after a primary is killed.
const MOST_WAIT: Duration = Duration::from_secs(6);

/// Returns the value of an environment variable, or `default` if it is unset or not a number.
pub(super) fn number(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(default)
}

/// Starts a writer at the rates of a busy cluster: `SOAK_SAMPLES_PER_S`, `SOAK_LINES_PER_S` and
/// `SOAK_SPANS_PER_S`.
pub(super) fn at_soak_rates(client: Client) -> Writer {
    let names = ["SOAK_SAMPLES_PER_S", "SOAK_LINES_PER_S", "SOAK_SPANS_PER_S"];
    let [samples, lines, spans] = names.map(|name| number(name, 20_000) as f64);
    Writer::at_rates(client, samples, lines, spans)
}

/// Kills a random data node or metadata member `SOAK_KILLS` times under load. `SOAK_SEED` seeds the choice.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "minutes: make soak"]
async fn kills() -> Result<()> {
    let (rounds, seed) = (number("SOAK_KILLS", 100), number("SOAK_SEED", 1));
    let mut rng = StdRng::seed_from_u64(seed);
    let mut cluster = LocalCluster::start(BINARY, &Shape::default()).await?;
    let (ingester, proxy) = faces(&cluster)?;
    let metadata = cluster.metadata_addresses();
    let began = Instant::now();
    let writer = at_soak_rates(ingester.clone());
    eventually(LIMIT, || written(proxy.clone())).await?;
    let mut primaries_lost = Vec::new();
    let mut killed = BTreeSet::new();
    for round in 0..rounds {
        eventually(LIMIT, || healthy(&metadata)).await.with_context(|| format!("before round {round}"))?;
        // Each data node is the primary of some shards, so killing any data node causes a failover.
        let role = if rng.random_bool(0.75) { "querier" } else { "metadata" };
        let name = format!("{role}-{}", rng.random_range(1..=3));
        let at = Instant::now();
        cluster.kill(&name).await?;
        eventually(LIMIT, || acknowledges(&ingester)).await.with_context(|| format!("{name} is dead"))?;
        if role == "querier" {
            primaries_lost.push((at, Instant::now()));
        }
        let asked =
            proxy.post_form("/api/v1/query", &[("query", "count(serial)")]).await?.success()?.json()?;
        ensure!(asked.get("warnings").is_none(), "copies remain, yet {asked}");
        cluster.restart(&name).await?;
        killed.insert(name);
    }
    let written = writer.finish().await?;
    eventually(LIMIT, || written.check_kept(&proxy)).await?;
    let mut gaps: Vec<Duration> =
        primaries_lost.iter().map(|(from, to)| written.longest_gap(*from, *to)).collect();
    gaps.sort_unstable();
    let (median, worst) = (gaps.get(gaps.len() / 2), gaps.last());
    println!(
        "{rounds} kills of {killed:?}, {} with a loss of primaries: median {median:?}, worst {worst:?} without a \
         write; {} samples acknowledged, {:.0} a second, {} writes refused",
        gaps.len(),
        written.samples(),
        written.samples() as f64 / began.elapsed().as_secs_f64(),
        written.refusals.len()
    );
    ensure!(worst.is_none_or(|worst| *worst <= MOST_WAIT), "the worst is above {MOST_WAIT:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "minutes, and needs root: make soak"]
async fn partitions() -> Result<()> {
    run(&Partition::ALL).await
}
