//! The totals of profiles over time, by group.

use std::collections::{BTreeMap, BTreeSet};

use tricord_model::Labels;
use tricord_model::codec::{CodecError, Reader, Writer};

use crate::level::{LevelAverage, SenderUploads, divide_rounded};
use crate::profile::{LABELS_BYTES, ProfileHeader};
use crate::query::ProfileSelector;
use crate::snapshot::{SeriesSnapshots, Snapshot, sample_label_names};

/// Estimated memory usage of one step of one group.
const STEP_BYTES: usize = 48;
const OLDER_NODES_WARNING: &str =
    "some data nodes run an older release, so pods that replaced each other are added instead of averaged";
const WORKERS_WARNING: &str = "uploads with equal labels are closer than an upload interval, and are averaged; if they \
     come from several workers, give each its own label to add them";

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
    /// `sum`, or for levels their average over the step.
    pub value: u64,
    /// The sum of the profiles' totals.
    pub sum: u64,
    /// The number of profiles.
    pub profiles: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct StepTotal {
    sum: u64,
    profiles: u64,
}

impl StepTotal {
    fn add(&mut self, other: Self) {
        self.sum = self.sum.saturating_add(other.sum);
        self.profiles = self.profiles.saturating_add(other.profiles);
    }
}

/// The mergeable state of [`ProfileOperation::Totals`](crate::ProfileOperation::Totals). Levels are kept by
/// series until [`ProfileTotals::finish`], because their average needs the snapshots of each sender.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProfileTotals {
    groups: BTreeMap<Labels, BTreeMap<i64, StepTotal>>,
    /// The number of steps in all groups.
    step_count: usize,
    snapshots: SeriesSnapshots,
    snapshot_count: usize,
    /// Snapshots that only show when the senders of the selected series exist. They are never encoded.
    sender_snapshots: SeriesSnapshots,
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
        if selector.lists_snapshots {
            self.add_snapshots(header.labels.clone(), &[Snapshot::from_header(header)]);
        }
        self.add_steps(labels, [(time_ms, StepTotal { sum: header.total, profiles: 1 })]);
    }

    fn add_snapshots(&mut self, labels: Labels, added: &[Snapshot]) {
        if !added.is_empty() {
            self.snapshots.entry(labels).or_default().extend_from_slice(added);
            self.snapshot_count += added.len();
        }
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
        other.snapshots.into_iter().for_each(|(labels, snapshots)| self.add_snapshots(labels, &snapshots));
    }

    pub(crate) fn map_labels(self, map: impl Fn(Labels) -> Labels) -> Self {
        let mut mapped = Self::default();
        self.groups.into_iter().for_each(|(labels, steps)| mapped.add_steps(map(labels), steps));
        self.snapshots
            .into_iter()
            .for_each(|(labels, snapshots)| mapped.add_snapshots(map(labels), &snapshots));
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
        (self.groups.len() + self.snapshots.len()) * LABELS_BYTES
            + self.step_count * STEP_BYTES
            + self.snapshot_count * size_of::<Snapshot>()
    }

    /// Returns `selector` without its matchers on sample labels, or `None` if it has none. Such matchers hide
    /// the uploads in which the selected level is 0.
    #[must_use]
    pub fn sender_selector(&self, selector: &ProfileSelector) -> Option<ProfileSelector> {
        let names: BTreeSet<&str> = self.snapshots.keys().flat_map(sample_label_names).collect();
        let mut widened = selector.clone();
        for list in &mut widened.matchers {
            list.retain(|matcher| !names.contains(matcher.name.as_str()));
        }
        (widened != *selector).then_some(widened)
    }

    /// Adds the merged result for [`ProfileTotals::sender_selector`]. Call this after all shards are merged.
    pub fn set_sender_totals(&mut self, senders: Self) {
        self.sender_snapshots = senders.snapshots;
    }

    /// Returns `None` unless every profile has a snapshot. Older data nodes list none.
    fn sender_uploads(&self) -> Option<SenderUploads> {
        let steps = self.groups.values().flat_map(BTreeMap::values);
        let profiles = steps.map(|step| step.profiles).fold(0, u64::saturating_add);
        let is_complete = profiles == self.snapshot_count as u64;
        is_complete.then(|| SenderUploads::new(self.snapshots.iter().chain(&self.sender_snapshots)))
    }

    /// Returns the average of a level over all steps and groups, or `None` if a data node is too old to list
    /// snapshots. `source_label` is the label that distinguishes the members of a federation.
    #[must_use]
    pub fn level_average(&self, source_label: &str) -> Option<LevelAverage> {
        Some(LevelAverage::new(&self.snapshots, &self.sender_uploads()?, source_label))
    }

    /// Returns why the averages of a level may be wrong. Call this after all shards are merged.
    #[must_use]
    pub fn level_warning(&self) -> Option<&'static str> {
        let Some(uploads) = self.sender_uploads() else { return Some(OLDER_NODES_WARNING) };
        uploads.has_uncounted_workers().then_some(WORKERS_WARNING)
    }

    /// Returns the groups, sorted by labels. Call this after all shards are merged.
    #[must_use]
    pub fn finish(self, selector: &ProfileSelector, group_by: &[String], step_ms: i64) -> Vec<TotalSeries> {
        let mut members: BTreeMap<Labels, Vec<&Labels>> = BTreeMap::new();
        for labels in self.groups.keys() {
            members.entry(group(labels, group_by)).or_default().push(labels);
        }

        let is_level = selector.is_level();
        let uploads = self.sender_uploads();
        let mut groups = Vec::with_capacity(members.len());
        for (labels, series) in members {
            // Each step has its total, and the largest number of profiles in one series.
            let mut steps: BTreeMap<i64, (StepTotal, u64)> = BTreeMap::new();
            for (time_ms, step) in series.iter().flat_map(|labels| &self.groups[*labels]) {
                let (total, most_profiles) = steps.entry(*time_ms).or_default();
                total.add(*step);
                *most_profiles = step.profiles.max(*most_profiles);
            }

            let snapshots = series.iter().filter_map(|labels| self.snapshots.get_key_value(*labels));
            let timelines = uploads.as_ref().map(|uploads| uploads.timelines(snapshots));
            let mut points = Vec::with_capacity(steps.len());
            for (time_ms, (StepTotal { sum, profiles }, most_profiles)) in steps {
                // The last step includes the time for which its snapshots remain valid, as a call tree does.
                let end_ms = time_ms.checked_add(step_ms).filter(|end_ms| *end_ms <= selector.end_ms);
                let value = match &timelines {
                    Some(timelines) => timelines.average(&(time_ms..end_ms.unwrap_or(i64::MAX))),
                    None if is_level => divide_rounded(u128::from(sum), most_profiles),
                    None => sum,
                };
                points.push(TotalPoint { time_ms, value, sum, profiles });
            }
            groups.push(TotalSeries { labels, points });
        }
        groups
    }

    pub(crate) fn has_snapshots(&self) -> bool {
        self.snapshot_count > 0
    }

    pub(crate) fn encode(&self, out: &mut Writer<'_>) {
        out.u64(self.groups.len() as u64);
        for (labels, steps) in &self.groups {
            labels.encode(out);
            out.u64(steps.len() as u64);
            let mut previous_ms = 0;
            for (time_ms, step) in steps {
                out.i64(time_ms.wrapping_sub(previous_ms));
                out.u64(step.sum);
                out.u64(step.profiles);
                previous_ms = *time_ms;
            }
        }

        if self.has_snapshots() {
            out.u64(self.snapshots.len() as u64);
            for (labels, snapshots) in &self.snapshots {
                labels.encode(out);
                out.u64(snapshots.len() as u64);
                snapshots.iter().for_each(|snapshot| snapshot.encode(out));
            }
        }
    }

    pub(crate) fn decode(has_snapshots: bool, input: &mut Reader<'_>) -> Result<Self, CodecError> {
        let mut totals = Self::default();
        for _ in 0..input.count(2)? {
            let (labels, mut steps, mut time_ms) = (Labels::decode(input)?, Vec::new(), 0i64);
            for _ in 0..input.count(3)? {
                time_ms = time_ms.wrapping_add(input.i64()?);
                steps.push((time_ms, StepTotal { sum: input.u64()?, profiles: input.u64()? }));
            }
            totals.add_steps(labels, steps);
        }

        let series_count = if has_snapshots { input.count(2)? } else { 0 };
        for _ in 0..series_count {
            let labels = Labels::decode(input)?;
            let count = input.count(4)?;
            let snapshots = (0..count).map(|_| Snapshot::decode(input)).collect::<Result<Vec<_>, _>>()?;
            totals.add_snapshots(labels, &snapshots);
        }
        Ok(totals)
    }
}

fn group(labels: &Labels, group_by: &[String]) -> Labels {
    labels.filtered(|name| group_by.iter().any(|kept| kept == name))
}
