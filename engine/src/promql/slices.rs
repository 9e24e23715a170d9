//! Evaluates a long range query in time slices, so that its memory follows the series that exist at one time.
//!
//! The first slice is the whole range, and most queries need no other. A data node stops a fragment whose result would be too
//! large, and the proxy then continues with shorter slices. Before that, it evaluates the [subexpressions](super::precompute)
//! that have other steps than the query.

use std::collections::HashMap;
use std::sync::Arc;

use tricord_model::time_units::HOUR_MS;
use tricord_model::{FloatHistogram, Labels, Sample, SampleValue, SeriesPoints, allocation};
use tricord_promql::ast::{Duration, Expr, ExprKind};
use tricord_promql::eval::{EvalOptions, resolve_duration_ms};
use tricord_promql::value::{ABSENT, EvalGrid, QueryValue, SeriesColumn, is_absent};
use tricord_runtime::fair_scheduler;

use super::history::sum_history_ms;
use super::precompute::{Precomputation, find_precomputations};
use super::{PreparedQuery, QueryRequest, QueryResult, evaluate_slice, plan_query};
use crate::error::Error;
use crate::merge::promql::{FIRST_PRECOMPUTED_ID, count_series};
use crate::plan::join::{remote_leaf, replace_node};
use crate::resources::{QueryResources, SERIES_BYTES, estimate_value_bytes};

/// The size of a subplan's values at which a data node stops.
const MAX_SLICE_BYTES: u64 = 32 << 20;
/// That size is also at most the query budget divided by this value, because a join holds several copies.
const SLICE_MEMORY_DIVISOR: u64 = 16;
/// In a shorter slice, finding the series would cost more than reading their samples.
const MIN_SLICE_MS: i64 = 3 * HOUR_MS;
/// A slice is at least this many times as long as the history that its first step reads.
const MIN_SLICE_HISTORIES: i64 = 4;
/// The next slice is twice as long if this many times the last one would fit. With churning series, it needs four times the memory.
const MIN_HEADROOM_TO_DOUBLE: u64 = 16;
/// A slice that is too large is replaced by this many slices.
const SPLIT_FACTOR: usize = 4;
/// A result stays sparse if it has fewer values than its cells divided by this value, and the caller accepts that.
const SPARSE_DIVISOR: usize = 4;

