//! A thin, synchronous wrapper around RocksDB, with bounded memory use and actionable errors.
//!
//! This crate owns the RocksDB options, the error messages and the column family handles. Callers define the
//! keys and values, and refer to column families by name. Every read verifies checksums.
//!
//! It also provides the repairs that RocksDB does not offer: finding and dropping corrupt SST files,
//! verifying and editing the MANIFEST, and rewriting a column family.

mod corrupt_sst;
mod error;
mod level0;
mod logs;
mod manifest;
mod options;
mod rewrite_cf;
mod sst_writer;
mod write_fence;

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rocksdb::checkpoint::Checkpoint;
use rocksdb::{
    BoundColumnFamily, DBRawIteratorWithThreadMode, DBWithThreadMode, IngestExternalFileOptions,
    MultiThreaded, ReadOptions, WriteOptions,
};

pub use corrupt_sst::CorruptSst;
use corrupt_sst::SuspectFiles;
pub use error::Error;
pub use level0::find_corrupt_level0_files;
pub use logs::{LogReport, is_new_database, verify_log, verify_logs};
pub use manifest::remove_from_manifest;
pub use options::{ColumnFamilySpec, RocksOptions};
pub use rewrite_cf::{ColumnFamilyRewrite, LAST_KEY};
pub use sst_writer::SstWriter;
use write_fence::WriteFence;

/// RocksDB in multi-threaded mode, which allows column families to be created and dropped through a shared
/// reference.
type RawDb = DBWithThreadMode<MultiThreaded>;

/// A value that stays pinned in RocksDB's memory until it is dropped.
pub type PinnedValue<'a> = rocksdb::DBPinnableSlice<'a>;

/// A callback for each key-value pair of a scan. Returns whether to continue.
pub type ScanVisitor<'v, E> = &'v mut dyn FnMut(&[u8], &[u8]) -> Result<bool, E>;

/// An open database. Share it by reference, and drop it to close it.
pub struct RocksDb {
    db: RawDb,
    path: PathBuf,
    families: Vec<rewrite_cf::OpenColumnFamily>,
    suspects: SuspectFiles,
    write_fence: WriteFence,
}

/// A batch of writes that is applied atomically.
#[derive(Default)]
pub struct RocksBatch<'a> {
    inner: rocksdb::WriteBatch,
    db: Option<&'a RocksDb>,
    error: Option<Error>,
}

