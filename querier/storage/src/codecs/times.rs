//! Codec for timestamp columns. Series with identical timestamps, such as those of one scrape target, share a
//! column.

use std::collections::HashMap;

use tricord_model::codec::{Reader, Writer};

use super::{compress_block, decompress_block};
use crate::Error;

const VERSION: u8 = 1;
/// The number of columns per block, which is about the number of series in a value block.
pub const COLUMNS_PER_BLOCK: usize = 64;
/// The number of columns per block in compacted windows, whose columns are longer.
pub const LONG_COLUMNS_PER_BLOCK: usize = 8;

/// Collects the distinct timestamp columns of a window and assigns IDs in order of first use.
#[derive(Default)]
pub struct TimesBuilder {
    ids: HashMap<Vec<i64>, u32>,
    columns: Vec<Vec<i64>>,
}

impl TimesBuilder {
    /// Returns the ID of the column with these timestamps, adding the column if it is new.
    pub fn intern(&mut self, times: &[i64]) -> u32 {
        if let Some(id) = self.ids.get(times) {
            return *id;
        }
        let id = self.columns.len() as u32;
        self.ids.insert(times.to_vec(), id);
        self.columns.push(times.to_vec());
        id
    }

    /// Encodes all columns and returns the blocks in ID order.
    pub fn finish(&self, columns_per_block: usize) -> Result<Vec<Vec<u8>>, Error> {
        self.columns.chunks(columns_per_block).map(encode).collect()
    }
}

/// Encodes columns as one compressed block, using delta-of-delta encoding.
pub fn encode(columns: &[Vec<i64>]) -> Result<Vec<u8>, Error> {
    let mut body = Vec::new();
    let out = &mut Writer::new(&mut body);
    out.u64(columns.len() as u64);
    for column in columns {
        out.u64(column.len() as u64);
        let mut previous = 0i64;
        let mut delta = 0i64;
        for time in column {
            let next = time.wrapping_sub(previous);
            out.i64(next.wrapping_sub(delta));
            (previous, delta) = (*time, next);
        }
    }
    compress_block(VERSION, &body)
}

/// Decodes all columns of a block.
pub fn decode(block: &[u8]) -> Result<Vec<Vec<i64>>, Error> {
    let body = decompress_block(VERSION, block, "timestamp")?;
    let input = &mut Reader::new(&body);
    let count = input.count(1)?;
    let mut columns = Vec::with_capacity(count);
    for _ in 0..count {
        let len = input.count(1)?;
        let mut previous = 0i64;
        let mut delta = 0i64;
        let mut column = Vec::with_capacity(len);
        for _ in 0..len {
            delta = delta.wrapping_add(input.i64()?);
            previous = previous.wrapping_add(delta);
            column.push(previous);
        }
        columns.push(column);
    }
    Ok(columns)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deduplicates_equal_columns() {
        let mut builder = TimesBuilder::default();
        let scrape =
            |shift: i64| (0..120).map(|n| 1_700_000_000_000 + shift + n * 15_000).collect::<Vec<_>>();
        let ids: Vec<u32> = (0..1000).map(|n| builder.intern(&scrape(n % 100))).collect();
        assert_eq!((ids[5], ids[105], ids[99]), (5, 5, 99));
        let blocks = builder.finish(COLUMNS_PER_BLOCK).unwrap();
        assert_eq!(blocks.len(), 2);
        assert_eq!(decode(&blocks[1]).unwrap()[99 - COLUMNS_PER_BLOCK], scrape(99));
        assert!(decode(&blocks[0][..20]).is_err());
    }
}