/// Evaluates all steps of a query into `output`.
#[tricord_runtime::boxed_future]
pub(super) async fn evaluate_in_slices(
    query: &PreparedQuery<'_>,
    output: &mut QueryResult,
) -> Result<(), Error> {
    let (request, options) = (query.request, &*query.options);
    let grid = request.grid;

    // If the data nodes apply the series limit, their results are small without slices.
    output.plan.push_down_limit(query.series_limit, options);
    let is_limited = output.plan.subplans.iter().any(|subplan| subplan.fragment.series_limit > 0);
    let allows_slices = !is_limited && !request.count_steps && !options.delayed_name_removal;
    let precomputations = if allows_slices && query.precomputed.is_empty() {
        find_precomputations(&request.expr, grid, 2 * MIN_SLICE_MS, options)
    } else {
        Vec::new()
    };

    let total_steps = grid.steps();
    let is_long = grid.end_ms.saturating_sub(grid.start_ms) >= MIN_SLICE_MS;
    let history_ms = if allows_slices && is_long { history_ms(&request.expr, options) } else { None };
    let min_steps = history_ms.map(|history_ms| min_slice_steps(history_ms, grid));
    let min_steps = min_steps.filter(|steps| 2 * steps <= total_steps).unwrap_or(total_steps);
    let max_bytes = (query.engine.memory().limit() / SLICE_MEMORY_DIVISOR).clamp(1, MAX_SLICE_BYTES);

    let mut series = SeriesAccumulator::default();
    let mut slice_steps = total_steps;
    let mut stopped_steps = usize::MAX;
    let mut first_step = 0;
    loop {
        let steps = slice_steps.min(total_steps - first_step);
        let is_whole = steps == total_steps;
        let slice = if is_whole { grid } else { sub_grid(grid, first_step, steps) };
        let earlier_samples = output.counted_samples;

        let can_split = steps > min_steps;
        let limit = if can_split || !precomputations.is_empty() { max_bytes } else { 0 };
        // No data node sees the precomputed series.
        let is_too_large =
            can_split && (count_series(&query.precomputed) * steps * size_of::<f64>()) as u64 > max_bytes;
        let value_bytes =
            if is_too_large { None } else { evaluate_slice(query, slice, limit, output).await? };
        output.slice_count += usize::from(value_bytes.is_some());

        match value_bytes {
            Some(_) if is_whole => return Ok(()),
            Some(bytes) => {
                let value = std::mem::replace(&mut output.value, QueryValue::Vector(vec![]));
                series = tricord_runtime::blocking(move || series.add(value, grid, first_step)).await;
                first_step += steps;

                // The next slice reads the end of this one again, which must not count twice.
                let repeated_share = history_ms.unwrap_or(0) as f64 / (steps as f64 * grid.step_ms as f64);
                let repeated = (output.counted_samples - earlier_samples) as f64 * repeated_share.min(1.0);
                output.counted_samples -= repeated as u64;

                let can_double = bytes * MIN_HEADROOM_TO_DOUBLE <= max_bytes && 3 * steps < stopped_steps;
                slice_steps = if can_double { 2 * steps } else { steps };
            }
            None if !precomputations.is_empty() => {
                output.counted_samples = earlier_samples;
                return evaluate_with_precomputations(query, precomputations, output).await;
            }
            None if can_split => {
                output.counted_samples = earlier_samples;
                stopped_steps = steps;
                slice_steps = steps.div_ceil(SPLIT_FACTOR).max(min_steps);
            }
            None => {
                return Err(Error::Internal("a data node stopped a fragment that had no limit".to_owned()));
            }
        }

        output.resources.resize(series.estimate_bytes(), query.engine.memory())?;
        if first_step == total_steps {
            break;
        }
    }

    let allows_sparse = request.context.allows_sparse_result;
    output.value = tricord_runtime::blocking(move || series.finish(grid, allows_sparse)).await;
    Ok(())
}

/// Evaluates `precomputations`, and then the rest of the query with their values.
async fn evaluate_with_precomputations(
    query: &PreparedQuery<'_>,
    precomputations: Vec<Precomputation<'_>>,
    output: &mut QueryResult,
) -> Result<(), Error> {
    let mut rest = query.request.clone();
    let mut values = Vec::new();
    let mut memory = QueryResources::default();

    for (index, Precomputation { path, expr, grid, is_subquery }) in precomputations.into_iter().enumerate() {
        let request = QueryRequest { expr: expr.clone(), grid, ..query.request.clone() };
        evaluate_subexpression(query, &request, Arc::default(), is_subquery, output).await?;
        values.push(std::mem::replace(&mut output.value, QueryValue::Vector(vec![])));
        replace_node(&mut rest.expr, &path, remote_leaf(expr, FIRST_PRECOMPUTED_ID + index, Vec::new()));

        output.resources.resize(0, query.engine.memory())?;
        memory.resize(values.iter().map(estimate_value_bytes).sum(), query.engine.memory())?;
    }
    evaluate_subexpression(query, &rest, values.into(), false, output).await
}

