//! Finds counters by name, and converts their values to the increase in each step.

use std::collections::{BTreeMap, BTreeSet};

use tricord_engine::Error;
use tricord_model::Labels;
use tricord_promql::value::{EvalGrid, SeriesColumn};

use super::{SystemReader, TimelineSegment};
use crate::period::{MAX_REGULAR_INTERVAL_MS, MAX_SCRAPE_INTERVAL_MS, MINUTE_MS};

const TARGET_LABELS: [&str; 2] = ["job", "instance"];
/// The intervals of targets are measured over this time, which covers a missed sample.
const INTERVAL_SEARCH_MS: i64 = 16 * MINUTE_MS;

/// A counter, or the count or sum of a classic or native histogram.
#[derive(Clone, Debug)]
pub(super) struct CounterName {
    pub(super) metric: String,
    /// The function that extracts the counter from a native histogram, or an empty string.
    pub(super) function: &'static str,
    /// Converts the values to counts or seconds.
    pub(super) factor: f64,
}

impl CounterName {
    pub(super) fn plain(reader: &SystemReader<'_>, name: &str) -> Option<Self> {
        reader.metric_names.get(name).map(|metric| Self { metric: metric.clone(), function: "", factor: 1.0 })
    }

    /// Returns the count and the sum of a histogram or summary.
    pub(super) fn of_histogram(
        reader: &SystemReader<'_>,
        family: &str,
        has_milliseconds: bool,
    ) -> Option<[Self; 2]> {
        let find = |suffix: &str, function: &'static str| {
            let native = || Self::plain(reader, family).map(|counter| Self { function, ..counter });
            Self::plain(reader, &format!("{family}{suffix}")).or_else(native)
        };
        let factor = if has_milliseconds || family.ends_with("milliseconds") { 0.001 } else { 1.0 };
        Some([find("_count", "histogram_count")?, Self { factor, ..find("_sum", "histogram_sum")? }])
    }

    pub(super) fn rate_query(&self, matchers: &str) -> String {
        let rate = format!("rate({}{{{matchers}}}[3m])", self.metric);
        if self.function.is_empty() {
            format!("sum({rate})")
        } else {
            format!("sum({}({rate}))", self.function)
        }
    }
}

/// The increase of a counter in each step, by the labels that the definition groups by.
pub(super) type Increases = BTreeMap<Labels, Vec<f64>>;

/// The time between the samples of each target that sends them only every few minutes, in milliseconds.
pub(super) type RareTargets = BTreeMap<Labels, i64>;

pub(super) fn target_labels(labels: &Labels) -> Labels {
    labels.filtered(|name| TARGET_LABELS.contains(&name))
}

/// Returns the jobs with a target whose counters rise at most once in a window that is too short for rare samples.
pub(super) fn list_irregular_jobs<'a>(
    increases: &'a Increases,
    window: &TimelineSegment,
) -> BTreeSet<&'a str> {
    if window.period.duration_ms() >= MAX_SCRAPE_INTERVAL_MS - MINUTE_MS {
        return BTreeSet::new();
    }

    let mut targets: BTreeMap<[&str; 2], bool> = BTreeMap::new();
    for (labels, steps) in increases {
        let rises = steps[window.steps.clone()].iter().filter(|increase| **increase > 0.0).count();
        let target = TARGET_LABELS.map(|name| labels.get(name).unwrap_or_default());
        *targets.entry(target).or_default() |= rises > 1;
    }
    targets.into_iter().filter_map(|([job, _], is_regular)| (!is_regular).then_some(job)).collect()
}

/// Returns the targets that have rare samples of `selector` before `end_ms`.
pub(super) async fn find_rare_targets(
    reader: &SystemReader<'_>,
    selector: &str,
    end_ms: i64,
) -> Result<RareTargets, Error> {
    let query = format!("max by ({}) (timestamp({selector}))", TARGET_LABELS.join(", "));
    let grid = EvalGrid { start_ms: end_ms - INTERVAL_SEARCH_MS, end_ms, step_ms: MINUTE_MS };
    let columns = reader.session.evaluate_promql_with_lookback(&query, grid, MAX_SCRAPE_INTERVAL_MS).await?;

    let targets = columns.into_iter().filter_map(|column| {
        let pauses_ms = column.floats.windows(2).map(|times_s| ((times_s[1] - times_s[0]) * 1000.0) as i64);
        let interval_ms = pauses_ms.filter(|pause_ms| *pause_ms > 0).min()?;
        (interval_ms > MAX_REGULAR_INTERVAL_MS).then_some((column.labels, interval_ms))
    });
    Ok(targets.collect())
}

/// Adds the increases of a counter in one segment. Unlike `increase()`, this counts the first value of a series that
/// appears later than the others of its target, which is how the first failures of a service usually appear.
///
/// The increase of a rare target is spread over the steps until its next sample, so the columns may start before the segment.
pub(super) fn add_increases(
    increases: &mut Increases,
    columns: Vec<SeriesColumn>,
    segment: &TimelineSegment,
    step_count: usize,
    factor: f64,
    rare_targets: &RareTargets,
) {
    let mut first_points: BTreeMap<Labels, usize> = BTreeMap::new();
    for column in &columns {
        let first = column.floats.iter().position(|value| value.is_finite()).unwrap_or(usize::MAX);
        first_points
            .entry(target_labels(&column.labels))
            .and_modify(|known| *known = first.min(*known))
            .or_insert(first);
    }

    for column in columns {
        let target = target_labels(&column.labels);
        let first_of_target = first_points[&target];
        let interval_ms = rare_targets.get(&target).copied().unwrap_or_default();
        let width = ((interval_ms + segment.step_ms / 2) / segment.step_ms).max(1) as usize;
        let earlier_points = column.floats.len().saturating_sub(segment.steps.len());

        let steps = increases.entry(column.labels).or_insert_with(|| vec![0.0; step_count]);
        let mut previous = None;
        for (point, value) in column.floats.into_iter().enumerate().filter(|(_, value)| value.is_finite()) {
            let increase = match previous.replace(value) {
                Some(previous) if value >= previous => value - previous,
                // The process restarted, or one of the summed series ended.
                Some(previous) if value >= previous / 2.0 => continue,
                None if point <= first_of_target => continue,
                _ => value,
            };

            let [first, end] = [point, point + width].map(|point| point.saturating_sub(earlier_points));
            for step in steps[segment.steps.clone()].iter_mut().take(end).skip(first) {
                *step += increase * factor / width as f64;
            }
        }
    }
}
