//! Part `churn`: simulates a day with stable hosts and with pods that are replaced every hour. Measures
//! memory over time, and whether queries of the stable series slow down.

use std::path::Path;

use anyhow::{Context, Result};
use serde::Serialize;

use crate::ingest::{self, AckStats, CONNECTIONS};
use crate::load::{ConnectionLoad, LoadScenario, WriteProtocol};
use crate::pods::ChurningPods;
use crate::proc;
use crate::queries::{self, MetricsQuery};
use crate::server::{MetricsServer, ServerBinaries, ServerKind};

/// Length of the simulation.
const HOURS: i64 = 24;
const SCRAPES_PER_HOUR: i64 = 30;
/// Hosts whose series stay the same all day.
const STABLE_HOSTS: LoadScenario = LoadScenario {
    name: "churn",
    series: 20_000,
    ticks: HOURS * SCRAPES_PER_HOUR,
    interval_ms: 3_600_000 / SCRAPES_PER_HOUR,
};
/// Pods whose series are replaced every hour.
const CHURNING_PODS: ChurningPods =
    ChurningPods { series: 20_000, lifetime_scrapes: SCRAPES_PER_HOUR, first_replacement: SCRAPES_PER_HOUR };
/// Untimed runs of each query before the timed runs.
const WARMUP_RUNS: usize = 2;

/// A server's resource usage at the end of a simulated hour.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct HourlyStats {
    pub(crate) server: &'static str,
    pub(crate) kind: &'static str,
    pub(crate) hour: i64,
    /// Distinct series written since the start.
    pub(crate) series: usize,
    /// Series that the server holds in memory. Only Tricord reports this.
    pub(crate) series_in_memory: Option<u64>,
    pub(crate) cpu_s: f64,
    pub(crate) anonymous_bytes: u64,
    pub(crate) highest_memory_bytes: u64,
}

/// Timings of a query over the last hour of the stable series, taken at the end of `hour`.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct StableSeriesTiming {
    pub(crate) query: &'static str,
    pub(crate) server: &'static str,
    pub(crate) kind: &'static str,
    pub(crate) hour: i64,
    pub(crate) items: usize,
    pub(crate) wall_ms: Vec<f64>,
}

/// Returns the length of the simulated day.
pub(crate) const fn duration_ms() -> i64 {
    HOURS * 3_600_000
}

/// Writes the day to a new server. Flushes the server after each simulated hour, as its own timer would in
/// real time.
///
/// # Errors
/// Fails if the server does not start, or if a write or query fails.
pub(crate) async fn run(
    kind: ServerKind,
    binaries: &ServerBinaries,
    data_dir: &Path,
    start_ms: i64,
    query_runs: usize,
) -> Result<(Vec<HourlyStats>, Vec<StableSeriesTiming>)> {
    if data_dir.exists() {
        std::fs::remove_dir_all(data_dir).with_context(|| format!("cannot remove {}", data_dir.display()))?;
    }
    let server = MetricsServer::start(kind, binaries, data_dir).await?;
    let connection_load = |connection| {
        ConnectionLoad::new(STABLE_HOSTS, WriteProtocol::V1, start_ms, (connection, CONNECTIONS))
    };
    let mut hosts: Vec<ConnectionLoad> = (0..CONNECTIONS).map(connection_load).collect();
    let (mut hours, mut timings, mut acks) = (Vec::new(), Vec::new(), AckStats::default());
    for hour in 1..=HOURS {
        for tick in (hour - 1) * SCRAPES_PER_HOUR..hour * SCRAPES_PER_HOUR {
            let t_ms = start_ms + tick * STABLE_HOSTS.interval_ms;
            let mut batch = CHURNING_PODS.scrape(tick, t_ms, CONNECTIONS)?;
            for (requests, hosts) in batch.iter_mut().zip(&mut hosts) {
                requests.extend(hosts.next_requests(1)?);
            }
            ingest::send_batch(&server, WriteProtocol::V1, batch, &mut acks)
                .await
                .with_context(|| server.process.log())?;
        }
        server.flush().await?;
        let memory = proc::memory(server.pid())?;
        hours.push(HourlyStats {
            server: kind.name(),
            kind: "churn",
            hour,
            series: STABLE_HOSTS.series + CHURNING_PODS.distinct_series(hour * SCRAPES_PER_HOUR),
            series_in_memory: fetch_series_in_memory(&server).await?,
            cpu_s: proc::cpu_s(server.pid())?,
            anonymous_bytes: memory.anonymous,
            highest_memory_bytes: memory.peak,
        });
        if hour == 1 || hour == HOURS {
            for query in stable_series_queries(start_ms + hour * 3_600_000) {
                timings.push(time_query(&server, &query, hour, query_runs).await?);
            }
        }
    }
    server.stop().await?;
    std::fs::remove_dir_all(data_dir)?;
    Ok((hours, timings))
}

/// Reads the number of in-memory series from the server's metrics.
async fn fetch_series_in_memory(server: &MetricsServer) -> Result<Option<u64>> {
    let metrics = server.client().get("/metrics", &[]).await?.success()?.text();
    let mut values =
        metrics.lines().filter_map(|line| line.strip_prefix("tricord_querier_series_in_memory "));
    Ok(values.next().and_then(|count| count.trim().parse().ok()))
}

/// Returns the queries for the hour that ends at `end_ms`.
fn stable_series_queries(end_ms: i64) -> Vec<MetricsQuery> {
    let (start, end) = (end_ms / 1000 - 3_600, end_ms / 1000 - 1);
    let query = |name, path, extra: &[(&'static str, &str)]| {
        let mut parameters = match path {
            "/api/v1/query" => vec![("time", end.to_string())],
            _ => vec![("start", start.to_string()), ("end", end.to_string())],
        };
        parameters.extend(extra.iter().map(|(name, value)| (*name, (*value).to_owned())));
        MetricsQuery { name, path, parameters }
    };
    let (instant, range) = ("/api/v1/query", "/api/v1/query_range");
    let modes = ("query", "sum by (mode) (rate(node_cpu_seconds_total[5m]))");
    let step = ("step", "60");
    vec![
        query("CPU by mode, instant", instant, &[modes]),
        query("CPU by mode, 1 h", range, &[modes, step]),
        query("all metrics of one host, 1 h", range, &[("query", r#"{instance="host-00003:9100"}"#), step]),
        query("count of series by name regex", instant, &[("query", r#"count({__name__=~"node_.*"})"#)]),
        query("series of a metric", "/api/v1/series", &[("match[]", "node_cpu_seconds_total")]),
        query("values of mode", "/api/v1/label/mode/values", &[]),
    ]
}

async fn time_query(
    server: &MetricsServer,
    query: &MetricsQuery,
    hour: i64,
    query_runs: usize,
) -> Result<StableSeriesTiming> {
    let client = server.client();
    let (mut items, mut wall_ms) = (0, Vec::with_capacity(query_runs));
    for run in 0..WARMUP_RUNS + query_runs {
        let result = queries::run_query(&client, server.kind, query).await?;
        items = result.1;
        wall_ms.extend((run >= WARMUP_RUNS).then_some(result.0));
    }
    Ok(StableSeriesTiming {
        query: query.name,
        server: server.kind.name(),
        kind: "quiet",
        hour,
        items,
        wall_ms,
    })
}
