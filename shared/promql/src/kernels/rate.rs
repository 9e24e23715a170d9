//! Kernels for `rate`, `increase` and `delta`, which extrapolate to the range boundaries, and for `irate` and
//! `idelta`, which use the last two samples.

use std::sync::Arc;

use tricord_model::{CounterResetHint, FloatHistogram};
use tricord_series::histogram::{self, CombineFlags};

use super::{KernelContext, SampleWindow, WindowValue, extended};
use crate::annotations::HistogramOp;
use crate::ast::RangeMode;

/// Returns whether the start timestamps indicate a counter reset between two consecutive samples.
#[inline]
pub(crate) fn is_start_time_reset(previous_start: i64, previous_t: i64, start: i64, t: i64) -> bool {
    if start == 0 || start >= t || start < previous_t {
        return false;
    }
    if start > previous_t {
        return true;
    }
    // The start equals the previous sample's timestamp. That is a reset only if the previous sample has a
    // known, earlier start.
    previous_start <= previous_t && previous_start != 0 && previous_start != previous_t
}

fn has_start_time_overlap(previous_start: i64, previous_t: i64, start: i64) -> bool {
    start != 0 && start < previous_t && start != previous_start
}

/// Returns `start_ms`, or an empty slice if start timestamps are disabled.
#[inline]
pub(super) fn enabled_start_times<'a>(context: &KernelContext<'_>, start_ms: &'a [i64]) -> &'a [i64] {
    if context.start_timestamps { start_ms } else { &[] }
}

#[inline]
fn is_start_time_reset_at(start_times: &[i64], t_ms: &[i64], index: usize) -> bool {
    index < start_times.len()
        && is_start_time_reset(start_times[index - 1], t_ms[index - 1], start_times[index], t_ms[index])
}

#[inline]
fn annotate_start_time_overlap(context: &mut KernelContext<'_>, start_times: &[i64], t_ms: &[i64]) {
    let has_overlap = (1..start_times.len())
        .any(|index| has_start_time_overlap(start_times[index - 1], t_ms[index - 1], start_times[index]));
    if has_overlap {
        context.annotations.warn_start_time_overlap(context.pos, context.name);
    }
}

/// Computes `rate`, `increase` or `delta`.
pub(crate) fn extrapolated_rate(
    context: &mut KernelContext<'_>,
    window: &SampleWindow<'_>,
    is_counter: bool,
    is_rate: bool,
) -> Option<WindowValue> {
    if window.is_mixed() {
        return context.reject_mixed_window();
    }
    if context.mode != RangeMode::Default {
        return if window.floats.is_empty() {
            extended::histogram_rate(context, window, is_counter, is_rate)
        } else {
            extended::float_rate(context, window, is_counter, is_rate)
        };
    }
    if window.floats.is_empty() {
        return extrapolated_histogram_rate(context, window, is_counter, is_rate);
    }
    let (t_ms, values) = (window.t_ms, window.floats);
    let start_times = enabled_start_times(context, window.start_ms);
    let resets = (1..values.len()).filter(|index| is_reset(t_ms, values, start_times, *index));
    extrapolated_float_rate(context, window, is_counter, is_rate, resets)
}

/// Returns whether the counter was reset just before the sample at `index`.
#[inline]
pub(super) fn is_reset(t_ms: &[i64], values: &[f64], start_times: &[i64], index: usize) -> bool {
    values[index] < values[index - 1] || is_start_time_reset_at(start_times, t_ms, index)
}

