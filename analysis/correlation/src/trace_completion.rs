//! Loads the DeepFlow captures that belong to a trace. [`tricord_trace_analysis::completion`] links them.

mod search;

use tricord_engine::Error;
use tricord_model::SpanRecord;
use tricord_trace_analysis::completion::repair_and_link;

use crate::session::CorrelationSession;
pub(crate) use search::find_trace_by_request_id;

/// Up to this number of spans are compared on the async threads.
const MAX_INLINE_COMPARED_SPANS: usize = 100;

/// Adds the related captures to one repaired trace, and links them as [`repair_and_link`] does. A reached limit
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
