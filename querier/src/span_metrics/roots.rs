//! Attributes spans to the root span of their trace, for `by_trace_root`. The root usually arrives last, so
//! spans wait for it until the next period ends.

use std::sync::Arc;

use foldhash::HashMap;
use tricord_model::TraceId;

use super::durations::Example;
use super::labels::Key;

/// Maximum number of waiting spans per period. Additional spans are counted without their root.
const MAX_WAITING: usize = 1 << 20;

/// The service and the name of a trace's root span.
#[derive(Clone, Debug)]
pub(super) struct Root {
    pub(super) service: Arc<str>,
    pub(super) name: Key,
}

/// A span that waits for its root before it is counted.
#[derive(Debug)]
pub(super) struct Waiting {
    pub(super) key: Key,
    pub(super) span: Example,
    pub(super) bytes: u64,
}

/// The waiting spans and the root spans seen so far.
#[derive(Debug, Default)]
pub(super) struct Roots {
    now: Vec<Waiting>,
    before: Vec<Waiting>,
    /// The roots of the current period and the previous two.
    known: [HashMap<TraceId, Root>; 3],
}

impl Roots {
    /// Records the root span of a trace.
    pub(super) fn insert(&mut self, trace: TraceId, root: Root) {
        let [now, ..] = &mut self.known;
        now.insert(trace, root);
    }

    /// Queues a span to wait for its root. Returns the span if the queue is full.
    pub(super) fn wait(&mut self, span: Waiting) -> Option<Waiting> {
        if self.now.len() >= MAX_WAITING {
            return Some(span);
        }
        self.now.push(span);
        None
    }

    /// Ends the current period. Returns the spans of the previous period, each with its root if it is known.
    pub(super) fn end(&mut self) -> Vec<(Waiting, Option<Root>)> {
        let due = std::mem::replace(&mut self.before, std::mem::take(&mut self.now));
        let find = |span: &Waiting| self.known.iter().find_map(|known| known.get(&span.span.trace)).cloned();
        let due = due.into_iter().map(|span| (find(&span), span)).map(|(root, span)| (span, root)).collect();
        self.known.rotate_right(1);
        self.known[0].clear();
        due
    }

    pub(super) fn is_empty(&self) -> bool {
        self.now.is_empty() && self.before.is_empty()
    }
}
