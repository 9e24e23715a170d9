//! Evaluates range functions over series that are partly or entirely downsampled.
//!
//! Storage returns such a series with its neighboring samples on both sides of the requested range. A step
//! whose window has only raw samples is evaluated as usual. At the other steps, `rate`, `increase` and `delta`
//! interpolate at the edges of the window, and increases, sums, counts and averages include the dropped samples.

use std::ops::Range;

use smallvec::SmallVec;
use tricord_model::downsampling::{
    DownsamplingInfo, DroppedSamples, MAX_SCRAPE_GAP_MS, interval_end, interval_start,
};
use tricord_model::{Labels, SeriesPoints};
use tricord_series::KahanSum;

use super::range::{RangeSeries, WindowBounds, slice_window};
use super::{Evaluator, Result};
use crate::ast::RangeMode;
use crate::downsampling::{is_counter_name, is_deletion_marker, is_uncertainty_marker};
use crate::functions::Function;
use crate::kernels::extended::interpolate;
use crate::kernels::{self, KernelContext, SampleWindow, WindowValue};

impl Evaluator<'_> {
    /// Adds an annotation for each resolution that `series` have in `(after_ms, until_ms]`.
    pub(super) fn annotate_resolutions(
        &mut self,
        series: &[(Labels, SeriesPoints)],
        after_ms: i64,
        until_ms: i64,
    ) {
        let mut intervals_ms: SmallVec<[i64; 4]> = SmallVec::new();
        for (_, points) in series {
            let Some(info) = &points.downsampling else { continue };
            let t_ms = &points.t_ms;
            let samples = t_ms.partition_point(|t| *t <= after_ms)..t_ms.partition_point(|t| *t <= until_ms);
            if samples.is_empty() {
                intervals_ms.push(window_interval_ms(info, t_ms, samples));
            } else {
                let ranges = info.overlapping(t_ms[samples.start], t_ms[samples.end - 1]);
                intervals_ms.extend(ranges.map(|range| range.interval_ms));
            }
            intervals_ms.sort_unstable();
            intervals_ms.dedup();
        }
        for interval_ms in intervals_ms.into_iter().filter(|interval_ms| *interval_ms > 0) {
            self.annotations.info_downsampled(interval_ms);
        }
    }

    /// Warns that `function` is approximate if any of `series` is downsampled.
    pub(super) fn warn_if_downsampled<'s>(
        &mut self,
        function: Function,
        mut series: impl Iterator<Item = &'s RangeSeries>,
    ) {
        if series.any(|series| series.downsampling.is_some()) {
            self.annotations.warn_approximate(function.as_str());
        }
    }
}

/// Returns the longest interval of the window `samples`, or 0 if it is raw. An empty window is downsampled if
/// it is between two downsampled samples that are close enough to interpolate.
#[inline]
fn window_interval_ms(info: &DownsamplingInfo, t_ms: &[i64], samples: Range<usize>) -> i64 {
    if !samples.is_empty() {
        return info.max_interval_ms(t_ms[samples.start], t_ms[samples.end - 1]);
    }
    let previous = samples.start.checked_sub(1).and_then(|index| t_ms.get(index));
    let Some((&previous_ms, &next_ms)) = previous.zip(t_ms.get(samples.start)) else { return 0 };
    let interval_ms =
        info.max_interval_ms(previous_ms, previous_ms).min(info.max_interval_ms(next_ms, next_ms));
    if next_ms.saturating_sub(previous_ms) <= interval_ms + MAX_SCRAPE_GAP_MS { interval_ms } else { 0 }
}

/// Returns whether a series has samples on both sides of `time_ms` in the same downsampled interval.
pub(super) fn is_inside_interval(series: &RangeSeries, time_ms: i64) -> bool {
    let Some(info) = &series.downsampling else { return false };
    [&series.floats.t_ms, &series.histograms.t_ms].into_iter().any(|t_ms| {
        let previous = t_ms.partition_point(|t| *t <= time_ms).checked_sub(1);
        previous.and_then(|index| info.shared_interval_ms(t_ms, index)).is_some()
    })
}

/// Evaluates one range function over one downsampled series, step by step.
pub(super) struct DownsampledCursor<'a> {
    series: &'a RangeSeries,
    info: &'a DownsamplingInfo,
    is_counter: bool,
    /// The dropped samples that the current or a later window can overlap.
    dropped: &'a [DroppedSamples],
    /// The first and last millisecond of each partly deleted interval, in ascending order.
    partly_deleted: Vec<(i64, i64)>,
    /// Whether the result of any step so far is approximate.
    pub(super) is_approximate: bool,
}

