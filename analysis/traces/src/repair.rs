//! Corrects the parents in a loaded trace, if that requires spans that arrived separately.
//!
//! A span that is its own parent becomes a root, `shared_ids` separates the two spans of a Zipkin call, `pinpoint`
//! restores call stacks that were split over several messages, and `rpc_id` reconnects the spans whose parents were
//! lost. Each repair is a pure function of the spans. Nothing is stored, and the other spans keep their bytes.

mod pinpoint;
mod rpc_id;
mod shared_ids;
#[cfg(test)]
mod tests;

use foldhash::HashSet;
use tricord_engine::Error;
use tricord_engine::resources::QueryResources;
use tricord_engine::traceql::LoadedTrace;
use tricord_model::span_edit::SpanEdit;
use tricord_model::{SpanRecord, protobuf};
use tricord_runtime::{MemoryBudget, blocking_when};

use crate::analysis::MAX_INLINE_SPANS;

/// The span attribute that marks an inferred parent. Its value names the evidence.
pub(crate) const INFERRED_PARENT: &str = "tricord.inferred_parent";
/// The approximate memory for a span's index entries and placeholder, in addition to its changed copy.
const BYTES_PER_SPAN: usize = 1024;
const NO_PARENT: [u8; 8] = [0; 8];

/// Protobuf field numbers in OTLP messages.
const SCOPE_NAME: u32 = 1;
const SPAN_PARENT_ID: u32 = 4;
const SPAN_KIND: u32 = 6;
const SPAN_ATTRIBUTES: u32 = 9;

/// Repairs a trace, and adds the memory that this takes to its reservation. An empty `rpc_id_attribute` disables
/// the repair by RpcID.
///
/// # Errors
/// Fails if the memory budget is exhausted.
#[tricord_runtime::boxed_future]
pub async fn repair_trace(
    (mut trace, mut memory): (LoadedTrace, QueryResources),
    rpc_id_attribute: &str,
    budget: &MemoryBudget,
) -> Result<(LoadedTrace, QueryResources), Error> {
    // The spans that a truncated trace omits are not lost.
    let attribute = if trace.omitted_spans == 0 { rpc_id_attribute.to_owned() } else { String::new() };
    let has_repeated_ids = shared_ids::has_repeated_ids(&trace.spans);
    let may_change = |span: &&SpanRecord| {
        has_repeated_ids
            || is_own_parent(span)
            || pinpoint::is_pinpoint_span(span)
            || rpc_id::read_path(span, &attribute).is_some()
    };
    let bytes: usize =
        trace.spans.iter().filter(may_change).map(|span| span.span.len() + BYTES_PER_SPAN).sum();
    if bytes == 0 {
        return Ok((trace, memory));
    }
    let mut repair_memory = QueryResources::default();
    repair_memory.resize((bytes + size_of_val(trace.spans.as_slice())) as u64, budget)?;
    memory.join(repair_memory);
    let is_large = trace.spans.len() > MAX_INLINE_SPANS;
    let work = move || {
        repair_spans(&mut trace.spans, &attribute);
        (trace, memory)
    };
    Ok(blocking_when(is_large, work).await)
}

pub(crate) fn repair_spans(spans: &mut Vec<SpanRecord>, rpc_id_attribute: &str) {
    clear_self_parents(spans);
    shared_ids::separate(spans);
    pinpoint::attach_events(spans);
    rpc_id::attach_orphans(spans, rpc_id_attribute);
}

fn clear_self_parents(spans: &mut [SpanRecord]) {
    // A server span may share the ID of the client span that is its parent.
    let other_ids: HashSet<[u8; 8]> =
        spans.iter().filter(|span| !is_own_parent(span)).map(|span| span.span_id).collect();
    let mut edit = SpanEdit::default();
    edit.parent_id = Some(NO_PARENT);
    for span in spans.iter_mut().filter(|span| !other_ids.contains(&span.span_id)) {
        span.span = edit.apply(&span.span).into();
    }
}

/// Returns the parent ID, or [`NO_PARENT`]. It does not read the fields after it.
fn parent_id(span: &SpanRecord) -> [u8; 8] {
    let field = protobuf::messages(&span.span, SPAN_PARENT_ID).next();
    field.and_then(|id| id.try_into().ok()).unwrap_or(NO_PARENT)
}

fn is_own_parent(span: &SpanRecord) -> bool {
    parent_id(span) == span.span_id
}

fn set_inferred_parent(span: &mut SpanRecord, parent: [u8; 8], evidence: &str) {
    if parent_id(span) != parent {
        let mut edit = SpanEdit::default();
        edit.parent_id = Some(parent);
        edit.add_attribute(INFERRED_PARENT, evidence);
        span.span = edit.apply(&span.span).into();
    }
}
