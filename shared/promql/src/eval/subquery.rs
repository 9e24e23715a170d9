//! Evaluates subqueries. The inner expression runs on its own grid, and the resulting columns are used as
//! samples.

use std::sync::Arc;

use tricord_model::{CounterResetHint, FloatHistogram, allocation};

use super::duration::subquery_grid;
use super::range::{RangeSeries, SampleColumns};
use super::sample_stats::OuterSteps;
use super::{EvalError, Evaluator, Result};
use crate::ast::{ExprKind, Subquery};
use crate::value::{EvalGrid, QueryValue, SeriesColumn, is_absent};

impl Evaluator<'_> {
    /// Evaluates the inner expression on the grid from [`subquery_grid`]. Returns that grid, the columns, and
    /// the total number of queryable samples, which is 0 if per-step statistics are disabled.
    fn eval_subquery_columns(
        &mut self,
        subquery: &Subquery,
        outer: OuterSteps,
    ) -> Result<(EvalGrid, Vec<SeriesColumn>, u64)> {
        let inner = subquery_grid(subquery, outer.grid, self.options)?;
        self.check_cells(1, inner.steps())?;
        // Even one series needs a column and the samples that it is converted to.
        allocation::charge(inner.steps().saturating_mul(size_of::<f64>() + size_of::<(i64, f64)>()));

        let histogram_usage = self.histogram_usage;
        // Resets between the steps of a subquery are found by comparing buckets.
        self.histogram_usage.buckets = true;
        let (value, samples) =
            self.count_subquery(inner, outer, |evaluator| evaluator.eval(&subquery.expr, inner));
        self.histogram_usage = histogram_usage;
        let columns = match value? {
            QueryValue::Vector(columns) => columns,
            QueryValue::Scalar(floats) => {
                let labels = tricord_model::Labels::empty();
                vec![SeriesColumn { labels, drop_name: false, floats, histograms: vec![] }]
            }
            _ => return Err(EvalError::BadData("subquery is only allowed on instant vector".to_owned())),
        };
        Ok((inner, columns, samples))
    }

    /// Returns the series of a subquery whose inner expression is a remote part with timestamps.
    fn read_remote_points(&self, subquery: &Subquery, outer: EvalGrid) -> Result<Option<Vec<RangeSeries>>> {
        let ExprKind::Remote(remote) = &subquery.expr.kind else { return Ok(None) };
        let Some(remote_series) = self.remote_results.points(remote.id) else { return Ok(None) };
        let inner = subquery_grid(subquery, outer, self.options)?;

        let mut found = Vec::new();
        for (labels, points) in remote_series {
            self.check_cancelled()?;
            let from = points.t_ms.partition_point(|t_ms| *t_ms < inner.start_ms);
            let to = points.t_ms.partition_point(|t_ms| *t_ms <= inner.end_ms);
            if from >= to {
                continue;
            }

            allocation::charge((to - from) * size_of::<(i64, f64)>());
            let mut series =
                RangeSeries::new(labels.clone(), (from..to).filter_map(|index| points.get(index)).collect());
            series.histograms.values = series.histograms.values.into_iter().map(without_reset_hint).collect();
            found.push(series);
        }
        Ok(Some(found))
    }

    /// Evaluates a subquery as the input of a range function.
    pub(super) fn eval_subquery_series(
        &mut self,
        subquery: &Subquery,
        outer: OuterSteps,
    ) -> Result<Vec<RangeSeries>> {
        if let Some(series) = self.read_remote_points(subquery, outer.grid)? {
            return Ok(series);
        }

        let (inner, columns, _) = self.eval_subquery_columns(subquery, outer)?;
        columns.into_iter().map(|column| self.check_cancelled().map(|()| to_series(column, inner))).collect()
    }

    /// Evaluates a subquery at the root of an instant query.
    pub(super) fn eval_subquery_matrix(&mut self, subquery: &Subquery, grid: EvalGrid) -> Result<QueryValue> {
        if let Some(series) = self.read_remote_points(subquery, grid)? {
            let series = series.into_iter().map(|series| (series.labels.clone(), series.into_points()));
            return Ok(QueryValue::Matrix(series.collect()));
        }

        let outer = OuterSteps { grid, offset_ms: 0, range_ms: 0, has_fixed_time: false };
        let (inner, mut columns, samples) = self.eval_subquery_columns(subquery, outer)?;
        self.sample_counter.record(0, samples, 0);
        if self.options.delayed_name_removal {
            columns = super::remove_delayed_names(columns)?;
        }
        let series = columns.into_iter().map(|column| {
            let labels = column.labels.clone();
            (labels, to_series(column, inner).into_points())
        });
        Ok(QueryValue::Matrix(series.filter(|(_, points)| !points.is_empty()).collect()))
    }
}

fn to_series(column: SeriesColumn, grid: EvalGrid) -> RangeSeries {
    let mut floats = SampleColumns::default();
    let count = column.floats.iter().filter(|value| !is_absent(**value)).count();
    allocation::charge(count * size_of::<(i64, f64)>());
    floats.t_ms.reserve_exact(count);
    floats.values.reserve_exact(count);
    for (step, value) in column.floats.iter().enumerate().filter(|(_, value)| !is_absent(**value)) {
        floats.t_ms.push(grid.time(step));
        floats.values.push(*value);
    }
    let mut histograms = SampleColumns::default();
    for (step, histogram) in column.histograms {
        histograms.t_ms.push(grid.time(step as usize));
        histograms.values.push(without_reset_hint(histogram));
    }
    RangeSeries { labels: column.labels, drop_name: column.drop_name, floats, histograms, downsampling: None }
}

/// Clears a `Reset` or `NotReset` hint. A hint refers to the previous stored sample, which the subquery's
/// steps may have skipped.
fn without_reset_hint(histogram: Arc<FloatHistogram>) -> Arc<FloatHistogram> {
    match histogram.counter_reset_hint {
        CounterResetHint::Reset | CounterResetHint::NotReset => {
            let unknown =
                FloatHistogram { counter_reset_hint: CounterResetHint::Unknown, ..(*histogram).clone() };
            Arc::new(unknown)
        }
        _ => histogram,
    }
}
