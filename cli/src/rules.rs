//! `tricord rules`: checks and tests rule files like promtool, and backfills recording rules.

mod backfill;
mod check;
mod test;

use std::process::ExitCode;

use anyhow::Result;
use clap::{Args, Subcommand};

use crate::ServerConfig;
use crate::{init_command_logging, shutdown_on_signals};

/// Checks and tests recording and alerting rules, and backfills recording rules
#[derive(Debug, Args)]
pub struct RulesArguments {
    #[command(subcommand)]
    command: RulesCommand,
}

#[derive(Debug, Subcommand)]
enum RulesCommand {
    Check(check::CheckRulesArguments),
    Test(test::TestRulesArguments),
    Backfill(Box<backfill::BackfillArguments>),
}

/// Runs a `rules` subcommand.
pub async fn run(arguments: &RulesArguments, overrides: &dyn ServerConfig) -> Result<ExitCode> {
    match &arguments.command {
        RulesCommand::Check(arguments) => check::run(arguments),
        RulesCommand::Test(arguments) => test::run(arguments),
        RulesCommand::Backfill(arguments) => {
            init_command_logging()?;
            backfill::run(arguments, overrides, shutdown_on_signals()?).await
        }
    }
}
