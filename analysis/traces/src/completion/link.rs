//! Arranges captures and application spans as a tree.
//!
//! The captures of one request on one connection are a *call*, and form a chain from the client to the server.
//! The chain starts below the span that sent the request, and the application's server span moves to its end.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};

use tricord_model::captures::is_capture_resource;
use tricord_model::{SpanRecord, protobuf};
use tricord_traceql::value::Kind;

use super::MAX_CAPTURES;
use super::capture::{
    CLOCK_TOLERANCE_NS, Capture, PROCESS_TOLERANCE_NS, SpanTimes, parent_id, parse_captures,
};
use super::span_forest::{EdgeReason, MAX_DEPTH, SpanForest};
use crate::union_find::UnionFind;

const SPAN_KIND: u32 = 6;

/// The ends of a chain of captures.
struct CapturedCall<'a> {
    first: &'a Capture,
    last: &'a Capture,
    /// The thread groups of `first` and `last`.
    client_thread: usize,
    server_thread: usize,
    header_span: Option<[u8; 8]>,
}

/// The call whose server made another call, and the evidence.
type UpstreamCall<'a> = Option<(&'a CapturedCall<'a>, EdgeReason)>;

impl CapturedCall<'_> {
    /// Returns the evidence that the server of this call made `inner` while it handled the request.
    fn evidence_for(&self, inner: &Self) -> Option<EdgeReason> {
        let (server, client) = (self.last, inner.first);
        let is_longer = server.times.duration_ns() > client.times.duration_ns();
        if !is_longer || !server.times.covers(client.times, CLOCK_TOLERANCE_NS) {
            return None;
        }
        let has_both_sides = server.is_server_side() && client.is_client_side();
        if has_both_sides
            && self.server_thread == inner.client_thread
            && server.times.covers(client.times, PROCESS_TOLERANCE_NS)
        {
            return Some(EdgeReason::SyscallTraceId);
        }
        // Concurrent calls of one client have the same request ID too. A gateway without an agent has no
        // captures on either side.
        let is_adjacent = if has_both_sides {
            server.has_same_owner(client)
        } else {
            !server.is_server_side() && !client.is_client_side()
        };
        if is_adjacent && server.has_same_request_id(client) {
            return Some(EdgeReason::RequestId);
        }
        (is_adjacent && self.has_same_header(inner)).then_some(EdgeReason::TraceHeader)
    }

    fn has_same_header(&self, other: &Self) -> bool {
        self.header_span.is_some() && self.header_span == other.header_span
    }
}

/// Links the captures among `spans`, and marks each span whose parent changed with the attribute
/// `tricord.inferred_parent`. Returns the spans sorted by start time, all with the trace ID of the first input span.
#[must_use]
pub fn link_captures(mut spans: Vec<SpanRecord>) -> Vec<SpanRecord> {
    let Some(trace_id) = spans.first().map(|span| span.trace_id) else { return spans };
    spans.sort_by_key(|span| (span.start_ns, span.span_id));
    let mut captures: Vec<Capture> = parse_captures(&spans).take(MAX_CAPTURES).collect();
    if captures.is_empty() {
        return spans;
    }
    captures.sort_by_key(|capture| (capture.position, Reverse(capture.times.duration_ns())));

    let mut forest = SpanForest::new(spans);
    let calls = build_chains(&mut forest, &captures);
    let upstream: Vec<UpstreamCall<'_>> = calls.iter().map(|call| find_upstream(&calls, call)).collect();
    attach_server_spans(&mut forest, &calls);
    let mut untraced = Vec::new();
    for (call, upstream) in calls.iter().zip(upstream) {
        match (call.header_span.and_then(|id| forest.find(id)), upstream) {
            // A proxy passed the header on.
            (_, Some((outer, reason))) if outer.has_same_header(call) => {
                forest.attach(call.first.index, outer.last.index, reason);
            }
            (Some(sender), _) => {
                // The header may have been captured only at a later point.
                forest.attach(call.first.index, sender, EdgeReason::TcpSequence);
                attach_root_span(&mut forest, sender, upstream);
            }
            (None, Some((outer, reason))) => untraced.push((call.first, outer.last.index, reason)),
            (None, None) => {}
        }
    }
    let senders = list_possible_senders(&forest, &calls);
    for (client, server, reason) in untraced {
        let sender = find_sender(&forest, &senders, server, client.times);
        forest.attach(client.index, sender, reason);
    }
    forest.into_spans(trace_id)
}

/// Returns a group number for each capture, such that directly or indirectly related captures share a group.
fn group_captures(captures: &[Capture], is_related: fn(&Capture, &Capture) -> bool) -> Vec<usize> {
    let mut groups = UnionFind::new(captures.len());
    for (index, capture) in (0..).zip(captures) {
        for (earlier, _) in (0..index).zip(captures).filter(|(_, other)| is_related(capture, other)) {
            groups.union(index, earlier);
        }
    }
    (0..captures.len() as u32).map(|index| groups.find(index) as usize).collect()
}

