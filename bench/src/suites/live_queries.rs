//! Part `query`: times dashboard queries that end at the current time, while scrapes keep arriving. The
//! servers flush only on their own schedules.

use std::convert::Infallible;
use std::time::Duration;

use anyhow::Result;

use super::BenchRunner;
use crate::fleet::SERIES_PER_HOST;
use crate::load::{ConnectionLoad, LoadScenario, WriteProtocol};
use crate::queries::{MetricsQuery, MetricsQueryTiming};
use crate::server::MetricsServer;
use crate::wait_for_idle::wait_for_idle_machine;
use crate::{ingest, now_ms, queries, report};

const SCENARIO: LoadScenario = LoadScenario::A;
const PROTOCOL: WriteProtocol = WriteProtocol::V1;
/// Time for the writer to reach the present, and for the servers to make the history searchable.
const WARMUP_DURATION: Duration = Duration::from_secs(15);

/// Writes the history to each server, and returns the table of query timings.
///
/// # Errors
/// Fails if a server does not start, or if a write or a query fails.
pub(crate) async fn run(bench: &mut BenchRunner) -> Result<String> {
    wait_for_idle_machine().await;
    let start_ms = now_ms()? - SCENARIO.duration_ms();

    let mut servers = Vec::new();
    for kind in bench.servers.clone() {
        let data_dir = bench.data_dir(kind, SCENARIO);
        let (server, _) =
            ingest::run_round(kind, &bench.binaries, &data_dir, (SCENARIO, PROTOCOL), start_ms, false)
                .await?;
        servers.push(server);
    }

    let timings = tokio::select! {
        Err(error) = keep_writing(&servers, start_ms) => return Err(error),
        timings = time_queries(bench, &servers) => timings?,
    };

    for server in servers {
        server.stop().await?;
    }
    Ok(report::query_table(&timings, "warm"))
}

/// Continues the scenario in real time, with one request per scrape of a host. Returns only on failure.
async fn keep_writing(servers: &[MetricsServer], start_ms: i64) -> Result<Infallible> {
    let clients: Vec<_> = servers.iter().map(|server| server.write_client(PROTOCOL)).collect();
    let hosts = SCENARIO.series.div_ceil(SERIES_PER_HOST);
    let mut loads: Vec<ConnectionLoad> = (0..hosts)
        .map(|host| ConnectionLoad::new(SCENARIO, PROTOCOL, start_ms, (host, hosts)).into_continuation())
        .collect();

    let mut due_ms = start_ms + SCENARIO.duration_ms();
    loop {
        for load in &mut loads {
            due_ms += SCENARIO.interval_ms / hosts as i64;
            let wait_ms = u64::try_from(due_ms - now_ms()?).unwrap_or(0);
            tokio::time::sleep(Duration::from_millis(wait_ms)).await;

            for request in load.next_requests(1)? {
                for client in &clients {
                    MetricsServer::write(client, PROTOCOL, request.body.clone()).await?;
                }
            }
        }
    }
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
    Ok(timings)
}

/// Returns the queries for a scenario whose last scrape is at the current time.
fn build_current_queries() -> Result<Vec<MetricsQuery>> {
    let start_ms = now_ms()? + SCENARIO.interval_ms - SCENARIO.duration_ms();
    Ok(queries::build_queries(SCENARIO, start_ms))
}
