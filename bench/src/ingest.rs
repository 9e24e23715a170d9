//! One ingestion round: writes a complete scenario to a new server and measures the cost.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use serde::Serialize;
use tokio::task::JoinSet;
use tricord_testkit::TestClient;

use crate::load::{ConnectionLoad, LoadScenario, WriteProtocol};
use crate::proc;
use crate::request::EncodedRequest;
use crate::server::{MetricsServer, ServerBinaries, ServerKind};

/// Number of concurrent write connections.
pub(crate) const CONNECTIONS: usize = 4;
/// The connections wait for each other after this many scrapes. Otherwise they could drift hours apart, and a
/// server may reject such old samples.
pub(crate) const SCRAPES_PER_BATCH: i64 = 60;

/// Measurements of one ingestion round.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct IngestRound {
    pub(crate) server: &'static str,
    pub(crate) scenario: &'static str,
    #[serde(rename = "wire")]
    pub(crate) protocol: &'static str,
    pub(crate) samples: u64,
    /// Time from the first request to the last acknowledgement.
    pub(crate) wall_s: f64,
    /// Server CPU time during `wall_s`.
    pub(crate) cpu_s: f64,
    pub(crate) cpu_s_per_million: f64,
    /// CPU time for the first scrape, in microseconds per series.
    pub(crate) new_series_us: f64,
    pub(crate) samples_per_s: f64,
    pub(crate) ack_p50_ms: f64,
    pub(crate) ack_p99_ms: f64,
    pub(crate) highest_memory_bytes: u64,
    pub(crate) anonymous_bytes_per_series: f64,
    /// Disk usage after flush and compaction. `None` if the round skips them.
    pub(crate) disk_bytes: Option<u64>,
    pub(crate) disk_bytes_per_sample: Option<f64>,
    /// CPU time of all other processes during the round, including the load generator.
    pub(crate) others_s: f64,
}

/// Generates the requests of a scenario batch by batch, for all connections.
pub(crate) struct ScenarioLoad(Vec<ConnectionLoad>);

/// The requests of some consecutive scrapes, with one list per connection.
type RequestBatch = Vec<Vec<EncodedRequest>>;

impl ScenarioLoad {
    pub(crate) fn new(scenario: LoadScenario, protocol: WriteProtocol, start_ms: i64) -> Self {
        let connection_load =
            |connection| ConnectionLoad::new(scenario, protocol, start_ms, (connection, CONNECTIONS));
        Self((0..CONNECTIONS).map(connection_load).collect())
    }

    /// Returns the requests for the next `ticks` scrapes, or `None` at the end of the scenario.
    ///
    /// # Errors
    /// Fails if a request cannot be encoded.
    pub(crate) fn next_batch(&mut self, ticks: i64) -> Result<Option<RequestBatch>> {
        let batch = self
            .0
            .iter_mut()
            .map(|connection_load| connection_load.next_requests(ticks))
            .collect::<Result<RequestBatch>>()?;
        Ok(if batch.iter().all(Vec::is_empty) { None } else { Some(batch) })
    }
}

/// Builds all requests of a scenario in advance.
fn build_all_batches(
    scenario: LoadScenario,
    protocol: WriteProtocol,
    start_ms: i64,
) -> Result<Vec<RequestBatch>> {
    let mut load = ScenarioLoad::new(scenario, protocol, start_ms);
    let mut batches = Vec::new();
    // The first scrape creates the series. It gets its own batch, so that its cost can be measured
    // separately.
    let mut ticks = 1;
    while let Some(batch) = load.next_batch(ticks)? {
        batches.push(batch);
        ticks = SCRAPES_PER_BATCH;
    }
    Ok(batches)
}

/// Statistics of acknowledged writes.
#[derive(Default)]
pub(crate) struct AckStats {
    pub(crate) samples: u64,
    /// The latency of each request.
    pub(crate) latencies: Vec<Duration>,
}

impl AckStats {
    /// Returns the p50 and p99 request latency in milliseconds.
    pub(crate) fn p50_and_p99_ms(mut self) -> (f64, f64) {
        self.latencies.sort_unstable();
        let percentile = |quantile: f64| {
            let index = (self.latencies.len().saturating_sub(1) as f64 * quantile).round() as usize;
            self.latencies.get(index).map_or(0.0, |latency| latency.as_secs_f64() * 1e3)
        };
        (percentile(0.5), percentile(0.99))
    }
}

