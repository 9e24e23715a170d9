//! Classifies each span by whether its parent waits for it.

use tricord_traceql::value::Kind;

use super::spans::Span;
use super::tree::Tree;

/// The relationship between a span and its parent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bond {
    /// The parent waits until the span ends.
    Waited,
    /// The parent is a client that stops waiting before the span ends.
    GivenUp,
    /// The span consumes a message from a queue.
    Message,
    /// The span continues after its parent has ended.
    Outlives,
    /// The span has no parent.
    Top,
}

impl Bond {
    /// Returns whether the parent spent time waiting for the span.
    pub(super) fn is_waited_for(self) -> bool {
        matches!(self, Self::Waited | Self::GivenUp)
    }
}

/// Returns whether an overlap is small enough to be measurement error: at most 5% of the span's duration.
pub(super) fn is_slight(overlap_ns: i64, duration_ns: i64) -> bool {
    overlap_ns <= duration_ns / 20
}

/// Returns the relationship of every span to its parent, by span index.
pub(super) fn bonds(spans: &[Span], tree: &Tree) -> Vec<Bond> {
    let bond = |(at, span): (u32, &Span)| {
        tree.parent(at).map_or(Bond::Top, |parent| bond(&spans[parent as usize], span))
    };
    (0..).zip(spans).map(bond).collect()
}

fn bond(parent: &Span, span: &Span) -> Bond {
    if span.kind == Kind::Consumer {
        return Bond::Message;
    }
    if parent.is_lost || is_slight(span.end_ns - parent.end_ns, span.duration_ns()) {
        return Bond::Waited;
    }
    let answers = parent.kind == Kind::Client && span.kind == Kind::Server;
    if answers && span.start_ns < parent.end_ns { Bond::GivenUp } else { Bond::Outlives }
}
