//! Per-step sample counts, as reported by Prometheus' `stats` parameter.
//!
//! A sample is *queryable* at every step that selects it or has it in its window. It is counted as *read*
//! only at the step that loads it. Histograms are weighted by their size.

use serde::{Deserialize, Serialize};
use tricord_model::SeriesPoints;
use tricord_series::histogram::sample_weight;

use super::Evaluator;
use crate::value::{EvalGrid, QueryValue, SeriesColumn, is_absent};

/// Sample counts for each step of a grid.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepSamples {
    /// The number of samples that each step uses. An instant query at the step's time would report the same
    /// number.
    pub queryable: Vec<u64>,
    /// The samples that each step newly reads from storage.
    pub read: Vec<u64>,
}

impl StepSamples {
    /// Creates zero counts for `steps` steps.
    #[must_use]
    pub fn new(steps: usize) -> Self {
        Self { queryable: vec![0; steps], read: vec![0; steps] }
    }

    /// Adds the counts of another part of the query. Counts with a different number of steps are ignored.
    pub fn add(&mut self, other: &Self) {
        if other.queryable.len() != self.queryable.len() || other.read.len() != self.read.len() {
            return;
        }
        self.queryable.iter_mut().zip(&other.queryable).for_each(|(sum, count)| *sum += count);
        self.read.iter_mut().zip(&other.read).for_each(|(sum, count)| *sum += count);
    }

    fn record(&mut self, step: usize, samples: u64, read: u64) {
        if let (Some(queryable), Some(total_read)) = (self.queryable.get_mut(step), self.read.get_mut(step)) {
            *queryable += samples;
            *total_read += read;
        }
    }
}

/// Maps the steps of a subquery to the steps of the enclosing query.
#[derive(Clone, Copy, Debug)]
pub(super) struct OuterSteps {
    /// The grid of the enclosing query.
    pub(super) grid: EvalGrid,
    /// The subquery's offset.
    pub(super) offset_ms: i64,
    /// The subquery's range, or 0 if the subquery is the root of the query.
    pub(super) range_ms: i64,
    /// Whether `@` makes all outer steps read the same time range.
    pub(super) has_fixed_time: bool,
}

impl OuterSteps {
    /// Returns the first outer step whose window contains `t_ms`, or `None` if `t_ms` is in a gap between
    /// windows.
    fn first_step_covering(&self, t_ms: i64) -> Option<usize> {
        let last = self.grid.steps().saturating_sub(1);
        if last == 0 || self.has_fixed_time {
            return Some(0);
        }
        let elapsed_ms = t_ms.saturating_add(self.offset_ms).saturating_sub(self.grid.start_ms);
        let step_ms = self.grid.step_ms.max(1);
        let step =
            if elapsed_ms > 0 { (elapsed_ms as u64).div_ceil(step_ms as u64) as usize } else { 0 }.min(last);
        let window_start_ms = self.grid.time(step).saturating_sub(self.range_ms);
        let in_gap = self.range_ms > 0 && t_ms.saturating_add(self.offset_ms) <= window_start_ms;
        (!in_gap).then_some(step)
    }
}

/// Counts samples per step of the current grid. Does nothing unless per-step statistics are enabled.
#[derive(Debug, Default)]
pub(super) struct SampleCounter(Option<StepSamples>);

impl SampleCounter {
    pub(super) fn new(enabled: bool, steps: usize) -> Self {
        Self(enabled.then(|| StepSamples::new(steps)))
    }

    pub(super) fn is_enabled(&self) -> bool {
        self.0.is_some()
    }

    pub(super) fn into_samples(self) -> Option<StepSamples> {
        self.0
    }

    pub(super) fn record(&mut self, step: usize, samples: u64, read: u64) {
        if let Some(counts) = &mut self.0 {
            counts.record(step, samples, read);
        }
    }

    /// Records the result of an instant selector. If `@` fixes the time, samples count as read only at the
    /// first step.
    pub(super) fn record_columns(&mut self, columns: &[SeriesColumn], has_fixed_time: bool) {
        let Some(counts) = &mut self.0 else { return };
        for column in columns {
            let floats = column.floats.iter().enumerate().filter(|(_, value)| !is_absent(**value));
            let floats = floats.map(|(step, _)| (step, 1));
            let histograms = column.histograms.iter().map(|(step, h)| (*step as usize, sample_weight(h)));
            for (step, weight) in floats.chain(histograms) {
                counts.record(step, weight, if has_fixed_time && step > 0 { 0 } else { weight });
            }
        }
    }

