//! Chooses the kept samples of one interval, and summarizes the rest.

use std::ops::Range;

use tricord_model::downsampling::{DroppedSamples, interval_start};
use tricord_model::{CounterResetHint, SeriesPoints, is_stale};
use tricord_series::KahanSum;
use tricord_series::histogram::stored_reset_hint;

use super::DownsamplingPass;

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
    // A PromQL range excludes its start, so a sample exactly at the start of the interval belongs to the
    // previous range. It is kept as the first sample, and must not hide the extremes of the others.
    let is_on_edge = t_ms[0] == interval_start(t_ms[0], pass.interval_ms);
    keep_extremes(points, first + usize::from(is_on_edge)..samples.end, keep);
    // A single decrease may be the reset of a counter that is not named like one.
    let mut decreases = (first + 1..=last).filter(|index| points.floats[*index] < points.floats[*index - 1]);
    if let (Some(index), None) = (decreases.next(), decreases.next()) {
        keep[index - 1..=index].fill(true);
    }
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
            match is_counter {
                // A NaN, which may be a stale marker, hides a reset from queries only while it is kept.
                true => current < previous || current.is_nan() || previous.is_nan() || has_new_start(),
                false => is_stale(previous) || is_stale(current),
            }
        }
        (Some(previous), Some(current)) => {
            has_new_start() || stored_reset_hint(Some(&**previous), current) != CounterResetHint::NotReset
        }
        _ => true,
    }
}

/// Keeps the first minimum and the first maximum of the floats in `samples`. Like `min_over_time` and
/// `max_over_time`, it ignores NaN.
fn keep_extremes(points: &SeriesPoints, samples: Range<usize>, keep: &mut [bool]) {
    let floats = &points.floats;
    let mut numbers =
        samples.filter(|index| !floats[*index].is_nan() && points.histogram_at(*index).is_none());
    let Some(first) = numbers.next() else { return };
    let (mut min, mut max) = (first, first);
    for index in numbers {
        if floats[index] < floats[min] {
            min = index;
        } else if floats[index] > floats[max] {
            max = index;
        }
    }
    (keep[min], keep[max]) = (true, true);
}

/// Returns the count and sum of the floats that `keep` drops from the interval `samples`, together with those
/// that `earlier` passes dropped from it. Returns `None` if there are none.
pub(super) fn summarize(
    points: &SeriesPoints,
    samples: Range<usize>,
    keep: &[bool],
    earlier: impl Iterator<Item = DroppedSamples>,
) -> Option<DroppedSamples> {
    let (first_ms, last_ms) = (points.t_ms[samples.start], points.t_ms[samples.end - 1]);
    let (mut count, mut sum) = (0u32, KahanSum::default());
    for dropped in earlier {
        count = count.saturating_add(dropped.count);
        sum.add(dropped.sum);
    }
    for index in samples.filter(|index| !keep[*index] && points.histogram_at(*index).is_none()) {
        count = count.saturating_add(1);
        sum.add(points.floats[index]);
    }
    (count > 0 && first_ms < last_ms).then(|| DroppedSamples { first_ms, last_ms, count, sum: sum.value() })
}
