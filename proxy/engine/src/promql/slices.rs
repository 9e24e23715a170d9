//! Evaluates a long range query in time slices, so that its memory follows the series that exist at one time.
//!
//! The first slice is the whole range, and most queries need no other. A data node stops a fragment whose result would be too
//! large, and the proxy then continues with shorter slices.

use std::collections::HashMap;
use std::sync::Arc;

use tricord_model::time_units::HOUR_MS;
use tricord_model::{FloatHistogram, Labels, Sample, SampleValue, SeriesPoints, allocation};
use tricord_promql::ast::{ExprKind, ValueType};
use tricord_promql::value::{ABSENT, EvalGrid, QueryValue, SeriesColumn, is_absent};
use tricord_runtime::fair_scheduler;

use super::caching::history_ms;
use super::{PreparedQuery, QueryResult, evaluate_slice};
use crate::error::Error;
use crate::resources::SERIES_BYTES;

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
pub(super) async fn evaluate_in_slices(
    query: &PreparedQuery<'_>,
    output: &mut QueryResult,
) -> Result<(), Error> {
    let grid = query.request.grid;
    let total_steps = grid.steps();
    let history_ms = sliceable_history_ms(query);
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
        let value_bytes = evaluate_slice(query, slice, if can_split { max_bytes } else { 0 }, output).await?;
        output.slice_count += usize::from(value_bytes.is_some());

        match value_bytes {
            Some(_) if is_whole => return Ok(()),
            Some(bytes) => {
                let value = std::mem::replace(&mut output.value, QueryValue::Vector(vec![]));
                series = tricord_runtime::blocking(move || series.add(value, first_step)).await;
                first_step += steps;

                // The next slice reads the end of this one again, which must not count twice.
                let repeated_share = history_ms.unwrap_or(0) as f64 / (steps as f64 * grid.step_ms as f64);
                let repeated = (output.counted_samples - earlier_samples) as f64 * repeated_share.min(1.0);
                output.counted_samples -= repeated as u64;

                let can_double = bytes * MIN_HEADROOM_TO_DOUBLE <= max_bytes && 3 * steps < stopped_steps;
                slice_steps = if can_double { 2 * steps } else { steps };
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

    let allows_sparse = query.request.context.allows_sparse_result;
    output.value = tricord_runtime::blocking(move || series.finish(grid, allows_sparse)).await;
    Ok(())
}

/// Returns how far before a step the query reads, or `None` if its response would depend on the slices.
fn sliceable_history_ms(query: &PreparedQuery<'_>) -> Option<i64> {
    let request = query.request;
    let is_long = request.grid.end_ms.saturating_sub(request.grid.start_ms) >= MIN_SLICE_MS;
    if !is_long || request.limit > 0 || request.count_steps || query.options.delayed_name_removal {
        return None;
    }

    // Slices would repeat the steps of a subquery, and the warning about a parameter has its largest value in the range.
    let mut depends_on_range = request.expr.value_type() != ValueType::Vector;
    request.expr.walk(&mut |node| {
        depends_on_range |= match &node.kind {
            ExprKind::Subquery(_) => true,
            ExprKind::Aggregate(aggregate) => {
                aggregate.param.iter().any(|param| !matches!(param.kind, ExprKind::Number(_)))
            }
            _ => false,
        };
    });
    history_ms(&request.expr, query.options.lookback_ms).filter(|_| !depends_on_range)
}

fn min_slice_steps(history_ms: i64, grid: EvalGrid) -> usize {
    let min_ms = history_ms.saturating_mul(MIN_SLICE_HISTORIES).max(MIN_SLICE_MS);
    (min_ms / grid.step_ms).clamp(1, i64::from(u32::MAX)) as usize
}

fn sub_grid(grid: EvalGrid, first_step: usize, steps: usize) -> EvalGrid {
    EvalGrid { start_ms: grid.time(first_step), end_ms: grid.time(first_step + steps - 1), ..grid }
}

/// The values of one series in one slice, from its first to its last step.
struct StepRun {
    first_step: usize,
    floats: Vec<f64>,
    /// The steps are those of the whole query.
    histograms: Vec<(u32, Arc<FloatHistogram>)>,
}

/// The values of the finished slices.
#[derive(Default)]
struct SeriesAccumulator {
    series: HashMap<Labels, Vec<StepRun>>,
    /// The total length of all runs.
    cell_count: usize,
}

impl SeriesAccumulator {
    /// Appends the result of the slice that starts at `first_step`.
    fn add(mut self, value: QueryValue, first_step: usize) -> Self {
        let QueryValue::Vector(columns) = value else { return self };
        for SeriesColumn { labels, floats, mut histograms, .. } in columns {
            allocation::checkpoint();
            let end = floats.iter().rposition(|float| !is_absent(*float)).map_or(0, |last| last + 1);
            let start = floats[..end].iter().position(|float| !is_absent(*float)).unwrap_or(0);
            histograms.iter_mut().for_each(|(step, _)| *step += first_step as u32);

            self.cell_count += end - start + histograms.len();
            let run =
                StepRun { first_step: first_step + start, floats: floats[start..end].to_vec(), histograms };
            self.series.entry(labels).or_default().push(run);
        }
        self
    }

    fn estimate_bytes(&self) -> u64 {
        self.series.len() as u64 * SERIES_BYTES + (self.cell_count * size_of::<f64>()) as u64
    }

    /// Returns the series, sorted by labels. A small result always consists of columns, so that it can be cached.
    fn finish(self, grid: EvalGrid, allows_sparse: bool) -> QueryValue {
        let all_cells = self.series.len() * grid.steps();
        let is_large = (all_cells * size_of::<f64>()) as u64 > MAX_SLICE_BYTES;
        let is_sparse = allows_sparse && is_large && self.cell_count < all_cells / SPARSE_DIVISOR;

        let mut series = Vec::from_iter(self.series);
        fair_scheduler::sort_by(&mut series, |a, b| a.0.cmp(&b.0));

        let columns = series.into_iter().map(|(labels, runs)| to_column(labels, runs, grid));
        if is_sparse {
            QueryValue::Matrix(
                columns.map(|column| (column.labels.clone(), to_points(&column, grid))).collect(),
            )
        } else {
            QueryValue::Vector(columns.collect())
        }
    }
}

fn to_column(labels: Labels, runs: Vec<StepRun>, grid: EvalGrid) -> SeriesColumn {
    let floats = allocation::charged_vec(ABSENT, grid.steps());
    let mut column = SeriesColumn { labels, drop_name: false, floats, histograms: Vec::new() };

    for run in runs {
        column.floats[run.first_step..][..run.floats.len()].copy_from_slice(&run.floats);
        column.histograms.extend(run.histograms);
    }
    column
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
