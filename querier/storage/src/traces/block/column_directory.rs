//! Finds the string columns of a span block by name.

use tricord_model::codec::Reader;
use xxhash_rust::xxh3::xxh3_64;

use super::column_id::ColumnId;
use super::layout::malformed_block;
use super::message::column::{BOOL, CODE, FLOAT, INT, KIND, MESSAGE, NAME, OTHER, STATE, TEXT};
use crate::Error;
use crate::event_columns::metadata::MetadataLayout;

/// The names and shapes of a block's string columns. All queries on the block share it.
pub(super) struct ColumnDirectory {
    pub(super) layout: MetadataLayout,
    pub(super) may_have_verbatim_rows: bool,
    /// The position of the columns in the block.
    offset: usize,
    /// The hash of each name without its letter. Comparing the names would miss the CPU cache.
    key_hashes: Box<[u16]>,
}

impl ColumnDirectory {
    pub(super) fn read(block: &[u8], offset: usize, row_count: usize) -> Result<Self, Error> {
        let layout = MetadataLayout::read(&mut Reader::new(&block[offset..]), row_count)?;

        // Decoders split each name after its type letter.
        if !layout.names().iter().all(|name| name.is_char_boundary(1)) {
            return Err(malformed_block());
        }

        let key_hashes = layout.names().iter().map(|name| hash_key(&name[1..])).collect();
        let may_have_verbatim_rows = layout.may_have_empty_row();
        Ok(Self { layout, may_have_verbatim_rows, offset, key_hashes })
    }

    /// Returns the part of `block` that has the columns.
    pub(super) fn encoded<'a>(&self, block: &'a [u8]) -> &'a [u8] {
        &block[self.offset..]
    }

    /// Returns whether a row has no column values, so that its remainder is its message or empty.
    pub(super) fn is_verbatim(&self, row: u32) -> bool {
        self.may_have_verbatim_rows && self.layout.is_row_empty(row as usize)
    }

    /// Returns the string columns that have the values of a span's field or attribute: the index of each name, and the
    /// letter of its type.
    pub(super) fn find(&self, id: ColumnId<'_>) -> Vec<(usize, u8)> {
        let (letter, key, value_type) = match id {
            ColumnId::Name => (NAME, "", TEXT),
            ColumnId::Kind => (KIND, "", INT),
            ColumnId::StatusCode => (CODE, "", INT),
            ColumnId::StatusMessage => (MESSAGE, "", TEXT),
            ColumnId::TraceState => (STATE, "", TEXT),
            ColumnId::Attribute(_, key) => ("", key, OTHER),
            _ => return Vec::new(),
        };

        let wanted_hash = hash_key(key);
        let candidates = self.key_hashes.iter().enumerate().filter(|(_, hash)| **hash == wanted_hash);
        let found = candidates.filter_map(|(index, _)| {
            let (stored_letter, stored_key) = self.layout.names()[index].split_at(1);
            match stored_letter.as_bytes()[0] {
                _ if stored_key != key => None,
                _ if stored_letter == letter => Some((index, value_type)),
                value_type @ (TEXT | INT | FLOAT | BOOL | OTHER) if letter.is_empty() => {
                    Some((index, value_type))
                }
                _ => None,
            }
        });
        found.collect()
    }
}

fn hash_key(key: &str) -> u16 {
    xxh3_64(key.as_bytes()) as u16
}
