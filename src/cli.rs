//! The command line: argument parsing, dispatch, and one module for each command that needs the server's
//! settings or data directory. The other commands are in [`tricord_cli`]. [`flags`] adds a flag for each setting.

mod backup;
mod check;
mod check_log_rules;
mod check_scrape_config;
mod check_web_config;
mod cluster;
mod demo;
mod disk_recovery;
mod flags;
mod generate;
mod help;
mod local_cluster;
mod os;
mod prometheus_flags;
mod tenant;

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::error::ErrorKind;
use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use tricord_cli::{
    agents, changes, import, incidents, init_command_logging, inspect, investigate, logs, mcp, on_call,
    parse_duration, query, relabel, rules, services, shutdown_on_signals, slo, sql, stderr, table, traces,
};
use tricord_telemetry::LogFormat;

use crate::build_info;
use crate::config::{CliOverrides, settings, web_config};
use crate::server::process::ProcessContext;
use crate::server::{self, ProcessRole, rpc_secret};

/// The stack size of the runtime's threads. Without optimization, a query at the depth limit needs more than the
/// default of 2 MiB. Only the pages that a thread touches use memory.
const THREAD_STACK_BYTES: usize = 8 << 20;
/// Tokio wakes its idle blocking threads in turn. With its default of 10 seconds, a light load keeps every thread of the
/// largest burst alive, with its stack and allocator cache.
const IDLE_THREAD_TIMEOUT: Duration = Duration::from_millis(500);

const EXAMPLES: &str = "\
Examples:
  tricord                                   run all roles in one process, with data in ./tricord-data
  tricord demo                              explore a simulated shop with an incident in the web UI
  tricord --data-dir /srv/tricord --retention 90d
  tricord --config tricord.yaml             read settings from a file (see `tricord config`)
  TRICORD_LOG=debug tricord                 every setting also has an environment variable

  tricord local-cluster --data-nodes 3      run a multi-process cluster on this machine
  tricord query 'up'                        query a running server
  tricord sql 'SELECT count(*) FROM spans'  query it with SQL
  tricord logs --follow                     tail the logs that the server receives
  tricord services                          list the services that send data
  tricord incidents                         list the problems that were found without rules
  tricord investigate                       find the likely causes of a current problem
  tricord changes                           list the deployments and other changes of the last day
  tricord on-call pages                     list the pages that need a response
  tricord import tsdb /var/lib/prometheus   import the history of a Prometheus server

Start a cluster manually, one command per line:
  tricord metadata --data-dir m1 --rpc-listen 127.0.0.1:17301 --http-listen 127.0.0.1:17300
  tricord querier  --data-dir q1 --rpc-listen 127.0.0.1:17311 --http-listen 127.0.0.1:17310 --metadata 127.0.0.1:17301
  tricord cluster init --metadata 127.0.0.1:17301 --replicas 1 --min-insync 1
  tricord ingester --http-listen 127.0.0.1:17320 --metadata 127.0.0.1:17301
  tricord proxy    --http-listen 127.0.0.1:17330 --metadata 127.0.0.1:17301

Write a sample to the default single process and query it:
  echo 'hello{from=\"me\"} 42' | curl --data-binary @- http://127.0.0.1:7300/api/v1/import/prometheus
  curl 'http://127.0.0.1:7300/api/v1/query?query=hello'";

/// Stores metrics, traces, logs and profiles from OTLP, Prometheus and other agents, and serves them to
/// Grafana
#[derive(Debug, Parser)]
#[command(name = "tricord", after_help = EXAMPLES, disable_help_subcommand = true, max_term_width = 120)]
pub(crate) struct Cli {
    /// The subcommand. If absent, all roles run in one process.
    #[command(subcommand)]
    pub(crate) command: Option<CliCommand>,
}

/// The subcommands of `tricord`.
#[derive(Debug, Subcommand)]
pub(crate) enum CliCommand {
    /// Runs all roles in one process (the default)
    All(ParentArguments),
    /// Runs a stateless ingester, which accepts writes and forwards them to the data nodes
    Ingester(ParentArguments),
    /// Runs a data node, which stores shards and executes query fragments
    Querier(ParentArguments),
    /// Runs a stateless query proxy, which plans queries and merges the results from the data nodes
    Proxy(ParentArguments),
    /// Runs a member of the metadata group, which tracks the data nodes and the shard map
    Metadata(ParentArguments),
    Demo(demo::DemoArguments),
    LocalCluster(local_cluster::LocalClusterArguments),
    Cluster(cluster::ClusterArguments),
    Tenant(tenant::TenantArguments),
    Query(query::QueryArguments),
    Sql(sql::SqlArguments),
    Logs(logs::LogsArguments),
    Services(services::ServicesArguments),
    Inspect(inspect::InspectArguments),
    Incidents(Box<incidents::IncidentsArguments>),
    Slo(Box<slo::SloArguments>),
    Investigate(investigate::InvestigateArguments),
    Changes(Box<changes::ChangesArguments>),
    Agents(Box<agents::AgentsArguments>),
    OnCall(Box<on_call::OnCallArguments>),
    Mcp(mcp::McpArguments),
    Check(check::CheckArguments),
    CheckLogRules(check_log_rules::CheckLogRulesArguments),
    CheckScrapeConfig(check_scrape_config::CheckScrapeConfigArguments),
    CheckWebConfig(check_web_config::CheckWebConfigArguments),
    Rules(rules::RulesArguments),
    Relabel(relabel::RelabelArguments),
    Traces(Box<traces::TracesArguments>),
    Import(Box<import::ImportArguments>),
    #[command(hide = true)]
    Generate(generate::GenerateArguments),
    /// Prints the effective settings as YAML
    Config {
        /// Print the configuration reference as Markdown instead
        #[arg(long, hide = true)]
        page: bool,
    },
}

