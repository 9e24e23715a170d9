//! The parts that write scrapes in real time. `query` times dashboard queries that end at the current time, and
//! `small` measures the writes themselves. The servers flush only on their own schedules.

use std::fmt::Write as _;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use super::BenchRunner;
use crate::fleet::SERIES_PER_HOST;
use crate::ingest::AckStats;
use crate::load::{ConnectionLoad, LoadScenario, WriteProtocol};
use crate::queries::{MetricsQuery, MetricsQueryTiming};
use crate::server::MetricsServer;
use crate::wait_for_idle::wait_for_idle_machine;
use crate::{ingest, now_ms, proc, queries, report};

const SCENARIO: LoadScenario = LoadScenario::A;
const PROTOCOL: WriteProtocol = WriteProtocol::V1;
/// Time for the writer to reach the present, and for the servers to make the history searchable.
const WARMUP_DURATION: Duration = Duration::from_secs(15);
const REFRESH_INTERVAL: Duration = Duration::from_secs(15);
const TIMED_REFRESHES: usize = 5;
/// The number of measured scrapes per host in the part `small`.
const TIMED_SCRAPES: usize = 3;

/// Writes the history to each server, and returns the tables of query timings.
///
/// # Errors
/// Fails if a server does not start, or if a write or a query fails.
pub(crate) async fn run(bench: &mut BenchRunner) -> Result<String> {
    wait_for_idle_machine().await;
    let start_ms = now_ms()? - SCENARIO.duration_ms();
    let servers = start_servers(bench, SCENARIO, start_ms).await?;

    let timings = tokio::select! {
        Err(error) = keep_writing(&servers, SCENARIO, start_ms, usize::MAX) => return Err(error),
        timings = time_queries(bench, &servers) => timings?,
    };

    for server in servers {
        server.stop().await?;
    }
    Ok(format!("{}\n{}", report::query_table(&timings, "warm"), report::query_table(&timings, "refresh")))
}

/// Returns a table with the CPU usage and the latency of small writes.
///
/// # Errors
/// Fails if a server does not start or a write fails.
pub(crate) async fn run_small_writes(bench: &BenchRunner) -> Result<String> {
    wait_for_idle_machine().await;
    let mut scenario = LoadScenario { ticks: 1, ..LoadScenario::B };
    let start_ms = now_ms()? - scenario.duration_ms();
    let servers = start_servers(bench, scenario, start_ms).await?;

    // An untimed scrape lets the servers finish indexing the new series.
    keep_writing(&servers, scenario, start_ms, 1).await?;
    scenario.ticks += 1;

    let started = Instant::now();
    let read_cpu_s = || servers.iter().map(|server| proc::cpu_s(server.pid())).collect::<Result<Vec<f64>>>();
    let cpu_before = read_cpu_s()?;
    let all_acks = keep_writing(&servers, scenario, start_ms, TIMED_SCRAPES).await?;
    let cpu_after = read_cpu_s()?;
    let elapsed_s = started.elapsed().as_secs_f64();

    let mut table = String::from("| small writes | % of a core | p50 ms | p99 ms |\n|---|---|---|---|\n");
    for (index, (server, acks)) in servers.into_iter().zip(all_acks).enumerate() {
        let cpu_percent = 100.0 * (cpu_after[index] - cpu_before[index]) / elapsed_s;
        let (p50_ms, p99_ms) = acks.p50_and_p99_ms();
        writeln!(table, "| {} | {cpu_percent:.2} | {p50_ms:.2} | {p99_ms:.2} |", server.kind.name())?;
        server.stop().await?;
    }
    Ok(table)
}

/// Starts the servers, and writes the scenario to them at full speed.
async fn start_servers(
    bench: &BenchRunner,
    scenario: LoadScenario,
    start_ms: i64,
) -> Result<Vec<MetricsServer>> {
    let mut servers = Vec::new();
    for kind in &bench.servers {
        let data_dir = bench.data_dir(*kind, scenario);
        let (server, _) =
            ingest::run_round(*kind, &bench.binaries, &data_dir, (scenario, PROTOCOL), start_ms, false)
                .await?;
        servers.push(server);
    }
    Ok(servers)
}

