//! Converts merged aggregation states into the time series of a response.

use std::collections::BTreeMap;

use tricord_series::StepGrid;

use super::Folded;
use super::column::Column;
use super::exemplar::{Exemplar, Named};
use super::fold::SELECTION;
use crate::ast::{Attribute, Compare, Intrinsic, Metric, MetricFunction};
use crate::value::Value;

/// One series in the result of a metrics query.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Line {
    /// The labels of the series.
    pub labels: Named,
    /// One value per step. NaN marks a missing point.
    pub points: Vec<f64>,
    /// Example spans for the series.
    pub exemplars: Vec<Exemplar>,
}

/// Returns the divisor that converts an attribute to its output unit. As in Tempo, `duration` is always
/// converted from nanoseconds to seconds, and other durations only in histograms and quantiles
/// (`is_bucketed`).
fn unit(of: &Attribute, is_counted: bool) -> f64 {
    let is_time = match of {
        Attribute::Intrinsic(Intrinsic::Duration) => true,
        Attribute::Intrinsic(Intrinsic::TraceDuration | Intrinsic::EventTimeSinceStart) => is_counted,
        _ => false,
    };
    if is_time { 1e9 } else { 1.0 }
}

/// Computes the final series of a metrics query, with at most `max_exemplars` exemplars in total.
#[must_use]
pub fn finish(metric: &Metric, grid: &StepGrid, mut folded: Folded, exemplars: usize) -> Vec<Line> {
    let chosen = folded.exemplars.take(exemplars);
    let groups = |key: &[Value<'static>]| -> Named {
        let label = |(of, value): (&Attribute, &Value<'static>)| (of.label(), value.clone());
        metric.by.iter().zip(key).map(label).collect()
    };
    let mut lines: BTreeMap<Vec<Value<'static>>, Line> = BTreeMap::new();
    match &metric.function {
        MetricFunction::Compare(compare) => return compared(compare, grid.points, folded),
        MetricFunction::QuantileOverTime(of, quantiles) => {
            for (key, counts) in by_power(folded) {
                for quantile in quantiles {
                    let point = |place| quantile_of(*quantile, &counts, place) / unit(of, true);
                    let mut labels = groups(&key);
                    labels.push(("p".to_owned(), Value::Float(*quantile)));
                    let mut key = key.clone();
                    key.push(Value::Float(*quantile));
                    let points = (0..grid.points).map(point).collect();
                    lines.insert(key, Line { labels, points, exemplars: Vec::new() });
                }
            }
        }
        function => {
            let (seconds, per) = match function {
                MetricFunction::Rate => (1.0, grid.step_ns as f64 / 1e9),
                MetricFunction::SumOverTime(of)
                | MetricFunction::AvgOverTime(of)
                | MetricFunction::MinOverTime(of)
                | MetricFunction::MaxOverTime(of) => (unit(of, false), 1.0),
                _ => (1.0, 1.0),
            };
            let is_mean = matches!(function, MetricFunction::AvgOverTime(_));
            for (key, column) in folded.series {
                let points: Vec<f64> = match column {
                    Column::Counts(counts) => counts.into_iter().map(|count| count as f64 / per).collect(),
                    Column::Sums(sums) => {
                        let point = |(count, sum): (u64, _)| match count {
                            0 => f64::NAN,
                            count if is_mean => {
                                tricord_promql::aggregate::ExactSum::mean(&sum, count) / seconds
                            }
                            _ => sum.value() / seconds,
                        };
                        sums.into_iter().map(point).collect()
                    }
                    Column::Least(values) | Column::Greatest(values) => {
                        values.into_iter().map(|value| value / seconds).collect()
                    }
                };
                let mut labels = groups(&key);
                if let (MetricFunction::HistogramOverTime(of), Some(Value::Int(power))) =
                    (function, key.last())
                {
                    let bucket = 2f64.powi(*power as i32) / unit(of, true);
                    labels.push(("__bucket".to_owned(), Value::Float(bucket)));
                } else if metric.by.is_empty() {
                    labels.push(("__name__".to_owned(), Value::text(function.name())));
                }
                lines.insert(key, Line { labels, points, exemplars: Vec::new() });
            }
            let is_count = matches!(function, MetricFunction::Rate | MetricFunction::CountOverTime);
            if is_count && lines.is_empty() && metric.by.is_empty() {
                let labels = vec![("__name__".to_owned(), Value::text(function.name()))];
                lines.insert(
                    Vec::new(),
                    Line { labels, points: vec![0.0; grid.points], exemplars: Vec::new() },
                );
            }
        }
    }
    for mut exemplar in chosen {
        if matches!(metric.function, MetricFunction::QuantileOverTime(..)) {
            // Remove the bucket, which is not part of a quantile series' key.
            exemplar.key.pop();
        }
        let mut of =
            lines.range_mut(exemplar.key.clone()..).filter(|(key, _)| key.starts_with(&exemplar.key));
        let Some((_, line)) = of.next() else { continue };
        exemplar.value = match exemplar.value {
            Some(value) => Some(value / measured(&metric.function).map_or(1.0, |of| unit(of, true))),
            None => grid.bucket_index(exemplar.time_ns).and_then(|place| line.points.get(place)).copied(),
        };
        line.exemplars.push(exemplar);
    }
    lines.into_values().collect()
}

fn measured(function: &MetricFunction) -> Option<&Attribute> {
    match function {
        MetricFunction::SumOverTime(of)
        | MetricFunction::AvgOverTime(of)
        | MetricFunction::MinOverTime(of)
        | MetricFunction::MaxOverTime(of)
        | MetricFunction::QuantileOverTime(of, _)
        | MetricFunction::HistogramOverTime(of) => Some(of),
        MetricFunction::Rate | MetricFunction::CountOverTime | MetricFunction::Compare(_) => None,
    }
}

/// Per-step counts by bucket. A bucket's key is the base-2 exponent of its upper bound.
type ByPower = BTreeMap<i64, Vec<u64>>;

/// Collects the buckets of each group.
fn by_power(folded: Folded) -> BTreeMap<Vec<Value<'static>>, ByPower> {
    let mut series: BTreeMap<Vec<Value<'static>>, ByPower> = BTreeMap::new();
    for (mut key, column) in folded.series {
        if let (Some(Value::Int(power)), Column::Counts(counts)) = (key.pop(), column) {
            series.entry(key).or_default().insert(power, counts);
        }
    }
    series
}

