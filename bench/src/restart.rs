//! Measures a restart after `kill -9`, when all data is unflushed and in the WAL.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde::Serialize;
use tricord_testkit::START_LIMIT;

use crate::fleet::SERIES_PER_HOST;
use crate::ingest::{self, Acked, Load};
use crate::load::{Scenario, Wire, hosts_up};
use crate::proc;
use crate::server::{Kind, Programs, Server};

/// Interval between readiness checks of a starting server.
const POLL: Duration = Duration::from_millis(2);
/// For servers other than Tricord, samples count as lost if they are still missing after this many seconds.
const LOST_AFTER_S: f64 = 5.0;

/// Measurements of one restart.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Restart {
    pub(crate) server: &'static str,
    pub(crate) scenario: &'static str,
    pub(crate) series: usize,
    pub(crate) samples: u64,
    /// Anonymous memory before the kill.
    pub(crate) anonymous_bytes: u64,
    /// Peak resident memory before the kill.
    pub(crate) highest_before_bytes: u64,
    /// Time from process start until the server reports that it is ready.
    pub(crate) ready_s: f64,
    /// Time from process start until the first acknowledged write.
    pub(crate) first_write_s: f64,
    pub(crate) answer: Answer,
    /// Peak resident memory from process start until all three probes have succeeded.
    pub(crate) highest_memory_bytes: u64,
}

/// The first query result that counts all surviving samples of one metric on all hosts.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Answer {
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
pub(crate) async fn fill(
    kind: Kind,
    programs: &Programs,
    data: &Path,
    scenario: Scenario,
    start_ms: i64,
) -> Result<Server> {
    if data.exists() {
        std::fs::remove_dir_all(data).with_context(|| format!("cannot remove {}", data.display()))?;
    }
    let server = Server::start(kind, programs, data).await?;
    let make = |mut load: Load| {
        tokio::task::spawn_blocking(move || {
            load.next(1).map(|stretch| stretch.map(|stretch| (load, stretch)))
        })
    };
    let (mut acked, mut making) = (Acked::default(), make(Load::new(scenario, Wire::V1, start_ms)));
    while let Some((load, stretch)) = making.await?? {
        making = make(load);
        let sent = ingest::send(&server, Wire::V1, stretch, &mut acked).await;
        sent.with_context(|| server.process.log())?;
    }
    ensure!(acked.samples == scenario.samples(), "{} samples were acknowledged", acked.samples);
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
    mut server: Server,
    programs: &Programs,
    scenario: Scenario,
    end_ms: i64,
    again: bool,
) -> Result<Restart> {
    let (kind, data) = (server.kind, server.data.clone());
    let before = proc::memory(server.pid())?;
    server.process.kill().await?;
    let body = hosts_up(end_ms)?;
    let mut server = Server::spawn(kind, programs, &data, None, &[])?;
    let probes = tokio::try_join!(
        first_ready(&server),
        first_write(&server, &body),
        first_answer(&server, scenario, end_ms)
    );
    let (ready_s, first_write_s, answer) =
        probes.with_context(|| format!("{} did not come back:\n{}", kind.name(), server.process.log()))?;
    let highest_memory_bytes = proc::memory(server.pid())?.highest;
    if again {
        server.process.kill().await?;
    } else {
        server.stop().await?;
    }
    Ok(Restart {
        server: kind.name(),
        scenario: scenario.name,
        series: scenario.series,
        samples: scenario.samples(),
        anonymous_bytes: before.anonymous,
        highest_before_bytes: before.highest,
        ready_s,
        first_write_s,
        answer,
        highest_memory_bytes,
    })
}

/// Returns the delay between write or query attempts. Rejecting them takes CPU time from the recovery that is
/// being measured, so the delay grows to 1% of the elapsed time.
fn pause(server: &Server) -> Duration {
    POLL.max(server.started.elapsed() / 100)
}

/// Retries `attempt` until it succeeds or the startup timeout expires. Returns its result and the seconds
/// since process start.
async fn first<T>(
    server: &Server,
    pause: fn(&Server) -> Duration,
    attempt: impl AsyncFn() -> Result<T>,
) -> Result<(T, f64)> {
    loop {
        match attempt().await {
            Ok(done) => return Ok((done, server.started.elapsed().as_secs_f64())),
            Err(error) if server.started.elapsed() > START_LIMIT => return Err(error),
            Err(_) => tokio::time::sleep(pause(server)).await,
        }
    }
}

async fn first_ready(server: &Server) -> Result<f64> {
    Ok(first(server, |_| POLL, async || server.ready().await).await?.1)
}

async fn first_write(server: &Server, body: &[u8]) -> Result<f64> {
    let (path, headers) = Wire::V1.endpoint();
    let write = async || server.probe.post(path, &headers, body.to_vec()).await?.success();
    Ok(first(server, pause, write).await?.1)
}

async fn first_answer(server: &Server, scenario: Scenario, end_ms: i64) -> Result<Answer> {
    let acknowledged = scenario.samples() / SERIES_PER_HOST as u64;
    let query = format!("sum(count_over_time(node_load1[{}s]))", scenario.span_ms() / 1000 + 60);
    let time = (end_ms / 1000).to_string();
    let mut parameters = vec![("query", query.as_str()), ("time", time.as_str())];
    parameters.extend(server.kind.uncached());
    let count = async || {
        let data = server.probe.api("/api/v1/query", &parameters).await?;
        anyhow::Ok(data["result"][0]["value"][1].as_str().unwrap_or("0").parse::<f64>()? as u64)
    };
    let (found, after_s) = first(server, pause, &count).await?;
    let (mut answer, mut answers) = (Answer { after_s, acknowledged, found, incomplete_before: 0 }, 1);
    while answer.found != acknowledged {
        ensure!(server.started.elapsed() < START_LIMIT, "{query} is {}, not {acknowledged}", answer.found);
        tokio::time::sleep(pause(server)).await;
        let (found, after_s) = first(server, pause, &count).await?;
        if found != answer.found {
            answer = Answer { after_s, acknowledged, found, incomplete_before: answers };
        } else if server.kind != Kind::Tricord
            && found < acknowledged
            && after_s - answer.after_s > LOST_AFTER_S
        {
            break;
        }
        answers += 1;
    }
    Ok(answer)
}
