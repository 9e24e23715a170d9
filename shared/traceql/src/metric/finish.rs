//! Converts merged aggregation states into the time series of a response.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use tricord_model::allocation;
use tricord_series::StepGrid;

use super::PartialSeries;
use super::aggregator::SELECTION;
use super::bucket::{Bucket, estimate_quantile};
use super::exemplar::{Exemplar, NamedValues};
use super::series_state::SeriesState;
use super::step_counts::StepCounts;
use crate::ast::{Attribute, Compare, Intrinsic, Metric, MetricFunction};
use crate::value::Value;

/// One series in the result of a metrics query.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TimeSeries {
    /// The labels of the series.
    pub labels: NamedValues,
    /// One value per step. NaN marks a missing point.
    pub points: Vec<f64>,
    /// Example spans for the series.
    pub exemplars: Vec<Exemplar>,
}

/// Returns the divisor that converts an attribute to its output unit. As in Tempo, `duration` is always
/// converted from nanoseconds to seconds, and other durations only in histograms and quantiles
/// (`is_bucketed`).
fn unit_divisor(attribute: &Attribute, is_bucketed: bool) -> f64 {
    let is_converted = match attribute {
        Attribute::Intrinsic(Intrinsic::Duration) => true,
        Attribute::Intrinsic(Intrinsic::TraceDuration | Intrinsic::EventTimeSinceStart) => is_bucketed,
        _ => false,
    };
    if is_converted { 1e9 } else { 1.0 }
}

/// Computes the final series of a metrics query, with at most `max_exemplars` exemplars in total.
#[must_use]
pub fn finish(
    metric: &Metric,
    grid: &StepGrid,
    mut partial: PartialSeries,
    max_exemplars: usize,
) -> Vec<TimeSeries> {
    if matches!(metric.function, MetricFunction::QuantileOverTime(..) | MetricFunction::HistogramOverTime(_))
    {
        partial = partial.with_uniform_buckets();
    }

    let selected_exemplars = partial.exemplars.take(max_exemplars);
    let group_labels = |key: &[Value<'static>]| -> NamedValues {
        let label = |(attribute, value): (&Attribute, &Value<'static>)| (attribute.label(), value.clone());
        metric.by.iter().zip(key).map(label).collect()
    };
    let mut series_by_key: BTreeMap<Vec<Value<'static>>, TimeSeries> = BTreeMap::new();
    match &metric.function {
        MetricFunction::Compare(compare) => return finish_compare(compare, grid.points, partial),
        MetricFunction::QuantileOverTime(attribute, quantiles) => {
            for (key, buckets) in group_buckets(partial) {
                let cells = sorted_cells(&buckets, grid.points);
                for quantile in quantiles {
                    let mut points = allocation::charged_vec(0.0, grid.points);
                    for step_cells in cells.chunk_by(|a, b| a.step == b.step) {
                        let counts = step_cells.iter().map(|cell| (cell.bucket, cell.count));
                        let estimate = estimate_quantile(*quantile, counts).unwrap_or(0.0);
                        points[step_cells[0].step] = estimate / unit_divisor(attribute, true);
                    }
                    let mut labels = group_labels(&key);
                    labels.push(("p".to_owned(), Value::Float(*quantile)));
                    let mut key = key.clone();
                    key.push(Value::Float(*quantile));
                    series_by_key.insert(key, TimeSeries { labels, points, exemplars: Vec::new() });
                }
            }
        }
        function => {
            let (divisor, count_divisor) = match function {
                MetricFunction::Rate => (1.0, grid.step_ns as f64 / 1e9),
                MetricFunction::SumOverTime(attribute)
                | MetricFunction::AvgOverTime(attribute)
                | MetricFunction::MinOverTime(attribute)
                | MetricFunction::MaxOverTime(attribute) => (unit_divisor(attribute, false), 1.0),
                _ => (1.0, 1.0),
            };
            let is_mean = matches!(function, MetricFunction::AvgOverTime(_));
            for (key, state) in partial.series {
                allocation::checkpoint();
                let points: Vec<f64> = match state {
                    SeriesState::Counts(counts) => {
                        counts.into_dense().into_iter().map(|count| count as f64 / count_divisor).collect()
                    }
                    SeriesState::Sums(sums) => {
                        let point = |(count, sum): (u64, _)| match count {
                            0 => f64::NAN,
                            count if is_mean => tricord_series::ExactSum::mean(&sum, count) / divisor,
                            _ => sum.value() / divisor,
                        };
                        sums.into_iter().map(point).collect()
                    }
                    SeriesState::Min(values) | SeriesState::Max(values) => {
                        values.into_iter().map(|value| value / divisor).collect()
                    }
                };
                let mut labels = group_labels(&key);
                if let (MetricFunction::HistogramOverTime(attribute), Some(bucket)) =
                    (function, Bucket::from_key(&key))
                {
                    let bound = bucket.upper_bound() / unit_divisor(attribute, true);
                    labels.push(("__bucket".to_owned(), Value::Float(bound)));
                } else if metric.by.is_empty() {
                    labels.push(("__name__".to_owned(), Value::text(function.name())));
                }
                series_by_key.insert(key, TimeSeries { labels, points, exemplars: Vec::new() });
            }
            let is_count = matches!(function, MetricFunction::Rate | MetricFunction::CountOverTime);
            if is_count && series_by_key.is_empty() && metric.by.is_empty() {
                let labels = vec![("__name__".to_owned(), Value::text(function.name()))];
                series_by_key.insert(
                    Vec::new(),
                    TimeSeries { labels, points: vec![0.0; grid.points], exemplars: Vec::new() },
                );
            }
        }
    }
    for mut exemplar in selected_exemplars {
        if matches!(metric.function, MetricFunction::QuantileOverTime(..)) {
            // Remove the bucket, which is not part of a quantile series' key.
            exemplar.series_key.pop();
        }
        let mut candidates = series_by_key
            .range_mut(exemplar.series_key.clone()..)
            .filter(|(key, _)| key.starts_with(&exemplar.series_key));
        let Some((_, series)) = candidates.next() else { continue };
        exemplar.value = match exemplar.value {
            Some(value) => Some(
                value
                    / measured_attribute(&metric.function)
                        .map_or(1.0, |attribute| unit_divisor(attribute, true)),
            ),
            None => grid.bucket_index(exemplar.time_ns).and_then(|step| series.points.get(step)).copied(),
        };
        series.exemplars.push(exemplar);
    }
    series_by_key.into_values().collect()
}

fn measured_attribute(function: &MetricFunction) -> Option<&Attribute> {
    match function {
        MetricFunction::SumOverTime(attribute)
        | MetricFunction::AvgOverTime(attribute)
        | MetricFunction::MinOverTime(attribute)
        | MetricFunction::MaxOverTime(attribute)
        | MetricFunction::QuantileOverTime(attribute, _)
        | MetricFunction::HistogramOverTime(attribute) => Some(attribute),
        MetricFunction::Rate | MetricFunction::CountOverTime | MetricFunction::Compare(_) => None,
    }
}

/// Per-step counts by bucket.
type BucketCounts = BTreeMap<Bucket, StepCounts>;

/// Collects the buckets of each group.
fn group_buckets(partial: PartialSeries) -> BTreeMap<Vec<Value<'static>>, BucketCounts> {
    let mut series: BTreeMap<Vec<Value<'static>>, BucketCounts> = BTreeMap::new();
    for (mut key, state) in partial.series {
        if let (Some(bucket), SeriesState::Counts(counts)) = (Bucket::from_key(&key), state) {
            key.pop();
            series.entry(key).or_default().insert(bucket, counts);
        }
    }
    series
}

