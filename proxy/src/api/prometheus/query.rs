//! The `query`, `query_range`, `format_query` and `parse_query` endpoints of the Prometheus API.

use std::time::{Duration, Instant};

use axum::extract::State;
use tricord_promql::ast::{Expr, ValueType};
use tricord_promql::format::pretty;
use tricord_promql::json::to_json;
use tricord_promql::parser::parse;
use tricord_promql::value::{Grid, QueryValue};
use tricord_proxy_engine::promql::{self, QueryRequest, QueryResult};
use tricord_proxy_engine::{Error, QueryContext};

use super::stats;
use crate::api::context::RequestContext;
use crate::api::params::parse_duration;
use crate::api::reply::{ErrorReply, Reply};
use crate::outgoing::{Parts, chain, whole};
use crate::render::{ResultShape, ResultWriter};
use crate::state::Proxy;

/// Maximum number of points per series in a range query.
const MAX_POINTS: i64 = 11_000;
/// Maximum number of warnings, and separately of infos, that a response lists, as in Prometheus.
const MAX_NOTES: usize = 10;

/// `GET|POST /query`
pub(super) async fn instant(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<Reply, ErrorReply> {
    let answer =
        async { answer(&proxy, &context, instant_request(&proxy, &context)?, ResultShape::Instant).await };
    Ok(proxy.observe("instant", answer).await?)
}

/// `GET|POST /query_range`
pub(super) async fn range(State(proxy): State<Proxy>, context: RequestContext) -> Result<Reply, ErrorReply> {
    let answer =
        async { answer(&proxy, &context, range_request(&proxy, &context)?, ResultShape::Range).await };
    Ok(proxy.observe("range", answer).await?)
}

/// `GET|POST /format_query`
pub(super) async fn format(State(proxy): State<Proxy>, context: RequestContext) -> Result<Reply, ErrorReply> {
    Ok(Reply::json(&serde_json::json!(pretty(&expression(&proxy, &context)?))))
}

/// `GET|POST /parse_query`
pub(super) async fn parsed(State(proxy): State<Proxy>, context: RequestContext) -> Result<Reply, ErrorReply> {
    Ok(Reply::json(&to_json(&expression(&proxy, &context)?)))
}

fn expression(proxy: &Proxy, context: &RequestContext) -> Result<Expr, Error> {
    parse(context.params.get("query"), &proxy.settings().parser_options())
        .map_err(|error| Error::parameter("query", error))
}

/// Parses the parameters of an instant query.
pub(super) fn instant_request(proxy: &Proxy, context: &RequestContext) -> Result<QueryRequest, Error> {
    let limit = context.params.count("limit")?;
    let t_ms = context.params.time("time")?.unwrap_or(context.now_ms);
    let (query, lookback_ms) = (context_with_timeout(proxy, context)?, lookback(context)?);
    let expr = expression(proxy, context)?;
    let text = context.params.get("query").into();
    let (grid, count_steps) = (Grid::instant(t_ms), stats::are_wanted(context));
    Ok(QueryRequest { context: query, expr, text, grid, lookback_ms, count_steps, limit })
}

/// Parses the parameters of a range query.
pub(super) fn range_request(proxy: &Proxy, context: &RequestContext) -> Result<QueryRequest, Error> {
    let limit = context.params.count("limit")?;
    let (start_ms, end_ms) = (context.params.required_time("start")?, context.params.required_time("end")?);
    if end_ms < start_ms {
        return Err(Error::parameter("end", "end timestamp must not be before start time"));
    }
    let step = parse_duration(context.params.get("step"));
    let step_ms = step.map_err(|why| Error::parameter("step", why))?;
    if step_ms <= 0 {
        let why = "zero or negative query resolution step widths are not accepted. Try a positive integer";
        return Err(Error::parameter("step", why));
    }
    if (end_ms - start_ms) / step_ms > MAX_POINTS {
        let text = "exceeded maximum resolution of 11,000 points per timeseries. Try decreasing the query \
                    resolution (?step=XX)";
        return Err(Error::BadData(text.to_owned()));
    }
    let (query, lookback_ms) = (context_with_timeout(proxy, context)?, lookback(context)?);
    let expr = expression(proxy, context)?;
    let kind = expr.value_type();
    if !matches!(kind, ValueType::Scalar | ValueType::Vector) {
        let why = format!(
            "invalid expression type {:?} for range query, must be Scalar or instant Vector",
            kind.describe()
        );
        return Err(Error::parameter("query", why));
    }
    let text = context.params.get("query").into();
    let (grid, count_steps) = (Grid { start_ms, end_ms, step_ms }, stats::are_wanted(context));
    Ok(QueryRequest { context: query, expr, text, grid, lookback_ms, count_steps, limit })
}

/// Returns the query context, with the request's `timeout` applied.
pub(super) fn context_with_timeout(proxy: &Proxy, context: &RequestContext) -> Result<QueryContext, Error> {
    let query = proxy.query_context(context);
    Ok(match context.params.duration("timeout")? {
        Some(ms) => query.with_timeout(Duration::from_millis(u64::try_from(ms).unwrap_or(0))),
        None => query,
    })
}

/// Parses `lookback_delta` in milliseconds. Returns `None` if it is not set or not positive.
pub(super) fn lookback(context: &RequestContext) -> Result<Option<i64>, Error> {
    match context.params.get("lookback_delta") {
        "" => Ok(None),
        text => match parse_duration(text) {
            Ok(ms) if ms > 0 => Ok(Some(ms)),
            Ok(_) => Ok(None),
            Err(why) => Err(Error::BadData(format!("error parsing lookback delta duration: {why}"))),
        },
    }
}

async fn answer(
    proxy: &Proxy,
    context: &RequestContext,
    request: QueryRequest,
    shape: ResultShape,
) -> Result<Reply, Error> {
    let started = Instant::now();
    let result = promql::execute(proxy.engine(), &request).await;
    let took = started.elapsed();
    note_if_slow(proxy, context, &request, result.as_ref(), took);
    let mut answer = result?;
    let truncated = truncate(&mut answer.value, request.limit);
    let stats = stats::json(context, &answer, request.grid);
    let mut annotations = std::mem::take(&mut answer.annotations).limited(MAX_NOTES);
    annotations.warnings.extend(stats::warning(context));
    let missing = std::mem::take(&mut answer.missing);
    let (value, held) = (answer.value, answer.held);
    let reply = Reply { annotations, ..Reply::parts(render(value, request.grid, shape, stats), held) };
    reply.truncated(truncated).missing(missing, context.denies_partial())
}

/// Renders the result incrementally while the response is sent.
fn render(value: QueryValue, grid: Grid, shape: ResultShape, stats: Option<serde_json::Value>) -> Parts {
    let mut writer = ResultWriter::new(value, grid, shape);
    let result: Parts = Box::new(move |out| Ok(writer.write_part(out)));
    let end = stats.map_or_else(|| "}".to_owned(), |stats| format!(",\"stats\":{stats}}}"));
    chain(whole(b"{".to_vec()), chain(result, whole(end.into_bytes())))
}

/// Keeps the first `limit` series, or all if `limit` is zero. Returns whether any series was dropped.
fn truncate(value: &mut QueryValue, limit: u64) -> bool {
    let keep = if limit == 0 { usize::MAX } else { usize::try_from(limit).unwrap_or(usize::MAX) };
    match value {
        QueryValue::Vector(columns) if columns.len() > keep => columns.truncate(keep),
        QueryValue::Matrix(series) if series.len() > keep => series.truncate(keep),
        _ => return false,
    }
    true
}

/// Logs a query that reached the slow query threshold, with the Grafana panel that sent it.
fn note_if_slow(
    proxy: &Proxy,
    context: &RequestContext,
    request: &QueryRequest,
    result: Result<&QueryResult, &Error>,
    took: Duration,
) {
    if proxy.config().slow_query_threshold().is_none_or(|limit| took < limit) {
        return;
    }
    let text: String = context.params.get("query").chars().take(2000).collect();
    let (origin, grid, tenants) = (&context.origin, request.grid, context.tenants.to_string());
    tracing::warn!(
        query = text,
        tenant = tenants,
        seconds = took.as_secs_f64(),
        start_ms = grid.start_ms,
        end_ms = grid.end_ms,
        step_ms = grid.step_ms,
        samples = result.map_or(0, |answer| answer.stats.samples),
        series = result.map_or(0, |answer| answer.stats.series),
        outcome = result.err().map_or("ok", |error| error.kind().as_str()),
        dashboard = origin.dashboard,
        panel = origin.panel,
        org = origin.org,
        "slow query"
    );
}
