//! Looks up a trace by its ID.

use axum::extract::{Path, State};
use axum::http::{HeaderMap, header};

use super::error::TempoError;
use super::params::parse_time_range;
use crate::api::context::RequestContext;
use crate::api::otlp;
use crate::api::response::ApiResponse;
use crate::api::traces::{TraceLookup, parse_trace_id};
use crate::state::Proxy;
use crate::stored_spans::group_spans;

/// `GET /api/traces/{id}`: the bare trace.
pub(super) async fn trace_v1(
    state: State<Proxy>,
    id: Path<String>,
    headers: HeaderMap,
    context: RequestContext,
) -> Result<ApiResponse, TempoError> {
    lookup_trace(state, id, &headers, &context, otlp::TraceEnvelope::Bare).await
}

/// `GET /api/v2/traces/{id}`: the trace within an envelope.
pub(super) async fn trace_v2(
    state: State<Proxy>,
    id: Path<String>,
    headers: HeaderMap,
    context: RequestContext,
) -> Result<ApiResponse, TempoError> {
    lookup_trace(state, id, &headers, &context, otlp::TraceEnvelope::TempoV2).await
}

async fn lookup_trace(
    State(proxy): State<Proxy>,
    Path(id): Path<String>,
    headers: &HeaderMap,
    context: &RequestContext,
    envelope: otlp::TraceEnvelope,
) -> Result<ApiResponse, TempoError> {
    let handler = async {
        let id = parse_trace_id(&id)?;
        // The time range is validated but ignored. In Tempo it only narrows the lookup, and the whole trace
        // is returned.
        parse_time_range(context)?;
        let trace = TraceLookup::run(&proxy, context, id, TraceLookup::not_found).await?;
        let warning = trace.partial_message();
        let mut groups = group_spans(&trace.spans);
        groups.iter_mut().for_each(otlp::fill_empty_resource);
        let response = if wants_protobuf(headers) {
            ApiResponse::streamed("application/protobuf", otlp::render_protobuf(groups, envelope, warning))
        } else {
            ApiResponse::streamed("application/json", otlp::render_json(groups, envelope, warning))
        };
        Ok(trace.finish(response))
    };
    Ok(proxy.observe("trace", handler).await?)
}

fn wants_protobuf(headers: &HeaderMap) -> bool {
    let accept = headers.get(header::ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or_default();
    accept.contains("application/protobuf") || accept.contains("application/x-protobuf")
}
