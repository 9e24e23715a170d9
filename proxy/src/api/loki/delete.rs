//! Loki's log deletion API. A delete takes effect before the response is sent: queries no longer return the
//! lines, and data nodes remove them from disk during compaction.

use axum::extract::State;
use axum::http::StatusCode;
use tricord_logql::ast::Expr;
use tricord_logql::parse;
use tricord_model::Deletion;
use tricord_proxy_engine::Error;
use tricord_proxy_engine::delete::delete;

use super::params;
use super::response::Failure;
use crate::api::context::RequestContext;
use crate::api::response::ApiResponse;
use crate::outgoing::whole;
use crate::state::Proxy;

const NANOS_PER_MS: i64 = 1_000_000;

/// `POST|PUT /delete`: deletes the log lines that match a query in a time range.
pub(super) async fn begin(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<StatusCode, Failure> {
    proxy.check_admin()?;
    let tenant = context.tenants.only()?;
    let Expr::Log(log) = parse(context.params.get("query"))? else {
        return Err(Error::parameter("query", "name lines, not numbers").into());
    };
    let start_ns = params::time(&context.params, "start")?;
    let start_ns = start_ns.ok_or_else(|| Error::parameter("start", "say from when on"))?;
    let end_ns = params::time(&context.params, "end")?.unwrap_or_else(|| params::now_ns(&context));
    if end_ns < start_ns {
        return Err(Error::parameter("end", "end must not be before start").into());
    }
    let deletion = Deletion {
        selectors: vec![log.matchers.clone()],
        start_ms: start_ns.div_euclid(NANOS_PER_MS),
        end_ms: end_ns.div_euclid(NANOS_PER_MS),
        logs: Some(log.to_string()),
        ..Deletion::default()
    };
    delete(proxy.engine(), tenant, &deletion).await?;
    tracing::info!(
        %tenant, start_ms = deletion.start_ms, end_ms = deletion.end_ms,
        query = deletion.logs.as_deref().unwrap_or_default(),
        "log records are deleted"
    );
    Ok(StatusCode::NO_CONTENT)
}

/// `GET /delete`: always returns an empty list, because deletes are never pending.
pub(super) async fn list() -> ApiResponse {
    ApiResponse::parts("application/json", whole(b"[]".to_vec()))
}

/// `DELETE /delete`: always fails, because deletes take effect immediately and cannot be canceled.
pub(super) async fn cancel() -> Failure {
    Error::NotFound("no delete is waiting: each is done when it is answered".to_owned()).into()
}
