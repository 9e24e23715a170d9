//! Marks the downsampled intervals that a delete covers in part.
//!
//! Such an interval loses its summary, because the timestamps of its dropped samples are unknown. A single kept sample
//! may remain, which no uncertainty marker can span. Each remaining sample therefore gets empty entries whose sum is
//! -0. Release 0.3.0 gives them no weight.

use tricord_model::downsampling::{DownsamplingInfo, DroppedSamples};

/// Like [`DownsamplingInfo::restrict_to`], but marks the samples of the intervals that lose their summary.
pub fn restrict_and_mark(info: &mut DownsamplingInfo, t_ms: &[i64]) {
    let mut marked_ms = Vec::new();
    if let Some((first_ms, last_ms)) = t_ms.first().zip(t_ms.last()) {
        for cut in info.dropped.iter().filter(|entry| entry.first_ms < *first_ms || entry.last_ms > *last_ms)
        {
            let from = t_ms.partition_point(|t| *t < cut.first_ms);
            marked_ms.extend(t_ms[from..].iter().copied().take_while(|t| *t <= cut.last_ms));
        }
    }

    info.restrict_to(t_ms);
    if !marked_ms.is_empty() {
        info.dropped.extend(marked_ms.into_iter().flat_map(deletion_markers));
        info.dropped.sort_by_key(|entry| entry.first_ms);
    }
}

/// Returns the entries that mark a sample. There are two, so that [`DownsamplingInfo::has_sums`] is false.
pub(super) fn deletion_markers(t_ms: i64) -> [DroppedSamples; 2] {
    [DroppedSamples { first_ms: t_ms, last_ms: t_ms, sum: -0.0, ..DroppedSamples::default() }; 2]
}

/// Returns whether `entry` marks its interval as partly deleted.
pub(crate) fn is_deletion_marker(entry: &DroppedSamples) -> bool {
    entry.count == 0 && entry.sum == 0.0 && entry.sum.is_sign_negative()
}
