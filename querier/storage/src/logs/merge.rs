//! Combines chunks and small blocks into large blocks. Sealing, segment merges, deletes, flushes and
//! compactions all use it.
//!
//! Records with the same stream and timestamp are in arrival order within a block, and in block order across
//! blocks. A merge preserves both.

#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use tricord_model::Labels;
use tricord_model::logs::LogRows;

use super::LogDeleteFilter;
use super::entry::ns_to_ms;
use super::segment::BufferedChunk;
use crate::Error;
use crate::event_columns::frame_builder::Compression;
use crate::log_block::{
    BlockHeader, LogBlock, LogBlockWriter, MAX_BLOCK_BYTES, MAX_BLOCK_ROWS, StreamSummary, for_each_row,
};

/// Returns whether a block is worth merging with others. The writer ends blocks at a quarter of their maximum
/// size at the earliest, so usually only its last block is small.
pub(super) fn is_small_block(header: &BlockHeader) -> bool {
    header.uncompressed_bytes() < MAX_BLOCK_BYTES / 8 && header.row_count() < MAX_BLOCK_ROWS / 2
}

/// Receives records in arrival order, and produces blocks.
pub(super) struct BlockMerger {
    writer: LogBlockWriter,
    compression: Compression,
    /// The writer's rows are encoded when they use this much memory.
    max_decoded_bytes: u64,
    /// The records of blocks are omitted outside this time range, in milliseconds.
    range_ms: Range<i64>,
    /// The newest timestamp of each stream in the writer, or a later time.
    pending_until_ns: HashMap<Labels, i64, foldhash::fast::RandomState>,
    blocks: Vec<Arc<LogBlock>>,
}

impl BlockMerger {
    pub(super) fn new(compression: Compression, max_decoded_bytes: u64) -> Self {
        Self {
            writer: LogBlockWriter::new(),
            compression,
            max_decoded_bytes,
            range_ms: i64::MIN..i64::MAX,
            pending_until_ns: HashMap::default(),
            blocks: Vec::new(),
        }
    }

    /// Makes [`BlockMerger::add_block`] omit the records outside a time range.
    pub(super) fn with_range(self, range_ms: Range<i64>) -> Self {
        Self { range_ms, ..self }
    }

    fn is_in_range(&self, time_ns: i64) -> bool {
        self.range_ms.contains(&ns_to_ms(time_ns))
    }

    /// Adds the records of a chunk that belong to a window. `rows` is the decompressed chunk.
    pub(super) fn add_chunk(&mut self, chunk: &BufferedChunk, rows: &LogRows) -> Result<(), Error> {
        let streams = chunk.records.streams();
        let mut stream_ids = vec![None; streams.len()];
        let mut pairs = Vec::new();

        for (index, (stream, time_ns)) in rows.row_keys().iter().enumerate() {
            if chunk.window_ms.contains(&ns_to_ms(*time_ns)) {
                let summary = &streams[*stream as usize];
                let add_stream = || self.add_stream(&summary.labels, summary.max_ns);
                let stream_id = *stream_ids[*stream as usize].get_or_insert_with(add_stream);

                let (_, row) = rows.row(index, |_| true, &mut pairs);
                self.writer.push_to_stream(stream_id, &row);
            }
        }
        self.encode_if_full()
    }

    /// Adds the records of a block, except those that match `deletes`. If the block has none of those and
    /// `should_reuse` is set, it is not encoded again.
    pub(super) fn add_block(
        &mut self,
        block: &Arc<LogBlock>,
        should_reuse: bool,
        deletes: &mut LogDeleteFilter,
    ) -> Result<(), Error> {
        let is_in_range = |(min_ns, max_ns)| self.is_in_range(min_ns) && self.is_in_range(max_ns);
        if should_reuse
            && block.header.time_range().is_none_or(is_in_range)
            && !deletes.may_delete_from(&block.header)
        {
            return self.reuse(block);
        }

        let mut last_stream = None;
        let mut stream_id = 0;
        for_each_row(&block.header, &block.row_times()?, &block.encoded.texts, &mut |index, row| {
            if last_stream.replace(index) != Some(index) {
                let stream = &block.header.streams[index];
                stream_id = self.add_stream(&stream.labels, stream.max_ns);
                deletes.set_stream(&stream.labels);
            }
            if self.is_in_range(row.time_ns) && !deletes.is_deleted(row) {
                self.writer.push_to_stream(stream_id, row);
            }
            Ok(())
        })?;
        self.encode_if_full()
    }

    /// Outputs a block unchanged. It precedes the pending rows, unless they may share a stream and timestamp
    /// with it.
    fn reuse(&mut self, block: &Arc<LogBlock>) -> Result<(), Error> {
        let may_tie = |stream: &StreamSummary| {
            self.pending_until_ns.get(&stream.labels).is_some_and(|until_ns| *until_ns >= stream.min_ns)
        };
        if block.header.streams.iter().any(may_tie) {
            self.encode_pending()?;
        }

        self.blocks.push(Arc::clone(block));
        Ok(())
    }

    fn add_stream(&mut self, labels: &Labels, max_ns: i64) -> u32 {
        let until_ns = self.pending_until_ns.entry(labels.clone()).or_insert(max_ns);
        *until_ns = max_ns.max(*until_ns);

        self.writer.intern_stream(labels)
    }

    fn encode_if_full(&mut self) -> Result<(), Error> {
        if self.writer.memory_bytes() as u64 >= self.max_decoded_bytes {
            self.encode_pending()
        } else {
            Ok(())
        }
    }

    fn encode_pending(&mut self) -> Result<(), Error> {
        self.pending_until_ns.clear();
        for encoded in self.writer.finish_blocks(self.compression)? {
            self.blocks.push(Arc::new(LogBlock::new(encoded)?));
        }
        Ok(())
    }

    /// Removes and returns the blocks that are complete.
    pub(super) fn take_blocks(&mut self) -> Vec<Arc<LogBlock>> {
        std::mem::take(&mut self.blocks)
    }

    /// Returns the remaining blocks.
    pub(super) fn finish(mut self) -> Result<Vec<Arc<LogBlock>>, Error> {
        self.encode_pending()?;
        Ok(self.blocks)
    }
}
