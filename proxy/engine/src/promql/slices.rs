//! Evaluates a long range query in time slices, so that its memory follows the series that exist at one time.
//!
//! The first slice is the whole range, and most queries need no other. A data node stops a fragment whose result would be too
//! large, and the proxy then continues with shorter slices.

use std::collections::HashMap;
use std::sync::Arc;

use tricord_model::time_units::HOUR_MS;
use tricord_model::{Labels, Sample, SampleValue, SeriesPoints, allocation};
use tricord_promql::ast::{ExprKind, ValueType};
use tricord_promql::value::{ABSENT, EvalGrid, QueryValue, SeriesColumn, is_absent};
use tricord_runtime::fair_scheduler;

use super::caching::history_ms;
use super::{PreparedQuery, QueryResult, evaluate_slice};
use crate::error::{Error, too_many_samples};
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
    let min_steps = min_slice_steps(query).filter(|steps| 2 * steps <= total_steps).unwrap_or(total_steps);
    let max_bytes = (query.engine.memory().limit() / SLICE_MEMORY_DIVISOR).clamp(1, MAX_SLICE_BYTES);

    let mut series = SeriesAccumulator::default();
    let mut slice_steps = total_steps;
    let mut first_step = 0;
    loop {
        let steps = slice_steps.min(total_steps - first_step);
        let is_whole = steps == total_steps;
        let slice = if is_whole { grid } else { sub_grid(grid, first_step, steps) };
        let counted_samples = output.counted_samples;

        let can_split = steps > min_steps;
        let value_bytes = evaluate_slice(query, slice, if can_split { max_bytes } else { 0 }, output).await?;
        output.slice_count += usize::from(value_bytes.is_some());

        match value_bytes {
            Some(_) if is_whole => return Ok(()),
            Some(bytes) => {
                let value = std::mem::replace(&mut output.value, QueryValue::Vector(vec![]));
                series = series.add(value, slice).await;
                first_step += steps;
                slice_steps = if bytes * MIN_HEADROOM_TO_DOUBLE <= max_bytes { 2 * steps } else { steps };
            }
            None if can_split => {
                output.counted_samples = counted_samples;
                slice_steps = steps.div_ceil(SPLIT_FACTOR).max(min_steps);
            }
            None => {
                return Err(Error::Internal("a data node stopped a fragment that had no limit".to_owned()));
            }
        }

        if series.value_count as u64 > query.options.max_samples {
            return Err(too_many_samples(query.options.max_samples));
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

/// Returns the length of the shortest slice, or `None` if the response would depend on the slices.
fn min_slice_steps(query: &PreparedQuery<'_>) -> Option<usize> {
    let request = query.request;
    let is_long = request.grid.end_ms.saturating_sub(request.grid.start_ms) >= MIN_SLICE_MS;
    if !is_long || request.limit > 0 || request.count_steps || query.options.delayed_name_removal {
        return None;
    }

    // The warning about an invalid parameter has its largest value in the range.
    let mut has_variable_param = false;
    request.expr.walk(&mut |node| {
        if let ExprKind::Aggregate(aggregate) = &node.kind {
            has_variable_param |=
                aggregate.param.iter().any(|param| !matches!(param.kind, ExprKind::Number(_)));
        }
    });
    if has_variable_param || request.expr.value_type() != ValueType::Vector {
        return None;
    }

    let history_ms = history_ms(&request.expr, query.options.lookback_ms)?;
    let min_ms = history_ms.saturating_mul(MIN_SLICE_HISTORIES).max(MIN_SLICE_MS);
    Some((min_ms / request.grid.step_ms).clamp(1, i64::from(u32::MAX)) as usize)
}

fn sub_grid(grid: EvalGrid, first_step: usize, steps: usize) -> EvalGrid {
    EvalGrid { start_ms: grid.time(first_step), end_ms: grid.time(first_step + steps - 1), ..grid }
}

/// The values of the finished slices. It has no entry for a step at which a series does not exist.
#[derive(Default)]
struct SeriesAccumulator {
    series: HashMap<Labels, SeriesPoints>,
    value_count: usize,
}

impl SeriesAccumulator {
    /// Appends the result of the next slice.
    async fn add(mut self, value: QueryValue, grid: EvalGrid) -> Self {
        let QueryValue::Vector(columns) = value else { return self };
        tricord_runtime::blocking(move || {
            columns.into_iter().for_each(|column| self.add_column(&column, grid));
            self
        })
        .await
    }

    fn add_column(&mut self, column: &SeriesColumn, grid: EvalGrid) {
        allocation::checkpoint();
        let points = self.series.entry(column.labels.clone()).or_default();

        for (step, float) in column.floats.iter().enumerate() {
            let value = match column.histogram_at(step) {
                Some(histogram) => SampleValue::Histogram(Arc::clone(histogram)),
                None if is_absent(*float) => continue,
                None => SampleValue::Float(*float),
            };
            points.push(Sample { t_ms: grid.time(step), start_ms: 0, value });
            self.value_count += 1;
        }
    }

    fn estimate_bytes(&self) -> u64 {
        self.series.len() as u64 * SERIES_BYTES + (self.value_count * size_of::<(i64, f64)>()) as u64
    }

    /// Returns the series, sorted by labels.
    fn finish(self, grid: EvalGrid, allows_sparse: bool) -> QueryValue {
        let mut series = Vec::from_iter(self.series);
        fair_scheduler::sort_by(&mut series, |a, b| a.0.cmp(&b.0));
        if allows_sparse && self.value_count < series.len() * grid.steps() / SPARSE_DIVISOR {
            return QueryValue::Matrix(series);
        }

        QueryValue::Vector(
            series.into_iter().map(|(labels, points)| to_column(labels, &points, grid)).collect(),
        )
    }
}

fn to_column(labels: Labels, points: &SeriesPoints, grid: EvalGrid) -> SeriesColumn {
    let floats = allocation::charged_vec(ABSENT, grid.steps());
    let mut column = SeriesColumn { labels, drop_name: false, floats, histograms: Vec::new() };

    for sample in points.iter() {
        let step = ((sample.t_ms - grid.start_ms) / grid.step_ms) as usize;
        match sample.value {
            SampleValue::Float(float) => column.floats[step] = float,
            SampleValue::Histogram(histogram) => column.histograms.push((step as u32, histogram)),
        }
    }
    column
}
