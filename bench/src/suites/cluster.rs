//! Part `cluster`: compares queries on three data nodes, at three replicas per shard, with a single process
//! that has the same samples. Part `copies` measures the cost of writing to a cluster.

mod compare_results;
mod panels;
mod traffic;

use std::fmt::Write as _;

use anyhow::{Context, Result, bail};
use tricord_testkit::LocalCluster;

use self::compare_results::Likeness;
pub(crate) use self::traffic::Traffic;
use super::Bench;
use crate::ingest::{self, Acked, Load, TICKS_TOGETHER};
use crate::load::{Scenario, Wire};
use crate::queries::{self, Answerer, Timing};
use crate::report::{median, number};
use crate::server::{Kind, SETTLE_LIMIT};
use crate::wait_for_idle::wait_for_quiet;
use crate::{replication, say};

const SCENARIO: Scenario = Scenario::A;

/// Runs the part and returns the result tables.
///
/// # Errors
/// Fails if a server does not start, a request fails, or the cluster and the single process return different
/// results.
pub(crate) async fn run(bench: &mut Bench) -> Result<String> {
    let (start_ms, data) = (bench.start_ms - SCENARIO.span_ms(), bench.dir.join("tricord-cluster"));
    let (single, _) =
        ingest::round(Kind::Tricord, &bench.programs, &data, (SCENARIO, Wire::V1), start_ms, true).await?;
    let cluster = replication::start(&bench.programs.tricord, 3).await?;
    fill(&cluster, start_ms).await.context("writing to the cluster")?;
    say("the cluster is written");
    let pids = cluster.members().map(|member| member.pid).collect();
    let both = [
        Answerer::of(&single),
        Answerer { name: "tricord cluster", kind: Kind::Tricord, client: cluster.proxy()?, pids },
    ];
    let (alone, proxy) = (&both[0].client, &both[1].client);
    wait_for_quiet().await;
    let (mut timed, mut moved) = (Vec::new(), Vec::new());
    for query in queries::of(SCENARIO, start_ms) {
        let likeness = compare_results::compare(alone, proxy, &query).await?;
        let timings = queries::by_turns(&both, &query, bench.asks).await?;
        timings.iter().try_for_each(|timing| bench.note(timing))?;
        timed.push((timings, likeness));
    }
    for query in panels::queries(bench.start_ms / 1000) {
        let likeness = compare_results::compare(alone, proxy, &query).await?;
        let traffic = traffic::measure(&cluster, proxy, &query).await?;
        bench.note(&traffic)?;
        bench.measured.traffic.push(traffic.clone());
        moved.push((traffic, likeness));
    }
    single.stop().await?;
    let tables = format!("{}\n{}", times(&timed), bytes(&moved));
    let worst = timed.iter().map(|row| row.1).chain(moved.iter().map(|row| row.1)).max();
    if worst == Some(Likeness::Different) {
        bail!("the cluster and the one process answer differently:\n{tables}");
    }
    Ok(tables)
}

/// Writes the scenario to the cluster, then flushes and compacts it to match the single process.
async fn fill(cluster: &LocalCluster, start_ms: i64) -> Result<()> {
    let (ingester, proxy) = (cluster.ingester()?, cluster.proxy()?.within(SETTLE_LIMIT));
    let mut load = Load::new(SCENARIO, Wire::V1, start_ms);
    while let Some(stretch) = load.next(TICKS_TOGETHER)? {
        ingest::send_to(&ingester, Wire::V1, stretch, &mut Acked::default()).await?;
    }
    for path in ["/api/v1/admin/flush", "/api/v1/admin/merge"] {
        proxy.post(path, &[], vec![]).await?.success()?;
    }
    Ok(())
}

fn times(rows: &[(Vec<Timing>, Likeness)]) -> String {
    let head = "| query, warm | one process ms | cluster ms | × one process | × its CPU | answers |";
    let mut out = format!("{head}\n|{}\n", "---|".repeat(6));
    let (mut walls, mut cpus) = (Vec::new(), Vec::new());
    let over = |own: Option<f64>, other: Option<f64>| Some(own? / other.filter(|other| *other > 0.0)?);
    for (timings, likeness) in rows {
        let [single, cluster] = timings.as_slice() else { continue };
        let [alone, together] = [single, cluster].map(|timing| median(timing.wall_ms.iter().copied()));
        let (wall, cpu) = (over(together, alone), over(cluster.cpu_ms, single.cpu_ms));
        walls.extend(wall);
        cpus.extend(cpu);
        let figures = [alone, together, wall, cpu].map(number).join(" | ");
        let _ = writeln!(out, "| {} | {figures} | {} |", single.query, likeness.name());
    }
    let _ = writeln!(
        out,
        "| median of the ratios | | | {} | {} | |",
        number(median(walls)),
        number(median(cpus))
    );
    out
}

fn bytes(rows: &[(Traffic, Likeness)]) -> String {
    let head = "| panel | samples read | partials B | % of raw | both ways B | % of raw | answers |";
    let mut out = format!("{head}\n|{}\n", "---|".repeat(7));
    for (of, likeness) in rows {
        let figures =
            [Some(of.partial_percent()), of.socket_bytes, of.socket_percent()].map(number).join(" | ");
        let _ = writeln!(
            out,
            "| {} | {} | {} | {figures} | {} |",
            of.query,
            of.samples,
            of.partial_bytes,
            likeness.name()
        );
    }
    let partials = number(median(rows.iter().map(|(of, _)| of.partial_percent())));
    let sockets = number(median(rows.iter().filter_map(|(of, _)| of.socket_percent())));
    let _ = writeln!(out, "| median | | | {partials} | | {sockets} | |");
    out
}