/// Makes each capture the child of the previous capture of its call. `captures` are sorted by position.
fn build_chains<'a>(forest: &mut SpanForest, captures: &'a [Capture]) -> Vec<CapturedCall<'a>> {
    let threads = group_captures(captures, Capture::is_same_thread);
    let groups = group_captures(captures, Capture::is_same_call);
    let mut calls: BTreeMap<usize, CapturedCall<'a>> = BTreeMap::new();
    for ((capture, thread), group) in captures.iter().zip(threads).zip(groups) {
        let extend = |call: &mut CapturedCall<'a>| {
            forest.attach(capture.index, call.last.index, EdgeReason::TcpSequence);
            (call.last, call.server_thread) = (capture, thread);
            call.header_span = call.header_span.or(capture.header_span);
        };
        calls.entry(group).and_modify(extend).or_insert(CapturedCall {
            first: capture,
            last: capture,
            client_thread: thread,
            server_thread: thread,
            header_span: capture.header_span,
        });
    }
    calls.into_values().collect()
}

/// Returns the call with the strongest evidence, and among those the innermost.
fn find_upstream<'a>(calls: &'a [CapturedCall<'a>], call: &CapturedCall<'a>) -> UpstreamCall<'a> {
    let others = calls.iter().filter(|outer| outer.first.index != call.first.index);
    let candidates = others.filter_map(|outer| Some((outer, outer.evidence_for(call)?)));
    candidates.min_by_key(|(outer, reason)| (*reason, outer.last.times.duration_ns()))
}

/// Moves each server span of an application to the end of the call that delivered its trace header. Proxies and
/// retries repeat a header, so the call with the most similar times is chosen.
fn attach_server_spans(forest: &mut SpanForest, calls: &[CapturedCall<'_>]) {
    let find_edge = |(index, span): (usize, &SpanRecord)| {
        let is_server = Kind::of_number(protobuf::number(&span.span, SPAN_KIND)) == Kind::Server;
        let header_span = parent_id(span).filter(|_| is_server && !is_capture_resource(&span.resource))?;
        let times = SpanTimes::new(span);
        let ends = calls.iter().filter(|call| call.header_span == Some(header_span)).map(|call| call.last);
        // The span may continue after the response was sent.
        let start = SpanTimes { end_ns: times.start_ns, ..times };
        let nearest = ends.filter(|end| end.times.covers(start, CLOCK_TOLERANCE_NS)).min_by_key(|end| {
            end.times
                .start_ns
                .abs_diff(times.start_ns)
                .saturating_add(end.times.end_ns.abs_diff(times.end_ns))
        })?;
        Some((index, nearest.index))
    };
    let edges: Vec<(usize, usize)> =
        forest.spans.iter().enumerate().filter_map(find_edge).take(MAX_CAPTURES).collect();
    for (server_span, capture) in edges {
        forest.attach(server_span, capture, EdgeReason::TraceHeader);
    }
}

/// If the process of `sender` started the trace, moves its root span below the request that it was handling.
fn attach_root_span(forest: &mut SpanForest, sender: usize, upstream: UpstreamCall<'_>) {
    let resource = &forest.spans[sender].resource;
    let top =
        forest.path_to_root(sender).take_while(|index| forest.spans[*index].resource == *resource).last();
    if let (Some(root), Some((outer, reason))) = (top, upstream)
        && forest.parent(root).is_none()
    {
        forest.attach(root, outer.last.index, reason);
    }
}

/// Returns the application spans that have no captured call yet, by their parent.
fn list_possible_senders(forest: &SpanForest, calls: &[CapturedCall<'_>]) -> HashMap<usize, Vec<usize>> {
    let with_call: HashSet<[u8; 8]> = calls.iter().filter_map(|call| call.header_span).collect();
    let mut children: HashMap<usize, Vec<usize>> = HashMap::new();
    for (index, span) in forest.spans.iter().enumerate() {
        if let Some(parent) = forest.parent(index)
            && !with_call.contains(&span.span_id)
            && !is_capture_resource(&span.resource)
        {
            children.entry(parent).or_default().push(index);
        }
    }
    children
}

/// Returns the span that sent a request without a trace header, such as a database query: the innermost span of
/// the process below the capture `server` that covers `times`, or else that capture.
fn find_sender(
    forest: &SpanForest,
    children: &HashMap<usize, Vec<usize>>,
    server: usize,
    times: SpanTimes,
) -> usize {
    let span_times = |index: usize| SpanTimes::new(&forest.spans[index]);
    let covering_child = |parent: &usize| {
        let covering = children.get(parent)?.iter().copied().filter(|child| {
            span_times(*child).covers(times, PROCESS_TOLERANCE_NS)
                && (*parent == server || forest.spans[*child].resource == forest.spans[*parent].resource)
        });
        covering.min_by_key(|child| (!span_times(*child).covers(times, 0), span_times(*child).duration_ns()))
    };
    std::iter::successors(Some(server), covering_child).take(MAX_DEPTH).last().unwrap_or(server)
}
