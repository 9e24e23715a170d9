//! Cache of a block's recently decoded columns with few distinct values, such as span names and routes.
//!
//! A query about one service needs few rows of a block, but decoding a column costs the same for any number of rows.
//! A cached column has one byte per row, so it supports random access.

use parking_lot::RwLock;

use crate::Error;
use crate::columns::metadata::{DictionaryColumn, MetadataReader};

/// The number of columns that are cached per block.
pub(super) const MAX_CACHED_COLUMNS: usize = 3;

/// The cached columns of one block, oldest first, each with the index of its name. An entry is `None` if the column
/// is too large to be cached.
#[derive(Default)]
pub(super) struct ColumnCache(RwLock<Vec<(usize, Option<CachedColumn>)>>);

impl ColumnCache {
    /// Returns the approximate memory usage of a full cache.
    pub(super) fn max_bytes(row_count: usize) -> usize {
        MAX_CACHED_COLUMNS * 2 * row_count
    }

    pub(super) fn contains(&self, name_index: usize) -> bool {
        self.0.read().iter().any(|(index, _)| *index == name_index)
    }

    /// Decodes a column for all rows. Evicts the oldest column if the cache is full.
    pub(super) fn load(
        &self,
        reader: &mut MetadataReader<'_>,
        name_index: usize,
        row_count: usize,
    ) -> Result<(), Error> {
        let column = match reader.has_few_values(name_index)? {
            true => CachedColumn::new(&reader.column_at(name_index, 0..row_count)?),
            false => None,
        };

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

/// A compact form of [`DictionaryColumn`].
struct CachedColumn {
    codes: Vec<u8>,
    /// The concatenated values.
    text: String,
    /// The end offset in `text` for each code. Code 0 has no value.
    ends: Vec<u32>,
}

impl CachedColumn {
    /// Returns `None` if the codes or the dictionary would take more than one byte per row.
    fn new(column: &DictionaryColumn) -> Option<Self> {
        let dictionary_bytes: usize = column.values.iter().map(|value| value.len() + size_of::<u32>()).sum();
        if column.values.len() > usize::from(u8::MAX) || dictionary_bytes > column.codes.len() {
            return None;
        }

        let mut end = 0;
        let mut ends = vec![end];
        for value in &column.values {
            end += value.len() as u32;
            ends.push(end);
        }

        let codes = column.codes.iter().map(|code| *code as u8).collect();
        Some(Self { codes, text: column.values.concat(), ends })
    }

    /// Returns a column whose dictionary has only the values of `rows`.
    fn select(&self, rows: &[u32]) -> DictionaryColumn {
        let mut selected = DictionaryColumn { codes: Vec::with_capacity(rows.len()), values: Vec::new() };
        let mut new_codes = [0u8; 1 << u8::BITS];

        for row in rows {
            let code = usize::from(self.codes[*row as usize]);
            if code > 0 && new_codes[code] == 0 {
                let value = &self.text[self.ends[code - 1] as usize..self.ends[code] as usize];
                selected.values.push(value.to_owned());
                new_codes[code] = selected.values.len() as u8;
            }
            selected.codes.push(u32::from(new_codes[code]));
        }
        selected
    }
}
