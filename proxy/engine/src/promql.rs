//! Executes PromQL queries: plans a query, scatters and merges its subplans, and evaluates the rest of the
//! expression.

mod raw_samples;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use tricord_fragment::{FragmentBody, FragmentStats, LabelQuery};
use tricord_promql::ast::{Expr, ExprKind, RangeMode};
use tricord_promql::eval::{
    EvalError, EvalOptions, EvalStats, Evaluated, StepSamples, evaluate, finish_columns, has_order,
};
use tricord_promql::value::{Annotations, Column, Grid, QueryValue};
use tricord_runtime::fair_scheduler;

use crate::context::QueryContext;
use crate::engine::Engine;
use crate::error::{Error, timed_out, too_many_samples};
use crate::merge;
use crate::merge::promql::{Columns, MergedColumns};
use crate::plan::promql::{Plan, Subplan, plan, plan_for_several};
use crate::plan::pushdown;
use crate::plan::tree::{Read, Step, tree};
use crate::resources::{LIGHT_PARTIAL_BYTES, QueryResources, drop_aside, value_bytes};
use crate::scatter::{CallReport, MissingShard, ReplicaSelection, ScatterResult, Shards, missing_text};
use crate::settings::Settings;
use crate::tenant_fanout::fetch;
use raw_samples::{PendingSelection, RawSampleCache};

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
    pub grid: Grid,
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
pub struct PartReport {
    /// The calls to data nodes.
    pub calls: Vec<CallReport>,
    /// The number of series or groups after merging.
    pub columns: usize,
}

impl PartReport {
    /// Returns the samples per step, summed over all data nodes, or `None` if the fragment does not count
    /// them.
    fn steps(&self, part: &Subplan) -> Option<StepSamples> {
        let fragment = &part.fragment;
        let mut sum = fragment.count_steps.then(|| StepSamples::new(fragment.grid.steps()))?;
        self.calls.iter().filter_map(|call| call.stats.steps.as_ref()).for_each(|steps| sum.add(steps));
        Some(sum)
    }
}

/// The durations of a query's phases.
#[derive(Clone, Copy, Debug, Default)]
pub struct Timings {
    /// Waiting for the query's permit.
    pub queued: Duration,
    /// Planning, and waiting for all data nodes.
    pub scattered: Duration,
    /// Merging the partials.
    pub merged: Duration,
    /// Evaluating the part of the expression that was not pushed down.
    pub evaluated: Duration,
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
    pub plan: Plan,
    /// The cost of each subplan, in the order of the plan.
    pub parts: Vec<PartReport>,
    /// The calls that fetched raw samples for selectors that were not pushed down.
    pub raw: Vec<CallReport>,
    /// The total cost of all fragments.
    pub stats: FragmentStats,
    /// The cost of the final evaluation. Its per-step sample counts cover the entire query.
    pub evaluation: EvalStats,
    /// The durations of the phases.
    pub timings: Timings,
    /// The query's permit and memory reservation. The caller must keep them for as long as it keeps the
    /// value.
    pub held: QueryResources,
}

/// Up to this many values are evaluated on the async threads, which is faster than handing them to the
/// blocking pool.
const LIGHT_CELLS: usize = 4096;

/// Maximum number of evaluation rounds. A round can need more raw samples than the previous one, because the
/// selectors of `info` depend on the series that it has read.
const MAX_ROUNDS: usize = 4;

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
pub async fn execute(engine: &Engine, request: &QueryRequest) -> Result<QueryResult, Error> {
    let arrived = Instant::now();
    let held = engine.admit(&request.context).await?;
    let entered = Instant::now();
    let cancelled = CancelOnDrop(Arc::new(AtomicBool::new(false)));
    let options = eval_options(engine.settings(), request, &cancelled.0);
    let mut plan = planned(request, &options)?;
    plan.limit(request.limit, &options);
    let runs = plan.parts.iter().map(|part| {
        let shards = part.target.clone().map_or(Shards::All, Shards::OfTarget);
        run(engine, request, shards, FragmentBody::Promql(part.fragment.clone()))
    });
    let mut scattered = try_join_all(runs).await?;
    let mut answer = QueryResult {
        value: QueryValue::Vector(vec![]),
        annotations: Annotations::default(),
        missing: vec![],
        parts: vec![],
        raw: vec![],
        stats: FragmentStats::default(),
        evaluation: EvalStats::default(),
        timings: Timings { queued: entered - arrived, scattered: entered.elapsed(), ..Timings::default() },
        plan,
        held,
    };
    for one in &mut scattered {
        answer.take_costs(one);
        let report = PartReport { calls: std::mem::take(&mut one.calls), columns: 0 };
        answer.parts.push(report);
    }
    answer.refuse_absence(&request.expr)?;
    let started = Instant::now();
    let columns = merge_subplans(&mut answer, scattered, request.context.limits.max_samples).await?;
    answer.timings.merged = started.elapsed();
    let started = Instant::now();
    match answer.plan.whole_part().filter(|id| columns.is_plain(*id)) {
        Some(id) => finish(request, options, columns.into_part(id), &mut answer).await?,
        None => evaluate_rest(engine, request, options, Arc::new(columns), &mut answer).await?,
    }
    answer.timings.evaluated = started.elapsed();
    answer.held.resize(value_bytes(&answer.value), engine.memory())?;
    engine.metrics().samples.inc_by(answer.stats.samples);
    answer.missing = request.context.check_missing(answer.missing)?;
    Ok(answer)
}

