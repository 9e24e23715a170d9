//! Finds and drops SST files that are missing, truncated or unreadable.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use rocksdb::WaitForCompactOptions;

use crate::{Error, LAST_KEY, RocksDb};

/// How long each attempt to drop files waits for running compactions.
const COMPACTION_TIMEOUT_US: u64 = 1_000_000;
const MAX_DROP_ATTEMPTS: u32 = 20;

/// An SST file that the MANIFEST lists, but that is missing, truncated or has corrupt contents.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CorruptSst {
    /// File name within the database directory.
    pub name: String,
    /// RocksDB's name for the file's column family.
    pub family: String,
    /// LSM level. RocksDB cannot drop L0 files.
    pub level: u32,
    /// Smallest key in the file.
    pub first_key: Vec<u8>,
    /// Largest key in the file.
    pub last_key: Vec<u8>,
    /// File size according to the MANIFEST.
    pub bytes: u64,
    /// Whether the file exists with the expected size. If so, its intact blocks may still serve reads.
    pub is_present: bool,
}

/// The SST files in which reads have found corruption since the database was opened.
#[derive(Default)]
pub(crate) struct SuspectFiles {
    /// Names of the files that corruption errors have mentioned.
    failed: Mutex<BTreeSet<String>>,
    /// Whether a corruption error did not mention any file.
    has_unattributed_error: AtomicBool,
    /// Names of the L0 files that were dropped but that RocksDB still lists.
    dropped: Mutex<BTreeSet<String>>,
}

impl SuspectFiles {
    /// Records the SST files that a corruption error mentions, and returns the error. RocksDB includes their
    /// paths in its message.
    pub(crate) fn record(&self, error: Error) -> Error {
        if let Error::Corruption { message, .. } = &error {
            let names = message.split(|c: char| !c.is_ascii_alphanumeric() && c != '.');
            let sst_names = names.filter(|name| name.ends_with(".sst")).map(str::to_owned);
            self.failed.lock().extend(sst_names);
        }
        if error.is_unattributed_corruption() {
            self.has_unattributed_error.store(true, Ordering::Relaxed);
        }
        error
    }
}

impl RocksDb {
    /// Returns the corrupt files of a column family, except those that were already dropped. These are the
    /// missing or truncated files, which fail every read of their key range, and the files in which a read
    /// has failed since the database was opened.
    ///
    /// # Errors
    /// Returns an [`Error`] if RocksDB cannot list the files.
    pub fn corrupt_files(&self, family: &str) -> Result<Vec<CorruptSst>, Error> {
        let mut files = self.all_files(family)?;
        let mut suspects = self.suspect_names();
        suspects.extend(self.probe_unreadable_files(family, &files)?);
        let dropped = self.suspects.dropped.lock();
        files.retain(|file| !file.is_present || suspects.contains(&file.name));
        files.retain(|file| !dropped.contains(&file.name));
        Ok(files)
    }

    /// Finds corrupt files in L1 and deeper levels when RocksDB's error does not name the file, as happens
    /// with a corrupt properties block. Reads the first key of each file and returns the files for which the
    /// read fails. The result may include intact files that overlap a corrupt file, because they are
    /// unreadable at that key too.
    fn probe_unreadable_files(&self, family: &str, files: &[CorruptSst]) -> Result<Vec<String>, Error> {
        let fails = |key: &[u8]| -> Result<bool, Error> {
            let cursor = self.cursor(family, key, &[key, &[0]].concat())?;
            Ok(cursor.status().is_err_and(|error| error.is_unattributed_corruption()))
        };
        // A read past the last key can only fail because of an L0 file, and such a file would make every
        // probe fail.
        if !self.suspects.has_unattributed_error.load(Ordering::Relaxed)
            || fails(&[&LAST_KEY[..], &[0]].concat())?
        {
            return Ok(Vec::new());
        }
        let mut failing = Vec::new();
        for file in files.iter().filter(|file| file.level > 0) {
            if fails(&file.first_key)? {
                failing.push(file.name.clone());
            }
        }
        Ok(failing)
    }

