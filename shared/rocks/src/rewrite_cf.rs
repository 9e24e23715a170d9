//! Rewrites a column family to get rid of corrupt files. RocksDB keeps such files, and every read or
//! compaction that touches them fails.
//!
//! Callers use a logical name, and each rewrite creates a new physical column family for it: `NAME`, then
//! `NAME~2`, and so on. The new one becomes active when its end marker, [`LAST_KEY`], is synced after all
//! other keys. The previous one is then dropped.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use rocksdb::{BoundColumnFamily, WriteBatch};

use crate::{Error, RawDb, RocksDb};

/// The key that marks a rewrite as complete. All other keys must be smaller.
pub const LAST_KEY: [u8; 8] = [0xff; 8];

/// A rewrite writes its batch to RocksDB when the batch reaches this size.
const BATCH_BYTES: usize = 1 << 20;

/// A logical column family of an open database.
pub(crate) struct OpenColumnFamily {
    pub(crate) name: &'static str,
    pub(crate) options: rocksdb::Options,
    /// Version of the active physical column family, starting at 1.
    version: AtomicU32,
}

/// The writer for the new contents of a column family.
pub struct ColumnFamilyRewrite<'a> {
    rocks: &'a RocksDb,
    handle: Arc<BoundColumnFamily<'a>>,
    batch: WriteBatch,
}

/// Returns RocksDB's name for a version of a logical column family.
fn physical_name(name: &str, version: u32) -> String {
    if version <= 1 { name.to_owned() } else { format!("{name}~{version}") }
}

/// Parses the version from a physical name. Returns `None` if it does not belong to the logical column family
/// `name`.
fn parse_version(name: &str, physical: &str) -> Option<u32> {
    match physical.strip_prefix(name)? {
        "" => Some(1),
        rest => rest.strip_prefix('~')?.parse().ok().filter(|version| *version > 1),
    }
}

/// Returns the physical column families on disk. Returns an empty list on failure, because opening the
/// database then reports the error.
pub(crate) fn list_families(options: &rocksdb::Options, path: &Path) -> Vec<String> {
    if path.join("CURRENT").exists() { RawDb::list_cf(options, path).unwrap_or_default() } else { Vec::new() }
}

/// Returns the existing physical names of a logical column family, or the name to create if there are none.
pub(crate) fn physical_names(name: &'static str, existing: &[String]) -> Vec<String> {
    let mut found: Vec<String> =
        existing.iter().filter(|physical| parse_version(name, physical).is_some()).cloned().collect();
    if found.is_empty() {
        found.push(name.to_owned());
    }
    found
}

impl OpenColumnFamily {
    /// Selects the highest version that has its end marker. A version whose marker is unreadable also counts
    /// as complete, because reads will reveal any missing data.
    pub(crate) fn select_active(
        db: &RawDb,
        name: &'static str,
        options: rocksdb::Options,
        existing: &[String],
    ) -> Self {
        let mut versions: Vec<u32> = physical_names(name, existing)
            .iter()
            .filter_map(|physical| parse_version(name, physical))
            .collect();
        versions.sort_unstable_by(|a, b| b.cmp(a));
        let is_complete = |version: u32| {
            let handle = db.cf_handle(&physical_name(name, version));
            version == 1
                || handle.is_some_and(|handle| !matches!(db.get_pinned_cf(&handle, LAST_KEY), Ok(None)))
        };
        let complete = versions.iter().copied().find(|version| is_complete(*version));
        let version = complete.or(versions.first().copied()).unwrap_or(1);
        Self { name, options, version: AtomicU32::new(version) }
    }

    /// Returns RocksDB's name for the active version.
    pub(crate) fn physical_name(&self) -> String {
        physical_name(self.name, self.version.load(Ordering::Acquire))
    }

    /// Returns the handle of the active version.
    pub(crate) fn handle<'a>(&self, db: &'a RawDb) -> Option<Arc<BoundColumnFamily<'a>>> {
        loop {
            let version = self.version.load(Ordering::Acquire);
            let handle = match version {
                1 => db.cf_handle(self.name),
                version => db.cf_handle(&physical_name(self.name, version)),
            };
            // Retry if a concurrent rewrite has just replaced this version.
            if handle.is_some() || version == self.version.load(Ordering::Acquire) {
                return handle;
            }
        }
    }
}

impl RocksDb {
    /// Drops the superseded or incomplete versions that remain after a crash.
    pub(crate) fn drop_inactive_families(&self, existing: &[String]) -> Result<(), Error> {
        for family in &self.families {
            let active = family.physical_name();
            let leftovers =
                physical_names(family.name, existing).into_iter().filter(|physical| *physical != active);
            for physical in leftovers {
                self.convert_result(self.db.drop_cf(&physical))?;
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
    pub fn rewrite_family<E: From<Error>>(
        &self,
        family: &str,
        fill: &mut dyn FnMut(&mut ColumnFamilyRewrite<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let state = self.family_state(family)?;
        let (previous, version) = (state.physical_name(), state.version.load(Ordering::Acquire) + 1);
        let physical = physical_name(state.name, version);
        if self.db.cf_handle(&physical).is_some() {
            // An earlier attempt failed and could not clean up.
            self.convert_result(self.db.drop_cf(&physical))?;
        }
        self.convert_result(self.db.create_cf(&physical, &state.options))?;
        let filled = self.fill_family(&physical, fill);
        if let Err(error) = filled {
            if let Err(error) = self.db.drop_cf(&physical) {
                tracing::warn!(family = physical, %error, "cannot drop the incomplete column family of a failed rewrite");
            }
            return Err(error);
        }
        state.version.store(version, Ordering::Release);
        // Existing readers keep their handles to the previous version and can continue.
        if let Err(error) = self.db.drop_cf(&previous) {
            tracing::warn!(family = previous, %error, "cannot drop the old column family after a rewrite; it will be dropped at the next startup");
        }
        Ok(())
    }

    fn fill_family<E: From<Error>>(
        &self,
        physical: &str,
        fill: &mut dyn FnMut(&mut ColumnFamilyRewrite<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let handle = self.db.cf_handle(physical);
        let handle = handle.ok_or_else(|| Error::Invalid(format!("unknown column family {physical:?}")))?;
        let mut rewrite = ColumnFamilyRewrite { rocks: self, handle, batch: WriteBatch::default() };
        fill(&mut rewrite)?;
        let ColumnFamilyRewrite { batch, handle, .. } = &mut rewrite;
        batch.put_cf(handle, LAST_KEY, b"");
        Ok(rewrite.write(true)?)
    }
}

impl ColumnFamilyRewrite<'_> {
    /// Writes a key-value pair. The key must be smaller than [`LAST_KEY`].
    ///
    /// # Errors
    /// Returns an [`Error`] if the disk is full or I/O fails.
    pub fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        self.batch.put_cf(&self.handle, key, value);
        if self.batch.size_in_bytes() >= BATCH_BYTES { self.write(false) } else { Ok(()) }
    }

    fn write(&mut self, sync: bool) -> Result<(), Error> {
        self.rocks.write_raw(std::mem::take(&mut self.batch), sync)
    }
}
