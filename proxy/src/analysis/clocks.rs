//! Clocks of services differ. A span that another process has called and that cannot have been when it says is moved, and
//! what hangs below it with it.

use std::collections::HashMap;

use foldhash::fast::RandomState;

use super::spans::{Span, Text};
use super::tree::Tree;
use super::waits::is_slight;
use tricord_traceql::value::Kind;

/// How far the clocks of services are off, as calls of them tell that hang below the main span.
pub(super) type Clocks = HashMap<Text, i64, RandomState>;

/// Finds the clocks of all services that something tells of.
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

/// Moves spans whose clocks differ from their callers'. `clocks` tells of those whose callers are lost.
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
                // Below anything but a call it is by guess, which tells nothing of its clock.
                let is_answer = parent.kind == Kind::Client;
                shift_ns + if is_answer { shift(&parent, &span.moved(shift_ns)) } else { 0 }
            }
            Some(parent) => by_clock(span).unwrap_or(parent.shifted_ns),
        };
        *span = span.moved(shift_ns);
    }
}

/// What is to be added to the times of a span that `caller` has called.
fn shift(caller: &Span, span: &Span) -> i64 {
    let (room_ns, late_ns) = (caller.duration_ns() - span.duration_ns(), span.end_ns - caller.end_ns);
    // Whoever has got an answer has waited for it; who has not may have given up.
    let answers = span.kind == Kind::Server || span.is_lost;
    let has_answer = caller.kind == Kind::Client && answers && !caller.is_failed();
    let is_early = span.start_ns < caller.start_ns;
    let is_late = has_answer && room_ns >= 0 && !is_slight(late_ns, span.duration_ns());
    match span.kind {
        _ if !is_early && !is_late => 0,
        // It lay in a queue for nobody knows how long.
        Kind::Consumer => caller.start_ns - span.start_ns,
        // The way there takes as long as the way back, as far as anybody knows.
        _ => caller.start_ns + room_ns.max(0) / 2 - span.start_ns,
    }
}
