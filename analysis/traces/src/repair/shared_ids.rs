//! Gives a new ID to each server span that shares the ID of its client span, because trace viewers need distinct IDs.

use foldhash::HashSet;
use tricord_engine::merge::trace::read_header;
use tricord_model::span_edit::SpanEdit;
use tricord_model::{SpanRecord, agent_ids};
use tricord_traceql::spans::{SpanHeader, find_parents};

use super::INFERRED_PARENT;

pub(super) fn has_repeated_ids(spans: &[SpanRecord]) -> bool {
    let mut ids = HashSet::default();
    spans.iter().any(|span| !ids.insert(span.span_id))
}

/// Rewrites the IDs so that they describe the tree that TraceQL uses.
pub(super) fn separate(spans: &mut [SpanRecord]) {
    if !has_repeated_ids(spans) {
        return;
    }

    let headers: Vec<SpanHeader> = spans.iter().map(read_header).collect();
    let parents = find_parents(&headers);
    let new_id = |index: usize| {
        let header = &headers[index];
        let parent = &headers[parents[index]? as usize];
        let is_shared = header.is_server && parent.is_client && parent.id == header.id;
        // If a proxy retries a call, several server spans have its ID.
        is_shared.then(|| {
            agent_ids::span_id(&[&header.id, &header.start_ns.to_be_bytes(), &header.end_ns.to_be_bytes()])
        })
    };

    for (index, span) in spans.iter_mut().enumerate() {
        let mut edit = SpanEdit::default();
        edit.parent_id = parents[index].and_then(|parent| new_id(parent as usize));
        if let Some(id) = new_id(index) {
            edit.span_id = Some(id);
            edit.parent_id = Some(span.span_id);
            edit.add_attribute(INFERRED_PARENT, "shared_id");
            span.span_id = id;
        }

        if edit.parent_id.is_some() {
            span.span = edit.apply(&span.span).into();
        }
    }
}
