//! From a query to fragments. Pure: no clock, no network.

pub mod explain;
pub mod logql;
pub mod promql;
pub mod pushdown;
pub mod target;
pub mod tenants;
pub mod trace;
pub mod traceql;
pub mod tree;
