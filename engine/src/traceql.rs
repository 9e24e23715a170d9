//! Executes queries over spans: trace lookups, searches, TraceQL metrics and tag lists.

mod executor;
mod incremental_search;
mod stored_message;

pub use executor::{
    LoadedTrace, MetricHints, PartialList, SAMPLING_NOTICE, TraceQueryExecutor, TraceSearchRequest,
};
pub use incremental_search::IncrementalSearch;
pub use stored_message::decode;
