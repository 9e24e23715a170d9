//! Clock skew correction. If the times of a called span are impossible given the times of its caller, the
//! span is shifted together with its descendants.

use std::collections::HashMap;

use foldhash::fast::RandomState;

use super::spans::{Span, Text};
use super::tree::Tree;
use super::waits::is_slight;
use tricord_traceql::value::Kind;

/// The nanoseconds to add to the timestamps of each service.
pub(super) type Clocks = HashMap<Text, i64, RandomState>;

/// Estimates each service's clock offset as the median shift of its spans in the main span's tree.
pub(super) fn clocks(spans: &[Span], tree: &Tree) -> Clocks {
    let mut aligned = spans.to_vec();
    align(&mut aligned, tree, &Clocks::default());
    let mut is_known = vec![false; spans.len()];
    let mut shifts: HashMap<Text, Vec<i64>, RandomState> = HashMap::default();
    for at in &tree.order {
        let parent = tree.parent(*at);
        is_known[*at as usize] =
            parent.map_or(tree.tops.first() == Some(at), |parent| is_known[parent as usize]);
        if is_known[*at as usize] {
            let span = &aligned[*at as usize];
            shifts.entry(span.clock).or_default().push(span.shifted_ns);
        }
    }
    let middle = |(service, mut shifts): (Text, Vec<i64>)| {
        let half = shifts.len() / 2;
        (service, *shifts.select_nth_unstable(half).1)
    };
    shifts.into_iter().map(middle).collect()
}

/// Shifts spans whose clock differs from their caller's. `offsets` supplies the shift for lost spans and
/// their children.
pub(super) fn align(spans: &mut [Span], tree: &Tree, clocks: &Clocks) {
    for at in &tree.order {
        let parent = tree.parent(*at).map(|parent| spans[parent as usize]);
        let span = &mut spans[*at as usize];
        let by_clock = |span: &Span| clocks.get(&span.clock).copied();
        let shift_ns = match parent {
            None if span.is_lost => by_clock(span).unwrap_or(0),
            None => 0,
            Some(parent) if span.is_on_same_host(&parent) => parent.shifted_ns,
            Some(parent) if !parent.is_lost && !span.is_lost => match span.is_called_by(&parent) {
                true => shift(&parent, span),
                false => parent.shifted_ns,
            },
            Some(parent) if span.clock == parent.clock => parent.shifted_ns,
            Some(parent) if span.is_lost => {
                let shift_ns = by_clock(span).unwrap_or(0);
                // Unless the parent is a client span, the placement is only a guess and reveals nothing about
                // the clock.
                let is_answer = parent.kind == Kind::Client;
                shift_ns + if is_answer { shift(&parent, &span.moved(shift_ns)) } else { 0 }
            }
            Some(parent) => by_clock(span).unwrap_or(parent.shifted_ns),
        };
        *span = span.moved(shift_ns);
    }
}

/// Returns the nanoseconds to add to the times of `span`, which was called by `caller`.
fn shift(caller: &Span, span: &Span) -> i64 {
    let (room_ns, late_ns) = (caller.duration_ns() - span.duration_ns(), span.end_ns - caller.end_ns);
    // A client that received a response must have waited for the server. A failed client may have timed out
    // earlier.
    let answers = span.kind == Kind::Server || span.is_lost;
    let has_answer = caller.kind == Kind::Client && answers && !caller.is_failed();
    let is_early = span.start_ns < caller.start_ns;
    let is_late = has_answer && room_ns >= 0 && !is_slight(late_ns, span.duration_ns());
    match span.kind {
        _ if !is_early && !is_late => 0,
        // The time spent in the queue is unknown.
        Kind::Consumer => caller.start_ns - span.start_ns,
        // Assume that the request and the response spent the same time in transit.
        _ => caller.start_ns + room_ns.max(0) / 2 - span.start_ns,
    }
}