// Set by `local-cluster` so that its child processes exit with it, even if it is killed. Not a doc comment:
// that would become the help of the commands.
#[derive(Clone, Copy, Debug, Default, Args)]
pub(crate) struct ParentArguments {
    #[arg(long = "parent-pid", hide = true)]
    pub(crate) pid: Option<i32>,
}

// Shared by the `cluster` and `tenant` commands. Not a doc comment: that would become the help of the
// commands.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct TimeoutArguments {
    /// Timeout for requests to the metadata group
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse_duration)]
    pub(crate) timeout: Duration,
}

/// Parses the command line of the process, runs the command and returns its exit code. `commit` is the Git
/// commit that the executable was built from.
pub fn run(commit: &'static str) -> ExitCode {
    build_info::set_commit(commit);
    tricord_platform::disable_huge_pages();
    os::raise_open_file_limit();
    // Needed by HTTPS clients. Fails only if a provider is already installed.
    let _ = tricord_auth::crypto_provider().install_default();

    let first_argument = std::env::args_os().nth(1).and_then(|argument| argument.into_string().ok());
    let mut command = command_for(first_argument.as_deref());
    if std::env::args_os().any(|argument| argument == "-h") {
        command = help::summarize(command);
    }
    let matches = match command.try_get_matches_from_mut(std::env::args_os()) {
        Ok(matches) => matches,
        Err(error) if error.kind() == ErrorKind::DisplayVersion && build_info::IS_DEV_BUILD => {
            // Scripts parse the standard output, so it is the same in all builds.
            stderr::print(&format!("{}\n", build_info::DEV_BUILD_NOTICE));
            error.exit()
        }
        Err(error) => explain_unknown_flags(error, &mut command).exit(),
    };
    let overrides = match CliOverrides::from_matches(&command, &matches) {
        Ok(overrides) => overrides,
        Err(message) => command.error(ErrorKind::UnknownArgument, message).exit(),
    };
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    match run_blocking(cli, &overrides) {
        Ok(code) => code,
        Err(error) => {
            stderr::print(&format!("tricord: {error:#}\n"));
            ExitCode::FAILURE
        }
    }
}

/// Replaces the error for an unknown flag if the command line has flags of Prometheus or Alertmanager.
fn explain_unknown_flags(error: clap::Error, command: &mut clap::Command) -> clap::Error {
    let arguments: Vec<String> =
        std::env::args_os().filter_map(|argument| argument.into_string().ok()).collect();
    match prometheus_flags::describe(&arguments) {
        Some(message) if error.kind() == ErrorKind::UnknownArgument => command.error(error.kind(), message),
        _ => error,
    }
}

fn run_blocking(cli: Cli, overrides: &CliOverrides) -> Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .thread_stack_size(THREAD_STACK_BYTES)
        .thread_keep_alive(IDLE_THREAD_TIMEOUT)
        .enable_all()
        .build()
        .context("cannot start the async runtime")?;
    // Blocking tasks that outlive the shutdown, such as the scan of a canceled query, must not keep the
    // process alive.
    let result = runtime
        .block_on(dispatch(cli.command.unwrap_or(CliCommand::All(ParentArguments::default())), overrides));
    runtime.shutdown_timeout(Duration::from_secs(5));
    result
}