/// Returns the plan of a query as a tree, with the estimated cost of each read.
///
/// # Errors
/// Same as [`execute`].
pub async fn explain(engine: &Engine, request: &QueryRequest) -> Result<Step, Error> {
    let _permit = engine.admit(&request.context).await?;
    let cancelled = CancelOnDrop(Arc::new(AtomicBool::new(false)));
    let options = eval_options(engine.settings(), request, &cancelled.0);
    let mut root = tree(&planned(request, &options)?, request.grid, &options);
    let mut reads: Vec<&mut Read> = Vec::new();
    root.reads_mut(&mut |read| reads.push(read));
    let runs = reads
        .iter()
        .map(|read| run(engine, request, Shards::All, FragmentBody::Estimate(read.query.clone())));
    let scattered = try_join_all(runs).await?;
    for (read, one) in reads.into_iter().zip(scattered) {
        read.estimated = Some(merge::lists::estimate(one.partials)?);
    }
    Ok(root)
}

fn eval_options(settings: &Settings, request: &QueryRequest, cancelled: &Arc<AtomicBool>) -> EvalOptions {
    EvalOptions {
        lookback_ms: request.lookback_ms.unwrap_or(settings.lookback_ms),
        delayed_name_removal: settings.delayed_name_removal,
        start_timestamps: settings.start_timestamps,
        max_samples: request.context.limits.max_samples,
        default_subquery_step_ms: settings.default_subquery_step_ms,
        query_text: Some(request.text.clone()),
        cancelled: Some(cancelled.clone()),
        count_steps: request.count_steps,
        ..EvalOptions::new(request.grid)
    }
}

async fn run(
    engine: &Engine,
    request: &QueryRequest,
    shards: Shards,
    body: FragmentBody,
) -> Result<ScatterResult, Error> {
    if matches!(&body, FragmentBody::Promql(promql) if promql.grid.steps() == 0) {
        return Ok(ScatterResult::default());
    }
    fetch(engine, &request.context, shards, ReplicaSelection::Even, body).await
}

/// Merges the partials of each subplan, in the blocking pool if they are large.
async fn merge_subplans(
    answer: &mut QueryResult,
    scattered: Vec<ScatterResult>,
    max_samples: u64,
) -> Result<Columns, Error> {
    if answer.stats.samples > max_samples {
        return Err(too_many_samples(max_samples));
    }
    let parts = answer.plan.parts.clone();
    let steps: Vec<Option<StepSamples>> =
        parts.iter().zip(&answer.parts).map(|(part, report)| report.steps(part)).collect();
    let is_heavy = answer.parts.iter().flat_map(|part| &part.calls).map(|call| call.bytes).sum::<u64>()
        > LIGHT_PARTIAL_BYTES;
    let merged = tricord_runtime::blocking_when(is_heavy, move || {
        let mut columns = Columns::default();
        for ((part, steps), scattered) in parts.iter().zip(steps).zip(scattered) {
            let (merged, notes) = merge::promql::columns(part, scattered.partials)?;
            columns.push(MergedColumns { columns: merged, notes, steps });
        }
        Ok::<_, Error>(columns)
    });
    let columns = merged.await?;
    for (report, merged) in answer.parts.iter_mut().zip(columns.sizes()) {
        report.columns = merged;
    }
    Ok(columns)
}

/// Completes a query that was pushed down entirely.
async fn finish(
    request: &QueryRequest,
    options: EvalOptions,
    columns: Vec<Column>,
    answer: &mut QueryResult,
) -> Result<(), Error> {
    let (rest, grid) = (answer.plan.rest.clone(), request.grid);
    let is_heavy = columns.len() * grid.steps() > LIGHT_CELLS;
    let is_ordered = has_order(&request.expr);
    let finish = move || {
        finish_columns(columns, &rest, grid, &options)
            .map(|(value, stats)| (in_order(value, is_ordered), stats))
    };
    (answer.value, answer.evaluation) = tricord_runtime::blocking_when(is_heavy, finish).await?;
    Ok(())
}

