//! `tricord check PATH`: checks backups, or the data directory of a stopped process, for corruption. A file is validated
//! as a configuration.

mod config_file;

use std::cell::Cell;
use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use clap::Args;
use serde_json::json;
use tricord_backup::{BackupFinding, CheckSummary, check_backups, is_backup};
use tricord_cli::{stderr, table};
use tricord_querier::{CheckFinding, CheckProgress, CheckReport};
use tricord_wire::ErrorKind;

use crate::cli::backup;
use crate::server::data_dir;

/// Minimum interval between progress messages.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// Exit code if the check finds corruption.
const EXIT_CORRUPT: u8 = 1;
/// Exit code if the check could not run.
const EXIT_CHECK_FAILED: u8 = 2;

const HELP: &str = "\
The check is read-only. Exit codes: 0 if no corruption is found, 1 if data is corrupt or a backup is missing shards, \
2 if the directory cannot be checked. The kind of a configuration file follows from its keys, and the exit code is 1 if it \
is invalid. For a prometheus.yml or alertmanager.yml, the command lists all invalid and unsupported parts.

Examples:
  tricord check /etc/prometheus/prometheus.yml
  tricord check ./tricord-data
  tricord check --json /srv/tricord
  tricord check s3://bucket/tricord         (all backups in this location)";

/// Checks a configuration file, the data directory of a stopped process, or backups
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct CheckArguments {
    /// Configuration file, data directory (--data-dir) or backup location: a directory, s3://…, gs://… or az://…
    #[arg(value_name = "PATH")]
    dir: PathBuf,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl CheckArguments {
    /// Returns whether the path is a configuration file instead of stored data.
    pub(crate) fn is_config_file(&self) -> bool {
        self.dir.is_file()
    }
}

/// Validates a configuration file.
pub(crate) fn check_config_file(arguments: &CheckArguments) -> Result<()> {
    if arguments.json {
        bail!("--json is not available for configuration files");
    }

    config_file::check(&arguments.dir)
}

/// Checks stored data. The exit code is 0 if the data is intact, 1 if it is corrupt, and 2 if the check could
/// not run.
pub(crate) async fn run(arguments: &CheckArguments) -> ExitCode {
    let dir = &arguments.dir;
    let check_result = if is_backup(dir).await {
        verify_backups(dir).await
    } else {
        check_data_dir(dir).map(|report| {
            let summary = summarize_checked_data(&report);
            (report, summary)
        })
    };
    let outcome = check_result.and_then(|(report, summary)| {
        let text =
            if arguments.json { render_json(dir, &report)? } else { render_text(dir, &report, &summary) };
        table::print(&text)?;
        Ok(report.findings.is_empty())
    });
    match outcome {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(EXIT_CORRUPT),
        Err(error) => {
            stderr::print(&format!("tricord: {error:#}\n"));
            ExitCode::from(EXIT_CHECK_FAILED)
        }
    }
}

/// Checks backups. Returns the findings and a description of the checked data.
async fn verify_backups(location: &Path) -> Result<(CheckReport, String)> {
    let CheckSummary { backups, shards, created, files, bytes, findings } =
        check_backups(&backup::open_location(location)?, backup::REPORTER).await?;
    let bytes = table::format_bytes(bytes);
    let summary = match backups {
        1 => format!("a backup of {shards} shards created at {created}, with {files} files and {bytes}"),
        count => format!(
            "{count} backups with {files} files and {bytes} in total; the newest has {shards} shards \
             and was created at {created}"
        ),
    };
    let findings = findings.into_iter().map(|BackupFinding { file, problem, shard, lost, advice }| {
        CheckFinding { place: file, what: problem, shard, lost, advice, ..CheckFinding::default() }
    });
    Ok((CheckReport { findings: findings.collect(), ..CheckReport::default() }, summary))
}

fn check_data_dir(dir: &Path) -> Result<CheckReport> {
    tricord_telemetry::init_logging(tricord_telemetry::LogFormat::Text, "off", None)?;
    let _lock = lock_if_present(dir)?;
    let last_report = Cell::new(Instant::now());
    let progress = |progress: CheckProgress| {
        if last_report.get().elapsed() >= PROGRESS_INTERVAL {
            last_report.set(Instant::now());
            let CheckProgress { unit, done, total } = progress;
            stderr::print(&format!("tricord: checked {done} of {total} {unit}\n"));
        }
    };
    let metadata = dir.join("metadata");
    let has_metadata = metadata.is_dir();
    let mut report = if dir.join("store").is_dir() || !has_metadata {
        tricord_querier::check(dir, &progress)?
    } else {
        CheckReport::default()
    };
    match has_metadata.then(|| tricord_metadata::check(&metadata)) {
        Some(Err(error)) if error.kind == ErrorKind::Corrupt => report.findings.push(CheckFinding {
            place: metadata.display().to_string(),
            what: error.to_string(),
            lost: "this member's replica of the metadata: the node list and the shard map".to_owned(),
            advice:
                "restore the directory from a backup, or replace the member with `tricord cluster replace`"
                    .to_owned(),
            ..CheckFinding::default()
        }),
        Some(Err(error)) => return Err(error.into()),
        Some(Ok(())) | None => {}
    }
    Ok(report)
}

/// Locks the directory so that no process can start in it during the check. The check must not write, so a
/// directory without a lock file stays unlocked.
fn lock_if_present(dir: &Path) -> Result<Option<File>> {
    if !dir.is_dir() {
        bail!("directory {} does not exist", dir.display());
    }
    let file = match File::open(dir.join(data_dir::LOCK_FILE)) {
        Ok(file) => file,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => {
            return Err(error).with_context(|| format!("cannot open the lock file in {}", dir.display()));
        }
    };
    match file.try_lock() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => {
            let holder =
                data_dir::lock_holder(dir).map_or("a process".to_owned(), |id| format!("process {id}"));
            bail!("data directory {} is in use by {holder}; stop the process first", dir.display());
        }
        Err(TryLockError::Error(error)) => {
            Err(error).with_context(|| format!("cannot lock data directory {}", dir.display()))
        }
    }
}

fn render_json(dir: &Path, report: &CheckReport) -> Result<String> {
    let is_clean = report.findings.is_empty();
    let output = json!({
        "dir": dir, "clean": is_clean, "findings": report.findings,
        "more_findings": report.more_findings, "looked": report.looked,
    });
    Ok(format!("{}\n", serde_json::to_string_pretty(&output)?))
}

fn summarize_checked_data(report: &CheckReport) -> String {
    let counts = report.looked;
    format!(
        "{} WAL segments with {} entries, {} shards with {} rows, and {} shard windows with {} series, \
         {} samples, {} spans, {} log records and {} profiles",
        counts.log_segments,
        counts.log_entries,
        counts.shards,
        counts.rows,
        counts.windows,
        counts.series,
        counts.samples,
        counts.spans,
        counts.logs,
        counts.profiles
    )
}

fn render_text(dir: &Path, report: &CheckReport, summary: &str) -> String {
    let mut text = String::new();
    for CheckFinding { place, what, lost, advice, .. } in &report.findings {
        text.push_str(&format!("{place}\n  problem: {what}\n  lost:    {lost}\n  action:  {advice}\n\n"));
    }
    if report.more_findings > 0 {
        text.push_str(&format!("and {} more findings\n\n", report.more_findings));
    }
    let verdict = match report.findings.len() as u64 + report.more_findings {
        0 => "no corruption found".to_owned(),
        1 => "1 finding".to_owned(),
        count => format!("{count} findings"),
    };
    text.push_str(&format!("{}: {verdict}. Checked {summary}\n", dir.display()));
    text
}
