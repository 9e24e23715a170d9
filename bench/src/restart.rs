//! Measures a restart after `kill -9`, when all data is unflushed and in the WAL.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde::Serialize;
use tricord_testkit::START_TIMEOUT;

use crate::fleet::SERIES_PER_HOST;
use crate::ingest::{self, AckStats, ScenarioLoad};
use crate::load::{LoadScenario, WriteProtocol, hosts_up_request};
use crate::proc;
use crate::server::{MetricsServer, ServerBinaries, ServerKind};

/// Interval between readiness checks of a starting server.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// For servers other than Tricord, samples count as lost if they are still missing after this many seconds.
const LOSS_TIMEOUT_S: f64 = 5.0;

/// Measurements of one restart.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct RestartStats {
    pub(crate) server: &'static str,
    pub(crate) scenario: &'static str,
    pub(crate) series: usize,
    pub(crate) samples: u64,
    /// Anonymous memory before the kill.
    pub(crate) anonymous_bytes: u64,
    /// Peak resident memory before the kill.
    #[serde(rename = "highest_before_bytes")]
    pub(crate) peak_before_kill_bytes: u64,
    /// Time from process start until the server reports that it is ready.
    pub(crate) ready_s: f64,
    /// Time from process start until the first acknowledged write.
    pub(crate) first_write_s: f64,
    #[serde(rename = "answer")]
    pub(crate) result: FirstCompleteResult,
    /// Peak resident memory from process start until the server is ready, has acknowledged a write and has
    /// returned a complete result.
    pub(crate) highest_memory_bytes: u64,
}

/// The first query result that counts all surviving samples of one metric on all hosts.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct FirstCompleteResult {
    /// Time since process start.
    pub(crate) after_s: f64,
    /// Samples of the metric that were acknowledged before the kill.
    pub(crate) acknowledged: u64,
    /// Samples that the query found.
    pub(crate) found: u64,
    /// Number of earlier responses, which had an incomplete count.
    pub(crate) incomplete_before: usize,
}

/// Writes a scenario to a new server as fast as the server accepts it. Each scrape is generated while the
/// previous one is sent, because the entire load may not fit in memory together with the server.
///
/// # Errors
/// Fails if the server does not start or does not acknowledge every sample.
pub(crate) async fn start_and_fill(
    kind: ServerKind,
    binaries: &ServerBinaries,
    data_dir: &Path,
    scenario: LoadScenario,
    start_ms: i64,
) -> Result<MetricsServer> {
    if data_dir.exists() {
        std::fs::remove_dir_all(data_dir).with_context(|| format!("cannot remove {}", data_dir.display()))?;
    }
    let server = MetricsServer::start(kind, binaries, data_dir).await?;
    let spawn_next_batch = |mut load: ScenarioLoad| {
        tokio::task::spawn_blocking(move || load.next_batch(1).map(|batch| batch.map(|batch| (load, batch))))
    };
    let (mut acks, mut next_batch) =
        (AckStats::default(), spawn_next_batch(ScenarioLoad::new(scenario, WriteProtocol::V1, start_ms)));
    while let Some((load, batch)) = next_batch.await?? {
        next_batch = spawn_next_batch(load);
        let sent = ingest::send_batch(&server, WriteProtocol::V1, batch, &mut acks).await;
        sent.with_context(|| server.process.log())?;
    }
    ensure!(acks.samples == scenario.samples(), "the server acknowledged only {} samples", acks.samples);
    Ok(server)
}

