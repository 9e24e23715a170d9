//! The command-line definition, and parsers for flag values.

use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::{Arg, ArgAction, Command, value_parser};

use crate::load::{LoadScenario, WriteProtocol};

pub(crate) fn command() -> Command {
    let list = |name: &'static str, default: &'static str, help: &'static str| {
        Arg::new(name).long(name).value_delimiter(',').default_value(default).help(help)
    };
    let count = |name: &'static str, default: &'static str, help: &'static str| {
        Arg::new(name).long(name).value_parser(value_parser!(usize)).default_value(default).help(help)
    };
    let path = |name: &'static str, help: &'static str| {
        Arg::new(name).long(name).value_parser(value_parser!(PathBuf)).required(true).help(help)
    };
    let binary = |name: &'static str, help: &'static str| {
        Arg::new(name).long(name).value_parser(value_parser!(PathBuf)).default_value(name).help(help)
    };
    let switch = |name: &'static str, help: &'static str| {
        Arg::new(name).long(name).action(ArgAction::SetTrue).help(help)
    };
    Command::new("tricord-bench")
        .about("Benchmarks Tricord against other backends: ingestion, queries, memory and restart time")
        .subcommand_negates_reqs(true)
        .subcommand(
            Command::new("flood")
                .hide(true)
                .args([Arg::new("server").required(true), Arg::new("tenant").required(true)]),
        )
        .subcommand(crate::generate::command())
        .arg(path("tricord", "path of the Tricord binary to benchmark"))
        .arg(path("dir", "directory for data and results; existing server data in it is replaced"))
        .arg(list("servers", "tricord,victoria-metrics,prometheus", "metrics servers to benchmark"))
        .arg(list(
            "parts",
            "ingest,small,query,cold,month,million,window,copies,cluster,growth,lists,churn",
            "benchmarks to run; correlation, tenants and rules run only if listed",
        ))
        .arg(list("scenarios", "A,B", "load scenarios for the ingest part"))
        .arg(list(
            "wires",
            "v1,v2,otlp",
            "write protocols for the ingest part; servers other than Tricord receive only v1",
        ))
        .arg(count(
            "rounds",
            "5",
            "ingestion rounds per server (at most three in the window part), rounds per step in the \
             growth part, and flood phases in the tenants part",
        ))
        .arg(count("asks", "11", "timed runs per query and server"))
        .arg(count(
            "series",
            "1000000",
            "number of series in the lists part, and in the last step of the growth part",
        ))
        .arg(binary("victoria-metrics", "VictoriaMetrics binary: a path, or a name on PATH"))
        .arg(binary("prometheus", "Prometheus binary: a path, or a name on PATH"))
        .arg(count(
            "percent",
            "100",
            "size of the correlation part, as a percentage of 1 M series, 10 M spans and 10 GB of logs",
        ))
        .arg(switch("flushed", "run the query part after compaction and a restart, instead of during writes"))
        .arg(switch("keep", "keep the data directories of the million and window parts"))
        .arg(switch(
            "no-wait",
            "do not wait for an idle machine before each round; faster, but results vary more",
        ))
}

pub(crate) fn parse_scenario(name: &str) -> Result<LoadScenario> {
    let found = [LoadScenario::A, LoadScenario::B].into_iter().find(|scenario| scenario.name == name);
    found.with_context(|| format!("unknown scenario {name}; expected A or B"))
}

pub(crate) fn parse_protocol(name: &str) -> Result<WriteProtocol> {
    let found = [WriteProtocol::V1, WriteProtocol::V2, WriteProtocol::Otlp]
        .into_iter()
        .find(|protocol| protocol.name() == name);
    found.with_context(|| format!("unknown write protocol {name}; expected v1, v2 or otlp"))
}
