//! `patterns`: groups the lines that match a query into patterns, and counts the lines per pattern and step.

use axum::extract::State;
use serde_json::json;
use tricord_logql::ast::Expr;
use tricord_logql::parse;
use tricord_proxy_engine::Error;
use tricord_proxy_engine::logql::find_patterns;

use super::params;
use super::response::{Failure, data_response};
use crate::api::context::RequestContext;
use crate::api::response::ApiResponse;
use crate::outgoing::whole;
use crate::state::Proxy;

/// Maximum number of patterns per response.
const MAX_PATTERNS: usize = 300;

/// `GET|POST /patterns`
pub(super) async fn patterns(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<ApiResponse, Failure> {
    let answer = async {
        let Expr::Log(log) = parse(context.params.get("query"))? else {
            return Err(Error::BadData("lines have patterns: give a selector".to_owned()));
        };
        let range = params::range(&context)?;
        let step_ns = params::step(&context, range)?;
        let logs = proxy.logs(&context).await?;
        let found = find_patterns(&logs, &log, range, step_ns, MAX_PATTERNS).await?;
        let json = found
            .into_iter()
            .map(|found| json!({ "pattern": found.text, "level": found.level, "samples": found.samples }));
        let text = serde_json::Value::from_iter(json).to_string();
        Ok(data_response(logs, whole(text.into_bytes())))
    };
    Ok(proxy.observe("logs", answer).await?)
}