/// Computes `rate`, `increase` or `delta` over floats. `resets` yields the index of the first sample after
/// each counter reset.
#[inline]
pub(super) fn extrapolated_float_rate(
    context: &mut KernelContext<'_>,
    window: &SampleWindow<'_>,
    is_counter: bool,
    is_rate: bool,
    resets: impl Iterator<Item = usize>,
) -> Option<WindowValue> {
    let (t_ms, values) = (window.t_ms, window.floats);
    let start_times = enabled_start_times(context, window.start_ms);
    let mut difference = values[values.len() - 1] - values[0];
    if is_counter {
        annotate_start_time_overlap(context, start_times, t_ms);
        resets.for_each(|index| difference += values[index - 1]);
    }
    let first_start = start_times.first().copied().filter(|_| is_counter);
    let (span, started_in_range) = extrapolation_span(context, t_ms, first_start);
    if started_in_range {
        difference += values[0];
    } else if values.len() < 2 {
        return None;
    }
    let zero_ratio = (is_counter && difference > 0.0 && values[0] >= 0.0).then(|| values[0] / difference);
    Some(WindowValue::Float(difference * span.factor(context.range_seconds(), is_rate, zero_ratio)))
}

fn extrapolated_histogram_rate(
    context: &mut KernelContext<'_>,
    window: &SampleWindow<'_>,
    is_counter: bool,
    is_rate: bool,
) -> Option<WindowValue> {
    let (t_ms, values) = (window.histogram_t_ms, window.histograms);
    let start_times = enabled_start_times(context, window.histogram_start_ms);
    let mut difference = match values.len() {
        1 => None,
        _ => Some(histogram_difference(context, t_ms, values, start_times, is_counter)?),
    };
    let first_start = start_times.first().copied().filter(|_| is_counter);
    let (span, started_in_range) = extrapolation_span(context, t_ms, first_start);
    if started_in_range {
        difference = Some(match difference {
            None => (*values[0]).clone(),
            Some(mut sum) => {
                add(context, &mut sum, &values[0])?;
                sum
            }
        });
    }
    let mut difference = difference?;
    let zero_ratio = (is_counter && difference.count > 0.0 && values[0].count >= 0.0)
        .then(|| values[0].count / difference.count);
    let factor = span.factor(context.range_seconds(), is_rate, zero_ratio);
    histogram::scale(&mut difference, factor);
    Some(WindowValue::Histogram(difference))
}

/// The interval that the samples cover, and how far to extrapolate beyond it, in seconds.
#[derive(Clone, Copy, Default)]
pub(super) struct ExtrapolationSpan {
    pub(super) sampled_s: f64,
    /// The extrapolation before the first sample.
    pub(super) to_start_s: f64,
    /// The extrapolation after the last sample.
    pub(super) to_end_s: f64,
}

impl ExtrapolationSpan {
    /// Computes the span for the samples at `t_ms` in the range `(start_ms, end_ms]`. If a boundary is within
    /// 1.1 average sample intervals, the series is extrapolated up to it. Otherwise it is extrapolated by
    /// half an interval.
    #[inline(always)]
    pub(super) fn new(t_ms: &[i64], start_ms: i64, end_ms: i64) -> Self {
        let (first, last) = (t_ms[0], t_ms[t_ms.len() - 1]);
        let seconds = |ms: i64| ms as f64 / 1000.0;
        let sampled_s = seconds(last - first);
        let average_s = if t_ms.len() > 1 { sampled_s / (t_ms.len() - 1) as f64 } else { 0.0 };
        let extrapolate_by = |gap_s: f64| if gap_s >= average_s * 1.1 { average_s / 2.0 } else { gap_s };
        Self {
            sampled_s,
            to_start_s: extrapolate_by(seconds(first - start_ms)),
            to_end_s: extrapolate_by(seconds(end_ms - last)),
        }
    }

    /// Adjusts the span for a counter that started from zero at `counter_start_ms`, within the range.
    fn with_counter_start(self, counter_start_ms: i64, t_ms: &[i64]) -> Self {
        Self { sampled_s: (t_ms[t_ms.len() - 1] - counter_start_ms) as f64 / 1000.0, to_start_s: 0.0, ..self }
    }

    /// Returns the factor to multiply the difference by. For a counter, `zero_ratio` is its first value
    /// divided by the difference, which limits the extrapolation so that the counter never goes below zero.
    #[inline(always)]
    pub(super) fn factor(&self, range_s: f64, is_rate: bool, zero_ratio: Option<f64>) -> f64 {
        let to_zero_s = zero_ratio.map_or(self.to_start_s, |ratio| self.sampled_s * ratio);
        let to_start_s = if to_zero_s < self.to_start_s { to_zero_s } else { self.to_start_s };
        let mut factor = 1.0;
        if self.sampled_s != 0.0 {
            factor = (self.sampled_s + to_start_s + self.to_end_s) / self.sampled_s;
        }
        if is_rate { factor / range_s } else { factor }
    }
}

