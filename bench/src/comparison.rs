//! The shared driver of the log and trace benchmarks. It writes one load to Tricord and to each peer in turn,
//! then times the same queries on all of them. A peer is another backend that Tricord is compared with.

pub(crate) mod peer;
pub(crate) mod report;
pub(crate) mod result_digest;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use serde::Serialize;
use tokio::task::JoinSet;
use tricord_testkit::TestClient;

use self::peer::{ServerProcess, ServerSpec};
use self::report::ComparisonTable;
use self::result_digest::ResultDigest;
use crate::proc;
use crate::server::post_with_retry;

/// Untimed runs of each query before the timed runs.
const WARMUP_RUNS: usize = 2;
/// CPU time per query is averaged over this many consecutive runs, or as many as fit in
/// `MAX_CPU_RUNS_DURATION`.
const MAX_CPU_RUNS: u32 = 20;
const MAX_CPU_RUNS_DURATION: Duration = Duration::from_secs(4);

/// The servers that a part compares, each with its own data directory. Servers whose binary is missing are
/// skipped.
#[derive(Debug)]
pub(crate) struct ServerSet<'a> {
    specs: Vec<ServerSpec>,
    dir: &'a Path,
    part: &'static str,
    table: ComparisonTable<'static>,
}

impl<'a> ServerSet<'a> {
    pub(crate) fn new(
        specs: [ServerSpec; 3],
        (part, dir): (&'static str, &'a Path),
        table: ComparisonTable<'static>,
    ) -> Self {
        let (specs, missing): (Vec<_>, Vec<_>) =
            specs.into_iter().partition(|spec| peer::is_installed(&spec.binary));
        for spec in missing {
            crate::print_progress(&format!("skipping {}: its binary was not found", spec.name));
        }
        Self { specs, dir, part, table }
    }

    fn data_dir(&self, spec: &ServerSpec) -> PathBuf {
        self.dir.join(format!("{}-{}", self.part, spec.name.to_lowercase()))
    }

    /// Writes the load to a new instance of each server, `rounds` times. The data of the last round stays on
    /// disk, flushed and compacted.
    ///
    /// # Errors
    /// Fails if a server does not start, rejects the load or does not shut down.
    pub(crate) async fn run_ingest_rounds(
        &self,
        load: &EncodedLoad,
        rounds: usize,
    ) -> Result<Vec<IngestResult>> {
        let mut results = Vec::new();
        for round in 0..rounds {
            let count = self.specs.len();
            // Rotate the order, so that a different server goes first in each round.
            for spec in self.specs.iter().cycle().skip(round % count.max(1)).take(count) {
                crate::wait_for_idle::wait_for_idle_machine().await;
                let data_dir = self.data_dir(spec);
                peer::remove_data(&data_dir)?;
                let result = measure_ingest(ServerProcess::start(spec, data_dir).await?, load).await?;
                crate::print_progress(&self.table.format_round_progress(&result));
                results.push(result);
            }
        }
        Ok(results)
    }

    /// Starts all servers on the data of the last round.
    ///
    /// # Errors
    /// Fails if a server does not start.
    pub(crate) async fn start_all(&self) -> Result<Vec<ServerProcess>> {
        let mut servers = Vec::new();
        for spec in &self.specs {
            servers.push(ServerProcess::start(spec, self.data_dir(spec)).await?);
        }
        Ok(servers)
    }
}

/// Shuts down all servers.
///
/// # Errors
/// Fails if a server can be neither terminated nor killed.
pub(crate) async fn stop_all(servers: Vec<ServerProcess>) -> Result<()> {
    for server in servers {
        server.stop_or_kill().await?;
    }
    Ok(())
}

/// A load as encoded request bodies, with its total size.
#[derive(Debug, Default)]
pub(crate) struct EncodedLoad {
    pub(crate) name: String,
    pub(crate) bodies_by_client: Vec<Arc<[Vec<u8>]>>,
    /// Number of log lines or spans.
    pub(crate) items: u64,
    /// Total size of the log lines, or of the request bodies for spans.
    pub(crate) bytes: u64,
}

/// Measurements of writing one load to one server.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct IngestResult {
    pub(crate) server: &'static str,
    pub(crate) load: String,
    pub(crate) items: u64,
    pub(crate) bytes: u64,
    pub(crate) wall_s: f64,
    /// Server CPU time until the last acknowledgement.
    pub(crate) cpu_s: f64,
    /// Server CPU time until the end of the flush and compaction. Includes `cpu_s`.
    pub(crate) settled_cpu_s: f64,
    pub(crate) ack_p50_ms: f64,
    pub(crate) ack_p99_ms: f64,
    pub(crate) highest_memory_bytes: u64,
    pub(crate) disk_bytes: u64,
    /// CPU time of all other processes until the last acknowledgement, including the load generator.
    pub(crate) others_s: f64,
}

/// Timings of one query on one server.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct QueryTiming {
    pub(crate) query: &'static str,
    pub(crate) server: &'static str,
    pub(crate) load: String,
    pub(crate) wall_ms: Vec<f64>,
    /// Server CPU time per run.
    pub(crate) cpu_ms: f64,
    #[serde(rename = "said")]
    pub(crate) digest: ResultDigest,
    /// Whether all servers returned the same result.
    pub(crate) agrees: bool,
}

