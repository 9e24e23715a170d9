//! Metric queries. They combine the head with the generations on disk, and apply tombstones.

mod counts;
mod downsampling;
mod exemplars;
mod label_values;
pub(crate) mod partition;
pub(crate) mod samples;
mod series;
mod sorted_merge;
mod tombstone_filter;

/// If a series, label name or label value query selects at most this many series of a generation, it reads
/// their labels directly.
pub(crate) const DIRECT_SCAN_MAX_SERIES: u64 = 256;
