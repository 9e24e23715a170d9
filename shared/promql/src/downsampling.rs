//! Chooses the samples that downsampling keeps.
//!
//! The choice is a function of one aligned interval, so a query that downsamples raw data and a compaction get
//! the same result. An interval is skipped if it already has the requested resolution. A series passes through
//! every shorter interval first, so its result does not depend on the resolution at which it was stored.
//!
//! A declared type can change, and is stored on another shard than its series. Every float series therefore keeps the
//! increase, the extremes, the sum and the count of each interval. Its name selects only how it keeps them. The increase
//! is omitted only if the values are those of a gauge: negative, or noise around a level.
//!
//! | Series | Kept in addition to the first and last sample, and stale markers with their neighbors |
//! |---|---|
//! | Named like a counter | Both sides of each reset |
//! | Other floats with few distinct values | Both sides of each change |
//! | Other floats | The minimum and maximum with their ends (except in noise), and both sides of a decrease if it is the only one |
//! | Counter histogram | Both sides of each reset or layout change |
//! | Gauge histogram | All samples |

mod buckets;
mod deleted;
mod interval;
mod restored;
mod rewritten;

use tricord_model::downsampling::{
    DownsampledRange, DownsamplingCutoff, DownsamplingInfo, DroppedSamples, INTERVALS_MS, interval_end,
    interval_start,
};
use tricord_model::{Labels, SeriesPoints};

pub use buckets::{BucketResets, is_classic_bucket};
pub(crate) use deleted::is_deletion_marker;
pub use deleted::restrict_and_mark;
pub use restored::{tag_kept_samples, untag_kept_samples};
pub use rewritten::add_downsampling;
pub(crate) use rewritten::is_uncertainty_marker;

/// Returns whether a metric name is that of a counter.
#[must_use]
pub fn is_counter_name(name: &str) -> bool {
    ["_total", "_sum", "_count", "_bucket"].iter().any(|suffix| name.ends_with(suffix))
}

/// Downsamples a series according to the rules that match it. If several match, the longest interval wins.
/// `points` must consist of whole intervals, and its histograms must have the reset hints that were written.
pub fn downsample(
    labels: &Labels,
    points: &mut SeriesPoints,
    cutoffs: &[DownsamplingCutoff],
    bucket_resets: &BucketResets,
) {
    let matching: Vec<_> = cutoffs.iter().filter(|cutoff| cutoff.matches(labels)).collect();
    if matching.is_empty() {
        return;
    }
    let (is_counter, pinned_ms) = (is_counter_name(labels.name()), bucket_resets.timestamps(labels));
    for interval_ms in INTERVALS_MS {
        let required = matching.iter().filter(|cutoff| cutoff.interval_ms >= interval_ms);
        if let Some(before_ms) = required.map(|cutoff| cutoff.before_ms).max() {
            DownsamplingPass { interval_ms, before_ms, is_counter, pinned_ms: &pinned_ms }.run(points);
        }
    }
}

/// Returns the timestamps of the first and last sample that [`downsample`] still has to process, or `None` if
/// it would change nothing.
#[must_use]
pub fn pending_range(
    labels: &Labels,
    points: &SeriesPoints,
    cutoffs: &[DownsamplingCutoff],
) -> Option<(i64, i64)> {
    let ranges = cutoffs.iter().filter(|cutoff| cutoff.matches(labels)).filter_map(|cutoff| {
        let end = points.t_ms.partition_point(|t_ms| *t_ms < cutoff.before_ms);
        let first = next_pending(points, 0, cutoff.interval_ms);
        (first < end).then(|| (points.t_ms[first], points.t_ms[end - 1]))
    });
    ranges.reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)))
}

/// Returns the index of the first sample from `index` on whose resolution is finer than `interval_ms`.
fn next_pending(points: &SeriesPoints, mut index: usize, interval_ms: i64) -> usize {
    let Some(info) = &points.downsampling else { return index };
    while let Some(t_ms) = points.t_ms.get(index)
        && let Some(range) = info.overlapping(*t_ms, *t_ms).find(|range| range.interval_ms >= interval_ms)
    {
        index = points.t_ms.partition_point(|t_ms| *t_ms <= range.until_ms);
    }
    index
}

/// Downsamples the samples of one series before a time to one interval length.
struct DownsamplingPass<'a> {
    interval_ms: i64,
    before_ms: i64,
    is_counter: bool,
    /// Sorted timestamps that must be kept.
    pinned_ms: &'a [i64],
}

