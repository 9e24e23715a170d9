//! The interface between a search and its query language.

use std::borrow::Cow;

use tricord_fragment::trace::{MatchedSpan, TraceSummary};
use tricord_model::{SpanRecord, TraceId};
use tricord_storage as storage;
use tricord_storage::traces::{BlockPredicate, TraceRun};
use tricord_traceql::SpanFilter;
use tricord_traceql::ast::{Attribute, Intrinsic};
use tricord_traceql::spans::{SpanHeader, SpanSource, service_name};
use tricord_traceql::value::{Status, Value};

use super::super::batch::ScanBatch;
use super::super::projection::Projection;
use super::super::span_reader::block_predicate;

/// The criteria of a trace search.
pub(in super::super) trait TraceMatcher: Send + Sync {
    /// Returns the inclusive range of span start times to scan.
    fn range(&self) -> (u64, u64);

    /// Returns the maximum number of traces that the query requests.
    fn limit(&self) -> u32;

    /// Returns a filter that at least one span of every matching trace passes, or `None` if there is no such
    /// filter.
    fn prefilter(&self) -> Option<&SpanFilter>;

    /// Returns a predicate that at least one block of every matching trace satisfies.
    fn block_predicate(&self) -> BlockPredicate {
        block_predicate(self.prefilter())
    }

    /// Returns the attributes that [`TraceMatcher::evaluate`] reads.
    fn projection(&self) -> &Projection;

    /// Matches a trace's rows that pass the prefilter. Returns `None` if they do not make the trace a candidate.
    fn match_rows(
        &self,
        _batch: &mut ScanBatch<'_>,
        _rows: &[u32],
    ) -> Result<Option<SpanMatches>, storage::Error> {
        Ok(Some(SpanMatches::default()))
    }

    /// Returns those of `traces` that may match if they are complete in the batch, or `None` if all of them may.
    fn narrow_traces(
        &self,
        _batch: &ScanBatch<'_>,
        _traces: &[TraceRun],
    ) -> Result<Option<Vec<TraceRun>>, storage::Error> {
        Ok(None)
    }

    /// Called for each span of an assembled trace before the trace is evaluated.
    fn observe_span(&self, _span: &SpanRecord, _matches: &mut SpanMatches) {}

    /// Returns whether a trace can match through a span that starts outside the scanned range.
    fn can_match_outside_range(&self) -> bool {
        false
    }

    /// Returns `false` if every candidate matches and the result needs only its ID and start time.
    fn needs_evaluation(&self) -> bool {
        true
    }

    /// Returns the summary of a trace, or `None` if the trace does not match.
    fn evaluate(&self, id: &TraceId, spans: &dyn SpanSource, matches: SpanMatches) -> Option<TraceSummary>;
}

/// The spans of a trace that satisfy the span-level conditions.
#[derive(Default)]
pub(in super::super) struct SpanMatches {
    pub(super) total: u32,
    /// The earliest matching spans, ordered by start time and ID.
    pub(super) earliest: Vec<MatchedSpan>,
}

impl SpanMatches {
    /// Counts a matching span. If it is among the `max_spans` earliest, stores the result of `build`.
    pub(super) fn add(&mut self, span: &SpanRecord, max_spans: usize, build: impl FnOnce() -> MatchedSpan) {
        self.total = self.total.saturating_add(1);
        let key = (span.start_ns, span.span_id);
        let index = self.earliest.partition_point(|other| (other.start_ns, other.span_id) <= key);
        if index < max_spans {
            self.earliest.insert(index, build());
            self.earliest.truncate(max_spans);
        }
    }
}

/// Builds the query-independent fields of a trace summary. Returns `None` if the trace has no spans because
/// they were deleted since the scan.
pub(in super::super) fn summarize_trace(id: &TraceId, spans: &dyn SpanSource) -> Option<TraceSummary> {
    let headers: Vec<SpanHeader> = (0..spans.span_count()).map(|index| spans.header(index)).collect();
    let service = service_name();
    let name = Attribute::Intrinsic(Intrinsic::Name);
    let status = Attribute::Intrinsic(Intrinsic::Status);

    TraceSummary::from_spans(
        id.0,
        &headers,
        |index| read_text(spans, index, &service),
        |index| read_text(spans, index, &name),
        |index| matches!(spans.values(index, &status, 0).items.first(), Some(Value::Status(Status::Error))),
    )
}

fn read_text<'a>(spans: &'a dyn SpanSource, index: usize, attribute: &Attribute) -> Cow<'a, str> {
    match spans.values(index, attribute, 0).items.into_iter().next() {
        Some(Value::Text(text)) => text,
        _ => Cow::Borrowed(""),
    }
}
