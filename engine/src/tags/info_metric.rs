//! Generates `tag_NAME_info`, the info metric of a tag table.
//!
//! It has one series per target, because `info()` matches only on `job` and `instance`. A series has the
//! value 1 while the target's row is valid, and ends with a stale marker.

use std::collections::BTreeMap;
use std::sync::Arc;

use tricord_model::{
    Labels, METRIC_NAME, Matcher, STALE_NAN, Sample, SeriesPoints, TagMapping, tag_info_metric,
};

use super::mapping::{TagColumn, Timelines, resolve_timelines};
use super::table::TagTable;
use crate::catalog::{CatalogEntry, CatalogQuery};

const TARGET_LABELS: [&str; 2] = ["instance", "job"];
/// The interval between generated samples, unless the lookback delta is shorter.
const SAMPLE_INTERVAL_MS: i64 = 60_000;

/// The info metric of one table.
pub(crate) struct InfoMetric {
    pub(super) name: String,
    /// The label set of each series with the inclusive start and exclusive end of its validity. The intervals
    /// of one label set are in time order.
    intervals: Vec<(Labels, i64, i64)>,
}

impl InfoMetric {
    pub(super) fn new(table: &Arc<TagTable>, entries: &[CatalogEntry], range: CatalogQuery) -> Self {
        let name = tag_info_metric(&table.name);
        let columns = TagColumn::list(table);
        let (unnamed, named) = resolve_timelines(entries, &columns, range);
        let mut timelines = group_by_target(named);
        timelines.extend(group_by_target(unnamed));
        let names = columns.into_iter().map(|column| column.label).collect();
        let mapping = TagMapping { names, key_labels: TARGET_LABELS.map(str::to_owned).into(), timelines };
        let mut intervals = Vec::new();
        for target in mapping.timelines.keys() {
            let untagged = Labels::from_pairs(target.iter().chain([(METRIC_NAME, name.as_str())]));
            let versions = mapping.matching_versions(&untagged, &[]).into_iter();
            let tagged = versions.filter(|(labels, _)| *labels != untagged);
            intervals.extend(tagged.map(|(labels, validity)| (labels, validity.start, validity.end)));
        }
        Self { name, intervals }
    }

    /// Returns the label sets that satisfy `matchers`. A label set may repeat.
    pub(super) fn list_series(&self, matchers: &[Matcher]) -> Vec<Labels> {
        let series = self.intervals.iter().map(|(labels, ..)| labels);
        series.filter(|labels| is_match(labels, matchers)).cloned().collect()
    }

    /// Returns the samples in `(after_ms, until_ms]` of the series that satisfy `matchers`.
    pub(crate) fn select(
        &self,
        matchers: &[Matcher],
        after_ms: i64,
        until_ms: i64,
        lookback_ms: i64,
    ) -> InfoSelection {
        let overlapping = self.intervals.iter().filter(|(labels, from_ms, to_ms)| {
            *from_ms <= until_ms && *to_ms > after_ms && is_match(labels, matchers)
        });
        let step_ms = lookback_ms.clamp(1, SAMPLE_INTERVAL_MS);
        InfoSelection { intervals: overlapping.cloned().collect(), after_ms, until_ms, step_ms }
    }
}

/// The samples of an info metric that one selector reads. The caller can check their number before it
/// generates them.
pub(crate) struct InfoSelection {
    intervals: Vec<(Labels, i64, i64)>,
    after_ms: i64,
    until_ms: i64,
    step_ms: i64,
}

impl InfoSelection {
    /// Returns an upper bound of the number of samples.
    pub(crate) fn max_samples(&self) -> u64 {
        let count = |(_, from_ms, to_ms): &(Labels, i64, i64)| {
            let length_ms = self.until_ms.min(*to_ms).abs_diff(self.after_ms.max(*from_ms));
            (length_ms / self.step_ms.unsigned_abs()).saturating_add(3)
        };
        self.intervals.iter().map(count).fold(0, u64::saturating_add)
    }

    /// Returns the series, sorted by labels. They have a sample at the start of each interval and at the
    /// multiples of the step, so their timestamps do not depend on the query range.
    pub(crate) fn into_series(self) -> Vec<(Labels, SeriesPoints)> {
        let Self { intervals, after_ms, until_ms, step_ms } = self;
        let mut series: BTreeMap<Labels, SeriesPoints> = BTreeMap::new();
        for (labels, from_ms, to_ms) in intervals {
            let points = series.entry(labels).or_default();
            let next_time =
                |time_ms: i64| time_ms.div_euclid(step_ms).saturating_add(1).saturating_mul(step_ms);
            let mut time_ms = if from_ms > after_ms { from_ms } else { next_time(after_ms) };
            while time_ms < to_ms && time_ms <= until_ms {
                points.push(Sample::float(time_ms, 1.0));
                time_ms = next_time(time_ms);
            }
            if to_ms <= until_ms {
                points.push(Sample::float(to_ms, STALE_NAN));
            }
        }
        series.into_iter().collect()
    }
}

/// Returns the timeline of each target. A target whose series have different tags, such as an exporter that
/// reports on many services, has none.
fn group_by_target(timelines: Timelines) -> Timelines {
    let mut targets = Timelines::new();
    for (labels, timeline) in timelines {
        let target = labels.filtered(|name| TARGET_LABELS.contains(&name));
        let known = targets.entry(target).or_insert_with(|| timeline.clone());
        if *known != timeline {
            known.clear();
        }
    }
    targets.remove(&Labels::empty());
    targets
}

/// Returns whether `labels` satisfy all `matchers`.
pub(super) fn is_match(labels: &Labels, matchers: &[Matcher]) -> bool {
    matchers.iter().all(|matcher| matcher.matches(labels.get(&matcher.name).unwrap_or_default()))
}