/// The nonzero count of one bucket at one step.
struct BucketCell {
    step: usize,
    bucket: Bucket,
    count: u64,
}

/// Returns the cells of the first `points` steps, sorted by step and then by bucket.
fn sorted_cells(buckets: &BucketCounts, points: usize) -> Vec<BucketCell> {
    let mut cells = Vec::new();
    for (bucket, counts) in buckets {
        let entries = counts.sorted_entries().into_iter().filter(|(step, _)| *step < points);
        cells.extend(entries.map(|(step, count)| BucketCell { step, bucket: *bucket, count }));
    }
    // The sort is stable, so the buckets of a step stay in ascending order.
    cells.sort_by_key(|cell| cell.step);
    cells
}

/// Builds the result of `compare()`. For each attribute, separately for the selection and the baseline, it
/// has the most frequent values and the number of spans with that attribute.
fn finish_compare(compare: &Compare, points: usize, partial: PartialSeries) -> Vec<TimeSeries> {
    type ValueCounts = Vec<(Value<'static>, StepCounts)>;
    // The keys are sorted, so the values of an attribute are adjacent.
    let mut attributes: Vec<((i64, String), ValueCounts)> = Vec::new();
    for (key, state) in partial.series {
        if let (Ok([Value::Int(side), Value::Text(name), value]), SeriesState::Counts(counts)) =
            (<[Value<'static>; 3]>::try_from(key), state)
        {
            match attributes.last_mut() {
                Some((last, values)) if last.0 == side && last.1 == name => values.push((value, counts)),
                _ => attributes.push(((side, name.into_owned()), vec![(value, counts)])),
            }
        }
    }
    let mut results = Vec::new();
    for ((side, name), mut values) in attributes {
        let kind = if side == SELECTION { "selection" } else { "baseline" };
        let build_series = |kind: &str, value: Value<'static>, counts: Vec<u64>| TimeSeries {
            labels: vec![
                ("__meta_type".to_owned(), Value::Text(kind.to_owned().into())),
                (name.clone(), value),
            ],
            points: counts.into_iter().map(|count| count as f64).collect(),
            exemplars: Vec::new(),
        };
        let mut total = vec![0; points];
        for (_, counts) in &values {
            counts
                .entries()
                .filter(|(step, _)| *step < points)
                .for_each(|(step, count)| total[step] += count);
        }
        // The values are in ascending order, which the stable sort keeps among equal counts.
        values.sort_by_cached_key(|(_, counts)| Reverse(counts.total()));
        values.truncate(compare.top);
        results
            .extend(values.into_iter().map(|(value, counts)| build_series(kind, value, counts.into_dense())));
        results.push(build_series(&format!("{kind}_total"), Value::text("nil"), total));
    }
    results
}
