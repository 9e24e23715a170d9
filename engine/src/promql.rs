//! Executes PromQL queries: plans a query, scatters and merges its subplans, and evaluates the rest of the
//! expression.

mod caching;
mod history;
mod precompute;
mod raw_samples;
mod slices;
mod subplans;
mod tag_support;

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use tricord_fragment::{FragmentBody, FragmentStats, LabelQuery};
use tricord_model::period::Period;
use tricord_model::{MemberKind, SERVICE_GRAPH_PREFIX};
use tricord_promql::ast::{Expr, ExprKind, RangeMode};
use tricord_promql::eval::{
    AnnotationCollector, EvalError, EvalOptions, EvalStats, evaluate_unrendered, finish_columns,
    has_explicit_order,
};
use tricord_promql::value::{Annotations, EvalGrid, QueryValue, SeriesColumn};
use tricord_runtime::fair_scheduler;

use crate::context::QueryContext;
use crate::engine::Engine;
use crate::error::{Error, timed_out, too_many_samples};
use crate::merge;
use crate::plan::promql::{PromqlPlan, plan_with_virtual_labels};
use crate::plan::pushdown;
use crate::plan::tree::{PlanStep, SampleRead, build_tree};
use crate::resources::{QueryResources, drop_in_background, estimate_value_bytes};
use crate::scatter::{
    CallReport, MissingShard, ReplicaSelection, ScatterResult, ShardSelection, describe_missing,
};
use crate::settings::EngineSettings;
use crate::tags::QueryTags;
use crate::tenant_fanout::fetch;
use raw_samples::{PendingSelection, RawSampleCache};
use subplans::FetchedSlice;
pub use subplans::{JoinStrategy, SubplanReport};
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
    /// The plan that was executed, for the last time slice. If subexpressions were precomputed, it is the plan of the whole query.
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
    /// The number of time slices.
    pub slice_count: usize,
    /// The samples in `stats` that count toward `max_samples`.
    counted_samples: u64,
    /// The source of `annotations`.
    collected_annotations: AnnotationCollector,
}

/// A query with the state that its time slices share.
struct PreparedQuery<'a> {
    engine: &'a Engine,
    request: &'a QueryRequest,
    options: Arc<EvalOptions>,
    tags: &'a QueryTags,
    /// The number of series that the data nodes may limit their results to, or 0.
    series_limit: u64,
    /// The values of the leaves that have replaced [subexpressions](precompute) of the request.
    precomputed: Arc<[QueryValue]>,
}

impl PreparedQuery<'_> {
    /// Returns the context for the next fragments, which do not wait again for shards that are missing.
    fn context_after(&self, output: &QueryResult) -> Cow<'_, QueryContext> {
        let context = &self.request.context;
        if output.missing.is_empty() {
            Cow::Borrowed(context)
        } else {
            Cow::Owned(context.clone().without_shard_wait())
        }
    }
}

/// Up to this many values are evaluated on the async threads, which is faster than handing them to the
/// blocking pool.
const MAX_INLINE_VALUES: usize = 4096;

/// Maximum number of evaluation rounds. A round can need more raw samples than the previous one, because the
/// selectors of `info` depend on the series that it has read.
const MAX_EVALUATION_ROUNDS: usize = 4;

const SUBQUERY_WARNING: &str = "PromQL warning: a subquery may be approximate over downsampled data";
const SERVICE_GRAPH_WARNING: &str =
    "the service graph metrics have no edges between clusters; the service map estimates them";
/// The warning for a query that reads the service graph of several tenants.
pub const TENANT_EDGES_WARNING: &str = "the service graph has no edges between tenants";

