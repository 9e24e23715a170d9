//! Executes PromQL queries: plans a query, scatters and merges its subplans, and evaluates the rest of the
//! expression.

mod caching;
mod raw_samples;
mod tag_support;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use tricord_fragment::{FragmentBody, FragmentStats, LabelQuery};
use tricord_promql::ast::{Expr, ExprKind, RangeMode};
use tricord_promql::eval::{
    EvalError, EvalOptions, EvalResult, EvalStats, StepSamples, evaluate, finish_columns, has_explicit_order,
};
use tricord_promql::value::{Annotations, EvalGrid, QueryValue, SeriesColumn};
use tricord_runtime::fair_scheduler;

use crate::context::QueryContext;
use crate::engine::Engine;
use crate::error::{Error, timed_out, too_many_samples};
use crate::merge;
use crate::merge::promql::{MergedColumns, SubplanResults};
use crate::plan::promql::{PromqlPlan, Subplan, plan_with_virtual_labels};
use crate::plan::pushdown;
use crate::plan::tree::{PlanStep, SampleRead, build_tree};
use crate::resources::{MAX_INLINE_MERGE_BYTES, QueryResources, drop_in_background, estimate_value_bytes};
use crate::scatter::{
    CallReport, MissingShard, ReplicaSelection, ScatterResult, ShardSelection, describe_missing,
};
use crate::settings::EngineSettings;
use crate::tags::QueryTags;
use crate::tenant_fanout::{fetch, fetch_with_tags};
use raw_samples::{PendingSelection, RawSampleCache};
use tag_support::{generate_info_samples, resolve_tags};

/// A PromQL query.
#[derive(Clone, Debug)]
pub struct QueryRequest {
    /// Tenants, limits and deadline.
    pub context: QueryContext,
    /// The parsed expression.
    pub expr: Expr,
    /// The query text, to which the positions in annotations refer.
    pub text: Arc<str>,
    /// The evaluation times.
    pub grid: EvalGrid,
    /// Lookback of instant selectors. `None` uses the configured default.
    pub lookback_ms: Option<i64>,
    /// Whether to count samples per step, for [`EvalStats::steps`].
    pub count_steps: bool,
    /// The number of series that the caller needs, or 0 for all. If more series exist, the result contains
    /// more than `limit`, so the caller can detect truncation.
    pub limit: u64,
}

/// The cost of one subplan.
#[derive(Clone, Debug, Default)]
pub struct SubplanReport {
    /// The calls to data nodes.
    pub calls: Vec<CallReport>,
    /// The number of series or groups after merging.
    pub series_count: usize,
}

impl SubplanReport {
    /// Returns the samples per step, summed over all data nodes, or `None` if the fragment does not count
    /// them.
    fn step_samples(&self, subplan: &Subplan) -> Option<StepSamples> {
        let fragment = &subplan.fragment;
        let mut sum = fragment.count_steps.then(|| StepSamples::new(fragment.grid.steps()))?;
        self.calls.iter().filter_map(|call| call.stats.steps.as_ref()).for_each(|steps| sum.add(steps));
        Some(sum)
    }
}

/// The durations of a query's phases.
#[derive(Clone, Copy, Debug, Default)]
pub struct QueryTimings {
    /// Waiting for the query's permit.
    pub queue: Duration,
    /// Planning, and waiting for all data nodes.
    pub scatter: Duration,
    /// Merging the partials.
    pub merge: Duration,
    /// Evaluating the part of the expression that was not pushed down.
    pub evaluation: Duration,
}

