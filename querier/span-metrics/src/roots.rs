//! Attributes spans to the root span of their trace, for `by_trace_root`. The root usually arrives last, so
//! spans wait for it until the next period ends.

use std::sync::Arc;

use foldhash::HashMap;
use tricord_model::TraceId;

use super::durations::ExemplarSpan;
use super::edge_key::GraphNode;
use super::labels::LabelKey;

/// Maximum number of waiting spans per period. Additional spans are counted without their root.
const MAX_PENDING_SPANS: usize = 1 << 20;

/// The service and the name of a trace's root span.
#[derive(Clone, Debug)]
pub(super) struct RootSpan {
    pub(super) service: Arc<GraphNode>,
    pub(super) name: LabelKey,
}

/// A span that waits for its root before it is counted.
#[derive(Debug)]
pub(super) struct PendingSpan {
    pub(super) key: LabelKey,
    pub(super) span: ExemplarSpan,
    pub(super) bytes: u64,
}

/// The waiting spans and the root spans seen so far.
#[derive(Debug, Default)]
pub(super) struct RootResolver {
    current: Vec<PendingSpan>,
    previous: Vec<PendingSpan>,
    /// The roots of the current period and the previous two.
    roots_by_period: [HashMap<TraceId, RootSpan>; 3],
}

impl RootResolver {
    /// Records the root span of a trace.
    pub(super) fn insert(&mut self, trace: TraceId, root: RootSpan) {
        let [current, ..] = &mut self.roots_by_period;
        current.insert(trace, root);
    }

    /// Queues a span to wait for its root. Returns the span if the queue is full.
    pub(super) fn defer(&mut self, span: PendingSpan) -> Option<PendingSpan> {
        if self.current.len() >= MAX_PENDING_SPANS {
            return Some(span);
        }
        self.current.push(span);
        None
    }

    /// Ends the current period. Returns the spans of the previous period, each with its root if it is known.
    pub(super) fn end_period(&mut self) -> Vec<(PendingSpan, Option<RootSpan>)> {
        let due = std::mem::replace(&mut self.previous, std::mem::take(&mut self.current));
        let find = |span: &PendingSpan| {
            self.roots_by_period.iter().find_map(|roots| roots.get(&span.span.trace)).cloned()
        };
        let due = due.into_iter().map(|span| (find(&span), span)).map(|(root, span)| (span, root)).collect();
        self.roots_by_period.rotate_right(1);
        self.roots_by_period[0].clear();
        due
    }

    pub(super) fn is_empty(&self) -> bool {
        self.current.is_empty() && self.previous.is_empty()
    }
}
