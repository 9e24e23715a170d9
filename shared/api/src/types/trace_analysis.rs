//! The analysis of a single trace.

use std::borrow::Cow;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::source_links::SourceLink;
use crate::parameters::parameters;

parameters! {
    /// The parameters of a trace analysis.
    pub struct TraceAnalysisParams {
        /// `analysis` (the default), or `calls` for only the calls between services.
        pub view: String,
        /// The maximum length of each list, up to 1,000. The default is 100.
        pub limit: Option<u64>,
        /// Adds the DeepFlow captures that belong to the trace.
        pub complete: Option<bool>,
    }
}

/// The report that the `view` parameter selects.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum TraceAnalysisView {
    Full(Box<TraceAnalysis>),
    Calls(Box<ServiceCalls>),
}

/// A span that never arrived, with the time range that its children cover.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct LostSpanSummary {
    #[serde(flatten)]
    pub span: SpanSummary,
    pub children: usize,
    /// The parent that the analysis guessed from the span's time range.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub assumed_parent_id: Option<String>,
}

/// A span that its parent did not wait for, or stopped waiting for before it ended.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct AsyncSpan {
    #[serde(flatten)]
    pub span: SpanSummary,
    pub parent_id: String,
    pub why: AsyncReason,
}

/// The reason why a span counts as asynchronous.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum AsyncReason {
    #[serde(rename = "message")]
    Message,
    #[serde(rename = "outlives its parent")]
    OutlivesParent,
    #[serde(rename = "outlives its client")]
    OutlivesClient,
}

/// A link to another trace.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct SpanLinkSummary {
    #[serde(flatten)]
    pub span: SpanSummary,
    pub linked_trace_id: String,
    pub linked_span_id: String,
}

/// Clock skew between two services, detected from the calls between them.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ClockShift {
    pub from: Arc<str>,
    pub to: Arc<str>,
    /// Number of callee spans that were shifted.
    pub spans: u64,
    /// The shift with the largest magnitude.
    pub shifted_ns: i64,
}

/// The kind of a call between services.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum CallKind {
    /// From a client to a server.
    Request,
    /// Through a queue.
    Message,
    /// To a system that sends no spans, such as a database.
    #[serde(rename = "outside")]
    External,
}

/// Report on the calls between services. All calls from one service to the same operation of another form one
/// entry.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ServiceCalls {
    #[serde(flatten)]
    pub overview: TraceOverview,
    pub calls: Vec<CallSummary>,
}

/// The calls from one service to an operation of another.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct CallSummary {
    /// `None` at the entry point of the trace, or if the caller is unknown.
    pub from: Option<Arc<str>>,
    pub to: Option<Arc<str>>,
    pub name: Arc<str>,
    pub kind: CallKind,
    pub calls: u64,
    pub errors: u64,
    pub total_ns: i64,
    pub longest_ns: i64,
    pub longest_span_id: String,
}

/// The `critical_path` field of the response.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct CriticalPath {
    /// Duration of the main span.
    pub duration_ns: i64,
    /// The spans on the path, in tree order. If they exceed the limit, the spans with the most self time are
    /// kept.
    pub steps: Vec<PathStepSummary>,
    /// Self time on the path by operation, highest first.
    pub operations: Vec<OperationTime>,
}

/// A span on the critical path.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct PathStepSummary {
    pub depth: u32,
    #[serde(flatten)]
    pub span: SpanSummary,
    pub self_ns: i64,
    /// Whether the self time was spent in transit between a client and its server.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub gap: bool,
}

/// The self time of an operation on the critical path.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct OperationTime {
    #[serde(default, skip_serializing_if = "str::is_empty")]
    pub service: Arc<str>,
    #[serde(default, skip_serializing_if = "str::is_empty")]
    pub name: Arc<str>,
    pub spans: u64,
    pub self_ns: i64,
}

/// The error details that a span recorded. Absent details are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SpanErrorMessage {
    /// The span's status message.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// The `error.type` attribute, such as `timeout` or `500`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub error_type: String,
    /// The last exception event of the span.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exception: Option<RecordedException>,
}

