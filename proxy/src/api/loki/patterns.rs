//! `patterns`: groups the lines that match a query into patterns, and counts the lines per pattern and step.

use axum::extract::State;
use serde_json::json;
use tricord_engine::Error;
use tricord_engine::logql::find_patterns;
use tricord_logql::ast::Expr;
use tricord_logql::parse;

use super::params;
use super::response::{LokiError, data_response};
use crate::api::context::RequestContext;
use crate::api::response::ApiResponse;
use crate::response_body::bytes_writer;
use crate::state::Proxy;

/// Maximum number of patterns per response.
const MAX_PATTERNS: usize = 300;

/// `GET|POST /patterns`
pub(super) async fn patterns(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<ApiResponse, LokiError> {
    let execute = async {
        let Expr::Log(log) = parse(context.params.get("query"))? else {
            return Err(Error::BadData(
                "pattern detection needs log lines: use a log query, not a metric query".to_owned(),
            ));
        };
        let range = params::parse_range(&context)?;
        let step_ns = params::parse_step(&context, range)?;
        let executor = proxy.start_log_query(&context).await?;
        let patterns = find_patterns(&executor, &log, range, step_ns, MAX_PATTERNS).await?;
        let json = patterns.into_iter().map(
            |pattern| json!({ "pattern": pattern.text, "level": pattern.level, "samples": pattern.samples }),
        );
        let body = serde_json::Value::from_iter(json).to_string();
        Ok(data_response(executor, bytes_writer(body.into_bytes())))
    };
    Ok(proxy.observe("logs", execute).await?)
}
