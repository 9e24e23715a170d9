//! Shard moves under load: draining nodes while processes are killed, and adding a node.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use serde_json::Value;
use tricord_testkit::{Client, LocalCluster, Shape, eventually};

use super::oracle::{Writer, acknowledges, written};
use super::soak::{at_soak_rates, number};
use super::{BINARY, LIMIT, faces, healthy, status, tricord};

/// Duration of the latency measurements before and after rebalancing.
const QUIET: Duration = Duration::from_secs(20);
/// Rebalancing starts after the cluster has been stable for 30 seconds, and moves one shard per second.
const EVEN_LIMIT: Duration = Duration::from_secs(300);

/// The test continues when the new node has this many in-sync replicas.
const MOVED: usize = 4;

/// Returns the number of in-sync or joining replicas on `node`, and the number of shards with a joining
/// replica on any node.
fn held(status: &Value, node: u64) -> Result<(usize, usize)> {
    let shards = status["shards"].as_array().context("no shards")?;
    let lists = |shard: &Value, list: &str| shard[list].as_array().cloned().unwrap_or_default();
    let holds =
        |shard: &&Value| ["in_sync", "joining"].iter().any(|list| lists(shard, list).contains(&node.into()));
    let joining = shards.iter().filter(|shard| !lists(shard, "joining").is_empty());
    Ok((shards.iter().filter(holds).count(), joining.count()))
}

/// Starts draining a node, or cancels the drain if `undo` is set.
async fn drain(metadata: &str, node: u64, undo: bool) -> Result<()> {
    let node = node.to_string();
    let mut args = vec!["cluster", "drain", &node, "--metadata", metadata, "--no-wait"];
    args.extend(undo.then_some("--undo"));
    tricord(&args).await.map(drop)
}

