//! Averages levels, such as the memory in use, over time.
//!
//! An upload is a snapshot of its sender, in which the series that it omits are 0. The level at one moment is
//! the sum over the senders that exist at that moment. Pods that run together are thus added, and a pod and
//! its replacement are averaged. Time in which no sender exists does not count.
//!
//! Profiles do not record when a process starts or ends, so a sender exists for one upload interval after
//! each snapshot. All arithmetic uses integers, and does not depend on the order of the profiles.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

use tricord_model::Labels;

use crate::snapshot::{SeriesSnapshots, Snapshot, merge_uploads, sender_labels};

/// The shortest upload interval of Pyroscope's SDKs.
const MIN_INTERVAL_MS: u64 = 10_000;
/// The upload interval if neither gaps nor durations indicate it.
const DEFAULT_INTERVAL_MS: u64 = 60_000;
/// Uploads that are closer than this belong to one round.
const MIN_GAP_MS: u64 = 1000;
/// A longer duration is the uptime of a process, and not its upload interval.
const MAX_DURATION_MS: u64 = 300_000;
/// The weight of the sender whose snapshots last longest.
const MAX_WEIGHT: u64 = 1 << 20;
const ALL_TIME: Range<i64> = i64::MIN..i64::MAX;

/// The average of a level over a query's time range, and how to divide it among the stacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LevelAverage {
    /// The value for [`ProfileSelector::level_weights`](crate::ProfileSelector::level_weights).
    pub weights: BTreeMap<u64, u32>,
    pub(crate) value: u64,
    /// The total of a call tree that is merged with `weights` and has all rows.
    pub(crate) weighted_sum: u64,
}

impl LevelAverage {
    /// `source_label` is a label of the series that the data nodes do not store.
    pub(crate) fn new(series: &SeriesSnapshots, uploads: &SenderUploads, source_label: &str) -> Self {
        let timelines = uploads.timelines(series.iter());
        let snapshot_times = || timelines.senders.values().map(SenderTimeline::micros_per_snapshot);
        let shortest = snapshot_times().min().unwrap_or(0);
        let longest = snapshot_times().max().unwrap_or(0);

        let value = timelines.average(&ALL_TIME);
        let sum = series.values().map(|snapshots| sum_totals(snapshots)).fold(0, u64::saturating_add);
        if longest - shortest <= longest / 100 {
            return Self { weights: BTreeMap::new(), value, weighted_sum: sum };
        }

        // The weighted sum must not saturate.
        let max_weight = (u64::MAX / 2 / sum.max(1)).clamp(1, MAX_WEIGHT);
        let mut average = Self { weights: BTreeMap::new(), value, weighted_sum: 0 };
        for (labels, snapshots) in series {
            let micros = timelines.senders[&sender_labels(labels)].micros_per_snapshot();
            let weight = divide_rounded(u128::from(micros) * u128::from(max_weight), longest).max(1);
            average.weights.insert(weight_key(&labels.filtered(|name| name != source_label)), weight as u32);

            let weighted = sum_totals(snapshots).saturating_mul(weight);
            average.weighted_sum = average.weighted_sum.saturating_add(weighted);
        }
        average
    }
}

/// Returns the key of a stored series in [`LevelAverage::weights`].
pub(crate) fn weight_key(labels: &Labels) -> u64 {
    labels.fingerprint() as u64
}

/// The uploads of each sender, in time order and with totals of 0.
pub(crate) struct SenderUploads(BTreeMap<Labels, Vec<Snapshot>>);

impl SenderUploads {
    pub(crate) fn new<'a>(series: impl Iterator<Item = (&'a Labels, &'a Vec<Snapshot>)>) -> Self {
        let mut senders: BTreeMap<Labels, Vec<Snapshot>> = BTreeMap::new();
        for (labels, snapshots) in series {
            let uploads = snapshots.iter().map(|snapshot| Snapshot { total: 0, ..*snapshot });
            senders.entry(sender_labels(labels)).or_default().extend(uploads);
        }
        senders.values_mut().for_each(merge_uploads);
        Self(senders)
    }

    /// Returns whether a sender may be an unknown number of workers, because its uploads are frequent or clustered.
    pub(crate) fn has_uncounted_workers(&self) -> bool {
        self.0.values().any(|snapshots| {
            let Cadence { first_ms, last_ms, duration_ms, workers, .. } = Cadence::new(snapshots);
            let interval_ms = if duration_ms > 0 { duration_ms } else { MIN_INTERVAL_MS };
            let mean_gap_ms = last_ms.abs_diff(first_ms).checked_div(snapshots.len() as u64 - 1);
            let is_frequent = mean_gap_ms.is_some_and(|gap_ms| !is_regular_gap(interval_ms, gap_ms));

            // A restart also causes a short gap, but does not recur.
            let gaps = snapshots.windows(2).map(|pair| pair[1].time_ms.abs_diff(pair[0].time_ms));
            let short_gaps = gaps.filter(|gap_ms| !is_regular_gap(interval_ms, *gap_ms)).count();
            let is_clustered = short_gaps > 1 && short_gaps >= snapshots.len() / 4;
            workers == 1 && (is_frequent || is_clustered)
        })
    }

    /// Returns the levels of `series`, which must be among the series that were passed to the constructor.
    pub(crate) fn timelines<'a>(
        &self,
        series: impl Iterator<Item = (&'a Labels, &'a Vec<Snapshot>)>,
    ) -> LevelTimelines {
        let mut senders: BTreeMap<Labels, Vec<Snapshot>> = BTreeMap::new();
        for (labels, snapshots) in series {
            let entry = senders.entry(sender_labels(labels));
            entry.or_insert_with_key(|sender| self.0[sender].clone()).extend_from_slice(snapshots);
        }
        senders.values_mut().for_each(merge_uploads);
        LevelTimelines::new(senders)
    }
}

