//! The log data that the read cache holds.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::event_columns::column_frame::DecompressedColumns;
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

/// The decompressed column frames of a block. Reading them needs exclusive access, so a scan takes them out of the cache
/// and puts them back afterwards.
pub(crate) struct CachedLogColumns(pub(crate) Mutex<DecompressedColumns>);

impl CacheWeight for CachedLogColumns {
    fn weight(&self) -> usize {
        self.0.lock().iter().flatten().map(|column| column.memory_bytes()).sum()
    }
}
