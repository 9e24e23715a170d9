//! Part `logs`: writes the same lines to Tricord, VictoriaLogs and Loki with Loki's push API, then times the
//! same queries on each.

mod lines;
mod push;
mod queries;
mod results;
mod server;

use std::path::{Path, PathBuf};

use anyhow::Result;

use self::push::Part;
use crate::comparison::peer::Peer;
use crate::comparison::report::{Figure, Must, Table};
use crate::comparison::{self, Load, Results, Turns};

/// Number of concurrent write clients.
const SENDERS: usize = 4;
const HOUR_MS: i64 = 3_600_000;
const GB: f64 = 1e9;

const FIGURES: [Figure; 5] = [
    ("CPU-s per GB, acknowledged", |written| written.cpu_s * GB / written.bytes as f64, Must::First(0.5)),
    (
        "CPU-s per GB, written out",
        |written| written.settled_cpu_s * GB / written.bytes as f64,
        Must::First(0.5),
    ),
    ("bytes per line on disk", |written| written.disk_bytes as f64 / written.items as f64, Must::Best(0.8)),
    ("text per byte on disk", |written| written.bytes as f64 / written.disk_bytes as f64, Must::Nothing),
    ("MB/s", |written| written.bytes as f64 / 1e6 / written.wall_s, Must::Nothing),
];

/// The layout of the result tables.
pub(crate) const TABLE: Table<'static> =
    Table { servers: ["Tricord", "VictoriaLogs", "Loki"], figures: &FIGURES };

/// Parameters of the log benchmark.
#[derive(Debug)]
pub(crate) struct Plan<'a> {
    /// The binaries of Tricord, VictoriaLogs and Loki.
    pub(crate) programs: [PathBuf; 3],
    pub(crate) dir: &'a Path,
    pub(crate) megabytes: usize,
    /// The time range of the lines, which ends at `start_ms`.
    pub(crate) hours: usize,
    pub(crate) streams: Vec<usize>,
    pub(crate) rounds: usize,
    pub(crate) asks: usize,
    pub(crate) start_ms: i64,
}

/// Runs the ingestion rounds and the queries for each stream count.
///
/// # Errors
/// Fails if a server does not start, or if a write or query fails.
pub(crate) async fn run(plan: &Plan<'_>) -> Result<Results> {
    let turns = Turns::new(server::recipes(plan.programs.clone()), ("logs", plan.dir), TABLE);
    let mut results = Results::default();
    for streams in plan.streams.iter().copied() {
        let asked = push::Load {
            bytes: plan.megabytes * 1_000_000,
            streams,
            start_ns: (plan.start_ms - plan.hours as i64 * HOUR_MS) * 1_000_000,
            end_ns: plan.start_ms * 1_000_000,
        };
        let parts = tokio::task::spawn_blocking(move || {
            (0..SENDERS).map(|number| Part::new(asked, (number, SENDERS))).collect::<Result<Vec<_>>>()
        })
        .await??;
        let trace = parts.first().map(|part| part.trace.clone()).unwrap_or_default();
        let load = load(streams, parts);
        results.written.extend(turns.write(&load, plan.rounds).await?);
        let name = load.name;
        let servers = turns.start_all().await?;
        for query in queries::all(&trace, plan.hours) {
            let ask = async |server: &Peer| {
                let (path, parameters) = query.of(server.recipe.role, asked);
                let (taken, body) = comparison::get(&server.client(), &path, &parameters).await?;
                Ok((taken, results::read(server.recipe.role, query.shape, &body)?))
            };
            results.asked.extend(comparison::ask_all(&servers, (query.name, &name, plan.asks), ask).await?);
        }
        comparison::stop_all(servers).await?;
    }
    Ok(results)
}

/// Combines the requests of all clients into one load.
fn load(streams: usize, parts: Vec<Part>) -> Load {
    let mut load = Load { name: format!("logs of {streams} streams"), ..Load::default() };
    for part in parts {
        load.items += part.requests.iter().map(|request| request.lines).sum::<u64>();
        load.bytes += part.requests.iter().map(|request| request.bytes).sum::<u64>();
        load.senders.push(part.requests.into_iter().map(|request| request.body).collect());
    }
    load
}
