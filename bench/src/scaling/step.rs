//! One step of part `growth`: writes a load to a new server, flushes and queries it, and optionally waits for
//! idle series to be evicted.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde::Serialize;

use crate::fleet::{Crowd, SERIES_PER_HOST};
use crate::ingest::{self, Acked, CONNECTIONS};
use crate::load::{Scenario, Wire, hosts_up};
use crate::proc;
use crate::queries::{self, Query};
use crate::report::median;
use crate::request::SAMPLES_PER_REQUEST;
use crate::server::{Kind, Programs, Server, metric};

/// Each query is repeated for at least this long, because the kernel reports CPU time in units of 10 ms.
const ASK_FOR: Duration = Duration::from_secs(1);
/// A server that uses almost no CPU for this long has finished its background work, because its maintenance
/// interval is shorter.
const AT_REST_FOR: Duration = Duration::from_millis(2_500);
const AT_REST_CPU_S: f64 = 0.1;
const REST_LIMIT: Duration = Duration::from_secs(120);
/// Maximum wait for idle series to be evicted from the data node and from the ingester's label cache.
const IDLE_LIMIT: Duration = Duration::from_secs(13 * 60);
/// Time after the eviction for the allocator to return the memory to the kernel.
const RELEASE: Duration = Duration::from_secs(12);

/// Measurements of one step. Times are server CPU time. Memory is anonymous memory, minus that of the empty
/// server.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Step {
    pub(super) series: usize,
    pub(super) samples_per_series: i64,
    /// Time per series for the first scrape, including the background work that it causes.
    pub(super) new_series_us: f64,
    /// Time per sample for all later scrapes.
    pub(super) later_sample_us: f64,
    /// Time per sample for the flush, which also stores the series, and for the compactions that follow it.
    pub(super) write_out_us: f64,
    /// Memory per series after the last scrape.
    pub(super) bytes_per_series: f64,
    /// Time per sample read for a query over all hosts.
    pub(super) all_hosts_ns: f64,
    /// Time per sample read for a query over one host.
    pub(super) one_host_ns: f64,
    pub(super) idle: Option<Idle>,
}

impl Step {
    /// Returns the median of each figure over the rounds of one load.
    pub(super) fn median(rounds: &[Self]) -> Option<Self> {
        let of = |figure: fn(&Self) -> f64| median(rounds.iter().map(figure));
        Some(Self {
            new_series_us: of(|step| step.new_series_us)?,
            later_sample_us: of(|step| step.later_sample_us)?,
            write_out_us: of(|step| step.write_out_us)?,
            bytes_per_series: of(|step| step.bytes_per_series)?,
            all_hosts_ns: of(|step| step.all_hosts_ns)?,
            one_host_ns: of(|step| step.one_host_ns)?,
            ..rounds.first()?.clone()
        })
    }
}

/// Memory usage after nearly all series have stopped receiving samples.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Idle {
    /// Memory after the flush and the queries, before any series is idle.
    pub(super) before_bytes: u64,
    pub(super) after_s: f64,
    pub(super) bytes: u64,
    pub(super) series_in_use: usize,
    pub(super) series_in_memory: Option<f64>,
}

/// Measures a load that ends at `end_ms`. Its series count must be a multiple of `SERIES_PER_HOST`. If
/// `later_ms` is set, a few series then continue from that timestamp, and idle memory is measured.
///
/// # Errors
/// Fails if the server does not start, rejects a request, or returns fewer samples than were written.
pub(super) async fn measure(
    programs: &Programs,
    data: &Path,
    load: Scenario,
    end_ms: i64,
    later_ms: Option<i64>,
) -> Result<Step> {
    if data.exists() {
        std::fs::remove_dir_all(data).with_context(|| format!("cannot remove {}", data.display()))?;
    }
    // With the default memory limit, the largest step would measure the time spent on rejected writes.
    let limit = format!("--memory-limit={}MiB", proc::machine_bytes()? >> 20);
    let server = Server::spawn(Kind::Tricord, programs, data, None, &[limit])?.once_ready().await?;
    let (pid, hosts) = (server.pid(), load.series / SERIES_PER_HOST);
    let empty = proc::memory(pid)?.anonymous;
    let [began_s, first_s, written_s] =
        write(&server, load, end_ms).await.with_context(|| server.process.log())?;
    let held = proc::memory(pid)?.anonymous.saturating_sub(empty);
    server.write_out().await?;
    let write_out_s = at_rest(&server).await? - written_s;
    let one_host = r#"node_cpu_seconds_total{instance="host-00003:9100"}"#;
    let step = Step {
        series: load.series,
        samples_per_series: load.ticks,
        new_series_us: (first_s - began_s) * 1e6 / load.series as f64,
        later_sample_us: (written_s - first_s) * 1e6 / (load.samples() - load.series as u64) as f64,
        write_out_us: write_out_s * 1e6 / load.samples() as f64,
        bytes_per_series: held as f64 / load.series as f64,
        all_hosts_ns: per_point(&server, ("node_network_receive_bytes_total", 4 * hosts), load, end_ms)
            .await?,
        one_host_ns: per_point(&server, (one_host, 64), load, end_ms).await?,
        idle: match later_ms {
            Some(later_ms) => Some(idle(&server, later_ms, empty).await?),
            None => None,
        },
    };
    drop(server);
    std::fs::remove_dir_all(data)?;
    Ok(step)
}

