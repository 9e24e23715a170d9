//! Reads all replicas of a member, such as an HA pair of Prometheus servers, and fills the gaps of each with the others.
//!
//! Replicas scrape at different times, so the union of their samples would double counts and sums over time. A series
//! keeps the samples of its first replica, and takes those of the next only where scrapes are missing.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use futures::FutureExt;
use tricord_model::{Labels, Sample, SeriesPoints, is_stale};
use tricord_promql::storage::set_reset_hints;

use super::samples::{RawSeries, SampleReader, Selection};
use crate::error::Error;
use crate::session::BackendSession;

/// Reads the selections of one fragment from all replicas. The fragment's limits apply to each replica.
#[derive(Default)]
pub(super) struct ReplicaReader(Vec<SampleReader>);

impl ReplicaReader {
    pub(super) async fn read(
        &mut self,
        session: &mut BackendSession<'_>,
        selection: &Selection,
    ) -> Result<RawSeries, Error> {
        let replicas = session.replica_sessions();
        self.0.resize_with(replicas.len(), SampleReader::default);

        let mut reads = Vec::new();
        for (reader, mut replica) in self.0.iter_mut().zip(replicas) {
            let read = async move {
                let result = reader.read(&mut replica, selection).await;
                replica.finish_read(result)
            };
            reads.push(read.boxed());
        }
        let lists = session.gather(reads).await?;
        Ok(session.compute(move || lists.into_iter().reduce(merge_series).unwrap_or_default()).await)
    }
}

fn merge_series(first: RawSeries, second: RawSeries) -> RawSeries {
    let mut merged: BTreeMap<Labels, SeriesPoints> = first.into_iter().collect();
    for (labels, points) in second {
        match merged.entry(labels) {
            Entry::Vacant(entry) => {
                entry.insert(points);
            }
            Entry::Occupied(mut entry) => fill_gaps(entry.get_mut(), &points),
        }
    }
    merged.into_iter().collect()
}

/// Adds the samples of `other` at the times when `own` has missed a scrape.
fn fill_gaps(own: &mut SeriesPoints, other: &SeriesPoints) {
    let own_ms = live_times_ms(own);
    let other_ms = live_times_ms(other);
    let interval_ms = scrape_interval_ms(&own_ms, &other_ms);
    let max_step_ms = interval_ms.saturating_add(interval_ms / 2);

    let is_in_gap = |sample: &Sample| match distances_ms(&own_ms, sample.t_ms) {
        (_, Some(0)) => false,
        (Some(before), Some(after)) => before + after > max_step_ms && before.min(after) >= interval_ms / 2,
        (Some(distance), None) | (None, Some(distance)) => distance >= interval_ms,
        (None, None) => true,
    };
    let mut samples: BTreeMap<i64, Sample> =
        other.iter().filter(is_in_gap).map(|sample| (sample.t_ms, sample)).collect();
    if samples.is_empty() {
        return;
    }

    // A failed scrape leaves a staleness marker, although the series continues in the other replica.
    let continues = |t_ms: i64| match distances_ms(&other_ms, t_ms) {
        (_, Some(0)) => true,
        (Some(before), Some(after)) => before + after <= max_step_ms,
        _ => false,
    };
    for (sample, value) in own.iter().zip(&own.floats) {
        if !(is_stale(*value) && continues(sample.t_ms)) {
            samples.insert(sample.t_ms, sample);
        }
    }

    *own = samples.into_values().collect();
    set_reset_hints(own);
}

/// Returns the times of the samples that are not staleness markers.
fn live_times_ms(points: &SeriesPoints) -> Vec<i64> {
    let samples = points.t_ms.iter().zip(&points.floats);
    samples.filter(|(_, value)| !is_stale(**value)).map(|(t_ms, _)| *t_ms).collect()
}

/// Returns the distances from `t_ms` to the last earlier time, and to the first time that is not earlier.
fn distances_ms(times_ms: &[i64], t_ms: i64) -> (Option<u64>, Option<u64>) {
    let (earlier, later) = times_ms.split_at(times_ms.partition_point(|time_ms| *time_ms < t_ms));
    let distance = |time_ms: &i64| time_ms.abs_diff(t_ms);
    (earlier.last().map(distance), later.first().map(distance))
}

/// Returns the usual time between samples, or 0 if the replicas receive the same samples, so that none is redundant.
fn scrape_interval_ms(own_ms: &[i64], other_ms: &[i64]) -> u64 {
    let shared_count = other_ms.iter().filter(|t_ms| own_ms.binary_search(t_ms).is_ok()).count();
    if 2 * shared_count > own_ms.len().min(other_ms.len()) {
        return 0;
    }

    let median = |times_ms: &[i64]| {
        let mut steps: Vec<u64> = times_ms.windows(2).map(|pair| pair[1].abs_diff(pair[0])).collect();
        steps.sort_unstable();
        steps.get(steps.len().saturating_sub(1) / 2).copied().unwrap_or(u64::MAX)
    };
    median(own_ms).min(median(other_ms))
}

#[cfg(test)]
mod tests {
    use tricord_model::STALE_NAN;

    use super::*;

    /// A negative time is that of a staleness marker.
    #[track_caller]
    fn check(own_ms: &[i64], other_ms: &[i64], expected_ms: &[i64]) {
        let sample = |t_ms: &i64| Sample::float(t_ms.abs(), if *t_ms < 0 { STALE_NAN } else { 1.0 });
        let mut own: SeriesPoints = own_ms.iter().map(sample).collect();
        fill_gaps(&mut own, &other_ms.iter().map(sample).collect());
        assert_eq!(own.t_ms, expected_ms);
    }

    #[test]
    fn only_missed_scrapes_are_filled() {
        let other = [3, 13, 23, 33, 43, 53];
        check(&[10, 20, 30, 40, 50], &other, &[10, 20, 30, 40, 50]);
        check(&[10, 20, 50], &other, &[10, 20, 33, 43, 50]);
        check(&[30, 40], &other, &[3, 13, 30, 40, 53]);
        check(&[10, -20, 50], &other, &[10, 23, 33, 43, 50]);
        check(&[10, 20, -30], &[13, 23, -33], &[10, 20, 30, 33]);
        check(&[10, 20, 30], &[10, 11, 20, 30], &[10, 11, 20, 30]);
    }
}
