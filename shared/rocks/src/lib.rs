//! A thin, synchronous wrapper around RocksDB, with bounded memory use and actionable errors.
//!
//! This crate owns the RocksDB options, the error messages and the column family handles. Callers define the
//! keys and values, and refer to column families by name. Every read verifies checksums.
//!
//! It also provides the repairs that RocksDB does not offer: finding and dropping corrupt SST files,
//! verifying and editing the MANIFEST, and rewriting a column family.

mod broken;
mod error;
mod first_level;
mod logs;
mod manifest;
mod options;
mod renew;
mod sorted_file;

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rocksdb::checkpoint::Checkpoint;
use rocksdb::{
    BoundColumnFamily, DBRawIteratorWithThreadMode, DBWithThreadMode, IngestExternalFileOptions,
    MultiThreaded, ReadOptions, WriteOptions,
};

pub use broken::Broken;
use broken::Suspects;
pub use error::Error;
pub use first_level::broken_in_first_level;
pub use logs::{LogReport, is_new, verify_log, verify_logs};
pub use manifest::unlist;
pub use options::{Family, Options};
pub use renew::{Fresh, LAST_KEY};
pub use sorted_file::SortedFile;

/// RocksDB in multi-threaded mode, which allows column families to be created and dropped through a shared
/// reference.
type Db = DBWithThreadMode<MultiThreaded>;

/// A value that stays pinned in RocksDB's memory until it is dropped.
pub type Pinned<'a> = rocksdb::DBPinnableSlice<'a>;

/// A callback for each key-value pair of a scan. Returns whether to continue.
pub type Visit<'v, E> = &'v mut dyn FnMut(&[u8], &[u8]) -> Result<bool, E>;

/// An open database. Share it by reference, and drop it to close it.
pub struct Rocks {
    db: Db,
    path: PathBuf,
    families: Vec<renew::Open>,
    suspects: Suspects,
}

/// A batch of writes that is applied atomically.
#[derive(Default)]
pub struct Batch<'a> {
    inner: rocksdb::WriteBatch,
    db: Option<&'a Rocks>,
    failed: Option<Error>,
}