    /// Adds the counts of a remotely evaluated subexpression.
    pub(super) fn record_remote(&mut self, part: Option<&StepSamples>) {
        if let (Some(counts), Some(part)) = (&mut self.0, part) {
            counts.add(part);
        }
    }

    /// Records the samples that a subquery read. Its queryable samples are recorded by the node that consumes
    /// the subquery.
    fn record_subquery(&mut self, inner: &StepSamples, grid: EvalGrid, outer_steps: OuterSteps) {
        let Some(counts) = &mut self.0 else { return };
        for (step, read) in inner.read.iter().enumerate().filter(|(_, read)| **read > 0) {
            if let Some(outer_step) = outer_steps.first_step_covering(grid.time(step)) {
                counts.record(outer_step, 0, *read);
            }
        }
    }
}

impl Evaluator<'_> {
    /// Runs a single-step evaluation of a step-invariant expression. Its samples count as queryable at all
    /// `steps`, and as read at the first.
    pub(super) fn count_step_invariant<T>(&mut self, steps: usize, run: impl FnOnce(&mut Self) -> T) -> T {
        let outer = std::mem::take(&mut self.sample_counter);
        self.sample_counter = SampleCounter::new(outer.is_enabled(), 1);
        let result = run(self);
        let once = std::mem::replace(&mut self.sample_counter, outer).into_samples().unwrap_or_default();
        let (samples, read) = (once.queryable.iter().sum(), once.read.iter().sum());
        for step in 0..steps {
            self.sample_counter.record(step, samples, if step == 0 { read } else { 0 });
        }
        result
    }

    /// Runs the inner expression of a subquery on `grid` and attributes its reads to the outer steps. Also
    /// returns its total number of queryable samples.
    pub(super) fn count_subquery<T>(
        &mut self,
        grid: EvalGrid,
        outer_steps: OuterSteps,
        run: impl FnOnce(&mut Self) -> T,
    ) -> (T, u64) {
        let outer = std::mem::take(&mut self.sample_counter);
        self.sample_counter = SampleCounter::new(outer.is_enabled(), grid.steps());
        let result = run(self);
        let inner = std::mem::replace(&mut self.sample_counter, outer).into_samples().unwrap_or_default();
        self.sample_counter.record_subquery(&inner, grid, outer_steps);
        (result, inner.queryable.iter().sum())
    }
}

fn points_weight(points: &SeriesPoints) -> u64 {
    let floats = points.len().saturating_sub(points.histograms.len()) as u64;
    floats + points.histograms.iter().map(|(_, histogram)| sample_weight(histogram)).sum::<u64>()
}

/// Returns the weighted sample count of a range vector, or 0 for other values.
pub(super) fn matrix_weight(value: &QueryValue) -> u64 {
    match value {
        QueryValue::Matrix(series) => series.iter().map(|(_, points)| points_weight(points)).sum(),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn maps_subquery_time_to_first_covering_step() {
        let grid = EvalGrid { start_ms: 100, end_ms: 400, step_ms: 100 };
        let outer_steps = OuterSteps { grid, offset_ms: 0, range_ms: 50, has_fixed_time: false };
        assert_eq!(outer_steps.first_step_covering(50), None, "before the first window");
        assert_eq!(outer_steps.first_step_covering(51), Some(0));
        assert_eq!(outer_steps.first_step_covering(100), Some(0));
        assert_eq!(outer_steps.first_step_covering(150), None, "in a gap between windows");
        assert_eq!(outer_steps.first_step_covering(151), Some(1));
        assert_eq!(outer_steps.first_step_covering(500), Some(3), "after the last step");
        assert_eq!(OuterSteps { offset_ms: 30, ..outer_steps }.first_step_covering(170), Some(1));
        assert_eq!(OuterSteps { range_ms: 0, ..outer_steps }.first_step_covering(150), Some(1));
        assert_eq!(OuterSteps { has_fixed_time: true, ..outer_steps }.first_step_covering(350), Some(0));
        assert_eq!(
            OuterSteps { grid: EvalGrid::instant(7), ..outer_steps }.first_step_covering(350),
            Some(0)
        );
    }

    #[test]
    fn ignores_counts_from_different_grid() {
        let mut sum = StepSamples::new(2);
        sum.add(&StepSamples { queryable: vec![1, 2], read: vec![1, 0] });
        sum.add(&StepSamples { queryable: vec![9], read: vec![9] });
        assert_eq!(sum, StepSamples { queryable: vec![1, 2], read: vec![1, 0] });
    }
}
