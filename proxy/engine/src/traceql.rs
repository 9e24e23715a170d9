//! Executes queries over spans: trace lookups, searches, TraceQL metrics and tag lists.

mod executor;
mod incremental_search;

pub use executor::{PartialList, SERVICE_NAME, Search, Trace, TraceQueryExecutor};
pub use incremental_search::IncrementalSearch;
