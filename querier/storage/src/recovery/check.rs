//! Offline verification of a store, for `tricord check`. It reads, decodes and cross-checks all data, and
//! writes nothing.
//!
//! Each problem becomes a [`CheckFinding`] that describes the lost data and the remedy, and the check then
//! continues as far as possible. Memory usage is limited to one WAL segment, one block, and the lists of
//! segments and generations.

mod log;
mod rows;
mod windows;

use std::path::Path;

use serde::Serialize;
use tricord_rocks::Rocks;

use super::guard;
use super::manifest_copy::{self, ManifestCopy};
use crate::{Error, StoreConfig, format};
pub use log::read_entry;
pub(crate) use windows::{StoredTenant, is_whole};

/// Maximum number of findings in a report. Further findings are only counted.
const MAX_FINDINGS: usize = 1000;
/// Size of RocksDB's block cache during a check. It is small because every block is read only once.
const CACHE_BYTES: usize = 16 << 20;

/// The remedy for corruption that affects the entire store.
const RESTORE: &str = "restore the directory from a copy, or give this node a new data directory so that its shards are \
                       copied again from other replicas";
/// The remedy for corruption that affects only one window or shard.
const REPLACE: &str =
    "all else goes on; let another replica copy the shard here, or restore the directory from a copy";

/// Corrupt or missing data that a check found.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Finding {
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

/// Counts of the items that a check verified.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Looked {
    /// WAL segments.
    pub log_segments: u64,
    /// WAL entries.
    pub log_entries: u64,
    /// Shards that have state rows.
    pub shards: u64,
    /// State rows.
    pub rows: u64,
    /// Generations, counted once per shard.
    pub windows: u64,
    /// Series in those generations.
    pub series: u64,
    /// Samples in those generations.
    pub samples: u64,
    /// Spans in those generations.
    pub spans: u64,
    /// Log records in those generations.
    pub logs: u64,
}

/// The result of a check.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct CheckReport {
    /// The problems found, up to a limit.
    pub findings: Vec<Finding>,
    /// Number of further problems that are not listed.
    pub more_findings: u64,
    /// Counts of the verified items.
    pub looked: Looked,
}

/// The progress of one phase of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckProgress {
    /// The kind of item being checked, as a plural noun.
    pub what: &'static str,
    /// Number of items checked so far.
    pub done: u64,
    /// Total number of items.
    pub total: u64,
}

/// The state of a running check.
struct Check<'c> {
    dir: &'c Path,
    window_ms: i64,
    manifest_copy: ManifestCopy,
    report: CheckReport,
    progress: &'c dyn Fn(CheckProgress),
}

/// Verifies the store in `dir`, which must not be open. Calls `progress` repeatedly.
///
/// # Errors
/// [`Error`] if the check cannot run because the store does not exist, has a newer format, or cannot be read.
pub fn check(dir: &Path, progress: &dyn Fn(CheckProgress)) -> Result<CheckReport, Error> {
    let window_ms = StoreConfig::new(dir).window_ms;
    let report = CheckReport::default();
    let mut check = Check { dir, window_ms, manifest_copy: ManifestCopy::default(), report, progress };
    let rocks = guard::directory(dir);
    if !dir.join("FORMAT").exists() && !rocks.exists() {
        return Err(Error::Invalid(format!("there is no store in {}", dir.display())));
    }
    let has_manifest_copy = check.format()?;
    check.manifest_copy(has_manifest_copy)?;
    match check.open() {
        Ok(rocks) => {
            let bases = check.rows(&rocks)?;
            check.log(&bases)?;
            check.windows(&rocks, &bases)?;
        }
        Err(error) if error.is_damage() => {
            check.find(&rocks.display().to_string(), error.to_string(), "all that is written out", RESTORE);
            check.log(&Default::default())?;
        }
        Err(error) => return Err(error),
    }
    Ok(check.report)
}

impl Check<'_> {
    /// Verifies the `FORMAT` file and returns whether the store must have a ledger.
    fn format(&mut self) -> Result<bool, Error> {
        let place = self.dir.join("FORMAT").display().to_string();
        let advice =
            format!("write its two lines again: format={} and window_ms={}", format::FORMAT, self.window_ms);
        match format::read(self.dir) {
            Ok(Some((found, window_ms))) if window_ms == self.window_ms => {
                return Ok(found >= format::MANIFEST_COPY_SINCE);
            }
            Ok(Some((_, window_ms))) => {
                self.find(&place, format!("it says that windows have {window_ms} ms"), "nothing", &advice);
            }
            Ok(None) => self.find(&place, "it is missing".to_owned(), "nothing", &advice),
            Err(error) if error.is_damage() => self.find(&place, error.to_string(), "nothing", &advice),
            Err(error) => return Err(error),
        }
        Ok(true)
    }

    fn manifest_copy(&mut self, must_be: bool) -> Result<(), Error> {
        if !must_be {
            return Ok(());
        }
        let place = self.dir.join(manifest_copy::FILE).display().to_string();
        let advice = "remove it, or leave it: it is written again when the node starts";
        let lost = "nothing by itself; but what else is missing cannot be told";
        match ManifestCopy::read(self.dir) {
            Ok(Some(manifest_copy)) => self.manifest_copy = manifest_copy,
            Ok(None) => self.find(&place, "it is missing".to_owned(), lost, advice),
            Err(error) if error.is_damage() => self.find(&place, error.to_string(), lost, advice),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn open(&self) -> Result<Rocks, Error> {
        let dir = guard::directory(self.dir);
        tricord_rocks::verify_logs(&dir)?;
        let config = StoreConfig { block_cache_bytes: CACHE_BYTES, ..StoreConfig::new(self.dir) };
        Ok(Rocks::open_read_only(&dir, &guard::options(&config, false))?)
    }

    fn find(&mut self, place: &str, what: String, lost: &str, advice: &str) {
        let (place, lost, advice) = (place.to_owned(), lost.to_owned(), advice.to_owned());
        self.add(Finding { place, what, lost, advice, ..Finding::default() });
    }

    fn add(&mut self, finding: Finding) {
        if self.report.findings.len() < MAX_FINDINGS {
            self.report.findings.push(finding);
        } else {
            self.report.more_findings += 1;
        }
    }

    fn tell(&self, what: &'static str, done: u64, total: u64) {
        (self.progress)(CheckProgress { what, done, total });
    }
}
