//! `seasonal_median` and `seasonal_mad`: statistics over the samples from the same time range in previous
//! periods.
//!
//! Each period's range is read separately, so a one-hour range over seven daily periods reads seven hours of
//! data instead of a week. If the query spans more than one period, the ranges overlap and are merged into a
//! single read.

use super::duration::resolve_duration_ms;
use super::naming::drop_metric_schema;
use super::range::{RangeSeries, RangeSpec, Slide, check_mode};
use super::{EvalError, EvalOptions, Evaluator, Result, require_unique_labels};
use crate::ast::{Call, Duration, Expr, ExprKind, MatrixSelector, Subquery};
use crate::functions::Function;
use crate::kernels::over_time::median_deviation;
use crate::seasonal::Seasons;
use crate::value::{ABSENT, Column, Grid, QueryValue, quantile};

impl Seasons {
    /// Returns a copy of `subquery` for each period, with the offset shifted to that period.
    ///
    /// # Errors
    /// [`EvalError::BadData`] if a duration is invalid, and the errors of [`Seasons::shifts`].
    pub fn subqueries(self, subquery: &Subquery, options: &EvalOptions) -> Result<Vec<Subquery>> {
        let offset_ms = resolve_duration_ms(&subquery.offset, true, options)?;
        let range_ms = resolve_duration_ms(&subquery.range, false, options)?;
        let earlier = |shift_ms: i64| Subquery {
            offset: Duration::Constant(offset_ms.saturating_add(shift_ms)),
            ..subquery.clone()
        };
        Ok(self.shifts(range_ms)?.map(earlier).collect())
    }
}

/// The ranges and input series of all periods.
#[derive(Default)]
struct Periods {
    /// The range of each period, with the index of the entry in `reads` that contains its samples.
    ranges: Vec<(RangeSpec, usize)>,
    reads: Vec<Vec<RangeSeries>>,
}

/// The sliding window over one series in one period.
struct Track<'a> {
    spec: RangeSpec,
    series: &'a RangeSeries,
    floats: Slide,
    histograms: Slide,
}

