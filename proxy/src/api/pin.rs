//! `POST /api/v1/traces/pin`: protects the traces that match a query from being dropped by sampling rules.

use axum::extract::State;
use axum::http::StatusCode;
use tricord_model::Deletion;
use tricord_proxy_engine::Error;
use tricord_proxy_engine::delete::delete;
use tricord_runtime::now_ms;
use tricord_traceql::ast::Body;

use super::context::RequestContext;
use super::reply::ErrorReply;
use crate::state::Proxy;

/// Pins the traces that match `q` and have a span that starts between `start` and `end`. `end` defaults to
/// now.
pub(super) async fn pin(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<StatusCode, ErrorReply> {
    let (tenant, query) = (context.tenants.only()?, context.params.get("q"));
    match tricord_traceql::parse(query) {
        Ok(parsed) if matches!(parsed.body, Body::Spans(_)) => {}
        Ok(_) => return Err(Error::parameter("q", "the query must find traces, and it makes series").into()),
        Err(error) => return Err(Error::parameter("q", error).into()),
    }
    let start_ms = context.params.time("start")?;
    let start_ms = start_ms.ok_or_else(|| Error::parameter("start", "say from when on"))?;
    let end_ms = context.params.time("end")?.unwrap_or_else(now_ms);
    if end_ms < start_ms {
        return Err(Error::parameter("end", "end must not be before start").into());
    }
    let pins = Deletion { start_ms, end_ms, pins: Some(query.to_owned()), ..Deletion::default() };
    delete(proxy.engine(), tenant, &pins).await?;
    tracing::info!(%tenant, start_ms, end_ms, query, "traces are pinned");
    Ok(StatusCode::NO_CONTENT)
}
