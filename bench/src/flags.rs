//! The command-line definition, and parsers for flag values.

use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::{Arg, ArgAction, Command, value_parser};

use crate::load::{Scenario, Wire};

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
    let program = |name: &'static str, help: &'static str| {
        Arg::new(name).long(name).value_parser(value_parser!(PathBuf)).default_value(name).help(help)
    };
    let switch = |name: &'static str, help: &'static str| {
        Arg::new(name).long(name).action(ArgAction::SetTrue).help(help)
    };
    Command::new("tricord-bench")
        .about("Tricord beside VictoriaMetrics and Prometheus: load, queries, memory, restart")
        .subcommand_negates_reqs(true)
        .subcommand(
            Command::new("flood")
                .hide(true)
                .args([Arg::new("server").required(true), Arg::new("tenant").required(true)]),
        )
        .arg(path("tricord", "the binary to measure"))
        .arg(path("dir", "where data and results go; folders of servers in it are replaced"))
        .arg(list("servers", "tricord,victoria-metrics,prometheus", "which servers, by turns"))
        .arg(list(
            "parts",
            "ingest,query,cold,month,million,window,copies,cluster,growth,lists,churn",
            "what is measured",
        ))
        .arg(list("scenarios", "A,B", "loads of part ingest"))
        .arg(list("wires", "v1,v2,otlp", "how they are sent; the peers take v1 only"))
        .arg(count(
            "rounds",
            "5",
            "rounds of writing per server (three at most in part window) and step of growth, and of quiet and flood in part tenants",
        ))
        .arg(count("asks", "11", "questions per query and server"))
        .arg(count(
            "series",
            "1000000",
            "series of the day of part lists, and of the last step of part growth",
        ))
        .arg(program("victoria-metrics", "the peers for metrics: a path, or a name on PATH"))
        .arg(program("prometheus", "the same"))
        .arg(program("victoria-logs", "the peers of part logs, which are left out where they are missing"))
        .arg(program("loki", "the same"))
        .arg(program("victoria-traces", "the peers of part traces"))
        .arg(program("tempo", "the same"))
        .arg(count("spans", "10000000", "spans of part traces"))
        .arg(
            list("services", "8,80", "numbers of services of part traces").value_parser(value_parser!(usize)),
        )
        .arg(count("megabytes", "1000", "text of the lines of part logs"))
        .arg(count("hours", "6", "the time over which they are spread"))
        .arg(
            list("streams", "10,1000,50000", "numbers of streams of part logs")
                .value_parser(value_parser!(usize)),
        )
        .arg(switch("keep", "leave the folders of parts million and window, to look at them"))
        .arg(switch("no-wait", "do not wait for a quiet machine: quicker, and figures vary more"))
}

pub(crate) fn scenario(name: &str) -> Result<Scenario> {
    let found = [Scenario::A, Scenario::B].into_iter().find(|scenario| scenario.name == name);
    found.with_context(|| format!("no scenario named {name}: A or B"))
}

pub(crate) fn wire(name: &str) -> Result<Wire> {
    let found = [Wire::V1, Wire::V2, Wire::Otlp].into_iter().find(|wire| wire.name() == name);
    found.with_context(|| format!("no wire named {name}: v1, v2 or otlp"))
}
