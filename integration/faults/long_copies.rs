//! Drains a node whose shard takes several flushes and compactions to copy, while writes continue.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rand::distr::{Alphanumeric, SampleString};
use serde_json::Value;
use tricord_testkit::{ClusterTopology, LocalCluster, TestClient, TestStream, env_number, eventually, items};

use super::oracle::{OracleWriter, now_ms};
use super::soak::start_soak_writer;
use super::{BINARY, TIMEOUT, cluster_status, ingester_and_proxy, run_tricord};

const DAY_MS: i64 = 86_400_000;
/// Timeout for compacting or moving a whole shard.
const SHARD_TIMEOUT: Duration = Duration::from_secs(900);
/// The number is odd, so a stream repeats a line only after 4 MiB, which is too far apart for compression.
const DISTINCT_LINES: usize = 1025;

/// Two data nodes with one shard each, so that the receiver of a copy also takes writes.
struct TwoShards {
    cluster: LocalCluster,
    metadata: String,
    ingester: TestClient,
    proxy: TestClient,
    /// Paces the flushes and compactions.
    rounds: tokio::time::Interval,
}

/// The observations during a drain.
#[derive(Debug, Default)]
struct DrainReport {
    /// Rounds of flushes and compactions that ended while a snapshot was arriving.
    rounds_during_copy: u32,
    compacted_windows: f64,
    sent_bytes: f64,
}

impl TwoShards {
    /// Starts a cluster whose shards have at least `shard_mib` on average, and take about `copy_s` to copy.
    async fn start(shard_mib: u64, copy_s: u64) -> Result<Self> {
        let mut topology = ClusterTopology {
            metadata: 1,
            data_nodes: 2,
            shards: 2,
            replicas: 1,
            min_insync: 1,
            ..ClusterTopology::default()
        };
        topology.flags.push(format!("--querier-snapshot-bytes-per-s={}KiB", shard_mib * 1024 / copy_s));
        topology.flags.push("--querier-log-keep-segments=0".to_owned());
        let cluster = LocalCluster::start(BINARY, &topology).await?;
        let (ingester, proxy) = ingester_and_proxy(&cluster)?;
        let metadata = cluster.metadata_addresses();
        eventually(TIMEOUT, || async {
            let status = cluster_status(&metadata).await?;
            let nodes = items(&status["nodes"]).iter().filter(|node| node["primaries"] == 1);
            ensure!(nodes.count() == 2, "the shards are not spread yet");
            Ok(())
        })
        .await?;

        // The lines shrink to three quarters on disk.
        let start_ms = now_ms() - 3 * DAY_MS;
        let lines =
            Vec::from_iter((0..DISTINCT_LINES).map(|_| Alphanumeric.sample_string(&mut rand::rng(), 4096)));
        let mut lines = lines.iter().cycle();
        for request in 0..3 * shard_mib {
            let body = push_body(start_ms + request as i64, &mut lines);
            let headers = [("Content-Type", "application/json")];
            eventually(TIMEOUT, || async {
                ingester.post("/loki/api/v1/push", &headers, body.clone()).await?.success()
            })
            .await?;
        }

        let mut rounds = tokio::time::interval(Duration::from_secs(copy_s) / 12);
        rounds.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut shards = Self { cluster, metadata, ingester, proxy, rounds };
        shards.run_round().await?;
        Ok(shards)
    }

    /// Adds a line to a past window, flushes and compacts. Returns the cluster status afterwards.
    async fn run_round(&mut self) -> Result<Value> {
        self.rounds.tick().await;
        let time_ns = (now_ms() - DAY_MS) * 1_000_000;
        let late_line =
            |pod: u32| TestStream::new(&[("pod", pod.to_string().as_str())]).with_line(time_ns, "late");
        let streams: Vec<TestStream> = (0..16).map(late_line).collect();
        eventually(TIMEOUT, || self.ingester.push_logs(&streams)).await?;

        let admin = self.proxy.clone().with_timeout(SHARD_TIMEOUT);
        eventually(SHARD_TIMEOUT, || async { admin.post("/api/v1/admin/merge", &[], "").await?.success() })
            .await?;
        cluster_status(&self.metadata).await
    }

    async fn sum_metric(&self, name: &str) -> Result<f64> {
        let mut sum = 0.0;
        for member in self.cluster.members().filter(|member| member.role == "querier") {
            sum += TestClient::new(&member.http).sum_metric(name).await?;
        }
        Ok(sum)
    }

