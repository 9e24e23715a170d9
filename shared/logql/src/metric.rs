//! Series out of lines: functions over ranges as partial states that merge exactly, and everything around them.
//!
//! A data node folds the lines of its shards into [`Folded`] states, one for each range aggregation of a query. Whoever
//! asked merges those of all shards and evaluates the rest of the expression over them.

mod aggregate;
mod binary;
mod evaluate;
mod fold;
mod folded;
mod key;
mod parts;
mod state;
#[cfg(test)]
mod tests;
mod windows;

use crate::ast::{Grouping, RangeAggregation};

pub use evaluate::evaluate;
use evaluate::join_equal;
pub use fold::{Folder, Place};
pub use folded::Folded;
pub use parts::parts;

/// Labels with their values, sorted by name.
type Labels = Vec<(String, String)>;

/// A part of a query for data nodes: a range aggregation, and how far its series may be put together there already.
#[derive(Clone, Debug, PartialEq)]
pub struct Part {
    /// The aggregation.
    pub range: RangeAggregation,
    /// The groups of the aggregation around it, where folding lines into them changes nothing but the series that need
    /// not be sent: sums of counts and sums, maxima of maxima, minima of minima.
    pub groups: Option<Grouping>,
    /// Whether lines are told apart by the names of their stream's labels alone. Their values are empty then.
    pub by_names: bool,
}

/// A series of an answer.
#[derive(Clone, Debug, PartialEq)]
pub struct Series {
    /// Its labels; unlike those of metrics they may have empty values.
    pub labels: Vec<(String, String)>,
    /// Times in nanoseconds with values, ascending.
    pub points: Vec<(i64, f64)>,
}

/// What a metric query answers.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// Series, sorted by labels unless the query sorts them.
    Series(Vec<Series>),
    /// A number, at each step.
    Scalar(f64),
}

/// Why an expression has no value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EvalError {
    /// The query is wrong for this data: many series match one, a line has an error.
    #[error("{0}")]
    Data(String),
    /// Matching of a binary operator failed, for which Loki has status 500.
    #[error("{0}")]
    Matching(String),
}