/// Estimates a quantile at one step, interpolating linearly between the exponents of a bucket's bounds.
fn quantile_of(quantile: f64, counts: &ByPower, place: usize) -> f64 {
    let at = |counts: &Vec<u64>| counts.get(place).copied().unwrap_or(0);
    let all: u64 = counts.values().map(at).sum();
    let wanted = ((quantile * all as f64).ceil() as u64).max(1);
    let mut below = 0;
    for (power, counts) in counts {
        let here = at(counts);
        if here > 0 && below + here >= wanted {
            let part = (wanted - below) as f64 / here as f64;
            return ((*power - 1) as f64 + part).exp2();
        }
        below += here;
    }
    0.0
}

/// Builds the result of `compare()`. For each attribute, separately for the selection and the baseline, it
/// has the most frequent values and the number of spans with that attribute.
fn compared(compare: &Compare, points: usize, folded: Folded) -> Vec<Line> {
    type Counted = Vec<(Value<'static>, Vec<u64>)>;
    let mut attributes: BTreeMap<(i64, String), Counted> = BTreeMap::new();
    for (key, column) in folded.series {
        if let (Ok([Value::Int(side), Value::Text(name), value]), Column::Counts(counts)) =
            (<[Value<'static>; 3]>::try_from(key), column)
        {
            attributes.entry((side, name.into_owned())).or_default().push((value, counts));
        }
    }
    let mut lines = Vec::new();
    for ((side, name), mut values) in attributes {
        let kind = if side == SELECTION { "selection" } else { "baseline" };
        let line = |kind: &str, value: Value<'static>, counts: Vec<u64>| Line {
            labels: vec![
                ("__meta_type".to_owned(), Value::Text(kind.to_owned().into())),
                (name.clone(), value),
            ],
            points: counts.into_iter().map(|count| count as f64).collect(),
            exemplars: Vec::new(),
        };
        let mut total = vec![0; points];
        for (_, counts) in &values {
            total.iter_mut().zip(counts).for_each(|(total, count)| *total += count);
        }
        values.sort_by(|(a, a_counts), (b, b_counts)| {
            b_counts.iter().sum::<u64>().cmp(&a_counts.iter().sum()).then_with(|| a.cmp(b))
        });
        values.truncate(compare.top);
        lines.extend(values.into_iter().map(|(value, counts)| line(kind, value, counts)));
        lines.push(line(&format!("{kind}_total"), Value::text("nil"), total));
    }
    lines
}
