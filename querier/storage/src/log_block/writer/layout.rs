//! Divides the rows of a writer into blocks, grouped by service and stream.
//!
//! A lot of text is first split into time slices, with about as many slices as there are blocks per slice. A
//! query for the newest lines of all streams, or for all lines of one stream, then reads only about the square
//! root of the number of blocks.

use super::{LogBlockWriter, MAX_BLOCK_BYTES, MAX_BLOCK_ROWS, RowOffsets};
use crate::Error;
use crate::event_columns::frame_builder::Compression;
use crate::log_block::{EncodedLogBlock, service_name};

/// A block of this size is large enough to be worth a separate read, so it ends with its service or slice.
const MIN_BLOCK_BYTES: usize = MAX_BLOCK_BYTES / 4;
/// The number of timestamps to sample per slice when choosing slice boundaries.
const SAMPLES_PER_SLICE: usize = 64;

/// The sort key of a row. The fields are compared in declaration order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct SortKey {
    slice: u32,
    stream_rank: u32,
    time_ns: i64,
    /// The row's index in the writer, which keeps equal timestamps in arrival order.
    row: u32,
}

impl LogBlockWriter {
    /// Encodes any number of rows as blocks, and resets the writer.
    pub(crate) fn finish_blocks(&mut self, compression: Compression) -> Result<Vec<EncodedLogBlock>, Error> {
        let writer = std::mem::take(self);
        let mut streams: Vec<_> = writer
            .streams
            .iter()
            .enumerate()
            .map(|(id, labels)| (service_name(labels), labels, id))
            .collect();
        streams.sort_unstable();

        let mut ranks = vec![0; streams.len()];
        for ((_, _, id), rank) in streams.iter().zip(0..) {
            ranks[*id] = rank;
        }

        let keys = writer.sorted_keys(&ranks);
        let group = |key: &SortKey| (key.slice, streams[key.stream_rank as usize].0);
        let mut blocks = Vec::new();
        let mut rows: Vec<&RowOffsets> = Vec::new();
        let mut bytes = 0;
        for (index, key) in keys.iter().enumerate() {
            let row = &writer.rows[key.row as usize];
            rows.push(row);
            bytes += row.block_bytes;

            let is_full = bytes >= MAX_BLOCK_BYTES || rows.len() >= MAX_BLOCK_ROWS;
            let starts_block = |next: &SortKey| bytes >= MIN_BLOCK_BYTES && group(next) != group(key);
            if is_full || keys.get(index + 1).is_none_or(starts_block) {
                // The rows may come from several slices.
                rows.sort_by_key(|row| ranks[row.stream as usize]);
                blocks.push(writer.encode(&rows, compression)?);
                rows.clear();
                bytes = 0;
            }
        }
        Ok(blocks)
    }

    fn sorted_keys(&self, stream_ranks: &[u32]) -> Vec<SortKey> {
        let boundaries = slice_boundaries(&self.rows);
        let keys = self.rows.iter().zip(0..).map(|(offsets, row)| SortKey {
            slice: boundaries.partition_point(|start_ns| *start_ns <= offsets.time_ns) as u32,
            stream_rank: stream_ranks[offsets.stream as usize],
            time_ns: offsets.time_ns,
            row,
        });

        let mut keys: Vec<SortKey> = keys.collect();
        keys.sort_unstable();
        keys
    }
}

/// Returns the start timestamp of every slice except the first, chosen so that all slices have about the same
/// number of rows.
fn slice_boundaries(rows: &[RowOffsets]) -> Vec<i64> {
    let bytes: usize = rows.iter().map(|row| row.line.len()).sum();
    // The rounded square root of the expected number of blocks.
    let count = (4 * bytes / MAX_BLOCK_BYTES).isqrt().div_ceil(2);
    if count < 2 {
        return Vec::new();
    }

    let step = (rows.len() / (SAMPLES_PER_SLICE * count)).max(1);
    let mut sample: Vec<i64> = rows.iter().step_by(step).map(|row| row.time_ns).collect();
    sample.sort_unstable();

    (1..count).map(|slice| sample[slice * sample.len() / count]).collect()
}