/// Cancels an evaluation in the blocking pool when the query's future is dropped.
struct CancelOnDrop(Arc<AtomicBool>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Returns a time range that includes all samples that a query reads. Its bounds may not be valid times.
#[must_use]
pub fn read_range(engine: &Engine, request: &QueryRequest) -> Period {
    let lookback_ms = request.lookback_ms.unwrap_or(engine.settings().lookback_ms);
    expr_read_range(&request.expr, request.grid, lookback_ms)
}

/// Like [`read_range`], for an expression that is evaluated at the steps of `grid`.
#[must_use]
pub fn expr_read_range(expr: &Expr, grid: EvalGrid, lookback_ms: i64) -> Period {
    let EvalGrid { start_ms, end_ms, .. } = grid;
    match caching::history_ms(expr, lookback_ms) {
        Some(history_ms) => Period { start_ms: start_ms.saturating_sub(history_ms), end_ms },
        None => Period { start_ms: 0, end_ms: i64::MAX },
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
    resources: QueryResources,
) -> Result<QueryResult, Error> {
    let admitted = Instant::now();

    let canceled = CancelOnDrop(Arc::new(AtomicBool::new(false)));
    let mut options = eval_options(engine.settings(), request, &canceled.0);
    let plan = plan_query(request, request.grid, &options)?;
    let mut tags = resolve_tags(engine, request, &plan, &mut options).await?;
    let tag_memory = std::mem::take(&mut tags.resources);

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
        slice_count: 0,
        counted_samples: 0,
        collected_annotations: AnnotationCollector::default(),
    };

    // Tags change the order and the number of series, so the data nodes cannot apply a limit.
    let series_limit = if options.tags.is_some() { 0 } else { request.limit };
    let query = PreparedQuery {
        engine,
        request,
        options: Arc::new(options),
        tags: &tags,
        series_limit,
        precomputed: Arc::default(),
    };
    slices::evaluate_in_slices(&query, &mut output).await?;
    drop(tag_memory);

    let clusters = request.context.members().filter(|member| member.kind != MemberKind::Loki);
    if clusters.count() > 1 && request.text.contains(SERVICE_GRAPH_PREFIX) {
        request.context.warn(SERVICE_GRAPH_WARNING);
    }
    if request.context.tenants().len() > 1 && request.text.contains(SERVICE_GRAPH_PREFIX) {
        request.context.warn(TENANT_EDGES_WARNING);
    }

    engine.metrics().samples.inc_by(output.stats.samples);
    output.annotations = output.collected_annotations.render(Some(&request.text));
    output.annotations.warnings.extend(request.context.warnings());
    warn_about_downsampled_subqueries(&request.expr, &mut output.annotations);
    output.missing = request.context.check_missing(output.missing)?;
    Ok(output)
}

/// Warns that a subquery sees only the kept samples of downsampled data. The evaluator cannot do this, because a
/// data node may receive only the inner expression.
fn warn_about_downsampled_subqueries(expr: &Expr, annotations: &mut Annotations) {
    if annotations.is_downsampled() {
        expr.walk(&mut |node| {
            if matches!(node.kind, ExprKind::Subquery(_)) {
                annotations.warnings.insert(SUBQUERY_WARNING.to_owned());
            }
        });
    }
}

/// Evaluates the steps of `grid` into `output.value`. Returns the size of the subplans' values in bytes, or `None` if a
/// data node has stopped because of `max_slice_bytes`.
#[tricord_runtime::boxed_future]
async fn evaluate_slice(
    query: &PreparedQuery<'_>,
    grid: EvalGrid,
    max_slice_bytes: u64,
    output: &mut QueryResult,
) -> Result<Option<u64>, Error> {
    // The first slice is the whole query, which is already planned.
    if grid != query.request.grid {
        output.plan = plan_query(query.request, grid, &query.options)?;
    }
    output.plan.subplans.iter_mut().for_each(|subplan| subplan.fragment.max_slice_bytes = max_slice_bytes);

    let Some(slice) = subplans::fetch_slice(query, grid, output).await? else { return Ok(None) };
    let value_bytes = slice.results.series_count() * grid.steps() * size_of::<f64>();

    let started = Instant::now();
    match output.plan.root_subplan().filter(|id| slice.results.is_plain(*id)) {
        Some(id) => finish_pushed_down(query, grid, slice.results.into_columns(id), output).await?,
        None => evaluate_rest(query, grid, slice, output).await?,
    }
    output.timings.evaluation += started.elapsed();

    Ok(Some(value_bytes as u64))
}

/// Returns the plan of a query as a tree, with the estimated cost of each read. If `result` is set, the tree shows the
/// joins as that run has pushed them down.
///
/// # Errors
/// Same as [`execute`].
#[tricord_runtime::boxed_future]
pub async fn explain(
    engine: &Engine,
    request: &QueryRequest,
    result: Option<&QueryResult>,
) -> Result<PlanStep, Error> {
    let _permit = engine.admit(&request.context).await?;
    let canceled = CancelOnDrop(Arc::new(AtomicBool::new(false)));
    let mut options = eval_options(engine.settings(), request, &canceled.0);
    let mut plan = plan_query(request, request.grid, &options)?;
    let _tags = resolve_tags(engine, request, &plan, &mut options).await?;

    let executed = result.into_iter().flat_map(|result| result.plan.subplans.iter().zip(&result.subplans));
    for (planned, (executed, _)) in
        plan.subplans.iter_mut().zip(executed).filter(|(_, (_, report))| report.join.is_some())
    {
        // The executed subplan has the grid of the last time slice.
        let grid = planned.fragment.grid;
        *planned = executed.clone();
        planned.fragment.grid = grid;
    }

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

async fn run_fragment(
    engine: &Engine,
    request: &QueryRequest,
    body: FragmentBody,
) -> Result<ScatterResult, Error> {
    fetch(engine, &request.context, ShardSelection::All, ReplicaSelection::Even, body).await
}

/// Completes a query that was pushed down entirely.
async fn finish_pushed_down(
    query: &PreparedQuery<'_>,
    grid: EvalGrid,
    columns: Vec<SeriesColumn>,
    output: &mut QueryResult,
) -> Result<(), Error> {
    let rest = output.plan.rest.clone();
    let options = Arc::clone(&query.options);
    let is_heavy = columns.len() * grid.steps() > MAX_INLINE_VALUES;
    let is_ordered = has_explicit_order(&query.request.expr);
    let finish = move || {
        finish_columns(columns, &rest, grid, &options)
            .map(|(value, stats)| (sort_unless_ordered(value, is_ordered), stats))
    };

    let (value, stats) = tricord_runtime::blocking_when(is_heavy, finish).await?;
    output.value = value;
    output.evaluation.merge(stats);
    Ok(())
}

/// Evaluates the part of the expression that was not pushed down. If its selectors need raw samples, fetches
/// them and evaluates again.
async fn evaluate_rest(
    query: &PreparedQuery<'_>,
    grid: EvalGrid,
    slice: FetchedSlice,
    output: &mut QueryResult,
) -> Result<(), Error> {
    let PreparedQuery { engine, request, options, tags, series_limit, .. } = query;
    let slice = Arc::new(slice);
    let is_ordered = has_explicit_order(&request.expr);
    let mut fetched = Arc::new(RawSampleCache::default());

    for _ in 0..MAX_EVALUATION_ROUNDS {
        let work = (slice.clone(), options.clone(), fetched.clone());
        let is_heavy = !fetched.is_empty() || is_heavy(&slice.rest, slice.results.series_count(), grid);
        let evaluating = tricord_runtime::blocking_when(is_heavy, move || {
            let (slice, options, fetched) = work;
            let result = evaluate_unrendered(&slice.rest, grid, &*fetched, &slice.results, &options).map(
                |(value, annotations, stats)| (sort_unless_ordered(value, is_ordered), annotations, stats),
            );
            (result, fetched.take_misses())
        });

        let remaining = request.context.deadline.saturating_duration_since(Instant::now());
        let (result, pending) = tokio::time::timeout(remaining, evaluating).await.map_err(|_| timed_out())?;
        if pending.is_empty() {
            let (value, annotations, stats) = result?;
            output.value = value;
            output.collected_annotations.merge(annotations);
            output.evaluation.merge(stats);
            if is_heavy {
                drop_in_background((slice, fetched));
            }
            return Ok(());
        }

        let mut extended = RawSampleCache::clone(&fetched);
        let pending = generate_info_samples(engine, tags, options, pending, &mut extended, output).await?;
        fetch_raw(engine, request, *series_limit, pending, &mut extended, output).await?;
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
        output.absorb_costs(&mut response, true);
        output.check_absent(&request.expr)?;
        output.raw_calls.append(&mut response.calls);
        fetched.insert(pending, merge::lists::merge_raw_samples(response.partials)?);
    }

    output.check_samples(request.context.limits.max_samples)
}

impl QueryResult {
    /// Adds the cost of `scattered` to this result, and takes over its memory reservation and missing shards.
    fn absorb_costs(&mut self, scattered: &mut ScatterResult, counts_samples: bool) {
        for call in &scattered.calls {
            self.stats.add(&call.stats);
            self.counted_samples += if counts_samples { call.stats.samples } else { 0 };
        }
        self.resources.join(std::mem::take(&mut scattered.resources));
        self.missing.append(&mut scattered.missing);
        self.missing.sort_unstable();
        self.missing.dedup();
    }

    /// Fails if the query has read too many samples.
    fn check_samples(&self, max_samples: u64) -> Result<(), Error> {
        if self.counted_samples > max_samples {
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

fn plan_query(
    request: &QueryRequest,
    grid: EvalGrid,
    options: &EvalOptions,
) -> Result<PromqlPlan, EvalError> {
    plan_with_virtual_labels(&request.expr, grid, options, &request.context.virtual_labels())
}

/// Returns whether evaluating `rest` over `series` series may be slow.
fn is_heavy(rest: &Expr, series: usize, grid: EvalGrid) -> bool {
    let mut nodes = 0;
    let mut has_unknown_cost = false;
    rest.walk(&mut |node| {
        nodes += 1;
        has_unknown_cost |= match &node.kind {
            ExprKind::Call(call) => call.func == tricord_promql::functions::Function::LabelReplace,
            kind => matches!(kind, ExprKind::Subquery(_)),
        };
    });
    has_unknown_cost || (series + 1) * nodes * grid.steps() > MAX_INLINE_VALUES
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