impl<'a> DownsampledCursor<'a> {
    pub(super) fn new(series: &'a RangeSeries, info: &'a DownsamplingInfo) -> Self {
        let to_interval = |marker: &DroppedSamples| {
            let interval_ms = info.overlapping(marker.first_ms, marker.first_ms).next()?.interval_ms;
            Some((interval_start(marker.first_ms, interval_ms), interval_end(marker.first_ms, interval_ms)))
        };
        let markers = info.dropped.iter().filter(|entry| is_deletion_marker(entry));

        Self {
            series,
            info,
            is_counter: is_counter_name(series.labels.name()),
            dropped: &info.dropped,
            partly_deleted: markers.filter_map(to_interval).collect(),
            is_approximate: false,
        }
    }

    /// Evaluates one window, which may be empty. It must not be earlier than the previous one.
    pub(super) fn evaluate(
        &mut self,
        context: &mut KernelContext<'_>,
        mut floats: WindowBounds,
        mut histograms: WindowBounds,
    ) -> Result<Option<WindowValue>> {
        use Function as F;
        let next = self.partly_deleted.partition_point(|(_, until_ms)| *until_ms <= context.start_ms);
        self.is_approximate |=
            self.partly_deleted.get(next).is_some_and(|(from_ms, _)| *from_ms < context.end_ms);

        let (series, info) = (self.series, self.info);
        let (float_t_ms, histogram_t_ms) = (&series.floats.t_ms[..], &series.histograms.t_ms[..]);
        let float_interval_ms = window_interval_ms(info, float_t_ms, floats.from..floats.to);
        let histogram_interval_ms = window_interval_ms(info, histogram_t_ms, histograms.from..histograms.to);
        let mut correction = 0.0;
        if float_interval_ms > 0 || histogram_interval_ms > 0 {
            let is_float = histogram_interval_ms == 0 && histograms.from == histograms.to;
            let is_gauge = is_float && !self.is_counter;
            let needs_sums = matches!(context.function, F::SumOverTime | F::CountOverTime | F::AvgOverTime);
            if needs_sums && is_float {
                // The sums of only some intervals improve a total, but would skew an average.
                let has_sums = self.has_sums(floats);
                if has_sums || (context.function != F::AvgOverTime && floats.from < floats.to) {
                    self.is_approximate |= !has_sums;
                    return Ok(self.aggregate(context, &slice_window(series, floats, histograms)));
                }
            }

            self.is_approximate |= !is_exact(context.function, is_gauge);
            if matches!(context.function, F::Rate | F::Increase) {
                // Interpolation ignores start timestamps.
                let starts_ms =
                    [floats.slice(&series.floats.start_ms), histograms.slice(&series.histograms.start_ms)];
                let mut starts_ms = starts_ms.into_iter().flatten();
                self.is_approximate |=
                    context.start_timestamps && starts_ms.any(|start_ms| *start_ms > context.start_ms);
                if is_gauge {
                    correction = self.reset_correction(context);
                }
            }
            if context.mode == RangeMode::Default
                && matches!(context.function, F::Rate | F::Increase | F::Delta)
            {
                context.mode = RangeMode::Smoothed;
            }
            floats = self.widen(context, float_t_ms, floats, float_interval_ms);
            histograms = self.widen(context, histogram_t_ms, histograms, histogram_interval_ms);
        }
        let window = slice_window(series, floats, histograms);
        let mut value = match rate_without_resets(context, &window) {
            Some(value) => Some(WindowValue::Float(value)),
            None if window.is_empty() => None,
            None => kernels::apply(context, &window)?,
        };
        if correction != 0.0
            && let Some(WindowValue::Float(value)) = &mut value
        {
            *value += correction;
        }
        Ok(value)
    }

    /// Returns whether the sums of all intervals that a window of floats overlaps are known.
    fn has_sums(&self, floats: WindowBounds) -> bool {
        let from = floats.from.saturating_sub(usize::from(floats.from == floats.to));
        !self.is_counter || self.info.has_sums(&self.series.floats.t_ms[from..floats.to])
    }

