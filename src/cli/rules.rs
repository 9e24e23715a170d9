//! `tricord rules`: files with recording and alerting rules, checked and tested as promtool does it, and their past
//! written.

mod backfill;
mod check;
mod test;

use std::process::ExitCode;

use anyhow::Result;
use clap::{Args, Subcommand};

use crate::cli::{init_command_logging, os};
use crate::config::CliOverrides;

/// Checks and tests files with recording and alerting rules, and writes their past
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

/// Runs one of the commands.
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
