//! The totals of profiles over time, by group.

use std::collections::BTreeMap;

use tricord_model::Labels;
use tricord_model::codec::{CodecError, Reader, Writer};

use crate::level::{AverageFactor, SeriesUploads};
use crate::profile::{LABELS_BYTES, ProfileHeader};
use crate::query::ProfileSelector;

/// Estimated memory usage of one step of one group.
const STEP_BYTES: usize = 88;

/// The totals of one group over time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TotalSeries {
    /// The labels of the group.
    pub labels: Labels,
    /// The steps that have profiles, in ascending order.
    pub points: Vec<TotalPoint>,
}

/// The profiles of one group that start in one step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TotalPoint {
    /// The start of the step in milliseconds.
    pub time_ms: i64,
    /// `sum`, or for levels their [average](crate::MergedProfile::average_levels).
    pub value: u64,
    /// The sum of the profiles' totals.
    pub sum: u64,
    /// The number of profiles.
    pub profiles: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct StepTotal {
    sum: u64,
    uploads: SeriesUploads,
}

impl StepTotal {
    fn add(&mut self, other: Self) {
        self.sum = self.sum.saturating_add(other.sum);
        self.uploads.add(other.uploads);
    }
}

/// The mergeable state of [`ProfileOperation::Totals`](crate::ProfileOperation::Totals). Levels are kept by
/// series until [`ProfileTotals::finish`], because their average needs the times of each series.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProfileTotals {
    groups: BTreeMap<Labels, BTreeMap<i64, StepTotal>>,
    /// The number of steps in all groups.
    step_count: usize,
}

impl ProfileTotals {
    /// Adds a profile that `selector` selects.
    pub fn add(
        &mut self,
        selector: &ProfileSelector,
        group_by: &[String],
        step_ms: i64,
        header: &ProfileHeader,
    ) {
        let labels =
            if selector.is_level() { header.labels.clone() } else { group(&header.labels, group_by) };
        let offset_ms = header.time_ms.abs_diff(selector.start_ms) % step_ms.max(1).unsigned_abs();
        let time_ms = header.time_ms.saturating_sub_unsigned(offset_ms);
        let uploads = SeriesUploads::from_header(header, selector.tracks_levels);
        self.add_steps(labels, [(time_ms, StepTotal { sum: header.total, uploads })]);
    }

    fn add_steps(&mut self, labels: Labels, added: impl IntoIterator<Item = (i64, StepTotal)>) {
        let steps = self.groups.entry(labels).or_default();
        let previous_count = steps.len();
        for (time_ms, total) in added {
            steps.entry(time_ms).or_default().add(total);
        }
        self.step_count += steps.len() - previous_count;
    }

    /// Adds the state of other shards.
    pub fn merge(&mut self, other: Self) {
        other.groups.into_iter().for_each(|(labels, steps)| self.add_steps(labels, steps));
    }

    pub(crate) fn map_labels(self, map: impl Fn(Labels) -> Labels) -> Self {
        let mut mapped = Self::default();
        self.groups.into_iter().for_each(|(labels, steps)| mapped.add_steps(map(labels), steps));
        mapped
    }

    /// Returns the number of groups, or for levels the number of series.
    #[must_use]
    pub fn series_count(&self) -> usize {
        self.groups.len()
    }

    /// Returns the estimated memory usage in bytes.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.groups.len() * LABELS_BYTES + self.step_count * STEP_BYTES
    }

    /// Returns the groups, sorted by labels. Call this after all shards are merged.
    #[must_use]
    pub fn finish(self, selector: &ProfileSelector, group_by: &[String]) -> Vec<TotalSeries> {
        // Each step has its sum and the series that contribute to it.
        let mut groups: BTreeMap<Labels, BTreeMap<i64, (u64, Vec<SeriesUploads>)>> = BTreeMap::new();
        for (labels, steps) in self.groups {
            let group_steps = groups.entry(group(&labels, group_by)).or_default();
            for (time_ms, step) in steps {
                let (sum, series) = group_steps.entry(time_ms).or_insert_with(|| (0, Vec::with_capacity(1)));
                *sum = sum.saturating_add(step.sum);
                series.push(step.uploads);
            }
        }

        let is_level = selector.is_level();
        let point = |(time_ms, (sum, series)): (i64, (u64, Vec<SeriesUploads>))| {
            let value = if is_level { AverageFactor::new(&series).apply(sum) } else { sum };
            let profiles = series.iter().map(|uploads| uploads.profiles).fold(0, u64::saturating_add);
            TotalPoint { time_ms, value, sum, profiles }
        };
        groups
            .into_iter()
            .map(|(labels, steps)| TotalSeries { labels, points: steps.into_iter().map(point).collect() })
            .collect()
    }

    pub(crate) fn has_history(&self) -> bool {
        self.groups.values().flat_map(BTreeMap::values).any(|step| step.uploads.has_history())
    }

    pub(crate) fn encode(&self, with_history: bool, out: &mut Writer<'_>) {
        out.u64(self.groups.len() as u64);
        for (labels, steps) in &self.groups {
            labels.encode(out);
            out.u64(steps.len() as u64);
            let mut previous_ms = 0;
            for (time_ms, step) in steps {
                out.i64(time_ms.wrapping_sub(previous_ms));
                out.u64(step.sum);
                step.uploads.encode(with_history, out);
                previous_ms = *time_ms;
            }
        }
    }

    pub(crate) fn decode(with_history: bool, input: &mut Reader<'_>) -> Result<Self, CodecError> {
        let mut totals = Self::default();
        for _ in 0..input.count(2)? {
            let (labels, mut steps, mut time_ms) = (Labels::decode(input)?, Vec::new(), 0i64);
            for _ in 0..input.count(3)? {
                time_ms = time_ms.wrapping_add(input.i64()?);
                let sum = input.u64()?;
                let uploads = SeriesUploads::decode(with_history, input)?;
                steps.push((time_ms, StepTotal { sum, uploads }));
            }
            totals.add_steps(labels, steps);
        }
        Ok(totals)
    }
}

fn group(labels: &Labels, group_by: &[String]) -> Labels {
    labels.filtered(|name| group_by.iter().any(|kept| kept == name))
}
