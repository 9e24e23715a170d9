//! Evaluates instant selectors. At each step, a selector returns the latest sample, its timestamp, or an
//! interpolated value.

use tricord_model::{Labels, Matcher, SeriesPoints, is_stale};
use tricord_series::histogram;

use super::duration::{resolve_at_ms, resolve_duration_ms};
use super::numeric_labels::widen_numeric_matchers;
use super::{EvalOptions, Evaluator, Result};
use crate::ast::{Pos, RangeMode, VectorSelector};
use crate::kernels::extended;
use crate::storage::SelectRequest;
use crate::value::{ABSENT, EvalGrid, QueryValue, SeriesColumn};

/// The resolved `@` and `offset` modifiers. A selector reads at the `@` time, or else at the step time, minus
/// the offset.
#[derive(Clone, Copy, Debug)]
pub(super) struct TimeModifiers {
    pub(super) at_ms: Option<i64>,
    pub(super) offset_ms: i64,
}

impl TimeModifiers {
    #[inline]
    pub(super) fn time(&self, grid: EvalGrid, step: usize) -> i64 {
        self.at_ms.unwrap_or_else(|| grid.time(step)).saturating_sub(self.offset_ms)
    }

    /// Returns the number of steps that read at a time before `time_ms`.
    fn steps_before(&self, grid: EvalGrid, time_ms: i64) -> usize {
        let mut steps = 0..grid.steps();
        while !steps.is_empty() {
            let middle = steps.start.midpoint(steps.end);
            steps =
                if self.time(grid, middle) < time_ms { middle + 1..steps.end } else { steps.start..middle };
        }
        steps.start
    }

    /// Returns the read times of the first and last step.
    pub(super) fn time_range(&self, grid: EvalGrid) -> (i64, i64) {
        (self.time(grid, 0), self.time(grid, grid.steps().saturating_sub(1)))
    }
}

/// The field of a sample that an instant selector returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SampleField {
    Value,
    Timestamp,
    StartTimestamp,
}

/// Returns whether the float or histogram sample at `index` is a stale marker.
pub(super) fn is_stale_at(points: &SeriesPoints, index: usize) -> bool {
    match points.histogram_at(index) {
        Some(histogram) => is_stale(histogram.sum),
        None => is_stale(points.floats[index]),
    }
}

/// Returns the inclusive time range, in milliseconds, that an instant selector reads, or `None` if its offset
/// is invalid.
#[must_use]
pub fn instant_range(selector: &VectorSelector, grid: EvalGrid, options: &EvalOptions) -> Option<(i64, i64)> {
    let offset_ms = resolve_duration_ms(&selector.offset, true, options).ok()?;
    let (first, last) =
        TimeModifiers { at_ms: resolve_at_ms(selector.at, options), offset_ms }.time_range(grid);
    Some((first.saturating_sub(options.lookback_ms).saturating_add(1), last))
}

