//! Deduplicates the timestamp columns that the series of a compacted generation share.

use std::collections::HashMap;

use xxhash_rust::xxh3::xxh3_128_with_seed;

use crate::Error;
use crate::block::times::{self, LONG_COLUMNS_PER_BLOCK};

/// Numbers a tenant's distinct timestamp columns in order of first use. The uncompressed columns may not fit
/// in memory, so they are identified by a 128-bit hash with a per-process seed.
pub(super) struct LongTimes {
    numbers: HashMap<u128, u32>,
    seed: u64,
    bytes: Vec<u8>,
    open: Vec<Vec<i64>>,
    blocks: Vec<Vec<u8>>,
}

impl LongTimes {
    pub(super) fn new(seed: u64) -> Self {
        Self { numbers: HashMap::new(), seed, bytes: Vec::new(), open: Vec::new(), blocks: Vec::new() }
    }

    /// Returns the number of a column, and adds the column if it is new.
    pub(super) fn number(&mut self, column: &[i64]) -> Result<u32, Error> {
        self.bytes.clear();
        column.iter().for_each(|time| self.bytes.extend_from_slice(&time.to_le_bytes()));
        let next = self.numbers.len() as u32;
        let number = *self.numbers.entry(xxh3_128_with_seed(&self.bytes, self.seed)).or_insert(next);
        if number == next {
            self.open.push(column.to_vec());
            if self.open.len() == LONG_COLUMNS_PER_BLOCK {
                self.close()?;
            }
        }
        Ok(number)
    }

    fn close(&mut self) -> Result<(), Error> {
        self.blocks.push(times::encode(&self.open)?);
        self.open.clear();
        Ok(())
    }

    /// Returns the encoded blocks in order.
    pub(super) fn finish(mut self) -> Result<Vec<Vec<u8>>, Error> {
        if !self.open.is_empty() {
            self.close()?;
        }
        Ok(self.blocks)
    }
}
