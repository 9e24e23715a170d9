//! Settings and limits of one evaluation.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use crate::value::Grid;

/// What an evaluation may use, and the query that it belongs to.
#[derive(Clone, Debug)]
pub struct EvalOptions {
    /// How far an instant selector looks back for a sample, in milliseconds; a sample exactly that old is too old.
    pub lookback_ms: i64,
    /// Names go at the query's end rather than at the function that drops them.
    pub delayed_name_removal: bool,
    /// Counters use the start timestamps of samples to find resets.
    pub start_timestamps: bool,
    /// The evaluated part stands below `histogram_count`, `histogram_sum` or `histogram_avg` in its query, so that
    /// buckets need not be read; [`super::reads_stats_only`] tells it for a node of the whole query.
    pub histogram_stats: bool,
    /// How many samples may be held at once; a histogram counts by its size.
    pub max_samples: u64,
    /// Start, end and step of the whole query, whatever part of it is evaluated here: for `@ start()`, `@ end()`,
    /// `start()`, `end()`, `step()` and `range()`.
    pub query: Grid,
    /// The step of subqueries that name none, in milliseconds.
    pub default_subquery_step_ms: i64,
    /// The query's text, which turns the positions in notes into line and column; without it notes have no position.
    pub query_text: Option<Arc<str>>,
    /// Set by whoever no longer wants the answer.
    pub cancelled: Option<Arc<AtomicBool>>,
    /// Whether samples are counted step by step, for [`super::EvalStats::steps`].
    pub count_steps: bool,
}

impl EvalOptions {
    /// The defaults of Prometheus for a query: 5 minutes of lookback, 50 million samples, 1 minute per step.
    #[must_use]
    pub fn new(query: Grid) -> Self {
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
        }
    }
}