/// The result of a PromQL query.
#[derive(Debug)]
pub struct QueryResult {
    /// The value of the expression.
    pub value: QueryValue,
    /// Warnings and infos from the data nodes and the final evaluation.
    pub annotations: Annotations,
    /// Shards that the value does not cover completely, sorted.
    pub missing: Vec<MissingShard>,
    /// The plan that was executed.
    pub plan: PromqlPlan,
    /// The cost of each subplan, in the order of the plan.
    pub subplans: Vec<SubplanReport>,
    /// The calls that fetched raw samples for selectors that were not pushed down.
    pub raw_calls: Vec<CallReport>,
    /// The total cost of all fragments.
    pub stats: FragmentStats,
    /// The cost of the final evaluation. Its per-step sample counts cover the entire query.
    pub evaluation: EvalStats,
    /// The durations of the phases.
    pub timings: QueryTimings,
    /// The query's permit and memory reservation. The caller must keep them for as long as it keeps the
    /// value.
    pub resources: QueryResources,
    /// The samples in `stats` that do not count toward `max_samples`, because data nodes aggregated them.
    exempt_samples: u64,
}

/// Up to this many values are evaluated on the async threads, which is faster than handing them to the
/// blocking pool.
const MAX_INLINE_VALUES: usize = 4096;

/// Maximum number of evaluation rounds. A round can need more raw samples than the previous one, because the
/// selectors of `info` depend on the series that it has read.
const MAX_EVALUATION_ROUNDS: usize = 4;

