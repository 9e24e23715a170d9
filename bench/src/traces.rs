//! Part `traces`: writes the same spans to Tricord, VictoriaTraces and Tempo with OTLP, then times the same
//! queries on each.

mod queries;
mod server;
pub(crate) mod spans;

use std::path::{Path, PathBuf};

use anyhow::Result;

use self::spans::ClientLoad;
use crate::comparison::peer::ServerProcess;
use crate::comparison::report::{ComparisonTable, IngestFigure, PerformanceTarget};
use crate::comparison::{self, ComparisonResults, EncodedLoad, ServerSet};

/// Number of concurrent write clients.
const CLIENTS: usize = 4;
/// The time range that the spans cover.
const TIME_RANGE_MS: i64 = 3_600_000;
const MILLION: f64 = 1e6;

const FIGURES: [IngestFigure; 4] = [
    (
        "CPU-s per million spans, acknowledged",
        |result| result.cpu_s * MILLION / result.items as f64,
        PerformanceTarget::RatioToBestPeer(1.0),
    ),
    (
        "CPU-s per million spans, flushed",
        |result| result.settled_cpu_s * MILLION / result.items as f64,
        PerformanceTarget::AtMost(10.0),
    ),
    (
        "bytes per span on disk",
        |result| result.disk_bytes as f64 / result.items as f64,
        PerformanceTarget::AtMost(45.0),
    ),
    ("spans/s", |result| result.items as f64 / result.wall_s, PerformanceTarget::Unset),
];

/// The layout of the result tables.
pub(crate) const TABLE: ComparisonTable<'static> =
    ComparisonTable { servers: ["Tricord", "VictoriaTraces", "Tempo"], figures: &FIGURES };

/// Parameters of the trace benchmark.
#[derive(Debug)]
pub(crate) struct TracesConfig<'a> {
    /// The binaries of Tricord, VictoriaTraces and Tempo.
    pub(crate) binaries: [PathBuf; 3],
    pub(crate) dir: &'a Path,
    pub(crate) spans: usize,
    pub(crate) services: Vec<usize>,
    pub(crate) rounds: usize,
    pub(crate) query_runs: usize,
    pub(crate) start_ms: i64,
}

/// Runs the ingestion rounds and the queries for each service count.
///
/// # Errors
/// Fails if a server does not start, or if a write or query fails.
pub(crate) async fn run(config: &TracesConfig<'_>) -> Result<ComparisonResults> {
    let server_set =
        ServerSet::new(server::server_specs(config.binaries.clone()), ("traces", config.dir), TABLE);
    let mut results = ComparisonResults::default();
    for services in config.services.iter().copied() {
        let spec = spans::TraceLoadSpec {
            spans: config.spans,
            services,
            start_ns: ((config.start_ms - TIME_RANGE_MS) * 1_000_000).cast_unsigned(),
            end_ns: (config.start_ms * 1_000_000).cast_unsigned(),
        };
        let client_loads = tokio::task::spawn_blocking(move || -> Vec<ClientLoad> {
            (0..CLIENTS).map(|client| ClientLoad::new(spec, (client, CLIENTS))).collect()
        })
        .await?;
        let trace_id =
            client_loads.first().map(|client_load| client_load.trace_id.clone()).unwrap_or_default();
        let load = combine_loads(services, client_loads);
        results.ingest_results.extend(server_set.run_ingest_rounds(&load, config.rounds).await?);
        let name = load.name;
        let servers = server_set.start_all().await?;
        for query in queries::build_queries(spec, &trace_id) {
            let run_query = async |server: &ServerProcess| {
                let (path, parameters) = query.request_for(server.spec.vendor);
                let (latency_ms, body) = comparison::timed_get(&server.client(), &path, &parameters).await?;
                Ok((latency_ms, query.parse_digest(&body)?))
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
fn combine_loads(services: usize, client_loads: Vec<ClientLoad>) -> EncodedLoad {
    let mut load = EncodedLoad { name: format!("traces, {services} services"), ..EncodedLoad::default() };
    for client_load in client_loads {
        load.items += client_load.spans;
        load.bytes += client_load.bodies.iter().map(|body| body.len() as u64).sum::<u64>();
        load.bodies_by_client.push(client_load.bodies.into());
    }
    load
}
