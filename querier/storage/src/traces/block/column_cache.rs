//! Cache of a block's recently decoded columns with few distinct values, such as span names and routes.
//!
//! A query about one service needs few rows of a block, but decoding a column costs the same for any number of rows.
//! A cached column has one byte per row, so it supports random access.

use parking_lot::RwLock;

use crate::Error;
use crate::columns::metadata::{CompactColumn, DictionaryColumn, MetadataReader};

/// The number of columns that are cached per block.
pub(super) const MAX_CACHED_COLUMNS: usize = 3;

/// The cached columns of one block, oldest first, each with the index of its name. An entry is `None` if the column
/// is too large to be cached.
#[derive(Default)]
pub(super) struct ColumnCache(RwLock<Vec<(usize, Option<CompactColumn>)>>);

impl ColumnCache {
    /// Returns the approximate memory usage of a full cache.
    pub(super) fn max_bytes(row_count: usize) -> usize {
        MAX_CACHED_COLUMNS * 2 * row_count
    }

    pub(super) fn contains(&self, name_index: usize) -> bool {
        self.0.read().iter().any(|(index, _)| *index == name_index)
    }

    /// Decodes a column for all rows. Evicts the oldest column if the cache is full.
    pub(super) fn load(&self, reader: &mut MetadataReader<'_>, name_index: usize) -> Result<(), Error> {
        let column = CompactColumn::read(reader, name_index)?;

        let mut columns = self.0.write();
        columns.retain(|(index, _)| *index != name_index);
        if columns.len() == MAX_CACHED_COLUMNS {
            columns.remove(0);
        }
        columns.push((name_index, column));
        Ok(())
    }

    /// Returns the values of `rows` if the column is cached.
    pub(super) fn select(&self, name_index: usize, rows: &[u32]) -> Option<DictionaryColumn> {
        let columns = self.0.read();
        let (_, column) = columns.iter().find(|(index, _)| *index == name_index)?;
        column.as_ref().map(|column| column.select(rows))
    }
}