/// Expands each logical column family into its physical column families. A rewrite creates a physical column
/// family with a new name.
fn own_families(
    families: &[(&'static str, rocksdb::Options)],
    listed: &[String],
) -> Vec<(String, rocksdb::Options)> {
    let own = |(name, options): &(&'static str, rocksdb::Options)| {
        let names = renew::own_names(name, listed).into_iter();
        let with_options: Vec<_> = names.map(|own| (own, options.clone())).collect();
        with_options
    };
    families.iter().flat_map(own).collect()
}

impl Rocks {
    /// Opens a database. Creates missing column families, and the database itself if `options.create` is set.
    ///
    /// # Errors
    /// Returns an [`Error`] if another process has locked the database, it is corrupt, or I/O fails.
    pub fn open(path: &Path, options: &Options) -> Result<Self, Error> {
        if options.create {
            is_new(path)?;
        }
        let (db_options, families) = options::build(options);
        let listed = renew::listed(&db_options, path);
        let db = Db::open_cf_with_opts(&db_options, path, own_families(&families, &listed));
        let rocks = Self::of(db.map_err(|error| Error::at(path, &error))?, path, families, &listed);
        rocks.drop_leftovers(&listed)?;
        Ok(rocks)
    }

    /// Opens a database without writing anything, not even RocksDB's info log.
    ///
    /// # Errors
    /// Returns an [`Error`] if the database or a column family is missing, the MANIFEST or WAL is corrupt, or
    /// I/O fails.
    pub fn open_read_only(path: &Path, options: &Options) -> Result<Self, Error> {
        let (mut db_options, families) = options::build(options);
        db_options.create_if_missing(false);
        let listed = renew::listed(&db_options, path);
        let own = own_families(&families, &listed);
        let db = Db::open_cf_with_opts_for_read_only(&db_options, path, own, false);
        let db = db.map_err(|error| match Error::at(path, &error) {
            // Every read-write open creates all column families, so a missing one means that the MANIFEST was
            // truncated.
            Error::Other { path, message } if message.contains("Column family not found") => {
                Error::Corruption { path, message }
            }
            error => error,
        })?;
        Ok(Self::of(db, path, families, &listed))
    }

    fn of(db: Db, path: &Path, families: Vec<(&'static str, rocksdb::Options)>, listed: &[String]) -> Self {
        let choose = |(name, options)| renew::Open::choose(&db, name, options, listed);
        let families = families.into_iter().map(choose).collect();
        Self { db, path: path.to_owned(), families, suspects: Suspects::default() }
    }

    /// Returns the database directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    fn open_family(&self, name: &str) -> Result<&renew::Open, Error> {
        let open = self.families.iter().find(|family| family.name == name);
        open.ok_or_else(|| Error::Invalid(format!("no column family {name:?}")))
    }

    fn family(&self, name: &str) -> Result<Arc<BoundColumnFamily<'_>>, Error> {
        let handle = self.open_family(name)?.handle(&self.db);
        handle.ok_or_else(|| Error::Invalid(format!("no column family {name:?}")))
    }

    /// Returns the SST files of a column family.
    fn live_files(&self, family: &str) -> Result<Vec<rocksdb::LiveFile>, Error> {
        let own = self.open_family(family)?.own_name();
        let mut files = self.wrap(self.db.live_files())?;
        files.retain(|file| file.column_family_name == own);
        Ok(files)
    }

    fn wrap<T>(&self, result: Result<T, rocksdb::Error>) -> Result<T, Error> {
        result.map_err(|error| self.suspects.note(Error::at(&self.path, &error)))
    }

    /// Returns the value of a key.
    ///
    /// # Errors
    /// Returns an [`Error`] if the block is corrupt or I/O fails.
    pub fn get(&self, family: &str, key: &[u8]) -> Result<Option<Pinned<'_>>, Error> {
        self.wrap(self.db.get_pinned_cf(&self.family(family)?, key))
    }

    /// Returns the values of `keys` in one batched read. The keys must be in ascending order.
    ///
    /// # Errors
    /// Returns the first error for any key.
    pub fn get_sorted(&self, family: &str, keys: &[Vec<u8>]) -> Result<Vec<Option<Pinned<'_>>>, Error> {
        let found = self.db.batched_multi_get_cf(&self.family(family)?, keys.iter(), true);
        found.into_iter().map(|value| self.wrap(value)).collect()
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
        visit: Visit<'_, E>,
    ) -> Result<(), E> {
        self.cursor(family, from, to)?.visit(visit)
    }

    /// Like [`Rocks::scan`], but does not fill the block cache. Use it for data that is not read again soon.
    ///
    /// # Errors
    /// See [`Rocks::scan`].
    pub fn scan_once<E: From<Error>>(
        &self,
        family: &str,
        from: &[u8],
        to: &[u8],
        visit: Visit<'_, E>,
    ) -> Result<(), E> {
        self.cursor_caching(family, from, to, false)?.visit(visit)
    }

    /// Returns a cursor at the first key-value pair in `[from, to)`.
    ///
    /// # Errors
    /// Returns an [`Error`] if the column family is unknown.
    pub fn cursor(&self, family: &str, from: &[u8], to: &[u8]) -> Result<Cursor<'_>, Error> {
        self.cursor_caching(family, from, to, true)
    }

    fn cursor_caching(
        &self,
        family: &str,
        from: &[u8],
        to: &[u8],
        caches: bool,
    ) -> Result<Cursor<'_>, Error> {
        let mut options = ReadOptions::default();
        options.fill_cache(caches);
        options.set_verify_checksums(true);
        options.set_iterate_upper_bound(to);
        let mut inner = self.db.raw_iterator_cf_opt(&self.family(family)?, options);
        inner.seek(from);
        Ok(Cursor { inner, path: &self.path, suspects: &self.suspects })
    }

    /// Creates an empty batch for [`Rocks::write`].
    #[must_use]
    pub fn batch(&self) -> Batch<'_> {
        Batch { inner: rocksdb::WriteBatch::default(), db: Some(self), failed: None }
    }

    /// Writes a batch. If `sync` is set, the batch is durable on return.
    ///
    /// # Errors
    /// Returns an [`Error`] if the batch uses an unknown column family, the disk is full or I/O fails.
    pub fn write(&self, batch: Batch<'_>, sync: bool) -> Result<(), Error> {
        if let Some(error) = batch.failed {
            return Err(error);
        }
        let mut options = WriteOptions::default();
        options.set_sync(sync);
        self.wrap(self.db.write_opt(batch.inner, &options))
    }

    /// Creates a writer for an SST file that will be ingested into a column family.
    ///
    /// # Errors
    /// Returns an [`Error`] if the column family is unknown.
    pub fn sorted_file(&self, family: &str, path: &Path) -> Result<SortedFile, Error> {
        SortedFile::create(&self.open_family(family)?.options, path)
    }

    /// Moves finished SST files into a column family, atomically and durably.
    ///
    /// # Errors
    /// Returns an [`Error`] if a file is corrupt or I/O fails.
    pub fn ingest(&self, family: &str, paths: &[PathBuf]) -> Result<(), Error> {
        let mut options = IngestExternalFileOptions::default();
        options.set_move_files(true);
        self.wrap(self.db.ingest_external_file_cf_opts(&self.family(family)?, &options, paths.to_vec()))
    }

    /// Deletes `[from, to)`. The deletion is durable on return.
    ///
    /// Drops entire files first, and writes a range tombstone only if keys remain. Tombstones are worth
    /// avoiding because they end up in L0 files that span the entire deleted range.
    ///
    /// # Errors
    /// Returns an [`Error`] on I/O failure.
    pub fn delete_range(&self, family: &str, from: &[u8], to: &[u8]) -> Result<(), Error> {
        let handle = self.family(family)?;
        self.wrap(self.db.delete_file_in_range_cf(&handle, from, to))?;
        let left = self.cursor(family, from, to)?;
        if left.item().is_none() && left.status().is_ok() {
            return Ok(());
        }
        drop(left);
        let mut options = WriteOptions::default();
        options.set_sync(true);
        self.wrap(self.db.delete_range_cf_opt(&handle, from, to, &options))
    }

    /// Flushes the memtable of a column family.
    ///
    /// # Errors
    /// Returns an [`Error`] on I/O failure.
    pub fn flush(&self, family: &str) -> Result<(), Error> {
        self.wrap(self.db.flush_cf(&self.family(family)?))
    }

    /// Creates a consistent copy of the database in `into`, using hard links if the file system allows.
    ///
    /// # Errors
    /// Returns an [`Error`] if the directory exists or I/O fails.
    pub fn checkpoint(&self, into: &Path) -> Result<(), Error> {
        let checkpoint = self.wrap(Checkpoint::new(&self.db))?;
        self.wrap(checkpoint.create_checkpoint(into))
    }

    /// Returns an integer property of a column family, such as `rocksdb.total-sst-files-size`, or 0 if it is
    /// unavailable.
    #[must_use]
    pub fn property(&self, family: &str, name: &str) -> u64 {
        let Ok(handle) = self.family(family) else { return 0 };
        self.db.property_int_value_cf(&handle, name).ok().flatten().unwrap_or(0)
    }

    /// Returns the path and size in bytes of each SST file of a column family, in descending order of their
    /// last keys.
    ///
    /// # Errors
    /// Returns an [`Error`] if RocksDB cannot list the files.
    pub fn paths(&self, family: &str) -> Result<Vec<(PathBuf, u64)>, Error> {
        let mut own = self.live_files(family)?;
        own.sort_by(|a, b| b.end_key.cmp(&a.end_key));
        let path = |name: &str| self.path.join(name.trim_start_matches('/'));
        Ok(own.into_iter().map(|file| (path(&file.name), file.size as u64)).collect())
    }

    /// Returns the path and first key of each SST file of a column family.
    ///
    /// # Errors
    /// Returns an [`Error`] if RocksDB cannot list the files.
    pub fn first_keys(&self, family: &str) -> Result<Vec<(PathBuf, Vec<u8>)>, Error> {
        let own = self.live_files(family)?.into_iter();
        let path = |name: &str| self.path.join(name.trim_start_matches('/'));
        Ok(own.map(|file| (path(&file.name), file.start_key.unwrap_or_default())).collect())
    }

    /// Returns the names of the SST files of all column families.
    ///
    /// # Errors
    /// Returns an [`Error`] if RocksDB cannot list the files.
    pub fn file_names(&self) -> Result<HashSet<String>, Error> {
        let files = self.wrap(self.db.live_files())?;
        Ok(files.into_iter().map(|file| file.name.trim_start_matches('/').to_owned()).collect())
    }

    /// Returns the size in bytes, the level and the entry count of each SST file of a column family.
    ///
    /// # Errors
    /// Returns an [`Error`] if RocksDB cannot list the files.
    pub fn files(&self, family: &str) -> Result<Vec<(u64, i32, u64)>, Error> {
        let own = self.live_files(family)?.into_iter();
        Ok(own.map(|file| (file.size as u64, file.level, file.num_entries)).collect())
    }
}

