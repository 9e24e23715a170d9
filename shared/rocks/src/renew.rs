//! Rewrites a column family to get rid of corrupt files. RocksDB keeps such files, and every read or
//! compaction that touches them fails.
//!
//! Callers use a logical name, and each rewrite creates a new physical column family for it: `NAME`, then
//! `NAME~2`, and so on. The new one becomes active when its end marker, [`LAST_KEY`], is synced after all
//! other keys. The previous one is then dropped.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use rocksdb::{BoundColumnFamily, WriteBatch, WriteOptions};

use crate::{Db, Error, Rocks};

/// The key that marks a rewrite as complete. All other keys must be smaller.
pub const LAST_KEY: [u8; 8] = [0xff; 8];

/// A rewrite writes its batch to RocksDB when the batch reaches this size.
const BATCH_BYTES: usize = 1 << 20;

/// A logical column family of an open database.
pub(crate) struct Open {
    pub(crate) name: &'static str,
    pub(crate) options: rocksdb::Options,
    /// Version of the active physical column family, starting at 1.
    number: AtomicU32,
}

/// The writer for the new contents of a column family.
pub struct Fresh<'a> {
    db: &'a Db,
    path: &'a Path,
    handle: Arc<BoundColumnFamily<'a>>,
    batch: WriteBatch,
}

/// Returns RocksDB's name for a version of a logical column family.
fn own_name(name: &str, number: u32) -> String {
    if number <= 1 { name.to_owned() } else { format!("{name}~{number}") }
}

/// Parses the version from a physical name. Returns `None` if it does not belong to the logical column family
/// `name`.
fn number_of(name: &str, own: &str) -> Option<u32> {
    match own.strip_prefix(name)? {
        "" => Some(1),
        rest => rest.strip_prefix('~')?.parse().ok().filter(|number| *number > 1),
    }
}

/// Returns the physical column families on disk. Returns an empty list on failure, because opening the
/// database then reports the error.
pub(crate) fn listed(options: &rocksdb::Options, path: &Path) -> Vec<String> {
    if path.join("CURRENT").exists() { Db::list_cf(options, path).unwrap_or_default() } else { Vec::new() }
}

/// Returns the existing physical names of a logical column family, or the name to create if there are none.
pub(crate) fn own_names(name: &'static str, listed: &[String]) -> Vec<String> {
    let mut found: Vec<String> =
        listed.iter().filter(|own| number_of(name, own).is_some()).cloned().collect();
    if found.is_empty() {
        found.push(name.to_owned());
    }
    found
}

impl Open {
    /// Selects the highest version that has its end marker. A version whose marker is unreadable also counts
    /// as complete, because reads will reveal any missing data.
    pub(crate) fn choose(db: &Db, name: &'static str, options: rocksdb::Options, listed: &[String]) -> Self {
        let mut numbers: Vec<u32> =
            own_names(name, listed).iter().filter_map(|own| number_of(name, own)).collect();
        numbers.sort_unstable_by(|a, b| b.cmp(a));
        let is_whole = |number: u32| {
            let handle = db.cf_handle(&own_name(name, number));
            number == 1
                || handle.is_some_and(|handle| !matches!(db.get_pinned_cf(&handle, LAST_KEY), Ok(None)))
        };
        let whole = numbers.iter().copied().find(|number| is_whole(*number));
        let number = whole.or(numbers.first().copied()).unwrap_or(1);
        Self { name, options, number: AtomicU32::new(number) }
    }

    /// Returns RocksDB's name for the active version.
    pub(crate) fn own_name(&self) -> String {
        own_name(self.name, self.number.load(Ordering::Acquire))
    }

    /// Returns the handle of the active version.
    pub(crate) fn handle<'a>(&self, db: &'a Db) -> Option<Arc<BoundColumnFamily<'a>>> {
        loop {
            let number = self.number.load(Ordering::Acquire);
            let handle = match number {
                1 => db.cf_handle(self.name),
                number => db.cf_handle(&own_name(self.name, number)),
            };
            // Retry if a concurrent rewrite has just replaced this version.
            if handle.is_some() || number == self.number.load(Ordering::Acquire) {
                return handle;
            }
        }
    }
}

impl Rocks {
    /// Drops the superseded or incomplete versions that remain after a crash.
    pub(crate) fn drop_leftovers(&self, listed: &[String]) -> Result<(), Error> {
        for family in &self.families {
            let counts = family.own_name();
            let left = own_names(family.name, listed).into_iter().filter(|own| *own != counts);
            for own in left {
                self.wrap(self.db.drop_cf(&own))?;
            }
        }
        Ok(())
    }

    /// Replaces the contents of a column family with the entries that `fill` writes, and drops its old files.
    /// The replacement is atomic across crashes. The caller must prevent concurrent writes to the column
    /// family.
    ///
    /// # Errors
    /// Returns the error of `fill`, or an [`Error`] on I/O failure. The column family is then unchanged.
    pub fn renew<E: From<Error>>(
        &self,
        family: &str,
        fill: &mut dyn FnMut(&mut Fresh<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let open = self.open_family(family)?;
        let (former, number) = (open.own_name(), open.number.load(Ordering::Acquire) + 1);
        let own = own_name(open.name, number);
        if self.db.cf_handle(&own).is_some() {
            // An earlier attempt failed and could not clean up.
            self.wrap(self.db.drop_cf(&own))?;
        }
        self.wrap(self.db.create_cf(&own, &open.options))?;
        let filled = self.fill(&own, fill);
        if let Err(error) = filled {
            if let Err(error) = self.db.drop_cf(&own) {
                tracing::warn!(family = own, %error, "a family that was not finished cannot be dropped");
            }
            return Err(error);
        }
        open.number.store(number, Ordering::Release);
        // Existing readers keep their handles to the previous version and can continue.
        if let Err(error) = self.db.drop_cf(&former) {
            tracing::warn!(family = former, %error, "a family that was rewritten is dropped with the next start");
        }
        Ok(())
    }

    fn fill<E: From<Error>>(
        &self,
        own: &str,
        fill: &mut dyn FnMut(&mut Fresh<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let handle = self.db.cf_handle(own);
        let handle = handle.ok_or_else(|| Error::Invalid(format!("no column family {own:?}")))?;
        let mut fresh = Fresh { db: &self.db, path: self.path(), handle, batch: WriteBatch::default() };
        fill(&mut fresh)?;
        let Fresh { batch, handle, .. } = &mut fresh;
        batch.put_cf(handle, LAST_KEY, b"");
        Ok(fresh.write(true)?)
    }
}

impl Fresh<'_> {
    /// Writes a key-value pair. The key must be smaller than [`LAST_KEY`].
    ///
    /// # Errors
    /// Returns an [`Error`] if the disk is full or I/O fails.
    pub fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        self.batch.put_cf(&self.handle, key, value);
        if self.batch.size_in_bytes() >= BATCH_BYTES { self.write(false) } else { Ok(()) }
    }

    fn write(&mut self, sync: bool) -> Result<(), Error> {
        let mut options = WriteOptions::default();
        options.set_sync(sync);
        let batch = std::mem::take(&mut self.batch);
        self.db.write_opt(batch, &options).map_err(|error| Error::at(self.path, &error))
    }
}
