//! Kernels for the `*_over_time` functions.

use std::sync::Arc;

use tricord_series::KahanSum;

use super::{KernelContext, SampleWindow, WindowValue};
use crate::aggregate::HistogramSum;
use crate::annotations::HistogramOp;
use crate::functions::Function;

pub(crate) fn sum(context: &mut KernelContext<'_>, window: &SampleWindow<'_>) -> Option<WindowValue> {
    if window.is_mixed() {
        return context.reject_mixed_window();
    }
    if window.floats.is_empty() {
        return sum_histograms(context, window, false);
    }
    let mut sum = KahanSum::default();
    window.floats.iter().for_each(|value| sum.add(*value));
    Some(WindowValue::Float(sum.value()))
}

pub(crate) fn avg(context: &mut KernelContext<'_>, window: &SampleWindow<'_>) -> Option<WindowValue> {
    if window.is_mixed() {
        return context.reject_mixed_window();
    }
    if window.floats.is_empty() {
        return sum_histograms(context, window, true);
    }
    Some(WindowValue::Float(mean(window.floats)))
}

/// Returns the mean. If the sum would overflow, switches to an incremental mean.
fn mean(values: &[f64]) -> f64 {
    let mut sum = KahanSum { sum: values[0], error: 0.0 };
    let mut running_mean: Option<KahanSum> = None;
    let mut count = 1.0;
    for (i, value) in values.iter().enumerate().skip(1) {
        count = (i + 1) as f64;
        let mut mean = match running_mean {
            Some(mean) => mean,
            None => {
                let mut next = sum;
                next.add(*value);
                if !next.sum.is_infinite() {
                    sum = next;
                    continue;
                }
                KahanSum { sum: sum.sum / (count - 1.0), error: sum.error / (count - 1.0) }
            }
        };
        let weight = (count - 1.0) / count;
        mean = KahanSum { sum: weight * mean.sum, error: weight * mean.error };
        mean.add(value / count);
        running_mean = Some(mean);
    }
    match running_mean {
        Some(mean) => mean.sum + mean.error,
        None => sum.sum / count + sum.error / count,
    }
}

fn sum_histograms(
    context: &mut KernelContext<'_>,
    window: &SampleWindow<'_>,
    is_mean: bool,
) -> Option<WindowValue> {
    let mut sum = HistogramSum::default();
    window.histograms.iter().for_each(|histogram| sum.add(histogram));
    let (value, warnings) = sum.finish(if is_mean { window.histograms.len() as u64 } else { 1 });
    if value.is_none() {
        context.annotations.warn_mixed_schemas(context.pos, context.name);
        return None;
    }
    if warnings.reset_collision {
        context.annotations.warn_reset_collision(context.pos, HistogramOp::Aggregate);
    }
    if warnings.bounds_reconciled {
        context.annotations.info_mismatched_custom_buckets(context.pos, HistogramOp::Aggregate);
    }
    value.map(WindowValue::Histogram)
}

pub(crate) fn first(window: &SampleWindow<'_>) -> Option<WindowValue> {
    match (window.t_ms.first(), window.histogram_t_ms.first()) {
        (Some(float), Some(histogram)) if float < histogram => Some(WindowValue::Float(window.floats[0])),
        (_, Some(_)) => Some(WindowValue::Shared(Arc::clone(&window.histograms[0]))),
        (Some(_), None) => Some(WindowValue::Float(window.floats[0])),
        (None, None) => None,
    }
}

pub(crate) fn last(window: &SampleWindow<'_>) -> Option<WindowValue> {
    let float = || window.floats.last().map(|value| WindowValue::Float(*value));
    match (window.t_ms.last(), window.histogram_t_ms.last()) {
        (Some(float_t_ms), Some(histogram_t_ms)) if histogram_t_ms < float_t_ms => float(),
        (_, Some(_)) => window.histograms.last().map(|histogram| WindowValue::Shared(Arc::clone(histogram))),
        (_, None) => float(),
    }
}

pub(crate) fn edge_timestamp(window: &SampleWindow<'_>, last: bool) -> Option<WindowValue> {
    let both = [window.t_ms, window.histogram_t_ms];
    let t_ms = if last {
        both.iter().filter_map(|times| times.last()).max()
    } else {
        both.iter().filter_map(|times| times.first()).min()
    };
    t_ms.map(|t_ms| WindowValue::Float(*t_ms as f64 / 1000.0))
}

/// Returns whether the window has floats, for functions that ignore histograms. Adds an annotation if it also
/// has histograms.
fn check_has_floats(context: &mut KernelContext<'_>, window: &SampleWindow<'_>) -> bool {
    if window.is_mixed() {
        context.annotations.info_histograms_ignored_in_range(context.pos, context.name);
    }
    !window.floats.is_empty()
}