/// Cancels an evaluation in the blocking pool when the query's future is dropped.
struct CancelOnDrop(Arc<AtomicBool>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Executes a query.
///
/// # Errors
/// Fails if the query is invalid for the data, exceeds a limit, times out, or needs a shard that is missing.
#[tricord_runtime::boxed_future]
pub async fn execute(engine: &Engine, request: &QueryRequest) -> Result<QueryResult, Error> {
    engine.memory().query().run(run_query(engine, request)).await?
}

async fn run_query(engine: &Engine, request: &QueryRequest) -> Result<QueryResult, Error> {
    let arrived = Instant::now();
    let resources = engine.admit(&request.context).await?;
    let queue_time = arrived.elapsed();

    let lookup = caching::look_up(engine, request).await;
    let remaining = lookup.as_ref().map(|lookup| caching::remaining_request(lookup, request));
    let mut output = evaluate_query(engine, remaining.as_ref().unwrap_or(request), resources).await?;
    if let Some(mut lookup) = lookup {
        if !caching::has_cached_annotations(&lookup, &output.annotations) {
            lookup.discard_reused();
            output = evaluate_query(engine, request, output.resources).await?;
        }
        caching::complete(lookup, &mut output);
    }

    output.timings.queue = queue_time;
    output.resources.resize(estimate_value_bytes(&output.value), engine.memory())?;
    Ok(output)
}

/// Evaluates all steps of an admitted query.
#[tricord_runtime::boxed_future]
async fn evaluate_query(
    engine: &Engine,
    request: &QueryRequest,
    mut resources: QueryResources,
) -> Result<QueryResult, Error> {
    let admitted = Instant::now();

    let canceled = CancelOnDrop(Arc::new(AtomicBool::new(false)));
    let mut options = eval_options(engine.settings(), request, &canceled.0);
    let mut plan = plan_query(request, &options)?;
    let mut tags = resolve_tags(engine, request, &plan, &mut options).await?;
    resources.join(std::mem::take(&mut tags.resources));

    // Tags change the order and the number of series, so the data nodes cannot apply a limit.
    let limit = if options.tags.is_some() { 0 } else { request.limit };
    plan.push_down_limit(limit, &options);

    let runs = plan.subplans.iter().map(|subplan| {
        let shards = subplan.target.clone().map_or(ShardSelection::All, ShardSelection::Target);
        run_subplan(engine, request, shards, subplan, &tags)
    });
    let mut scattered = try_join_all(runs).await?;
    let limits = request.context.limits;
    let exempt_samples =
        if limits.exempts_aggregations { count_aggregated_samples(&plan, &scattered) } else { 0 };

    let mut output = QueryResult {
        value: QueryValue::Vector(vec![]),
        annotations: Annotations::default(),
        missing: std::mem::take(&mut tags.missing),
        subplans: vec![],
        raw_calls: vec![],
        stats: FragmentStats::default(),
        evaluation: EvalStats::default(),
        timings: QueryTimings { scatter: admitted.elapsed(), ..QueryTimings::default() },
        plan,
        resources,
        exempt_samples,
    };

    for response in &mut scattered {
        output.absorb_costs(response);
        let report = SubplanReport { calls: std::mem::take(&mut response.calls), series_count: 0 };
        output.subplans.push(report);
    }
    output.check_absent(&request.expr)?;
    output.check_samples(limits.max_samples)?;

    let started = Instant::now();
    let subplan_results = merge_subplans(&mut output, scattered).await?;
    output.timings.merge = started.elapsed();

    let started = Instant::now();
    match output.plan.root_subplan().filter(|id| subplan_results.is_plain(*id)) {
        Some(id) => {
            finish_pushed_down(request, options, subplan_results.into_columns(id), &mut output).await?
        }
        None => {
            evaluate_rest(engine, request, options, &tags, Arc::new(subplan_results), &mut output).await?
        }
    }
    output.timings.evaluation = started.elapsed();

    engine.metrics().samples.inc_by(output.stats.samples);
    output.annotations.warnings.extend(request.context.federation_warnings());
    output.missing = request.context.check_missing(output.missing)?;
    Ok(output)
}

/// Returns the plan of a query as a tree, with the estimated cost of each read.
///
/// # Errors
/// Same as [`execute`].
#[tricord_runtime::boxed_future]
pub async fn explain(engine: &Engine, request: &QueryRequest) -> Result<PlanStep, Error> {
    let _permit = engine.admit(&request.context).await?;
    let canceled = CancelOnDrop(Arc::new(AtomicBool::new(false)));
    let mut options = eval_options(engine.settings(), request, &canceled.0);
    let plan = plan_query(request, &options)?;
    let _tags = resolve_tags(engine, request, &plan, &mut options).await?;
    let mut root = build_tree(&plan, request.grid, &options);
    let mut reads: Vec<&mut SampleRead> = Vec::new();
    root.reads_mut(&mut |read| reads.push(read));
    let runs =
        reads.iter().map(|read| run_fragment(engine, request, FragmentBody::Estimate(read.query.clone())));
    let scattered = try_join_all(runs).await?;
    for (read, response) in reads.into_iter().zip(scattered) {
        read.estimated = Some(merge::lists::merge_estimates(response.partials)?);
    }
    Ok(root)
}

fn eval_options(
    settings: &EngineSettings,
    request: &QueryRequest,
    canceled: &Arc<AtomicBool>,
) -> EvalOptions {
    EvalOptions {
        lookback_ms: request.lookback_ms.unwrap_or(settings.lookback_ms),
        delayed_name_removal: settings.delayed_name_removal,
        start_timestamps: settings.start_timestamps,
        max_samples: request.context.limits.max_samples,
        default_subquery_step_ms: settings.default_subquery_step_ms,
        query_text: Some(request.text.clone()),
        cancelled: Some(canceled.clone()),
        count_steps: request.count_steps,
        ..EvalOptions::new(request.grid)
    }
}

async fn run_subplan(
    engine: &Engine,
    request: &QueryRequest,
    shards: ShardSelection,
    subplan: &Subplan,
    tags: &QueryTags,
) -> Result<ScatterResult, Error> {
    if subplan.fragment.grid.steps() == 0 {
        return Ok(ScatterResult::default());
    }
    let body = FragmentBody::Promql(subplan.fragment.clone());
    fetch_with_tags(engine, &request.context, shards, ReplicaSelection::Even, body, tags.mapping.clone())
        .await
}

async fn run_fragment(
    engine: &Engine,
    request: &QueryRequest,
    body: FragmentBody,
) -> Result<ScatterResult, Error> {
    fetch(engine, &request.context, ShardSelection::All, ReplicaSelection::Even, body).await
}

/// Returns the number of samples that the data nodes read for pushed-down aggregations.
fn count_aggregated_samples(plan: &PromqlPlan, scattered: &[ScatterResult]) -> u64 {
    let aggregations =
        plan.subplans.iter().zip(scattered).filter(|(subplan, _)| subplan.fragment.aggregate.is_some());
    aggregations.flat_map(|(_, response)| &response.calls).map(|call| call.stats.samples).sum()
}

/// Merges the partials of each subplan, in the blocking pool if they are large.
async fn merge_subplans(
    output: &mut QueryResult,
    scattered: Vec<ScatterResult>,
) -> Result<SubplanResults, Error> {
    let subplans = output.plan.subplans.clone();
    let step_samples: Vec<Option<StepSamples>> =
        subplans.iter().zip(&output.subplans).map(|(subplan, report)| report.step_samples(subplan)).collect();
    let is_heavy =
        output.subplans.iter().flat_map(|subplan| &subplan.calls).map(|call| call.bytes).sum::<u64>()
            > MAX_INLINE_MERGE_BYTES;

    let merged = tricord_runtime::blocking_when(is_heavy, move || {
        let mut subplan_results = SubplanResults::default();
        for ((subplan, step_samples), scattered) in subplans.iter().zip(step_samples).zip(scattered) {
            let (merged, annotations) = merge::promql::merge_subplan(subplan, scattered.partials)?;
            subplan_results.push(MergedColumns { columns: merged, annotations, step_samples });
        }
        Ok::<_, Error>(subplan_results)
    });
    let subplan_results = merged.await?;

    for (report, series_count) in output.subplans.iter_mut().zip(subplan_results.series_counts()) {
        report.series_count = series_count;
    }
    Ok(subplan_results)
}

/// Completes a query that was pushed down entirely.
async fn finish_pushed_down(
    request: &QueryRequest,
    options: EvalOptions,
    columns: Vec<SeriesColumn>,
    output: &mut QueryResult,
) -> Result<(), Error> {
    let rest = output.plan.rest.clone();
    let grid = request.grid;
    let is_heavy = columns.len() * grid.steps() > MAX_INLINE_VALUES;
    let is_ordered = has_explicit_order(&request.expr);
    let finish = move || {
        finish_columns(columns, &rest, grid, &options)
            .map(|(value, stats)| (sort_unless_ordered(value, is_ordered), stats))
    };
    (output.value, output.evaluation) = tricord_runtime::blocking_when(is_heavy, finish).await?;
    Ok(())
}

/// Evaluates the part of the expression that was not pushed down. If its selectors need raw samples, fetches
/// them and evaluates again.
async fn evaluate_rest(
    engine: &Engine,
    request: &QueryRequest,
    options: EvalOptions,
    tags: &QueryTags,
    subplan_results: Arc<SubplanResults>,
    output: &mut QueryResult,
) -> Result<(), Error> {
    let rest = Arc::new(output.plan.rest.clone());
    let grid = request.grid;
    let options = Arc::new(options);
    let is_ordered = has_explicit_order(&request.expr);
    let mut fetched = Arc::new(RawSampleCache::default());

    for _ in 0..MAX_EVALUATION_ROUNDS {
        let work = (rest.clone(), options.clone(), subplan_results.clone(), fetched.clone());
        let is_heavy =
            !fetched.is_empty() || is_heavy(&rest, subplan_results.series_counts().sum::<usize>(), grid);
        let evaluating = tricord_runtime::blocking_when(is_heavy, move || {
            let (rest, options, subplan_results, fetched) = work;
            let result = evaluate(&rest, grid, &*fetched, &*subplan_results, &options).map(|evaluated| {
                EvalResult { value: sort_unless_ordered(evaluated.value, is_ordered), ..evaluated }
            });
            (result, fetched.take_misses())
        });

        let remaining = request.context.deadline.saturating_duration_since(Instant::now());
        let (result, pending) = tokio::time::timeout(remaining, evaluating).await.map_err(|_| timed_out())?;
        if pending.is_empty() {
            let evaluated = result?;
            output.value = evaluated.value;
            output.annotations = evaluated.annotations;
            output.evaluation = evaluated.stats;
            if is_heavy {
                drop_in_background((subplan_results, fetched));
            }
            return Ok(());
        }

        let mut extended = RawSampleCache::clone(&fetched);
        let pending = generate_info_samples(engine, tags, &options, pending, &mut extended, output).await?;
        let limit = if options.tags.is_some() { 0 } else { request.limit };
        fetch_raw(engine, request, limit, pending, &mut extended, output).await?;
        fetched = Arc::new(extended);
    }
    Err(Error::Internal("the query's selectors kept changing while it was evaluated".to_owned()))
}

/// Fetches the raw samples of `pending` into `fetched`. `limit` is the number of series that the caller
/// needs, or 0 for all.
async fn fetch_raw(
    engine: &Engine,
    request: &QueryRequest,
    limit: u64,
    pending: Vec<PendingSelection>,
    fetched: &mut RawSampleCache,
    output: &mut QueryResult,
) -> Result<(), Error> {
    // A bare range selector returns its series unchanged, so the data nodes can apply the series limit.
    let is_bare = matches!(&output.plan.rest.without_parens().kind, ExprKind::MatrixSelector(matrix)
        if matrix.selector.mode == RangeMode::Default);
    let limit = if is_bare && limit > 0 { limit.saturating_add(1) } else { 0 };

    let runs = pending.iter().map(|pending| {
        let query = LabelQuery {
            matchers: vec![pending.matchers.clone()],
            start_ms: pending.after_ms.saturating_add(1),
            end_ms: pending.until_ms,
            limit,
        };
        run_fragment(engine, request, FragmentBody::Raw(query))
    });
    let scattered = try_join_all(runs).await?;

    for (pending, mut response) in pending.into_iter().zip(scattered) {
        output.absorb_costs(&mut response);
        output.check_absent(&request.expr)?;
        output.raw_calls.append(&mut response.calls);
        fetched.insert(pending, merge::lists::merge_raw_samples(response.partials)?);
    }

    output.check_samples(request.context.limits.max_samples)
}

impl QueryResult {
    /// Adds the cost of `scattered` to this result, and takes over its memory reservation and missing shards.
    fn absorb_costs(&mut self, scattered: &mut ScatterResult) {
        for call in &scattered.calls {
            self.stats.add(&call.stats);
        }
        self.resources.join(std::mem::take(&mut scattered.resources));
        self.missing.append(&mut scattered.missing);
        self.missing.sort_unstable();
        self.missing.dedup();
    }

    /// Fails if the query has read too many samples.
    fn check_samples(&self, max_samples: u64) -> Result<(), Error> {
        if self.stats.samples.saturating_sub(self.exempt_samples) > max_samples {
            return Err(too_many_samples(max_samples));
        }
        Ok(())
    }

    /// Fails if the query uses `absent` and shards are missing, so that a node failure cannot fire an alert.
    fn check_absent(&self, expr: &Expr) -> Result<(), Error> {
        if self.missing.is_empty() || !pushdown::uses_absent(expr) {
            return Ok(());
        }
        let message = format!("cannot evaluate absent() on a {}", describe_missing(&self.missing));
        Err(Error::Unavailable(message))
    }
}

fn plan_query(request: &QueryRequest, options: &EvalOptions) -> Result<PromqlPlan, EvalError> {
    plan_with_virtual_labels(&request.expr, request.grid, options, &request.context.virtual_labels())
}

/// Returns whether evaluating `rest` over `series` series may be slow.
fn is_heavy(rest: &Expr, series: usize, grid: EvalGrid) -> bool {
    let mut nodes = 0;
    let mut has_subquery = false;
    rest.walk(&mut |node| {
        nodes += 1;
        has_subquery |= matches!(node.kind, ExprKind::Subquery(_));
    });
    has_subquery || (series + 1) * nodes * grid.steps() > MAX_INLINE_VALUES
}

/// Sorts a vector by labels unless the original query defines an order. The evaluator cannot do this, because
/// it assumes that the result of a subplan is already in its final order.
fn sort_unless_ordered(value: QueryValue, is_ordered: bool) -> QueryValue {
    match value {
        QueryValue::Vector(mut columns) if !is_ordered => {
            fair_scheduler::sort_by(&mut columns, |a, b| a.labels.cmp(&b.labels));
            QueryValue::Vector(columns)
        }
        other => other,
    }
}