/// Continues the scenario in real time, with one request per scrape of a host. Returns each server's latencies.
async fn keep_writing(
    servers: &[MetricsServer],
    scenario: LoadScenario,
    start_ms: i64,
    scrapes: usize,
) -> Result<Vec<AckStats>> {
    let mut all_acks: Vec<AckStats> = servers.iter().map(|_| AckStats::default()).collect();
    let clients: Vec<_> = servers.iter().map(|server| server.write_client(PROTOCOL)).collect();
    let hosts = scenario.series.div_ceil(SERIES_PER_HOST);
    let mut loads: Vec<ConnectionLoad> = (0..hosts)
        .map(|host| ConnectionLoad::new(scenario, PROTOCOL, start_ms, (host, hosts)).into_continuation())
        .collect();

    let mut due_ms = start_ms + scenario.duration_ms();
    for _ in 0..scrapes {
        for load in &mut loads {
            due_ms += scenario.interval_ms / hosts as i64;
            let wait_ms = u64::try_from(due_ms - now_ms()?).unwrap_or(0);
            tokio::time::sleep(Duration::from_millis(wait_ms)).await;

            for request in load.next_requests(1)? {
                for (client, acks) in clients.iter().zip(&mut all_acks) {
                    let started = Instant::now();
                    MetricsServer::write(client, PROTOCOL, request.body.clone()).await?;
                    acks.latencies.push(started.elapsed());
                }
            }
        }
    }
    Ok(all_acks)
}

async fn time_queries(bench: &mut BenchRunner, servers: &[MetricsServer]) -> Result<Vec<MetricsQueryTiming>> {
    tokio::time::sleep(WARMUP_DURATION).await;

    let mut timings = Vec::new();
    for index in 0..build_current_queries()?.len() {
        let query = build_current_queries()?.swap_remove(index);
        let query_timings = queries::time_warm(servers, &query, bench.query_runs).await?;
        bench.record_query(query.name, &query_timings)?;
        timings.extend(query_timings);
    }

    for panel_timings in time_refreshes(servers).await?.chunks(servers.len()) {
        bench.record_query(panel_timings[0].query, panel_timings)?;
        timings.extend_from_slice(panel_timings);
    }
    Ok(timings)
}

/// Refreshes a dashboard of all range queries with the result caches enabled. The first load is not timed.
async fn time_refreshes(servers: &[MetricsServer]) -> Result<Vec<MetricsQueryTiming>> {
    let mut timings = load_dashboard(servers).await?;
    timings.iter_mut().for_each(|timing| timing.wall_ms.clear());

    for _ in 0..TIMED_REFRESHES {
        tokio::time::sleep(REFRESH_INTERVAL).await;
        for (timing, refresh) in timings.iter_mut().zip(load_dashboard(servers).await?) {
            timing.wall_ms.extend(refresh.wall_ms);
        }
    }
    Ok(timings)
}

/// Runs each range query once on each server. As in Grafana, ranges are aligned to their steps.
async fn load_dashboard(servers: &[MetricsServer]) -> Result<Vec<MetricsQueryTiming>> {
    let mut timings = Vec::new();
    for mut query in build_current_queries()? {
        let Some((_, step)) = query.parameters.iter().find(|(name, _)| *name == "step") else { continue };
        let step_s: i64 = step.parse().context("invalid step")?;
        for (_, time) in query.parameters.iter_mut().filter(|(name, _)| ["start", "end"].contains(name)) {
            *time = (time.parse::<i64>()? / step_s * step_s).to_string();
        }

        for server in servers {
            let client = server.probe.clone().with_result_cache();
            let (latency_ms, items) = queries::run_with_parameters(&client, server.kind, &query, &[]).await?;
            timings.push(MetricsQueryTiming {
                query: query.name,
                server: server.kind.name(),
                kind: "refresh",
                wall_ms: vec![latency_ms],
                cpu_ms: None,
                items,
            });
        }
    }
    Ok(timings)
}

/// Returns the queries for a scenario whose last scrape is at the current time.
fn build_current_queries() -> Result<Vec<MetricsQuery>> {
    let start_ms = now_ms()? + SCENARIO.interval_ms - SCENARIO.duration_ms();
    Ok(queries::build_queries(SCENARIO, start_ms))
}