/// Returns the span of a window's samples, and whether the counter started within the range.
fn extrapolation_span(
    context: &KernelContext<'_>,
    t_ms: &[i64],
    first_start: Option<i64>,
) -> (ExtrapolationSpan, bool) {
    let span = ExtrapolationSpan::new(t_ms, context.start_ms, context.end_ms);
    match first_start {
        Some(start) if start != 0 && start > context.start_ms && start < t_ms[0] => {
            (span.with_counter_start(start, t_ms), true)
        }
        _ => (span, false),
    }
}

/// Adds `other` to `sum` and records any annotations. Returns `None` if the schemas are incompatible.
pub(crate) fn add(
    context: &mut KernelContext<'_>,
    sum: &mut FloatHistogram,
    other: &FloatHistogram,
) -> Option<()> {
    let result = histogram::add(sum, other);
    annotate_combine_result(context, result, HistogramOp::Add)
}

/// Like [`add`], but subtracts `other` from `difference`.
pub(crate) fn subtract(
    context: &mut KernelContext<'_>,
    difference: &mut FloatHistogram,
    other: &FloatHistogram,
) -> Option<()> {
    let result = histogram::subtract(difference, other);
    annotate_combine_result(context, result, HistogramOp::Sub)
}

fn annotate_combine_result(
    context: &mut KernelContext<'_>,
    result: Result<CombineFlags, histogram::IncompatibleSchemas>,
    op: HistogramOp,
) -> Option<()> {
    match result {
        Ok(flags) => {
            if flags.bounds_reconciled {
                context.annotations.info_mismatched_custom_buckets(context.pos, op);
            }
            Some(())
        }
        Err(histogram::IncompatibleSchemas) => {
            context.annotations.warn_mixed_schemas(context.pos, context.name);
            None
        }
    }
}

/// Returns the increase from the first to the last histogram. `values` must have at least two elements.
fn histogram_difference(
    context: &mut KernelContext<'_>,
    t_ms: &[i64],
    values: &[Arc<FloatHistogram>],
    start_times: &[i64],
    is_counter: bool,
) -> Option<FloatHistogram> {
    let (first, last) = (&values[0], &values[values.len() - 1]);
    let is_gauge = |histogram: &FloatHistogram| histogram.counter_reset_hint == CounterResetHint::Gauge;
    if is_counter && values.iter().any(|histogram| is_gauge(histogram)) {
        context.annotations.warn_not_a_counter(context.pos, context.name);
    }
    let mut previous = Arc::clone(first);
    // If a reset follows the first sample, that sample is ignored entirely, including its bucket layout.
    if is_counter
        && (is_start_time_reset_at(start_times, t_ms, 1) || histogram::detect_reset(&values[1], first))
    {
        previous = Arc::new(FloatHistogram {
            schema: values[1].schema,
            custom_values: values[1].custom_values.clone(),
            ..FloatHistogram::default()
        });
    }
    let is_custom = previous.uses_custom_buckets();
    let inner = if is_counter { &values[1..values.len() - 1] } else { &[] };
    if last.uses_custom_buckets() != is_custom || inner.iter().any(|h| h.uses_custom_buckets() != is_custom) {
        context.annotations.warn_mixed_schemas(context.pos, context.name);
        return None;
    }
    let schema =
        inner.iter().map(|histogram| histogram.schema).fold(last.schema.min(previous.schema), i32::min);
    let mut difference = histogram::to_schema(last, schema);
    subtract(context, &mut difference, &previous)?;
    if is_counter {
        annotate_start_time_overlap(context, start_times, t_ms);
        for (index, value) in values.iter().enumerate().skip(1) {
            if is_start_time_reset_at(start_times, t_ms, index) || histogram::detect_reset(value, &previous) {
                add(context, &mut difference, &previous)?;
            }
            previous = Arc::clone(value);
        }
    } else if !is_gauge(first) || !is_gauge(last) {
        context.annotations.warn_not_a_gauge(context.pos, context.name);
    }
    difference.counter_reset_hint = CounterResetHint::Gauge;
    histogram::compact(&mut difference);
    Some(difference)
}

