//! `anchored` and `smoothed` ranges. Instead of being extrapolated, the values at the range boundaries are
//! carried forward from the previous sample (`anchored`) or interpolated (`smoothed`).

use std::sync::Arc;

use tricord_model::{CounterResetHint, FloatHistogram};
use tricord_series::histogram;

use super::rate::{add, subtract};
use super::{KernelContext, SampleWindow, WindowValue};
use crate::annotations::{AnnotationCollector, HistogramOp};
use crate::ast::{Pos, RangeMode};

/// Linearly interpolates the value at `t` between two samples. If a counter was reset between them,
/// interpolation starts from zero.
pub(crate) fn interpolate(left: (i64, f64), right: (i64, f64), t: i64, is_counter: bool) -> f64 {
    let start = if is_counter && right.1 < left.1 { 0.0 } else { left.1 };
    start + (right.1 - start) * (t - left.0) as f64 / (right.0 - left.0) as f64
}

/// Linearly interpolates between two histograms. `times` holds the timestamps of `left`, `right` and the
/// result, in that order.
pub(crate) fn interpolate_histograms(
    left: &FloatHistogram,
    right: &FloatHistogram,
    times: (i64, i64, i64),
    is_counter: bool,
    annotations: &mut AnnotationCollector,
    pos: Pos,
    name: &str,
) -> Option<FloatHistogram> {
    let (left_t, right_t, t) = times;
    if t == left_t {
        return Some(left.clone());
    }
    if t == right_t {
        return Some(right.clone());
    }
    let fraction = (t - left_t) as f64 / (right_t - left_t) as f64;
    let mut value = right.clone();
    if is_counter && histogram::detect_reset(right, left) {
        histogram::scale(&mut value, fraction);
        return Some(value);
    }
    let mut annotate =
        |result: Result<histogram::CombineFlags, histogram::IncompatibleSchemas>, op| match result {
            Ok(flags) => {
                if flags.bounds_reconciled {
                    annotations.info_mismatched_custom_buckets(pos, op);
                }
                Some(())
            }
            Err(histogram::IncompatibleSchemas) => {
                annotations.warn_mixed_schemas(pos, name);
                None
            }
        };
    annotate(histogram::subtract(&mut value, left), HistogramOp::Sub)?;
    histogram::scale(&mut value, fraction);
    annotate(histogram::add(&mut value, left), HistogramOp::Add)?;
    Some(value)
}

/// Returns the indexes of the first and last sample to use, or `None` if all samples are before the range or
/// all are after it.
fn boundary_samples(context: &KernelContext<'_>, t_ms: &[i64]) -> Option<(usize, usize)> {
    let mut last = t_ms.len() - 1;
    let first = t_ms[..last].partition_point(|t| *t <= context.start_ms).saturating_sub(1);
    let smoothed = context.mode == RangeMode::Smoothed;
    if smoothed {
        last = t_ms[..last].partition_point(|t| *t < context.end_ms);
    }
    if t_ms[last] <= context.start_ms || (smoothed && t_ms[first] > context.end_ms) {
        return None;
    }
    Some((first, last))
}

fn left_value(
    t_ms: &[i64],
    values: &[f64],
    first: usize,
    start: i64,
    smoothed: bool,
    is_counter: bool,
) -> f64 {
    if smoothed && t_ms[first] < start {
        let (left, right) = ((t_ms[first], values[first]), (t_ms[first + 1], values[first + 1]));
        return interpolate(left, right, start, is_counter);
    }
    values[first]
}

fn right_value(t_ms: &[i64], values: &[f64], last: usize, end: i64, smoothed: bool, is_counter: bool) -> f64 {
    if smoothed && last > 0 && t_ms[last] > end {
        let (left, right) = ((t_ms[last - 1], values[last - 1]), (t_ms[last], values[last]));
        return interpolate(left, right, end, is_counter);
    }
    values[last]
}

pub(crate) fn float_rate(
    context: &mut KernelContext<'_>,
    window: &SampleWindow<'_>,
    is_counter: bool,
    is_rate: bool,
) -> Option<WindowValue> {
    let (t_ms, values) = (window.t_ms, window.floats);
    let (first, last) = boundary_samples(context, t_ms)?;
    let smoothed = context.mode == RangeMode::Smoothed;
    let left = left_value(t_ms, values, first, context.start_ms, smoothed, is_counter);
    let right = right_value(t_ms, values, last, context.end_ms, smoothed, is_counter);
    let mut difference = right - left;
    if is_counter {
        let from = if t_ms[first] <= context.start_ms { first + 1 } else { first };
        let to = if t_ms[last] >= context.end_ms { last } else { last + 1 };
        let mut previous = left;
        for value in values.get(from..to).unwrap_or(&[]).iter().chain([&right]) {
            if *value < previous {
                difference += previous;
            }
            previous = *value;
        }
    }
    Some(WindowValue::Float(if is_rate { difference / context.range_seconds() } else { difference }))
}

