//! The log data that the read cache holds.

use std::sync::Arc;

use crate::generation::CacheWeight;
use crate::log_block::{BlockHeader, MinuteCounts};

/// The block number and header of each log block.
pub(crate) type LogBlockHeaders = Vec<(u32, Arc<BlockHeader>)>;

impl CacheWeight for LogBlockHeaders {
    fn weight(&self) -> usize {
        self.iter().map(|(_, header)| header.memory_bytes()).sum()
    }
}

/// The block number and Bloom filter of each log block.
pub(crate) type LogBlockFilters = Vec<(u32, Vec<u8>)>;

impl CacheWeight for LogBlockFilters {
    fn weight(&self) -> usize {
        self.iter().map(|(_, filter)| 32 + filter.len()).sum()
    }
}

/// The per-minute counts of each log block, in the order of [`LogBlockHeaders`]. `None` if a block has no
/// counts.
pub(crate) type BlockMinuteCounts = Vec<Option<Arc<MinuteCounts>>>;

impl CacheWeight for BlockMinuteCounts {
    fn weight(&self) -> usize {
        self.iter().map(|counts| 8 + counts.as_ref().map_or(0, |counts| counts.memory_bytes())).sum()
    }
}
