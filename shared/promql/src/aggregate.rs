//! Mergeable aggregation states.
//!
//! Each data node folds its series into one [`GroupState`] per output group. The proxy merges the states from
//! all nodes and converts them to result series with [`finish()`].
//!
//! The result is bit-identical for any fold and merge order, because sums are exact and ties are broken by
//! labels. A cluster therefore returns the same result as a single process.

mod finish;
mod histograms;
mod select;
mod spec;
mod state;
mod sums;

pub(crate) use finish::finish_groups;
pub use finish::{finish, retain_selected_series};
pub use histograms::HistogramSum;
pub use spec::{AggregateParam, PartialSpec};
pub use state::{GroupState, MergedGroups, StateMismatchError};

pub(crate) use state::{StepStates, count_values_labels, group_labels};
