//! Clock skew correction. If the times of a called span are impossible given the times of its caller, the
//! span is shifted together with its descendants.

use std::collections::HashMap;

use foldhash::fast::RandomState;
use tricord_traceql::value::Kind;

use super::parent_relation::is_negligible_overlap;
use super::spans::{AnalyzedSpan, StringId};
use super::tree::SpanTree;

/// The nanoseconds to add to the timestamps of each service.
pub(super) type ClockOffsets = HashMap<StringId, i64, RandomState>;

/// Estimates each service's clock offset as the median shift of its spans in the main span's tree.
pub(super) fn estimate_offsets(spans: &[AnalyzedSpan], tree: &SpanTree) -> ClockOffsets {
    let mut aligned = spans.to_vec();
    correct_skew(&mut aligned, tree, &ClockOffsets::default());
    let mut is_in_main_tree = vec![false; spans.len()];
    let mut shifts: HashMap<StringId, Vec<i64>, RandomState> = HashMap::default();
    for index in &tree.order {
        let parent = tree.parent(*index);
        is_in_main_tree[*index as usize] =
            parent.map_or(tree.roots.first() == Some(index), |parent| is_in_main_tree[parent as usize]);
        if is_in_main_tree[*index as usize] {
            let span = &aligned[*index as usize];
            shifts.entry(span.clock_service).or_default().push(span.shifted_ns);
        }
    }
    let median = |(service, mut shifts): (StringId, Vec<i64>)| {
        let half = shifts.len() / 2;
        (service, *shifts.select_nth_unstable(half).1)
    };
    shifts.into_iter().map(median).collect()
}

/// Shifts spans whose clock differs from their caller's. `offsets` supplies the shift for lost spans and
/// their children.
pub(super) fn correct_skew(spans: &mut [AnalyzedSpan], tree: &SpanTree, offsets: &ClockOffsets) {
    for index in &tree.order {
        let parent = tree.parent(*index).map(|parent| spans[parent as usize]);
        let span = &mut spans[*index as usize];
        let known_offset = |span: &AnalyzedSpan| offsets.get(&span.clock_service).copied();
        let shift_ns = match parent {
            None if span.is_lost => known_offset(span).unwrap_or(0),
            None => 0,
            Some(parent) if span.is_on_same_host(&parent) => parent.shifted_ns,
            Some(parent) if !parent.is_lost && !span.is_lost => {
                if span.is_called_by(&parent) {
                    skew_correction_ns(&parent, span)
                } else {
                    parent.shifted_ns
                }
            }
            Some(parent) if span.clock_service == parent.clock_service => parent.shifted_ns,
            Some(parent) if span.is_lost => {
                let shift_ns = known_offset(span).unwrap_or(0);
                // Unless the parent is a client span, the lost span's position in the tree is only a guess
                // and reveals nothing about its clock.
                let is_callee = parent.kind == Kind::Client;
                shift_ns + if is_callee { skew_correction_ns(&parent, &span.shifted_by(shift_ns)) } else { 0 }
            }
            Some(parent) => known_offset(span).unwrap_or(parent.shifted_ns),
        };
        *span = span.shifted_by(shift_ns);
    }
}

/// Returns the nanoseconds to add to the times of `span`, which was called by `caller`.
fn skew_correction_ns(caller: &AnalyzedSpan, span: &AnalyzedSpan) -> i64 {
    let (slack_ns, late_ns) = (caller.duration_ns() - span.duration_ns(), span.end_ns - caller.end_ns);
    // A client that received a response must have waited for the server. A failed client may have timed out
    // earlier.
    let is_server = span.kind == Kind::Server || span.is_lost;
    let got_response = caller.kind == Kind::Client && is_server && !caller.is_failed();
    let is_early = span.start_ns < caller.start_ns;
    let is_late = got_response && slack_ns >= 0 && !is_negligible_overlap(late_ns, span.duration_ns());
    match span.kind {
        _ if !is_early && !is_late => 0,
        // The time spent in the queue is unknown.
        Kind::Consumer => caller.start_ns - span.start_ns,
        // Assume that the request and the response spent the same time in transit.
        _ => caller.start_ns + slack_ns.max(0) / 2 - span.start_ns,
    }
}
