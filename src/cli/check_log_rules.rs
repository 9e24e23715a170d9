//! `tricord check-log-rules FILE`: validates a log rules file and previews its effect on sample lines.

use std::fmt::Write;
use std::io::BufRead;
use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::Args;
use tricord_cli::{stderr, table};
use tricord_model::Tenant;

use crate::config::LogRulesFile;

const HELP: &str = "\
Examples:
  tricord check-log-rules rules.yaml
  tricord check-log-rules rules.yaml --stream '{service_name=\"shop\"}' < shop.log";

/// Validates a --log-rules file and previews its effect on log lines
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct CheckLogRulesArguments {
    /// Log rules file
    file: PathBuf,
    /// Read lines from stdin as part of this stream, and print what would be stored
    #[arg(long, value_name = "{LABEL=\"VALUE\",…}")]
    stream: Option<String>,
    /// Tenant of the lines read from stdin
    #[arg(long, default_value = Tenant::DEFAULT, requires = "stream")]
    tenant: String,
}

/// Runs the command.
pub(crate) fn run(arguments: &CheckLogRulesArguments) -> Result<()> {
    let rules = LogRulesFile::load(&arguments.file)?.parsed;
    let Some(stream) = &arguments.stream else {
        let count = table::format_count(rules.counts().count() as u64, "rule");
        return table::print(&format!("{}: {count}, no errors\n", arguments.file.display()));
    };
    let tenant = Tenant::new(&arguments.tenant)?;
    for line in std::io::stdin().lock().lines() {
        let line = line.context("cannot read lines from stdin")?;
        let output = match rules.dry_run(&tenant, stream, &line)? {
            Some(result) => format!("{} {} {}\n", result.stream, result.metadata, result.line),
            None => format!("dropped: {line}\n"),
        };
        if !table::try_print(&output)? {
            break;
        }
    }
    let mut counts = String::new();
    for (rule, records) in rules.counts() {
        let _ = writeln!(counts, "rule {rule:?} dropped or changed {}", table::format_count(records, "line"));
    }
    stderr::print(&counts);
    Ok(())
}