/// Evaluates the part of the expression that was not pushed down. If its selectors need raw samples, fetches
/// them and evaluates again.
async fn evaluate_rest(
    engine: &Engine,
    request: &QueryRequest,
    options: EvalOptions,
    columns: Arc<Columns>,
    answer: &mut QueryResult,
) -> Result<(), Error> {
    let (rest, grid) = (Arc::new(answer.plan.rest.clone()), request.grid);
    let (options, is_ordered) = (Arc::new(options), has_order(&request.expr));
    let mut fetched = Arc::new(RawSampleCache::default());
    for _ in 0..MAX_ROUNDS {
        let work = (rest.clone(), options.clone(), columns.clone(), fetched.clone());
        let is_heavy = !fetched.is_empty() || is_heavy(&rest, columns.sizes().sum::<usize>(), grid);
        let evaluating = tricord_runtime::blocking_when(is_heavy, move || {
            let (rest, options, columns, fetched) = work;
            let result = evaluate(&rest, grid, &*fetched, &*columns, &options)
                .map(|found| Evaluated { value: in_order(found.value, is_ordered), ..found });
            (result, fetched.take_wanted())
        });
        let left = request.context.deadline.saturating_duration_since(Instant::now());
        let (result, wanted) = tokio::time::timeout(left, evaluating).await.map_err(|_| timed_out())?;
        if wanted.is_empty() {
            let evaluated = result?;
            answer.value = evaluated.value;
            answer.annotations = evaluated.annotations;
            answer.evaluation = evaluated.stats;
            if is_heavy {
                drop_aside((columns, fetched));
            }
            return Ok(());
        }
        let mut more = RawSampleCache::clone(&fetched);
        fetch_raw(engine, request, wanted, &mut more, answer).await?;
        fetched = Arc::new(more);
    }
    Err(Error::Internal("the query's selectors kept changing while it was evaluated".to_owned()))
}

/// Fetches the raw samples of `pending` into `fetched`.
async fn fetch_raw(
    engine: &Engine,
    request: &QueryRequest,
    wanted: Vec<PendingSelection>,
    fetched: &mut RawSampleCache,
    answer: &mut QueryResult,
) -> Result<(), Error> {
    // A bare range selector returns its series unchanged, so the data nodes can apply the series limit.
    let is_bare = matches!(&answer.plan.rest.without_parens().kind, ExprKind::MatrixSelector(matrix)
        if matrix.selector.mode == RangeMode::Default);
    let limit = if is_bare && request.limit > 0 { request.limit.saturating_add(1) } else { 0 };
    let runs = wanted.iter().map(|wanted| {
        let query = LabelQuery {
            matchers: vec![wanted.matchers.clone()],
            start_ms: wanted.after_ms.saturating_add(1),
            end_ms: wanted.until_ms,
            limit,
        };
        run(engine, request, Shards::All, FragmentBody::Raw(query))
    });
    let scattered = try_join_all(runs).await?;
    for (wanted, mut one) in wanted.into_iter().zip(scattered) {
        answer.take_costs(&mut one);
        answer.refuse_absence(&request.expr)?;
        answer.raw.append(&mut one.calls);
        fetched.put(wanted, merge::lists::raw(one.partials)?);
    }
    if answer.stats.samples > engine.settings().limits.max_samples {
        return Err(too_many_samples(engine.settings().limits.max_samples));
    }
    Ok(())
}

impl QueryResult {
    /// Adds the cost of `scattered` to this result, and takes over its memory reservation and missing shards.
    fn take_costs(&mut self, scattered: &mut ScatterResult) {
        for call in &scattered.calls {
            self.stats.add(&call.stats);
        }
        self.held.join(std::mem::take(&mut scattered.held));
        self.missing.append(&mut scattered.missing);
        self.missing.sort_unstable();
        self.missing.dedup();
    }

    /// Fails if the query uses `absent` and shards are missing, so that a node failure cannot fire an alert.
    fn refuse_absence(&self, expr: &Expr) -> Result<(), Error> {
        if self.missing.is_empty() || !pushdown::uses_absent(expr) {
            return Ok(());
        }
        let text = format!("absence cannot be told: {}", missing_text(&self.missing));
        Err(Error::Unavailable(text))
    }
}

fn planned(request: &QueryRequest, options: &EvalOptions) -> Result<Plan, EvalError> {
    let plan = if request.context.tenants.are_several() { plan_for_several } else { plan };
    plan(&request.expr, request.grid, options)
}

/// Returns whether evaluating `rest` over `series` series may be slow.
fn is_heavy(rest: &Expr, series: usize, grid: Grid) -> bool {
    let (mut nodes, mut has_subquery) = (0, false);
    rest.walk(&mut |node| {
        nodes += 1;
        has_subquery |= matches!(node.kind, ExprKind::Subquery(_));
    });
    has_subquery || (series + 1) * nodes * grid.steps() > LIGHT_CELLS
}

/// Sorts a vector by labels unless the whole query defines an order. The evaluator treats every subplan as
/// ordered.
fn in_order(value: QueryValue, is_ordered: bool) -> QueryValue {
    match value {
        QueryValue::Vector(mut columns) if !is_ordered => {
            fair_scheduler::sort_by(&mut columns, |a, b| a.labels.cmp(&b.labels));
            QueryValue::Vector(columns)
        }
        other => other,
    }
}
