//! `seasonal_median` and `seasonal_mad`: statistics over the samples from the same time range in previous
//! periods.
//!
//! Each period's range is read separately, so a one-hour range over seven daily periods reads seven hours of
//! data instead of a week. If the query spans more than one period, the ranges overlap and are merged into a
//! single read.

use tricord_series::quantile;

use super::duration::resolve_duration_ms;
use super::metric_schema::drop_metric_schema;
use super::range::{RangeSeries, RangeSpec, WindowBounds, check_mode};
use super::{EvalError, EvalOptions, Evaluator, Result, merge_same_labels};
use crate::ast::{Call, Duration, Expr, ExprKind, MatrixSelector, Subquery};
use crate::functions::Function;
use crate::kernels::over_time::median_deviation;
use crate::seasonal::SeasonalPeriods;
use crate::value::{ABSENT, EvalGrid, QueryValue, SeriesColumn};

impl SeasonalPeriods {
    /// Returns a copy of `subquery` for each period, with the offset shifted to that period.
    ///
    /// # Errors
    /// [`EvalError::BadData`] if a duration is invalid, and the errors of [`SeasonalPeriods::offsets_ms`].
    pub fn subqueries(self, subquery: &Subquery, options: &EvalOptions) -> Result<Vec<Subquery>> {
        let offset_ms = resolve_duration_ms(&subquery.offset, true, options)?;
        let range_ms = resolve_duration_ms(&subquery.range, false, options)?;
        let shift_back = |shift_ms: i64| Subquery {
            offset: Duration::Constant(offset_ms.saturating_add(shift_ms)),
            ..subquery.clone()
        };
        Ok(self.offsets_ms(range_ms)?.map(shift_back).collect())
    }
}

/// The ranges and input series of all periods.
#[derive(Default)]
struct PeriodReads {
    /// The range of each period, with the index of the entry in `reads` that contains its samples.
    ranges: Vec<(RangeSpec, usize)>,
    reads: Vec<Vec<RangeSeries>>,
}

/// The sliding window over one series in one period.
struct PeriodCursor<'a> {
    spec: RangeSpec,
    series: &'a RangeSeries,
    floats: WindowBounds,
    histograms: WindowBounds,
}

