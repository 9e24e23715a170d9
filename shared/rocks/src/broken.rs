//! Finds and drops SST files that are missing, truncated or unreadable.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use rocksdb::WaitForCompactOptions;

use crate::{Error, LAST_KEY, Rocks};

/// How long each attempt to drop files waits for running compactions.
const COMPACTION_MICROSECONDS: u64 = 1_000_000;
const ATTEMPTS: u32 = 20;

/// An SST file that the MANIFEST lists, but that is missing, truncated or has corrupt contents.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broken {
    /// File name within the database directory.
    pub name: String,
    /// RocksDB's name for the file's column family.
    pub family: String,
    /// LSM level. RocksDB cannot drop L0 files.
    pub level: u32,
    /// Smallest key in the file.
    pub first: Vec<u8>,
    /// Largest key in the file.
    pub last: Vec<u8>,
    /// File size according to the MANIFEST.
    pub bytes: u64,
    /// Whether the file exists with the expected size. If so, its intact blocks may still serve reads.
    pub is_there: bool,
}

/// The SST files in which reads have found corruption since the database was opened.
#[derive(Default)]
pub(crate) struct Suspects {
    /// Names of the files that corruption errors have mentioned.
    found: Mutex<BTreeSet<String>>,
    /// Whether a corruption error did not mention any file.
    has_unnamed: AtomicBool,
    /// Names of the L0 files that were dropped but that RocksDB still lists.
    passed_over: Mutex<BTreeSet<String>>,
}

impl Suspects {
    /// Records the SST files that a corruption error mentions, and returns the error. RocksDB includes their
    /// paths in its message.
    pub(crate) fn note(&self, error: Error) -> Error {
        if let Error::Corruption { message, .. } = &error {
            let names = message.split(|c: char| !c.is_ascii_alphanumeric() && c != '.');
            let sorted = names.filter(|name| name.ends_with(".sst")).map(str::to_owned);
            self.found.lock().extend(sorted);
        }
        if error.names_no_file() {
            self.has_unnamed.store(true, Ordering::Relaxed);
        }
        error
    }
}

impl Rocks {
    /// Returns the corrupt files of a column family, except those that were already dropped. These are the
    /// missing or truncated files, which fail every read of their key range, and the files in which a read
    /// has failed since the database was opened.
    ///
    /// # Errors
    /// Returns an [`Error`] if RocksDB cannot list the files.
    pub fn broken(&self, family: &str) -> Result<Vec<Broken>, Error> {
        let mut files = self.every_file(family)?;
        let mut suspects = self.suspects();
        suspects.extend(self.unnamed(family, &files)?);
        let passed_over = self.suspects.passed_over.lock();
        files.retain(|file| !file.is_there || suspects.contains(&file.name));
        files.retain(|file| !passed_over.contains(&file.name));
        Ok(files)
    }

    /// Returns the files below L0 for which reading the first key fails with an error that mentions no file,
    /// as happens with a corrupt properties block. The result may include intact files that overlap a corrupt
    /// one, because they are unreadable at that key too.
    fn unnamed(&self, family: &str, files: &[Broken]) -> Result<Vec<String>, Error> {
        let fails = |key: &[u8]| -> Result<bool, Error> {
            let cursor = self.cursor(family, key, &[key, &[0]].concat())?;
            Ok(cursor.status().is_err_and(|error| error.names_no_file()))
        };
        // A read past the last key can only fail because of an L0 file, and such a file would make every
        // probe fail.
        if !self.suspects.has_unnamed.load(Ordering::Relaxed) || fails(&[&LAST_KEY[..], &[0]].concat())? {
            return Ok(Vec::new());
        }
        let mut found = Vec::new();
        for file in files.iter().filter(|file| file.level > 0) {
            if fails(&file.first)? {
                found.push(file.name.clone());
            }
        }
        Ok(found)
    }

    /// Returns a descriptor for every file of a column family, whether or not it is corrupt.
    pub(crate) fn every_file(&self, family: &str) -> Result<Vec<Broken>, Error> {
        let of = |file: rocksdb::LiveFile| {
            let name = file.name.trim_start_matches('/').to_owned();
            let found = std::fs::metadata(self.path.join(&name));
            Some(Broken {
                is_there: found.is_ok_and(|found| found.len() == file.size as u64),
                name,
                family: file.column_family_name,
                level: file.level.unsigned_abs(),
                bytes: file.size as u64,
                first: file.start_key?,
                last: file.end_key?,
            })
        };
        Ok(self.live_files(family)?.into_iter().filter_map(of).collect())
    }

    /// Returns the names of the files in which a read has failed since the database was opened.
    pub(crate) fn suspects(&self) -> BTreeSet<String> {
        self.suspects.found.lock().clone()
    }

    /// Drops corrupt files, which loses the data in their key ranges.
    ///
    /// RocksDB keeps L0 files until they are removed from the MANIFEST ([`crate::unlist`]). Until then, a
    /// range tombstone hides them from all reads that do not need the start of the file.
    ///
    /// # Errors
    /// Returns an [`Error`] on I/O failure.
    pub fn drop_broken(&self, family: &str, files: &[Broken]) -> Result<(), Error> {
        self.without_compactions(family, &mut || self.drop_lower(family, files))?;
        let mut hidden = self.batch();
        for Broken { first, last, .. } in files.iter().filter(|file| file.level == 0) {
            hidden.delete_range(family, first, &[last, &[0][..]].concat());
        }
        if !hidden.is_empty() {
            self.write(hidden, true)?;
        }
        let kept = files.iter().filter(|file| file.level == 0).map(|file| file.name.clone());
        self.suspects.passed_over.lock().extend(kept);
        Ok(())
    }

    /// Drops the files below L0. This may take several attempts, because RocksDB skips files that are being
    /// compacted and keeps retrying a compaction that fails.
    fn drop_lower(&self, family: &str, files: &[Broken]) -> Result<(), Error> {
        let handle = self.family(family)?;
        let mut running = WaitForCompactOptions::default();
        running.set_timeout(COMPACTION_MICROSECONDS);
        for _ in 0..ATTEMPTS {
            let listed: BTreeSet<String> =
                self.every_file(family)?.into_iter().map(|file| file.name).collect();
            let mut left =
                files.iter().filter(|file| file.level > 0 && listed.contains(&file.name)).peekable();
            if left.peek().is_none() {
                return Ok(());
            }
            // The compaction is expected to fail on the corrupt files.
            let _ = self.db.wait_for_compact(&running);
            for Broken { first, last, .. } in left {
                self.wrap(self.db.delete_file_in_range_cf(&handle, first, last))?;
            }
        }
        tracing::warn!(family, "damaged files are still in the hands of a compaction");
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
        let handle = self.family(family)?;
        let set = |is_off| self.db.set_options_cf(&handle, &[("disable_auto_compactions", is_off)]);
        self.wrap(set("true"))?;
        let done = run();
        self.wrap(set("false"))?;
        done
    }
}
