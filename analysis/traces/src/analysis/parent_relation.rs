//! Classifies each span by whether its parent waits for it.

use tricord_traceql::value::Kind;

use super::spans::AnalyzedSpan;
use super::tree::SpanTree;

/// The relationship between a span and its parent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ParentRelation {
    /// The parent waits until the span ends.
    Awaited,
    /// The parent is a client that stops waiting before the span ends.
    Abandoned,
    /// The span consumes a message from a queue.
    Message,
    /// The span continues after its parent has ended.
    Outlives,
    /// The span has no parent.
    Root,
}

impl ParentRelation {
    /// Returns whether the parent spent time waiting for the span.
    pub(super) fn is_awaited(self) -> bool {
        matches!(self, Self::Awaited | Self::Abandoned)
    }
}

/// Returns whether an overlap is small enough to be measurement error: at most 5% of the span's duration.
pub(super) fn is_negligible_overlap(overlap_ns: i64, duration_ns: i64) -> bool {
    overlap_ns <= duration_ns / 20
}

/// Returns the relationship of every span to its parent, by span index.
pub(super) fn classify_spans(spans: &[AnalyzedSpan], tree: &SpanTree) -> Vec<ParentRelation> {
    let classify = |(index, span): (u32, &AnalyzedSpan)| {
        tree.parent(index).map_or(ParentRelation::Root, |parent| classify_span(&spans[parent as usize], span))
    };
    (0..).zip(spans).map(classify).collect()
}

fn classify_span(parent: &AnalyzedSpan, span: &AnalyzedSpan) -> ParentRelation {
    if span.kind == Kind::Consumer {
        return ParentRelation::Message;
    }
    if parent.is_lost || is_negligible_overlap(span.end_ns - parent.end_ns, span.duration_ns()) {
        return ParentRelation::Awaited;
    }
    let is_client_server_pair = parent.kind == Kind::Client && span.kind == Kind::Server;
    if is_client_server_pair && span.start_ns < parent.end_ns {
        ParentRelation::Abandoned
    } else {
        ParentRelation::Outlives
    }
}