/// Evaluates `request`, which is a part of `query`, with its own plan and slices. If `is_subquery` is set, the series of the
/// result have timestamps.
async fn evaluate_subexpression(
    query: &PreparedQuery<'_>,
    request: &QueryRequest,
    precomputed: Arc<[QueryValue]>,
    is_subquery: bool,
    output: &mut QueryResult,
) -> Result<(), Error> {
    let plan = plan_query(request, request.grid, &query.options)?;
    let outer_plan = std::mem::replace(&mut output.plan, plan.clone());
    let outer_reports = std::mem::take(&mut output.subplans);

    let mut request = request.clone();
    request.context.allows_sparse_result |= is_subquery;
    let options = Arc::clone(&query.options);
    let inner = PreparedQuery { request: &request, options, series_limit: 0, precomputed, ..*query };
    evaluate_in_slices(&inner, output).await?;

    if is_subquery && let QueryValue::Vector(columns) = &mut output.value {
        let (columns, grid) = (std::mem::take(columns), request.grid);
        output.value = tricord_runtime::blocking(move || to_matrix(columns.into_iter(), grid)).await;
    }

    output.plan = outer_plan;
    let reports = std::mem::replace(&mut output.subplans, outer_reports);
    for (subplan, mut report) in plan.subplans.iter().zip(reports) {
        let mut outer = output.plan.subplans.iter().zip(&mut output.subplans);
        if let Some((_, total)) = outer.find(|(outer, _)| outer.expr == subplan.expr) {
            total.calls.append(&mut report.calls);
            total.series_count = total.series_count.max(report.series_count);
        }
    }
    Ok(())
}

/// Returns the length of the range that one step reads, or `None` if the response would depend on the slices.
fn history_ms(expr: &Expr, options: &EvalOptions) -> Option<i64> {
    let resolve = |range: &Duration| resolve_duration_ms(range, false, options).ok();
    let is_literal = |param: &Expr| matches!(param.kind, ExprKind::Number(_) | ExprKind::String(_));
    sum_history_ms(expr, &|kind| match kind {
        ExprKind::VectorSelector(_) => Some(options.lookback_ms),
        ExprKind::MatrixSelector(matrix) => resolve(&matrix.range),
        ExprKind::Subquery(subquery) if !matches!(subquery.expr.kind, ExprKind::Remote(_)) => {
            resolve(&subquery.range)
        }
        // The warning about a parameter has its largest value in the range.
        ExprKind::Aggregate(aggregate) if !aggregate.param.iter().all(is_literal) => None,
        _ => Some(0),
    })
}

fn min_slice_steps(history_ms: i64, grid: EvalGrid) -> usize {
    let min_ms = history_ms.saturating_mul(MIN_SLICE_HISTORIES).max(MIN_SLICE_MS);
    (min_ms / grid.step_ms).clamp(1, i64::from(u32::MAX)) as usize
}

fn sub_grid(grid: EvalGrid, first_step: usize, steps: usize) -> EvalGrid {
    EvalGrid { start_ms: grid.time(first_step), end_ms: grid.time(first_step + steps - 1), ..grid }
}

/// The values of one series in one slice, from its first to its last step.
#[derive(Default)]
struct StepRun {
    first_step: usize,
    floats: Vec<f64>,
    /// Replaces `floats` if the slice is sparse. The steps are those of the whole query.
    sparse_floats: Vec<(usize, f64)>,
    /// The steps are those of the whole query.
    histograms: Vec<(u32, Arc<FloatHistogram>)>,
}

/// The values of the finished slices.
#[derive(Default)]
struct SeriesAccumulator {
    series: HashMap<Labels, Vec<StepRun>>,
    /// The total length of all runs.
    cell_count: usize,
    /// Whether a slice was sparse, which only happens with `count_values` at the root. All callers accept that.
    has_sparse_slice: bool,
    /// The values of a scalar query, which has no series.
    scalars: Vec<f64>,
}

impl SeriesAccumulator {
    /// Appends the result of the slice that starts at `first_step` of the query's `grid`.
    fn add(mut self, value: QueryValue, grid: EvalGrid, first_step: usize) -> Self {
        match value {
            QueryValue::Vector(columns) => self.add_columns(columns, first_step),
            QueryValue::Matrix(series) => self.add_sparse(series, grid),
            QueryValue::Scalar(values) => self.scalars.extend(values),
            QueryValue::String(_) => {}
        }
        self
    }

