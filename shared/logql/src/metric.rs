//! Evaluates LogQL metric queries in two phases.
//!
//! First, each data node aggregates its lines into one [`PartialSeries`] for each range aggregation in the
//! query. The query engine then merges these partial results from all shards, which is exact, and evaluates
//! the rest of the expression over them.

mod aggregate;
mod binary;
mod evaluate;
mod key;
mod partial_series;
mod pushdown;
mod range_aggregator;
mod state;
#[cfg(test)]
mod tests;
mod windows;

use crate::ast::{Grouping, RangeAggregation};

pub use evaluate::{evaluate, merge_equal_series};
pub use partial_series::PartialSeries;
pub use pushdown::pushed_aggregations;
pub use range_aggregator::{RangeAggregator, SeriesIndex};

/// Label names and values, sorted by name.
type LabelPairs = Vec<(String, String)>;

/// A range aggregation that is pushed down to the data nodes, with any grouping that they can apply early.
#[derive(Clone, Debug, PartialEq)]
pub struct PushedAggregation {
    /// The range aggregation.
    pub range: RangeAggregation,
    /// The grouping of the enclosing aggregation, if applying it early does not change the result. That is
    /// the case for sums of counts or sums, maxima of maxima and minima of minima. It reduces the number of
    /// series that data nodes send.
    pub outer_grouping: Option<Grouping>,
    /// Whether to group lines only by the names of their stream labels. The resulting label values are empty.
    pub label_names_only: bool,
}

/// A series in the result of a metric query.
#[derive(Clone, Debug, PartialEq)]
pub struct MetricSeries {
    /// The labels. Unlike Prometheus labels, they may have empty values.
    pub labels: Vec<(String, String)>,
    /// Timestamps in nanoseconds and their values, in ascending time order.
    pub points: Vec<(i64, f64)>,
}

/// The result of a metric query.
#[derive(Clone, Debug, PartialEq)]
pub enum MetricValue {
    /// Series, sorted by labels unless the query sorts them.
    Series(Vec<MetricSeries>),
    /// A scalar, which is the same at every step.
    Scalar(f64),
}

/// An error from evaluating a metric query.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EvalError {
    /// The query cannot be evaluated on this data, for example because a line has a pipeline error.
    #[error("{0}")]
    Data(String),
    /// Vector matching in a binary operation failed. Loki responds to this with status 500.
    #[error("{0}")]
    Matching(String),
}
