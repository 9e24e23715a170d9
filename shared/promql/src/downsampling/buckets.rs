//! Finds the resets of classic histograms, so that all buckets of a histogram keep the same timestamps.
//!
//! A bucket whose count is low may show no reset. If it kept fewer samples than the other buckets, it would be
//! interpolated differently, and the buckets would no longer be cumulative.

use std::collections::{BTreeSet, HashMap};

use tricord_model::downsampling::{MAX_INTERVAL_MS, interval_start};
use tricord_model::{Labels, SeriesPoints};

use super::interval::is_discontinuity;

/// Returns whether a series is a bucket of a classic histogram.
#[must_use]
pub fn is_classic_bucket(labels: &Labels) -> bool {
    labels.name().ends_with("_bucket") && labels.get("le").is_some()
}

/// The timestamps on both sides of the resets of classic histograms.
#[derive(Debug, Default)]
pub struct BucketResets {
    /// Keyed by the fingerprint of the labels other than `le`. Histograms without resets have no entry.
    by_histogram: HashMap<u128, BTreeSet<i64>>,
}

impl BucketResets {
    /// Records the resets of a series if it is a bucket.
    pub fn add(&mut self, labels: &Labels, points: &SeriesPoints) {
        if !is_classic_bucket(labels) {
            return;
        }
        // Callers read whole multiples of the longest interval. Whether they see a pair of samples from two
        // such intervals depends on their time range, so these pairs must not count.
        let start_of = |index: usize| interval_start(points.t_ms[index], MAX_INTERVAL_MS);
        let timestamps: Vec<i64> = (1..points.len())
            .filter(|index| is_discontinuity(points, *index, true) && start_of(index - 1) == start_of(*index))
            .flat_map(|index| [points.t_ms[index - 1], points.t_ms[index]])
            .collect();
        if !timestamps.is_empty() {
            self.by_histogram.entry(histogram_key(labels)).or_default().extend(timestamps);
        }
    }

    /// Returns the sorted timestamps that a series must keep because of the other buckets of its histogram.
    pub(super) fn timestamps(&self, labels: &Labels) -> Vec<i64> {
        if self.by_histogram.is_empty() || !is_classic_bucket(labels) {
            return Vec::new();
        }
        self.by_histogram.get(&histogram_key(labels)).into_iter().flatten().copied().collect()
    }
}

fn histogram_key(labels: &Labels) -> u128 {
    labels.filtered(|name| name != "le").fingerprint()
}
