//! What a ruler needs of a proxy: whole answers of metric queries in each language, and places for its own routes.

use std::time::Instant;

use axum::Router;
use tricord_logql::metric as log_metric;
use tricord_model::{Labels, Tenant};
use tricord_promql::ast::Expr;
use tricord_promql::value::{ABSENT, Column, Grid, QueryValue};
use tricord_traceql::ast::Body;
use tricord_traceql::metric as trace_metric;
use tricord_traceql::value::Value;

use super::params::Params;
use super::{Origin, RequestContext, missing_text};
use crate::Proxy;
use crate::error::Error;
use crate::query::QueryRequest;
use crate::tenants::Tenants;

const NANOS_PER_MS: i64 = 1_000_000;

/// Routes of whoever evaluates rules, in the place of lists that are empty.
pub struct RuleRoutes {
    /// `/rules`, `/alerts` and `/alertmanagers`, relative to `/api/v1`.
    pub state: Router,
    /// Groups as Loki's clients list and change them, relative to `/loki/api/v1/rules`.
    pub loki: Router,
    /// Whether groups can be changed over HTTP. Grafana asks for that before it offers it.
    pub can_change: bool,
}

/// Who asks, and that an answer which lacks a part is an error.
pub(super) fn context(tenants: &[Tenant]) -> Result<RequestContext, Error> {
    let params = vec![("partial_response".to_owned(), "deny".to_owned())];
    Ok(RequestContext {
        tenants: Tenants::of_all(tenants)?,
        params: Params::with_form(params, b""),
        origin: Origin::default(),
        now_ms: tricord_runtime::now_ms(),
    })
}

/// A value as a label has it: texts stand there without quotes.
fn text_of(value: &Value<'_>) -> String {
    match value {
        Value::Text(text) => text.clone().into_owned(),
        value => value.to_string(),
    }
}

/// Each is answered over all data of the tenants or not at all, at every time of a grid.
impl Proxy {
    /// The value of an expression in PromQL. `text` is the expression as it was written, for errors.
    ///
    /// # Errors
    /// As for a request over HTTP with `partial_response=deny`.
    pub async fn promql(
        &self,
        tenants: &[Tenant],
        expr: &Expr,
        text: &str,
        grid: Grid,
    ) -> Result<QueryValue, Error> {
        let RequestContext { tenants, now_ms, .. } = context(tenants)?;
        let deadline = Instant::now() + self.engine().bounds(&tenants).timeout;
        let request = QueryRequest {
            tenants,
            expr: expr.clone(),
            text: text.into(),
            grid,
            lookback_ms: None,
            now_ms,
            deadline,
            count_steps: false,
            limit: 0,
        };
        let answer = self.engine().answer(&request).await?;
        match answer.missing.is_empty() {
            true => Ok(answer.value),
            false => Err(Error::Unavailable(missing_text(&answer.missing))),
        }
    }

    /// The value of a metric query in LogQL.
    ///
    /// # Errors
    /// As [`Proxy::promql`].
    pub async fn logql(&self, tenants: &[Tenant], text: &str, grid: Grid) -> Result<QueryValue, Error> {
        let nanos = |ms: i64| ms.saturating_mul(NANOS_PER_MS);
        let steps = log_metric::Steps {
            start_ns: nanos(grid.start_ms),
            end_ns: nanos(grid.end_ms),
            step_ns: nanos(grid.step_ms),
        };
        let series = match super::loki::numbers(self, &context(tenants)?, text, steps).await? {
            log_metric::Value::Scalar(number) => return Ok(QueryValue::Scalar(vec![number; grid.steps()])),
            log_metric::Value::Series(series) => series,
        };
        let column = |series: log_metric::Series| {
            let mut floats = vec![ABSENT; grid.steps()];
            for (time_ns, value) in series.points {
                let step = (time_ns / NANOS_PER_MS).saturating_sub(grid.start_ms) / grid.step_ms.max(1);
                if let Some(place) = usize::try_from(step).ok().and_then(|step| floats.get_mut(step)) {
                    *place = value;
                }
            }
            let pairs = series.labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
            Column { labels: Labels::from_pairs(pairs), drop_name: false, floats, histograms: Vec::new() }
        };
        Ok(QueryValue::Vector(series.into_iter().map(column).collect()))
    }

    /// The value of a metric query in TraceQL. Each time stands for the spans of the step that ends there, also where the
    /// grid has one alone.
    ///
    /// # Errors
    /// As [`Proxy::promql`].
    pub async fn traceql(&self, tenants: &[Tenant], text: &str, grid: Grid) -> Result<QueryValue, Error> {
        let query = tricord_traceql::parse(text).map_err(|error| Error::BadData(error.to_string()))?;
        let is_weighed = query.is_weighed();
        let Body::Series(series) = query.body else {
            return Err(Error::BadData("the query finds spans: put `| rate()` behind it".to_owned()));
        };
        let times = trace_metric::Grid {
            first_ns: grid.start_ms.saturating_mul(NANOS_PER_MS),
            step_ns: grid.step_ms.max(1).saturating_mul(NANOS_PER_MS),
            points: grid.steps(),
        };
        let context = context(tenants)?;
        let queries = self.span_queries(&context).await?;
        let column = |line: trace_metric::Line| {
            let texts: Vec<String> = line.labels.iter().map(|(_, value)| text_of(value)).collect();
            let names = line.labels.iter().map(|(name, _)| name.as_str());
            let pairs = names.zip(texts.iter().map(String::as_str));
            let floats = line.points.iter().map(|value| if value.is_nan() { ABSENT } else { *value });
            let floats = floats.collect();
            Column { labels: Labels::from_pairs(pairs), drop_name: false, floats, histograms: Vec::new() }
        };
        let found = queries.series(&series, times, Some(0), is_weighed).await?;
        Ok(QueryValue::Vector(found.items.into_iter().map(column).collect()))
    }
}
