//! The storage from which generations are read.

use std::ops::Deref;

use tricord_rocks::{PinnedValue, RocksDb, ScanVisitor};

use crate::error::Error;

/// Receives a key and returns the greater key at which the scan resumes, or `None` to stop.
pub(crate) type SkipScanVisitor<'v> = &'v mut dyn FnMut(&[u8]) -> Result<Option<Vec<u8>>, Error>;

/// Sorted key-value storage that holds generations. RocksDB is the only implementation; a cold tier would be
/// another.
///
/// `family` is `keys::INDEX` or `keys::DATA`. Every key or range is within one generation, which its prefix
/// identifies, so an implementation can route by prefix. Ranges are `[from, to)`. Calls may block.
///
/// Dynamic dispatch happens once per point read or range, and each implementation runs its own loop over the
/// keys.
///
/// Data that cannot be read is an error, never a missing key or a shorter range. Report corruption as
/// [`Error::Corrupt`] or as RocksDB's corruption error, so that `GenerationReader` marks the generation as
/// corrupt.
pub(crate) trait GenerationSource: Sync {
    /// Returns the value of a key.
    fn get(&self, family: &str, key: &[u8]) -> Result<Option<StoredValue<'_>>, Error>;

    /// Visits the pairs of a range in key order until the visitor returns `false`.
    fn scan(&self, family: &str, from: &[u8], to: &[u8], visit: ScanVisitor<'_, Error>) -> Result<(), Error>;

    /// Visits the first key of a range, then seeks to each key that the visitor returns. Lists distinct
    /// prefixes without reading the keys in between.
    fn skip_scan(
        &self,
        family: &str,
        from: &[u8],
        to: &[u8],
        visit: SkipScanVisitor<'_>,
    ) -> Result<(), Error>;
}

/// A value in its source's own buffer, so that a point read copies nothing. There is one variant per source.
pub(crate) enum StoredValue<'a> {
    Rocks(PinnedValue<'a>),
}

impl Deref for StoredValue<'_> {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Self::Rocks(value) => value,
        }
    }
}

impl GenerationSource for RocksDb {
    fn get(&self, family: &str, key: &[u8]) -> Result<Option<StoredValue<'_>>, Error> {
        Ok(RocksDb::get(self, family, key)?.map(StoredValue::Rocks))
    }

    fn scan(&self, family: &str, from: &[u8], to: &[u8], visit: ScanVisitor<'_, Error>) -> Result<(), Error> {
        RocksDb::scan::<Error>(self, family, from, to, visit)
    }

    fn skip_scan(
        &self,
        family: &str,
        from: &[u8],
        to: &[u8],
        visit: SkipScanVisitor<'_>,
    ) -> Result<(), Error> {
        let mut cursor = self.cursor(family, from, to)?;
        while let Some((key, _)) = cursor.item() {
            let Some(next) = visit(key)? else { return Ok(()) };
            cursor.seek(&next);
        }
        Ok(cursor.status()?)
    }
}
