//! Counts the input that takes a slow path, so that a sender with an unusual encoding does not go unnoticed.
//!
//! The counters belong to the process, because synchronous code in several roles increments them.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::named_enum;

static COUNTS: [AtomicU64; SlowPath::ALL.len()] = [const { AtomicU64::new(0) }; SlowPath::ALL.len()];

named_enum! {
    /// A fallback that gives the same results as the usual path, at a much higher cost.
    ///
    /// The names are the values of the metric's label `path`.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum SlowPath {
        /// A span was written to a block without columns.
        VerbatimSpan = "verbatim_span",
        /// The labels of a series were parsed and validated, and the label cache cannot hold them.
        UncachedLabels = "uncached_labels",
    }
}

impl SlowPath {
    /// Counts one item.
    pub fn count(self) {
        COUNTS[self as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the number of items since the process started.
    #[must_use]
    pub fn total(self) -> u64 {
        COUNTS[self as usize].load(Ordering::Relaxed)
    }
}