/// The levels of several senders over time.
#[derive(Default)]
pub(crate) struct LevelTimelines {
    senders: BTreeMap<Labels, SenderTimeline>,
    /// The times at which any sender exists.
    presence: Presence,
}

impl LevelTimelines {
    /// Every sender must have a snapshot.
    fn new(senders: BTreeMap<Labels, Vec<Snapshot>>) -> Self {
        let cadences: Vec<Cadence> = senders.values().map(|snapshots| Cadence::new(snapshots)).collect();
        let by_evidence = |cadence: &&Cadence| (cadence.gaps, Reverse(cadence.gap_ms), cadence.duration_ms);
        let Some(reference) = cadences.iter().max_by_key(by_evidence) else { return Self::default() };

        let first_ms = cadences.iter().map(|cadence| cadence.first_ms).fold(i64::MAX, i64::min);
        let last_ms = cadences.iter().map(|cadence| cadence.last_ms).fold(i64::MIN, i64::max);
        let final_ms = last_ms.saturating_add_unsigned(reference.interval_ms(reference));

        let mut timelines = BTreeMap::new();
        for ((sender, snapshots), cadence) in senders.into_iter().zip(&cadences) {
            let interval_ms = cadence.interval_ms(reference);
            let mut presence = Presence::from_snapshots(&snapshots, interval_ms, interval_ms / 2);

            // Processes upload at different moments, so a sender that missed no upload at an end of the range
            // exists up to that end.
            if let Some(run) = presence.0.first_mut()
                && cadence.first_ms.abs_diff(first_ms) < interval_ms
            {
                run.start = first_ms;
            }
            if let Some(run) = presence.0.last_mut()
                && cadence.last_ms.abs_diff(last_ms) < interval_ms
            {
                run.end = final_ms;
            }
            timelines.insert(sender, SenderTimeline { snapshots, presence, workers: cadence.workers });
        }

        let mut runs: Vec<Range<i64>> =
            timelines.values().flat_map(|timeline| timeline.presence.0.iter().cloned()).collect();
        runs.sort_unstable_by_key(|run| run.start);
        Self { senders: timelines, presence: Presence::from_sorted(runs.into_iter(), 0) }
    }

    /// Returns the average of the sum of all senders during `range`.
    pub(crate) fn average(&self, range: &Range<i64>) -> u64 {
        let integrals = self.senders.values().map(|timeline| timeline.integrate(range));
        divide_rounded(integrals.fold(0, u128::saturating_add), self.presence.length_ms(range))
    }
}

struct SenderTimeline {
    /// One snapshot per upload, in time order. There is at least one.
    snapshots: Vec<Snapshot>,
    presence: Presence,
    workers: u64,
}

impl SenderTimeline {
    /// Returns the product of the sender's mean level and the milliseconds of `range` in which it exists.
    fn integrate(&self, range: &Range<i64>) -> u128 {
        let start = self.snapshots.partition_point(|snapshot| snapshot.time_ms < range.start);
        let end = self.snapshots.partition_point(|snapshot| snapshot.time_ms < range.end);
        // In a range without an upload, the previous snapshot still applies, or else the first.
        let end = end.max(1);
        let snapshots = &self.snapshots[start.min(end - 1)..end];

        let time_ms = self.presence.length_ms(range).saturating_mul(self.workers);
        u128::from(sum_totals(snapshots)) * u128::from(time_ms) / snapshots.len() as u128
    }

    /// Returns the time that each snapshot represents.
    fn micros_per_snapshot(&self) -> u64 {
        let time_ms = self.presence.length_ms(&ALL_TIME).saturating_mul(self.workers);
        time_ms.saturating_mul(1000) / self.snapshots.len() as u64
    }
}

/// The evidence of how often a sender uploads.
struct Cadence {
    first_ms: i64,
    last_ms: i64,
    /// The number of gaps between rounds of uploads.
    gaps: usize,
    /// The median gap.
    gap_ms: Option<u64>,
    /// The usual duration of an upload; 0 if there is none.
    duration_ms: u64,
    /// The number of processes with the sender's labels. Their durations overlap if there are several.
    workers: u64,
}