impl Evaluator<'_> {
    pub(super) fn resolve_time_modifiers(&self, selector: &VectorSelector) -> Result<TimeModifiers> {
        let offset_ms = resolve_duration_ms(&selector.offset, true, self.options)?;
        Ok(TimeModifiers { at_ms: resolve_at_ms(selector.at, self.options), offset_ms })
    }

    /// Reads the samples in the range `(after_ms, until_ms]` from storage.
    pub(super) fn select(
        &mut self,
        matchers: &[Matcher],
        after_ms: i64,
        until_ms: i64,
    ) -> Result<Vec<(Labels, SeriesPoints)>> {
        self.check_cancelled()?;
        let max_samples = self.options.max_samples.saturating_sub(self.live_samples);
        let any_order = self.any_order;
        let matchers = widen_numeric_matchers(matchers);
        let selection = SelectRequest { matchers: &matchers, after_ms, until_ms, max_samples, any_order };
        let mut series = self.storage.select(&selection)?;
        if self.histogram_usage.is_stats_only() {
            series.iter_mut().for_each(|(_, points)| histogram::strip_buckets(points));
        }
        self.annotate_resolutions(&series, after_ms, until_ms);
        self.stats.series += series.len() as u64;
        self.stats.samples_read += series.iter().map(|(_, points)| points.len() as u64).sum::<u64>();
        Ok(series)
    }

    pub(super) fn eval_vector_selector(
        &mut self,
        selector: &VectorSelector,
        pos: Pos,
        grid: EvalGrid,
    ) -> Result<QueryValue> {
        if selector.mode == RangeMode::Smoothed {
            return self.eval_smoothed_selector(selector, pos, grid);
        }
        self.select_instant(selector, grid, SampleField::Value).map(QueryValue::Vector)
    }

    pub(super) fn select_instant(
        &mut self,
        selector: &VectorSelector,
        grid: EvalGrid,
        field: SampleField,
    ) -> Result<Vec<SeriesColumn>> {
        let time_modifiers = self.resolve_time_modifiers(selector)?;
        let (first, last) = time_modifiers.time_range(grid);
        let series =
            self.select_with_tags(&selector.matchers, first.saturating_sub(self.options.lookback_ms), last)?;
        self.charge_cells(series.len(), grid.steps())?;
        let mut columns = Vec::with_capacity(series.len());
        // Input samples count toward the limit until their series has been evaluated.
        self.charge_samples(series.iter().map(|(_, points)| points.len() as u64).sum())?;
        for (labels, points) in series {
            self.check_cancelled()?;
            self.live_samples -= points.len() as u64;
            let mut column = self.latest_samples(labels, &points, time_modifiers, grid, field);
            column.drop_name = false;
            if !column.is_empty() {
                columns.push(column);
            }
        }
        self.sample_counter.record_columns(&columns, time_modifiers.at_ms.is_some());
        self.join_tags(columns, selector, grid)
    }

    /// Returns a column with the latest sample within the lookback delta at each step.
    pub(super) fn latest_samples(
        &self,
        labels: Labels,
        points: &SeriesPoints,
        time_modifiers: TimeModifiers,
        grid: EvalGrid,
        field: SampleField,
    ) -> SeriesColumn {
        let steps = grid.steps();
        let mut column =
            SeriesColumn { labels, drop_name: false, floats: vec![ABSENT; steps], histograms: vec![] };
        if field == SampleField::Value && points.histograms.is_empty() && points.downsampling.is_none() {
            let Some((first_ms, last_ms)) = points.t_ms.first().zip(points.t_ms.last()) else {
                return column;
            };
            let lookback_ms = self.options.lookback_ms;
            let from = time_modifiers.steps_before(grid, *first_ms);
            let to = time_modifiers.steps_before(grid, last_ms.saturating_add(lookback_ms.max(0)));

            let times = (from..to).map(|step| time_modifiers.time(grid, step));
            fill_latest_floats(points, times, lookback_ms, &mut column.floats[from..to]);
            return column;
        }
        let mut next = 0;
        for step in 0..steps {
            let now = time_modifiers.time(grid, step);
            while next < points.len() && points.t_ms[next] <= now {
                next += 1;
            }
            let Some(index) = next.checked_sub(1) else { continue };
            let t_ms = points.t_ms[index];
            let is_too_old =
                t_ms <= now.saturating_sub(self.options.lookback_ms) && extra_lookback_ms(points, index) == 0;
            if is_too_old || is_stale_at(points, index) {
                continue;
            }
            match field {
                SampleField::Timestamp => column.floats[step] = t_ms as f64 / 1000.0,
                SampleField::StartTimestamp => {
                    column.floats[step] = points.start_ms.get(index).copied().unwrap_or(0) as f64 / 1000.0;
                }
                SampleField::Value => match points.histogram_at(index) {
                    Some(histogram) => column.histograms.push((step as u32, histogram.clone())),
                    None => column.floats[step] = points.floats[index],
                },
            }
        }
        column
    }

    fn eval_smoothed_selector(
        &mut self,
        selector: &VectorSelector,
        pos: Pos,
        grid: EvalGrid,
    ) -> Result<QueryValue> {
        let time_modifiers = self.resolve_time_modifiers(selector)?;
        let lookback = self.options.lookback_ms;
        let (first, last) = time_modifiers.time_range(grid);
        let series = self.select_with_tags(
            &selector.matchers,
            first.saturating_sub(lookback),
            last.saturating_add(lookback),
        )?;
        self.charge_cells(series.len(), grid.steps())?;
        let mut columns = Vec::with_capacity(series.len());
        for (labels, points) in series {
            let points: SeriesPoints = remove_stale_markers(points);
            let mut column = SeriesColumn {
                labels,
                drop_name: false,
                floats: vec![ABSENT; grid.steps()],
                histograms: vec![],
            };
            for step in 0..grid.steps() {
                let now = time_modifiers.time(grid, step);
                self.interpolate_step(&points, now, pos, step, &mut column);
            }
            if !column.is_empty() {
                columns.push(column);
            }
        }
        self.join_tags(columns, selector, grid).map(QueryValue::Vector)
    }

    fn interpolate_step(
        &mut self,
        points: &SeriesPoints,
        now: i64,
        pos: Pos,
        step: usize,
        column: &mut SeriesColumn,
    ) {
        let mut lookback = self.options.lookback_ms;
        if points.downsampling.is_some()
            && let Some(previous) = points.t_ms.partition_point(|t| *t <= now).checked_sub(1)
        {
            lookback = lookback.saturating_add(extra_lookback_ms(points, previous));
        }
        let from = points.t_ms.partition_point(|t| *t <= now.saturating_sub(lookback));
        let to = points.t_ms.partition_point(|t| *t <= now.saturating_add(lookback));
        let histogram_count = (from..to).filter(|index| points.histogram_at(*index).is_some()).count();
        if histogram_count > 0 && histogram_count < to - from {
            return self.annotations.warn_mixed_types(pos, column.labels.name());
        }
        let index = from + points.t_ms[from..to].partition_point(|t| *t < now);
        let is_exact = index < to && points.t_ms[index] == now;
        if !is_exact && index == from {
            return;
        }
        if histogram_count == 0 {
            column.floats[step] = match (is_exact, index < to) {
                (true, _) => points.floats[index],
                (false, true) => {
                    let (left, right) = (
                        (points.t_ms[index - 1], points.floats[index - 1]),
                        (points.t_ms[index], points.floats[index]),
                    );
                    extended::interpolate(left, right, now, false)
                }
                (false, false) => points.floats[index - 1],
            };
            return;
        }
        let histogram_at = |index: usize| points.histogram_at(index).cloned().unwrap_or_default();
        let value = match (is_exact, index < to) {
            (true, _) => Some(histogram_at(index)),
            (false, true) => {
                let (left, right) = (histogram_at(index - 1), histogram_at(index));
                if left.uses_custom_buckets() != right.uses_custom_buckets() {
                    self.annotations.warn_mixed_schemas(pos, column.labels.name());
                    return;
                }
                let gauge = tricord_model::CounterResetHint::Gauge;
                let is_counter = left.counter_reset_hint != gauge || right.counter_reset_hint != gauge;
                let times = (points.t_ms[index - 1], points.t_ms[index], now);
                let name = column.labels.name();
                extended::interpolate_histograms(
                    &left,
                    &right,
                    times,
                    is_counter,
                    &mut self.annotations,
                    pos,
                    name,
                )
                .map(std::sync::Arc::new)
            }
            (false, false) => {
                let mut last = (*histogram_at(index - 1)).clone();
                last.counter_reset_hint = tricord_model::CounterResetHint::Unknown;
                Some(std::sync::Arc::new(last))
            }
        };
        if let Some(value) = value {
            debug_assert!(histogram::is_well_formed(&value));
            column.histograms.push((step as u32, value));
        }
    }
}

