//! LogQL `explain`: returns a query's plan as a tree, with estimates of the data that it reads. If the query
//! is executed, measured statistics are included.

use std::time::Instant;

use axum::extract::State;
use serde_json::{Value, json};
use tricord_engine::Error;
use tricord_engine::execution_stats::ExecutionStats;
use tricord_engine::logql::LogQueryExecutor;
use tricord_engine::plan::logql as plan;
use tricord_engine::plan::logql::explain::{self as explain_plan, LogRead};
use tricord_engine::plan::tree::PlanStep;
use tricord_fragment::FragmentStats;
use tricord_fragment::log::LogLinesQuery;
use tricord_logql::ast::{Expr, LogExpr, MetricExpr};
use tricord_logql::{ParseError, parse};
use tricord_model::time_units::NANOS_PER_MS;
use tricord_series::StepGrid;

use super::params;
use super::response::{LokiError, data_response, finish_response};
use crate::api::context::RequestContext;
use crate::api::explain::{TEXT_CONTENT_TYPE, is_text_format, should_analyze, write_stats};
use crate::api::response::ApiResponse;
use crate::render::{SubplanExplainOutput, render_subplans};
use crate::response_body::bytes_writer;
use crate::state::Proxy;

/// A parsed LogQL query with its time parameters.
enum ExplainQuery {
    Log { log: LogExpr, query: LogLinesQuery, interval_ns: i64 },
    Metric { expr: MetricExpr, steps: StepGrid },
}

impl ExplainQuery {
    /// Parses the request. A metric query is a range query if `start` or `since` is set, and an instant query
    /// otherwise.
    fn from_request(context: &RequestContext) -> Result<Self, Error> {
        let is_set = |name: &&str| !context.params.get(name).is_empty();
        match parse(context.params.get("query"))? {
            Expr::Log(log) => {
                let limit = params::parse_line_limit(&context.params, "limit")?;
                let forward = params::is_forward(&context.params)?;
                let query = plan::build_lines_query(&log, params::parse_range(context)?, limit, forward);
                Ok(Self::Log { log, query, interval_ns: params::parse_interval(&context.params)? })
            }
            Expr::Metric(expr) if ["start", "since"].iter().any(is_set) => {
                let range = params::parse_range(context)?;
                Ok(Self::Metric {
                    expr,
                    steps: plan::align_steps(range, params::parse_step(context, range)?),
                })
            }
            Expr::Metric(expr) => {
                let time_ns = params::parse_time_param(&context.params, "time")?
                    .unwrap_or_else(|| params::now_ns(context));
                Ok(Self::Metric { expr, steps: StepGrid::instant(time_ns) })
            }
        }
    }

    fn plan_tree(&self, now_ns: i64) -> Result<PlanStep<LogRead>, ParseError> {
        match self {
            Self::Log { log, query, .. } => explain_plan::explain_log_query(log, query, now_ns),
            Self::Metric { expr, steps } => explain_plan::explain_metric_query(expr, *steps, now_ns),
        }
    }

    fn query_text(&self) -> String {
        match self {
            Self::Log { log, .. } => log.to_string(),
            Self::Metric { expr, .. } => expr.to_string(),
        }
    }

    fn steps(&self) -> Option<StepGrid> {
        match self {
            Self::Log { .. } => None,
            Self::Metric { steps, .. } => Some(*steps),
        }
    }

    /// Executes the query as the query endpoints do, and discards the result.
    async fn run(self, executor: &LogQueryExecutor<'_>) -> Result<(), Error> {
        match self {
            Self::Log { query, interval_ns, .. } => {
                drop(executor.query_lines_at_interval(query, interval_ns).await?)
            }
            Self::Metric { expr, steps } => drop(executor.evaluate(expr, steps).await?),
        }
        Ok(())
    }
}

/// `GET|POST /explain`, with the parameters of `query` or `query_range`. By default, the query is executed if
/// a time parameter is set; `analyze` overrides this. `format=text` returns only the tree, as text.
pub(super) async fn explain(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<ApiResponse, LokiError> {
    let execute = async {
        let as_text = is_text_format(&context)?;
        let analyze = should_analyze(&context, &["time", "start", "end", "since"])?;
        let explain_query = ExplainQuery::from_request(&context)?;
        let (query, steps) = (explain_query.query_text(), explain_query.steps());
        let mut tree = explain_query.plan_tree(params::now_ns(&context))?;
        let executor = proxy.start_log_query(&context).await?;
        let stats = if analyze { Some(run_and_measure(&executor, explain_query).await?) } else { None };
        // The estimate runs last, because it fills the caches and would hide the query's requests to cold
        // storage.
        executor.estimate_reads(&mut tree).await?;
        let text = render_subplans(&SubplanExplainOutput {
            query: &query,
            steps: steps.map(|steps| steps.points as u64),
            tree: &tree,
            execution_stats: stats.as_ref(),
        });
        if as_text {
            return Ok(finish_response(
                executor,
                ApiResponse::streamed(TEXT_CONTENT_TYPE, bytes_writer(text.into_bytes())),
            ));
        }
        let mut data = json!({ "query": query, "analyzed": analyze, "tree": tree, "text": text });
        if let Some(steps) = steps {
            data["grid"] = json!({
                "start_ms": steps.start_ns.div_euclid(NANOS_PER_MS),
                "end_ms": steps.end_ns.div_euclid(NANOS_PER_MS),
                "step_ms": steps.step_ns / NANOS_PER_MS,
                "steps": steps.points,
            });
        }
        if let Some(stats) = &stats {
            write_stats(stats, &tree, &mut data, render_fragment_stats);
        }
        Ok(data_response(executor, bytes_writer(data.to_string().into_bytes())))
    };
    Ok(proxy.observe("explain", execute).await?)
}

async fn run_and_measure(
    executor: &LogQueryExecutor<'_>,
    explain_query: ExplainQuery,
) -> Result<ExecutionStats, Error> {
    let started = Instant::now();
    explain_query.run(executor).await?;
    Ok(executor.take_execution_stats(started))
}

fn render_fragment_stats(stats: &FragmentStats) -> Value {
    json!({
        "lines": stats.lines,
        "stored_bytes": stats.bytes,
        "skipped_lines": stats.skipped_lines,
        "skipped_bytes": stats.skipped_bytes,
    })
}
