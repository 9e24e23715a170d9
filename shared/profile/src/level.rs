//! Averages levels, such as the memory in use, over time.
//!
//! The average is the sum over all series of a series' mean, weighted by the share of the time in which the
//! series exists. Pods that run together are thus added, and a pod and its replacement are averaged. Time in
//! which no series exists does not count.
//!
//! Profiles do not record when a process starts or ends, so a series exists from its first profile until one
//! upload interval after its last. All arithmetic uses integers, and does not depend on the order of the
//! series.

use std::cmp::Reverse;
use std::ops::Range;

use tricord_model::codec::{CodecError, Reader, Writer};

use crate::profile::ProfileHeader;

/// The shortest upload interval of Pyroscope's SDKs. Shorter gaps come from workers with equal labels.
const MIN_INTERVAL_MS: u64 = 10_000;
/// The upload interval if neither gaps nor durations indicate it.
const DEFAULT_INTERVAL_MS: u64 = 60_000;
/// Limits the duration of a profile, which can be the uptime of its process.
const MAX_DURATION_MS: u64 = 300_000;

/// The mergeable summary of the profiles of one series.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SeriesUploads {
    pub(crate) profiles: u64,
    /// `None` if the query does not track levels, or if a data node is too old to do so.
    history: Option<LevelHistory>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct LevelHistory {
    /// The sum of the profiles' totals.
    sum: u64,
    first_ms: i64,
    last_ms: i64,
    /// The longest duration of a profile; 0 if unknown.
    duration_ms: u64,
}

impl LevelHistory {
    fn merge(self, other: Self) -> Self {
        Self {
            sum: self.sum.saturating_add(other.sum),
            first_ms: self.first_ms.min(other.first_ms),
            last_ms: self.last_ms.max(other.last_ms),
            duration_ms: self.duration_ms.max(other.duration_ms),
        }
    }
}

impl SeriesUploads {
    pub(crate) fn from_header(header: &ProfileHeader, tracks_levels: bool) -> Self {
        let history = LevelHistory {
            sum: header.total,
            first_ms: header.time_ms,
            last_ms: header.time_ms,
            duration_ms: (header.duration_ns / 1_000_000).min(MAX_DURATION_MS),
        };
        Self { profiles: 1, history: tracks_levels.then_some(history) }
    }

    pub(crate) fn add(&mut self, other: Self) {
        self.history = match self.profiles {
            0 => other.history,
            _ => self.history.zip(other.history).map(|(own, added)| own.merge(added)),
        };
        self.profiles = self.profiles.saturating_add(other.profiles);
    }

    pub(crate) fn has_history(&self) -> bool {
        self.history.is_some()
    }

    /// Without `with_history`, the encoding is that of format level 5.
    pub(crate) fn encode(&self, with_history: bool, out: &mut Writer<'_>) {
        out.u64(self.profiles);
        if !with_history {
            return;
        }

        out.u8(u8::from(self.has_history()));
        if let Some(history) = self.history {
            out.u64(history.sum);
            out.i64(history.first_ms);
            out.i64(history.last_ms.wrapping_sub(history.first_ms));
            out.u64(history.duration_ms);
        }
    }

    pub(crate) fn decode(with_history: bool, input: &mut Reader<'_>) -> Result<Self, CodecError> {
        let profiles = input.u64()?;
        if !with_history || input.u8()? == 0 {
            return Ok(Self { profiles, history: None });
        }

        let sum = input.u64()?;
        let first_ms = input.i64()?;
        let last_ms = first_ms.wrapping_add(input.i64()?);
        let duration_ms = input.u64()?;
        Ok(Self { profiles, history: Some(LevelHistory { sum, first_ms, last_ms, duration_ms }) })
    }
}

/// The factor that converts a sum of levels to their average over time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AverageFactor {
    numerator: u64,
    denominator: u64,
}

impl AverageFactor {
    pub(crate) fn new(series: &[SeriesUploads]) -> Self {
        let to_timeline = |uploads: &SeriesUploads| {
            Some(SeriesTimeline { profiles: uploads.profiles.max(1), history: uploads.history? })
        };
        let timelines: Option<Vec<SeriesTimeline>> = series.iter().map(to_timeline).collect();

        timelines.as_deref().and_then(Self::from_timelines).unwrap_or_else(|| {
            // Without times, assume that all series exist together.
            let most_profiles = series.iter().map(|uploads| uploads.profiles).max();
            Self { numerator: 1, denominator: most_profiles.unwrap_or(1) }
        })
    }