/// Expands each logical column family into its physical column families. A rewrite creates a physical column
/// family with a new name.
fn physical_families(
    families: &[(&'static str, rocksdb::Options)],
    existing: &[String],
) -> Vec<(String, rocksdb::Options)> {
    let expand = |(name, options): &(&'static str, rocksdb::Options)| {
        let names = rewrite_cf::physical_names(name, existing).into_iter();
        let with_options: Vec<_> = names.map(|physical_name| (physical_name, options.clone())).collect();
        with_options
    };
    families.iter().flat_map(expand).collect()
}

impl RocksDb {
    /// Opens a database. Creates missing column families, and the database itself if `options.create` is set.
    ///
    /// # Errors
    /// Returns an [`Error`] if another process has locked the database, it is corrupt, or I/O fails.
    pub fn open(path: &Path, options: &RocksOptions) -> Result<Self, Error> {
        if options.create {
            is_new_database(path)?;
        }
        let (db_options, families) = options::build(options)?;
        let existing = rewrite_cf::list_families(&db_options, path);
        let db = RawDb::open_cf_with_opts(&db_options, path, physical_families(&families, &existing));
        let rocks =
            Self::from_db(db.map_err(|error| Error::from_database(path, &error))?, path, families, &existing);
        rocks.drop_inactive_families(&existing)?;
        Ok(rocks)
    }

    /// Opens a database without writing anything, not even RocksDB's info log.
    ///
    /// # Errors
    /// Returns an [`Error`] if the database or a column family is missing, the MANIFEST or WAL is corrupt, or
    /// I/O fails.
    pub fn open_read_only(path: &Path, options: &RocksOptions) -> Result<Self, Error> {
        let (mut db_options, families) = options::build(options)?;
        db_options.create_if_missing(false);
        let existing = rewrite_cf::list_families(&db_options, path);
        let physical = physical_families(&families, &existing);
        let db = RawDb::open_cf_with_opts_for_read_only(&db_options, path, physical, false);
        let db = db.map_err(|error| match Error::from_rocksdb(path, &error) {
            // Every read-write open creates all column families, so a missing one means that the MANIFEST was
            // truncated.
            Error::Other { path, message } if message.contains("Column family not found") => {
                Error::Corruption { path, message }
            }
            error => error,
        })?;
        Ok(Self::from_db(db, path, families, &existing))
    }

    fn from_db(
        db: RawDb,
        path: &Path,
        families: Vec<(&'static str, rocksdb::Options)>,
        existing: &[String],
    ) -> Self {
        let choose =
            |(name, options)| rewrite_cf::OpenColumnFamily::select_active(&db, name, options, existing);
        let families = families.into_iter().map(choose).collect();
        Self {
            db,
            path: path.to_owned(),
            families,
            suspects: SuspectFiles::default(),
            write_fence: WriteFence::default(),
        }
    }

    /// Returns the database directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    fn family_state(&self, name: &str) -> Result<&rewrite_cf::OpenColumnFamily, Error> {
        let state = self.families.iter().find(|family| family.name == name);
        state.ok_or_else(|| Error::Invalid(format!("unknown column family {name:?}")))
    }

    fn family_handle(&self, name: &str) -> Result<Arc<BoundColumnFamily<'_>>, Error> {
        let handle = self.family_state(name)?.handle(&self.db);
        handle.ok_or_else(|| Error::Invalid(format!("unknown column family {name:?}")))
    }

    /// Returns the SST files of a column family.
    fn live_files(&self, family: &str) -> Result<Vec<rocksdb::LiveFile>, Error> {
        let physical_name = self.family_state(family)?.physical_name();
        let mut files = self.convert_result(self.db.live_files())?;
        files.retain(|file| file.column_family_name == physical_name);
        Ok(files)
    }

    fn convert_result<T>(&self, result: Result<T, rocksdb::Error>) -> Result<T, Error> {
        result.map_err(|error| self.suspects.record(Error::from_database(&self.path, &error)))
    }

    /// Returns the value of a key.
    ///
    /// # Errors
    /// Returns an [`Error`] if the block is corrupt or I/O fails.
    pub fn get(&self, family: &str, key: &[u8]) -> Result<Option<PinnedValue<'_>>, Error> {
        self.convert_result(self.db.get_pinned_cf(&self.family_handle(family)?, key))
    }

    /// Like [`RocksDb::get`], but does not fill the block cache.
    ///
    /// # Errors
    /// See [`RocksDb::get`].
    pub fn get_uncached(&self, family: &str, key: &[u8]) -> Result<Option<PinnedValue<'_>>, Error> {
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        self.convert_result(self.db.get_pinned_cf_opt(&self.family_handle(family)?, key, &options))
    }

    /// Visits the key-value pairs in `[from, to)` in order, until the visitor returns `false`.
    ///
    /// # Errors
    /// Returns the visitor's error, or an [`Error`] if a block is corrupt or I/O fails.
    pub fn scan<E: From<Error>>(
        &self,
        family: &str,
        from: &[u8],
        to: &[u8],
        visit: ScanVisitor<'_, E>,
    ) -> Result<(), E> {
        self.cursor(family, from, to)?.visit(visit)
    }

    /// Like [`RocksDb::scan`], but does not fill the block cache. Use it for data that is not read again
    /// soon.
    ///
    /// # Errors
    /// See [`RocksDb::scan`].
    pub fn scan_uncached<E: From<Error>>(
        &self,
        family: &str,
        from: &[u8],
        to: &[u8],
        visit: ScanVisitor<'_, E>,
    ) -> Result<(), E> {
        self.cursor_with_cache(family, from, to, false)?.visit(visit)
    }

    /// Returns a cursor at the first key-value pair in `[from, to)`.
    ///
    /// # Errors
    /// Returns an [`Error`] if the column family is unknown.
    pub fn cursor(&self, family: &str, from: &[u8], to: &[u8]) -> Result<RangeCursor<'_>, Error> {
        self.cursor_with_cache(family, from, to, true)
    }

    fn cursor_with_cache(
        &self,
        family: &str,
        from: &[u8],
        to: &[u8],
        fill_cache: bool,
    ) -> Result<RangeCursor<'_>, Error> {
        let mut options = ReadOptions::default();
        options.fill_cache(fill_cache);
        options.set_verify_checksums(true);
        options.set_iterate_upper_bound(to);
        let mut inner = self.db.raw_iterator_cf_opt(&self.family_handle(family)?, options);
        inner.seek(from);
        Ok(RangeCursor { inner, path: &self.path, suspects: &self.suspects })
    }

    /// Creates an empty batch for [`RocksDb::write`].
    #[must_use]
    pub fn batch(&self) -> RocksBatch<'_> {
        RocksBatch { inner: rocksdb::WriteBatch::default(), db: Some(self), error: None }
    }

    /// Writes a batch. If `sync` is set, the batch is durable on return.
    ///
    /// # Errors
    /// Returns an [`Error`] if the batch uses an unknown column family, the disk is full or I/O fails. In the
    /// last two cases, all writes fail until the database is reopened.
    pub fn write(&self, batch: RocksBatch<'_>, sync: bool) -> Result<(), Error> {
        if let Some(error) = batch.error {
            return Err(error);
        }
        self.write_raw(batch.inner, sync)
    }

    /// Writes to RocksDB's WAL. No other method may do so, because it would bypass the [`WriteFence`].
    fn write_raw(&self, batch: rocksdb::WriteBatch, sync: bool) -> Result<(), Error> {
        let mut options = WriteOptions::default();
        options.set_sync(sync);
        self.write_fence.run(|| self.convert_result(self.db.write_opt(batch, &options)))
    }

    /// Creates a writer for an SST file that will be ingested into a column family.
    ///
    /// # Errors
    /// Returns an [`Error`] if the column family is unknown.
    pub fn sst_writer(&self, family: &str, path: &Path) -> Result<SstWriter<'_>, Error> {
        Ok(SstWriter::create(&self.family_state(family)?.options, path))
    }

    /// Moves finished SST files into a column family, atomically and durably.
    ///
    /// # Errors
    /// Returns an [`Error`] if a file is corrupt or I/O fails.
    pub fn ingest(&self, family: &str, paths: &[PathBuf]) -> Result<(), Error> {
        let mut options = IngestExternalFileOptions::default();
        options.set_move_files(true);
        self.convert_result(self.db.ingest_external_file_cf_opts(
            &self.family_handle(family)?,
            &options,
            paths.to_vec(),
        ))
    }

    /// Deletes `[from, to)`. The deletion is durable on return.
    ///
    /// Drops entire files first, and writes a range tombstone only if keys remain. Tombstones are worth
    /// avoiding because they end up in L0 files that span the entire deleted range.
    ///
    /// # Errors
    /// Returns an [`Error`] on I/O failure.
    pub fn delete_range(&self, family: &str, from: &[u8], to: &[u8]) -> Result<(), Error> {
        let handle = self.family_handle(family)?;
        self.convert_result(self.db.delete_file_in_range_cf(&handle, from, to))?;
        let remaining = self.cursor(family, from, to)?;
        if remaining.item().is_none() && remaining.status().is_ok() {
            return Ok(());
        }
        drop(remaining);

        let mut batch = rocksdb::WriteBatch::default();
        batch.delete_range_cf(&handle, from, to);
        self.write_raw(batch, true)
    }

    /// Flushes the memtable of a column family.
    ///
    /// # Errors
    /// Returns an [`Error`] on I/O failure.
    pub fn flush(&self, family: &str) -> Result<(), Error> {
        self.convert_result(self.db.flush_cf(&self.family_handle(family)?))
    }

    /// Removes the bytes of deleted and overwritten values from RocksDB's WAL and SST files. Rewrites only the files
    /// that overlap a newer file.
    ///
    /// # Errors
    /// Returns an [`Error`] if a flush or a compaction fails.
    pub fn compact(&self) -> Result<(), Error> {
        self.families.iter().try_for_each(|family| self.flush(family.name))?;

        for family in &self.families {
            // A manual compaction reports a failure only in this counter.
            let errors = || self.property(family.name, "rocksdb.background-errors");
            let errors_before = errors();
            self.db.compact_range_cf(&self.family_handle(family.name)?, None::<&[u8]>, None::<&[u8]>);

            if errors() > errors_before {
                let message = "compaction failed; see the file LOG".to_owned();
                return Err(Error::Other { path: self.path.display().to_string(), message });
            }
        }
        Ok(())
    }

    /// Creates a consistent copy of the database in `into`, using hard links if the file system allows.
    ///
    /// # Errors
    /// Returns an [`Error`] if the directory exists or I/O fails.
    pub fn checkpoint(&self, into: &Path) -> Result<(), Error> {
        let checkpoint = self.convert_result(Checkpoint::new(&self.db))?;
        self.convert_result(checkpoint.create_checkpoint(into))
    }

    /// Returns an integer property of a column family, such as `rocksdb.total-sst-files-size`, or 0 if it is
    /// unavailable.
    #[must_use]
    pub fn property(&self, family: &str, name: &str) -> u64 {
        let Ok(handle) = self.family_handle(family) else { return 0 };
        self.db.property_int_value_cf(&handle, name).ok().flatten().unwrap_or(0)
    }

    /// Returns the approximate number of bytes that the keys in `[from, to)` occupy in SST files.
    ///
    /// # Errors
    /// Returns an [`Error`] if the column family is unknown.
    pub fn range_bytes(&self, family: &str, from: &[u8], to: &[u8]) -> Result<u64, Error> {
        let handle = self.family_handle(family)?;
        let sizes = self.db.get_approximate_sizes_cf(&handle, &[rocksdb::Range::new(from, to)]);
        Ok(sizes.into_iter().sum())
    }

    /// Returns the path and size in bytes of each SST file of a column family, in descending order of their
    /// last keys.
    ///
    /// # Errors
    /// Returns an [`Error`] if RocksDB cannot list the files.
    pub fn file_paths(&self, family: &str) -> Result<Vec<(PathBuf, u64)>, Error> {
        let mut files = self.live_files(family)?;
        files.sort_by(|a, b| b.end_key.cmp(&a.end_key));
        let path = |name: &str| self.path.join(name.trim_start_matches('/'));
        Ok(files.into_iter().map(|file| (path(&file.name), file.size as u64)).collect())
    }

    /// Returns the path and first key of each SST file of a column family.
    ///
    /// # Errors
    /// Returns an [`Error`] if RocksDB cannot list the files.
    pub fn first_keys(&self, family: &str) -> Result<Vec<(PathBuf, Vec<u8>)>, Error> {
        let files = self.live_files(family)?.into_iter();
        let path = |name: &str| self.path.join(name.trim_start_matches('/'));
        Ok(files.map(|file| (path(&file.name), file.start_key.unwrap_or_default())).collect())
    }

    /// Returns the names of the SST files of all column families.
    ///
    /// # Errors
    /// Returns an [`Error`] if RocksDB cannot list the files.
    pub fn file_names(&self) -> Result<HashSet<String>, Error> {
        let files = self.convert_result(self.db.live_files())?;
        Ok(files.into_iter().map(|file| file.name.trim_start_matches('/').to_owned()).collect())
    }

    /// Returns the size in bytes, the level and the entry count of each SST file of a column family.
    ///
    /// # Errors
    /// Returns an [`Error`] if RocksDB cannot list the files.
    pub fn file_stats(&self, family: &str) -> Result<Vec<(u64, i32, u64)>, Error> {
        let files = self.live_files(family)?.into_iter();
        Ok(files.map(|file| (file.size as u64, file.level, file.num_entries)).collect())
    }
}