    /// Returns the intervals with dropped samples in `(start_ms, end_ms]`, each with the fraction that is inside.
    fn advance_dropped(
        &mut self,
        start_ms: i64,
        end_ms: i64,
    ) -> impl Iterator<Item = (&'a DroppedSamples, f64)> + use<'a> {
        let passed = self.dropped.iter().take_while(|dropped| dropped.last_ms <= start_ms).count();
        let remaining: &'a [DroppedSamples] = &self.dropped[passed..];
        self.dropped = remaining;

        remaining.iter().take_while(move |dropped| dropped.first_ms < end_ms).filter_map(move |dropped| {
            let overlap_ms = dropped.last_ms.min(end_ms).saturating_sub(dropped.first_ms.max(start_ms));
            let length_ms = dropped.last_ms.saturating_sub(dropped.first_ms);
            (overlap_ms > 0).then_some((dropped, overlap_ms as f64 / length_ms as f64))
        })
    }

    /// Returns the amount that `rate` or `increase` misses because resets were dropped.
    fn reset_correction(&mut self, context: &KernelContext<'_>) -> f64 {
        let series = self.series;
        let mut total = 0.0;
        for (dropped, share) in self.advance_dropped(context.start_ms, context.end_ms) {
            let correction = dropped.reset_correction.unwrap_or(0.0);
            total += correction * share;
            self.is_approximate |= (correction != 0.0 && share < 1.0)
                || is_uncertainty_marker(dropped)
                || dropped.has_unknown_resets(&series.floats.t_ms, &series.floats.values);
        }
        if context.function == Function::Rate { total / context.range_seconds() } else { total }
    }

    /// Adds the neighboring samples that a downsampled window needs: those to interpolate from, or the previous
    /// sample if all samples of the window were dropped.
    #[inline]
    fn widen(
        &self,
        context: &KernelContext<'_>,
        t_ms: &[i64],
        mut bounds: WindowBounds,
        interval_ms: i64,
    ) -> WindowBounds {
        if interval_ms == 0 {
            return bounds;
        }
        let (previous, is_empty) = (bounds.from.checked_sub(1), bounds.from == bounds.to);
        if context.mode == RangeMode::Default {
            if is_empty && previous.and_then(|index| self.info.shared_interval_ms(t_ms, index)).is_some() {
                bounds.from -= 1;
            }
            return bounds;
        }
        let reach_ms = interval_ms + MAX_SCRAPE_GAP_MS;
        if (is_empty || t_ms[bounds.from] > context.start_ms)
            && previous.is_some_and(|index| t_ms[index] > context.start_ms.saturating_sub(reach_ms))
        {
            bounds.from -= 1;
        }
        if context.mode == RangeMode::Smoothed
            && (is_empty || t_ms[bounds.to - 1] < context.end_ms)
            && t_ms.get(bounds.to).is_some_and(|next_ms| *next_ms <= context.end_ms.saturating_add(reach_ms))
        {
            bounds.to += 1;
        }
        bounds
    }

    /// Computes the sum, count or average of floats. If the window covers only a part of an interval, the
    /// dropped samples of that interval count in proportion.
    fn aggregate(&mut self, context: &KernelContext<'_>, window: &SampleWindow<'_>) -> Option<WindowValue> {
        let (mut sum, mut count) = (KahanSum::default(), window.floats.len() as f64);
        window.floats.iter().for_each(|value| sum.add(*value));
        for (dropped, share) in self.advance_dropped(context.start_ms, context.end_ms) {
            sum.add(dropped.sum * share);
            count += f64::from(dropped.count) * share;
            self.is_approximate |= !self.is_counter && is_uncertainty_marker(dropped);
        }
        (count > 0.0).then(|| {
            WindowValue::Float(match context.function {
                Function::SumOverTime => sum.value(),
                Function::CountOverTime => count.round().max(1.0),
                _ => sum.value() / count,
            })
        })
    }
}

/// Fast path for the most common window: an interpolated `rate` or `increase` of floats that never decrease, in
/// which only the first and the last sample are beyond the edges. Returns `None` for any other window.
#[inline]
fn rate_without_resets(context: &KernelContext<'_>, window: &SampleWindow<'_>) -> Option<f64> {
    let is_rate = context.function == Function::Rate;
    let is_interpolated =
        context.mode == RangeMode::Smoothed && (is_rate || context.function == Function::Increase);
    let (t_ms, values) = (window.t_ms, window.floats);
    if !is_interpolated || t_ms.len() < 2 || !window.histograms.is_empty() {
        return None;
    }
    let (start_ms, end_ms, last) = (context.start_ms, context.end_ms, t_ms.len() - 1);
    let has_edges =
        t_ms[0] <= start_ms && start_ms < t_ms[1] && t_ms[last - 1] < end_ms && end_ms <= t_ms[last];
    // Scan without an early exit, which is much faster than a short-circuiting loop.
    let is_ascending =
        values.iter().zip(&values[1..]).fold(true, |all, (previous, next)| all & (previous <= next));
    if !has_edges || !is_ascending {
        return None;
    }
    let sample = |index: usize| (t_ms[index], values[index]);
    let left =
        if t_ms[0] == start_ms { values[0] } else { interpolate(sample(0), sample(1), start_ms, false) };
    let right = if t_ms[last] == end_ms {
        values[last]
    } else {
        interpolate(sample(last - 1), sample(last), end_ms, false)
    };
    Some(if is_rate { (right - left) / context.range_seconds() } else { right - left })
}

/// Returns whether the kept samples and reset corrections are all that `function` needs in a range of whole intervals.
#[inline]
fn is_exact(function: Function, is_gauge: bool) -> bool {
    use Function as F;
    match function {
        F::Rate | F::Increase | F::MaxOverTime | F::LastOverTime | F::PresentOverTime => true,
        F::MinOverTime => is_gauge,
        F::Resets => !is_gauge,
        _ => false,
    }
}
