//! Finds corrupt level 0 (L0) files while the database is closed.
//!
//! L0 holds flushed memtables and the ingested files that overlap them. Its files may overlap each other, so
//! every iterator over a column family seeks in all of them. A seek fails if any L0 file cannot be opened, or
//! if that file's first key at or after the seek target is unreadable. One corrupt file can therefore fail
//! reads of keys below its own key range. RocksDB never drops such a file, but
//! [`crate::remove_from_manifest`] can.

use std::collections::BTreeSet;
use std::path::Path;

use rocksdb::ReadOptions;

use crate::logs::{current_manifest, read_error};
use crate::{CorruptSst, Error, RocksDb, RocksOptions, remove_from_manifest};

/// Returns the L0 files of `families` that are missing, truncated, unreadable at their start, or listed in
/// `dropped`.
///
/// The smallest files, up to a total of `max_scan_bytes`, are scanned completely and returned if any part is
/// corrupt. Small files come first because they are usually flushed memtables, which span a wide key range.
/// Corruption inside a large file affects few other keys.
///
/// The reads use a temporary database of hard links in `scratch_dir`. The original database is not modified.
///
/// # Errors
/// Returns an [`Error`] if the database cannot be opened or I/O fails.
pub fn find_corrupt_level0_files(
    path: &Path,
    options: &RocksOptions,
    families: &[&str],
    dropped: &BTreeSet<String>,
    max_scan_bytes: u64,
    scratch_dir: &Path,
) -> Result<Vec<CorruptSst>, Error> {
    let (mut excluded, mut level0) = (Vec::new(), Vec::new());
    {
        let rocks = RocksDb::open_read_only(path, options)?;
        for family in options.families.iter().map(|family| family.name) {
            for file in rocks.all_files(family)? {
                let is_candidate = file.level == 0 && families.contains(&family);
                if is_candidate { &mut level0 } else { &mut excluded }.push(file);
            }
        }
    }
    let (mut present, mut corrupt): (Vec<_>, Vec<_>) =
        level0.into_iter().partition(|file| file.is_present && !dropped.contains(&file.name));
    if present.is_empty() {
        return Ok(corrupt);
    }
    excluded.extend(corrupt.iter().cloned());
    remove_scratch_dir(scratch_dir)?;
    if let Err(error) = link_files(path, scratch_dir, &present) {
        tracing::warn!(%error, "skipping the corruption check of RocksDB L0 files; cannot link them into a temporary directory");
        remove_scratch_dir(scratch_dir)?;
        return Ok(corrupt);
    }
    let probe = Level0Probe { path: scratch_dir, options, families };
    let found = remove_from_manifest(probe.path, &excluded)
        .and_then(|()| probe.find_corrupt(&mut present, max_scan_bytes));
    remove_scratch_dir(probe.path)?;
    corrupt.extend(found?);
    Ok(corrupt)
}

/// Hard-links `files` into `scratch_dir`, and copies the MANIFEST and `CURRENT` there.
fn link_files(path: &Path, scratch_dir: &Path, files: &[CorruptSst]) -> Result<(), Error> {
    let created = std::fs::create_dir_all(scratch_dir);
    created.map_err(|error| read_error(scratch_dir, &error))?;
    let manifest_path = current_manifest(path)?;
    for copied in [manifest_path.as_path(), &path.join("CURRENT")] {
        let copy = std::fs::copy(copied, scratch_dir.join(copied.file_name().unwrap_or_default()));
        copy.map_err(|error| read_error(copied, &error))?;
    }
    for file in files {
        let linked = path.join(&file.name);
        std::fs::hard_link(&linked, scratch_dir.join(&file.name))
            .map_err(|error| read_error(&linked, &error))?;
    }
    Ok(())
}

fn remove_scratch_dir(scratch_dir: &Path) -> Result<(), Error> {
    match std::fs::remove_dir_all(scratch_dir) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(read_error(scratch_dir, &error)),
        _ => Ok(()),
    }
}

/// A temporary database that contains only the L0 files to check.
struct Level0Probe<'a> {
    path: &'a Path,
    options: &'a RocksOptions,
    families: &'a [&'a str],
}

impl Level0Probe<'_> {
    fn find_corrupt(
        &self,
        files: &mut Vec<CorruptSst>,
        max_scan_bytes: u64,
    ) -> Result<Vec<CorruptSst>, Error> {
        let mut found = self.extract_failing(files, false)?;
        files.sort_by_key(|file| file.bytes);
        let mut total_bytes = 0;
        let exceeds_limit = |file: &mut CorruptSst| {
            total_bytes += file.bytes;
            total_bytes > max_scan_bytes
        };
        let skipped: Vec<CorruptSst> = files.extract_if(.., exceeds_limit).collect();
        if !files.is_empty() {
            remove_from_manifest(self.path, &skipped)?;
            found.extend(self.extract_failing(files, true)?);
        }
        Ok(found)
    }

    /// Repeatedly reads the database and removes the files that fail, until a read succeeds. Returns the
    /// removed files.
    fn extract_failing(
        &self,
        files: &mut Vec<CorruptSst>,
        full_scan: bool,
    ) -> Result<Vec<CorruptSst>, Error> {
        let mut found = Vec::new();
        while !files.is_empty()
            && let Some(failed) = self.read_families(full_scan)?
        {
            // If the error mentions no file, all remaining files are suspect.
            let is_named = files.iter().any(|file| failed.contains(&file.name));
            let removed: Vec<CorruptSst> =
                files.extract_if(.., |file| !is_named || failed.contains(&file.name)).collect();
            remove_from_manifest(self.path, &removed)?;
            found.extend(removed);
        }
        Ok(found)
    }

    /// Reads all column families. Returns the files that corruption errors mentioned, or `None` if no error
    /// occurred.
    fn read_families(&self, full_scan: bool) -> Result<Option<BTreeSet<String>>, Error> {
        let rocks = RocksDb::open_read_only(self.path, self.options)?;
        let mut has_failed = false;
        for family in self.families {
            match rocks.read_ignoring_range_deletes(family, full_scan) {
                Err(error) if error.is_corruption() => has_failed = true,
                result => result?,
            }
        }
        Ok(has_failed.then(|| rocks.suspect_names()))
    }
}

impl RocksDb {
    /// Reads the first entry of a column family, or all entries if `full_scan` is set. Includes range-deleted
    /// entries, because other reads may still load their blocks.
    fn read_ignoring_range_deletes(&self, family: &str, full_scan: bool) -> Result<(), Error> {
        let mut options = ReadOptions::default();
        options.set_verify_checksums(true);
        #[expect(deprecated, reason = "deprecated only for performance reasons")]
        options.set_ignore_range_deletions(true);
        let mut iterator = self.db.raw_iterator_cf_opt(&self.family_handle(family)?, options);
        iterator.seek_to_first();
        while full_scan && iterator.valid() {
            iterator.next();
        }
        self.convert_result(iterator.status())
    }
}
