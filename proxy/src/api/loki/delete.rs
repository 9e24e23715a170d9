//! Loki's log deletion API. A delete takes effect before the response is sent: queries no longer return the
//! lines, and data nodes remove them from disk during compaction.

use axum::extract::State;
use axum::response::Response;
use tricord_engine::Error;
use tricord_logql::ast::Expr;
use tricord_logql::parse;
use tricord_model::DeletionSpec;
use tricord_model::time_units::NANOS_PER_MS;

use super::params;
use super::response::LokiError;
use crate::api::context::RequestContext;
use crate::api::deletion::{TimeUnits, delete_records, reject_ambiguous_times};
use crate::api::response::ApiResponse;
use crate::response_body::bytes_writer;
use crate::state::Proxy;

/// `POST|PUT /delete`: deletes the log lines that match a query in a time range.
pub(super) async fn create(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<Response, LokiError> {
    proxy.check_admin()?;
    context.reject_clusters()?;
    let tenant = context.tenants.single()?;
    let Expr::Log(log) = parse(context.params.get("query"))? else {
        return Err(Error::invalid_parameter("query", "expected a log query, not a metric query").into());
    };
    // The filters are not recorded, because they may contain the leaked secret that is being deleted.
    let matchers: Vec<String> = log.matchers.iter().map(ToString::to_string).collect();
    tricord_auth::audit_detail("selector", &format!("{{{}}}", matchers.join(",")));

    reject_ambiguous_times(&context.params, TimeUnits::SecondsOrNanoseconds)?;
    let start_ns = params::parse_time_param(&context.params, "start")?;
    let start_ns = start_ns.ok_or_else(|| Error::invalid_parameter("start", "a start time is required"))?;
    let end_ns =
        params::parse_time_param(&context.params, "end")?.unwrap_or_else(|| params::now_ns(&context));
    if end_ns < start_ns {
        return Err(Error::invalid_parameter("end", "end must not be before start").into());
    }
    let deletion = DeletionSpec {
        selectors: vec![log.matchers.clone()],
        start_ms: start_ns.div_euclid(NANOS_PER_MS),
        end_ms: end_ns.div_euclid(NANOS_PER_MS),
        log_query: Some(log.to_string()),
        ..DeletionSpec::default()
    };
    let response = delete_records(&proxy, tenant, &deletion).await?;
    tracing::info!(%tenant, start_ms = deletion.start_ms, end_ms = deletion.end_ms, "deleted log lines");
    Ok(response)
}

/// `GET /delete`: always returns an empty list, because deletes are never pending.
pub(super) async fn list() -> ApiResponse {
    ApiResponse::streamed("application/json", bytes_writer(b"[]".to_vec()))
}

/// `DELETE /delete`: always fails, because deletes take effect immediately and cannot be canceled.
pub(super) async fn cancel() -> LokiError {
    Error::NotFound(
        "no pending delete request: deletes take effect immediately and cannot be canceled".to_owned(),
    )
    .into()
}
