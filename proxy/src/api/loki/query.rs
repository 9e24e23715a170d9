//! `query` and `query_range`: lines, and numbers made of them.

use axum::extract::State;
use axum::http::HeaderMap;
use tricord_logql::ast::{Expr, LogExpr, MetricExpr};
use tricord_logql::metric::{Steps, Value};
use tricord_logql::parse;

use super::{Failure, params, render};
use crate::Proxy;
use crate::api::RequestContext;
use crate::api::turn::ApiResponse;
use crate::error::Error;
use crate::merge::logql::by_stream;
use crate::plan::logql::{self as plan, LogRange};

/// How a client asks for answers of another form: names with commas between them.
const ENCODING_FLAGS: &str = "x-loki-response-encoding-flags";
/// Labels of a line by where they come from. Clients that do not ask for it break on it.
const CATEGORIZE: &str = "categorize-labels";
/// So many lines are put together where they arrive.
const LIGHT_LINES: usize = 1000;

/// In which form a client wants lines.
pub(super) struct EncodingFlags {
    flags: Vec<String>,
}

impl EncodingFlags {
    pub(super) fn read(headers: &HeaderMap) -> Self {
        let flags = headers.get(ENCODING_FLAGS).and_then(|flags| flags.to_str().ok()).unwrap_or_default();
        let flags = flags.split(',').map(str::trim).filter(|flag| !flag.is_empty());
        Self { flags: flags.map(str::to_owned).collect() }
    }

    /// Whether labels of lines stand beside them and not among those of the stream.
    pub(super) fn categorizes(&self) -> bool {
        self.flags.iter().any(|flag| flag == CATEGORIZE)
    }

    /// The flags as the client gave them, which the answer repeats.
    pub(super) fn flags(&self) -> &[String] {
        &self.flags
    }
}

/// `GET|POST /query`
pub(super) async fn instant(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<ApiResponse, Failure> {
    let answer = async {
        let Expr::Metric(expr) = parse(context.params.get("query"))? else {
            let text = "an instant query has a number for an answer: ask for lines with query_range";
            return Err(Error::BadData(text.to_owned()).into());
        };
        let time_ns = params::time(&context.params, "time")?.unwrap_or_else(|| params::now_ns(&context));
        let logs = proxy.logs(&context).await?;
        let value = logs.evaluate(expr, Steps::instant(time_ns)).await?;
        logs.settle(&value)?;
        Ok(logs.data_response(render::instant(value, time_ns)))
    };
    proxy.observe_answer("logs", answer).await
}

/// The value of a metric query.
pub(in crate::api) async fn value(
    proxy: &Proxy,
    context: &RequestContext,
    text: &str,
    steps: Steps,
) -> Result<Value, Error> {
    let Expr::Metric(expr) = parse(text)? else {
        return Err(Error::BadData("the query answers lines, not numbers".to_owned()));
    };
    let value = proxy.logs(context).await?.evaluate(expr, steps).await;
    value.map_err(|failure| failure.error)
}

/// The newest lines that a query finds.
pub(in crate::api) async fn newest(
    proxy: &Proxy,
    context: &RequestContext,
    text: &str,
    range: LogRange,
    limit: u32,
) -> Result<Vec<String>, Error> {
    let Expr::Log(log) = parse(text)? else {
        return Err(Error::BadData("the query answers numbers, not lines".to_owned()));
    };
    let found = proxy.logs(context).await?.lines(plan::lines(&log, range, limit, false)).await?;
    Ok(found.lines.into_iter().map(|line| line.text).collect())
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
    proxy.observe_answer("logs", answer).await
}

async fn lines(
    proxy: &Proxy,
    context: &RequestContext,
    headers: &HeaderMap,
    log: &LogExpr,
    range: LogRange,
) -> Result<ApiResponse, Failure> {
    let (limit, forward) = (params::lines(&context.params, "limit")?, params::is_forward(&context.params)?);
    let query = plan::lines(log, range, limit, forward);
    let interval_ns = params::interval(&context.params)?;
    let logs = proxy.logs(context).await?;
    let lines = match interval_ns {
        0 => logs.lines(query).await?,
        _ => logs.spaced_lines(query, interval_ns).await?,
    };
    let form = EncodingFlags::read(headers);
    let (is_heavy, categorize) = (lines.lines.len() > LIGHT_LINES, form.categorizes());
    let streams = tricord_runtime::blocking_when(is_heavy, move || by_stream(lines, categorize)).await;
    Ok(logs.data_response(render::streams(streams, &form)))
}

async fn numbers(
    proxy: &Proxy,
    context: &RequestContext,
    expr: MetricExpr,
    range: LogRange,
) -> Result<ApiResponse, Failure> {
    let steps = plan::steps(range, params::step(context, range)?);
    let logs = proxy.logs(context).await?;
    let value = logs.evaluate(expr, steps).await?;
    logs.settle(&value)?;
    Ok(logs.data_response(render::range(value, steps)))
}