impl RocksBatch<'_> {
    fn with_family(
        &mut self,
        family: &str,
        write: impl FnOnce(&mut rocksdb::WriteBatch, &Arc<BoundColumnFamily<'_>>),
    ) {
        match self.db.map(|db| db.family_handle(family)) {
            Some(Ok(handle)) => write(&mut self.inner, &handle),
            Some(Err(error)) => self.error = Some(error),
            None => {
                self.error = Some(Error::Invalid("write batch is not associated with a database".to_owned()))
            }
        }
    }

    /// Sets the value of a key.
    pub fn put(&mut self, family: &str, key: &[u8], value: &[u8]) {
        self.with_family(family, |batch, handle| batch.put_cf(handle, key, value));
    }

    /// Deletes a key.
    pub fn delete(&mut self, family: &str, key: &[u8]) {
        self.with_family(family, |batch, handle| batch.delete_cf(handle, key));
    }

    /// Deletes `[from, to)`.
    pub fn delete_range(&mut self, family: &str, from: &[u8], to: &[u8]) {
        self.with_family(family, |batch, handle| batch.delete_range_cf(handle, from, to));
    }

    /// Returns the size of the batch in bytes.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        self.inner.size_in_bytes()
    }

    /// Returns whether the batch has no operations.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.inner.is_empty()
    }
}