    /// Returns a descriptor for every file of a column family, whether or not it is corrupt.
    pub(crate) fn all_files(&self, family: &str) -> Result<Vec<CorruptSst>, Error> {
        let describe = |file: rocksdb::LiveFile| {
            let name = file.name.trim_start_matches('/').to_owned();
            let metadata = std::fs::metadata(self.path.join(&name));
            Some(CorruptSst {
                is_present: metadata.is_ok_and(|metadata| metadata.len() == file.size as u64),
                name,
                family: file.column_family_name,
                level: file.level.unsigned_abs(),
                bytes: file.size as u64,
                first_key: file.start_key?,
                last_key: file.end_key?,
            })
        };
        Ok(self.live_files(family)?.into_iter().filter_map(describe).collect())
    }

    /// Returns the names of the files in which a read has failed since the database was opened.
    pub(crate) fn suspect_names(&self) -> BTreeSet<String> {
        self.suspects.failed.lock().clone()
    }

    /// Drops corrupt files, which loses the data in their key ranges.
    ///
    /// RocksDB keeps L0 files until they are removed from the MANIFEST ([`crate::remove_from_manifest`]).
    /// Until then, a range tombstone covers the key range of each such file. Reads that need the start of the
    /// file can still fail.
    ///
    /// # Errors
    /// Returns an [`Error`] on I/O failure.
    pub fn drop_corrupt_files(&self, family: &str, files: &[CorruptSst]) -> Result<(), Error> {
        self.without_compactions(family, &mut || self.drop_below_level0(family, files))?;
        let mut tombstones = self.batch();
        for CorruptSst { first_key, last_key, .. } in files.iter().filter(|file| file.level == 0) {
            tombstones.delete_range(family, first_key, &[last_key, &[0][..]].concat());
        }
        if !tombstones.is_empty() {
            self.write(tombstones, true)?;
        }
        let level0_names = files.iter().filter(|file| file.level == 0).map(|file| file.name.clone());
        self.suspects.dropped.lock().extend(level0_names);
        Ok(())
    }

    /// Drops the files below L0. This may take several attempts, because RocksDB skips files that are being
    /// compacted and keeps retrying a compaction that fails.
    fn drop_below_level0(&self, family: &str, files: &[CorruptSst]) -> Result<(), Error> {
        let handle = self.family_handle(family)?;
        let mut wait_options = WaitForCompactOptions::default();
        wait_options.set_timeout(COMPACTION_TIMEOUT_US);
        for _ in 0..MAX_DROP_ATTEMPTS {
            let listed: BTreeSet<String> =
                self.all_files(family)?.into_iter().map(|file| file.name).collect();
            let mut remaining =
                files.iter().filter(|file| file.level > 0 && listed.contains(&file.name)).peekable();
            if remaining.peek().is_none() {
                return Ok(());
            }
            // The compaction is expected to fail on the corrupt files.
            let _ = self.db.wait_for_compact(&wait_options);
            for CorruptSst { first_key, last_key, .. } in remaining {
                self.convert_result(self.db.delete_file_in_range_cf(&handle, first_key, last_key))?;
            }
        }
        tracing::warn!(family, "cannot drop corrupt SST files because a compaction is still using them");
        Ok(())
    }

    /// Calls `run` with automatic compactions disabled for a column family.
    ///
    /// # Errors
    /// Returns the error of `run`, or an [`Error`] if the column family is unknown or I/O fails.
    pub fn without_compactions<E: From<Error>>(
        &self,
        family: &str,
        run: &mut dyn FnMut() -> Result<(), E>,
    ) -> Result<(), E> {
        let handle = self.family_handle(family)?;
        let set = |disabled| self.db.set_options_cf(&handle, &[("disable_auto_compactions", disabled)]);
        self.convert_result(set("true"))?;
        let result = run();
        self.convert_result(set("false"))?;
        result
    }
}