impl Evaluator<'_> {
    pub(super) fn eval_seasonal_call(&mut self, call: &Call, grid: EvalGrid) -> Result<QueryValue> {
        let Some(range_arg) = call.args.first().map(Expr::without_parens) else {
            return Err(EvalError::BadData("expected a range vector".to_owned()));
        };
        let periods = self.read_periods(call, range_arg, grid)?;
        self.warn_if_downsampled(call.func, periods.reads.iter().flatten());
        if self.sample_counter.is_enabled() {
            let is_selector = matches!(range_arg.kind, ExprKind::MatrixSelector(_));
            for (spec, read_index) in &periods.ranges {
                let series = periods.reads.get(*read_index).into_iter().flatten();
                series.for_each(|series| self.count_window_samples(series, *spec, grid, is_selector));
            }
        }
        // Group the series from all reads by labels.
        let mut all_series: Vec<(usize, &RangeSeries)> = Vec::new();
        for (read_index, series) in periods.reads.iter().enumerate() {
            all_series.extend(series.iter().map(|series| (read_index, series)));
        }
        all_series.sort_by(|(_, a), (_, b)| a.labels.cmp(&b.labels));
        let same_labels = |a: &(usize, &RangeSeries), b: &(usize, &RangeSeries)| a.1.labels == b.1.labels;
        self.charge_cells(all_series.chunk_by(same_labels).count(), grid.steps())?;
        let mut columns = Vec::new();
        let mut values = Vec::new();
        for reads in all_series.chunk_by(same_labels) {
            self.check_cancelled()?;
            let column =
                self.eval_seasonal_series(call, range_arg, &periods.ranges, reads, grid, &mut values);
            if !column.is_empty() {
                self.charge_samples(super::limits::column_sample_count(&column))?;
                columns.push(column);
            }
        }
        if !self.options.delayed_name_removal {
            columns = merge_same_labels(columns)?;
        }
        Ok(QueryValue::Vector(columns))
    }

    /// Reads the input series for every period of the call.
    fn read_periods(&mut self, call: &Call, range_arg: &Expr, grid: EvalGrid) -> Result<PeriodReads> {
        let mut periods = PeriodReads::default();
        let period_spec = SeasonalPeriods::from_call(call).map_err(|(_, text)| EvalError::BadData(text))?;
        let ranges: Vec<Expr> = match (period_spec, &range_arg.kind) {
            (Some(period_spec), ExprKind::MatrixSelector(matrix)) => {
                return self.read_selector_periods(call.func, matrix, period_spec, grid);
            }
            (Some(period_spec), ExprKind::Subquery(subquery)) => {
                let subqueries = period_spec.subqueries(subquery, self.options)?;
                let range =
                    |subquery| Expr { pos: range_arg.pos, kind: ExprKind::Subquery(Box::new(subquery)) };
                subqueries.into_iter().map(range).collect()
            }
            _ => call.args.clone(),
        };
        for range in &ranges {
            let (spec, series) = self.read_range_arg(call, range, grid)?;
            periods.ranges.push((spec, periods.reads.len()));
            self.add_read(&mut periods, series)?;
        }
        Ok(periods)
    }

    fn read_selector_periods(
        &mut self,
        function: Function,
        matrix: &MatrixSelector,
        period_spec: SeasonalPeriods,
        grid: EvalGrid,
    ) -> Result<PeriodReads> {
        let range_ms = resolve_duration_ms(&matrix.range, false, self.options)?;
        let base_spec = self.range_spec(matrix)?;
        check_mode(function, base_spec.mode)?;
        let mut periods = PeriodReads::default();
        let mut read_ranges: Vec<(i64, i64)> = Vec::new();
        for shift_ms in period_spec.offsets_ms(range_ms)? {
            let spec = base_spec.shift_back(shift_ms);
            let (after, _) = spec.bounds(grid, 0);
            let (_, until) = spec.bounds(grid, grid.steps().saturating_sub(1));
            match read_ranges.last_mut() {
                Some((read_start, _)) if until >= *read_start => *read_start = after,
                _ => read_ranges.push((after, until)),
            }
            periods.ranges.push((spec, read_ranges.len() - 1));
        }
        for (after, until) in read_ranges {
            let series = self.select_with_tags(&matrix.selector.matchers, after, until)?;
            let series = series.into_iter().map(|(labels, points)| RangeSeries::new(labels, points));
            self.add_read(&mut periods, series.collect())?;
        }
        Ok(periods)
    }

    /// Adds a read and charges it to the sample limit immediately, because it stays in memory until all
    /// series are evaluated.
    fn add_read(&mut self, periods: &mut PeriodReads, series: Vec<RangeSeries>) -> Result<()> {
        self.charge_samples(series.iter().map(RangeSeries::sample_count).sum())?;
        periods.reads.push(series);
        Ok(())
    }

    /// Computes the result for one series. `reads` holds its samples from each read that contains it.
    fn eval_seasonal_series(
        &mut self,
        call: &Call,
        arg: &Expr,
        ranges: &[(RangeSpec, usize)],
        reads: &[(usize, &RangeSeries)],
        grid: EvalGrid,
        values: &mut Vec<f64>,
    ) -> SeriesColumn {
        let new_cursor = |(spec, read_index): &(RangeSpec, usize)| {
            let (_, series) = reads.iter().find(|(index, _)| index == read_index)?;
            Some(PeriodCursor {
                spec: *spec,
                series,
                floats: WindowBounds::default(),
                histograms: WindowBounds::default(),
            })
        };
        let mut cursors: Vec<PeriodCursor<'_>> = ranges.iter().filter_map(new_cursor).collect();
        let labels = reads.first().map(|(_, series)| series.labels.clone()).unwrap_or_default();
        let mut floats = vec![ABSENT; grid.steps()];
        for (step, value) in floats.iter_mut().enumerate() {
            values.clear();
            let mut has_histograms = false;
            for cursor in &mut cursors {
                let (after, until) = cursor.spec.bounds(grid, step);
                cursor.floats.advance(&cursor.series.floats.t_ms, after, until);
                cursor.histograms.advance(&cursor.series.histograms.t_ms, after, until);
                let window = cursor.floats.slice(&cursor.series.floats.values);
                // Skip NaN and infinities, typically from a division by zero, because they would distort the
                // baseline.
                values.extend(window.iter().filter(|value| value.is_finite()));
                has_histograms |= !cursor.histograms.slice(&cursor.series.histograms.values).is_empty();
            }
            if values.is_empty() {
                continue;
            }
            if has_histograms {
                self.annotations.info_histograms_ignored_in_range(arg.pos, labels.name());
            }
            *value = match call.func {
                Function::SeasonalMad => median_deviation(values),
                _ => quantile(0.5, values),
            };
        }
        let labels = if self.options.delayed_name_removal { labels } else { drop_metric_schema(&labels) };
        SeriesColumn { labels, drop_name: true, floats, histograms: vec![] }
    }
}
