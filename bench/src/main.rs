//! Benchmarks Tricord against VictoriaMetrics, Prometheus and other backends on one machine, and prints
//! Markdown tables of medians and ratios. docs/benchmarks.md describes the method and the results.
//!
//! A run consists of parts, which `--parts` selects. Each part starts real server processes, writes the same
//! seeded load to each server in turn, and times requests. CPU time and memory usage are read from `/proc`.
//! Every measurement is also appended to `raw.jsonl`.
//!
//! `suites` drives the parts. `fleet`, `pods` and `load` generate metrics, and `server` controls the metrics
//! servers. The `logs` and `traces` parts have their own generators, and share the driver in `comparison`.

mod binaries;
mod churn;
mod comparison;
mod flags;
mod fleet;
mod ingest;
mod label_queries;
mod load;
mod logs;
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
mod summary;
mod tenants;
mod traces;
mod wait_for_idle;

use std::fs::OpenOptions;
use std::io::Write;
use std::path::PathBuf;
use std::time::SystemTime;

use anyhow::{Context, Result, bail};
use clap::ArgMatches;

use crate::flags::{command, scenario, wire};
use crate::load::Scenario;
use crate::server::{Kind, Programs};
use crate::suites::{Bench, Measured, cluster};

const PARTS: &str = "ingest, query, cold, month, million, window, copies, cluster, growth, lists, churn, logs, tenants, rules";

fn main() -> Result<()> {
    let matches = command().get_matches();
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(run(&matches))
}

async fn run(matches: &ArgMatches) -> Result<()> {
    if let Some(("flood", given)) = matches.subcommand() {
        let text = |name: &str| given.get_one::<String>(name).map_or("", String::as_str);
        return noisy_tenant::run(text("server"), text("tenant")).await;
    }
    let texts =
        |name: &str| matches.get_many::<String>(name).into_iter().flatten().cloned().collect::<Vec<_>>();
    let path = |name: &str| matches.get_one::<PathBuf>(name).cloned().context("a path");
    let number = |name: &str| matches.get_one::<usize>(name).copied().unwrap_or(1).max(1);
    let dir = path("dir")?;
    std::fs::create_dir_all(&dir).with_context(|| format!("cannot make {}", dir.display()))?;
    let raw = OpenOptions::new().create(true).append(true).open(dir.join("raw.jsonl"))?;
    let now_ms = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?.as_millis() as i64;
    let mut bench = Bench {
        programs: Programs {
            tricord: path("tricord")?.canonicalize().context("the binary is not there: run make build")?,
            victoria: path("victoria-metrics")?,
            prometheus: path("prometheus")?,
        },
        dir,
        servers: texts("servers").iter().map(|name| Kind::parse(name)).collect::<Result<_>>()?,
        start_ms: now_ms / 60_000 * 60_000,
        rounds: number("rounds"),
        asks: number("asks"),
        keep: matches.get_flag("keep"),
        raw,
        measured: Measured::default(),
    };
    let scenarios = texts("scenarios").iter().map(|name| scenario(name)).collect::<Result<Vec<_>>>()?;
    let wires = texts("wires").iter().map(|name| wire(name)).collect::<Result<Vec<_>>>()?;
    let parts = texts("parts");
    if matches.get_flag("no-wait") {
        wait_for_idle::never_wait();
    }
    print(&versions(&mut bench, &parts, matches)?);
    for part in &parts {
        let text = match part.as_str() {
            "ingest" => bench.ingest(&scenarios, &wires).await?,
            "query" => bench.query(Scenario::A, false).await?,
            "cold" => bench.query(Scenario::A, true).await?,
            "month" => bench.query(Scenario::MONTH, false).await?,
            "million" => bench.million().await?,
            "window" => bench.window().await?,
            "copies" => bench.copies().await?,
            "cluster" => cluster::run(&mut bench).await?,
            "growth" => scaling::run(&mut bench, number("series")).await?,
            "lists" => bench.lists(number("series")).await?,
            "churn" => bench.churn().await?,
            "logs" => {
                let streams = matches.get_many::<usize>("streams").into_iter().flatten().copied().collect();
                let size = (number("megabytes"), number("hours"));
                bench.logs([path("victoria-logs")?, path("loki")?], size, streams).await?
            }
            "traces" => {
                let services = matches.get_many::<usize>("services").into_iter().flatten().copied().collect();
                bench.traces([path("victoria-traces")?, path("tempo")?], number("spans"), services).await?
            }
            "tenants" => bench.tenants().await?,
            "rules" => bench.rules().await?,
            other => bail!("no part named {other}: {PARTS} or traces"),
        };
        print(&format!("\n{text}\n"));
    }
    print(&format!("\n{}", summary::table(&bench.measured)));
    Ok(())
}

/// Returns a table with the version of each server that the selected parts use.
fn versions(bench: &mut Bench, parts: &[String], matches: &ArgMatches) -> Result<String> {
    let mut versions = Vec::new();
    for kind in Kind::ALL {
        if parts.iter().any(|part| bench.servers_of(part).contains(&kind)) {
            versions.push((kind.name(), binaries::version(kind.name(), bench.programs.of(kind))?));
        }
    }
    for (part, peers) in [("logs", ["victoria-logs", "loki"]), ("traces", ["victoria-traces", "tempo"])] {
        if parts.iter().any(|given| given == part) {
            // Log and trace servers are optional, so skip a missing binary.
            let version = |name| binaries::version(name, matches.get_one::<PathBuf>(name)?).ok();
            versions.extend(peers.into_iter().filter_map(|name| Some((name, version(name)?))));
        }
    }
    let mut table = String::from("| measured | version |\n|---|---|\n");
    for (server, version) in versions {
        table.push_str(&format!("| {server} | {version} |\n"));
        bench.note(&serde_json::json!({ "server": server, "version": version }))?;
    }
    Ok(table)
}

/// Prints a progress line to stderr.
fn say(text: &str) {
    let _ = writeln!(std::io::stderr().lock(), "{text}");
}

/// Prints results to stdout. Write errors, such as a closed pipe, are ignored.
fn print(text: &str) {
    let _ = std::io::stdout().lock().write_all(text.as_bytes());
}
