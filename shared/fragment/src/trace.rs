//! Fragments and results for trace queries: lookups by ID, searches and metric queries.

mod compile;
mod summary;

use serde::{Deserialize, Serialize};

pub use compile::{Dialect, tag_locations};

/// A trace lookup by ID.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraceById {
    /// The trace ID.
    pub trace_id: [u8; 16],
    /// Skips windows before this time, in nanoseconds; 0 for unlimited.
    pub start_ns: u64,
    /// Skips windows after this time, in nanoseconds; 0 for unlimited.
    pub end_ns: u64,
}

/// A search for traces with at least one span that satisfies all conditions. The receiver compiles it with
/// [`SearchQuery::to_traceql`], because the text of a query cannot express tags.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SearchQuery {
    /// The conditions, which a single span must all satisfy.
    pub conditions: Vec<SpanCondition>,
    /// Earliest span start time, in nanoseconds.
    pub start_ns: u64,
    /// Latest span start time, in nanoseconds.
    pub end_ns: u64,
    /// Minimum trace duration in nanoseconds; 0 for no minimum.
    pub min_trace_ns: u64,
    /// Maximum trace duration in nanoseconds; 0 for no maximum.
    pub max_trace_ns: u64,
    /// Maximum number of traces to return, newest first.
    pub limit: u32,
    /// Maximum number of matching spans to return per trace.
    pub spans_per_trace: u32,
    /// Whether the caller reads only the ID and start time of each summary.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ids_only: bool,
}

/// A TraceQL search.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraceqlSearch {
    /// The TraceQL query, without metric functions.
    pub query: String,
    /// Selects traces that end at or after this time, in nanoseconds.
    pub start_ns: u64,
    /// Selects traces that start at or before this time, in nanoseconds; 0 for unlimited.
    pub end_ns: u64,
    /// Maximum number of traces to return, newest first.
    pub limit: u32,
    /// Maximum number of spans to return per span set.
    pub spans_per_set: u32,
}

/// A TraceQL metric query with one metric function.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraceqlSeries {
    /// The TraceQL pipeline, including the metric function.
    pub query: String,
    /// Timestamp of the first point, in nanoseconds.
    pub first_ns: i64,
    /// Interval between points, which is also the time range that each point covers.
    pub step_ns: i64,
    /// Number of points.
    pub points: u32,
    /// Number of exemplars to return.
    pub exemplars: u32,
}

/// A query for the attribute names or values of the spans that match a TraceQL filter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraceqlValues {
    /// The attribute whose values are listed; empty to list all attribute names.
    pub attribute: String,
    /// The TraceQL query, without metric functions; empty to match all spans.
    pub query: String,
    /// Earliest span start time, in nanoseconds.
    pub start_ns: u64,
    /// Latest span start time, in nanoseconds; 0 for unlimited.
    pub end_ns: u64,
    /// Maximum number of values; 0 to apply only the data node's limit.
    pub limit: u64,
}

/// The intrinsic field or attribute that a condition tests.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SpanField {
    /// The span's name.
    Name,
    /// The span's duration, in nanoseconds.
    Duration,
    /// The span's status: `ok`, `error` or `unset`.
    Status,
    /// The name of the trace's root span.
    RootName,
    /// The service of the trace's root span.
    RootServiceName,
    /// An attribute of the resource.
    Resource(String),
    /// An attribute of the span, its resource, scope, events or links, or a tag that Jaeger derives from
    /// other span fields (`error`, `span.kind`, …). Values of every type can be compared with strings,
    /// because Jaeger queries contain only strings.
    Anywhere(String),
}

/// The comparison operator of a condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ComparisonOp {
    /// `=`
    Equal,
    /// `<=`
    LessOrEqual,
    /// `>=`
    GreaterOrEqual,
    /// `=~`, anchored
    Regex,
    /// `= nil`
    NotExists,
}

/// The value that a condition compares a field with.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ConditionValue {
    /// A string, which is also used for statuses.
    Text(String),
    /// A duration in nanoseconds.
    Int(i64),
    /// No value, for `NotExists`.
    Nil,
}

/// One condition on a span.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SpanCondition {
    /// The field to test.
    pub field: SpanField,
    /// The comparison operator.
    pub op: ComparisonOp,
    /// The value to compare with.
    pub value: ConditionValue,
    /// Whether strings match by case-insensitive substring. Numbers and booleans always match exactly.
    #[serde(rename = "is_part")]
    pub is_substring: bool,
}

impl SpanCondition {
    /// Creates a condition without substring matching.
    #[must_use]
    pub fn new(field: SpanField, op: ComparisonOp, value: ConditionValue) -> Self {
        Self { field, op, value, is_substring: false }
    }
}

/// Summary of a trace that a search matched. A trace is stored on one shard, so summaries need no merging.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraceSummary {
    /// The trace ID.
    pub trace_id: [u8; 16],
    /// Service of the root span, or empty if the root span has not arrived.
    pub root_service: String,
    /// Name of the root span, or empty.
    pub root_name: String,
    /// Earliest start, in nanoseconds.
    pub start_ns: u64,
    /// Latest end minus earliest start, in nanoseconds.
    pub duration_ns: u64,
    /// Number of spans in the trace.
    pub spans: u32,
    /// Number of spans with an error status.
    pub errors: u32,
    /// Number of spans whose parent is missing.
    pub orphans: u32,
    /// The spans that satisfy the conditions, up to the requested limit.
    pub matched: Vec<MatchedSpan>,
    /// Total number of matching spans.
    pub matched_total: u32,
    /// Span and error counts by service.
    pub services: Vec<(String, u32, u32)>,
    /// The span sets that a TraceQL query matched. For such a query, `matched` is empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sets: Vec<SpanSet>,
}

/// A TraceQL span set: a group of matching spans within one trace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpanSet {
    /// The spans, up to the requested limit.
    pub spans: Vec<MatchedSpan>,
    /// Total number of spans in the set.
    pub total: u32,
    /// Values that the query computed for the set, each an encoded `opentelemetry.proto.common.v1.KeyValue`.
    pub attributes: Vec<Vec<u8>>,
}

/// A span that matched a search.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MatchedSpan {
    /// The span ID.
    pub span_id: [u8; 8],
    /// The span name; empty if a TraceQL query does not refer to it.
    pub name: String,
    /// Start, in nanoseconds.
    pub start_ns: u64,
    /// Duration, in nanoseconds.
    pub duration_ns: u64,
    /// The attributes that the query refers to, each an encoded `opentelemetry.proto.common.v1.KeyValue`.
    pub attributes: Vec<Vec<u8>>,
}

/// An operation of a service, for the Jaeger API.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ServiceOperation {
    /// `service.name`.
    pub service: String,
    /// The span's name.
    pub name: String,
    /// The span kind as Jaeger names it: `server`, `client`, `producer`, `consumer`, `internal`, or empty.
    pub kind: String,
}
