//! `tricord on-call check-config`: validates a tenant's notification files as the server would load them.

use std::path::{Path, PathBuf};

use anyhow::Result;
use clap::Args;
use tricord_model::format_timestamp;
use tricord_notifications::OnCallConfig;
use tricord_runtime::now_ms;

use crate::ServerConfig;
use crate::table;

const GAP_CHECK_RANGE_MS: i64 = 14 * 86_400_000;

#[derive(Debug, Args)]
pub(super) struct CheckConfigArguments {
    /// The file of --alertmanager-config. Its templates are validated too
    alertmanager_file: PathBuf,
    /// The file of --on-call-config
    on_call_file: Option<PathBuf>,
}

/// Runs the command. Gaps in the schedules are logged as warnings.
pub(super) fn run(arguments: &CheckConfigArguments, settings: &dyn ServerConfig) -> Result<()> {
    check_files(&arguments.alertmanager_file, arguments.on_call_file.as_deref(), settings)
}

/// Validates the files, and prints a summary of each.
pub fn check_files(
    alertmanager_file: &Path,
    on_call_file: Option<&Path>,
    settings: &dyn ServerConfig,
) -> Result<()> {
    let config = settings.load_notification_config(alertmanager_file, on_call_file)?;
    let (alertmanager, on_call) = (&config.alertmanager, &config.on_call);
    let counts =
        [(alertmanager.receivers.len(), "receiver"), (alertmanager.inhibit_rules.len(), "inhibit rule")];
    print_summary(alertmanager_file, &counts)?;
    let Some(path) = on_call_file else { return Ok(()) };
    warn_about_gaps(on_call);
    let counts = [
        (on_call.people.len(), "responder"),
        (on_call.schedules.len(), "schedule"),
        (on_call.hooks.len(), "hook"),
        (on_call.chains.len(), "escalation chain"),
    ];
    print_summary(path, &counts)
}

fn print_summary(path: &Path, counts: &[(usize, &str)]) -> Result<()> {
    let counts: Vec<String> =
        counts.iter().map(|(count, noun)| table::format_count(*count as u64, noun)).collect();
    table::print(&format!("{}: {}, no errors\n", path.display(), counts.join(", ")))
}

fn warn_about_gaps(config: &OnCallConfig) {
    let start_ms = now_ms() / 1_000 * 1_000;
    for (name, chain) in &config.chains {
        if let Some(gap) = config.chain_gaps(chain, &[], start_ms..start_ms + GAP_CHECK_RANGE_MS).first() {
            tracing::warn!(
                chain = name.as_str(),
                start = %format_timestamp(gap.start),
                end = %format_timestamp(gap.end),
                "nobody is on call for an escalation chain, so only its fallback receiver would be notified"
            );
        }
    }
}
