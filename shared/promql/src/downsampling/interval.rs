//! Chooses the kept samples of one interval, and summarizes the rest.

use std::ops::Range;

use tricord_model::downsampling::{DroppedSamples, interval_start};
use tricord_model::{CounterResetHint, SeriesPoints, is_stale};
use tricord_series::KahanSum;
use tricord_series::histogram::stored_reset_hint;

use super::DownsamplingPass;

/// An interval with at most this many distinct values is that of a state, such as `up`, and keeps every change.
const MAX_STATES: usize = 4;
/// Minimum number of decreases in an interval of noise.
const MIN_NOISE_DECREASES: usize = 4;

/// Clears the flags in `keep` of the samples that are dropped from the nonempty interval `samples`.
pub(super) fn choose(
    pass: &DownsamplingPass<'_>,
    points: &SeriesPoints,
    samples: Range<usize>,
    keep: &mut [bool],
) {
    let (first, last) = (samples.start, samples.end - 1);
    if last - first < 2 {
        return;
    }
    keep[first + 1..last].fill(false);
    for index in first + 1..=last {
        if is_discontinuity(points, index, pass.is_counter) {
            keep[index - 1..=index].fill(true);
        }
    }
    let t_ms = &points.t_ms[samples.clone()];
    let pinned = &pass.pinned_ms[pass.pinned_ms.partition_point(|t| *t < t_ms[0])..];
    for pinned_ms in pinned.iter().take_while(|t| **t < points.t_ms[last]) {
        if let Ok(offset) = t_ms.binary_search(pinned_ms) {
            keep[first + offset] = true;
        }
    }
    if pass.is_counter {
        return;
    }

    let floats = &points.floats;
    if is_state(&floats[samples.clone()]) {
        for index in
            (first + 1..=last).filter(|index| floats[*index].to_bits() != floats[*index - 1].to_bits())
        {
            keep[index - 1..=index].fill(true);
        }
        return;
    }

    // A single decrease may be the reset of a counter that is not named like one.
    let mut decreases = (first + 1..=last).filter(|index| floats[*index] < floats[*index - 1]);
    let first_decrease = decreases.next();
    if let (Some(index), None) = (first_decrease, decreases.next()) {
        keep[index - 1..=index].fill(true);
    }

    // A PromQL range excludes its start, so a sample exactly at the start of the interval belongs to the
    // previous range. It is kept as the first sample, and must not hide the extremes of the others.
    let is_on_edge = t_ms[0] == interval_start(t_ms[0], pass.interval_ms);
    let may_have_spikes = first_decrease.is_some() && !is_noise(&floats[samples.clone()]);
    for extreme in find_extremes(points, first + usize::from(is_on_edge)..samples.end).into_iter().flatten() {
        keep[extreme] = true;

        // A selector holds a value until the next kept sample, so an outage or a spike needs its end.
        let repeats =
            floats[extreme + 1..=last].iter().take_while(|value| **value == floats[extreme]).count();
        if repeats > 0 || may_have_spikes {
            keep[extreme + repeats..=last.min(extreme + repeats + 1)].fill(true);
        }
    }

    // Without a reset correction, only a kept decrease shows queries that resets may have been dropped.
    if let Some(index) = first_decrease
        && sum_resets(points, samples.filter(|index| keep[*index])).is_none()
    {
        keep[index - 1..=index].fill(true);
    }
}

/// Returns whether `values` repeat, and have at most [`MAX_STATES`] distinct values.
fn is_state(values: &[f64]) -> bool {
    let mut states = [0u64; MAX_STATES];
    let mut count = 0;
    for bits in values.iter().map(|value| value.to_bits()) {
        if !states[..count].contains(&bits) {
            let Some(state) = states.get_mut(count) else { return false };
            *state = bits;
            count += 1;
        }
    }
    count < values.len()
}

/// Returns whether `values` often decrease, but stay above half of their maximum. They then have neither an outage nor
/// a spike, and their decreases are not those of a counter that restarts from zero.
fn is_noise(values: &[f64]) -> bool {
    let max = values.iter().copied().fold(0.0, f64::max);
    values.iter().all(|value| *value * 2.0 > max)
        && values.windows(2).filter(|pair| pair[1] < pair[0]).count() >= MIN_NOISE_DECREASES
}

