//! Finds the columns of a span block by name, and opens them only when a value must be decoded.

use std::sync::Arc;

use tricord_model::codec::Reader;
use xxhash_rust::xxh3::xxh3_64;

use super::BlockIndex;
use super::column_cache::MAX_CACHED_COLUMNS;
use super::layout::malformed_block;
use crate::Error;
use crate::columns::metadata::{DictionaryColumn, MetadataLayout, MetadataReader};

/// The names and shapes of a block's columns. All queries on the block share it.
pub(super) struct ColumnDirectory {
    pub(super) layout: MetadataLayout,
    pub(super) may_have_empty_row: bool,
    /// The position of the columns in the block.
    offset: usize,
    /// A query looks up each attribute with every type prefix, and comparing the names would miss the CPU cache.
    name_hashes: Box<[u16]>,
}

impl ColumnDirectory {
    pub(super) fn read(block: &[u8], offset: usize, row_count: usize) -> Result<Self, Error> {
        let layout = MetadataLayout::read(&mut Reader::new(&block[offset..]), row_count)?;

        // Decoders split each name after its type letter.
        if !layout.names().iter().all(|name| name.is_char_boundary(1)) {
            return Err(malformed_block());
        }

        let name_hashes = layout.names().iter().map(String::as_str).map(hash_name).collect();
        let may_have_empty_row = layout.may_have_empty_row();
        Ok(Self { layout, may_have_empty_row, offset, name_hashes })
    }

    pub(super) fn name_index(&self, name: &str) -> Option<usize> {
        let wanted_hash = hash_name(name);
        let mut entries = self.name_hashes.iter().zip(self.layout.names());
        entries.position(|(hash, candidate)| *hash == wanted_hash && candidate == name)
    }
}

fn hash_name(name: &str) -> u16 {
    xxh3_64(name.as_bytes()) as u16
}

/// One query's reader of a block's columns, which is created on first use.
pub(super) struct LazyColumnReader<'a> {
    pub(super) directory: Arc<ColumnDirectory>,
    block: &'a [u8],
    reader: Option<MetadataReader<'a>>,
    /// The number of columns that were loaded into the index's cache. It is limited, because a query that reads
    /// all columns would only evict its own entries.
    cache_loads: usize,
}

impl<'a> LazyColumnReader<'a> {
    pub(super) fn new(block: &'a [u8], directory: Arc<ColumnDirectory>) -> Self {
        Self { directory, block, reader: None, cache_loads: 0 }
    }

    /// Returns the values of a column in the ascending `rows`, from the cache of `index` if possible.
    pub(super) fn column(
        &mut self,
        index: &BlockIndex,
        name_index: usize,
        rows: &[u32],
    ) -> Result<DictionaryColumn, Error> {
        if let Some(cache) = &index.column_cache {
            // A scan of all rows often covers more blocks than the read cache holds, so it does not fill the cache.
            let is_selective = rows.len() < index.span_count();
            if is_selective && self.cache_loads < MAX_CACHED_COLUMNS && !cache.contains(name_index) {
                self.cache_loads += 1;
                cache.load(self.open(), name_index)?;
            }
            if let Some(column) = cache.select(name_index, rows) {
                return Ok(column);
            }
        }
        self.open().column_at(name_index, rows.iter().map(|row| *row as usize))
    }

    pub(super) fn open(&mut self) -> &mut MetadataReader<'a> {
        let encoded = &self.block[self.directory.offset..];
        self.reader.get_or_insert_with(|| self.directory.layout.clone().into_reader(encoded))
    }
}
