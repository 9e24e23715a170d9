//! Carries the resolution of downsampled series through a restore with another shard count.
//!
//! That restore writes the kept samples, and a write has no field for downsampling information. The resolution is
//! therefore a tag in the high bits of each start timestamp. Queries and compactions convert the tags to downsampled
//! ranges whose sums are unknown. Release 0.3.0 reads a tagged timestamp as a start long before the sample.

use tricord_model::downsampling::{
    DownsampledRange, DownsamplingInfo, INTERVALS_MS, interval_end, interval_start,
};
use tricord_model::{Labels, SeriesPoints};

use super::is_counter_name;
use super::rewritten::uncertainty_marker;

/// A tagged start timestamp is the original plus its tag times this value.
const TAG_UNIT_MS: i64 = 1 << 56;
/// The tag of each of [`INTERVALS_MS`]. Ordinary timestamps before 1970 have the tag -1.
const TAGS: [i64; INTERVALS_MS.len()] = [-2, -3, -4];

/// Replaces the downsampling information of a series with tags.
pub fn tag_kept_samples(points: &mut SeriesPoints) {
    let Some(info) = points.downsampling.take() else { return };
    points.start_ms.resize(points.t_ms.len(), 0);

    for (t_ms, start_ms) in points.t_ms.iter().zip(&mut points.start_ms) {
        let interval_ms = info.max_interval_ms(*t_ms, *t_ms);
        if let Some(index) = INTERVALS_MS.iter().position(|supported_ms| *supported_ms == interval_ms) {
            *start_ms = (*start_ms).clamp(0, TAG_UNIT_MS - 1) + TAGS[index] * TAG_UNIT_MS;
        }
    }
}

/// Converts the tags of [`tag_kept_samples`] to downsampling information. Returns whether there were any.
pub fn untag_kept_samples(labels: &Labels, points: &mut SeriesPoints) -> bool {
    if points.start_ms.iter().all(|start_ms| *start_ms >= -TAG_UNIT_MS) {
        return false;
    }

    let mut tagged = Vec::new();
    for (&t_ms, start_ms) in points.t_ms.iter().zip(&mut points.start_ms) {
        if let Some(index) = TAGS.iter().position(|tag| *tag == start_ms.div_euclid(TAG_UNIT_MS)) {
            *start_ms = start_ms.rem_euclid(TAG_UNIT_MS);
            let interval_ms = INTERVALS_MS[index];
            let from_ms = interval_start(t_ms, interval_ms);
            let until_ms = interval_end(t_ms, interval_ms);
            tagged.push((t_ms, DownsampledRange { from_ms, until_ms, interval_ms }));
        }
    }
    if tagged.is_empty() {
        return false;
    }
    if points.start_ms.iter().all(|start_ms| *start_ms == 0) {
        points.start_ms.clear();
    }

    // The sums of a series named like a counter are unknown if it has no entries.
    let needs_markers = !is_counter_name(labels.name());
    let mut info = DownsamplingInfo::default();
    for interval in tagged.chunk_by(|a, b| a.1 == b.1) {
        info.push_range(interval[0].1);
        if needs_markers && let [(first_ms, _), .., (last_ms, _)] = interval {
            info.dropped.push(uncertainty_marker(*first_ms, *last_ms));
        }
    }

    points.downsampling.get_or_insert_default().merge(info);
    true
}