/// An iterator over a key range of a column family.
pub struct RangeCursor<'a> {
    inner: DBRawIteratorWithThreadMode<'a, RawDb>,
    path: &'a Path,
    suspects: &'a SuspectFiles,
}

impl RangeCursor<'_> {
    fn visit<E: From<Error>>(mut self, visit: ScanVisitor<'_, E>) -> Result<(), E> {
        while let Some((key, value)) = self.item() {
            if !visit(key, value)? {
                return Ok(());
            }
            self.advance();
        }
        Ok(self.status()?)
    }

    /// Returns the current key and value, or `None` at the end or after an error. [`RangeCursor::status`]
    /// distinguishes the two.
    #[must_use]
    pub fn item(&self) -> Option<(&[u8], &[u8])> {
        self.inner.item()
    }

    /// Moves to the next key.
    pub fn advance(&mut self) {
        self.inner.next();
    }

    /// Moves to the first key at or after `key`.
    pub fn seek(&mut self, key: &[u8]) {
        self.inner.seek(key);
    }

    /// Moves to the last key at or before `key`.
    pub fn seek_for_prev(&mut self, key: &[u8]) {
        self.inner.seek_for_prev(key);
    }

    /// Checks whether the cursor stopped because of an error.
    ///
    /// # Errors
    /// Returns an [`Error`] if a block is corrupt or I/O fails.
    pub fn status(&self) -> Result<(), Error> {
        self.inner.status().map_err(|error| self.suspects.record(Error::from_rocksdb(self.path, &error)))
    }
}

#[cfg(test)]
mod tests;