pub(crate) fn min_or_max(context: &mut KernelContext<'_>, window: &SampleWindow<'_>) -> Option<WindowValue> {
    if !check_has_floats(context, window) {
        return None;
    }
    let best = match context.function {
        Function::MaxOverTime => {
            return Some(WindowValue::Float(extreme_value(window.floats, |new, old| new > old)));
        }
        Function::MinOverTime => {
            return Some(WindowValue::Float(extreme_value(window.floats, |new, old| new < old)));
        }
        // On a tie, the latest sample wins.
        Function::TsOfMaxOverTime => extreme_index(window.floats, |new, old| new >= old),
        _ => extreme_index(window.floats, |new, old| new <= old),
    };
    Some(WindowValue::Float(window.t_ms[best] as f64 / 1000.0))
}

/// Returns the value at [`extreme_index`]. Long windows are compared in eight parallel lanes. The lanes lose
/// the sample order, which matters for signed zeros and NaN, so those results fall back to a sequential scan.
#[inline]
fn extreme_value(values: &[f64], is_better: impl Fn(f64, f64) -> bool) -> f64 {
    let pick = |old: f64, new: &f64| if is_better(*new, old) { *new } else { old };
    let (chunks, rest) = values.as_chunks::<8>();
    if chunks.len() > 1 {
        let mut lanes = [values[0]; 8];
        for chunk in chunks {
            lanes = std::array::from_fn(|lane| pick(lanes[lane], &chunk[lane]));
        }
        let best = lanes.iter().chain(rest).fold(values[0], pick);
        if best != 0.0 && !best.is_nan() {
            return best;
        }
    }
    values[extreme_index(values, is_better)]
}

/// Returns the index of the best value according to `is_better`. Any value replaces NaN.
#[inline]
fn extreme_index(values: &[f64], is_better: impl Fn(f64, f64) -> bool) -> usize {
    let (mut best, mut best_index) = (f64::NAN, 0);
    for (index, value) in values.iter().enumerate() {
        if is_better(*value, best) || best.is_nan() {
            (best, best_index) = (*value, index);
        }
    }
    best_index
}

pub(crate) fn variance(context: &mut KernelContext<'_>, window: &SampleWindow<'_>) -> Option<WindowValue> {
    if !check_has_floats(context, window) {
        return None;
    }
    let (mut mean, mut squares) = (KahanSum::default(), KahanSum::default());
    let mut count = 0.0;
    for value in window.floats {
        count += 1.0;
        let delta = value - (mean.sum + mean.error);
        mean.add(delta / count);
        squares.add(delta * (value - (mean.sum + mean.error)));
    }
    let variance = (squares.sum + squares.error) / count;
    Some(WindowValue::Float(if context.function == Function::StddevOverTime {
        variance.sqrt()
    } else {
        variance
    }))
}

pub(crate) fn quantile(context: &mut KernelContext<'_>, window: &SampleWindow<'_>) -> Option<WindowValue> {
    if window.floats.is_empty() {
        return None;
    }
    let q = context.params[0];
    if q.is_nan() || !(0.0..=1.0).contains(&q) {
        context.annotations.warn_invalid_quantile(context.first_arg_pos, q);
    }
    if window.is_mixed() {
        context.annotations.info_histograms_ignored_in_range(context.first_arg_pos, context.name);
    }
    context.scratch.clear();
    context.scratch.extend_from_slice(window.floats);
    Some(WindowValue::Float(tricord_series::quantile(q, context.scratch)))
}

pub(crate) fn median_absolute_deviation(
    context: &mut KernelContext<'_>,
    window: &SampleWindow<'_>,
) -> Option<WindowValue> {
    if !check_has_floats(context, window) {
        return None;
    }
    if window.floats.iter().any(|value| value.is_nan()) {
        return Some(WindowValue::Float(f64::NAN));
    }
    context.scratch.clear();
    context.scratch.extend_from_slice(window.floats);
    Some(WindowValue::Float(median_deviation(context.scratch)))
}

/// Returns the median absolute deviation. Overwrites `values`.
pub(crate) fn median_deviation(values: &mut [f64]) -> f64 {
    let median = tricord_series::quantile(0.5, values);
    values.iter_mut().for_each(|value| *value = (*value - median).abs());
    tricord_series::quantile(0.5, values)
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn extreme_value_matches_extreme_index(
            values in proptest::collection::vec(
                proptest::sample::select(vec![f64::NAN, 0.0, -0.0, 1.0, -1.0, 7.5, -7.5, f64::INFINITY]),
                1..60,
            ),
            max_value in -1.0..9.0,
        ) {
            let values: Vec<f64> = values.into_iter().map(|value| if value > max_value { -0.0 } else { value }).collect();
            for is_better in [|new, old| new > old, |new: f64, old: f64| new < old] {
                assert_eq!(extreme_value(&values, is_better).to_bits(), values[extreme_index(&values, is_better)].to_bits());
            }
        }
    }

    #[test]
    fn mean_does_not_overflow() {
        assert_eq!(mean(&[f64::MAX, f64::MAX]), f64::MAX);
        assert_eq!(mean(&[1.0, 2.0, 6.0]), 3.0);
        assert_eq!(mean(&[1e100, 1.0, -1e100]), 1.0 / 3.0);
    }
}
