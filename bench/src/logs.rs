//! Part `logs`: writes the same lines to Tricord, VictoriaLogs and Loki with Loki's push API, then times the
//! same queries on each.

mod lines;
mod push;
mod queries;
mod results;
mod server;

use std::path::{Path, PathBuf};

use anyhow::Result;

use self::push::ClientLoad;
use crate::comparison::peer::ServerProcess;
use crate::comparison::report::{ComparisonTable, IngestFigure, PerformanceTarget};
use crate::comparison::{self, ComparisonResults, EncodedLoad, ServerSet};

/// Number of concurrent write clients.
const CLIENTS: usize = 4;
const HOUR_MS: i64 = 3_600_000;
const GB: f64 = 1e9;

const FIGURES: [IngestFigure; 5] = [
    (
        "CPU-s per GB, acknowledged",
        |result| result.cpu_s * GB / result.bytes as f64,
        PerformanceTarget::RatioToVictoria(0.5),
    ),
    (
        "CPU-s per GB, flushed",
        |result| result.settled_cpu_s * GB / result.bytes as f64,
        PerformanceTarget::RatioToVictoria(0.5),
    ),
    (
        "bytes per line on disk",
        |result| result.disk_bytes as f64 / result.items as f64,
        PerformanceTarget::RatioToBestPeer(0.8),
    ),
    ("compression ratio", |result| result.bytes as f64 / result.disk_bytes as f64, PerformanceTarget::Unset),
    ("MB/s", |result| result.bytes as f64 / 1e6 / result.wall_s, PerformanceTarget::Unset),
];

/// The layout of the result tables.
pub(crate) const TABLE: ComparisonTable<'static> =
    ComparisonTable { servers: ["Tricord", "VictoriaLogs", "Loki"], figures: &FIGURES };

/// Parameters of the log benchmark.
#[derive(Debug)]
pub(crate) struct LogsConfig<'a> {
    /// The binaries of Tricord, VictoriaLogs and Loki.
    pub(crate) binaries: [PathBuf; 3],
    pub(crate) dir: &'a Path,
    pub(crate) megabytes: usize,
    /// Length of the time range that the lines cover. The range ends at `start_ms`.
    pub(crate) hours: usize,
    pub(crate) streams: Vec<usize>,
    pub(crate) rounds: usize,
    pub(crate) query_runs: usize,
    /// The time at which the benchmark run started.
    pub(crate) start_ms: i64,
}

/// Runs the ingestion rounds and the queries for each stream count.
///
/// # Errors
/// Fails if a server does not start, or if a write or query fails.
pub(crate) async fn run(config: &LogsConfig<'_>) -> Result<ComparisonResults> {
    let server_set =
        ServerSet::new(server::server_specs(config.binaries.clone()), ("logs", config.dir), TABLE);
    let mut results = ComparisonResults::default();
    for streams in config.streams.iter().copied() {
        let spec = push::LogLoadSpec {
            bytes: config.megabytes * 1_000_000,
            streams,
            start_ns: (config.start_ms - config.hours as i64 * HOUR_MS) * 1_000_000,
            end_ns: config.start_ms * 1_000_000,
        };
        let client_loads = tokio::task::spawn_blocking(move || {
            (0..CLIENTS).map(|client| ClientLoad::new(spec, (client, CLIENTS))).collect::<Result<Vec<_>>>()
        })
        .await??;
        let trace_id =
            client_loads.first().map(|client_load| client_load.trace_id.clone()).unwrap_or_default();
        let load = combine_loads(streams, client_loads);
        results.ingest_results.extend(server_set.run_ingest_rounds(&load, config.rounds).await?);
        let name = load.name;
        let servers = server_set.start_all().await?;
        for query in queries::build_queries(&trace_id, config.hours) {
            let run_query = async |server: &ServerProcess| {
                let (path, parameters) = query.request_for(server.spec.vendor, spec);
                let (latency_ms, body) = comparison::timed_get(&server.client(), &path, &parameters).await?;
                Ok((latency_ms, results::parse_digest(server.spec.vendor, query.kind, &body)?))
            };
            results.query_timings.extend(
                comparison::compare_query(&servers, (query.name, &name, config.query_runs), run_query)
                    .await?,
            );
        }
        comparison::stop_all(servers).await?;
    }
    Ok(results)
}

/// Combines the requests of all clients into one load.
fn combine_loads(streams: usize, client_loads: Vec<ClientLoad>) -> EncodedLoad {
    let mut load = EncodedLoad { name: format!("logs, {streams} streams"), ..EncodedLoad::default() };
    for client_load in client_loads {
        load.items += client_load.requests.iter().map(|request| request.lines).sum::<u64>();
        load.bytes += client_load.requests.iter().map(|request| request.bytes).sum::<u64>();
        load.bodies_by_client.push(client_load.requests.into_iter().map(|request| request.body).collect());
    }
    load
}
