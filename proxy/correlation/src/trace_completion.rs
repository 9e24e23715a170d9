//! Completes a trace with the network and system spans that DeepFlow captured.
//!
//! DeepFlow records a *capture* of a request at every point that it observes: in the client and server processes,
//! and on the network interfaces between them. Captures of a request with a trace header are siblings in that
//! trace. Every other capture is a separate trace, on any shard.
//!
//! `search` finds the related captures in rounds, by the keys and rules in `capture`. `link` then computes their
//! parents as a pure function of the spans. Nothing is stored.

mod capture;
mod link;
mod search;
mod span_forest;
#[cfg(test)]
mod tests;

use tricord_model::SpanRecord;
use tricord_proxy_engine::Error;

use crate::session::CorrelationSession;
use crate::trace_repair::repair_spans;
pub use link::link_captures;
pub(crate) use search::find_trace_by_request_id;

/// The maximum number of captures that are linked. It bounds the pairwise comparisons.
const MAX_CAPTURES: usize = 1000;
/// Up to this number of spans are compared on the async threads.
const MAX_INLINE_COMPARED_SPANS: usize = 100;

/// Adds the related captures to one repaired trace, and links them as [`link_captures`] does. A reached limit
/// becomes a warning of the session. The caller must not hold a query permit.
///
/// # Errors
/// Fails on a timeout, if the memory budget is exhausted, or if a shard is missing and partial results are not
/// allowed.
#[tricord_runtime::boxed_future]
pub async fn complete_trace(
    session: &CorrelationSession<'_>,
    spans: Vec<SpanRecord>,
    rpc_id_attribute: &str,
) -> Result<Vec<SpanRecord>, Error> {
    let (repaired_count, attribute) = (spans.len(), rpc_id_attribute.to_owned());
    let spans = Box::pin(search::add_related_spans(session, spans)).await?;
    let is_large = spans.len() > MAX_INLINE_COMPARED_SPANS;
    Ok(tricord_runtime::blocking_when(is_large, move || repair_and_link(spans, repaired_count, &attribute))
        .await)
}

/// Repairs the spans that the search appended, which may include an application trace, and links all spans.
fn repair_and_link(
    mut spans: Vec<SpanRecord>,
    repaired_count: usize,
    rpc_id_attribute: &str,
) -> Vec<SpanRecord> {
    let mut added = spans.split_off(repaired_count);
    repair_spans(&mut added, rpc_id_attribute);
    spans.extend(added);
    link_captures(spans)
}