impl Evaluator<'_> {
    pub(super) fn seasonal_call(&mut self, call: &Call, grid: Grid) -> Result<QueryValue> {
        let Some(first) = call.args.first().map(Expr::without_parens) else {
            return Err(EvalError::BadData("expected a range vector".to_owned()));
        };
        let periods = self.periods(call, first, grid)?;
        if self.tally.is_on() {
            let reads = matches!(first.kind, ExprKind::MatrixSelector(_));
            for (spec, read) in &periods.ranges {
                let series = periods.reads.get(*read).into_iter().flatten();
                series.for_each(|series| self.tally_windows(series, *spec, grid, reads));
            }
        }
        // Group the series from all reads by labels.
        let mut found: Vec<(usize, &RangeSeries)> = Vec::new();
        for (read, series) in periods.reads.iter().enumerate() {
            found.extend(series.iter().map(|series| (read, series)));
        }
        found.sort_by(|(_, a), (_, b)| a.labels.cmp(&b.labels));
        let same = |a: &(usize, &RangeSeries), b: &(usize, &RangeSeries)| a.1.labels == b.1.labels;
        self.check_cells(found.chunk_by(same).count(), grid.steps())?;
        let mut columns = Vec::new();
        let mut values = Vec::new();
        for reads in found.chunk_by(same) {
            self.check_cancelled()?;
            let column = self.season(call, first, &periods.ranges, reads, grid, &mut values);
            if !column.is_empty() {
                self.charge(super::limits::held_by(&column))?;
                columns.push(column);
            }
        }
        if !self.options.delayed_name_removal {
            require_unique_labels(&columns)?;
        }
        Ok(QueryValue::Vector(columns))
    }

    /// Reads the input series for every period of the call.
    fn periods(&mut self, call: &Call, first: &Expr, grid: Grid) -> Result<Periods> {
        let mut periods = Periods::default();
        let seasons = Seasons::of(call).map_err(|(_, text)| EvalError::BadData(text))?;
        let ranges: Vec<Expr> = match (seasons, &first.kind) {
            (Some(seasons), ExprKind::MatrixSelector(matrix)) => {
                return self.narrow_reads(call.func, matrix, seasons, grid);
            }
            (Some(seasons), ExprKind::Subquery(subquery)) => {
                let subqueries = seasons.subqueries(subquery, self.options)?;
                let range = |subquery| Expr { pos: first.pos, kind: ExprKind::Subquery(Box::new(subquery)) };
                subqueries.into_iter().map(range).collect()
            }
            _ => call.args.clone(),
        };
        for range in &ranges {
            let (spec, series) = self.range_input(call, range, grid)?;
            periods.ranges.push((spec, periods.reads.len()));
            self.keep(&mut periods, series)?;
        }
        Ok(periods)
    }

    fn narrow_reads(
        &mut self,
        function: Function,
        matrix: &MatrixSelector,
        seasons: Seasons,
        grid: Grid,
    ) -> Result<Periods> {
        let range_ms = resolve_duration_ms(&matrix.range, false, self.options)?;
        let now = self.range_spec(matrix)?;
        check_mode(function, now.mode)?;
        let mut periods = Periods::default();
        let mut spans: Vec<(i64, i64)> = Vec::new();
        for shift_ms in seasons.shifts(range_ms)? {
            let spec = now.earlier(shift_ms);
            let (after, _) = spec.bounds(grid, 0);
            let (_, until) = spec.bounds(grid, grid.steps().saturating_sub(1));
            match spans.last_mut() {
                Some((later, _)) if until >= *later => *later = after,
                _ => spans.push((after, until)),
            }
            periods.ranges.push((spec, spans.len() - 1));
        }
        for (after, until) in spans {
            let series = self.select(&matrix.selector.matchers, after, until)?;
            let series = series.into_iter().map(|(labels, points)| RangeSeries::new(labels, points));
            self.keep(&mut periods, series.collect())?;
        }
        Ok(periods)
    }

    /// Adds a read and charges it to the sample limit immediately, because it stays in memory until all
    /// series are evaluated.
    fn keep(&mut self, periods: &mut Periods, series: Vec<RangeSeries>) -> Result<()> {
        self.charge(series.iter().map(RangeSeries::held).sum())?;
        periods.reads.push(series);
        Ok(())
    }

    /// Computes the result for one series. `reads` holds its samples from each read that contains it.
    fn season(
        &mut self,
        call: &Call,
        arg: &Expr,
        ranges: &[(RangeSpec, usize)],
        reads: &[(usize, &RangeSeries)],
        grid: Grid,
        values: &mut Vec<f64>,
    ) -> Column {
        let track = |(spec, read): &(RangeSpec, usize)| {
            let (_, series) = reads.iter().find(|(of, _)| of == read)?;
            Some(Track { spec: *spec, series, floats: Slide::default(), histograms: Slide::default() })
        };
        let mut tracks: Vec<Track<'_>> = ranges.iter().filter_map(track).collect();
        let labels = reads.first().map(|(_, series)| series.labels.clone()).unwrap_or_default();
        let mut floats = vec![ABSENT; grid.steps()];
        for (step, value) in floats.iter_mut().enumerate() {
            values.clear();
            let mut histograms = false;
            for track in &mut tracks {
                let (after, until) = track.spec.bounds(grid, step);
                track.floats.advance(&track.series.floats.t_ms, after, until);
                track.histograms.advance(&track.series.histograms.t_ms, after, until);
                let window = track.floats.of(&track.series.floats.values);
                // Skip NaN and infinities, typically from a division by zero, because they would distort the
                // baseline.
                values.extend(window.iter().filter(|value| value.is_finite()));
                histograms |= !track.histograms.of(&track.series.histograms.values).is_empty();
            }
            if values.is_empty() {
                continue;
            }
            if histograms {
                self.notes.histograms_ignored_in_range(arg.pos, labels.name());
            }
            *value = match call.func {
                Function::SeasonalMad => median_deviation(values),
                _ => quantile(0.5, values),
            };
        }
        let labels = if self.options.delayed_name_removal { labels } else { drop_metric_schema(&labels) };
        Column { labels, drop_name: true, floats, histograms: vec![] }
    }
}