    fn add_sparse(&mut self, series: Vec<(Labels, SeriesPoints)>, grid: EvalGrid) {
        self.has_sparse_slice = true;
        for (labels, points) in series {
            allocation::checkpoint();
            let steps = points.t_ms.iter().map(|t_ms| ((t_ms - grid.start_ms) / grid.step_ms) as usize);
            let sparse_floats = steps.zip(points.floats.iter().copied()).collect();

            self.cell_count += points.len();
            self.series.entry(labels).or_default().push(StepRun { sparse_floats, ..StepRun::default() });
        }
    }

    fn add_columns(&mut self, columns: Vec<SeriesColumn>, first_step: usize) {
        for SeriesColumn { labels, floats, mut histograms, .. } in columns {
            allocation::checkpoint();
            let end = floats.iter().rposition(|float| !is_absent(*float)).map_or(0, |last| last + 1);
            let start = floats[..end].iter().position(|float| !is_absent(*float)).unwrap_or(0);
            histograms.iter_mut().for_each(|(step, _)| *step += first_step as u32);

            self.cell_count += end - start + histograms.len();
            let floats = floats[start..end].to_vec();
            let run = StepRun { first_step: first_step + start, floats, histograms, ..StepRun::default() };
            self.series.entry(labels).or_default().push(run);
        }
    }

    fn estimate_bytes(&self) -> u64 {
        self.series.len() as u64 * SERIES_BYTES + (self.cell_count * size_of::<f64>()) as u64
    }

    /// Returns the series, sorted by labels. A small result always consists of columns, so that it can be cached.
    fn finish(self, grid: EvalGrid, allows_sparse: bool) -> QueryValue {
        if !self.scalars.is_empty() {
            return QueryValue::Scalar(self.scalars);
        }

        let allows_sparse = allows_sparse || self.has_sparse_slice;
        let all_cells = self.series.len() * grid.steps();
        let is_large = (all_cells * size_of::<f64>()) as u64 > MAX_SLICE_BYTES;
        let is_sparse = allows_sparse && is_large && self.cell_count < all_cells / SPARSE_DIVISOR;

        let mut series = Vec::from_iter(self.series);
        fair_scheduler::sort_by(&mut series, |a, b| a.0.cmp(&b.0));

        let columns = series.into_iter().map(|(labels, runs)| to_column(labels, runs, grid));
        if is_sparse { to_matrix(columns, grid) } else { QueryValue::Vector(columns.collect()) }
    }
}

fn to_column(labels: Labels, runs: Vec<StepRun>, grid: EvalGrid) -> SeriesColumn {
    let floats = allocation::charged_vec(ABSENT, grid.steps());
    let mut column = SeriesColumn { labels, drop_name: false, floats, histograms: Vec::new() };

    for run in runs {
        column.floats[run.first_step..][..run.floats.len()].copy_from_slice(&run.floats);
        column.histograms.extend(run.histograms);
        for (step, float) in run.sparse_floats {
            column.floats[step] = float;
        }
    }
    column
}

fn to_matrix(columns: impl Iterator<Item = SeriesColumn>, grid: EvalGrid) -> QueryValue {
    QueryValue::Matrix(columns.map(|column| (column.labels.clone(), to_points(&column, grid))).collect())
}

fn to_points(column: &SeriesColumn, grid: EvalGrid) -> SeriesPoints {
    let samples = column.floats.iter().enumerate().filter_map(|(step, float)| {
        let value = match column.histogram_at(step) {
            Some(histogram) => SampleValue::Histogram(Arc::clone(histogram)),
            None if is_absent(*float) => return None,
            None => SampleValue::Float(*float),
        };
        Some(Sample { t_ms: grid.time(step), start_ms: 0, value })
    });
    samples.collect()
}
