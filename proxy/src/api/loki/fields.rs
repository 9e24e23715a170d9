//! `detected_fields` and `detected_field/{name}/values`: the fields and values in the newest lines that match
//! a query.

mod detect;
mod value_type;

use axum::extract::{Path, State};
use serde_json::json;
use tricord_engine::Error;
use tricord_engine::logql::LogQueryExecutor;
use tricord_engine::plan::logql as plan;
use tricord_logql::ast::Expr;
use tricord_logql::parse;

use super::params;
use super::response::{LokiError, object_response};
use crate::api::context::RequestContext;
use crate::api::response::ApiResponse;
use crate::state::Proxy;
use detect::FieldDetector;

/// Default maximum number of fields or values per response.
const DEFAULT_LIMIT: u64 = 1000;

/// Detects the fields in the newest lines that match the request's query.
async fn detect_fields(
    executor: &LogQueryExecutor<'_>,
    context: &RequestContext,
) -> Result<FieldDetector, Error> {
    let Expr::Log(log) = parse(context.params.get("query"))? else {
        return Err(Error::BadData(
            "field detection needs log lines: use a log query, not a metric query".to_owned(),
        ));
    };
    let (range, limit) =
        (params::parse_range(context)?, params::parse_line_limit(&context.params, "line_limit")?);
    let lines = executor.query_lines(plan::build_lines_query(&log, range, limit, false)).await?;
    let now_ns = params::now_ns(context);
    let has_lines = !lines.lines.is_empty();
    let detector = tricord_runtime::blocking_when(has_lines, move || {
        let mut detector = FieldDetector::new(&log, now_ns)?;
        detector.add_lines(&lines);
        Ok::<_, Error>(detector)
    });
    detector.await
}

/// `GET|POST /detected_fields`
pub(super) async fn detected_fields(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<ApiResponse, LokiError> {
    let execute = async {
        let limit = params::parse_positive_count(&context.params, "limit", DEFAULT_LIMIT)?;
        let executor = proxy.start_log_query(&context).await?;
        let detector = detect_fields(&executor, &context).await?;
        let fields: Vec<_> =
            detector.fields().take(limit as usize).map(|(name, field)| field.to_json(name)).collect();
        let body = if fields.is_empty() { json!({}) } else { json!({ "fields": fields, "limit": limit }) };
        Ok(object_response(executor, body))
    };
    Ok(proxy.observe("logs", execute).await?)
}

/// `GET|POST /detected_field/{name}/values`
pub(super) async fn detected_field_values(
    State(proxy): State<Proxy>,
    Path(name): Path<String>,
    context: RequestContext,
) -> Result<ApiResponse, LokiError> {
    let execute = async {
        let limit = params::parse_positive_count(&context.params, "limit", DEFAULT_LIMIT)?;
        let executor = proxy.start_log_query(&context).await?;
        let detector = detect_fields(&executor, &context).await?;
        let values = detector.fields().find(|(field, _)| *field == name).map(|(_, field)| field.values());
        let body = match values {
            Some(values) => {
                let values: Vec<&str> = values.take(limit as usize).collect();
                json!({ "values": values, "limit": limit })
            }
            None => json!({}),
        };
        Ok(object_response(executor, body))
    };
    Ok(proxy.observe("logs", execute).await?)
}
