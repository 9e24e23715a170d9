//! Generates the seeded metrics, logs and traces of the benchmarks. `bench/run.py` sends them to the servers,
//! and bench/README.md describes the method.

mod fleet;
mod generate;
mod random;

use anyhow::{Context, Result};
use clap::Command;

fn main() -> Result<()> {
    let command = Command::new("tricord-bench").subcommand_required(true).subcommand(generate::command());
    let matches = command.get_matches();
    generate::run(matches.subcommand_matches("generate").context("the subcommand is missing")?)
}
