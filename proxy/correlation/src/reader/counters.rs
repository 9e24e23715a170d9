//! Finds counters by name, and converts their values to the increase in each step.

use std::collections::BTreeMap;

use tricord_model::Labels;
use tricord_promql::value::SeriesColumn;

use super::{SystemReader, TimelineSegment};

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
    pub(super) fn of_histogram(reader: &SystemReader<'_>, family: &str) -> Option<[Self; 2]> {
        let find = |suffix: &str, function: &'static str| {
            let native = || Self::plain(reader, family).map(|counter| Self { function, ..counter });
            Self::plain(reader, &format!("{family}{suffix}")).or_else(native)
        };
        let factor = if family.ends_with("milliseconds") { 0.001 } else { 1.0 };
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

/// Adds the increases of a counter in one segment. Unlike `increase()`, this counts the first value of a series that
/// appears later than the others of its target, which is how the first failures of a service usually appear.
pub(super) fn add_increases(
    increases: &mut Increases,
    columns: Vec<SeriesColumn>,
    segment: &TimelineSegment,
    step_count: usize,
    factor: f64,
) {
    let target = |column: &SeriesColumn| column.labels.filtered(|name| name == "job" || name == "instance");
    let mut first_points: BTreeMap<Labels, usize> = BTreeMap::new();
    for column in &columns {
        let first = column.floats.iter().position(|value| value.is_finite()).unwrap_or(usize::MAX);
        first_points.entry(target(column)).and_modify(|known| *known = first.min(*known)).or_insert(first);
    }

    for column in columns {
        let first_of_target = first_points[&target(&column)];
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
            steps[segment.steps.start + point - 1] = increase * factor;
        }
    }
}
