//! `tricord check DIR`: checks backups, or the data directory of a stopped process, for corruption.

use std::cell::Cell;
use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use clap::Args;
use serde_json::json;
use tricord_backup::{BackupFinding, CheckSummary, check_backups, is_backup};
use tricord_querier::{CheckProgress, CheckReport, Finding};
use tricord_wire::ErrorKind;

use crate::cli::{backup, stderr, table};
use crate::server::data_dir;

/// Minimum interval between progress messages.
const TELL_EVERY: Duration = Duration::from_secs(2);
/// Exit code if the check finds corruption.
const DAMAGED: u8 = 1;
/// Exit code if the check could not run.
const FAILED: u8 = 2;

const HELP: &str = "\
Nothing is written. Ends with 0 where nothing is damaged, 1 where something is or a backup lacks shards, 2 where the \
directory cannot be looked at.

Examples:
  tricord check ./tricord-data
  tricord check --json /srv/tricord
  tricord check s3://bucket/tricord         (all backups there)";

/// Checks the data directory of a stopped process, or backups, for corruption
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Arguments {
    /// Data directory (--data-dir) or backup location: a directory, s3://…, gs://… or az://…
    dir: PathBuf,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// Runs the command. The exit code is 0 if the data is intact, 1 if it is corrupt, and 2 if the check could
/// not run.
pub(crate) async fn run(arguments: &Arguments) -> ExitCode {
    let dir = &arguments.dir;
    let looked = match is_backup(dir).await {
        true => verify_backups(dir).await,
        false => look(dir).map(|report| {
            let looked = what_was(&report);
            (report, looked)
        }),
    };
    let said = looked.and_then(|(report, looked)| {
        let text = if arguments.json { as_machine(dir, &report)? } else { as_text(dir, &report, &looked) };
        table::print(&text)?;
        Ok(report.findings.is_empty())
    });
    match said {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(DAMAGED),
        Err(error) => {
            stderr::print(&format!("tricord: {error:#}\n"));
            ExitCode::from(FAILED)
        }
    }
}

/// Checks backups. Returns the findings and a description of the checked data.
async fn verify_backups(named: &Path) -> Result<(CheckReport, String)> {
    let CheckSummary { backups, shards, created, files, bytes, findings } =
        check_backups(&backup::open_location(named)?, backup::REPORTER).await?;
    let bytes = table::bytes(bytes);
    let checked = match backups {
        1 => format!("a backup of {shards} shards from {created}, with {files} files and {bytes}"),
        count => format!(
            "{count} backups, the newest of {shards} shards from {created}, with {files} files and {bytes} together"
        ),
    };
    let findings = findings.into_iter().map(|BackupFinding { file, problem, shard, lost, advice }| Finding {
        place: file,
        what: problem,
        shard,
        lost,
        advice,
        ..Finding::default()
    });
    Ok((CheckReport { findings: findings.collect(), ..CheckReport::default() }, checked))
}

fn look(dir: &Path) -> Result<CheckReport> {
    tricord_telemetry::init_logging(tricord_telemetry::LogFormat::Text, "off", None)?;
    let _lock = lock(dir)?;
    let last = Cell::new(Instant::now());
    let progress = |progress: CheckProgress| {
        if last.get().elapsed() >= TELL_EVERY {
            last.set(Instant::now());
            let CheckProgress { what, done, total } = progress;
            stderr::print(&format!("tricord: {done} of {total} {what} are looked at\n"));
        }
    };
    let metadata = dir.join("metadata");
    let has_metadata = metadata.is_dir();
    let mut report = match dir.join("store").is_dir() || !has_metadata {
        true => tricord_querier::check(dir, &progress)?,
        false => CheckReport::default(),
    };
    match has_metadata.then(|| tricord_metadata::check(&metadata)) {
        Some(Err(error)) if error.kind == ErrorKind::Corrupt => report.findings.push(Finding {
            place: metadata.display().to_string(),
            what: error.to_string(),
            lost: "this member's copy of the metadata: nodes and the shard map".to_owned(),
            advice: "restore the directory from a copy, or put a new member in its place with `tricord cluster replace`"
                .to_owned(),
            ..Finding::default()
        }),
        Some(Err(error)) => return Err(error.into()),
        Some(Ok(())) | None => {}
    }
    Ok(report)
}

/// Locks the directory so that no process can start in it during the check. The check must not write, so a
/// directory without a lock file stays unlocked.
fn lock(dir: &Path) -> Result<Option<File>> {
    if !dir.is_dir() {
        bail!("there is no directory {}", dir.display());
    }
    let file = match File::open(dir.join(data_dir::LOCK)) {
        Ok(file) => file,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error).with_context(|| format!("cannot look at {}", dir.display())),
    };
    match file.try_lock() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => {
            let holder = data_dir::holder(dir).map_or("a process".to_owned(), |id| format!("process {id}"));
            bail!("data directory {} is in use by {holder}: stop it first", dir.display());
        }
        Err(TryLockError::Error(error)) => {
            Err(error).with_context(|| format!("cannot lock data directory {}", dir.display()))
        }
    }
}

fn as_machine(dir: &Path, report: &CheckReport) -> Result<String> {
    let is_clean = report.findings.is_empty();
    let all = json!({
        "dir": dir, "clean": is_clean, "findings": report.findings,
        "more_findings": report.more_findings, "looked": report.looked,
    });
    Ok(format!("{}\n", serde_json::to_string_pretty(&all)?))
}

fn what_was(report: &CheckReport) -> String {
    let looked = report.looked;
    format!(
        "{} log segments with {} entries, {} shards with {} rows, and {} windows of shards with {} series, {} samples, \
         {} spans and {} log records",
        looked.log_segments,
        looked.log_entries,
        looked.shards,
        looked.rows,
        looked.windows,
        looked.series,
        looked.samples,
        looked.spans,
        looked.logs
    )
}

fn as_text(dir: &Path, report: &CheckReport, looked: &str) -> String {
    let mut text = String::new();
    for Finding { place, what, lost, advice, .. } in &report.findings {
        text.push_str(&format!("{place}\n  damaged: {what}\n  lost:    {lost}\n  to do:   {advice}\n\n"));
    }
    if report.more_findings > 0 {
        text.push_str(&format!("and {} more findings\n\n", report.more_findings));
    }
    let found = match report.findings.len() as u64 + report.more_findings {
        0 => "nothing is damaged".to_owned(),
        1 => "1 finding".to_owned(),
        count => format!("{count} findings"),
    };
    text.push_str(&format!("{}: {found}. Looked at {looked}\n", dir.display()));
    text
}
