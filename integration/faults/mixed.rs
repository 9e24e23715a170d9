//! Random rounds of kills, wrong retention flags, clock jumps and full disks under load.
//!
//! Each round injects its faults, undoes them and waits for the cluster to recover automatically. Old data is
//! verified during and after every round, and all acknowledged writes are verified at the end.

mod history;
mod target;

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tricord_testkit::{ClusterTopology, LocalCluster, TestClient, TestStream, env_number, eventually};

use self::history::HistoryOracle;
use self::target::{FaultKind, FaultTarget, RETENTION_FLAG};
use super::oracle::{AckLog, OracleWriter, check_readable, now_ms, write_probe};
use super::{BINARY, TIMEOUT, check_healthy, ingester_and_proxy};

/// Leases and write timeouts are short, so that a round takes a few seconds.
const FLAGS: [&str; 7] = [
    RETENTION_FLAG,
    "--own-telemetry=false",
    "--querier-lease=1s",
    "--querier-grace=1250ms",
    "--querier-follower-timeout=1s",
    "--metadata-service-node-lease=1500ms",
    "--ingester-request-timeout=2s",
];
const DATA_NODES: [&str; 3] = ["querier-1", "querier-2", "querier-3"];
/// Longer than the leases and the store's maintenance interval.
const MAX_FAULT_DURATION: Duration = Duration::from_secs(3);
/// Timeout of the requests that may fail during a fault.
const FAULT_REQUEST_TIMEOUT: Duration = Duration::from_millis(500);
const READ_INTERVAL: Duration = Duration::from_millis(100);
const BASE_DISK_MIB: usize = 192;
/// Each disk must hold the WAL of the whole test, which stays below the size that forces a flush.
const DISK_MIB_PER_ROUND: usize = 3;

/// The concurrent faults of one round, at most one per process.
struct FaultRound<'a> {
    faults: Vec<(&'a FaultTarget, FaultKind)>,
    duration: Duration,
}

impl<'a> FaultRound<'a> {
    /// Chooses the faults of round `number`. The first rounds apply each kind to a data node.
    fn choose(number: usize, targets: &'a [FaultTarget], rng: &mut StdRng) -> Self {
        let data_nodes: Vec<&FaultTarget> =
            targets.iter().filter(|target| DATA_NODES.contains(&target.name.as_str())).collect();
        let data_node = *pick(&data_nodes, rng);
        if let Some(kind) = FaultKind::ALL.get(number) {
            return Self { faults: vec![(data_node, *kind)], duration: MAX_FAULT_DURATION };
        }

        let kind = *pick(&FaultKind::ALL, rng);
        let duration = MAX_FAULT_DURATION.mul_f64(rng.random_range(0.1..1.0));
        if rng.random_bool(0.1) {
            return Self { faults: targets.iter().map(|target| (target, kind)).collect(), duration };
        }

        let mut faults = vec![(data_node, kind)];
        let other = pick(targets, rng);
        if other.name != data_node.name && rng.random_bool(0.5) {
            faults.push((other, *pick(&FaultKind::ALL, rng)));
        }
        Self { faults, duration }
    }

    fn describe(&self) -> String {
        let faults: Vec<String> =
            self.faults.iter().map(|(target, kind)| format!("{kind:?} on {}", target.name)).collect();
        format!("{} for {:.1?}", faults.join(", "), self.duration)
    }

    async fn run(&self, cluster: &mut LocalCluster, history: &HistoryOracle) -> Result<()> {
        let (ingester, proxy) = ingester_and_proxy(cluster)?;
        for (target, kind) in &self.faults {
            target.inject(*kind, cluster).await?;
        }

        let deadline = Instant::now() + self.duration;
        if self.faults.iter().any(|(_, kind)| *kind == FaultKind::FullDisk) {
            exhaust_wal_preallocation(ingester).await;
        }

        let may_be_hidden = self.faults.iter().any(|(_, kind)| kind.may_hide_data());
        let reader = proxy.clone().with_timeout(FAULT_REQUEST_TIMEOUT);
        while Instant::now() < deadline {
            history.check_during_fault(&reader, may_be_hidden).await?;
            tokio::time::sleep(READ_INTERVAL).await;
        }

        for (target, kind) in &self.faults {
            target.undo(*kind, cluster).await?;
        }
        wait_for_recovery(cluster).await?;
        eventually(TIMEOUT, || history.check_complete(&proxy)).await
    }
}

fn pick<'a, T>(items: &'a [T], rng: &mut StdRng) -> &'a T {
    &items[rng.random_range(0..items.len())]
}