    /// Drains the node with the larger shard, and checks that one copy suffices.
    async fn drain(&mut self) -> Result<DrainReport> {
        let status = self.run_round().await?;
        let nodes = items(&status["nodes"]).iter().filter(|node| node["primaries"] == 1);
        let largest = nodes.max_by_key(|node| node["disk_used_bytes"].as_u64()).context("no data node")?;
        let id = largest["id"].clone();

        let compacted_before = self.sum_metric("tricord_querier_merged_windows_total").await?;
        run_tricord(&["cluster", "drain", &id.to_string(), "--metadata", &self.metadata, "--no-wait"])
            .await?;

        let started = Instant::now();
        let mut report = DrainReport::default();
        loop {
            let status = self.run_round().await?;
            let shards = items(&status["shards"]);
            if shards.iter().all(|shard| !items(&shard["in_sync"]).contains(&id)) {
                break;
            }
            ensure!(started.elapsed() < SHARD_TIMEOUT, "the drain has not finished: {status}");

            for shard in shards {
                let Some(joiner) = items(&shard["joining"]).first().map(Value::to_string) else { continue };
                let attempt = shard["snapshots"][&joiner]["attempt"].as_u64();
                ensure!(attempt <= Some(1), "the copy started over: {shard}");
                let is_arriving = attempt.is_some() && shard["arrived_bytes"][&joiner].is_u64();
                report.rounds_during_copy += u32::from(is_arriving);
            }
        }

        let copies = self.sum_metric("tricord_replication_snapshots_installed_total").await?;
        ensure!(copies == 1.0, "{copies} snapshots were installed");
        report.compacted_windows =
            self.sum_metric("tricord_querier_merged_windows_total").await? - compacted_before;
        report.sent_bytes = self.sum_metric("tricord_replication_snapshot_bytes_total").await?;
        Ok(report)
    }
}

/// Returns a request with one MiB of `lines`, in enough streams to fill both shards evenly. In the development build,
/// escaping gigabytes with a JSON serializer would take many minutes.
fn push_body<'a>(time_ms: i64, lines: impl Iterator<Item = &'a String>) -> String {
    let stream =
        |(pod, line)| format!(r#"{{"stream":{{"pod":"{pod}"}},"values":[["{time_ms}000000","{line}"]]}}"#);
    format!(r#"{{"streams":[{}]}}"#, Vec::from_iter((0..256).zip(lines).map(stream)).join(","))
}

#[tokio::test(flavor = "multi_thread")]
async fn shard_is_copied_once_despite_flushes() -> Result<()> {
    let mut shards = TwoShards::start(4, 6).await?;
    let writer = OracleWriter::with_rate(shards.ingester.clone(), 2_000.0).await?;

    let report = shards.drain().await?;
    ensure!(report.rounds_during_copy > 0, "no flush ended during the copy: {report:?}");

    let ack_log = writer.finish().await?;
    eventually(TIMEOUT, || ack_log.check_stored(&shards.proxy)).await
}

/// Moves a shard of `SOAK_SHARD_MIB`. The cluster needs about four times that much disk space.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak test"]
async fn writes_do_not_notice_the_move_of_a_large_shard() -> Result<()> {
    let shard_mib: u64 = env_number("SOAK_SHARD_MIB", 2048);
    let copy_s = (shard_mib / 64).max(60);
    let mut shards = TwoShards::start(shard_mib, copy_s).await?;
    let writer = start_soak_writer(shards.ingester.clone()).await?;

    // The baseline has the same flushes and compactions as the drain.
    let started = Instant::now();
    while started.elapsed().as_secs() < copy_s {
        shards.run_round().await?;
    }
    let drain_started = Instant::now();
    let report = shards.drain().await?;
    let drained = Instant::now();

    let ack_log = writer.finish().await?;
    let before = ack_log.p99_latency(started, drain_started)?;
    let during = ack_log.p99_latency(drain_started, drained)?;
    println!(
        "drained after {:?}: {report:?}; p99 write latency before: {before:?}, during: {during:?}",
        drained - drain_started
    );

    ensure!(report.sent_bytes >= (shard_mib << 20) as f64, "the shard is too small");
    ensure!(
        report.rounds_during_copy >= 3 && report.compacted_windows > 0.0,
        "too little work during the copy"
    );
    ensure!(ack_log.errors.is_empty(), "writes were rejected: {:?}", ack_log.errors.first());
    ensure!(during <= 2 * before, "the p99 write latency has more than doubled");
    ack_log.check_stored_when_leased(&shards.proxy).await
}
