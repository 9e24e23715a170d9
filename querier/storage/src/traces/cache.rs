//! The trace data that the read cache holds.

use tricord_model::TraceId;

use super::block::BlockIndex;
use super::block_scan::CachedSpanWindow;
use crate::generation::CacheWeight;
use crate::traces::OperationIndex;

/// The concatenated Bloom filters of span blocks, with the block number and end offset of each.
#[derive(Default)]
pub(crate) struct SpanFilters {
    bytes: Vec<u8>,
    ends: Vec<(u32, u32)>,
    /// Whether there are blocks without a filter.
    pub(crate) is_incomplete: bool,
}

impl SpanFilters {
    pub(crate) fn push(&mut self, block: u32, filter: &[u8]) {
        self.bytes.extend_from_slice(filter);
        self.ends.push((block, self.bytes.len() as u32));
    }

    /// Iterates over the block numbers and their filters.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u32, &[u8])> {
        let mut start = 0;
        self.ends.iter().map(move |(block, end)| {
            let filter = &self.bytes[start..*end as usize];
            start = *end as usize;
            (*block, filter)
        })
    }
}

impl CacheWeight for SpanFilters {
    fn weight(&self) -> usize {
        self.bytes.capacity() + self.ends.capacity() * 8
    }
}

impl CacheWeight for Vec<TraceId> {
    fn weight(&self) -> usize {
        size_of_val(self.as_slice())
    }
}

impl CacheWeight for CachedSpanWindow {
    fn weight(&self) -> usize {
        self.memory_bytes()
    }
}

impl CacheWeight for BlockIndex {
    fn weight(&self) -> usize {
        self.memory_bytes
    }
}

impl CacheWeight for OperationIndex {
    fn weight(&self) -> usize {
        self.memory_bytes()
    }
}
