//! Part `traces`: writes the same spans to Tricord, VictoriaTraces and Tempo with OTLP, then times the same
//! queries on each.

mod queries;
mod server;
mod spans;

use std::path::{Path, PathBuf};

use anyhow::Result;

use self::spans::Part;
use crate::comparison::peer::Peer;
use crate::comparison::report::{Figure, Must, Table};
use crate::comparison::{self, Load, Results, Turns};

/// Number of concurrent write clients.
const SENDERS: usize = 4;
/// The time range that the spans cover.
const SPAN_MS: i64 = 3_600_000;
const MILLION: f64 = 1e6;

const FIGURES: [Figure; 4] = [
    (
        "CPU-s per million spans, acknowledged",
        |written| written.cpu_s * MILLION / written.items as f64,
        Must::Best(1.0),
    ),
    (
        "CPU-s per million spans, written out",
        |written| written.settled_cpu_s * MILLION / written.items as f64,
        Must::Most(10.0),
    ),
    ("bytes per span on disk", |written| written.disk_bytes as f64 / written.items as f64, Must::Most(45.0)),
    ("spans/s", |written| written.items as f64 / written.wall_s, Must::Nothing),
];

/// The layout of the result tables.
pub(crate) const TABLE: Table<'static> =
    Table { servers: ["Tricord", "VictoriaTraces", "Tempo"], figures: &FIGURES };

/// Parameters of the trace benchmark.
#[derive(Debug)]
pub(crate) struct Plan<'a> {
    /// The binaries of Tricord, VictoriaTraces and Tempo.
    pub(crate) programs: [PathBuf; 3],
    pub(crate) dir: &'a Path,
    pub(crate) spans: usize,
    pub(crate) services: Vec<usize>,
    pub(crate) rounds: usize,
    pub(crate) asks: usize,
    pub(crate) start_ms: i64,
}

/// Runs the ingestion rounds and the queries for each service count.
///
/// # Errors
/// Fails if a server does not start, or if a write or query fails.
pub(crate) async fn run(plan: &Plan<'_>) -> Result<Results> {
    let turns = Turns::new(server::recipes(plan.programs.clone()), ("traces", plan.dir), TABLE);
    let mut results = Results::default();
    for services in plan.services.iter().copied() {
        let asked = spans::Load {
            spans: plan.spans,
            services,
            start_ns: ((plan.start_ms - SPAN_MS) * 1_000_000).cast_unsigned(),
            end_ns: (plan.start_ms * 1_000_000).cast_unsigned(),
        };
        let parts = tokio::task::spawn_blocking(move || -> Vec<Part> {
            (0..SENDERS).map(|number| Part::new(asked, (number, SENDERS))).collect()
        })
        .await?;
        let trace = parts.first().map(|part| part.trace.clone()).unwrap_or_default();
        let load = load(services, parts);
        results.written.extend(turns.write(&load, plan.rounds).await?);
        let name = load.name;
        let servers = turns.start_all().await?;
        for query in queries::all(asked, &trace) {
            let ask = async |server: &Peer| {
                let (path, parameters) = query.of(server.recipe.role);
                let (taken, body) = comparison::get(&server.client(), &path, &parameters).await?;
                Ok((taken, query.read(&body)?))
            };
            results.asked.extend(comparison::ask_all(&servers, (query.name, &name, plan.asks), ask).await?);
        }
        comparison::stop_all(servers).await?;
    }
    Ok(results)
}

/// Combines the requests of all clients into one load.
fn load(services: usize, parts: Vec<Part>) -> Load {
    let mut load = Load { name: format!("spans of {services} services"), ..Load::default() };
    for part in parts {
        load.items += part.spans;
        load.bytes += part.bodies.iter().map(|body| body.len() as u64).sum::<u64>();
        load.senders.push(part.bodies.into());
    }
    load
}
