//! Part `cluster`: compares queries on three data nodes, at three replicas per shard, with a single process
//! that has the same samples. Part `copies` measures the cost of writing to a cluster.

mod compare_results;
mod panels;
mod traffic;

use std::fmt::Write as _;

use anyhow::{Context, Result, bail};
use tricord_testkit::LocalCluster;

use self::compare_results::ResultMatch;
use self::traffic::QueryTraffic;
use super::BenchRunner;
use crate::ingest::{self, AckStats, SCRAPES_PER_BATCH, ScenarioLoad};
use crate::load::{LoadScenario, WriteProtocol};
use crate::queries::{self, MetricsQueryTiming, QueryTarget};
use crate::report::{format_number, median};
use crate::server::{COMPACTION_TIMEOUT, ServerKind};
use crate::wait_for_idle::wait_for_idle_machine;
use crate::{print_progress, replication};

const SCENARIO: LoadScenario = LoadScenario::A;

/// Runs the part and returns the result tables.
///
/// # Errors
/// Fails if a server does not start, a request fails, or the cluster and the single process return different
/// results.
pub(crate) async fn run(bench: &mut BenchRunner) -> Result<String> {
    let (start_ms, data_dir) = (bench.start_ms - SCENARIO.duration_ms(), bench.dir.join("tricord-cluster"));
    let (single, _) = ingest::run_round(
        ServerKind::Tricord,
        &bench.binaries,
        &data_dir,
        (SCENARIO, WriteProtocol::V1),
        start_ms,
        true,
    )
    .await?;
    let cluster = replication::start_cluster(&bench.binaries.tricord, 3).await?;
    fill_cluster(&cluster, start_ms).await.context("cannot write to the cluster")?;
    print_progress("wrote the scenario to the cluster");
    let pids = cluster.members().map(|member| member.pid).collect();
    let targets = [
        QueryTarget::from_server(&single),
        QueryTarget {
            name: "tricord cluster",
            kind: ServerKind::Tricord,
            client: cluster.proxy()?.without_compression(),
            pids,
        },
    ];
    let (single_client, proxy) = (&targets[0].client, &targets[1].client);
    wait_for_idle_machine().await;
    let (mut timing_rows, mut traffic_rows) = (Vec::new(), Vec::new());
    for query in queries::build_queries(SCENARIO, start_ms) {
        let result_match = compare_results::compare_query(single_client, proxy, &query).await?;
        let timings = queries::time_interleaved(&targets, &query, bench.query_runs).await?;
        timings.iter().try_for_each(|timing| bench.record(timing))?;
        timing_rows.push((timings, result_match));
    }
    for query in panels::build_queries(bench.start_ms / 1000) {
        let result_match = compare_results::compare_query(single_client, proxy, &query).await?;
        let traffic = traffic::measure(&cluster, proxy, &query).await?;
        bench.record(&traffic)?;
        traffic_rows.push((traffic, result_match));
    }
    single.stop().await?;
    let tables = format!("{}\n{}", timing_table(&timing_rows), traffic_table(&traffic_rows));
    let worst = timing_rows.iter().map(|row| row.1).chain(traffic_rows.iter().map(|row| row.1)).max();
    if worst == Some(ResultMatch::Different) {
        bail!("the cluster and the single process returned different results:\n{tables}");
    }
    Ok(tables)
}

/// Writes the scenario to the cluster, then flushes and compacts it to match the single process.
async fn fill_cluster(cluster: &LocalCluster, start_ms: i64) -> Result<()> {
    let (ingester, proxy) = (cluster.ingester()?, cluster.proxy()?.with_timeout(COMPACTION_TIMEOUT));
    let mut load = ScenarioLoad::new(SCENARIO, WriteProtocol::V1, start_ms);
    while let Some(batch) = load.next_batch(SCRAPES_PER_BATCH)? {
        ingest::send_batch_to(&ingester, WriteProtocol::V1, batch, &mut AckStats::default()).await?;
    }
    for path in ["/api/v1/admin/flush", "/api/v1/admin/merge"] {
        proxy.post(path, &[], vec![]).await?.success()?;
    }
    Ok(())
}

fn timing_table(rows: &[(Vec<MetricsQueryTiming>, ResultMatch)]) -> String {
    let header = "| query, warm | single process ms | cluster ms | × single process | × single process CPU | \
         results |";
    let mut out = format!("{header}\n|{}\n", "---|".repeat(6));
    let (mut wall_ratios, mut cpu_ratios) = (Vec::new(), Vec::new());
    let ratio = |value: Option<f64>, baseline: Option<f64>| {
        Some(value? / baseline.filter(|baseline| *baseline > 0.0)?)
    };
    for (timings, result_match) in rows {
        let [single, cluster] = timings.as_slice() else { continue };
        let [single_ms, cluster_ms] = [single, cluster].map(|timing| median(timing.wall_ms.iter().copied()));
        let (wall, cpu) = (ratio(cluster_ms, single_ms), ratio(cluster.cpu_ms, single.cpu_ms));
        wall_ratios.extend(wall);
        cpu_ratios.extend(cpu);
        let figures = [single_ms, cluster_ms, wall, cpu].map(format_number).join(" | ");
        let _ = writeln!(out, "| {} | {figures} | {} |", single.query, result_match.name());
    }
    let _ = writeln!(
        out,
        "| median of the ratios | | | {} | {} | |",
        format_number(median(wall_ratios)),
        format_number(median(cpu_ratios))
    );
    out
}

fn traffic_table(rows: &[(QueryTraffic, ResultMatch)]) -> String {
    let header = "| panel | samples read | partials B | % of raw | TCP payload B | % of raw | results |";
    let mut out = format!("{header}\n|{}\n", "---|".repeat(7));
    for (traffic, result_match) in rows {
        let figures = [Some(traffic.partial_percent()), traffic.socket_bytes, traffic.socket_percent()]
            .map(format_number)
            .join(" | ");
        let _ = writeln!(
            out,
            "| {} | {} | {} | {figures} | {} |",
            traffic.query,
            traffic.samples,
            traffic.partial_bytes,
            result_match.name()
        );
    }
    let partials = format_number(median(rows.iter().map(|(traffic, _)| traffic.partial_percent())));
    let sockets = format_number(median(rows.iter().filter_map(|(traffic, _)| traffic.socket_percent())));
    let _ = writeln!(out, "| median | | | {partials} | | {sockets} | |");
    out
}
