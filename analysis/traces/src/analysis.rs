//! Trace analysis: where a trace spent its time, what failed first, which services called each other, and
//! which spans never arrived. The analysis is computed only from the spans, which the API handler loads.
//!
//! [`TraceAnalyzer`] arranges the spans in a tree, adds placeholders for lost spans (parents that are
//! referenced but never arrived) and corrects clock skew. [`summarize_trace`] and [`summarize_calls`]
//! build the reports from it.
//!
//! The analysis starts at the main span: the longest root span or, if the trace has none, the longest span
//! without a known parent. Throughout this module, a `u32` identifies a span by its index in the analyzer's
//! span list.

mod anomalies;
mod calls;
mod clock_skew;
mod critical_path;
mod enclosing_interval;
mod error_message;
mod errors;
mod gaps;
mod parent_relation;
mod profile;
mod report;
mod self_time;
mod spans;
mod summary;
#[cfg(test)]
mod tests;
mod tree;

use tricord_engine::Error;
use tricord_model::SpanRecord;
use tricord_traceql::value::Kind;

use clock_skew::ClockOffsets;
use parent_relation::ParentRelation;
use spans::{AnalyzedSpan, DecodedSpans, StringInterner, TraceLink};
use tree::SpanTree;

pub use calls::summarize_calls;
pub use profile::{CalledPeer, SpanProfile, TraceProfile};
pub use report::summarize_trace;
pub(crate) use spans::PLACEHOLDER;
pub use summary::ListLimit;

/// Approximate memory that the analysis needs per span, in addition to the stored span.
pub const BYTES_PER_SPAN: u64 = 512;
/// Traces up to this size are analyzed inline, because that is faster than handing them to the blocking pool.
pub const MAX_INLINE_SPANS: usize = 500;

/// A trace prepared for analysis: the span tree with clock skew corrected.
#[derive(Debug)]
pub struct TraceAnalyzer<'a> {
    records: &'a [SpanRecord],
    /// One span per record, in the same order, followed by the placeholders for lost spans.
    spans: Vec<AnalyzedSpan>,
    strings: StringInterner,
    links: Vec<TraceLink>,
    /// The zero point of all span times, in nanoseconds since the Unix epoch.
    base_time_ns: u64,
    /// The earliest span start after skew correction, relative to `base_time_ns`.
    start_ns: i64,
    tree: SpanTree,
    relations: Vec<ParentRelation>,
    self_times_ns: Vec<i64>,
}

/// What a span's self time is attributed to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SelfTimeOwner {
    /// The span's service.
    Service,
    /// No service: the call was in transit or queued.
    Gap,
    /// An external system that sends no spans.
    External,
}

impl<'a> TraceAnalyzer<'a> {
    /// Decodes the spans of one trace and prepares them for analysis.
    ///
    /// # Errors
    /// [`Error::Internal`] if a stored span is not valid OTLP.
    pub fn new(records: &'a [SpanRecord]) -> Result<Self, Error> {
        let DecodedSpans { all: mut spans, headers, strings, links, base_time_ns } =
            DecodedSpans::from_records(records)?;
        let mut tree = SpanTree::new(&mut spans, &headers);
        let mut offsets = ClockOffsets::default();
        if spans.iter().any(|span| span.is_lost) {
            offsets = clock_skew::estimate_offsets(&spans, &tree);
            let mut aligned = spans.clone();
            clock_skew::correct_skew(&mut aligned, &tree, &offsets);
            tree = tree.with_lost_spans_attached(&aligned);
        }
        clock_skew::correct_skew(&mut spans, &tree, &offsets);
        let relations = parent_relation::classify_spans(&spans, &tree);
        let start_ns = spans.iter().map(|span| span.start_ns).min().unwrap_or(0);
        let self_times_ns = Vec::new();
        let mut analyzer =
            Self { records, spans, strings, links, base_time_ns, start_ns, tree, relations, self_times_ns };
        analyzer.self_times_ns = self_time::compute_self_times(&analyzer);
        Ok(analyzer)
    }

    fn span_id_hex(&self, span: u32) -> String {
        hex::encode(self.spans[span as usize].id)
    }

    /// Returns the children that `span` waits for.
    fn awaited_children(&self, span: u32) -> impl Iterator<Item = u32> + '_ {
        let children = self.tree.children(span).iter().copied();
        children.filter(|child| self.relations[*child as usize].is_awaited())
    }

    /// Returns the first child of `call` that runs in the called process.
    fn find_callee(&self, call: u32) -> Option<&AnalyzedSpan> {
        let caller = &self.spans[call as usize];
        let children = self.tree.children(call).iter().map(|child| &self.spans[*child as usize]);
        children.into_iter().find(|child| child.is_called_by(caller))
    }

    fn self_time_owner(&self, span: u32) -> SelfTimeOwner {
        let caller = &self.spans[span as usize];
        match caller.kind {
            Kind::Client if self.find_callee(span).is_some_and(|callee| !callee.is_lost) => {
                SelfTimeOwner::Gap
            }
            Kind::Client | Kind::Producer => SelfTimeOwner::External,
            _ => SelfTimeOwner::Service,
        }
    }
}