impl Batch<'_> {
    fn with(
        &mut self,
        family: &str,
        write: impl FnOnce(&mut rocksdb::WriteBatch, &Arc<BoundColumnFamily<'_>>),
    ) {
        match self.db.map(|db| db.family(family)) {
            Some(Ok(handle)) => write(&mut self.inner, &handle),
            Some(Err(error)) => self.failed = Some(error),
            None => self.failed = Some(Error::Invalid("a batch without a database".to_owned())),
        }
    }

    /// Sets the value of a key.
    pub fn put(&mut self, family: &str, key: &[u8], value: &[u8]) {
        self.with(family, |batch, handle| batch.put_cf(handle, key, value));
    }

    /// Deletes a key.
    pub fn delete(&mut self, family: &str, key: &[u8]) {
        self.with(family, |batch, handle| batch.delete_cf(handle, key));
    }

    /// Deletes `[from, to)`.
    pub fn delete_range(&mut self, family: &str, from: &[u8], to: &[u8]) {
        self.with(family, |batch, handle| batch.delete_range_cf(handle, from, to));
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
pub struct Cursor<'a> {
    inner: DBRawIteratorWithThreadMode<'a, Db>,
    path: &'a Path,
    suspects: &'a Suspects,
}

impl Cursor<'_> {
    fn visit<E: From<Error>>(mut self, visit: Visit<'_, E>) -> Result<(), E> {
        while let Some((key, value)) = self.item() {
            if !visit(key, value)? {
                return Ok(());
            }
            self.advance();
        }
        Ok(self.status()?)
    }

    /// Returns the current key and value, or `None` at the end or after an error. [`Cursor::status`]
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
    pub fn seek_back(&mut self, key: &[u8]) {
        self.inner.seek_for_prev(key);
    }

    /// Checks whether the cursor stopped because of an error.
    ///
    /// # Errors
    /// Returns an [`Error`] if a block is corrupt or I/O fails.
    pub fn status(&self) -> Result<(), Error> {
        self.inner.status().map_err(|error| self.suspects.note(Error::at(self.path, &error)))
    }
}

#[cfg(test)]
mod tests;
