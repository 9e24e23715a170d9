//! Benchmarks Tricord against VictoriaMetrics and Prometheus on one machine, and prints
//! Markdown tables of medians and ratios. bench/README.md has the method, and
//! docs/reference/benchmarks.md the results.
//!
//! A run consists of parts, which `--parts` selects. Each part starts real server processes, writes the same
//! seeded load to each server in turn, and times requests. CPU time and memory usage are read from `/proc`.
//! Every measurement is also appended to `raw.jsonl`.
//!
//! `suites` drives the parts. `fleet`, `pods` and `load` generate metrics, and `server` controls the metrics
//! servers. `generate` writes logs and traces to files for the benchmarks in `bench/workloads`.

mod binaries;
mod churn;
mod correlation;
mod flags;
mod fleet;
mod generate;
mod ingest;
mod label_queries;
mod load;
mod noisy_tenant;
mod pods;
mod proc;
mod queries;
mod random;
mod replication;
mod report;
mod request;
mod restart;
mod rules;
mod scaling;
mod server;
mod suites;
mod tenants;
mod wait_for_idle;

use std::fs::OpenOptions;
use std::io::Write;
use std::path::PathBuf;
use std::time::SystemTime;

use anyhow::{Context, Result, bail};
use clap::ArgMatches;

use crate::flags::{command, parse_protocol, parse_scenario};
use crate::load::LoadScenario;
use crate::server::{ServerBinaries, ServerKind};
use crate::suites::{BenchRunner, cluster, live_queries};

const PART_NAMES: &str = "ingest, small, query, cold, month, million, window, copies, cluster, growth, lists, churn, correlation, tenants or rules";

fn main() -> Result<()> {
    let matches = command().get_matches();
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(run(&matches))
}

async fn run(matches: &ArgMatches) -> Result<()> {
    if let Some(("flood", flood_args)) = matches.subcommand() {
        let text = |name: &str| flood_args.get_one::<String>(name).map_or("", String::as_str);
        return noisy_tenant::run_query_process(text("server"), text("tenant")).await;
    }
    if let Some(("generate", generate_args)) = matches.subcommand() {
        return generate::run(generate_args);
    }

    let strings =
        |name: &str| matches.get_many::<String>(name).into_iter().flatten().cloned().collect::<Vec<_>>();
    let path =
        |name: &str| matches.get_one::<PathBuf>(name).cloned().context("a required path flag is missing");
    let number = |name: &str| matches.get_one::<usize>(name).copied().unwrap_or(1).max(1);
    let dir = path("dir")?;
    std::fs::create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
    let raw_file = OpenOptions::new().create(true).append(true).open(dir.join("raw.jsonl"))?;
    let mut bench = BenchRunner {
        binaries: ServerBinaries {
            tricord: path("tricord")?
                .canonicalize()
                .context("cannot find the Tricord binary; run make build")?,
            victoria: path("victoria-metrics")?,
            prometheus: path("prometheus")?,
        },
        dir,
        servers: strings("servers").iter().map(|name| ServerKind::parse(name)).collect::<Result<_>>()?,
        start_ms: now_ms()? / 60_000 * 60_000,
        rounds: number("rounds"),
        query_runs: number("asks"),
        keep_data: matches.get_flag("keep"),
        raw_file,
    };
    let scenarios =
        strings("scenarios").iter().map(|name| parse_scenario(name)).collect::<Result<Vec<_>>>()?;
    let protocols = strings("wires").iter().map(|name| parse_protocol(name)).collect::<Result<Vec<_>>>()?;
    let parts = strings("parts");
    if matches.get_flag("no-wait") {
        wait_for_idle::disable();
    }
    print_result(&version_table(&mut bench, &parts)?);
    for part in &parts {
        let text = match part.as_str() {
            "ingest" => bench.run_ingest(&scenarios, &protocols).await?,
            "small" => live_queries::run_small_writes(&bench).await?,
            "query" if matches.get_flag("flushed") => bench.run_queries(LoadScenario::A, false).await?,
            "query" => live_queries::run(&mut bench).await?,
            "cold" => bench.run_queries(LoadScenario::A, true).await?,
            "month" => bench.run_queries(LoadScenario::MONTH, false).await?,
            "million" => bench.run_million().await?,
            "window" => bench.run_window().await?,
            "copies" => bench.run_replication().await?,
            "cluster" => cluster::run(&mut bench).await?,
            "growth" => scaling::run(&mut bench, number("series")).await?,
            "lists" => bench.run_label_queries(number("series")).await?,
            "churn" => bench.run_churn().await?,
            "correlation" => {
                let size = correlation::LoadSize::scaled(number("percent"));
                correlation::run(&mut bench, size).await?
            }
            "tenants" => bench.run_tenants().await?,
            "rules" => bench.run_rules().await?,
            unknown => bail!("unknown part {unknown}; expected {PART_NAMES}"),
        };
        print_result(&format!("\n{text}\n"));
    }
    Ok(())
}

/// Returns a table with the version of each server that the selected parts use.
fn version_table(bench: &mut BenchRunner, parts: &[String]) -> Result<String> {
    let mut versions = Vec::new();
    for kind in ServerKind::ALL {
        if parts.iter().any(|part| bench.servers_for(part).contains(&kind)) {
            versions.push((kind.name(), binaries::version(kind.name(), bench.binaries.path_for(kind))?));
        }
    }

    let mut table = String::from("| server | version |\n|---|---|\n");
    for (server, version) in versions {
        table.push_str(&format!("| {server} | {version} |\n"));
        bench.record(&serde_json::json!({ "server": server, "version": version }))?;
    }
    Ok(table)
}

/// Returns the current Unix time in milliseconds.
fn now_ms() -> Result<i64> {
    Ok(SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?.as_millis() as i64)
}

/// Prints a progress line to stderr.
fn print_progress(text: &str) {
    let _ = writeln!(std::io::stderr().lock(), "{text}");
}

/// Prints results to stdout. Write errors, such as a closed pipe, are ignored.
fn print_result(text: &str) {
    let _ = std::io::stdout().lock().write_all(text.as_bytes());
}
