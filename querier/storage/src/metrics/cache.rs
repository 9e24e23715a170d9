//! The metric data that the read cache holds.

use tricord_model::Labels;

use crate::generation::{CacheWeight, ReadCache};
use crate::metrics::values::ValueBlock;

/// Estimated memory per series. Most of it is labels, which may be shared with other generations.
const SERIES_BYTES: u64 = 256;

/// The location of a series' values in a generation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ValueLocation {
    pub(crate) block: u32,
    pub(crate) slot: u32,
}

/// A series that a query selected in a generation.
#[derive(Clone, Debug)]
pub(crate) struct CachedSeries {
    pub(crate) fingerprint: u128,
    pub(crate) labels: Labels,
    pub(crate) location: ValueLocation,
}

/// The timestamp columns of a block.
pub(crate) type TimestampColumns = Vec<Vec<i64>>;

impl CacheWeight for TimestampColumns {
    fn weight(&self) -> usize {
        self.iter().map(|column| 24 + column.len() * 8).sum()
    }
}

impl ReadCache {
    /// Returns the maximum number of series that a selection may have to be cached with its labels.
    pub(crate) fn max_cached_series(&self) -> u64 {
        // Tests have few series, so they need a low limit to exceed it.
        if cfg!(test) { 3 } else { self.max_item_bytes / SERIES_BYTES }
    }
}

impl CacheWeight for ValueBlock {
    fn weight(&self) -> usize {
        self.bytes()
    }
}

impl CacheWeight for Vec<CachedSeries> {
    fn weight(&self) -> usize {
        self.len() * SERIES_BYTES as usize
    }
}
