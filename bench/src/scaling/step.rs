//! One step of part `growth`: writes a load to a new server, flushes and queries it, and optionally waits for
//! idle series to be evicted.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde::Serialize;

use crate::fleet::{HostGroup, SERIES_PER_HOST};
use crate::ingest::{self, AckStats, CONNECTIONS};
use crate::load::{LoadScenario, WriteProtocol, hosts_up_request};
use crate::proc;
use crate::queries::{self, MetricsQuery};
use crate::report::median;
use crate::request::SAMPLES_PER_REQUEST;
use crate::server::{MetricsServer, ServerBinaries, ServerKind, fetch_metric};

/// Each query is repeated for at least this long, because the kernel reports CPU time in units of 10 ms.
const MIN_QUERY_DURATION: Duration = Duration::from_secs(1);
/// A server that uses almost no CPU for this long has finished its background work, because its maintenance
/// interval is shorter.
const QUIESCENT_PERIOD: Duration = Duration::from_millis(2_500);
const MAX_QUIESCENT_CPU_S: f64 = 0.1;
const QUIESCENCE_TIMEOUT: Duration = Duration::from_secs(120);
/// Maximum wait for idle series to be evicted from the data node and from the ingester's label cache.
const EVICTION_TIMEOUT: Duration = Duration::from_secs(13 * 60);
/// Time after the eviction for the allocator to return the memory to the kernel.
const MEMORY_RELEASE_DELAY: Duration = Duration::from_secs(12);

/// Measurements of one step. Times are server CPU time. Memory is anonymous memory, minus that of the empty
/// server.
#[derive(Clone, Debug, Serialize)]
pub(super) struct ScalingStep {
    pub(super) series: usize,
    pub(super) samples_per_series: i64,
    /// Time per series for the first scrape, including the background work that it causes.
    pub(super) new_series_us: f64,
    /// Time per sample for all later scrapes.
    pub(super) later_sample_us: f64,
    /// Time per sample for the flush, which also stores the series, and for the compactions that follow it.
    #[serde(rename = "write_out_us")]
    pub(super) flush_us: f64,
    /// Memory per series after the last scrape.
    pub(super) bytes_per_series: f64,
    /// Time per sample read for a query over all hosts.
    pub(super) all_hosts_ns: f64,
    /// Time per sample read for a query over one host.
    pub(super) one_host_ns: f64,
    pub(super) idle: Option<IdleMemory>,
}

impl ScalingStep {
    /// Returns the median of each figure over the rounds of one load.
    pub(super) fn median(rounds: &[Self]) -> Option<Self> {
        let median_of = |figure: fn(&Self) -> f64| median(rounds.iter().map(figure));
        Some(Self {
            new_series_us: median_of(|step| step.new_series_us)?,
            later_sample_us: median_of(|step| step.later_sample_us)?,
            flush_us: median_of(|step| step.flush_us)?,
            bytes_per_series: median_of(|step| step.bytes_per_series)?,
            all_hosts_ns: median_of(|step| step.all_hosts_ns)?,
            one_host_ns: median_of(|step| step.one_host_ns)?,
            ..rounds.first()?.clone()
        })
    }
}

/// Memory usage after nearly all series have stopped receiving samples.
#[derive(Clone, Debug, Serialize)]
pub(super) struct IdleMemory {
    /// Memory after the flush and the queries, before any series is idle.
    pub(super) before_bytes: u64,
    /// Time until the idle series were evicted and their memory released, or until the timeout.
    pub(super) after_s: f64,
    /// Memory at the end of `after_s`.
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
    binaries: &ServerBinaries,
    data_dir: &Path,
    load: LoadScenario,
    end_ms: i64,
    later_ms: Option<i64>,
) -> Result<ScalingStep> {
    if data_dir.exists() {
        std::fs::remove_dir_all(data_dir).with_context(|| format!("cannot remove {}", data_dir.display()))?;
    }
    // With the default memory limit, the largest step would measure the time spent on rejected writes.
    let limit = format!("--memory-limit={}MiB", proc::total_memory_bytes()? >> 20);
    let server = MetricsServer::spawn(ServerKind::Tricord, binaries, data_dir, None, &[limit])?
        .wait_until_ready()
        .await?;
    let (pid, hosts) = (server.pid(), load.series / SERIES_PER_HOST);
    let baseline_bytes = proc::memory(pid)?.anonymous;
    let [start_cpu_s, first_cpu_s, end_cpu_s] =
        write_load(&server, load, end_ms).await.with_context(|| server.process.log())?;
    let used_bytes = proc::memory(pid)?.anonymous.saturating_sub(baseline_bytes);
    server.flush().await?;
    let flush_cpu_s = wait_until_quiescent(&server).await? - end_cpu_s;
    let one_host = r#"node_cpu_seconds_total{instance="host-00003:9100"}"#;
    let step = ScalingStep {
        series: load.series,
        samples_per_series: load.ticks,
        new_series_us: (first_cpu_s - start_cpu_s) * 1e6 / load.series as f64,
        later_sample_us: (end_cpu_s - first_cpu_s) * 1e6 / (load.samples() - load.series as u64) as f64,
        flush_us: flush_cpu_s * 1e6 / load.samples() as f64,
        bytes_per_series: used_bytes as f64 / load.series as f64,
        all_hosts_ns: query_ns_per_sample(
            &server,
            ("node_network_receive_bytes_total", 4 * hosts),
            load,
            end_ms,
        )
        .await?,
        one_host_ns: query_ns_per_sample(&server, (one_host, 64), load, end_ms).await?,
        idle: match later_ms {
            Some(later_ms) => Some(measure_idle_memory(&server, later_ms, baseline_bytes).await?),
            None => None,
        },
    };
    drop(server);
    std::fs::remove_dir_all(data_dir)?;
    Ok(step)
}

