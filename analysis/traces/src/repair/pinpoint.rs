//! Finds the parents of Pinpoint span events. An agent sends the finished events of a long request in chunks,
//! so an event can arrive before the event that called it.

use std::borrow::Cow;

use tricord_model::{SpanRecord, protobuf};

use super::{SCOPE_NAME, SPAN_ATTRIBUTES, set_inferred_parent};

/// The position of an event in its call stack. Events sort by call stack, and then in start order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct StackPosition<'a> {
    root: Cow<'a, str>,
    sequence: i64,
    depth: i64,
    is_parent_unknown: bool,
    index: usize,
}

pub(super) fn is_pinpoint_span(span: &SpanRecord) -> bool {
    protobuf::text(&span.scope, SCOPE_NAME) == "pinpoint"
}

fn read_position(index: usize, span: &SpanRecord) -> Option<StackPosition<'_>> {
    let attribute = |key: &str| protobuf::attribute_text(&span.span, SPAN_ATTRIBUTES, key);
    Some(StackPosition {
        root: attribute("pinpoint.event.root")?,
        sequence: attribute("pinpoint.event.sequence")?.parse().ok()?,
        depth: attribute("pinpoint.event.depth")?.parse().ok()?,
        is_parent_unknown: attribute("pinpoint.event.parent_unknown").is_some(),
        index,
    })
}

/// Attaches each event with an unknown parent to the nearest earlier event that has a lower depth.
pub(super) fn attach_events(spans: &mut [SpanRecord]) {
    for (index, parent) in find_parents(spans) {
        set_inferred_parent(&mut spans[index], parent, "pinpoint_depth");
    }
}

fn find_parents(spans: &[SpanRecord]) -> Vec<(usize, [u8; 8])> {
    let candidates = spans.iter().enumerate().filter(|(_, span)| is_pinpoint_span(span));
    let mut events: Vec<_> = candidates.filter_map(|(index, span)| read_position(index, span)).collect();
    events.sort_unstable();
    let mut parents = Vec::new();
    for events in events.chunk_by(|left, right| left.root == right.root) {
        let mut stack: Vec<&StackPosition<'_>> = Vec::new();
        for event in events {
            stack.truncate(stack.partition_point(|caller| caller.depth < event.depth));
            if let Some(caller) = stack.last().filter(|_| event.is_parent_unknown) {
                parents.push((event.index, spans[caller.index].span_id));
            }
            stack.push(event);
        }
    }
    parents
}
