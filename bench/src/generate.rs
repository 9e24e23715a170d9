//! The `generate` subcommand, which writes the loads of `bench/workloads/load.py` to files.
//!
//! The output directory gets one subdirectory per client, with one file per request body. A [`LoadSummary`]
//! is printed as JSON.

mod lines;
mod push;
mod scrapes;
mod spans;

use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::{Arg, ArgMatches, Command, value_parser};
use serde::Serialize;

use crate::fleet::SERIES_PER_HOST;

/// Number of concurrent write clients.
const CLIENTS: usize = 4;

/// The totals of a load.
#[derive(Default, Serialize)]
struct LoadSummary {
    /// Number of samples, log lines or spans.
    records: u64,
    /// Total size of the log lines.
    text_bytes: u64,
    /// For each client, the ID of a trace from the middle of the time range.
    trace_ids: Vec<String>,
}

pub(crate) fn command() -> Command {
    let number = |name: &'static str| Arg::new(name).required(true).value_parser(value_parser!(u64));

    Command::new("generate")
        .about("Writes the requests of a seeded load to files")
        .arg(Arg::new("signal").required(true).value_parser(["metrics", "logs", "traces"]))
        .arg(Arg::new("output").required(true).value_parser(value_parser!(PathBuf)))
        .arg(number("size").help("bytes of log lines, or number of samples or spans"))
        .arg(number("request-size").help("size of each request, in the same unit"))
        .arg(number("sources").help("number of series, streams or services"))
        .arg(number("start-ns"))
        .arg(number("end-ns"))
        .arg(number("seed").help("selects the random values; for metrics, the number of earlier scrapes"))
}

/// Writes the load, and prints its summary.
///
/// # Errors
/// Fails if a request cannot be encoded or written.
pub(crate) fn run(matches: &ArgMatches) -> Result<()> {
    let number = |name: &str| matches.get_one::<u64>(name).copied().unwrap_or(1).max(1);
    let seed = matches.get_one::<u64>("seed").copied().unwrap_or(0);
    let output = matches.get_one::<PathBuf>("output").context("the output directory is missing")?;
    let signal = matches.get_one::<String>("signal").context("the signal is missing")?;

    let summary = if signal == "metrics" {
        let spec = scrapes::MetricLoadSpec {
            hosts: (number("sources") as usize).div_ceil(SERIES_PER_HOST),
            scrapes: number("size").div_ceil(number("sources")) as usize,
            samples_per_request: number("request-size") as usize,
            start_ms: number("start-ns").cast_signed() / 1_000_000,
            end_ms: number("end-ns").cast_signed() / 1_000_000,
            earlier_scrapes: seed,
        };
        write_metrics(output, spec)?
    } else if signal == "logs" {
        let spec = push::LogLoadSpec {
            bytes: number("size") as usize,
            bytes_per_request: number("request-size") as usize,
            streams: number("sources") as usize,
            start_ns: number("start-ns").cast_signed(),
            end_ns: number("end-ns").cast_signed(),
            seed,
        };
        write_logs(output, spec)?
    } else {
        let spec = spans::TraceLoadSpec {
            spans: number("size") as usize,
            spans_per_request: number("request-size") as usize,
            services: number("sources") as usize,
            start_ns: number("start-ns"),
            end_ns: number("end-ns"),
            seed,
        };
        write_traces(output, spec)?
    };

    writeln!(std::io::stdout(), "{}", serde_json::to_string(&summary)?)?;
    Ok(())
}

/// Returns a client's seed. The seeds of different loads are far apart, because nearby seeds produce
/// overlapping sequences.
fn client_seed(load_seed: u64, client: usize) -> u64 {
    (load_seed << 32) + client as u64
}

fn write_metrics(output: &Path, spec: scrapes::MetricLoadSpec) -> Result<LoadSummary> {
    for client in 0..CLIENTS {
        for (index, body) in scrapes::encode_requests(spec, client, CLIENTS)?.iter().enumerate() {
            write_body(output, client, index, body)?;
        }
    }

    let records = (spec.hosts * SERIES_PER_HOST * spec.scrapes) as u64;
    Ok(LoadSummary { records, ..LoadSummary::default() })
}

fn write_logs(output: &Path, spec: push::LogLoadSpec) -> Result<LoadSummary> {
    let mut summary = LoadSummary::default();
    for client in 0..CLIENTS {
        let load = push::ClientLoad::new(spec, (client, CLIENTS))?;
        for (index, request) in load.requests.iter().filter(|request| request.lines > 0).enumerate() {
            write_body(output, client, index, &request.body)?;
            summary.records += request.lines;
            summary.text_bytes += request.bytes;
        }

        summary.trace_ids.push(load.trace_id);
    }
    Ok(summary)
}

fn write_traces(output: &Path, spec: spans::TraceLoadSpec) -> Result<LoadSummary> {
    let mut summary = LoadSummary::default();
    for client in 0..CLIENTS {
        let load = spans::ClientLoad::new(spec, (client, CLIENTS));
        for (index, body) in load.bodies.iter().filter(|body| !body.is_empty()).enumerate() {
            write_body(output, client, index, body)?;
        }

        summary.records += load.spans;
        summary.trace_ids.push(load.trace_id);
    }
    Ok(summary)
}

fn write_body(output: &Path, client: usize, index: usize, body: &[u8]) -> Result<()> {
    let dir = output.join(client.to_string());
    std::fs::create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.display()))?;

    let path = dir.join(format!("{index:08}"));
    std::fs::write(&path, body).with_context(|| format!("cannot write {}", path.display()))
}
