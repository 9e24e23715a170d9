//! Looks up a trace by its ID.

use axum::extract::{Path, State};
use axum::http::{HeaderMap, header};

use super::error::Failure;
use super::params::time_range;
use crate::api::context::RequestContext;
use crate::api::otlp;
use crate::api::response::ApiResponse;
use crate::api::traces::trace_id;
use crate::state::Proxy;
use crate::stored_spans::grouped;

/// `GET /api/traces/{id}`: the bare trace.
pub(super) async fn trace_v1(
    state: State<Proxy>,
    id: Path<String>,
    headers: HeaderMap,
    context: RequestContext,
) -> Result<ApiResponse, Failure> {
    trace(state, id, &headers, &context, otlp::TraceEnvelope::Bare).await
}

/// `GET /api/v2/traces/{id}`: the trace within an envelope.
pub(super) async fn trace_v2(
    state: State<Proxy>,
    id: Path<String>,
    headers: HeaderMap,
    context: RequestContext,
) -> Result<ApiResponse, Failure> {
    trace(state, id, &headers, &context, otlp::TraceEnvelope::Enveloped).await
}

async fn trace(
    State(proxy): State<Proxy>,
    Path(id): Path<String>,
    headers: &HeaderMap,
    context: &RequestContext,
    form: otlp::TraceEnvelope,
) -> Result<ApiResponse, Failure> {
    let answer = async {
        let id = trace_id(&id)?;
        // The time range is validated but ignored. In Tempo it only narrows the lookup, and the whole trace
        // is returned.
        time_range(context)?;
        let queries = proxy.span_queries(context).await?;
        let trace = queries.trace(id).await?;
        if trace.spans.is_empty() {
            return Err(queries.no_trace(&id, || format!("there is no trace {id} in what is kept")));
        }
        let (mut groups, lack) = (grouped(&trace.spans), trace.warning());
        groups.iter_mut().for_each(otlp::fill_empty_resource);
        let answer = match wants_protobuf(headers) {
            true => ApiResponse::parts("application/protobuf", otlp::protobuf(groups, form, lack)),
            false => ApiResponse::parts("application/json", otlp::json(groups, form, lack)),
        };
        Ok(answer
            .with_missing_shards(queries.missing_shards(vec![]))
            .leaving_out(trace.left_out)
            .holding(queries))
    };
    Ok(proxy.observe("trace", answer).await?)
}

fn wants_protobuf(headers: &HeaderMap) -> bool {
    let accept = headers.get(header::ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or_default();
    accept.contains("application/protobuf") || accept.contains("application/x-protobuf")
}
