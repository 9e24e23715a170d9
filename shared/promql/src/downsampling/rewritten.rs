//! Corrects the summaries of downsampled intervals that were written again.
//!
//! A summary has no timestamps, so a sample that arrives between the kept samples is taken to repeat a dropped one,
//! and is subtracted from the summary. That is certain only once it uses up both the count and the sum. Until then,
//! an empty entry that spans the interval marks the summary as uncertain. Release 0.3.0 gives such a marker no weight.

use tricord_model::downsampling::{DownsamplingInfo, DroppedSamples};
use tricord_model::{SeriesPoints, is_stale};
use tricord_series::KahanSum;

/// The rounding error that a summary's sum may have, relative to the magnitude of the interval's values.
const SUM_TOLERANCE: f64 = 1e-12;

/// Adds the downsampling information of one source, whose samples are at `kept_ms`, to `merged`. `merged` must already
/// have the samples of all sources.
pub fn add_downsampling(merged: &mut SeriesPoints, kept_ms: &[i64], mut info: DownsamplingInfo) {
    let mut combined = merged.downsampling.take().unwrap_or_default();

    for summary in std::mem::take(&mut info.dropped) {
        let marker = uncertainty_marker(summary.first_ms, summary.last_ms);
        let end = combined.dropped.partition_point(|other| other.first_ms <= summary.last_ms);
        let is_in_other_source =
            combined.dropped[..end].last().is_some_and(|other| other.last_ms >= summary.first_ms);

        if summary.count == 0 {
            info.dropped.push(summary);
        } else if is_in_other_source {
            info.dropped.push(marker);
        } else if let Some(entries) = subtract_rewritten(&summary, kept_ms, merged) {
            info.dropped.pop_if(|previous| *previous == marker);
            info.dropped.extend(entries);
        } else {
            info.dropped.push(summary);
        }
    }

    combined.merge(info);
    merged.downsampling = Some(combined);
}

/// Returns the entries that replace `summary`, or `None` if `merged` has only kept floats in its time range.
fn subtract_rewritten(
    summary: &DroppedSamples,
    kept_ms: &[i64],
    merged: &SeriesPoints,
) -> Option<Vec<DroppedSamples>> {
    let from = merged.t_ms.partition_point(|t_ms| *t_ms < summary.first_ms);
    let to = merged.t_ms.partition_point(|t_ms| *t_ms <= summary.last_ms);
    let floats =
        (from..to).filter(|index| merged.histogram_at(*index).is_none() && !is_stale(merged.floats[*index]));

    let mut rewritten_count = 0u32;
    let mut rewritten_sum = KahanSum::default();
    let mut magnitude = 0.0;
    for index in floats {
        magnitude += merged.floats[index].abs();
        if kept_ms.binary_search(&merged.t_ms[index]).is_err() {
            rewritten_count += 1;
            rewritten_sum.add(merged.floats[index]);
        }
    }
    if rewritten_count == 0 {
        return None;
    }

    let sum = summary.sum - rewritten_sum.value();
    let has_same_sum = !sum.is_finite() || sum.abs() <= magnitude * SUM_TOLERANCE;
    let marker = uncertainty_marker(summary.first_ms, summary.last_ms);

    // A series named like a counter needs one entry if its sums are known, and several if they are not.
    Some(if rewritten_count < summary.count {
        vec![marker, DroppedSamples { count: summary.count - rewritten_count, sum, ..marker }]
    } else if rewritten_count == summary.count && has_same_sum {
        vec![DroppedSamples { last_ms: summary.first_ms, ..marker }]
    } else {
        vec![marker, marker]
    })
}

/// Returns the entry that precedes an uncertain summary.
pub(super) fn uncertainty_marker(first_ms: i64, last_ms: i64) -> DroppedSamples {
    DroppedSamples { first_ms, last_ms, ..DroppedSamples::default() }
}

/// Returns whether `entry` marks its interval as uncertain. Its series must not be named like a counter, for which
/// [`DownsamplingInfo::has_sums`] detects the marker.
pub(crate) fn is_uncertainty_marker(entry: &DroppedSamples) -> bool {
    entry.count == 0 && entry.first_ms < entry.last_ms
}
