//! `POST /api/v1/traces/pin`: protects the traces that match a query from being dropped by sampling rules.

use axum::extract::State;
use axum::http::StatusCode;
use tricord_model::DeletionSpec;
use tricord_proxy_engine::Error;
use tricord_proxy_engine::delete::delete;
use tricord_runtime::now_ms;
use tricord_traceql::ast::Body;

use super::context::RequestContext;
use super::reply::ErrorReply;
use crate::state::Proxy;

/// Pins the traces that match `q` and have a span that starts between `start` and `end`. `end` defaults to
/// now.
pub(super) async fn pin_traces(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<StatusCode, ErrorReply> {
    context.reject_clusters()?;
    let (tenant, query) = (context.tenants.single()?, context.params.get("q"));
    match tricord_traceql::parse(query) {
        Ok(parsed) if matches!(parsed.body, Body::Spans(_)) => {}
        Ok(_) => {
            return Err(Error::invalid_parameter("q", "expected a trace search, not a metrics query").into());
        }
        Err(error) => return Err(Error::invalid_parameter("q", error).into()),
    }
    let start_ms = context.params.time("start")?;
    let start_ms = start_ms.ok_or_else(|| Error::invalid_parameter("start", "a start time is required"))?;
    let end_ms = context.params.time("end")?.unwrap_or_else(now_ms);
    if end_ms < start_ms {
        return Err(Error::invalid_parameter("end", "end must not be before start").into());
    }
    // A pin is replicated to the data nodes in the same way as a delete, but removes nothing.
    let pins =
        DeletionSpec { start_ms, end_ms, pin_query: Some(query.to_owned()), ..DeletionSpec::default() };
    delete(proxy.engine(), tenant, &pins).await?;
    tracing::info!(%tenant, start_ms, end_ms, query, "pinned traces");
    Ok(StatusCode::NO_CONTENT)
}
