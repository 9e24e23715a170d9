//! The interface through which the evaluator reads samples.

use tricord_model::{Labels, Matcher, SeriesPoints};

pub use tricord_series::histogram::{set_reset_hints, stored_reset_hint};

/// A request for raw samples.
#[derive(Clone, Debug)]
pub struct SelectRequest<'a> {
    /// A series must satisfy all of these matchers.
    pub matchers: &'a [Matcher],
    /// Start of the time range, in milliseconds. It is exclusive, because PromQL ranges are left-open.
    pub after_ms: i64,
    /// End of the time range, in milliseconds (inclusive).
    pub until_ms: i64,
    /// Maximum total number of samples. Exceeding it fails with [`StorageError::Limit`].
    pub max_samples: u64,
    /// Whether the series may be returned unsorted.
    pub any_order: bool,
}

/// An error from reading samples.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StorageError {
    /// The query exceeded a limit.
    #[error("{0}")]
    Limit(String),
    /// The query was canceled or timed out.
    #[error("query was cancelled")]
    Cancelled,
    /// The read failed.
    #[error("{0}")]
    Failed(String),
}

/// The evaluator's source of samples, such as a data node's memtables and RocksDB, or in-memory test data.
///
/// Implementations must return stale markers like any other sample, because the evaluator needs them.
/// Histograms carry the hints from [`set_reset_hints`], which mark the samples where a counter is known not
/// to have been reset.
pub trait Storage {
    /// Returns the matching series with their samples in the time range, in ascending time order. Each label
    /// set appears once, and the series are sorted by labels unless `any_order` is set. Series without a
    /// sample in the range may be omitted. A downsampled series also has its samples for at least
    /// [`READ_MARGIN_MS`](tricord_model::downsampling::READ_MARGIN_MS) before and after the range.
    ///
    /// # Errors
    /// Returns a [`StorageError`] if a limit is exceeded, the query is canceled or the read fails.
    fn select(&self, selection: &SelectRequest<'_>) -> Result<Vec<(Labels, SeriesPoints)>, StorageError>;

    /// Lets the implementation pause this query in favor of others. The evaluator calls it frequently between
    /// series, while it holds nothing that other queries wait for.
    fn yield_point(&self) {}
}