    /// Returns `None` if there are no series.
    fn from_timelines(series: &[SeriesTimeline]) -> Option<Self> {
        let first_ms = series.iter().map(|timeline| timeline.history.first_ms).min()?;
        let last_ms = series.iter().map(|timeline| timeline.history.last_ms).max()?;
        let reference = series.iter().max_by_key(|timeline| {
            (timeline.profiles, Reverse(timeline.mean_gap_ms()), timeline.history.duration_ms)
        })?;
        let reference_gap_ms = reference.mean_gap_ms();
        let final_ms = last_ms.saturating_add_unsigned(reference.interval_ms(reference_gap_ms));

        let mut lifetimes = Vec::with_capacity(series.len());
        let mut weighted_sum = 0u128;
        for timeline in series {
            // Processes upload at different moments, so a series that missed no upload at an end of the range
            // exists up to that end.
            let history = timeline.history;
            let interval_ms = timeline.interval_ms(reference_gap_ms);
            let is_at_start = history.first_ms.abs_diff(first_ms) < interval_ms;
            let is_at_end = history.last_ms.abs_diff(last_ms) < interval_ms;
            let start_ms = if is_at_start { first_ms } else { history.first_ms };
            let end_ms =
                if is_at_end { final_ms } else { history.last_ms.saturating_add_unsigned(interval_ms) };
            lifetimes.push(start_ms..end_ms);

            let mut weight_ms = end_ms.abs_diff(start_ms);
            if timeline.mean_gap_ms().is_some_and(|gap_ms| gap_ms > interval_ms) {
                weight_ms = weight_ms.min(timeline.profiles.saturating_mul(interval_ms));
            }
            let weighted = u128::from(history.sum) * u128::from(weight_ms) / u128::from(timeline.profiles);
            weighted_sum = weighted_sum.saturating_add(weighted);
        }

        let sum = series.iter().map(|timeline| timeline.history.sum).fold(0, u64::saturating_add);
        Some(Self { numerator: divide_rounded(weighted_sum, covered_ms(lifetimes)), denominator: sum })
    }

    pub(crate) fn apply(self, value: u64) -> u64 {
        divide_rounded(u128::from(value) * u128::from(self.numerator), self.denominator)
    }
}

/// A series with at least one profile and a known history.
struct SeriesTimeline {
    profiles: u64,
    history: LevelHistory,
}

impl SeriesTimeline {
    /// Returns the mean time between profiles, or `None` if there is only one.
    fn mean_gap_ms(&self) -> Option<u64> {
        self.history.last_ms.abs_diff(self.history.first_ms).checked_div(self.profiles - 1)
    }

    /// Returns the time for which one profile is valid. `reference_gap_ms` is the mean gap of the series with
    /// the most profiles.
    fn interval_ms(&self, reference_gap_ms: Option<u64>) -> u64 {
        let shortest_ms = match (self.history.duration_ms, reference_gap_ms) {
            (0, None) => DEFAULT_INTERVAL_MS,
            (duration_ms, _) => duration_ms.max(MIN_INTERVAL_MS),
        };
        let expected_ms = shortest_ms.max(reference_gap_ms.unwrap_or(0));

        // A series with much longer gaps has sample labels that only some uploads contain. It is 0 in the
        // others.
        let longest_ms = expected_ms.saturating_add(expected_ms / 2);
        let own_gap_ms = self.mean_gap_ms().filter(|gap_ms| *gap_ms <= longest_ms);
        own_gap_ms.unwrap_or(expected_ms).max(shortest_ms)
    }
}

/// Returns the length of the union of time ranges.
fn covered_ms(mut ranges: Vec<Range<i64>>) -> u64 {
    ranges.sort_unstable_by_key(|range| range.start);

    let mut length_ms = 0;
    let mut position_ms = i64::MIN;
    for range in ranges {
        let start_ms = range.start.max(position_ms);
        position_ms = range.end.max(start_ms);
        length_ms += position_ms.abs_diff(start_ms);
    }
    length_ms
}

fn divide_rounded(value: u128, divisor: u64) -> u64 {
    let divisor = u128::from(divisor.max(1));
    u64::try_from(value.saturating_add(divisor / 2) / divisor).unwrap_or(u64::MAX)
}