/// Returns whether the sample at `index` and its predecessor must both be kept: at a stale marker, a counter
/// reset, a change of the sample type or histogram layout, or a gauge histogram, which its neighbors do not imply.
#[inline]
pub(super) fn is_discontinuity(points: &SeriesPoints, index: usize, is_counter: bool) -> bool {
    let has_new_start =
        || !points.start_ms.is_empty() && points.start_ms[index] != points.start_ms[index - 1];
    match (points.histogram_at(index - 1), points.histogram_at(index)) {
        (None, None) => {
            let (previous, current) = (points.floats[index - 1], points.floats[index]);
            if is_counter {
                // A NaN, which may be a stale marker, hides a reset from queries only while it is kept.
                current < previous || current.is_nan() || previous.is_nan() || has_new_start()
            } else {
                is_stale(previous) || is_stale(current)
            }
        }
        (Some(previous), Some(current)) => {
            has_new_start() || stored_reset_hint(Some(&**previous), current) != CounterResetHint::NotReset
        }
        _ => true,
    }
}

/// Returns the indexes of the first minimum and the first maximum of the floats in `samples`. Like `min_over_time`
/// and `max_over_time`, it ignores NaN.
fn find_extremes(points: &SeriesPoints, samples: Range<usize>) -> Option<[usize; 2]> {
    let floats = &points.floats;
    let mut numbers =
        samples.filter(|index| !floats[*index].is_nan() && points.histogram_at(*index).is_none());
    let first = numbers.next()?;
    let (mut min, mut max) = (first, first);
    for index in numbers {
        if floats[index] < floats[min] {
            min = index;
        } else if floats[index] > floats[max] {
            max = index;
        }
    }
    Some([min, max])
}

/// Summarizes the floats that `keep` drops from the interval `samples`, together with those that `earlier` passes
/// dropped from it. Returns `None` if the interval needs no summary, or if the earlier sums are unknown.
pub(super) fn summarize(
    pass: &DownsamplingPass<'_>,
    points: &SeriesPoints,
    samples: Range<usize>,
    keep: &[bool],
    earlier: &[DroppedSamples],
) -> Option<DroppedSamples> {
    let t_ms = &points.t_ms[samples.clone()];
    if pass.is_counter && points.downsampling.as_ref().is_some_and(|info| !info.has_sums(t_ms)) {
        return None;
    }

    let (mut count, mut sum) = (0u32, KahanSum::default());
    for dropped in earlier {
        count = count.saturating_add(dropped.count);
        sum.add(dropped.sum);
    }
    for index in samples.clone().filter(|index| !keep[*index] && points.histogram_at(*index).is_none()) {
        count = count.saturating_add(1);
        sum.add(points.floats[index]);
    }

    let (first_ms, last_ms) = (t_ms[0], t_ms[t_ms.len() - 1]);
    let summary = DroppedSamples { first_ms, last_ms, count, sum: sum.value(), reset_correction: None };
    if count == 0 {
        return pass.is_counter.then_some(summary);
    }
    let reset_correction =
        if pass.is_counter { None } else { sum_dropped_resets(points, samples, keep, earlier) };
    (first_ms < last_ms).then_some(DroppedSamples { reset_correction, ..summary })
}

/// Computes [`DroppedSamples::reset_correction`].
fn sum_dropped_resets(
    points: &SeriesPoints,
    samples: Range<usize>,
    keep: &[bool],
    earlier: &[DroppedSamples],
) -> Option<f64> {
    let (t_ms, floats) = (&points.t_ms[samples.clone()], &points.floats[samples.clone()]);
    if earlier.iter().any(|dropped| dropped.has_unknown_resets(t_ms, floats)) {
        return None;
    }

    let live =
        samples.filter(|index| !is_stale(points.floats[*index]) && points.histogram_at(*index).is_none());
    let of_all = sum_resets(points, live.clone());
    let of_kept = sum_resets(points, live.filter(|index| keep[*index]));

    let corrections = earlier.iter().filter_map(|dropped| dropped.reset_correction);
    let total = corrections.chain(of_all).chain(of_kept.map(|sum| 0.0 - sum)).reduce(|a, b| a + b);

    // The increase of a gauge has no meaning, so it is not worth the space. Queries for it warn.
    let is_gauge = || is_noise(floats) || floats.iter().any(|value| *value < 0.0);
    total.filter(|total| total.is_finite() && (*total == 0.0 || !is_gauge()))
}

/// Returns the sum of the values that precede a decrease, which `increase` adds, or `None` if there is no decrease.
fn sum_resets(points: &SeriesPoints, indexes: impl Iterator<Item = usize> + Clone) -> Option<f64> {
    let values = indexes.map(|index| points.floats[index]);
    let pairs = values.clone().zip(values.skip(1));
    pairs.filter(|(previous, next)| next < previous).map(|(previous, _)| previous).reduce(|a, b| a + b)
}
