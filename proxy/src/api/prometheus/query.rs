//! The `query`, `query_range`, `format_query` and `parse_query` endpoints of the Prometheus API.

use std::time::{Duration, Instant};

use axum::extract::State;
use tricord_agent_control::{CountSource, reads_span_metrics};
use tricord_api::time::parse_duration;
use tricord_engine::Error;
use tricord_engine::promql::{self, QueryRequest, QueryResult};
use tricord_promql::ast::{Expr, ValueType};
use tricord_promql::format::pretty;
use tricord_promql::json::to_json;
use tricord_promql::parser::parse;
use tricord_promql::value::{EvalGrid, QueryValue};

use super::stats;
use crate::api::context::RequestContext;
use crate::api::reply::{ErrorReply, JsonReply};
use crate::api::session::context_with_timeout;
use crate::render::{ResultShape, ResultWriter};
use crate::response_body::{BodyWriter, bytes_writer, chain};
use crate::state::Proxy;

/// Maximum number of points per series in a range query.
const MAX_POINTS: i64 = 11_000;
/// Maximum number of warnings, and separately of infos, that a response lists, as in Prometheus.
const MAX_ANNOTATIONS: usize = 10;

/// `GET|POST /query`
pub(super) async fn instant_query(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<JsonReply, ErrorReply> {
    let execute = async {
        execute_query(&proxy, &context, parse_instant_request(&proxy, &context)?, ResultShape::Instant).await
    };
    Ok(proxy.observe("instant", execute).await?)
}

/// `GET|POST /query_range`
pub(super) async fn range_query(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<JsonReply, ErrorReply> {
    let execute = async {
        let mut request = parse_range_request(&proxy, &context)?;
        request.context = request.context.with_result_cache(context.allows_result_cache());
        execute_query(&proxy, &context, request, ResultShape::Range).await
    };
    Ok(proxy.observe("range", execute).await?)
}

/// `GET|POST /format_query`
pub(super) async fn format_query(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<JsonReply, ErrorReply> {
    Ok(JsonReply::json(&serde_json::json!(pretty(&parse_expression(&proxy, &context)?))))
}

/// `GET|POST /parse_query`
pub(super) async fn parse_query(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<JsonReply, ErrorReply> {
    Ok(JsonReply::json(&to_json(&parse_expression(&proxy, &context)?)))
}

fn parse_expression(proxy: &Proxy, context: &RequestContext) -> Result<Expr, Error> {
    parse(context.params.get("query"), &proxy.settings().parser_options())
        .map_err(|error| Error::invalid_parameter("query", error))
}

/// Parses the parameters of an instant query.
pub(super) fn parse_instant_request(proxy: &Proxy, context: &RequestContext) -> Result<QueryRequest, Error> {
    let limit = context.params.count("limit")?;
    let t_ms = context.params.time("time")?.unwrap_or(context.now_ms);
    let (query_context, lookback_ms) =
        (context_with_timeout(proxy, context)?, parse_lookback_delta(context)?);
    let expr = parse_expression(proxy, context)?;
    let text = context.params.get("query").into();
    let (grid, count_steps) = (EvalGrid::instant(t_ms), stats::is_requested(context));
    Ok(QueryRequest { context: query_context, expr, text, grid, lookback_ms, count_steps, limit })
}

/// Parses the parameters of a range query.
pub(super) fn parse_range_request(proxy: &Proxy, context: &RequestContext) -> Result<QueryRequest, Error> {
    let limit = context.params.count("limit")?;
    let (start_ms, end_ms) = (context.params.required_time("start")?, context.params.required_time("end")?);
    if end_ms < start_ms {
        return Err(Error::invalid_parameter("end", "end timestamp must not be before start time"));
    }
    let step = parse_duration(context.params.get("step"));
    let step_ms = step.map_err(|reason| Error::invalid_parameter("step", reason))?;
    if step_ms <= 0 {
        let reason = "zero or negative query resolution step widths are not accepted. Try a positive integer";
        return Err(Error::invalid_parameter("step", reason));
    }
    if (end_ms - start_ms) / step_ms > MAX_POINTS {
        let message = "exceeded maximum resolution of 11,000 points per timeseries. Try decreasing the query \
                    resolution (?step=XX)";
        return Err(Error::BadData(message.to_owned()));
    }
    let (query_context, lookback_ms) =
        (context_with_timeout(proxy, context)?, parse_lookback_delta(context)?);
    let expr = parse_expression(proxy, context)?;
    let kind = expr.value_type();
    if !matches!(kind, ValueType::Scalar | ValueType::Vector) {
        let reason = format!(
            "invalid expression type {:?} for range query, must be Scalar or instant Vector",
            kind.describe()
        );
        return Err(Error::invalid_parameter("query", reason));
    }
    let text = context.params.get("query").into();
    let (grid, count_steps) = (EvalGrid { start_ms, end_ms, step_ms }, stats::is_requested(context));
    let query_context = query_context.with_sparse_result();
    Ok(QueryRequest { context: query_context, expr, text, grid, lookback_ms, count_steps, limit })
}

/// Parses `lookback_delta` in milliseconds. Returns `None` if it is not set or not positive.
pub(super) fn parse_lookback_delta(context: &RequestContext) -> Result<Option<i64>, Error> {
    match context.params.get("lookback_delta") {
        "" => Ok(None),
        text => match parse_duration(text) {
            Ok(ms) if ms > 0 => Ok(Some(ms)),
            Ok(_) => Ok(None),
            Err(reason) => Err(Error::BadData(format!("error parsing lookback delta duration: {reason}"))),
        },
    }
}

async fn execute_query(
    proxy: &Proxy,
    context: &RequestContext,
    request: QueryRequest,
    shape: ResultShape,
) -> Result<JsonReply, Error> {
    let sampling_warning = if reads_span_metrics(&request.expr) {
        let range = promql::read_range(proxy.engine(), &request);
        proxy.sampling_warning(context, CountSource::SpanMetrics, range).await
    } else {
        None
    };

    let started = Instant::now();
    let result = promql::execute(proxy.engine(), &request).await;
    let elapsed = started.elapsed();
    log_if_slow(proxy, context, &request, result.as_ref(), elapsed);
    let mut result = result?;
    let truncated = truncate_series(&mut result.value, request.limit);
    let stats = stats::to_json(context, &result, request.grid);
    let mut annotations = std::mem::take(&mut result.annotations).limited(MAX_ANNOTATIONS);
    annotations.warnings.extend(stats::deprecation_warning(context));
    annotations.warnings.extend(sampling_warning);
    let missing = std::mem::take(&mut result.missing);
    let (value, resources) = (result.value, result.resources);
    let reply = JsonReply {
        annotations,
        ..JsonReply::streamed(render_result(value, request.grid, shape, stats), resources)
    };
    reply.with_truncation(truncated).with_missing_shards(missing, context.allows_partial)
}

/// Renders the result incrementally while the response is sent.
fn render_result(
    value: QueryValue,
    grid: EvalGrid,
    shape: ResultShape,
    stats: Option<serde_json::Value>,
) -> BodyWriter {
    let mut writer = ResultWriter::new(value, grid, shape);
    let result: BodyWriter = Box::new(move |out| Ok(writer.write_part(out)));
    let end = stats.map_or_else(|| "}".to_owned(), |stats| format!(",\"stats\":{stats}}}"));
    chain(bytes_writer(b"{".to_vec()), chain(result, bytes_writer(end.into_bytes())))
}

/// Keeps the first `limit` series, or all if `limit` is zero. Returns whether any series was dropped.
fn truncate_series(value: &mut QueryValue, limit: u64) -> bool {
    let max_series = if limit == 0 { usize::MAX } else { usize::try_from(limit).unwrap_or(usize::MAX) };
    match value {
        QueryValue::Vector(columns) if columns.len() > max_series => columns.truncate(max_series),
        QueryValue::Matrix(series) if series.len() > max_series => series.truncate(max_series),
        _ => return false,
    }
    true
}

/// Logs a query that reached the slow query threshold, with the Grafana panel that sent it.
fn log_if_slow(
    proxy: &Proxy,
    context: &RequestContext,
    request: &QueryRequest,
    result: Result<&QueryResult, &Error>,
    elapsed: Duration,
) {
    if proxy.config().slow_query_threshold().is_none_or(|limit| elapsed < limit) {
        return;
    }
    let text: String = context.params.get("query").chars().take(2000).collect();
    let (origin, grid, tenants) = (&context.origin, request.grid, context.tenants.to_string());
    tracing::warn!(
        query = text,
        tenant = tenants,
        seconds = elapsed.as_secs_f64(),
        start_ms = grid.start_ms,
        end_ms = grid.end_ms,
        step_ms = grid.step_ms,
        samples = result.map_or(0, |result| result.stats.samples),
        series = result.map_or(0, |result| result.stats.series),
        outcome = result.err().map_or("ok", |error| error.kind().as_str()),
        dashboard = origin.dashboard,
        panel = origin.panel,
        org = origin.org,
        "slow query"
    );
}
