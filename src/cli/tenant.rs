//! `tricord tenant …`: manages tenant usage, limits and API tokens, and deletes tenants.

mod delete;
mod list;
mod overrides;
mod tokens;

use anyhow::Result;
use clap::{Args, Subcommand};

pub(super) use self::overrides::check_overrides;
use crate::cli::cluster::{connect, limits};
use crate::config::Settings;

/// Shows tenant usage, manages limits and tokens, and deletes tenants
#[derive(Debug, Args)]
pub(crate) struct TenantArguments {
    #[command(subcommand)]
    pub(crate) command: TenantCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum TenantCommand {
    List(list::ListTenantsArguments),
    Limits(limits::LimitsArguments),
    Import(overrides::ImportArguments),
    Export(overrides::ExportArguments),
    Tokens(tokens::ListArguments),
    Token(tokens::CreateTokenArguments),
    Revoke(tokens::RevokeArguments),
    Delete(delete::DeleteArguments),
}

/// Runs a `tenant` subcommand.
pub(crate) async fn run(command: TenantCommand, settings: &Settings) -> Result<()> {
    let cluster = connect(settings).await?;
    match command {
        TenantCommand::List(arguments) => list::run(&cluster, &arguments).await,
        TenantCommand::Limits(arguments) => limits::run(&cluster, &arguments).await,
        TenantCommand::Import(arguments) => overrides::import(&cluster, &arguments).await,
        TenantCommand::Export(arguments) => overrides::export(&cluster, &arguments).await,
        TenantCommand::Tokens(arguments) => tokens::list(&cluster, &arguments).await,
        TenantCommand::Token(arguments) => tokens::create(&cluster, &arguments).await,
        TenantCommand::Revoke(arguments) => tokens::revoke(&cluster, &arguments).await,
        TenantCommand::Delete(arguments) => delete::run(&cluster, &arguments).await,
    }
}