/// Kills a server with `SIGKILL`, restarts it on the same data, and times its recovery. `end_ms` is the end
/// of the scenario.
///
/// With `keep_data`, the restarted server is also killed instead of shut down. Its data directory then stays
/// as the first kill left it, except for one write request.
///
/// # Errors
/// Fails if the server does not recover, or if Tricord has lost samples.
pub(crate) async fn measure(
    mut server: MetricsServer,
    binaries: &ServerBinaries,
    scenario: LoadScenario,
    end_ms: i64,
    keep_data: bool,
) -> Result<RestartStats> {
    let (kind, data_dir) = (server.kind, server.data_dir.clone());
    let memory_before = proc::memory(server.pid())?;
    server.process.kill().await?;
    let body = hosts_up_request(end_ms)?;
    let mut server = MetricsServer::spawn(kind, binaries, &data_dir, None, &[])?;
    let probes = tokio::try_join!(
        time_to_ready(&server),
        time_to_first_write(&server, &body),
        first_complete_result(&server, scenario, end_ms)
    );
    let (ready_s, first_write_s, result) =
        probes.with_context(|| format!("{} did not recover:\n{}", kind.name(), server.process.log()))?;
    let highest_memory_bytes = proc::memory(server.pid())?.peak;
    if keep_data {
        server.process.kill().await?;
    } else {
        server.stop().await?;
    }
    Ok(RestartStats {
        server: kind.name(),
        scenario: scenario.name,
        series: scenario.series,
        samples: scenario.samples(),
        anonymous_bytes: memory_before.anonymous,
        peak_before_kill_bytes: memory_before.peak,
        ready_s,
        first_write_s,
        result,
        highest_memory_bytes,
    })
}

/// Returns the delay between write or query attempts. Rejecting them takes CPU time from the recovery that is
/// being measured, so the delay grows to 1% of the elapsed time.
fn retry_delay(server: &MetricsServer) -> Duration {
    POLL_INTERVAL.max(server.started.elapsed() / 100)
}

/// Retries `attempt` until it succeeds or the startup timeout expires. Returns its result and the seconds
/// since process start.
async fn retry_until_success<T>(
    server: &MetricsServer,
    retry_delay: fn(&MetricsServer) -> Duration,
    attempt: impl AsyncFn() -> Result<T>,
) -> Result<(T, f64)> {
    loop {
        match attempt().await {
            Ok(value) => return Ok((value, server.started.elapsed().as_secs_f64())),
            Err(error) if server.started.elapsed() > START_TIMEOUT => return Err(error),
            Err(_) => tokio::time::sleep(retry_delay(server)).await,
        }
    }
}

async fn time_to_ready(server: &MetricsServer) -> Result<f64> {
    Ok(retry_until_success(server, |_| POLL_INTERVAL, async || server.check_ready().await).await?.1)
}

async fn time_to_first_write(server: &MetricsServer, body: &[u8]) -> Result<f64> {
    let (path, headers) = WriteProtocol::V1.endpoint();
    let write = async || server.probe.post(path, &headers, body.to_vec()).await?.success();
    Ok(retry_until_success(server, retry_delay, write).await?.1)
}

async fn first_complete_result(
    server: &MetricsServer,
    scenario: LoadScenario,
    end_ms: i64,
) -> Result<FirstCompleteResult> {
    let acknowledged = scenario.samples() / SERIES_PER_HOST as u64;
    let query = format!("sum(count_over_time(node_load1[{}s]))", scenario.duration_ms() / 1000 + 60);
    let time = (end_ms / 1000).to_string();
    let mut parameters = vec![("query", query.as_str()), ("time", time.as_str())];
    parameters.extend(server.kind.no_cache_parameters());
    let count = async || {
        let data = server.probe.api("/api/v1/query", &parameters).await?;
        anyhow::Ok(data["result"][0]["value"][1].as_str().unwrap_or("0").parse::<f64>()? as u64)
    };
    let (found, after_s) = retry_until_success(server, retry_delay, &count).await?;
    let (mut result, mut responses) =
        (FirstCompleteResult { after_s, acknowledged, found, incomplete_before: 0 }, 1);
    while result.found != acknowledged {
        ensure!(
            server.started.elapsed() < START_TIMEOUT,
            "{query} returned {}, expected {acknowledged}",
            result.found
        );
        tokio::time::sleep(retry_delay(server)).await;
        let (found, after_s) = retry_until_success(server, retry_delay, &count).await?;
        if found != result.found {
            result = FirstCompleteResult { after_s, acknowledged, found, incomplete_before: responses };
        } else if server.kind != ServerKind::Tricord
            && found < acknowledged
            && after_s - result.after_s > LOSS_TIMEOUT_S
        {
            break;
        }
        responses += 1;
    }
    Ok(result)
}
