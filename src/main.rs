//! The `tricord` program: reads the command line and the settings, starts a role or all of them, and ends on a signal.
//! This package alone reads files and the environment, and alone knows all roles.

mod ask;
mod backup;
mod banner;
mod check;
mod check_log_rules;
mod cli;
mod cluster;
mod credentials;
mod data_dir;
mod doors;
#[cfg(test)]
mod fuzz;
mod generate;
mod given;
mod glob;
mod local_cluster;
mod log_rules;
mod logs;
mod own_telemetry;
mod paths;
mod peer_rights;
mod presence;
mod process;
mod query;
mod roles;
mod ruler;
mod rules;
mod rules_file;
mod settings;
mod table;
mod tenant;
mod trace_rules;
mod web_config;

use std::process::ExitCode;

use anyhow::{Context, Result, bail};
use clap::FromArgMatches;
use clap::error::ErrorKind;
use rustix::process::{
    Pid, Resource, Rlimit, Signal, getppid, getrlimit, set_parent_process_death_signal, setrlimit,
};
use tokio::signal::unix::{SignalKind, signal};
use tricord_runtime::{LogFormat, Shutdown};

use crate::cli::{Cli, Command, Parent};
use crate::given::Given;
use crate::process::Process;
use crate::roles::Role;
use crate::settings::{Settings, Sources};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    use_small_pages();
    use_all_files();
    // For HTTPS to other servers; it fails only where there is one already.
    let _ = tricord_runtime::crypto().install_default();
    let mut command = cli::command();
    let matches = command.get_matches_mut();
    let given = match Given::read(&command, &matches) {
        Ok(given) => given,
        Err(why) => command.error(ErrorKind::UnknownArgument, why).exit(),
    };
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    match run(cli, &given) {
        Ok(code) => code,
        Err(error) => {
            banner::say(&format!("tricord: {error:#}\n"));
            ExitCode::FAILURE
        }
    }
}

/// Turns huge pages off for this process. The allocator asks for them, and then a buffer that a request needs for a moment
/// makes the kernel clear 2 MiB: with them a new series took three times the time, and a process three times the memory.
fn use_small_pages() {
    // Where the kernel has no such switch it has no such pages.
    let _ = rustix::thread::disable_transparent_huge_pages(true);
}

/// Lets the process have as many files as it may ask for. Most systems begin with 1024, for the sake of old programs: a thousand
/// idle connections would then keep the store from opening its files.
fn use_all_files() {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    // With fewer files it runs too.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
}

fn run(cli: Cli, given: &Given) -> Result<ExitCode> {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().enable_all().build().context("cannot start threads")?;
    // Blocking work that outlives the stop (a scan of a cancelled query) must not keep the process.
    let result = runtime.block_on(dispatch(cli.command.unwrap_or(Command::All(Parent::default())), given));
    runtime.shutdown_timeout(std::time::Duration::from_secs(5));
    result
}

async fn dispatch(command: Command, given: &Given) -> Result<ExitCode> {
    match command {
        Command::Check(arguments) => return Ok(check::run(&arguments).await),
        Command::CheckLogRules(arguments) => check_log_rules::run(&arguments)?,
        Command::CheckWebConfig(arguments) => web_config::check(&arguments)?,
        Command::Rules(arguments) => return rules::run(&arguments, given).await,
        Command::Generate(arguments) => generate::run(&arguments)?,
        Command::Query(arguments) => {
            log_for_commands()?;
            query::run(&arguments, given).await?;
        }
        Command::Logs(arguments) => {
            log_for_commands()?;
            logs::run(&arguments, given, on_signals()?).await?;
        }
        Command::Config { page: true } => table::print(&settings::page())?,
        Command::Config { page: false } => {
            let mut settings = load(given)?;
            tricord_runtime::init_logging(settings.log_format, &settings.log, None)?;
            warn_of_unknown_variables();
            if settings.redact_passwords() {
                tracing::warn!(
                    "passwords in URLs are redacted; restore them before you use this output as a settings file"
                );
            }
            table::print(&settings.to_yaml()?)?;
        }
        Command::Cluster(arguments) => {
            log_for_commands()?;
            let settings = load(given)?;
            web_config::open_peers(&settings.rpc_tls)?;
            cluster::run(arguments.command, &settings).await?;
        }
        Command::Tenant(arguments) => {
            log_for_commands()?;
            let settings = load(given)?;
            web_config::open_peers(&settings.rpc_tls)?;
            tenant::run(arguments.command, &settings).await?;
        }
        Command::LocalCluster(arguments) => {
            end_with(arguments.parent)?;
            tricord_runtime::init_logging(LogFormat::Text, "info", None)?;
            local_cluster::run(&arguments, on_signals()?).await?;
        }
        Command::All(parent) => role(Role::All, parent, given).await?,
        Command::Ingester(parent) => role(Role::Ingester, parent, given).await?,
        Command::Querier(parent) => role(Role::Querier, parent, given).await?,
        Command::Proxy(parent) => role(Role::Proxy, parent, given).await?,
        Command::Metadata(parent) => role(Role::Metadata, parent, given).await?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Short commands print their result; their log is for what goes wrong.
fn log_for_commands() -> Result<()> {
    Ok(tricord_runtime::init_logging(LogFormat::Text, "warn", None)?)
}

async fn role(role: Role, parent: Parent, given: &Given) -> Result<()> {
    end_with(parent)?;
    let process = Process::new(load(given)?);
    let settings = &process.settings;
    let collected = settings.own_telemetry.then(|| process.collected.clone());
    tricord_runtime::init_logging(settings.log_format, &settings.log, collected)?;
    warn_of_unknown_variables();
    let shutdown = on_signals()?;
    roles::run(role, process, shutdown).await
}

fn warn_of_unknown_variables() {
    let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    for variable in settings::unknown_variables(names) {
        tracing::warn!(
            variable,
            "no setting has this variable, so it has no effect; `tricord --help` lists all"
        );
    }
}

fn load(given: &Given) -> Result<Settings> {
    settings::load(&Sources {
        file: given.file.as_deref(),
        environment: &|name| std::env::var(name).ok(),
        flags: given.flags.clone(),
    })
}

/// For children of `local-cluster`: end when the parent does, however it ends.
fn end_with(parent: Parent) -> Result<()> {
    let Some(parent) = parent.pid else { return Ok(()) };
    set_parent_process_death_signal(Some(Signal::KILL)).context("cannot follow the parent process")?;
    // It may have ended before the line above.
    if getppid() != Pid::from_raw(parent) {
        bail!("the parent process {parent} is gone");
    }
    Ok(())
}

/// A shutdown that the first SIGINT or SIGTERM triggers; the second one ends the process at once.
fn on_signals() -> Result<Shutdown> {
    let shutdown = Shutdown::new();
    let mut interrupt = signal(SignalKind::interrupt()).context("cannot take signals")?;
    let mut terminate = signal(SignalKind::terminate()).context("cannot take signals")?;
    let triggered = shutdown.clone();
    tokio::spawn(async move {
        loop {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }
            if triggered.is_triggered() {
                banner::say("tricord: second signal, ending at once\n");
                std::process::exit(130);
            }
            triggered.trigger();
        }
    });
    Ok(shutdown)
}
