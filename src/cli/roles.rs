//! `tricord all|ingester|querier|proxy|metadata`: runs a server process.

use anyhow::Result;
use clap::Subcommand;
use tricord_cli::shutdown_on_signals;
use tricord_routing::NodeRole;

use super::flags::{ParentArguments, with_all_settings, with_role_settings};
use super::{disk_recovery, os, warn_about_unknown_variables};
use crate::config::CliOverrides;
use crate::server;
use crate::server::process::ProcessContext;

#[derive(Debug, Subcommand)]
pub(crate) enum RoleCommand {
    /// Runs all roles in one process (the default)
    #[command(defer(with_all_settings))]
    All(ParentArguments),
    /// Runs a stateless ingester, which accepts writes and forwards them to the data nodes
    #[command(defer(|command| with_role_settings(command, &["ingester", "operator"])))]
    Ingester(ParentArguments),
    /// Runs a data node, which stores shards and executes query fragments
    #[command(defer(|command| with_role_settings(command, &["querier"])))]
    Querier(ParentArguments),
    /// Runs a stateless query proxy, which plans queries and merges the results from the data nodes
    #[command(defer(|command| with_role_settings(command, &["proxy", "rules", "operator"])))]
    Proxy(ParentArguments),
    /// Runs a member of the metadata group, which tracks the data nodes and the shard map
    #[command(defer(|command| with_role_settings(command, &["metadata_service"])))]
    Metadata(ParentArguments),
}

/// Runs the process until it is shut down.
pub(super) async fn run(command: RoleCommand, overrides: &CliOverrides) -> Result<()> {
    let (role, parent) = match command {
        RoleCommand::All(parent) => (NodeRole::All, parent),
        RoleCommand::Ingester(parent) => (NodeRole::Ingester, parent),
        RoleCommand::Querier(parent) => (NodeRole::Querier, parent),
        RoleCommand::Proxy(parent) => (NodeRole::Proxy, parent),
        RoleCommand::Metadata(parent) => (NodeRole::Metadata, parent),
    };

    os::prepare_server(parent.pid)?;
    let settings = overrides.load_settings()?;
    if overrides.can_reload() {
        os::configure_allocator(settings.memory_limit.bytes())?;
    }
    let process = ProcessContext::new(settings);
    let settings = &process.settings;
    let telemetry_buffers = settings.own_telemetry.then(|| process.telemetry_buffers.clone());
    tricord_telemetry::init_logging(settings.log_format, &settings.log, telemetry_buffers)?;
    warn_about_unknown_variables();
    let shutdown = shutdown_on_signals()?;

    // After a restart in place, a pipe would read as an empty configuration, which may disable authentication.
    let security_files =
        [&settings.web_config, &settings.access, &settings.rpc_tls, &settings.rpc_secret_file];
    let can_restart = overrides.can_reload()
        && security_files.iter().all(|path| path.as_os_str().is_empty() || path.is_file());
    if role.is_stateful() && can_restart {
        return disk_recovery::run_server(role, process, shutdown).await;
    }
    server::run(role, process, shutdown).await
}
