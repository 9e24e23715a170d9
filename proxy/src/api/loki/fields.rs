//! `detected_fields` and `detected_field/{name}/values`: the fields and values in the newest lines that match
//! a query.

mod detect;
mod kind;

use axum::extract::{Path, State};
use serde_json::json;
use tricord_logql::ast::Expr;
use tricord_logql::parse;
use tricord_proxy_engine::Error;
use tricord_proxy_engine::logql::LogQueryExecutor;
use tricord_proxy_engine::plan::logql as plan;

use super::params;
use super::response::{Failure, object_response};
use crate::api::context::RequestContext;
use crate::api::response::ApiResponse;
use crate::state::Proxy;
use detect::Detector;

/// Default maximum number of fields or values per response.
const DEFAULT_LIMIT: u64 = 1000;

/// Detects the fields in the newest lines that match the request's query.
async fn detect(logs: &LogQueryExecutor<'_>, context: &RequestContext) -> Result<Detector, Error> {
    let Expr::Log(log) = parse(context.params.get("query"))? else {
        return Err(Error::BadData("fields are found in lines: give a selector".to_owned()));
    };
    let (range, limit) = (params::range(context)?, params::lines(&context.params, "line_limit")?);
    let lines = logs.lines(plan::lines(&log, range, limit, false)).await?;
    let now_ns = params::now_ns(context);
    let is_heavy = !lines.lines.is_empty();
    let detector = tricord_runtime::blocking_when(is_heavy, move || {
        let mut detector = Detector::new(&log, now_ns)?;
        detector.look_at(&lines);
        Ok::<_, Error>(detector)
    });
    detector.await
}

/// `GET|POST /detected_fields`
pub(super) async fn fields(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<ApiResponse, Failure> {
    let answer = async {
        let limit = params::count(&context.params, "limit", DEFAULT_LIMIT)?;
        let logs = proxy.logs(&context).await?;
        let detector = detect(&logs, &context).await?;
        let fields: Vec<_> =
            detector.fields().take(limit as usize).map(|(name, field)| field.json(name)).collect();
        let found = if fields.is_empty() { json!({}) } else { json!({ "fields": fields, "limit": limit }) };
        Ok(object_response(logs, found))
    };
    Ok(proxy.observe("logs", answer).await?)
}

/// `GET|POST /detected_field/{name}/values`
pub(super) async fn values(
    State(proxy): State<Proxy>,
    Path(name): Path<String>,
    context: RequestContext,
) -> Result<ApiResponse, Failure> {
    let answer = async {
        let limit = params::count(&context.params, "limit", DEFAULT_LIMIT)?;
        let logs = proxy.logs(&context).await?;
        let detector = detect(&logs, &context).await?;
        let values = detector.fields().find(|(field, _)| *field == name).map(|(_, field)| field.values());
        let found = match values {
            Some(values) => {
                let values: Vec<&str> = values.take(limit as usize).collect();
                json!({ "values": values, "limit": limit })
            }
            None => json!({}),
        };
        Ok(object_response(logs, found))
    };
    Ok(proxy.observe("logs", answer).await?)
}
