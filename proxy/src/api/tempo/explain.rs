//! The `explain` endpoint for TraceQL. Returns a query's plan as a tree, with execution statistics if the
//! query is run.

use std::time::Instant;

use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use serde_json::{Value, json};
use tricord_fragment::FragmentStats;
use tricord_fragment::trace::TraceqlSearch;
use tricord_proxy_engine::Error;
use tricord_proxy_engine::plan::traceql::{self as plan, SpanRead};
use tricord_proxy_engine::plan::tree::Step;
use tricord_proxy_engine::scatter::MissingShard;
use tricord_proxy_engine::traceql::TraceQueryExecutor;
use tricord_series::StepGrid;
use tricord_traceql::ast::{Body, Query, Series};

use super::error::{Failure, wrong_query};
use super::{metrics, search};
use crate::api::context::RequestContext;
use crate::api::explain::{TEXT, analyzes, wants_text, write_stats};
use crate::api::reply::Reply;
use crate::render::{ExplainedParts, explain_parts};
use crate::state::Proxy;

const NANOS_PER_MS: i64 = 1_000_000;

/// A planned TraceQL query that can be run.
enum ExplainQuery {
    Traces(TraceqlSearch),
    /// A metrics query. The flag enables extrapolation from sampled traces.
    Series(Series, StepGrid, bool),
}

impl ExplainQuery {
    /// Plans `query` with the request's parameters. A metrics query is a range query if `start` or `since` is
    /// set, and an instant query otherwise.
    fn read(context: &RequestContext, query: Query) -> Result<(Self, Step<SpanRead>), Error> {
        let is_weighed = query.is_weighed();
        match query.body {
            Body::Spans(stages) => {
                let query = search::query(context, &stages)?;
                let tree = plan::traces(&stages, &query);
                Ok((Self::Traces(query), tree))
            }
            Body::Series(series) => {
                let is_range = ["start", "since"].iter().any(|name| !context.params.get(name).is_empty());
                let grid = if is_range { metrics::range_grid } else { metrics::instant_grid }(context)?;
                let tree = plan::series(&series, grid);
                Ok((Self::Series(series, grid, is_weighed), tree))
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
    async fn run(self, queries: &TraceQueryExecutor<'_>) -> Result<Vec<MissingShard>, Error> {
        Ok(match self {
            Self::Traces(query) => queries.traceql(query).await?.missing,
            Self::Series(series, grid, is_weighed) => {
                queries.series(&series, grid, Some(0), is_weighed).await?.missing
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
) -> Result<Response, Failure> {
    let as_text = wants_text(&context)?;
    let mut text = String::new();
    let reply = proxy.observe("explain", explained(&proxy, &context, &mut text)).await?;
    Ok(match as_text {
        true => ([(header::CONTENT_TYPE, TEXT)], text).into_response(),
        false => reply.into_response(),
    })
}

async fn explained(proxy: &Proxy, context: &RequestContext, text: &mut String) -> Result<Reply, Error> {
    let runs = analyzes(context, &["start", "end", "since"])?;
    let query = tricord_traceql::parse(metrics::text(context)).map_err(wrong_query)?;
    let shown = query.to_string();
    let (question, tree) = ExplainQuery::read(context, query)?;
    let grid = question.grid();
    let (mut ran, mut missing) = (None, vec![]);
    if runs {
        let queries = proxy.span_queries(context).await?;
        let started = Instant::now();
        missing = question.run(&queries).await?;
        ran = Some(queries.take_execution_stats(started));
    }
    *text = explain_parts(&ExplainedParts {
        query: &shown,
        steps: grid.map(|grid| grid.points as u64),
        tree: &tree,
        ran: ran.as_ref(),
    });
    let mut data = json!({ "query": shown, "analyzed": runs, "tree": tree, "text": text });
    if let Some(grid) = grid {
        data["grid"] = json!({
            "start_ms": grid.start_ns.div_euclid(NANOS_PER_MS),
            "end_ms": grid.end_ns.div_euclid(NANOS_PER_MS),
            "step_ms": grid.step_ns / NANOS_PER_MS,
            "steps": grid.points,
        });
    }
    if let Some(ran) = &ran {
        write_stats(ran, &tree, &mut data, costs);
    }
    Reply::json(&data).missing(missing, context.denies_partial())
}

fn costs(stats: &FragmentStats) -> Value {
    json!({ "spans": stats.spans, "stored_bytes": stats.bytes })
}