async fn dispatch(command: CliCommand, overrides: &CliOverrides) -> Result<ExitCode> {
    match command {
        CliCommand::Check(arguments) if arguments.is_config_file() => {
            init_command_logging()?;
            check::check_config_file(&arguments)?;
        }
        CliCommand::Check(arguments) => return Ok(check::run(&arguments).await),
        CliCommand::CheckLogRules(arguments) => check_log_rules::run(&arguments)?,
        CliCommand::CheckScrapeConfig(arguments) => {
            init_command_logging()?;
            check_scrape_config::run(&arguments)?;
        }
        CliCommand::CheckWebConfig(arguments) => check_web_config::run(&arguments)?,
        CliCommand::Rules(arguments) => return rules::run(&arguments, overrides).await,
        CliCommand::Generate(arguments) => generate::run(&arguments)?,
        CliCommand::Query(arguments) => {
            init_command_logging()?;
            query::run(&arguments, overrides).await?;
        }
        CliCommand::Sql(arguments) => {
            init_command_logging()?;
            sql::run(&arguments, overrides).await?;
        }
        CliCommand::Logs(arguments) => {
            init_command_logging()?;
            logs::run(&arguments, overrides, shutdown_on_signals()?).await?;
        }
        CliCommand::Services(arguments) => {
            init_command_logging()?;
            services::run(&arguments, overrides).await?;
        }
        CliCommand::Relabel(arguments) => {
            init_command_logging()?;
            relabel::run(&arguments, overrides).await?;
        }
        CliCommand::Traces(arguments) => {
            init_command_logging()?;
            return traces::run(&arguments, overrides).await;
        }
        CliCommand::Inspect(arguments) => {
            init_command_logging()?;
            inspect::run(&arguments, overrides).await?;
        }
        CliCommand::Incidents(arguments) => {
            init_command_logging()?;
            incidents::run(&arguments, overrides).await?;
        }
        CliCommand::Slo(arguments) => {
            init_command_logging()?;
            slo::run(&arguments, overrides).await?;
        }
        CliCommand::Investigate(arguments) => {
            init_command_logging()?;
            investigate::run(&arguments, overrides).await?;
        }
        CliCommand::Changes(arguments) => {
            init_command_logging()?;
            return changes::run(&arguments, overrides).await;
        }
        CliCommand::Agents(arguments) => {
            init_command_logging()?;
            agents::run(&arguments, overrides).await?;
        }
        CliCommand::OnCall(arguments) => {
            init_command_logging()?;
            on_call::run(&arguments, overrides).await?;
        }
        CliCommand::Import(arguments) => {
            init_command_logging()?;
            return import::run(&arguments, overrides, shutdown_on_signals()?).await;
        }
        CliCommand::Mcp(arguments) => {
            init_command_logging()?;
            mcp::run(&arguments, overrides).await?;
        }
        CliCommand::Config { page: true } => table::print(&settings::reference_doc())?,
        CliCommand::Config { page: false } => {
            let mut settings = overrides.load_settings()?;
            tricord_telemetry::init_logging(settings.log_format, &settings.log, None)?;
            warn_about_unknown_variables();
            if settings.redact_passwords() {
                tracing::warn!(
                    "passwords in URLs are redacted; restore them before you use this output as a settings file"
                );
            }
            table::print(&settings.to_yaml()?)?;
        }
        CliCommand::Cluster(arguments) => {
            init_command_logging()?;
            let settings = overrides.load_settings()?;
            web_config::load_rpc_tls(&settings.rpc_tls)?;
            rpc_secret::load(&settings)?;
            cluster::run(arguments.command, &settings).await?;
        }
        CliCommand::Tenant(arguments) => {
            init_command_logging()?;
            let settings = overrides.load_settings()?;
            web_config::load_rpc_tls(&settings.rpc_tls)?;
            rpc_secret::load(&settings)?;
            tenant::run(arguments.command, &settings).await?;
        }
        CliCommand::Demo(arguments) => {
            os::prepare_server(arguments.parent.pid)?;
            demo::run(&arguments, overrides, shutdown_on_signals()?).await?;
        }
        CliCommand::LocalCluster(arguments) => {
            os::prepare_server(arguments.parent.pid)?;
            tricord_telemetry::init_logging(LogFormat::Text, "info", None)?;
            local_cluster::run(&arguments, shutdown_on_signals()?).await?;
        }
        CliCommand::All(parent) => run_role(ProcessRole::All, parent, overrides).await?,
        CliCommand::Ingester(parent) => run_role(ProcessRole::Ingester, parent, overrides).await?,
        CliCommand::Querier(parent) => run_role(ProcessRole::Querier, parent, overrides).await?,
        CliCommand::Proxy(parent) => run_role(ProcessRole::Proxy, parent, overrides).await?,
        CliCommand::Metadata(parent) => run_role(ProcessRole::Metadata, parent, overrides).await?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn run_role(role: ProcessRole, parent: ParentArguments, overrides: &CliOverrides) -> Result<()> {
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

fn warn_about_unknown_variables() {
    let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    for variable in settings::unknown_variables(names) {
        tracing::warn!(
            variable,
            "environment variable matches no setting and has no effect; see `tricord --help` for valid names"
        );
    }
}

/// Returns the command line definition, including the flags for settings.
pub(crate) fn command() -> clap::Command {
    command_for(None)
}

/// Like [`command`], but can only parse the command lines that start with `first_argument`.
pub(crate) fn command_for(first_argument: Option<&str>) -> clap::Command {
    flags::add_flags(Cli::command().version(build_info::version_with_commit()), first_argument)
}
