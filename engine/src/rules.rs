//! Metric queries for rule evaluation. All three languages are evaluated on a PromQL grid and return a PromQL
//! value. A missing shard of the local cluster fails the query.

use std::collections::BTreeSet;

use tricord_logql::ast::Expr as LogqlExpr;
use tricord_logql::metric as log_metric;
use tricord_model::time_units::NANOS_PER_MS;
use tricord_model::{Labels, Tenant};
use tricord_promql::ast::Expr;
use tricord_promql::value::{ABSENT, EvalGrid, QueryValue, SeriesColumn};
use tricord_traceql::ast::Body;
use tricord_traceql::metric as trace_metric;

use crate::context::QueryContext;
use crate::engine::Engine;
use crate::error::Error;
use crate::logql::LogQueryExecutor;
use crate::plan::virtual_label::CLUSTER_LABEL;
use crate::promql::{QueryRequest, execute};
use crate::scatter::{MissingShard, describe_missing};
use crate::tenants::TenantSet;
use crate::traceql::{MetricHints, TraceQueryExecutor};

/// The result of a rule's query.
#[derive(Debug)]
pub struct RuleValue {
    /// The value of the expression.
    pub value: QueryValue,
    /// The remote members whose data the value does not cover completely.
    pub missing_members: BTreeSet<String>,
}

impl RuleValue {
    fn new(value: QueryValue, missing: &[MissingShard]) -> Result<Self, Error> {
        if missing.iter().any(|missing| missing.cluster.is_none()) {
            return Err(Error::Unavailable(describe_missing(missing)));
        }
        let missing_members = MissingShard::cluster_names(missing).into_iter().map(str::to_owned).collect();
        Ok(Self { value, missing_members })
    }

    /// Removes the series of the members that the query has skipped. They come from locally stored rule results.
    #[must_use]
    pub fn without_skipped_members(mut self, context: &QueryContext) -> Self {
        if let QueryValue::Vector(series) = &mut self.value {
            let is_skipped = |name: &str| context.has_skipped_member(name);
            series.retain(|column| !column.labels.get(CLUSTER_LABEL.name).is_some_and(is_skipped));
        }
        self
    }
}

/// Returns the context of a query at the current time that reads all members of the federation and allows no
/// partial results.
///
/// # Errors
/// If `tenants` is not a valid set.
pub fn create_context(engine: &Engine, tenants: &[Tenant]) -> Result<QueryContext, Error> {
    Ok(engine.federated_context(TenantSet::from_slice(tenants)?, tricord_runtime::now_ms(), ""))
}

/// Evaluates a PromQL expression. `text` is its source text, for error messages.
///
/// # Errors
/// Fails if the query is invalid, exceeds a limit or times out, or if a shard is missing.
#[tricord_runtime::boxed_future]
pub async fn evaluate_promql(
    engine: &Engine,
    context: QueryContext,
    expr: &Expr,
    text: &str,
    grid: EvalGrid,
) -> Result<RuleValue, Error> {
    let request = QueryRequest {
        context,
        expr: expr.clone(),
        text: text.into(),
        grid,
        lookback_ms: None,
        count_steps: false,
        limit: 0,
    };
    let result = execute(engine, &request).await?;
    RuleValue::new(result.value, &result.missing)
}

/// Evaluates a LogQL metric query.
///
/// # Errors
/// Same as [`evaluate_promql`].
#[tricord_runtime::boxed_future]
pub async fn evaluate_logql(
    engine: &Engine,
    context: QueryContext,
    text: &str,
    grid: EvalGrid,
) -> Result<RuleValue, Error> {
    let to_nanos = |ms: i64| ms.saturating_mul(NANOS_PER_MS);
    let steps = tricord_series::StepGrid::from_range(
        to_nanos(grid.start_ms),
        to_nanos(grid.end_ms),
        to_nanos(grid.step_ms),
    );

    let LogqlExpr::Metric(expr) = tricord_logql::parse(text)? else {
        return Err(Error::BadData("expected a metric query, but got a log query".to_owned()));
    };
    let executor = LogQueryExecutor::start(engine, context.with_result_cache(true)).await?;
    let value = executor.evaluate(expr, steps).await?;
    let (missing, _) = executor.finish();
    let series = match value {
        log_metric::MetricValue::Scalar(number) => {
            return RuleValue::new(QueryValue::Scalar(vec![number; grid.steps()]), &missing);
        }
        log_metric::MetricValue::Series(series) => series,
    };

    let to_column = |series: log_metric::MetricSeries| {
        let mut floats = vec![ABSENT; grid.steps()];
        for (time_ns, value) in series.points {
            let step = (time_ns / NANOS_PER_MS).saturating_sub(grid.start_ms) / grid.step_ms.max(1);
            if let Some(slot) = usize::try_from(step).ok().and_then(|step| floats.get_mut(step)) {
                *slot = value;
            }
        }
        let pairs = series.labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        SeriesColumn { labels: Labels::from_pairs(pairs), drop_name: false, floats, histograms: Vec::new() }
    };
    RuleValue::new(QueryValue::Vector(series.into_iter().map(to_column).collect()), &missing)
}

/// Evaluates a TraceQL metric query. Each point covers the spans of the step that ends at its timestamp, even
/// if the grid has only one point.
///
/// # Errors
/// Same as [`evaluate_promql`].
#[tricord_runtime::boxed_future]
pub async fn evaluate_traceql(
    engine: &Engine,
    context: QueryContext,
    text: &str,
    grid: EvalGrid,
) -> Result<RuleValue, Error> {
    let query = tricord_traceql::parse(text).map_err(|error| Error::BadData(error.to_string()))?;
    let hints = MetricHints::from_query(&query);
    let Body::Series(series) = query.body else {
        return Err(Error::BadData(
            "expected a metric query, but got a span search; append a function such as `| rate()`".to_owned(),
        ));
    };

    let steps = tricord_series::StepGrid::with_points(
        grid.start_ms.saturating_mul(NANOS_PER_MS),
        grid.step_ms.max(1).saturating_mul(NANOS_PER_MS),
        grid.steps(),
    );
    let executor = TraceQueryExecutor::start(engine, context.with_result_cache(true)).await?;

    let to_column = |time_series: trace_metric::TimeSeries| {
        let values: Vec<String> =
            time_series.labels.iter().map(|(_, value)| value.to_unquoted_string()).collect();
        let names = time_series.labels.iter().map(|(name, _)| name.as_str());
        let pairs = names.zip(values.iter().map(String::as_str));
        let floats = time_series.points.iter().map(|value| if value.is_nan() { ABSENT } else { *value });
        let floats = floats.collect();
        SeriesColumn { labels: Labels::from_pairs(pairs), drop_name: false, floats, histograms: Vec::new() }
    };

    let result = executor.evaluate_with_hints(&series, steps, Some(0), hints).await?;
    RuleValue::new(QueryValue::Vector(result.items.into_iter().map(to_column).collect()), &result.missing)
}