/// In each round, drains a random node and kills a random process during the drain.
async fn run(rounds: u64, seed: u64, write: fn(Client) -> Writer) -> Result<()> {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut cluster = LocalCluster::start(BINARY, &Shape { data_nodes: 4, ..Shape::default() }).await?;
    let (ingester, proxy) = faces(&cluster)?;
    let metadata = cluster.metadata_addresses();
    let writer = write(ingester.clone());
    eventually(LIMIT, || written(proxy.clone())).await?;
    for round in 0..rounds {
        let what = format!("round {round} of seed {seed}");
        eventually(LIMIT, || healthy(&metadata)).await.with_context(|| format!("before {what}"))?;
        let leaver = format!("querier-{}", rng.random_range(1..=4));
        let id = cluster.member(&leaver)?.id;
        drain(&metadata, id, false).await.with_context(|| what.clone())?;
        // Wait for a random time, so that the kill hits a different step of the move in each round.
        let began = Instant::now();
        let wait = Duration::from_millis(rng.random_range(0..1_500));
        eventually(LIMIT, async || {
            let (left, moving) = held(&status(&metadata).await?, id)?;
            ensure!(
                began.elapsed() >= wait && (moving > 0 || left == 0),
                "{left} left, {moving} on their way"
            );
            Ok(())
        })
        .await
        .with_context(|| what.clone())?;
        let victim = match rng.random_range(0..6) {
            0 => "metadata-1".to_owned(),
            1 => leaver.clone(),
            _ => format!("querier-{}", rng.random_range(1..=4)),
        };
        cluster.kill(&victim).await?;
        let context = || format!("{what}: {victim} is dead while {leaver} is emptied");
        eventually(LIMIT, || acknowledges(&ingester)).await.with_context(context)?;
        cluster.restart(&victim).await.with_context(context)?;
        eventually(LIMIT, async || {
            let (left, _) = held(&status(&metadata).await?, id)?;
            ensure!(left == 0, "{leaver} still holds {left} shards");
            Ok(())
        })
        .await
        .with_context(context)?;
        eventually(LIMIT, || healthy(&metadata)).await.with_context(context)?;
        drain(&metadata, id, true).await?;
    }
    let written = writer.finish().await?;
    eventually(LIMIT, || written.check_kept(&proxy)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_survives_the_death_of_whoever_takes_part() -> Result<()> {
    run(2, 1, Writer::start).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "minutes: make soak"]
async fn many_moves() -> Result<()> {
    run(number("SOAK_MOVES", 20), number("SOAK_SEED", 1), at_soak_rates).await
}

/// A node joins a cluster of three under load and takes over replicas. No data is lost or duplicated.
#[tokio::test(flavor = "multi_thread")]
async fn what_moves_to_a_new_node_is_there_once() -> Result<()> {
    let mut shape = Shape::default();
    shape.flags.push("--metadata-service-calm-after=1s".to_owned());
    let mut cluster = LocalCluster::start(BINARY, &shape).await?;
    let (ingester, proxy) = faces(&cluster)?;
    let metadata = cluster.metadata_addresses();
    let writer = Writer::start(ingester);
    eventually(LIMIT, || written(proxy.clone())).await?;
    let name = cluster.add_node().await?;
    let id = cluster.member(&name)?.id;
    eventually(EVEN_LIMIT, async || {
        let status = status(&metadata).await?;
        let shards = status["shards"].as_array().context("no shards")?;
        let has_it =
            |shard: &&Value| shard["in_sync"].as_array().is_some_and(|nodes| nodes.contains(&id.into()));
        let held = shards.iter().filter(has_it).count();
        ensure!(held >= MOVED, "{name} has {held} shards");
        Ok(())
    })
    .await?;
    let written = writer.finish().await?;
    // Kill one of the original nodes, so that queries are more likely to read the moved replicas.
    cluster.kill("querier-1").await?;
    eventually(LIMIT, || written.check_kept(&proxy)).await
}

/// Waits for [`BASELINE_DURATION`]. It polls the cluster status as often as the test does during rebalancing,
/// so that the latencies are comparable.
async fn quiet(metadata: &str) -> Result<()> {
    let began = Instant::now();
    eventually(LIMIT, async || {
        status(metadata).await?;
        ensure!(began.elapsed() >= QUIET, "the quiet is being measured");
        Ok(())
    })
    .await
}

/// A fourth node joins under load. Replicas are rebalanced without failed writes, and the test prints the
/// effect on write latency.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "minutes: make soak"]
async fn a_fourth_node() -> Result<()> {
    let mut cluster = LocalCluster::start(BINARY, &Shape::default()).await?;
    let (ingester, proxy) = faces(&cluster)?;
    let metadata = cluster.metadata_addresses();
    let writer = at_soak_rates(ingester.clone());
    eventually(LIMIT, || written(proxy.clone())).await?;
    eventually(LIMIT, || healthy(&metadata)).await?;
    let began = Instant::now();
    quiet(&metadata).await?;
    let (added, name) = (Instant::now(), cluster.add_node().await?);
    let id = cluster.member(&name)?.id;
    eventually(EVEN_LIMIT, async || {
        let status = status(&metadata).await?;
        let shards = status["shards"].as_array().context("no shards")?.len();
        let (held, moving) = held(&status, id)?;
        // Each shard has three replicas, spread over four nodes.
        ensure!(
            moving == 0 && held >= shards * 3 / 4,
            "{name} holds {held} of {shards}, {moving} on their way"
        );
        Ok(())
    })
    .await?;
    eventually(LIMIT, || healthy(&metadata)).await?;
    let evened = Instant::now();
    quiet(&metadata).await?;
    let after = Instant::now();
    let written = writer.finish().await?;
    written.check_kept(&proxy).await?;
    let p99 = [(began, added), (added, evened), (evened, after)].map(|(from, to)| written.p99(from, to));
    println!(
        "a fourth node: {} samples, {} writes refused; evened out after {:?}; p99 of a write before, meanwhile and \
         afterwards {p99:?}; the longest wait {:?}",
        written.samples(),
        written.refusals.len(),
        evened - added,
        written.longest_gap(added, evened)
    );
    ensure!(written.refusals.is_empty(), "writes were refused: {:?}", written.refusals.first());
    Ok(())
}
