//! A log block whose parts are all in memory.

use std::sync::Arc;

use super::{BlockHeader, EncodedLogBlock, MinuteCounts, RowTimes};
use crate::Error;

/// An encoded block with its decoded header and per-minute counts.
pub(crate) struct LogBlock {
    pub(crate) header: Arc<BlockHeader>,
    pub(crate) minute_counts: Option<Arc<MinuteCounts>>,
    pub(crate) encoded: EncodedLogBlock,
}

impl LogBlock {
    pub(crate) fn new(mut encoded: EncodedLogBlock) -> Result<Self, Error> {
        let header = Arc::new(BlockHeader::read(&encoded.header)?);
        let minute_counts = match encoded.minute_counts.as_slice() {
            [] => None,
            bytes => Some(Arc::new(MinuteCounts::read(&header, bytes)?)),
        };

        encoded.row_times.shrink_to_fit();
        encoded.texts.shrink_to_fit();
        Ok(Self { header, minute_counts, encoded })
    }

    /// Decodes the timestamps of the rows.
    pub(crate) fn row_times(&self) -> Result<RowTimes, Error> {
        RowTimes::read(&self.header, &self.encoded.row_times)
    }

    /// Returns the approximate memory usage in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        let EncodedLogBlock { header, filter, minute_counts, row_times, texts } = &self.encoded;
        let encoded_bytes: usize =
            [header, filter, minute_counts, row_times, texts].into_iter().map(Vec::capacity).sum();
        let count_bytes = self.minute_counts.as_deref().map_or(0, MinuteCounts::memory_bytes);

        size_of::<Self>() + encoded_bytes + self.header.memory_bytes() + count_bytes
    }
}
