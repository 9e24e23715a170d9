//! `tricord demo`: sends a simulated shop with an incident to a temporary or an existing server.
//!
//! The command is an ordinary client in both cases. It writes the history, installs the rules, prints the URL
//! of the web UI when the rules have caught up, and sends live data until it is interrupted.

mod local_server;
mod notifications;
mod pprof;
mod setup;
mod target;

use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Arg, Args, Command};
use tokio::sync::mpsc;
use tricord_cli::client::ClientOptions;
use tricord_cli::{init_command_logging, stderr, table};
use tricord_demo::{Incident, Showcase};
use tricord_runtime::{Shutdown, now_ms};

use self::local_server::LocalServer;
use self::target::{EncodedBatch, Target};
use crate::cli::flags::{ParentArguments, setting_flag, setting_flags};
use crate::config::{CliOverrides, settings};

const LIVE_INTERVAL: Duration = Duration::from_secs(1);
/// Requests are sent this long after they start, so that their spans rarely end in the future.
const LIVE_DELAY_MS: i64 = 1_000;
/// The number of batches that are generated ahead of the one that is being sent.
const MAX_QUEUED_BATCHES: usize = 2;

/// The settings that the help lists.
const LISTED_SETTINGS: [&str; 2] = ["http_listen", "log"];

/// Starts a temporary server with a simulated shop and an incident in progress, and prints the URL of its UI
#[derive(Debug, Args)]
#[command(args = setting_flags(&LISTED_SETTINGS), mut_args(adapt_flag), defer(with_hidden_flags))]
pub(crate) struct DemoArguments {
    /// The incident to simulate
    #[arg(long, value_name = "NAME", default_value = "bad-deployment", value_parser = incident_parser())]
    scenario: Incident,
    #[command(flatten)]
    client: ClientOptions,
    /// Address of an ingester, if --url is a query proxy of a cluster [default: --url]
    #[arg(long, value_name = "URL", requires = "url")]
    write_url: Option<String>,
    #[command(flatten)]
    pub(crate) parent: ParentArguments,
}

/// Adapts a flag that other commands share. The demo ignores the environment, so that it never writes to a real
/// server or its data directory by accident.
fn adapt_flag(flag: Arg) -> Arg {
    match flag.get_id().as_str() {
        "config" => flag.hide(true),
        "url" => flag.env(None::<&'static str>).help("Send the data to this server instead of starting one"),
        "http_listen" => {
            flag.help("HTTP listen address [default: 127.0.0.1:7300, or a free port if that is in use]")
        }
        "log" => flag.help("Log level filter [default: warn]"),
        _ => flag,
    }
}

fn with_hidden_flags(command: Command) -> Command {
    let hidden = settings::all().iter().filter(|setting| !LISTED_SETTINGS.contains(&setting.path.as_str()));
    command.args(hidden.map(|setting| setting_flag(setting).hide(true)))
}

fn incident_parser() -> impl TypedValueParser<Value = Incident> {
    PossibleValuesParser::new(Incident::ALL.map(Incident::name)).try_map(|name: String| {
        Incident::ALL.into_iter().find(|incident| incident.name() == name).ok_or("unknown scenario")
    })
}

/// Runs the demo until `shutdown` is triggered.
pub(super) async fn run(
    arguments: &DemoArguments,
    overrides: &CliOverrides,
    shutdown: Shutdown,
) -> Result<()> {
    if overrides.has_config_flag {
        bail!("`tricord demo` does not read a settings file; use flags, or --url for a running server");
    }
    let Some(url) = arguments.client.url() else { return run_locally(arguments, overrides, shutdown).await };
    if let Some(path) = overrides.flag_paths().next() {
        bail!("--{} has no effect with --url, because no server is started", settings::flag_name(path));
    }
    init_command_logging()?;
    let target = Target::new(&arguments.client, url, arguments.write_url.as_deref())?;
    let work = async {
        target.ensure_no_demo_data().await?;
        stderr::print(&setup::describe_writes(arguments.client.tenant()));
        simulate(&target, arguments, || ()).await
    };
    tokio::select! {
        result = work => result,
        () = shutdown.cancelled() => Ok(()),
    }
}

async fn run_locally(arguments: &DemoArguments, overrides: &CliOverrides, shutdown: Shutdown) -> Result<()> {
    let mut server = LocalServer::new(overrides, arguments.client.tenant())?;
    let inspection_start = server.delay_inspection();
    let target = Target::new(&arguments.client, &server.url(), None)?;
    let work = async {
        target.ensure_no_demo_data().await?;
        simulate(&target, arguments, || inspection_start.notify_one()).await
    };
    stderr::print("Loading a simulated shop. Press Ctrl-C to stop.\n");
    server.run_with(work, shutdown).await
}

/// Sends the history, calls `on_loaded`, and then sends live data. Returns only if a request fails permanently.
async fn simulate(target: &Target, arguments: &DemoArguments, on_loaded: impl FnOnce()) -> Result<()> {
    let incident = arguments.scenario;
    // Whole seconds give the changes the same times as the first data of the new versions.
    let start_ms = (now_ms() - LIVE_DELAY_MS) / 1_000 * 1_000;
    let showcase = tokio::task::spawn_blocking(move || Showcase::new(incident, start_ms)).await?;
    let showcase = send_until(target, showcase, start_ms).await?;
    on_loaded();

    setup::record_changes(target, &showcase).await;
    setup::upload_owners(target, &showcase).await?;
    let has_rules = setup::install_rules(target, showcase.detail_start_ms()).await?;
    let incident_start_ms = showcase.incident_start_ms();
    let announce = async {
        if has_rules {
            setup::wait_for_rules(target, start_ms, incident != Incident::Healthy).await;
        }
        setup::inspect_history(target, incident_start_ms, start_ms).await;
        table::print(&format!("{}\n", target.api.screen_url("overview")?))?;
        // A flush affects all tenants, so an existing server keeps its own schedule.
        if arguments.client.url().is_none() {
            setup::flush_history(target).await;
        }
        Ok(())
    };
    tokio::try_join!(announce, send_live_data(target, showcase))?;
    Ok(())
}

async fn send_live_data(target: &Target, mut showcase: Showcase) -> Result<()> {
    loop {
        showcase = send_until(target, showcase, now_ms() - LIVE_DELAY_MS).await?;
        tokio::time::sleep(LIVE_INTERVAL).await;
    }
}

/// Sends all data before `until_ms` in time order. Another thread generates the next batches meanwhile.
async fn send_until(target: &Target, mut showcase: Showcase, until_ms: i64) -> Result<Showcase> {
    let (sender, mut receiver) = mpsc::channel(MAX_QUEUED_BATCHES);
    let generator = tokio::task::spawn_blocking(move || {
        while let Some(batch) = showcase.next_batch(until_ms) {
            if sender.blocking_send(EncodedBatch::new(batch)).is_err() {
                break;
            }
        }
        showcase
    });
    while let Some(batch) = receiver.recv().await {
        target.write(&batch?).await?;
    }
    generator.await.context("the simulation failed")
}