/// Sends more data than a WAL has preallocated, so that a full disk takes effect quickly. The write may fail.
async fn exhaust_wal_preallocation(ingester: TestClient) {
    let time_ns = now_ms() * 1_000_000;
    let random_line = || (0..1_000).map(|_| rand::random::<u128>().to_string()).collect::<String>();
    let stream = TestStream::new(&[("app", "filler")]).with_lines((0..36).map(|_| (time_ns, random_line())));

    let _ = ingester.with_timeout(FAULT_REQUEST_TIMEOUT).push_logs(&[stream]).await;
}

/// Waits until every process is ready, and every shard is fully replicated and accepts writes.
async fn wait_for_recovery(cluster: &LocalCluster) -> Result<()> {
    let ingester = cluster.ingester()?;
    let metadata = cluster.metadata_addresses();
    let members: Vec<_> =
        cluster.members().map(|member| (&member.name, TestClient::new(&member.http))).collect();

    eventually(TIMEOUT, || async {
        for (name, client) in &members {
            client.ready().await.with_context(|| format!("{name} is not ready"))?;
        }
        write_probe(&ingester).await?;
        check_healthy(&metadata).await
    })
    .await
}

/// Verifies all data without each data node in turn, so that no single intact replica can hide a loss.
async fn check_replicas(
    cluster: &mut LocalCluster,
    targets: &[FaultTarget],
    history: &HistoryOracle,
    ack_log: &AckLog,
) -> Result<()> {
    let proxy = cluster.proxy()?;
    for target in targets.iter().filter(|target| DATA_NODES.contains(&target.name.as_str())) {
        target.inject(FaultKind::Kill, cluster).await?;
        eventually(TIMEOUT, || async {
            history.check_complete(&proxy).await?;
            ack_log.check_stored(&proxy).await
        })
        .await
        .with_context(|| format!("without {}", target.name))?;

        target.undo(FaultKind::Kill, cluster).await?;
        wait_for_recovery(cluster).await?;
    }
    Ok(())
}

#[expect(clippy::print_stdout, reason = "the rounds are part of the test output")]
async fn run_rounds(rounds: usize) -> Result<()> {
    let started = Instant::now();
    let seed: u64 = env_number("SOAK_SEED", 1);
    let mut rng = StdRng::seed_from_u64(seed);
    let topology =
        ClusterTopology { shards: 6, flags: FLAGS.map(str::to_owned).to_vec(), ..ClusterTopology::default() };
    let mut cluster = LocalCluster::start(BINARY, &topology).await?;
    let (ingester, proxy) = ingester_and_proxy(&cluster)?;

    let history = HistoryOracle::write(&ingester).await?;
    let targets = FaultTarget::prepare_all(&mut cluster, BASE_DISK_MIB + rounds * DISK_MIB_PER_ROUND).await?;
    wait_for_recovery(&cluster).await?;
    eventually(TIMEOUT, || history.check_complete(&proxy)).await?;

    let writer = OracleWriter::with_rates(ingester, 500.0, 100.0, 50.0).await?;
    eventually(TIMEOUT, || check_readable(proxy.clone())).await?;
    for number in 0..rounds {
        let round = FaultRound::choose(number, &targets, &mut rng);
        println!("{:.0?}: round {number}: {}", started.elapsed(), round.describe());

        // A panic makes every process print the end of its log.
        if let Err(error) = round.run(&mut cluster, &history).await {
            panic!("round {number} with SOAK_SEED={seed} failed: {error:#}");
        }
    }

    let ack_log = writer.finish().await?;
    check_replicas(&mut cluster, &targets, &history, &ack_log).await?;

    let mut resumptions = 0;
    for target in &targets {
        resumptions += cluster.process(&target.name)?.log().matches("has free space again").count();
    }
    println!(
        "{rounds} rounds in {:.0?}: {} samples acknowledged, {} writes rejected, {resumptions} restarts after a full disk",
        started.elapsed(),
        ack_log.sample_count(),
        ack_log.errors.len()
    );
    ensure!(resumptions > 0 || rounds < FaultKind::ALL.len(), "no process noticed its full disk");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs user namespaces"]
async fn survives_each_kind_of_fault() -> Result<()> {
    run_rounds(FaultKind::ALL.len()).await
}

/// Runs `SOAK_FAULT_ROUNDS` rounds. `SOAK_SEED` seeds the choice of faults.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak test; needs user namespaces"]
async fn survives_mixed_faults() -> Result<()> {
    run_rounds(env_number("SOAK_FAULT_ROUNDS", 100)).await
}
