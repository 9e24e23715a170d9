//! The resource limits that are sent with a fragment, and the statistics that are returned with its result.

use serde::{Deserialize, Serialize};
use tricord_model::ShardId;
use tricord_promql::eval::StepSamples;

/// Resource limits for one fragment on one data node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct QueryLimits {
    /// Maximum number of raw samples to read.
    pub max_samples: u64,
    /// Maximum number of matching series.
    pub max_series: u64,
    /// Maximum size of the encoded partial in bytes.
    pub max_bytes: u64,
    /// Whether `max_samples` limits only the samples that a PromQL fragment holds at a time, instead of all samples
    /// that it reads.
    #[serde(default, skip_serializing_if = "is_default")]
    #[serde(rename = "exempts_aggregations")]
    pub exempts_pushdown: bool,
    /// Whether nobody waits for the result, so that low CPU and memory usage matter more than latency.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_background: bool,
}

impl Default for QueryLimits {
    fn default() -> Self {
        Self {
            max_samples: 50_000_000,
            max_series: 2_000_000,
            max_bytes: 512 << 20,
            exempts_pushdown: false,
            is_background: false,
        }
    }
}

/// The cost of reading a selector, estimated from the index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CostEstimate {
    /// Number of matching series.
    pub series: u64,
    /// Estimated number of samples in the time range, assuming that the matching series have an average
    /// number of samples.
    pub samples: u64,
}

impl CostEstimate {
    /// Adds the estimate for other shards.
    pub fn add(&mut self, other: &Self) {
        self.series += other.series;
        self.samples += other.samples;
    }
}

/// Execution statistics of a fragment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FragmentStats {
    /// Series matched by all selectors.
    pub series: u64,
    /// Raw samples read.
    pub samples: u64,
    /// The longest downsampling interval of the samples that a SQL scan read, in milliseconds; 0 if all are raw.
    #[serde(default, skip_serializing_if = "is_default")]
    pub resolution_ms: i64,
    /// Spans scanned.
    pub spans: u64,
    /// Scanned spans that also represent spans dropped by sampling.
    #[serde(default, skip_serializing_if = "is_default")]
    #[serde(rename = "standing_spans")]
    pub weighted_spans: u64,
    /// Whether sampling dropped spans of the requested trace, or may have dropped spans that a scan would count.
    #[serde(default, skip_serializing_if = "is_default")]
    #[serde(rename = "left_out")]
    pub is_sampled_out: bool,
    /// Log lines scanned.
    #[serde(default, skip_serializing_if = "is_default")]
    pub lines: u64,
    /// Log lines skipped because their blocks cannot contain the strings that the query searches for.
    #[serde(default, skip_serializing_if = "is_default")]
    pub skipped_lines: u64,
    /// Size of the skipped lines and their metadata.
    #[serde(default, skip_serializing_if = "is_default")]
    pub skipped_bytes: u64,
    /// Stored bytes decoded.
    pub bytes: u64,
    /// Time spent on the data node, in microseconds.
    pub micros: u64,
    /// Peak number of samples held in memory.
    #[serde(default, skip_serializing_if = "is_default")]
    pub peak_samples: u64,
    /// Sample counts for each step of the fragment's grid, if requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub steps: Option<StepSamples>,
    /// Reads from cold storage.
    #[serde(default, skip_serializing_if = "is_default")]
    pub cold: ColdReadStats,
}

/// The reads of a fragment from cold storage.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ColdReadStats {
    /// Requests to the bucket.
    pub requests: u64,
    /// Bytes requested from the bucket.
    pub bytes: u64,
    /// Bytes of objects that were read from the data node's caches.
    pub cached_bytes: u64,
    /// The data that could not be read, with at most one entry per shard.
    pub gaps: Vec<ColdGap>,
}

/// A time range in which a result lacks some or all of a shard's cold data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ColdGap {
    /// The shard.
    pub shard: ShardId,
    /// The start of the first omitted day, in milliseconds.
    pub from_ms: i64,
    /// The end of the last omitted day, in milliseconds.
    pub until_ms: i64,
}

impl FragmentStats {
    /// Adds another fragment's statistics, except for `steps`, which refers to that fragment's own grid, and
    /// the cold gaps, which are reported as missing shards. Fragments run concurrently, so their peak sample counts are summed.
    pub fn add(&mut self, other: &Self) {
        self.series += other.series;
        self.samples += other.samples;
        self.resolution_ms = self.resolution_ms.max(other.resolution_ms);
        self.spans += other.spans;
        self.weighted_spans += other.weighted_spans;
        self.is_sampled_out |= other.is_sampled_out;
        self.lines += other.lines;
        self.skipped_lines += other.skipped_lines;
        self.skipped_bytes += other.skipped_bytes;
        self.bytes += other.bytes;
        self.micros += other.micros;
        self.peak_samples += other.peak_samples;
        self.cold.requests += other.cold.requests;
        self.cold.bytes += other.cold.bytes;
        self.cold.cached_bytes += other.cold.cached_bytes;
    }
}

/// Returns whether a field can be omitted. Every release uses the default for a missing field.
pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
