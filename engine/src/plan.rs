//! Query planning: turns a query into fragments. Uses no clock and no network.

pub mod explain;
pub(crate) mod join;
pub mod logql;
pub mod promql;
pub mod pushdown;
pub mod target;
pub mod traceql;
pub mod tree;
pub mod virtual_label;