/// Writes the load, and returns the server's CPU seconds before the first scrape, after the first scrape, and
/// after the last.
async fn write_load(server: &MetricsServer, load: LoadScenario, end_ms: i64) -> Result<[f64; 3]> {
    let group = |connection| HostGroup::new((connection..load.series / SERIES_PER_HOST).step_by(CONNECTIONS));
    let mut groups: Vec<HostGroup> = (0..CONNECTIONS).map(group).collect();
    let (start_cpu_s, mut first_cpu_s) = (proc::cpu_s(server.pid())?, 0.0);
    for tick in 0..load.ticks {
        let from_ms = end_ms - load.duration_ms() + tick * load.interval_ms;
        let scrape =
            groups.iter_mut().map(|group| group.scrape(from_ms, load.interval_ms)).collect::<Result<_>>()?;
        ingest::send_batch_to(&server.probe, WriteProtocol::V1, scrape, &mut AckStats::default()).await?;
        if tick == 0 {
            first_cpu_s = wait_until_quiescent(server).await?;
        }
    }
    Ok([start_cpu_s, first_cpu_s, proc::cpu_s(server.pid())?])
}

/// Waits until the server's background work has finished, and returns its total CPU seconds.
async fn wait_until_quiescent(server: &MetricsServer) -> Result<f64> {
    let (started, mut used_s) = (Instant::now(), proc::cpu_s(server.pid())?);
    loop {
        tokio::time::sleep(QUIESCENT_PERIOD).await;
        let before_s = std::mem::replace(&mut used_s, proc::cpu_s(server.pid())?);
        if used_s - before_s <= MAX_QUIESCENT_CPU_S || started.elapsed() > QUIESCENCE_TIMEOUT {
            return Ok(used_s);
        }
    }
}

/// Runs `sum(rate(…))` with warm caches over all samples of `selector`, and returns the server's CPU
/// nanoseconds per sample. `series` is the number of series that `selector` matches.
async fn query_ns_per_sample(
    server: &MetricsServer,
    (selector, series): (&str, usize),
    load: LoadScenario,
    end_ms: i64,
) -> Result<f64> {
    let (client, end, duration_s) = (&server.probe, end_ms / 1000, load.duration_ms() / 1000);
    let (samples, step) = (series as f64 * load.ticks as f64, load.interval_ms / 1000);
    let count = format!("sum(count_over_time({selector}[{}s]))", duration_s + step);
    let found = client.value(&count, Some(end as f64)).await?;
    ensure!(found == samples, "{count} returned {found}, expected {samples}");
    let mut parameters = vec![("query", format!("sum(rate({selector}[1m]))"))];
    parameters.extend(
        [("start", end - duration_s + step), ("end", end), ("step", step)]
            .map(|(name, seconds)| (name, seconds.to_string())),
    );
    let query = MetricsQuery { name: "sum of rates", path: "/api/v1/query_range", parameters };
    queries::run_query(client, server.kind, &query).await?;
    let (started, before_s, mut runs) = (Instant::now(), proc::cpu_s(server.pid())?, 0);
    while runs < 3 || started.elapsed() < MIN_QUERY_DURATION {
        queries::run_query(client, server.kind, &query).await?;
        runs += 1;
    }
    Ok((proc::cpu_s(server.pid())? - before_s) * 1e9 / (samples * f64::from(runs)))
}

/// Writes a few series with timestamps hours after the load, which makes all other series idle immediately.
/// Then waits for their eviction and measures memory.
async fn measure_idle_memory(
    server: &MetricsServer,
    later_ms: i64,
    baseline_bytes: u64,
) -> Result<IdleMemory> {
    let used_bytes = || anyhow::Ok(proc::memory(server.pid())?.anonymous.saturating_sub(baseline_bytes));
    let series_in_use = SAMPLES_PER_REQUEST;
    let (started, before_bytes) = (Instant::now(), used_bytes()?);
    let (mut deadline, mut series_in_memory) = (EVICTION_TIMEOUT + MEMORY_RELEASE_DELAY, None);
    while started.elapsed() < deadline {
        MetricsServer::write(
            &server.probe,
            WriteProtocol::V1,
            hosts_up_request(later_ms + started.elapsed().as_millis() as i64)?,
        )
        .await?;
        tokio::time::sleep(Duration::from_secs(1)).await;
        series_in_memory = fetch_metric(&server.probe, "tricord_querier_series_in_memory").await?;
        let cached = fetch_metric(&server.probe, "tricord_ingester_cached_label_sets").await?;
        if [series_in_memory, cached]
            .iter()
            .all(|count| count.is_some_and(|count| count <= series_in_use as f64))
        {
            deadline = deadline.min(started.elapsed() + MEMORY_RELEASE_DELAY);
        }
    }
    Ok(IdleMemory {
        before_bytes,
        after_s: started.elapsed().as_secs_f64(),
        bytes: used_bytes()?,
        series_in_use,
        series_in_memory,
    })
}
