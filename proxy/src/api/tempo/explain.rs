//! The `explain` endpoint for TraceQL. Returns a query's plan as a tree, with execution statistics if the
//! query is run.

use std::time::Instant;

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use serde_json::{Value, json};
use tricord_engine::Error;
use tricord_engine::plan::traceql::{self as plan, SpanRead};
use tricord_engine::plan::tree::PlanStep;
use tricord_engine::scatter::MissingShard;
use tricord_engine::traceql::{MetricHints, TraceQueryExecutor};
use tricord_fragment::FragmentStats;
use tricord_fragment::trace::TraceqlSearch;
use tricord_model::time_units::NANOS_PER_MS;
use tricord_series::StepGrid;
use tricord_traceql::ast::{Body, Query, Series};

use super::error::{TempoError, invalid_query};
use super::{metrics, search};
use crate::api::context::RequestContext;
use crate::api::explain::{is_text_format, should_analyze, text_response, write_stats};
use crate::api::reply::JsonReply;
use crate::render::{SubplanExplainOutput, render_subplans};
use crate::state::Proxy;

/// A planned TraceQL query that can be run.
enum ExplainQuery {
    Traces(TraceqlSearch),
    Series(Series, StepGrid, MetricHints),
}

impl ExplainQuery {
    /// Plans `query` with the request's parameters. A metrics query is a range query if `start` or `since` is
    /// set, and an instant query otherwise.
    fn plan(context: &RequestContext, query: Query) -> Result<(Self, PlanStep<SpanRead>), Error> {
        let hints = MetricHints::from_query(&query);
        match query.body {
            Body::Spans(stages) => {
                let query = search::traceql_search(context, &stages)?;
                let tree = plan::explain_search(&stages, &query);
                Ok((Self::Traces(query), tree))
            }
            Body::Series(series) => {
                let is_range = ["start", "since"].iter().any(|name| !context.params.get(name).is_empty());
                let grid = if is_range { metrics::range_grid } else { metrics::instant_grid }(context)?;
                let tree = plan::explain_metric_query(&series, grid);
                Ok((Self::Series(series, grid, hints), tree))
            }
        }
    }

    fn grid(&self) -> Option<StepGrid> {
        match self {
            Self::Traces(_) => None,
            Self::Series(_, grid, _) => Some(*grid),
        }
    }

    /// Runs the query normally and discards the result. Returns the missing shards.
    async fn run(self, executor: &TraceQueryExecutor<'_>) -> Result<Vec<MissingShard>, Error> {
        Ok(match self {
            Self::Traces(query) => executor.search_traceql(query).await?.missing,
            Self::Series(series, grid, hints) => {
                executor.evaluate_with_hints(&series, grid, Some(0), hints).await?.missing
            }
        })
    }
}

/// `GET|POST /api/explain`, with the parameters of `search` or `metrics/query_range`.
///
/// By default, the query is run only if the request has a time range; `analyze` overrides this. `format=text`
/// returns only the tree, as plain text.
pub(super) async fn explain(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<Response, TempoError> {
    let as_text = is_text_format(&context)?;
    let mut text = String::new();
    let reply = proxy.observe("explain", explain_query(&proxy, &context, &mut text)).await?;
    Ok(if as_text { text_response(text, &reply.missing) } else { reply.into_response() })
}

/// Returns the JSON reply, and stores the text form of the plan in `text`.
async fn explain_query(
    proxy: &Proxy,
    context: &RequestContext,
    text: &mut String,
) -> Result<JsonReply, Error> {
    let should_run = should_analyze(context, &["start", "end", "since"])?;
    let query = tricord_traceql::parse(metrics::query_text(context)).map_err(invalid_query)?;
    let query_text = query.to_string();
    let (planned_query, tree) = ExplainQuery::plan(context, query)?;
    let grid = planned_query.grid();
    let (mut execution_stats, mut missing) = (None, vec![]);
    if should_run {
        let executor = proxy.start_trace_query(context).await?;
        let started = Instant::now();
        missing = planned_query.run(&executor).await?;
        execution_stats = Some(executor.take_execution_stats(started));
    }
    *text = render_subplans(&SubplanExplainOutput {
        query: &query_text,
        steps: grid.map(|grid| grid.points as u64),
        tree: &tree,
        execution_stats: execution_stats.as_ref(),
    });
    let mut data = json!({ "query": query_text, "analyzed": should_run, "tree": tree, "text": text });
    if let Some(grid) = grid {
        data["grid"] = json!({
            "start_ms": grid.start_ns.div_euclid(NANOS_PER_MS),
            "end_ms": grid.end_ns.div_euclid(NANOS_PER_MS),
            "step_ms": grid.step_ns / NANOS_PER_MS,
            "steps": grid.points,
        });
    }
    if let Some(execution_stats) = &execution_stats {
        write_stats(execution_stats, &tree, &mut data, scan_stats_json);
    }
    JsonReply::json(&data).with_missing_shards(missing, context.allows_partial)
}

fn scan_stats_json(stats: &FragmentStats) -> Value {
    json!({ "spans": stats.spans, "stored_bytes": stats.bytes })
}
