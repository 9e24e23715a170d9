//! The storage from which a generation is read: RocksDB, or an object in cold storage.
//!
//! `family` is `keys::INDEX` or `keys::DATA`. Every key or range is within one generation, and ranges are
//! `[from, to)`. Calls may block. Data that cannot be read is an error, never a missing key or a shorter range.

use std::ops::Deref;

use bytes::Bytes;
use tricord_rocks::{PinnedValue, RangeCursor, RocksDb, ScanVisitor};

use crate::cold::source::{ColdCursor, ColdSource};
use crate::error::Error;

/// Receives a key and returns the greater key at which the scan resumes, or `None` to stop.
pub(crate) type SkipScanVisitor<'v> = &'v mut dyn FnMut(&[u8]) -> Result<Option<Vec<u8>>, Error>;

/// Sorted key-value storage that holds a generation.
#[derive(Clone, Copy)]
pub(crate) enum GenerationSource<'a> {
    Local(&'a RocksDb),
    Cold(ColdSource<'a>),
}

/// A value in its source's own buffer, so that a point read copies nothing.
pub(crate) enum StoredValue<'a> {
    Local(PinnedValue<'a>),
    Cold(Bytes),
}

impl Deref for StoredValue<'_> {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Self::Local(value) => value,
            Self::Cold(value) => value,
        }
    }
}

impl<'a> GenerationSource<'a> {
    /// Returns the value of a key.
    pub(crate) fn get(&self, family: &str, key: &[u8]) -> Result<Option<StoredValue<'a>>, Error> {
        match *self {
            Self::Local(rocks) => Ok(rocks.get(family, key)?.map(StoredValue::Local)),
            Self::Cold(cold) => Ok(cold.get(key)?.map(StoredValue::Cold)),
        }
    }

    /// Returns a cursor at the first pair of a range.
    pub(crate) fn cursor(&self, family: &str, from: &[u8], to: &[u8]) -> Result<GenerationCursor<'a>, Error> {
        match *self {
            Self::Local(rocks) => {
                let cursor = rocks.cursor(family, from, to)?;
                cursor.status()?;
                Ok(GenerationCursor::Local(cursor))
            }
            Self::Cold(cold) => Ok(GenerationCursor::Cold(Box::new(cold.cursor(from, to)?))),
        }
    }

    /// Visits the pairs of a range in key order until the visitor returns `false`.
    pub(crate) fn scan(
        &self,
        family: &str,
        from: &[u8],
        to: &[u8],
        visit: ScanVisitor<'_, Error>,
    ) -> Result<(), Error> {
        let mut cursor = match self {
            Self::Local(rocks) => return rocks.scan::<Error>(family, from, to, visit),
            Self::Cold(cold) => cold.cursor(from, to)?,
        };
        while let Some((key, value)) = cursor.item()
            && visit(key, value)?
        {
            cursor.advance()?;
        }
        Ok(())
    }

    /// Visits the first key of a range, then seeks to each key that the visitor returns. Lists distinct
    /// prefixes without reading the keys in between.
    pub(crate) fn skip_scan(
        &self,
        family: &str,
        from: &[u8],
        to: &[u8],
        visit: SkipScanVisitor<'_>,
    ) -> Result<(), Error> {
        let mut cursor = self.cursor(family, from, to)?;
        while let Some((key, _)) = cursor.item() {
            let Some(next) = visit(key)? else { break };
            match &mut cursor {
                GenerationCursor::Local(cursor) => {
                    cursor.seek(&next);
                    cursor.status()?;
                }
                GenerationCursor::Cold(_) => cursor = self.cursor(family, &next, to)?,
            }
        }
        Ok(())
    }
}

/// A cursor over a key range of a generation.
pub(crate) enum GenerationCursor<'a> {
    Local(RangeCursor<'a>),
    Cold(Box<ColdCursor<'a>>),
}

impl GenerationCursor<'_> {
    /// Returns the current key and value, or `None` at the end of the range.
    pub(crate) fn item(&self) -> Option<(&[u8], &[u8])> {
        match self {
            Self::Local(cursor) => cursor.item(),
            Self::Cold(cursor) => cursor.item(),
        }
    }

    pub(crate) fn advance(&mut self) -> Result<(), Error> {
        match self {
            Self::Local(cursor) => {
                cursor.advance();
                Ok(cursor.status()?)
            }
            Self::Cold(cursor) => cursor.advance(),
        }
    }
}
