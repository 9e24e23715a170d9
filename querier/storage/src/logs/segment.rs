//! The segments and buffered chunks of a log memtable.

use std::ops::Range;
use std::sync::Arc;

use tricord_model::logs::LogsChunk;

use super::LogDeleteFilter;
use super::merge::{BlockMerger, is_small_block};
use crate::Error;
use crate::event_columns::frame_builder::Compression;
use crate::log_block::{LogBlock, MAX_BLOCK_BYTES};
use crate::segments::{self, DataSize, FULL_BUFFER_BYTES, Segment};

/// Smaller segments are not compressed. They are merged soon, and zstd has a fixed cost for every column.
const MIN_COMPRESSED_BYTES: usize = 32 << 10;
/// The uncompressed size from which a segment groups its streams well enough to be stored as it is.
const LARGE_SEGMENT_BYTES: usize = FULL_BUFFER_BYTES;
/// The size that a record adds to its text, so that empty lines also fill a segment.
const ROW_OVERHEAD_BYTES: usize = 16;
/// The estimated memory usage of each stream in a chunk, excluding its labels, in bytes.
const STREAM_OVERHEAD_BYTES: usize = 160;
/// The estimated memory usage of a chunk's structs.
const CHUNK_OVERHEAD_BYTES: usize = 160;
/// The memory usage of a label's two offsets.
const LABEL_OVERHEAD_BYTES: usize = 8;

/// A chunk in the write buffer of one window. A chunk with records in several windows is shared by their
/// buffers.
pub(crate) struct BufferedChunk {
    pub(crate) records: Arc<LogsChunk>,
    pub(super) window_ms: Range<i64>,
}

impl DataSize for BufferedChunk {
    fn uncompressed_bytes(&self) -> usize {
        let text_bytes: usize = self.records.streams().iter().map(|stream| stream.bytes as usize).sum();
        text_bytes + self.records.rows() * ROW_OVERHEAD_BYTES
    }

    fn memory_bytes(&self) -> usize {
        let streams = self.records.streams();
        let labels = streams.iter().flat_map(|stream| stream.labels.iter());
        let label_bytes: usize =
            labels.map(|(name, value)| name.len() + value.len() + LABEL_OVERHEAD_BYTES).sum();

        CHUNK_OVERHEAD_BYTES
            + self.records.encoded().len()
            + streams.len() * STREAM_OVERHEAD_BYTES
            + label_bytes
    }
}

/// The log blocks of consecutive WAL entries.
pub(crate) struct LogSegment {
    pub(crate) blocks: Vec<Arc<LogBlock>>,
    uncompressed_bytes: usize,
    memory_bytes: usize,
}

impl LogSegment {
    /// Builds a segment by calling `add` for each input.
    fn build<T: DataSize>(
        inputs: &[Arc<T>],
        mut add: impl FnMut(&T, &mut BlockMerger) -> Result<(), Error>,
    ) -> Result<Self, Error> {
        let input_bytes = segments::uncompressed_bytes(inputs);
        let compression =
            if input_bytes < MIN_COMPRESSED_BYTES { Compression::None } else { Compression::Zstd };

        // The segment list limits the size of the inputs.
        let mut merger = BlockMerger::new(compression, u64::MAX);
        inputs.iter().try_for_each(|input| add(input, &mut merger))?;
        let blocks = merger.finish()?;

        let headers = blocks.iter().map(|block| &block.header);
        let uncompressed_bytes =
            headers.map(|header| header.uncompressed_bytes() + header.row_count() * ROW_OVERHEAD_BYTES).sum();
        let memory_bytes = blocks.iter().map(|block| block.memory_bytes()).sum();
        Ok(Self { blocks, uncompressed_bytes, memory_bytes })
    }

    /// Adds all records to a merger.
    pub(super) fn add_to(&self, merger: &mut BlockMerger) -> Result<(), Error> {
        for block in &self.blocks {
            let is_well_sized = if self.uncompressed_bytes >= LARGE_SEGMENT_BYTES {
                !is_small_block(&block.header)
            } else {
                block.header.uncompressed_bytes() >= MAX_BLOCK_BYTES
            };
            merger.add_block(block, is_well_sized, &mut LogDeleteFilter::default())?;
        }
        Ok(())
    }

    /// Returns a copy without the records that match `deletes`. It shares the unaffected blocks.
    pub(super) fn without_deleted(self: &Arc<Self>, deletes: &mut LogDeleteFilter) -> Result<Self, Error> {
        Self::build(std::slice::from_ref(self), |segment, merger| {
            segment.blocks.iter().try_for_each(|block| merger.add_block(block, true, deletes))
        })
    }
}

impl DataSize for LogSegment {
    fn uncompressed_bytes(&self) -> usize {
        self.uncompressed_bytes
    }

    fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }
}

impl Segment for LogSegment {
    type Chunk = BufferedChunk;

    fn seal(chunks: &[Arc<BufferedChunk>], _earlier: &[Arc<Self>]) -> Result<Self, Error> {
        Self::build(chunks, |chunk, merger| merger.add_chunk(chunk, &chunk.records.decompress()?))
    }

    fn merge(segments: &[Arc<Self>]) -> Result<Self, Error> {
        Self::build(segments, Self::add_to)
    }
}
