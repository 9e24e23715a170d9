//! `tricord config`: prints the settings.

use anyhow::Result;
use clap::Args;
use tricord_cli::table;

use super::flags::with_all_settings;
use crate::config::{CliOverrides, settings};

/// Prints the effective settings as YAML
#[derive(Debug, Args)]
#[command(defer(with_all_settings))]
pub(crate) struct ConfigArguments {
    /// Print the configuration reference as Markdown instead
    #[arg(long, hide = true)]
    page: bool,
}

/// Runs the command.
pub(super) fn run(arguments: &ConfigArguments, overrides: &CliOverrides) -> Result<()> {
    if arguments.page {
        return table::print(&settings::reference_doc());
    }

    let mut settings = overrides.load_settings()?;
    tricord_telemetry::init_logging(settings.log_format, &settings.log, None)?;
    super::warn_about_unknown_variables();
    if settings.redact_passwords() {
        tracing::warn!(
            "passwords in URLs are redacted; restore them before you use this output as a settings file"
        );
    }
    table::print(&settings.to_yaml()?)
}