/// One of the last two samples of a window.
#[derive(Clone)]
struct InstantSample {
    t_ms: i64,
    start_ms: i64,
    float: f64,
    histogram: Option<Arc<FloatHistogram>>,
}

fn last_two_samples(context: &KernelContext<'_>, window: &SampleWindow<'_>) -> Option<[InstantSample; 2]> {
    let mut points: Vec<InstantSample> = Vec::with_capacity(4);
    let start_time_at = |start_times: &[i64], index: usize| {
        if context.start_timestamps { start_times.get(index).copied().unwrap_or(0) } else { 0 }
    };
    for index in window.floats.len().saturating_sub(2)..window.floats.len() {
        let start_ms = start_time_at(window.start_ms, index);
        points.push(InstantSample {
            t_ms: window.t_ms[index],
            start_ms,
            float: window.floats[index],
            histogram: None,
        });
    }
    for index in window.histograms.len().saturating_sub(2)..window.histograms.len() {
        let start_ms = start_time_at(window.histogram_start_ms, index);
        let histogram = Some(Arc::clone(&window.histograms[index]));
        points.push(InstantSample { t_ms: window.histogram_t_ms[index], start_ms, float: 0.0, histogram });
    }
    points.sort_by_key(|point| point.t_ms);
    let last = points.pop()?;
    Some([points.pop()?, last])
}

/// Computes `irate` or `idelta`.
pub(crate) fn instant_rate(
    context: &mut KernelContext<'_>,
    window: &SampleWindow<'_>,
    is_rate: bool,
) -> Option<WindowValue> {
    let [previous, last] = last_two_samples(context, window)?;
    let interval_ms = last.t_ms - previous.t_ms;
    if interval_ms == 0 {
        return None;
    }
    let seconds = interval_ms as f64 / 1000.0;
    let start_reset = is_start_time_reset(previous.start_ms, previous.t_ms, last.start_ms, last.t_ms);
    match (previous.histogram, last.histogram) {
        (None, None) => {
            let reset = is_rate && (last.float < previous.float || start_reset);
            let difference = if reset { last.float } else { last.float - previous.float };
            Some(WindowValue::Float(if is_rate { difference / seconds } else { difference }))
        }
        (Some(previous), Some(last)) => {
            // Annotations from these two functions point at the entire argument list.
            let pos = context.pos;
            context.pos = context.args_pos;
            let out = instant_histogram_rate(context, &previous, &last, is_rate, start_reset, seconds);
            context.pos = pos;
            out
        }
        _ => {
            context.annotations.warn_mixed_types(context.args_pos, context.name);
            None
        }
    }
}

fn instant_histogram_rate(
    context: &mut KernelContext<'_>,
    previous: &FloatHistogram,
    last: &FloatHistogram,
    is_rate: bool,
    start_reset: bool,
    seconds: f64,
) -> Option<WindowValue> {
    let gauges = [previous, last].map(|histogram| histogram.counter_reset_hint == CounterResetHint::Gauge);
    if is_rate && gauges.contains(&true) {
        context.annotations.warn_not_a_counter(context.pos, context.name);
    }
    if !is_rate && gauges.contains(&false) {
        context.annotations.warn_not_a_gauge(context.pos, context.name);
    }
    let mut difference = last.clone();
    if !is_rate || !(start_reset || histogram::detect_reset(last, previous)) {
        subtract(context, &mut difference, previous)?;
    }
    difference.counter_reset_hint = CounterResetHint::Gauge;
    histogram::compact(&mut difference);
    if is_rate {
        histogram::divide(&mut difference, seconds);
    }
    Some(WindowValue::Histogram(difference))
}