/// All measurements of a part.
#[derive(Debug, Default)]
pub(crate) struct ComparisonResults {
    pub(crate) ingest_results: Vec<IngestResult>,
    pub(crate) query_timings: Vec<QueryTiming>,
}

/// Writes the load to a server, flushes and compacts its data, and stops it.
async fn measure_ingest(server: ServerProcess, load: &EncodedLoad) -> Result<IngestResult> {
    let pid = server.pid();
    let (started, cpu_before, machine_before) = (Instant::now(), proc::cpu_s(pid)?, proc::machine_cpu_s());
    let mut latencies_ms = send_load(&server, load).await.with_context(|| server.process.log())?;
    let (wall_s, cpu_s) = (started.elapsed().as_secs_f64(), proc::cpu_s(pid)? - cpu_before);
    let others_s = proc::machine_cpu_s() - machine_before - cpu_s;
    server.flush_and_compact().await?;
    let (settled_cpu_s, memory) = (proc::cpu_s(pid)? - cpu_before, proc::memory(pid)?);
    latencies_ms.sort_by(f64::total_cmp);
    let percentile = |quantile: f64| {
        let index = (latencies_ms.len().saturating_sub(1) as f64 * quantile).round() as usize;
        latencies_ms.get(index).copied().unwrap_or(f64::NAN)
    };
    Ok(IngestResult {
        server: server.spec.name,
        load: load.name.clone(),
        items: load.items,
        bytes: load.bytes,
        wall_s,
        cpu_s,
        settled_cpu_s,
        ack_p50_ms: percentile(0.5),
        ack_p99_ms: percentile(0.99),
        highest_memory_bytes: memory.peak,
        disk_bytes: server.stop().await?,
        others_s,
    })
}

/// Sends the bodies of all clients concurrently, and returns the latency of each request in milliseconds.
async fn send_load(server: &ServerProcess, load: &EncodedLoad) -> Result<Vec<f64>> {
    let (mut clients, mut latencies_ms) = (JoinSet::new(), Vec::new());
    for bodies in &load.bodies_by_client {
        let ((client, path), bodies) = (server.ingest_client(), Arc::clone(bodies));
        clients.spawn(async move {
            let mut latencies_ms = Vec::with_capacity(bodies.len());
            for body in bodies.iter() {
                let started = Instant::now();
                post_with_retry(&client, path, &[("Content-Type", "application/x-protobuf")], body.clone())
                    .await?;
                latencies_ms.push(started.elapsed().as_secs_f64() * 1e3);
            }
            anyhow::Ok(latencies_ms)
        });
    }
    while let Some(joined) = clients.join_next().await {
        latencies_ms.extend(joined.context("a client task panicked")??);
    }
    Ok(latencies_ms)
}

/// Times a query on all servers and compares their results. Wall time is measured with the servers
/// interleaved, and CPU time over consecutive runs on each server.
///
/// # Errors
/// Fails if a query fails or its response cannot be parsed.
pub(crate) async fn compare_query(
    servers: &[ServerProcess],
    (query, load, query_runs): (&'static str, &str, usize),
    run_query: impl AsyncFn(&ServerProcess) -> Result<(f64, ResultDigest)>,
) -> Result<Vec<QueryTiming>> {
    let mut timings: Vec<QueryTiming> = Vec::new();
    for server in servers {
        let mut digest = run_query(server).await?.1;
        for _ in 1..WARMUP_RUNS {
            digest = run_query(server).await?.1;
        }
        let (server, load) = (server.spec.name, load.to_owned());
        timings.push(QueryTiming { query, server, load, wall_ms: vec![], cpu_ms: 0.0, digest, agrees: true });
    }
    for _ in 0..query_runs {
        for (server, timing) in servers.iter().zip(&mut timings) {
            timing.wall_ms.push(run_query(server).await?.0);
        }
    }
    for (server, timing) in servers.iter().zip(&mut timings) {
        let pid = server.pid();
        let (cpu_before, started, mut runs) = (proc::cpu_s(pid)?, Instant::now(), 0_u32);
        while runs < MAX_CPU_RUNS && started.elapsed() < MAX_CPU_RUNS_DURATION {
            run_query(server).await?;
            runs += 1;
        }
        timing.cpu_ms = (proc::cpu_s(pid)? - cpu_before) * 1e3 / f64::from(runs);
    }
    let digests: Vec<_> = timings.iter().map(|timing| (timing.server, timing.digest)).collect();
    if digests.windows(2).any(|pair| !pair[0].1.matches(pair[1].1)) {
        crate::print_progress(&format!("{query}: the results differ: {digests:?}"));
        timings.iter_mut().for_each(|timing| timing.agrees = false);
    }
    crate::print_progress(&report::format_query_progress(query, &timings));
    Ok(timings)
}

/// Sends a GET request, and returns its latency in milliseconds and the response body.
///
/// # Errors
/// Fails if the request fails or the response has an error status.
pub(crate) async fn timed_get(
    client: &TestClient,
    path: &str,
    parameters: &[(&str, String)],
) -> Result<(f64, Vec<u8>)> {
    let parameters: Vec<(&str, &str)> =
        parameters.iter().map(|(name, value)| (*name, value.as_str())).collect();
    let started = Instant::now();
    let response = client.get(path, &parameters).await?;
    let latency_ms = started.elapsed().as_secs_f64() * 1e3;
    Ok((latency_ms, response.success().with_context(|| path.to_owned())?.body))
}
