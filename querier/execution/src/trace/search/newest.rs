//! The result of a search in progress.

use std::collections::{BTreeMap, HashSet};

use tricord_fragment::trace::{MatchedSpan, TraceSummary};
use tricord_model::{ShardId, TraceId};

/// Maximum number of deferred traces per requested trace. A deferred trace does not raise the minimum start, so
/// without a limit a search that finds only such traces could not skip anything.
const DEFERRED_TRACES_PER_RESULT: usize = 4;

/// A candidate that must be assembled from several blocks before it can be evaluated.
pub(in super::super) struct DeferredTrace {
    /// The shards of the batch that found the trace.
    pub(in super::super) shards: Vec<ShardId>,
    pub(super) id: TraceId,
    /// The start of the earliest known span. The trace may start earlier.
    pub(super) start_ns: u64,
    /// The range of span start times to read.
    pub(super) span_range: (u64, u64),
    /// Whether the root span may start before `span_range`.
    pub(super) may_have_older_root: bool,
}

/// The newest traces, up to the limit. Traces with equal start times are ordered by ID.
#[derive(Default)]
pub(super) struct NewestTraces {
    max_traces: usize,
    pub(super) traces: Vec<TraceSummary>,
    /// The estimated size of `traces`.
    pub(super) bytes: u64,
    deferred: BTreeMap<(u64, TraceId), DeferredTrace>,
    /// The traces that were ever added or deferred, so that a trace in several blocks is assembled only once.
    seen: HashSet<TraceId>,
}

impl NewestTraces {
    pub(super) fn new(max_traces: usize) -> Self {
        Self { max_traces, ..Self::default() }
    }

    /// Returns the start time below which no trace can enter the result.
    pub(super) fn min_start_ns(&self) -> u64 {
        if self.traces.len() < self.max_traces {
            return 0;
        }
        self.traces.last().map_or(u64::MAX, |last| last.start_ns)
    }

    pub(super) fn add(&mut self, trace: TraceSummary) {
        // Passes read a shard at different times. If a span arrives in between, one pass can evaluate a trace from
        // its only block after the other has deferred it.
        let is_new = self.seen.insert(TraceId(trace.trace_id));
        if !is_new && self.traces.iter().any(|other| other.trace_id == trace.trace_id) {
            return;
        }

        let order = |other: &TraceSummary| {
            other.start_ns.cmp(&trace.start_ns).reverse().then(other.trace_id.cmp(&trace.trace_id))
        };
        let index = self.traces.partition_point(|other| order(other).is_lt());
        self.bytes += estimate_size(&trace);
        self.traces.insert(index, trace);

        let len = self.max_traces.min(self.traces.len());
        self.bytes -= self.traces.drain(len..).map(|trace| estimate_size(&trace)).sum::<u64>();

        let min_start_ns = self.min_start_ns();
        while self.deferred.first_key_value().is_some_and(|(_, trace)| trace.start_ns < min_start_ns) {
            self.deferred.pop_first();
        }
    }

    /// Queues a trace for assembly, unless it is already known or too old. Returns it if the queue is full.
    pub(super) fn defer(&mut self, trace: DeferredTrace) -> Option<DeferredTrace> {
        if trace.start_ns < self.min_start_ns() || !self.seen.insert(trace.id) {
            return None;
        }
        if self.deferred.len() >= self.max_traces * DEFERRED_TRACES_PER_RESULT {
            return Some(trace);
        }

        self.deferred.insert((trace.start_ns, trace.id), trace);
        None
    }

    /// Removes and returns the newest deferred trace.
    pub(super) fn pop_deferred(&mut self) -> Option<DeferredTrace> {
        self.deferred.pop_last().map(|(_, trace)| trace)
    }
}

/// Estimates the size of a trace summary in a response, in bytes.
fn estimate_size(trace: &TraceSummary) -> u64 {
    let span_bytes =
        |span: &MatchedSpan| 100 + span.name.len() + span.attributes.iter().map(Vec::len).sum::<usize>();
    let sets = trace.sets.iter().flat_map(|set| &set.spans);
    (200 + trace.matched.iter().chain(sets).map(span_bytes).sum::<usize>()) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trace_that_two_passes_find_is_returned_once() {
        let mut newest = NewestTraces::new(2);
        for (id, start_ns) in [(1, 10), (2, 30), (2, 20)] {
            newest.add(TraceSummary { trace_id: [id; 16], start_ns, ..TraceSummary::default() });
        }

        let ids: Vec<u8> = newest.traces.iter().map(|trace| trace.trace_id[0]).collect();
        assert_eq!(ids, [2, 1]);
    }
}
