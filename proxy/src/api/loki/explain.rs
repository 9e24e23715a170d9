//! LogQL `explain`: returns a query's plan as a tree, with estimates of the data that it reads. If the query
//! is executed, measured statistics are included.

use std::time::Instant;

use axum::extract::State;
use serde_json::{Value, json};
use tricord_fragment::FragmentStats;
use tricord_fragment::log::LogLinesQuery;
use tricord_logql::ast::{Expr, LogExpr, MetricExpr};
use tricord_logql::{ParseError, parse};
use tricord_proxy_engine::Error;
use tricord_proxy_engine::execution_stats::ExecutionStats;
use tricord_proxy_engine::logql::LogQueryExecutor;
use tricord_proxy_engine::plan::logql as plan;
use tricord_proxy_engine::plan::logql::explain::{self as plan_of, LogRead};
use tricord_proxy_engine::plan::tree::Step;
use tricord_series::StepGrid;

use super::params;
use super::response::{Failure, data_response, finish_response};
use crate::api::context::RequestContext;
use crate::api::explain::{TEXT, analyzes, wants_text, write_stats};
use crate::api::response::ApiResponse;
use crate::outgoing::whole;
use crate::render::{ExplainedParts, explain_parts};
use crate::state::Proxy;

const NANOS_PER_MS: i64 = 1_000_000;

/// A parsed LogQL query with its time parameters.
enum ExplainQuery {
    Lines { log: LogExpr, query: LogLinesQuery, interval_ns: i64 },
    Numbers { expr: MetricExpr, steps: StepGrid },
}

impl ExplainQuery {
    /// Parses the request. A metric query is a range query if `start` or `since` is set, and an instant query
    /// otherwise.
    fn read(context: &RequestContext) -> Result<Self, Error> {
        let given = |name: &&str| !context.params.get(name).is_empty();
        match parse(context.params.get("query"))? {
            Expr::Log(log) => {
                let limit = params::lines(&context.params, "limit")?;
                let forward = params::is_forward(&context.params)?;
                let query = plan::lines(&log, params::range(context)?, limit, forward);
                Ok(Self::Lines { log, query, interval_ns: params::interval(&context.params)? })
            }
            Expr::Metric(expr) if ["start", "since"].iter().any(given) => {
                let range = params::range(context)?;
                Ok(Self::Numbers { expr, steps: plan::steps(range, params::step(context, range)?) })
            }
            Expr::Metric(expr) => {
                let time_ns =
                    params::time(&context.params, "time")?.unwrap_or_else(|| params::now_ns(context));
                Ok(Self::Numbers { expr, steps: StepGrid::instant(time_ns) })
            }
        }
    }

    fn tree(&self, now_ns: i64) -> Result<Step<LogRead>, ParseError> {
        match self {
            Self::Lines { log, query, .. } => plan_of::lines(log, query, now_ns),
            Self::Numbers { expr, steps } => plan_of::numbers(expr, *steps, now_ns),
        }
    }

    fn text(&self) -> String {
        match self {
            Self::Lines { log, .. } => log.to_string(),
            Self::Numbers { expr, .. } => expr.to_string(),
        }
    }

    fn steps(&self) -> Option<StepGrid> {
        match self {
            Self::Lines { .. } => None,
            Self::Numbers { steps, .. } => Some(*steps),
        }
    }

    /// Executes the query as the query endpoints do, and discards the result.
    async fn run(self, logs: &LogQueryExecutor<'_>) -> Result<(), Error> {
        match self {
            Self::Lines { query, interval_ns, .. } => drop(logs.spaced_lines(query, interval_ns).await?),
            Self::Numbers { expr, steps } => drop(logs.evaluate(expr, steps).await?),
        }
        Ok(())
    }
}

/// `GET|POST /explain`, with the parameters of `query` or `query_range`. By default, the query is executed if
/// a time parameter is set; `analyze` overrides this. `format=text` returns only the tree, as text.
pub(super) async fn explain(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<ApiResponse, Failure> {
    let answer = async {
        let as_text = wants_text(&context)?;
        let runs = analyzes(&context, &["time", "start", "end", "since"])?;
        let question = ExplainQuery::read(&context)?;
        let (query, steps) = (question.text(), question.steps());
        let mut tree = question.tree(params::now_ns(&context))?;
        let logs = proxy.logs(&context).await?;
        logs.estimate(&mut tree).await?;
        let ran = if runs { Some(measure(&logs, question).await?) } else { None };
        let text = explain_parts(&ExplainedParts {
            query: &query,
            steps: steps.map(|steps| steps.points as u64),
            tree: &tree,
            ran: ran.as_ref(),
        });
        if as_text {
            return Ok(finish_response(logs, ApiResponse::parts(TEXT, whole(text.into_bytes()))));
        }
        let mut data = json!({ "query": query, "analyzed": runs, "tree": tree, "text": text });
        if let Some(steps) = steps {
            data["grid"] = json!({
                "start_ms": steps.start_ns.div_euclid(NANOS_PER_MS),
                "end_ms": steps.end_ns.div_euclid(NANOS_PER_MS),
                "step_ms": steps.step_ns / NANOS_PER_MS,
                "steps": steps.points,
            });
        }
        if let Some(ran) = &ran {
            write_stats(ran, &tree, &mut data, costs);
        }
        Ok(data_response(logs, whole(data.to_string().into_bytes())))
    };
    Ok(proxy.observe("explain", answer).await?)
}

async fn measure(logs: &LogQueryExecutor<'_>, question: ExplainQuery) -> Result<ExecutionStats, Error> {
    let started = Instant::now();
    question.run(logs).await?;
    Ok(logs.take_execution_stats(started))
}

fn costs(stats: &FragmentStats) -> Value {
    json!({
        "lines": stats.lines,
        "stored_bytes": stats.bytes,
        "skipped_lines": stats.skipped_lines,
        "skipped_bytes": stats.skipped_bytes,
    })
}
