//! The types of the routes that erase traces.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::parameters::parameters;
use crate::time::TimeParam;

parameters! {
    /// The traces to erase. Set exactly one of `trace_id`, `attribute` and `q`.
    pub struct ErasureParams {
        /// A trace ID. May be repeated.
        pub trace_ids as "trace_id": Vec<String>,
        /// `NAME=VALUE`: an attribute of a span or of its resource, scope, events or links.
        pub attribute: String,
        /// A TraceQL search.
        pub query as "q": String,
        /// The start of the time range that `attribute` or `q` searches. Defaults to all stored data.
        pub start: Option<TimeParam>,
        /// The end of that time range.
        pub end: Option<TimeParam>,
        /// Whether to list the traces without erasing them.
        pub dry_run: Option<bool>,
    }
}

/// The traces that a request has erased, or that a dry run would erase.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ErasureReport {
    pub dry_run: bool,
    /// The number of stored traces that were found.
    pub trace_count: u64,
    /// Whether more traces match than a dry run counts.
    pub has_more: bool,
    /// The newest 10,000 of the traces.
    pub traces: Vec<ErasedTrace>,
}

/// A trace that an erasure has found.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ErasedTrace {
    pub trace_id: String,
    pub start_ms: i64,
    /// The service of the root span or of the first span.
    pub service: String,
    /// The name of that span.
    pub name: String,
    pub spans: u32,
    /// The snapshots in which the trace was found.
    pub snapshots: Vec<String>,
}

/// The progress of all erasures of a tenant.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ErasureStatus {
    /// Whether no data node and no cold object has erased spans.
    pub complete: bool,
    /// The shard replicas whose files or live cold objects may still have erased spans.
    pub replicas_on_disk: u64,
    /// The other replicas whose replaced cold objects are not deleted yet.
    pub replicas_in_cold_storage: u64,
    /// The data nodes that are unreachable or are catching up, so their progress is unknown.
    pub unverified_nodes: u64,
}
