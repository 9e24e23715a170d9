//! `tricord rules`: checks and tests rule files like promtool, and backfills recording rules.

mod backfill;
mod check;
mod test;

use std::process::ExitCode;

use anyhow::Result;
use clap::{Args, Subcommand};

use crate::cli::{init_command_logging, os};
use crate::config::CliOverrides;

/// Checks and tests recording and alerting rules, and backfills recording rules
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Check(check::Arguments),
    Test(test::Arguments),
    Backfill(Box<backfill::Arguments>),
}

/// Runs a `rules` subcommand.
pub(crate) async fn run(arguments: &Arguments, overrides: &CliOverrides) -> Result<ExitCode> {
    match &arguments.command {
        Command::Check(arguments) => check::run(arguments),
        Command::Test(arguments) => test::run(arguments),
        Command::Backfill(arguments) => {
            init_command_logging()?;
            backfill::run(arguments, overrides, os::shutdown_on_signals()?).await
        }
    }
}
