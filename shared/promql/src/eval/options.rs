//! Settings and limits of one evaluation.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use tricord_model::TagMapping;

use crate::value::EvalGrid;

/// The settings and limits of an evaluation, and the query that it belongs to.
#[derive(Clone, Debug)]
pub struct EvalOptions {
    /// The lookback delta of instant selectors, in milliseconds. A sample of exactly that age is excluded.
    pub lookback_ms: i64,
    /// Whether metric names are removed at the end of the query instead of by the function that drops them.
    pub delayed_name_removal: bool,
    /// Whether counter resets are detected from the start timestamps of samples.
    pub start_timestamps: bool,
    /// Whether histogram buckets can be skipped, because the evaluated part is an argument of
    /// `histogram_count`, `histogram_sum` or `histogram_avg`. [`super::reads_stats_only`] computes this for a
    /// node of the full query.
    pub histogram_stats: bool,
    /// The maximum number of samples in memory. A histogram is weighted by its size.
    pub max_samples: u64,
    /// The grid of the whole query, even if only a part is evaluated. It is used by `@ start()`, `@ end()`,
    /// `start()`, `end()`, `step()` and `range()`.
    pub query: EvalGrid,
    /// The step of subqueries that do not specify one, in milliseconds.
    pub default_subquery_step_ms: i64,
    /// The query text, for converting annotation positions to line and column. Without it, annotations have
    /// no position.
    pub query_text: Option<Arc<str>>,
    /// A flag that the caller sets to cancel the evaluation.
    pub cancelled: Option<Arc<AtomicBool>>,
    /// Whether to count samples per step, for [`super::EvalStats::steps`].
    pub count_steps: bool,
    /// The tags that are joined to every series that the query reads.
    pub tags: Option<Arc<TagMapping>>,
}

impl EvalOptions {
    /// Creates options with Prometheus' defaults: a 5-minute lookback, 50 million samples and a 1-minute
    /// subquery step.
    #[must_use]
    pub fn new(query: EvalGrid) -> Self {
        Self {
            lookback_ms: 300_000,
            delayed_name_removal: false,
            start_timestamps: false,
            histogram_stats: false,
            max_samples: 50_000_000,
            query,
            default_subquery_step_ms: 60_000,
            query_text: None,
            cancelled: None,
            count_steps: false,
            tags: None,
        }
    }
}
