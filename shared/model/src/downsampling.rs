//! Downsampling rules, and the description of the downsampled parts of a series.
//!
//! Downsampling keeps a few real samples of each aligned interval. [`DownsamplingInfo`] accompanies the kept
//! samples through storage, partials and the PromQL evaluator. `tricord_promql::downsampling` chooses them.

mod info;
mod rules;

pub use info::{DownsampledRange, DownsamplingInfo, DroppedSamples};
pub use rules::{DownsamplingCutoff, DownsamplingPolicy, DownsamplingRule};

use crate::HumanDuration;

/// The supported intervals, in ascending order. Each divides the next, so that downsampled data can be
/// downsampled further. All divide a window and a bucket of the resource catalog, whose records therefore stay
/// the same.
pub const INTERVALS_MS: [i64; 3] = [60_000, 300_000, MAX_INTERVAL_MS];
/// The longest supported interval.
pub const MAX_INTERVAL_MS: i64 = 600_000;
/// The longest gap between raw samples that queries interpolate across, in addition to one interval.
pub const MAX_SCRAPE_GAP_MS: i64 = 300_000;
/// How far beyond both ends of its time range a PromQL selector reads a downsampled series.
pub const READ_MARGIN_MS: i64 = MAX_INTERVAL_MS + MAX_SCRAPE_GAP_MS;
/// The text that precedes the resolution in a response that used downsampled data.
pub const RESOLUTION_NOTICE: &str = "data is downsampled to a resolution of";

/// Returns the first millisecond of the interval that contains `t_ms`.
#[must_use]
#[inline]
pub fn interval_start(t_ms: i64, interval_ms: i64) -> i64 {
    t_ms.saturating_sub(t_ms.rem_euclid(interval_ms))
}

/// Returns the last millisecond of the interval that contains `t_ms`.
#[must_use]
#[inline]
pub fn interval_end(t_ms: i64, interval_ms: i64) -> i64 {
    t_ms.saturating_add(interval_ms - 1 - t_ms.rem_euclid(interval_ms))
}

/// Formats an interval as in the settings, such as `5m`.
#[must_use]
pub fn format_interval(interval_ms: i64) -> String {
    HumanDuration::from_millis(interval_ms.unsigned_abs()).to_string()
}
