//! The `generate` subcommand, which writes the loads of `bench/workloads/synthetic_load.py` to files.
//!
//! The output directory gets one subdirectory per client, with one file per request body. A [`LoadSummary`]
//! is printed as JSON.

mod lines;
mod push;
pub(crate) mod spans;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::{Arg, ArgMatches, Command, value_parser};
use serde::Serialize;

/// Number of concurrent write clients.
const CLIENTS: usize = 4;

/// The totals of a load.
#[derive(Default, Serialize)]
struct LoadSummary {
    /// Number of log lines or spans.
    records: u64,
    /// Total size of the log lines.
    text_bytes: u64,
    /// For each client, the ID of a trace from the middle of the time range.
    trace_ids: Vec<String>,
}

pub(crate) fn command() -> Command {
    let number = |name: &'static str| Arg::new(name).required(true).value_parser(value_parser!(u64));

    Command::new("generate")
        .hide(true)
        .arg(Arg::new("signal").required(true).value_parser(["logs", "traces"]))
        .arg(Arg::new("output").required(true).value_parser(value_parser!(PathBuf)))
        .arg(number("size").help("bytes of log lines, or number of spans"))
        .arg(number("request-size").help("size of each request, in the same unit"))
        .arg(number("sources").help("number of streams or services"))
        .arg(number("start-ns"))
        .arg(number("end-ns"))
        .arg(number("seed").help("selects the IDs and other random values"))
}

/// Writes the load, and prints its summary.
///
/// # Errors
/// Fails if a request cannot be encoded or written.
pub(crate) fn run(matches: &ArgMatches) -> Result<()> {
    let number = |name: &str| matches.get_one::<u64>(name).copied().unwrap_or(1).max(1);
    let seed = matches.get_one::<u64>("seed").copied().unwrap_or(0);
    let output = matches.get_one::<PathBuf>("output").context("the output directory is missing")?;
    let is_logs = matches.get_one::<String>("signal").is_some_and(|signal| signal == "logs");

    let summary = if is_logs {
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

    crate::print_result(&format!("{}\n", serde_json::to_string(&summary)?));
    Ok(())
}

/// Returns a client's seed. The seeds of different loads are far apart, because nearby seeds produce
/// overlapping sequences.
fn client_seed(load_seed: u64, client: usize) -> u64 {
    (load_seed << 32) + client as u64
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
