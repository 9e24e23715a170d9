//! The responses of the Tempo API. They have no envelope and follow the JSON mapping of protobuf: 64-bit integers
//! are strings, and fields with default values may be absent.

#![allow(missing_docs, reason = "the documentation of the upstream API describes the fields")]

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;

/// An attribute or label.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct KeyValue {
    pub key: String,
    /// An OTLP `AnyValue`.
    pub value: Value,
}

/// Returns the type of an `AnyValue`, such as `intValue`, and its content.
#[must_use]
pub fn split_any_value(value: &Value) -> Option<(&str, &Value)> {
    let (kind, content) = value.as_object()?.iter().next()?;
    Some((kind.as_str(), content))
}

/// The traces of a search, or the series of a metric query.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct TraceqlResult {
    pub traces: Option<Vec<MatchedTrace>>,
    pub series: Option<Vec<TraceqlSeries>>,
    /// The reason why series are missing.
    pub message: Option<String>,
}

/// A trace that matches a search.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct MatchedTrace {
    #[serde(rename = "traceID")]
    pub trace_id: String,
    pub root_service_name: String,
    pub root_trace_name: String,
    pub start_time_unix_nano: String,
    pub duration_ms: i64,
    pub service_stats: BTreeMap<String, ServiceStats>,
    pub span_sets: Vec<SpanSet>,
}

/// The spans of one service in a trace.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ServiceStats {
    pub span_count: u64,
    pub error_count: u64,
}

/// A group of matching spans. It has attributes if the query groups or aggregates spans.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct SpanSet {
    pub spans: Vec<MatchedSpan>,
    pub matched: u64,
    pub attributes: Vec<KeyValue>,
}

/// A span that matches a search.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct MatchedSpan {
    #[serde(rename = "spanID")]
    pub span_id: String,
    pub name: String,
    pub duration_nanos: String,
    pub attributes: Vec<KeyValue>,
}

/// A series with the value of an instant query or the samples of a range query.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct TraceqlSeries {
    pub labels: Vec<KeyValue>,
    pub value: Value,
    pub samples: Option<Vec<TraceqlSample>>,
}

/// A sample. A value that is not finite is null or a string.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TraceqlSample {
    pub timestamp_ms: String,
    pub value: Value,
}

/// The body of `/v2/search/tags` or `/v2/search/tag/{tag}/values`.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TagSearchResult {
    pub scopes: Vec<TagScope>,
    pub tag_values: Vec<TagValue>,
}

/// The attribute names of one scope.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct TagScope {
    pub name: String,
    pub tags: Vec<String>,
}

/// A value of an attribute.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct TagValue {
    pub value: String,
}

/// The body of `/traces/{id}`.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct OtlpTrace {
    pub batches: Vec<ResourceSpans>,
}

/// The spans of one resource.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ResourceSpans {
    pub resource: OtlpResource,
    pub scope_spans: Vec<ScopeSpans>,
}

/// The source of spans.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct OtlpResource {
    pub attributes: Vec<KeyValue>,
}

/// The spans of one instrumentation scope.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct ScopeSpans {
    pub spans: Vec<OtlpSpan>,
}

/// A span with all its details.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct OtlpSpan {
    pub span_id: String,
    pub parent_span_id: Option<String>,
    pub name: Option<String>,
    pub kind: String,
    pub start_time_unix_nano: String,
    pub end_time_unix_nano: String,
    pub status: OtlpStatus,
    pub attributes: Vec<KeyValue>,
    pub events: Vec<OtlpEvent>,
    pub links: Vec<OtlpLink>,
}

/// The status of a span.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct OtlpStatus {
    pub code: String,
    pub message: Option<String>,
}

/// An event of a span.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct OtlpEvent {
    pub name: Option<String>,
    pub time_unix_nano: String,
    pub attributes: Vec<KeyValue>,
}

/// A link to another span.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct OtlpLink {
    pub trace_id: String,
    pub span_id: String,
}
