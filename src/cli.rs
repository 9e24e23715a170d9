//! The command line: argument parsing, dispatch, and one module for each command that needs the server's
//! settings or data directory. The other commands are in [`tricord_cli`]. Each command declares all of its
//! arguments in its module, with the shared groups of [`flags`].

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
mod print_config;
mod prometheus_flags;
mod roles;
mod tenant;

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::error::ErrorKind;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use tricord_cli::{
    agents, changes, import, incidents, init_command_logging, inspect, investigate, logs, mcp, on_call,
    query, relabel, rules, services, shutdown_on_signals, slo, sql, stderr, traces,
};
use tricord_telemetry::LogFormat;

use self::flags::ParentArguments;
use self::roles::RoleCommand;
use crate::build_info;
use crate::config::{CliOverrides, Settings, settings, web_config};
use crate::server::rpc_secret;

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
// A later flag overrides an earlier one, so that scripts can append to a command line. Subcommands inherit this.
#[command(args_override_self = true)]
pub(crate) struct Cli {
    /// The subcommand. If absent, all roles run in one process.
    #[command(subcommand)]
    pub(crate) command: Option<CliCommand>,
}

/// The subcommands of `tricord`.
#[derive(Debug, Subcommand)]
pub(crate) enum CliCommand {
    #[command(flatten)]
    Role(RoleCommand),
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
    Config(print_config::ConfigArguments),
}

impl CliCommand {
    /// Returns whether the command only logs warnings. The others set up their own logging, or need none.
    fn uses_command_logging(&self) -> bool {
        match self {
            Self::Role(_) | Self::Demo(_) | Self::LocalCluster(_) | Self::Config(_) | Self::Rules(_) => false,
            Self::CheckLogRules(_) | Self::CheckWebConfig(_) | Self::Generate(_) => false,
            Self::Check(arguments) => arguments.is_config_file(),
            _ => true,
        }
    }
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
    let command = cli.command.unwrap_or(CliCommand::Role(RoleCommand::All(ParentArguments::default())));
    let result = runtime.block_on(dispatch(command, overrides));

    // Blocking tasks that outlive the shutdown, such as the scan of a canceled query, must not keep the
    // process alive.
    runtime.shutdown_timeout(Duration::from_secs(5));
    result
}

async fn dispatch(command: CliCommand, overrides: &CliOverrides) -> Result<ExitCode> {
    if command.uses_command_logging() {
        init_command_logging()?;
    }

    match command {
        CliCommand::Role(command) => roles::run(command, overrides).await?,
        CliCommand::Demo(arguments) => {
            os::prepare_server(arguments.parent.pid)?;
            demo::run(&arguments, overrides, shutdown_on_signals()?).await?;
        }
        CliCommand::LocalCluster(arguments) => {
            os::prepare_server(arguments.parent.pid)?;
            tricord_telemetry::init_logging(LogFormat::Text, "info", None)?;
            local_cluster::run(&arguments, shutdown_on_signals()?).await?;
        }
        CliCommand::Cluster(arguments) => cluster::run(arguments.command, &prepare_rpc(overrides)?).await?,
        CliCommand::Tenant(arguments) => tenant::run(arguments.command, &prepare_rpc(overrides)?).await?,
        CliCommand::Query(arguments) => query::run(&arguments, overrides).await?,
        CliCommand::Sql(arguments) => sql::run(&arguments, overrides).await?,
        CliCommand::Logs(arguments) => logs::run(&arguments, overrides, shutdown_on_signals()?).await?,
        CliCommand::Services(arguments) => services::run(&arguments, overrides).await?,
        CliCommand::Inspect(arguments) => inspect::run(&arguments, overrides).await?,
        CliCommand::Incidents(arguments) => incidents::run(&arguments, overrides).await?,
        CliCommand::Slo(arguments) => slo::run(&arguments, overrides).await?,
        CliCommand::Investigate(arguments) => investigate::run(&arguments, overrides).await?,
        CliCommand::Changes(arguments) => return changes::run(&arguments, overrides).await,
        CliCommand::Agents(arguments) => agents::run(&arguments, overrides).await?,
        CliCommand::OnCall(arguments) => on_call::run(&arguments, overrides).await?,
        CliCommand::Mcp(arguments) => mcp::run(&arguments, overrides).await?,
        CliCommand::Check(arguments) if arguments.is_config_file() => check::check_config_file(&arguments)?,
        CliCommand::Check(arguments) => return Ok(check::run(&arguments).await),
        CliCommand::CheckLogRules(arguments) => check_log_rules::run(&arguments)?,
        CliCommand::CheckScrapeConfig(arguments) => check_scrape_config::run(&arguments)?,
        CliCommand::CheckWebConfig(arguments) => check_web_config::run(&arguments)?,
        CliCommand::Rules(arguments) => return rules::run(&arguments, overrides).await,
        CliCommand::Relabel(arguments) => relabel::run(&arguments, overrides).await?,
        CliCommand::Traces(arguments) => return traces::run(&arguments, overrides).await,
        CliCommand::Import(arguments) => {
            return import::run(&arguments, overrides, shutdown_on_signals()?).await;
        }
        CliCommand::Generate(arguments) => generate::run(&arguments)?,
        CliCommand::Config(arguments) => print_config::run(&arguments, overrides)?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Loads the credentials for RPCs, and returns the settings.
fn prepare_rpc(overrides: &CliOverrides) -> Result<Settings> {
    let settings = overrides.load_settings()?;
    web_config::load_rpc_tls(&settings.rpc_tls)?;
    rpc_secret::load(&settings)?;
    Ok(settings)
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
    let root = Cli::command().version(build_info::version_with_commit());

    // Deferring the flags of the root would not skip them.
    let is_subcommand = first_argument.is_some_and(|name| root.find_subcommand(name).is_some());
    if is_subcommand { root } else { flags::with_all_settings(root) }
}
