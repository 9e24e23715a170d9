//! Merges partials. The same partials in any order give a bit-identical result.

pub mod catalog;
pub mod lists;
pub mod logql;
pub mod promql;
pub mod span_copies;
pub mod trace;
pub mod virtual_label;