/// Returns the result of a bare `anchored` or `smoothed` range selector: a sample at each boundary, and the
/// samples between them.
pub(crate) fn extend_to_boundaries(
    t_ms: &[i64],
    values: &[f64],
    start: i64,
    end: i64,
    smoothed: bool,
) -> (Vec<i64>, Vec<f64>) {
    let Some(mut last) = t_ms.len().checked_sub(1) else { return (vec![], vec![]) };
    let first = t_ms[..last].partition_point(|t| *t <= start).saturating_sub(1);
    if smoothed {
        last = t_ms[..last].partition_point(|t| *t < end);
    }
    if t_ms[last] <= start {
        return (vec![], vec![]);
    }
    let left = left_value(t_ms, values, first, start, smoothed, false);
    let right = right_value(t_ms, values, last, end, smoothed, false);
    let from = if t_ms[first] <= start { first + 1 } else { first };
    let to = if t_ms[last] >= end { last } else { last + 1 };
    let between = from..to.max(from);
    let out_t = [&[start], &t_ms[between.clone()], &[end]].concat();
    (out_t, [&[left], &values[between], &[right]].concat())
}

pub(crate) fn histogram_rate(
    context: &mut KernelContext<'_>,
    window: &SampleWindow<'_>,
    is_counter: bool,
    is_rate: bool,
) -> Option<WindowValue> {
    let (t_ms, values) = (window.histogram_t_ms, window.histograms);
    let (first, last) = boundary_samples(context, t_ms)?;
    let used = values.get(first..=last)?;
    let is_custom = used[0].uses_custom_buckets();
    for histogram in used {
        if histogram.uses_custom_buckets() != is_custom {
            context.annotations.warn_mixed_schemas(context.pos, context.name);
            return None;
        }
        if is_counter && is_gauge(histogram) {
            context.annotations.warn_not_a_counter(context.pos, context.name);
        }
    }
    let smoothed = context.mode == RangeMode::Smoothed;
    let (pos, name) = (context.pos, context.name);
    let left = if smoothed && t_ms[first] < context.start_ms {
        let times = (t_ms[first], t_ms[first + 1], context.start_ms);
        interpolate_histograms(
            &values[first],
            &values[first + 1],
            times,
            is_counter,
            context.annotations,
            pos,
            name,
        )?
    } else {
        (*values[first]).clone()
    };
    let right = if smoothed && last > 0 && t_ms[last] > context.end_ms {
        let times = (t_ms[last - 1], t_ms[last], context.end_ms);
        interpolate_histograms(
            &values[last - 1],
            &values[last],
            times,
            is_counter,
            context.annotations,
            pos,
            name,
        )?
    } else {
        (*values[last]).clone()
    };
    let are_gauges = is_gauge(&left) && is_gauge(&right);
    if !is_counter && !are_gauges {
        context.annotations.warn_not_a_gauge(pos, name);
    }
    let mut difference = right.clone();
    subtract(context, &mut difference, &left)?;
    if is_counter {
        correct_for_resets(context, window, (first, last), left, &right, &mut difference)?;
    }
    if is_rate {
        let seconds = context.range_seconds();
        histogram::divide(&mut difference, seconds);
    }
    difference.counter_reset_hint = CounterResetHint::Gauge;
    histogram::compact(&mut difference);
    Some(WindowValue::Histogram(difference))
}

fn is_gauge(histogram: &FloatHistogram) -> bool {
    histogram.counter_reset_hint == CounterResetHint::Gauge
}

/// Adds the counter's value before each reset within the range to `difference`.
fn correct_for_resets(
    context: &mut KernelContext<'_>,
    window: &SampleWindow<'_>,
    (first, last): (usize, usize),
    left: FloatHistogram,
    right: &FloatHistogram,
    difference: &mut FloatHistogram,
) -> Option<()> {
    let (t_ms, values) = (window.histogram_t_ms, window.histograms);
    let mut from = first + 1;
    let mut previous = Arc::new(left);
    let smoothed = context.mode == RangeMode::Smoothed;
    let is_left_interpolated = smoothed && t_ms[first] < context.start_ms;
    if is_left_interpolated && histogram::detect_reset(&values[first + 1], &values[first]) {
        // The left boundary was interpolated from zero, so it already accounts for this reset.
        previous = Arc::clone(&values[first + 1]);
        from += 1;
    }
    if from > last {
        return Some(());
    }
    let mut correction: Option<FloatHistogram> = None;
    let mut add_correction =
        |context: &mut KernelContext<'_>, before_reset: &FloatHistogram| match &mut correction {
            None => {
                correction = Some(before_reset.clone());
                Some(())
            }
            Some(sum) => add(context, sum, before_reset),
        };
    for value in &values[from..last] {
        if histogram::detect_reset(value, &previous) {
            add_correction(context, &previous)?;
        }
        previous = Arc::clone(value);
    }
    if histogram::detect_reset(right, &previous) {
        add_correction(context, &previous)?;
    }
    match correction {
        Some(correction) => add(context, difference, &correction),
        None => Some(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn boundary_values_are_interpolated_or_carried_forward() {
        let (t_ms, values) = ([0, 10, 20, 30], [0.0, 1.0, 2.0, 3.0]);
        assert_eq!(
            extend_to_boundaries(&t_ms, &values, 5, 25, true),
            (vec![5, 10, 20, 25], vec![0.5, 1.0, 2.0, 2.5])
        );
        assert_eq!(
            extend_to_boundaries(&t_ms[..3], &values[..3], 5, 25, false),
            (vec![5, 10, 20, 25], vec![0.0, 1.0, 2.0, 2.0])
        );
        assert_eq!(extend_to_boundaries(&t_ms[..1], &values[..1], 5, 25, false), (vec![], vec![]));
        assert_eq!(interpolate((0, 10.0), (10, 4.0), 5, true), 2.0);
    }
}