/// Sends a batch to a server over all connections concurrently.
///
/// # Errors
/// Fails if a request is not acknowledged.
pub(crate) async fn send_batch(
    server: &MetricsServer,
    protocol: WriteProtocol,
    batch: RequestBatch,
    acks: &mut AckStats,
) -> Result<()> {
    send_batch_to(&server.write_client(protocol), protocol, batch, acks).await
}

/// Like [`send_batch`], but uses the given client.
///
/// # Errors
/// Fails if a request is not acknowledged.
pub(crate) async fn send_batch_to(
    client: &TestClient,
    protocol: WriteProtocol,
    batch: RequestBatch,
    acks: &mut AckStats,
) -> Result<()> {
    let mut connections = JoinSet::new();
    for requests in batch {
        let client = client.clone();
        connections.spawn(async move {
            let (mut samples, mut latencies) = (0, Vec::with_capacity(requests.len()));
            for request in requests {
                let started = Instant::now();
                MetricsServer::write(&client, protocol, request.body).await?;
                latencies.push(started.elapsed());
                samples += request.samples;
            }
            anyhow::Ok((samples, latencies))
        });
    }
    while let Some(joined) = connections.join_next().await {
        let (samples, latencies) = joined.context("a client task panicked")??;
        acks.samples += samples;
        acks.latencies.extend(latencies);
    }
    Ok(())
}

/// Writes a scenario to a new server, and returns the running server with the measurements. With
/// `should_compact`, also flushes and compacts the data and measures disk usage.
///
/// # Errors
/// Fails if the server does not start or does not acknowledge every sample.
pub(crate) async fn run_round(
    kind: ServerKind,
    binaries: &ServerBinaries,
    data_dir: &Path,
    (scenario, protocol): (LoadScenario, WriteProtocol),
    start_ms: i64,
    should_compact: bool,
) -> Result<(MetricsServer, IngestRound)> {
    if data_dir.exists() {
        std::fs::remove_dir_all(data_dir).with_context(|| format!("cannot remove {}", data_dir.display()))?;
    }
    let requests =
        tokio::task::spawn_blocking(move || build_all_batches(scenario, protocol, start_ms)).await??;
    let server = MetricsServer::start(kind, binaries, data_dir).await?;
    let pid = server.pid();
    let (started, cpu_before, machine_before) = (Instant::now(), proc::cpu_s(pid)?, proc::machine_cpu_s());
    let (mut acks, mut first_scrape_cpu_s) = (AckStats::default(), None);
    for batch in requests {
        send_batch(&server, protocol, batch, &mut acks).await.with_context(|| server.process.log())?;
        first_scrape_cpu_s.get_or_insert(proc::cpu_s(pid)? - cpu_before);
    }
    let (wall_s, cpu_s) = (started.elapsed().as_secs_f64(), proc::cpu_s(pid)? - cpu_before);
    let others_s = proc::machine_cpu_s() - machine_before - cpu_s;
    let memory = proc::memory(pid)?;
    let disk_bytes = if should_compact { Some(server.flush_and_compact().await?) } else { None };
    let samples = acks.samples;
    let (ack_p50_ms, ack_p99_ms) = acks.p50_and_p99_ms();
    if samples != scenario.samples() {
        bail!("the server acknowledged {samples} of {} samples", scenario.samples());
    }
    let round = IngestRound {
        server: kind.name(),
        scenario: scenario.name,
        protocol: protocol.name(),
        samples,
        wall_s,
        cpu_s,
        cpu_s_per_million: cpu_s * 1e6 / samples as f64,
        new_series_us: first_scrape_cpu_s.unwrap_or_default() * 1e6 / scenario.series as f64,
        samples_per_s: samples as f64 / wall_s,
        ack_p50_ms,
        ack_p99_ms,
        highest_memory_bytes: memory.peak,
        anonymous_bytes_per_series: memory.anonymous as f64 / scenario.series as f64,
        disk_bytes,
        disk_bytes_per_sample: disk_bytes.map(|bytes| bytes as f64 / samples as f64),
        others_s,
    };
    Ok((server, round))
}
