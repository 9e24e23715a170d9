//! Looks up the spans of the traces that a profile query selects, because many profilers record only span IDs.

use tricord_fragment::trace::TraceById;
use tricord_fragment::{FragmentBody, PartialBody};
use tricord_model::TraceId;
use tricord_profile::ProfileSelector;

use super::MAX_DERIVED_ITEMS;
use crate::context::QueryContext;
use crate::engine::Engine;
use crate::error::Error;
use crate::lookup::LookupResult;
use crate::resources::QueryResources;
use crate::scatter::{ReplicaSelection, ShardSelection};
use crate::tenant_fanout::fetch;

/// Sets [`ProfileSelector::trace_span_ids`], and returns a selected trace that is not stored, if there is one.
/// The result holds no permit.
pub(super) async fn add_trace_spans(
    engine: &Engine,
    context: &QueryContext,
    selector: &mut ProfileSelector,
) -> Result<LookupResult<Option<TraceId>>, Error> {
    let mut result = LookupResult { value: None, missing: Vec::new(), resources: QueryResources::default() };
    if selector.trace_ids.is_empty() {
        return Ok(result);
    }

    context.single_tenant()?;
    let _permit = engine.admit(context).await?;
    for trace_id in selector.trace_ids.clone() {
        let id = TraceId(trace_id);
        let body = FragmentBody::TraceById(TraceById { trace_id, start_ns: 0, end_ns: 0 });
        let scattered =
            fetch(engine, context, ShardSelection::Trace(id), ReplicaSelection::Few, body).await?;
        result.missing.extend(context.check_missing(scattered.missing)?);

        let mut is_stored = false;
        for partial in &scattered.partials {
            let PartialBody::Spans(spans) = &partial.body else { continue };
            if partial.truncated || selector.trace_span_ids.len() + spans.len() > MAX_DERIVED_ITEMS {
                return Err(Error::Execution(format!(
                    "the spans of trace {id} exceed the size limit; select samples by span_id instead"
                )));
            }
            selector.trace_span_ids.extend(spans.iter().map(|span| span.span_id));
            is_stored |= !spans.is_empty();
        }
        if !is_stored {
            result.value = Some(id);
        }
    }
    Ok(result)
}
