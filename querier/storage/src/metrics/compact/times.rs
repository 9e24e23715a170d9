//! Deduplicates the timestamp columns that the series of a compacted generation share.

use std::collections::HashMap;

use xxhash_rust::xxh3::xxh3_128_with_seed;

use crate::Error;
use crate::codecs::times::{self, LONG_COLUMNS_PER_BLOCK};

/// Numbers a tenant's distinct timestamp columns in order of first use. The uncompressed columns may not fit
/// in memory, so they are identified by a 128-bit hash with a per-process seed.
pub(super) struct TimestampColumnInterner {
    numbers: HashMap<u128, u32>,
    seed: u64,
    hash_input: Vec<u8>,
    pending: Vec<Vec<i64>>,
    blocks: Vec<Vec<u8>>,
}

impl TimestampColumnInterner {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            numbers: HashMap::new(),
            seed,
            hash_input: Vec::new(),
            pending: Vec::new(),
            blocks: Vec::new(),
        }
    }

    /// Returns the number of a column, and adds the column if it is new.
    pub(super) fn intern(&mut self, column: &[i64]) -> Result<u32, Error> {
        self.hash_input.clear();
        column.iter().for_each(|time| self.hash_input.extend_from_slice(&time.to_le_bytes()));
        let next = self.numbers.len() as u32;
        let number = *self.numbers.entry(xxh3_128_with_seed(&self.hash_input, self.seed)).or_insert(next);
        if number == next {
            self.pending.push(column.to_vec());
            if self.pending.len() == LONG_COLUMNS_PER_BLOCK {
                self.finish_block()?;
            }
        }
        Ok(number)
    }

    fn finish_block(&mut self) -> Result<(), Error> {
        self.blocks.push(times::encode(&self.pending)?);
        self.pending.clear();
        Ok(())
    }

    /// Returns the encoded blocks in order.
    pub(super) fn finish(mut self) -> Result<Vec<Vec<u8>>, Error> {
        if !self.pending.is_empty() {
            self.finish_block()?;
        }
        Ok(self.blocks)
    }
}
