//! `tricord tenant …`: manages tenant usage, limits and API tokens.

mod list;
mod overrides;
mod tokens;

use anyhow::Result;
use clap::{Args, Subcommand};

use crate::cli::cluster::{connect, limits};
use crate::config::Settings;

/// Shows tenant usage, and manages limits and tokens
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    List(list::Arguments),
    Limits(limits::Arguments),
    Import(overrides::ImportArguments),
    Export(overrides::ExportArguments),
    Tokens(tokens::ListArguments),
    Token(tokens::CreateTokenArguments),
    Revoke(tokens::RevokeArguments),
}

/// Runs a `tenant` subcommand.
pub(crate) async fn run(command: Command, settings: &Settings) -> Result<()> {
    let cluster = connect(settings).await?;
    match command {
        Command::List(arguments) => list::run(&cluster, &arguments).await,
        Command::Limits(arguments) => limits::run(&cluster, &arguments).await,
        Command::Import(arguments) => overrides::import(&cluster, &arguments).await,
        Command::Export(arguments) => overrides::export(&cluster, &arguments).await,
        Command::Tokens(arguments) => tokens::list(&cluster, &arguments).await,
        Command::Token(arguments) => tokens::make(&cluster, &arguments).await,
        Command::Revoke(arguments) => tokens::revoke(&cluster, &arguments).await,
    }
}