impl Cadence {
    fn new(snapshots: &[Snapshot]) -> Self {
        let first_ms = snapshots[0].time_ms;
        let last_ms = snapshots[snapshots.len() - 1].time_ms;

        let gaps = snapshots.windows(2).map(|pair| pair[1].time_ms.abs_diff(pair[0].time_ms));
        let mut gaps: Vec<u64> = gaps.filter(|gap_ms| *gap_ms >= MIN_GAP_MS).collect();
        gaps.sort_unstable();
        let gap_ms = gaps.get(gaps.len().saturating_sub(1) / 2).copied();

        // Some profilers report their uptime, which grows with each upload.
        let mut durations: Vec<u32> = snapshots.iter().map(|snapshot| snapshot.duration_ms).collect();
        durations.sort_unstable();
        let [quartile_ms, median_ms] = [4, 2].map(|part| u64::from(durations[(durations.len() - 1) / part]));
        let is_steady = median_ms <= MAX_DURATION_MS && median_ms - quartile_ms <= median_ms / 10;
        let duration_ms = if is_steady { median_ms } else { 0 };

        let mut workers = 1;
        if duration_ms > 0 && last_ms.abs_diff(first_ms) >= duration_ms {
            let covered_ms = Presence::from_snapshots(snapshots, duration_ms, 0).length_ms(&ALL_TIME);
            workers = divide_rounded(snapshots.len() as u128 * u128::from(duration_ms), covered_ms).max(1);
        }
        Self { first_ms, last_ms, gaps: gaps.len(), gap_ms, duration_ms, workers }
    }

    /// Returns the time for which one snapshot is valid. `reference` is the sender with the most uploads.
    fn interval_ms(&self, reference: &Self) -> u64 {
        let has_interval_as_duration = self.duration_ms > 0
            && reference.gap_ms.is_some_and(|gap_ms| is_regular_gap(gap_ms, reference.duration_ms));
        let shortest_ms = self.duration_ms.max(MIN_INTERVAL_MS);
        let expected_ms = match reference.gap_ms {
            _ if has_interval_as_duration && self.duration_ms * 2 <= reference.duration_ms => shortest_ms,
            Some(gap_ms) => gap_ms.max(shortest_ms),
            None if self.duration_ms == 0 => DEFAULT_INTERVAL_MS,
            None => shortest_ms,
        };

        // Longer gaps are absences, unless they repeat and no duration contradicts them.
        let is_slow_sender = self.gaps > 1 && !has_interval_as_duration;
        let gap_ms = self.gap_ms.filter(|gap_ms| is_slow_sender || is_regular_gap(*gap_ms, expected_ms));
        gap_ms.unwrap_or(expected_ms).max(shortest_ms)
    }
}

/// Returns whether a gap is too short to be a missed upload.
fn is_regular_gap(gap_ms: u64, interval_ms: u64) -> bool {
    gap_ms <= interval_ms.saturating_add(interval_ms / 2)
}

/// Disjoint time ranges in ascending order.
#[derive(Default)]
struct Presence(Vec<Range<i64>>);

impl Presence {
    /// Returns the union of ranges that are sorted by start. Closes gaps of up to `max_gap_ms`.
    fn from_sorted(ranges: impl Iterator<Item = Range<i64>>, max_gap_ms: u64) -> Self {
        let mut runs: Vec<Range<i64>> = Vec::new();
        for range in ranges {
            match runs.last_mut() {
                Some(run) if range.start <= run.end.saturating_add_unsigned(max_gap_ms) => {
                    run.end = run.end.max(range.end);
                }
                _ => runs.push(range),
            }
        }
        Self(runs)
    }

    fn from_snapshots(snapshots: &[Snapshot], valid_ms: u64, max_gap_ms: u64) -> Self {
        let times = snapshots.iter().map(|snapshot| snapshot.time_ms);
        Self::from_sorted(times.map(|time_ms| time_ms..time_ms.saturating_add_unsigned(valid_ms)), max_gap_ms)
    }

    /// Returns the length of the intersection with `range`.
    fn length_ms(&self, range: &Range<i64>) -> u64 {
        let first = self.0.partition_point(|run| run.end <= range.start);
        let overlapping = self.0[first..].iter().take_while(|run| run.start < range.end);
        overlapping.map(|run| run.end.min(range.end).abs_diff(run.start.max(range.start))).sum()
    }
}

fn sum_totals(snapshots: &[Snapshot]) -> u64 {
    snapshots.iter().map(|snapshot| snapshot.total).fold(0, u64::saturating_add)
}

pub(crate) fn divide_rounded(value: u128, divisor: u64) -> u64 {
    let divisor = u128::from(divisor.max(1));
    u64::try_from(value.saturating_add(divisor / 2) / divisor).unwrap_or(u64::MAX)
}