/// Writes the load, and returns the server's CPU seconds before the first scrape, after the first scrape, and
/// after the last.
async fn write(server: &Server, load: Scenario, end_ms: i64) -> Result<[f64; 3]> {
    let crowd = |number| Crowd::new((number..load.series / SERIES_PER_HOST).step_by(CONNECTIONS));
    let mut crowds: Vec<Crowd> = (0..CONNECTIONS).map(crowd).collect();
    let (began_s, mut first_s) = (proc::cpu_s(server.pid())?, 0.0);
    for tick in 0..load.ticks {
        let from_ms = end_ms - load.span_ms() + tick * load.interval_ms;
        let scrape =
            crowds.iter_mut().map(|crowd| crowd.scrape(from_ms, load.interval_ms)).collect::<Result<_>>()?;
        ingest::send_to(&server.probe, Wire::V1, scrape, &mut Acked::default()).await?;
        if tick == 0 {
            first_s = at_rest(server).await?;
        }
    }
    Ok([began_s, first_s, proc::cpu_s(server.pid())?])
}

/// Waits until the server's background work has finished, and returns its total CPU seconds.
async fn at_rest(server: &Server) -> Result<f64> {
    let (began, mut used_s) = (Instant::now(), proc::cpu_s(server.pid())?);
    loop {
        tokio::time::sleep(AT_REST_FOR).await;
        let before_s = std::mem::replace(&mut used_s, proc::cpu_s(server.pid())?);
        if used_s - before_s <= AT_REST_CPU_S || began.elapsed() > REST_LIMIT {
            return Ok(used_s);
        }
    }
}

/// Returns the CPU nanoseconds per sample of a warm sum of rates over all samples of `selector`, which
/// matches `series` series.
async fn per_point(
    server: &Server,
    (selector, series): (&str, usize),
    load: Scenario,
    end_ms: i64,
) -> Result<f64> {
    let (client, end, span) = (&server.probe, end_ms / 1000, load.span_ms() / 1000);
    let (points, step) = (series as f64 * load.ticks as f64, load.interval_ms / 1000);
    let count = format!("sum(count_over_time({selector}[{}s]))", span + step);
    let found = client.value(&count, Some(end as f64)).await?;
    ensure!(found == points, "{count} is {found}, not {points}");
    let mut parameters = vec![("query", format!("sum(rate({selector}[1m]))"))];
    parameters.extend(
        [("start", end - span + step), ("end", end), ("step", step)]
            .map(|(name, seconds)| (name, seconds.to_string())),
    );
    let query = Query { name: "a sum of rates", path: "/api/v1/query_range", parameters };
    queries::ask(client, server.kind, &query).await?;
    let (began, before_s, mut asks) = (Instant::now(), proc::cpu_s(server.pid())?, 0);
    while asks < 3 || began.elapsed() < ASK_FOR {
        queries::ask(client, server.kind, &query).await?;
        asks += 1;
    }
    Ok((proc::cpu_s(server.pid())? - before_s) * 1e9 / (points * f64::from(asks)))
}

/// Writes a few series with timestamps hours after the load, which makes all other series idle immediately.
/// Then waits for their eviction and measures memory.
async fn idle(server: &Server, later_ms: i64, empty: u64) -> Result<Idle> {
    let held = || anyhow::Ok(proc::memory(server.pid())?.anonymous.saturating_sub(empty));
    let series_in_use = SAMPLES_PER_REQUEST;
    let (began, before_bytes) = (Instant::now(), held()?);
    let (mut until, mut series_in_memory) = (IDLE_LIMIT + RELEASE, None);
    while began.elapsed() < until {
        Server::write(&server.probe, Wire::V1, hosts_up(later_ms + began.elapsed().as_millis() as i64)?)
            .await?;
        tokio::time::sleep(Duration::from_secs(1)).await;
        series_in_memory = metric(&server.probe, "tricord_querier_series_in_memory").await?;
        let cached = metric(&server.probe, "tricord_ingester_cached_label_sets").await?;
        if [series_in_memory, cached]
            .iter()
            .all(|count| count.is_some_and(|count| count <= series_in_use as f64))
        {
            until = until.min(began.elapsed() + RELEASE);
        }
    }
    Ok(Idle {
        before_bytes,
        after_s: began.elapsed().as_secs_f64(),
        bytes: held()?,
        series_in_use,
        series_in_memory,
    })
}
