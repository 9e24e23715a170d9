//! Loki's `query` and `query_range` endpoints, for log queries and metric queries.

use axum::extract::State;
use axum::http::HeaderMap;
use tricord_engine::Error;
use tricord_engine::logql::LogQueryExecutor;
use tricord_engine::plan::logql::{self as plan, LogRange};
use tricord_logql::ast::{Expr, LogExpr, MetricExpr};
use tricord_logql::parse;
use tricord_series::StepGrid;

use super::params;
use super::render::{self, EncodingFlags};
use super::response::{LokiError, data_response};
use super::streams::group_by_stream;
use crate::api::context::RequestContext;
use crate::api::response::ApiResponse;
use crate::state::Proxy;

/// Results up to this size are grouped into streams inline, instead of in the blocking pool.
const MAX_INLINE_LINES: usize = 1000;

/// `GET|POST /query`
pub(super) async fn instant_query(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<ApiResponse, LokiError> {
    let execute = async {
        let Expr::Metric(expr) = parse(context.params.get("query"))? else {
            let message = "instant queries support only metric queries: use query_range for log lines";
            return Err(Error::BadData(message.to_owned()));
        };
        let time_ns =
            params::parse_time_param(&context.params, "time")?.unwrap_or_else(|| params::now_ns(&context));
        let executor = proxy.start_log_query(&context).await?;
        let value = executor.evaluate(expr, StepGrid::instant(time_ns)).await?;
        executor.reserve_for_result(&value)?;
        Ok(data_response(executor, render::instant_result(value, time_ns)))
    };
    Ok(proxy.observe("logs", execute).await?)
}

/// `GET|POST /query_range`
pub(super) async fn range_query(
    State(proxy): State<Proxy>,
    headers: HeaderMap,
    context: RequestContext,
) -> Result<ApiResponse, LokiError> {
    let execute = async {
        let expr = parse(context.params.get("query"))?;
        let range = params::parse_range(&context)?;
        match expr {
            Expr::Log(log) => run_log_query(&proxy, &context, &headers, &log, range).await,
            Expr::Metric(expr) => run_metric_query(&proxy, &context, expr, range).await,
        }
    };
    Ok(proxy.observe("logs", execute).await?)
}

async fn run_log_query(
    proxy: &Proxy,
    context: &RequestContext,
    headers: &HeaderMap,
    log: &LogExpr,
    range: LogRange,
) -> Result<ApiResponse, Error> {
    let (limit, forward) =
        (params::parse_line_limit(&context.params, "limit")?, params::is_forward(&context.params)?);
    let query = plan::build_lines_query(log, range, limit, forward);
    let interval_ns = params::parse_interval(&context.params)?;
    let executor = proxy.start_log_query(context).await?;
    let lines = executor.query_lines_at_interval(query, interval_ns).await?;
    let flags = EncodingFlags::from_headers(headers);
    let (is_large, categorize) = (lines.lines.len() > MAX_INLINE_LINES, flags.should_categorize());
    let streams = tricord_runtime::blocking_when(is_large, move || group_by_stream(lines, categorize)).await;
    Ok(data_response(executor, render::streams_result(streams, &flags)))
}

async fn run_metric_query(
    proxy: &Proxy,
    context: &RequestContext,
    expr: MetricExpr,
    range: LogRange,
) -> Result<ApiResponse, Error> {
    let steps = plan::align_steps(range, params::parse_step(context, range)?);
    let executor = LogQueryExecutor::start(proxy.engine(), proxy.caching_context(context)).await?;
    let value = executor.evaluate(expr, steps).await?;
    executor.reserve_for_result(&value)?;
    Ok(data_response(executor, render::range_result(value, steps)))
}