/// Returns the interval length if downsampling may have dropped samples after the sample at `index`, and
/// otherwise 0. The last sample of each interval is kept, so a series that ends gets no additional lookback.
fn extra_lookback_ms(points: &SeriesPoints, index: usize) -> i64 {
    points.downsampling.as_ref().and_then(|info| info.shared_interval_ms(&points.t_ms, index)).unwrap_or(0)
}

/// Writes the latest float within the lookback delta at each of `times` to `out`. `times` must be
/// nondecreasing.
fn fill_latest_floats(
    points: &SeriesPoints,
    times: impl Iterator<Item = i64>,
    lookback_ms: i64,
    out: &mut [f64],
) {
    let t_ms = &points.t_ms[..];
    let floats = &points.floats[..t_ms.len()];
    let mut next = 0usize;
    let mut stride = 0;

    for (now, out) in times.zip(out) {
        // Samples are usually evenly spaced, so first try to advance by as many samples as in the previous step.
        let guess = (next + stride).wrapping_sub(1);
        let is_latest = t_ms.get(guess).is_some_and(|t_ms| *t_ms <= now)
            && t_ms.get(guess + 1).is_some_and(|t_ms| *t_ms > now);
        if !is_latest {
            stride = count_until(&t_ms[next..], now);
        }
        next += stride;

        let index = next.wrapping_sub(1);
        // A stale marker equals `ABSENT`.
        if t_ms.get(index).is_some_and(|t_ms| *t_ms > now.saturating_sub(lookback_ms)) {
            *out = floats[index];
        }
    }
}

/// Returns the number of leading timestamps up to `until_ms`.
#[cold]
fn count_until(t_ms: &[i64], until_ms: i64) -> usize {
    t_ms.iter().take_while(|t_ms| **t_ms <= until_ms).count()
}

pub(super) fn remove_stale_markers(mut points: SeriesPoints) -> SeriesPoints {
    // Scan without an early exit, which is much faster than a short-circuiting loop.
    let has_stale = points.floats.iter().fold(false, |any, value| any | is_stale(*value))
        || points.histograms.iter().any(|(_, histogram)| is_stale(histogram.sum));
    if !has_stale {
        return points;
    }

    if points.histograms.is_empty() {
        for times in [&mut points.t_ms, &mut points.start_ms] {
            let mut values = points.floats.iter();
            times.retain(|_| values.next().is_some_and(|value| !is_stale(*value)));
        }
        points.floats.retain(|value| !is_stale(*value));
        return points;
    }

    let live: SeriesPoints = (0..points.len())
        .filter(|index| !is_stale_at(&points, *index))
        .filter_map(|index| points.get(index))
        .collect();
    SeriesPoints { downsampling: points.downsampling, ..live }
}