/// An exception event. The stack trace is omitted; users can find it in the span.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RecordedException {
    /// `exception.type`
    #[serde(rename = "type")]
    pub kind: String,
    /// `exception.message`
    pub message: String,
}

/// The `error_chain` and `failures` fields of the response.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct FailureReport {
    pub error_chain: Vec<FailedSpan>,
    pub failures: Vec<FailedOperation>,
}

/// A failed span and its error.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct FailedSpan {
    #[serde(flatten)]
    pub span: SpanSummary,
    #[serde(flatten)]
    pub message: SpanErrorMessage,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub source_links: Vec<SourceLink>,
}

/// An operation with failed spans: their count and the first to fail.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct FailedOperation {
    pub count: u32,
    pub first: FailedSpan,
}

/// The gaps of all calls between two services.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct GapSummary {
    pub from: Arc<str>,
    pub to: Arc<str>,
    /// `request` or `message`.
    pub kind: CallKind,
    pub calls: u64,
    pub total_ns: i64,
    pub longest: LongestGap,
}

/// The call that spent the most time in transit.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct LongestGap {
    /// The callee's span.
    pub span_id: String,
    /// Time from the caller's start (for a message, the producer's end) to the callee's start.
    pub before_ns: i64,
    /// Time from the callee's end until the caller resumed.
    pub after_ns: i64,
}

/// Report on where a trace spent its time and what failed. A list that exceeds the limit loses its least
/// important entries.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct TraceAnalysis {
    #[serde(flatten)]
    pub overview: TraceOverview,
    pub critical_path: CriticalPath,
    #[serde(flatten)]
    pub failures: FailureReport,
    pub own_time: SelfTimeReport,
    pub call_gaps: Vec<GapSummary>,
    pub lost_spans: Vec<LostSpanSummary>,
    pub asynchronous: Vec<AsyncSpan>,
    pub links: Vec<SpanLinkSummary>,
    pub clock_shifts: Vec<ClockShift>,
    /// Roots of the span trees other than the main span's tree.
    pub other_roots: Vec<SpanSummary>,
}

/// Self time by service and by span. A client span's self time is excluded if the call has a server span,
/// because that time was spent in transit.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct SelfTimeReport {
    pub services: Vec<ServiceSelfTime>,
    pub spans: Vec<SpanSelfTime>,
}

/// The self time of a service in a trace.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ServiceSelfTime {
    pub service: Arc<str>,
    pub spans: u64,
    pub errors: u64,
    /// The total self time of the service's spans.
    pub own_ns: i64,
    /// The part of `own_ns` spent in calls to systems that send no spans.
    pub outside_ns: i64,
}

/// A span and its self time.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct SpanSelfTime {
    #[serde(flatten)]
    pub span: SpanSummary,
    pub own_ns: i64,
}

/// Totals for the entire trace.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct TraceOverview {
    pub trace_id: String,
    /// Start time in RFC 3339 format.
    pub start: String,
    /// Time from the earliest span start to the latest span end.
    pub duration_ns: i64,
    pub spans: usize,
    pub errors: usize,
    pub services: usize,
    /// The main span: the longest root span or, if the trace has none, the longest span without a known
    /// parent.
    pub root: Option<SpanSummary>,
}

/// A span as it appears in a report.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SpanSummary {
    pub span_id: String,
    #[serde(default, skip_serializing_if = "str::is_empty")]
    pub service: Arc<str>,
    #[serde(default, skip_serializing_if = "str::is_empty")]
    pub name: Arc<str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<Cow<'static, str>>,
    /// The called system, according to the span's attributes.
    #[serde(default, skip_serializing_if = "str::is_empty")]
    pub peer: Arc<str>,
    /// Start time relative to the start of the trace.
    pub offset_ns: i64,
    pub duration_ns: i64,
    /// The clock skew correction that was added to the span's times.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub shifted_ns: i64,
    /// Whether the span never arrived. Its times are then derived from its children.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lost: bool,
}

fn is_zero(number: &i64) -> bool {
    *number == 0
}
