//! Loki's `query` and `query_range` endpoints, for log queries and metric queries.

use axum::extract::State;
use axum::http::HeaderMap;
use tricord_logql::ast::{Expr, LogExpr, MetricExpr};
use tricord_logql::parse;
use tricord_proxy_engine::Error;
use tricord_proxy_engine::plan::logql::{self as plan, LogRange};
use tricord_series::StepGrid;

use super::params;
use super::render::{self, EncodingFlags};
use super::response::{Failure, data_response};
use super::streams::by_stream;
use crate::api::context::RequestContext;
use crate::api::response::ApiResponse;
use crate::state::Proxy;

/// Results up to this size are grouped into streams inline, instead of in the blocking pool.
const LIGHT_LINES: usize = 1000;

/// `GET|POST /query`
pub(super) async fn instant(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<ApiResponse, Failure> {
    let answer = async {
        let Expr::Metric(expr) = parse(context.params.get("query"))? else {
            let text = "an instant query has a number for an answer: ask for lines with query_range";
            return Err(Error::BadData(text.to_owned()));
        };
        let time_ns = params::time(&context.params, "time")?.unwrap_or_else(|| params::now_ns(&context));
        let logs = proxy.logs(&context).await?;
        let value = logs.evaluate(expr, StepGrid::instant(time_ns)).await?;
        logs.settle(&value)?;
        Ok(data_response(logs, render::instant(value, time_ns)))
    };
    Ok(proxy.observe("logs", answer).await?)
}

/// `GET|POST /query_range`
pub(super) async fn range(
    State(proxy): State<Proxy>,
    headers: HeaderMap,
    context: RequestContext,
) -> Result<ApiResponse, Failure> {
    let answer = async {
        let expr = parse(context.params.get("query"))?;
        let range = params::range(&context)?;
        match expr {
            Expr::Log(log) => lines(&proxy, &context, &headers, &log, range).await,
            Expr::Metric(expr) => numbers(&proxy, &context, expr, range).await,
        }
    };
    Ok(proxy.observe("logs", answer).await?)
}

async fn lines(
    proxy: &Proxy,
    context: &RequestContext,
    headers: &HeaderMap,
    log: &LogExpr,
    range: LogRange,
) -> Result<ApiResponse, Error> {
    let (limit, forward) = (params::lines(&context.params, "limit")?, params::is_forward(&context.params)?);
    let query = plan::lines(log, range, limit, forward);
    let interval_ns = params::interval(&context.params)?;
    let logs = proxy.logs(context).await?;
    let lines = logs.spaced_lines(query, interval_ns).await?;
    let form = EncodingFlags::read(headers);
    let (is_heavy, categorize) = (lines.lines.len() > LIGHT_LINES, form.categorizes());
    let streams = tricord_runtime::blocking_when(is_heavy, move || by_stream(lines, categorize)).await;
    Ok(data_response(logs, render::streams(streams, &form)))
}

async fn numbers(
    proxy: &Proxy,
    context: &RequestContext,
    expr: MetricExpr,
    range: LogRange,
) -> Result<ApiResponse, Error> {
    let steps = plan::steps(range, params::step(context, range)?);
    let logs = proxy.logs(context).await?;
    let value = logs.evaluate(expr, steps).await?;
    logs.settle(&value)?;
    Ok(data_response(logs, render::range(value, steps)))
}
