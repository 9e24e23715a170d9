//! Runs the promqltest scripts end to end. The data is written over HTTP and flushed to RocksDB, then queried
//! over HTTP with 1, 3 and 7 shards and on a cluster of three data nodes. All systems must return
//! byte-identical responses, whose values and annotations must match the in-memory evaluator.
//!
//! The scripts are those in `integration/cases` and the upstream scripts of Prometheus.

mod corpus;
mod responses;
mod systems;

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use tokio::runtime::{Handle, Runtime};
use tokio::task::JoinSet;
use tricord_promqltest::run_eval;
use tricord_testkit::{ClusterTopology, LocalCluster, SingleProcess};

use corpus::{ScriptDir, ScriptFixture};
use systems::{QueryRunner, SystemUnderTest};

use crate::BINARY;

/// Matches the options of upstream's test engine, and disables retention because the samples date from 1970.
const FLAGS: [&str; 6] = [
    "--retention=0",
    "--own-telemetry=false",
    "--proxy-delayed-name-removal=true",
    "--proxy-start-timestamps=true",
    "--proxy-experimental-functions=true",
    "--proxy-max-samples=10000",
];

/// Number of fixtures that are written or queried concurrently.
const WORKER_COUNT: usize = 6;

/// The results of one script.
#[derive(Default)]
struct ScriptStats {
    evals: usize,
    queries: usize,
    failed: Vec<String>,
    differences: Vec<String>,
}

type StatsByScript = BTreeMap<String, ScriptStats>;

/// Writes every fixture to every system, then flushes. The loads of one fixture are written in order.
async fn write_all(systems: &[SystemUnderTest], fixtures: &'static [ScriptFixture]) -> Result<()> {
    let mut writers = JoinSet::new();
    for system in systems {
        for worker in 0..WORKER_COUNT {
            let system = system.clone();
            writers.spawn(async move {
                for fixture in fixtures.iter().skip(worker).step_by(WORKER_COUNT) {
                    system.write(fixture).await?;
                }
                Ok::<_, anyhow::Error>(())
            });
        }
    }
    writers.join_all().await.into_iter().collect::<Result<()>>()?;
    for system in systems {
        system.flush().await?;
    }
    Ok(())
}

/// Runs the `eval` commands of one fixture.
fn run_evals(runtime: &Handle, systems: &[SystemUnderTest], fixture: &ScriptFixture) -> ScriptStats {
    let mut runner = QueryRunner::new(runtime, systems, fixture);
    let mut stats = ScriptStats { evals: fixture.evals.len(), ..ScriptStats::default() };
    for eval in &fixture.evals {
        if let Err(error) = run_eval(&eval.to_api_form(), &mut runner) {
            stats.failed.push(format!("line {}: {}: {error}", eval.line, eval.query));
        }
    }
    stats.queries = runner.query_count;
    stats.differences = runner.differences;
    stats
}

fn run_all_evals(runtime: &Handle, systems: &[SystemUnderTest], fixtures: &[ScriptFixture]) -> StatsByScript {
    let (pending, report) = (Mutex::new(fixtures.iter()), Mutex::new(StatsByScript::new()));
    std::thread::scope(|scope| {
        for _ in 0..WORKER_COUNT {
            scope.spawn(|| {
                loop {
                    let fixture = pending.lock().unwrap().next();
                    let Some(fixture) = fixture else { break };
                    let stats = run_evals(runtime, systems, fixture);
                    let mut report = report.lock().unwrap();
                    let script_stats = report.entry(fixture.script.clone()).or_default();
                    script_stats.evals += stats.evals;
                    script_stats.queries += stats.queries;
                    script_stats.failed.extend(stats.failed);
                    script_stats.differences.extend(stats.differences);
                }
            });
        }
    });
    report.into_inner().unwrap()
}

#[test]
fn results_are_identical_at_any_shard_count() -> Result<()> {
    check_scripts(&corpus::own_scripts())
}

#[test]
#[ignore = "needs the upstream PromQL scripts"]
fn upstream_results_are_identical_at_any_shard_count() -> Result<()> {
    check_scripts(&corpus::upstream_scripts())
}

#[expect(clippy::print_stdout, reason = "the report is part of the test output")]
fn check_scripts(dir: &ScriptDir) -> Result<()> {
    let fixtures = corpus::read_fixtures(dir)?;
    ensure!(!fixtures.is_empty(), "there are no cases in {}", dir.name);

    // Leak the fixtures, because spawned tasks need a `'static` lifetime.
    let fixtures: &'static [ScriptFixture] = Vec::leak(fixtures);
    let runtime = Runtime::new()?;
    let start = |shards: u32| {
        let flags = FLAGS.map(str::to_owned).into_iter().chain([format!("--shards={shards}")]);
        runtime.block_on(SingleProcess::builder(BINARY).flags(flags).start())
    };
    let singles = [("1 shard", start(1)?), ("3 shards", start(3)?), ("7 shards", start(7)?)];
    let topology =
        ClusterTopology { shards: 7, flags: FLAGS.map(str::to_owned).to_vec(), ..ClusterTopology::default() };
    let cluster = runtime.block_on(LocalCluster::start(BINARY, &topology))?;
    let to_system = |(name, process): &(&'static str, SingleProcess)| SystemUnderTest {
        name,
        writer: process.client(),
        reader: process.client(),
    };
    let mut systems: Vec<SystemUnderTest> = singles.iter().map(to_system).collect();
    systems.push(SystemUnderTest {
        name: "three data nodes",
        writer: cluster.ingester()?,
        reader: cluster.proxy()?,
    });

    let started = Instant::now();
    runtime.block_on(write_all(&systems, fixtures)).context("writing")?;
    println!("{} fixtures written and flushed in {:.1} s", fixtures.len(), started.elapsed().as_secs_f64());
    let started = Instant::now();
    let report = run_all_evals(runtime.handle(), &systems, fixtures);
    let seconds = started.elapsed().as_secs_f64();

    let mut total = ScriptStats::default();
    for (script, stats) in &report {
        println!("{script}: passed {} of {} evals", stats.evals - stats.failed.len(), stats.evals);
        stats.failed.iter().for_each(|failure| println!("  {failure}"));
        stats.differences.iter().take(20).for_each(|difference| println!("  difference: {difference}"));
        total.evals += stats.evals;
        total.queries += stats.queries;
        total.failed.extend(stats.failed.iter().cloned());
        total.differences.extend(stats.differences.iter().cloned());
    }
    let passed = total.evals - total.failed.len();
    println!(
        "total: passed {passed} of {} evals, with {} queries in {seconds:.1} s",
        total.evals, total.queries
    );
    println!("compared systems: {}", systems.iter().map(|s| s.name).collect::<Vec<_>>().join(", "));
    ensure!(total.failed.is_empty(), "{} evals failed", total.failed.len());
    ensure!(total.differences.is_empty(), "{} responses differ between systems", total.differences.len());
    Ok(())
}
