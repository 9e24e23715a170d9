//! Offline verification of a store, for `tricord check`. It reads, decodes and cross-checks all data, and
//! writes nothing.
//!
//! Each problem becomes a [`CheckFinding`] that describes the lost data and the remedy, and the check then
//! continues as far as possible. Memory usage is limited to one WAL segment, one block, and the lists of
//! segments and generations.

mod rows;
mod wal;
mod windows;

use std::path::Path;

use serde::Serialize;
use tricord_rocks::RocksDb;

use super::{format_file, safe_open};
use crate::generation::CheckStats;
use crate::ledger::{self, Ledger};
use crate::{Error, StoreConfig, format};
pub use wal::read_entry;
pub(crate) use windows::is_generation_intact;

/// Maximum number of findings in a report. Further findings are only counted.
const MAX_FINDINGS: usize = 1000;
/// Size of RocksDB's block cache during a check. It is small because every block is read only once.
const BLOCK_CACHE_BYTES: usize = 16 << 20;

/// The remedy for corruption that affects the entire store.
const RESTORE_DIRECTORY_ADVICE: &str = "restore the directory from a backup, or give this node a new data directory so that it resyncs its \
     shards from other replicas";
/// The remedy for corruption that affects only one window or shard.
const RESYNC_SHARD_ADVICE: &str =
    "other data is unaffected; resync the shard from another replica, or restore the directory from a backup";

/// Corrupt or missing data that a check found.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct CheckFinding {
    /// The affected file, or its directory if the file is unknown.
    pub place: String,
    /// Description of the problem.
    pub what: String,
    /// The shard that is missing data, or `None` if the problem is not specific to one shard.
    pub shard: Option<u32>,
    /// Start of the affected time range, in Unix milliseconds.
    pub from_ms: Option<i64>,
    /// Exclusive end of the affected time range, in Unix milliseconds.
    pub until_ms: Option<i64>,
    /// Description of the lost data.
    pub lost: String,
    /// The recommended remedy.
    pub advice: String,
}

/// The result of a check.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct CheckReport {
    /// The problems found, up to a limit.
    pub findings: Vec<CheckFinding>,
    /// Number of further problems that are not listed.
    pub more_findings: u64,
    /// Counts of the verified items.
    pub looked: CheckStats,
}

/// The progress of one phase of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckProgress {
    /// The kind of item being checked, as a plural noun.
    pub unit: &'static str,
    /// Number of items checked so far.
    pub done: u64,
    /// Total number of items.
    pub total: u64,
}

/// The state of a running check.
struct StoreChecker<'c> {
    dir: &'c Path,
    window_ms: i64,
    ledger: Ledger,
    report: CheckReport,
    progress: &'c dyn Fn(CheckProgress),
}

/// Verifies the store in `dir`, which must not be open. Calls `progress` repeatedly.
///
/// # Errors
/// [`Error`] if the check cannot run because the store does not exist, has an unsupported format, or cannot be read.
pub fn check(dir: &Path, progress: &dyn Fn(CheckProgress)) -> Result<CheckReport, Error> {
    let window_ms = StoreConfig::new(dir).window_ms;
    let report = CheckReport::default();
    let mut checker = StoreChecker { dir, window_ms, ledger: Ledger::default(), report, progress };

    let rocks_dir = safe_open::directory(dir);
    if !dir.join("FORMAT").exists() && !rocks_dir.exists() {
        return Err(Error::Invalid(format!("no store found in {}", dir.display())));
    }

    checker.check_format()?;
    checker.check_ledger()?;
    match checker.open_rocks() {
        Ok(rocks) => {
            let bases = checker.check_rows(&rocks)?;
            checker.check_wal(&bases)?;
            checker.check_windows(&rocks, &bases)?;
        }
        Err(error) if error.is_corruption() => {
            checker.report_problem(
                &rocks_dir.display().to_string(),
                error.to_string(),
                "all flushed data",
                RESTORE_DIRECTORY_ADVICE,
            );
            checker.check_wal(&Default::default())?;
        }
        Err(error) => return Err(error),
    }
    Ok(checker.report)
}

impl StoreChecker<'_> {
    fn check_format(&mut self) -> Result<(), Error> {
        let path = self.dir.join("FORMAT").display().to_string();
        let advice = format!(
            "recreate the file with these two lines: format={} and window_ms={}",
            format::PREVIOUS_FORMAT,
            self.window_ms
        );

        match format_file::read(self.dir) {
            Ok(Some((_, window_ms))) if window_ms == self.window_ms => {}
            Ok(Some((_, window_ms))) => {
                self.report_problem(
                    &path,
                    format!("unexpected window length of {window_ms} ms"),
                    "nothing",
                    &advice,
                );
            }
            Ok(None) => self.report_problem(&path, "file is missing".to_owned(), "nothing", &advice),
            Err(error) if error.is_corruption() => {
                self.report_problem(&path, error.to_string(), "nothing", &advice)
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn check_ledger(&mut self) -> Result<(), Error> {
        let path = self.dir.join(ledger::LEDGER_FILE).display().to_string();
        let advice = "remove the file or leave it; the node rewrites it at startup";
        let lost = "nothing directly, but other missing data cannot be detected without the ledger";
        match Ledger::read(self.dir) {
            Ok(Some(ledger)) => self.ledger = ledger,
            Ok(None) => self.report_problem(&path, "file is missing".to_owned(), lost, advice),
            Err(error) if error.is_corruption() => {
                self.report_problem(&path, error.to_string(), lost, advice)
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn open_rocks(&self) -> Result<RocksDb, Error> {
        let dir = safe_open::directory(self.dir);
        tricord_rocks::verify_logs(&dir)?;
        let config = StoreConfig { block_cache_bytes: BLOCK_CACHE_BYTES, ..StoreConfig::new(self.dir) };
        Ok(RocksDb::open_read_only(&dir, &safe_open::options(&config, false))?)
    }

    fn report_problem(&mut self, path: &str, problem: String, lost: &str, advice: &str) {
        let path = path.to_owned();
        let lost = lost.to_owned();
        let advice = advice.to_owned();
        self.add_finding(CheckFinding {
            place: path,
            what: problem,
            lost,
            advice,
            ..CheckFinding::default()
        });
    }

    fn add_finding(&mut self, finding: CheckFinding) {
        if self.report.findings.len() < MAX_FINDINGS {
            self.report.findings.push(finding);
        } else {
            self.report.more_findings += 1;
        }
    }

    fn report_progress(&self, unit: &'static str, done: u64, total: u64) {
        (self.progress)(CheckProgress { unit, done, total });
    }
}
