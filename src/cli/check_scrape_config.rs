//! `tricord check-scrape-config FILE`: validates a `prometheus.yml` and the files that it lists.

use std::path::{Path, PathBuf};

use anyhow::Result;
use clap::Args;
use tricord_cli::table;

use crate::config::check_prometheus_file;

/// Validates a --scrape-config file, including its scrape_config_files, rule_files and alerting section
#[derive(Debug, Args)]
pub(crate) struct CheckScrapeConfigArguments {
    /// Prometheus configuration file
    file: PathBuf,
}

/// Runs the command. Ignored keys and missing files are logged as warnings.
pub(crate) fn run(arguments: &CheckScrapeConfigArguments) -> Result<()> {
    check_file(&arguments.file)
}

pub(super) fn check_file(path: &Path) -> Result<()> {
    let summary = check_prometheus_file(path)?;
    for requirement in &summary.required_settings {
        table::print(&format!("{}: {requirement}\n", path.display()))?;
    }

    let jobs = table::format_count(summary.jobs as u64, "job");
    let groups = table::format_count(summary.rule_groups as u64, "rule group");
    table::print(&format!("{}: {jobs}, {groups}, no errors\n", path.display()))
}