impl DownsamplingPass<'_> {
    fn run(&self, points: &mut SeriesPoints) {
        let end = points.t_ms.partition_point(|t_ms| *t_ms < self.before_ms);
        let mut index = next_pending(points, 0, self.interval_ms);
        if index >= end {
            return;
        }
        let covered = DownsampledRange {
            from_ms: interval_start(points.t_ms[index], self.interval_ms),
            until_ms: interval_end(points.t_ms[end - 1], self.interval_ms),
            interval_ms: self.interval_ms,
        };
        let mut keep = vec![true; points.len()];
        let mut old_dropped = points.downsampling.as_deref().map_or(&[][..], |info| &info.dropped[..]);
        let mut dropped: Vec<DroppedSamples> = Vec::new();
        while index < end {
            let first_ms = points.t_ms[index];
            let until_ms = interval_end(first_ms, self.interval_ms);
            let samples = index..index + points.t_ms[index..].iter().take_while(|t| **t <= until_ms).count();
            let skipped = old_dropped.iter().take_while(|old| old.first_ms < first_ms).count();
            let consumed = old_dropped.iter().take_while(|old| old.first_ms <= until_ms).count();
            dropped.extend_from_slice(&old_dropped[..skipped]);

            interval::choose(self, points, samples.clone(), &mut keep);
            let earlier = &old_dropped[skipped..consumed];
            if earlier.iter().any(is_deletion_marker) {
                dropped.extend(deleted::deletion_markers(first_ms));
            }
            if !self.is_counter && earlier.iter().any(is_uncertainty_marker) {
                dropped.push(rewritten::uncertainty_marker(first_ms, points.t_ms[samples.end - 1]));
            }
            dropped.extend(interval::summarize(self, points, samples.clone(), &keep, earlier));

            old_dropped = &old_dropped[consumed..];
            index = next_pending(points, samples.end, self.interval_ms);
        }
        dropped.extend_from_slice(old_dropped);
        let old_ranges = points.downsampling.take().map(|info| info.ranges).unwrap_or_default();
        let mut info = DownsamplingInfo { ranges: Vec::new(), dropped };
        overlay_range(&old_ranges, covered, &mut info);
        retain_samples(points, &keep);
        info.restrict_to(&points.t_ms);
        points.downsampling = Some(Box::new(info));
    }
}

/// Appends `old` and `covered` to the ranges of `info`. Where they overlap, the longer interval wins.
fn overlay_range(old: &[DownsampledRange], covered: DownsampledRange, info: &mut DownsamplingInfo) {
    let mut next_ms = covered.from_ms;
    for range in old {
        let from_ms = if range.interval_ms >= covered.interval_ms {
            range.from_ms
        } else {
            range.from_ms.max(covered.until_ms.saturating_add(1))
        };
        if from_ms > range.until_ms {
            continue;
        }
        let gap_until_ms = covered.until_ms.min(from_ms.saturating_sub(1));
        if next_ms <= gap_until_ms {
            info.push_range(DownsampledRange { from_ms: next_ms, until_ms: gap_until_ms, ..covered });
        }
        info.push_range(DownsampledRange { from_ms, ..*range });
        next_ms = next_ms.max(range.until_ms.saturating_add(1));
    }
    if next_ms <= covered.until_ms {
        info.push_range(DownsampledRange { from_ms: next_ms, ..covered });
    }
}

/// Removes the samples whose flag in `keep` is not set.
fn retain_samples(points: &mut SeriesPoints, keep: &[bool]) {
    fn select<T: Copy>(column: &[T], indexes: &[usize]) -> Vec<T> {
        if column.is_empty() { Vec::new() } else { indexes.iter().map(|index| column[*index]).collect() }
    }
    let indexes: Vec<usize> = (0..keep.len()).filter(|index| keep[*index]).collect();
    points.t_ms = select(&points.t_ms, &indexes);
    points.floats = select(&points.floats, &indexes);
    points.start_ms = select(&points.start_ms, &indexes);
    points.histograms.retain_mut(|(index, _)| match indexes.binary_search(&(*index as usize)) {
        Ok(position) => {
            *index = position as u32;
            true
        }
        Err(_) => false,
    });
}

#[cfg(test)]
mod tests;
