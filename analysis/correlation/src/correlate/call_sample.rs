//! Calls between services, read from a sample of traces. The service graph counts spans when they arrive, so
//! it has no calls for the time of imported spans.

use std::collections::HashMap;

use tricord_engine::Error;
use tricord_engine::catalog::{format_span_condition, resolve_labels};
use tricord_model::captures::is_capture_resource;
use tricord_model::{Matcher, Signal, SpanRecord, TraceId, protobuf};

use crate::period::Period;
use crate::resource::{ServiceId, resource_labels};
use crate::session::CorrelationSession;

/// Larger traces are excluded from the sample.
const MAX_SAMPLE_TRACE_SPANS: u32 = 2_000;
/// The field number of `parent_span_id` in an OTLP span.
const SPAN_PARENT_ID: u32 = 4;

/// Returns the client and the server of each call in the newest `limit` traces that have a span whose resource matches one of `selectors`.
pub(super) async fn sample_calls(
    session: &CorrelationSession<'_>,
    selectors: &[Vec<Matcher>],
    period: Period,
    limit: u32,
) -> Result<Vec<(ServiceId, ServiceId)>, Error> {
    if selectors.is_empty() {
        return Ok(Vec::new());
    }
    let query = format!("{{ {} }}", format_span_condition(selectors));
    let result = session.search_traces(&query, period, limit + 1).await;
    let mut traces = session.skip_over_limit("callers and callees", result)?.unwrap_or_default();

    let found = traces.len();
    traces.truncate(limit as usize);
    traces.retain(|trace| trace.spans <= MAX_SAMPLE_TRACE_SPANS);
    if traces.len() < found {
        session.warn(format!("callers and callees come from only {} of the service's traces", traces.len()));
    }

    let ids: Vec<TraceId> = traces.iter().map(|trace| TraceId(trace.trace_id)).collect();
    let calls = session.load_traces(ids, |_, spans| Ok(list_calls(spans))).await?;
    Ok(calls.concat())
}

/// Returns the client and the server of each span whose parent is in another service.
fn list_calls(spans: &[SpanRecord]) -> Vec<(ServiceId, ServiceId)> {
    let mut services: HashMap<&[u8], ServiceId> = HashMap::new();
    let mut resources: HashMap<&[u8], &[u8]> = HashMap::new();
    for span in spans {
        services
            .entry(&span.resource[..])
            .or_insert_with(|| ServiceId::from(&resolve_labels(Signal::Traces, &resource_labels(span))));
        resources.insert(&span.span_id[..], &span.resource[..]);
    }
    let to_call = |span: &SpanRecord| {
        let parent = *resources.get(protobuf::bytes(&span.span, SPAN_PARENT_ID))?;
        let (client, server) = (services.get(parent)?, services.get(&span.resource[..])?);
        (client != server).then(|| (client.clone(), server.clone()))
    };
    spans.iter().filter(|span| !is_capture_resource(&span.resource)).filter_map(to_call).collect()
}
