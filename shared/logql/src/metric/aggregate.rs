//! Vector aggregations, such as `sum by (a) (…)`, `topk` and `sort`.

use std::collections::BTreeMap;

use tricord_model::allocation;
use tricord_series::{ExactSum, Moments, RankOrder, StepGrid};

use super::MetricSeries;
use crate::ast::{VectorAggregation, VectorOp};

/// A timestamp, the index of the series and the value.
type GroupSample = (i64, usize, f64);
/// The labels that the series of a group share.
type GroupLabels<'a> = Vec<&'a (String, String)>;

/// Aggregates `series`, which must be sorted by labels. The result is also sorted by labels, except for
/// `sort` and `sort_desc`.
pub(super) fn aggregate(
    agg: &VectorAggregation,
    steps: StepGrid,
    series: Vec<MetricSeries>,
) -> Vec<MetricSeries> {
    match agg.op {
        VectorOp::Sort | VectorOp::SortDesc => sort_by_value(series, agg.op, steps),
        VectorOp::Topk | VectorOp::ApproxTopk | VectorOp::Bottomk => select_top_k(agg, series),
        _ => {
            let reduce_group = |(labels, entries): (GroupLabels<'_>, Vec<GroupSample>)| {
                let labels = labels.into_iter().cloned().collect();
                let steps = entries.chunk_by(|a, b| a.0 == b.0);
                MetricSeries { labels, points: steps.map(|step| (step[0].0, reduce(agg.op, step))).collect() }
            };
            group_samples(agg, &series).into_iter().map(reduce_group).collect()
        }
    }
}

/// Returns the samples of each group, ordered by time and then by series index.
fn group_samples<'a>(
    agg: &VectorAggregation,
    series: &'a [MetricSeries],
) -> BTreeMap<GroupLabels<'a>, Vec<GroupSample>> {
    let mut groups: BTreeMap<GroupLabels<'a>, Vec<GroupSample>> = BTreeMap::new();
    for (series_index, member) in series.iter().enumerate() {
        let is_grouping_label =
            |name: &str| agg.grouping.as_ref().is_some_and(|grouping| grouping.retains_label(name));
        let labels = member.labels.iter().filter(|(name, _)| is_grouping_label(name)).collect();
        let entries = member.points.iter().map(|(time, value)| (*time, series_index, *value));
        allocation::charge(member.points.len() * size_of::<GroupSample>());
        groups.entry(labels).or_default().extend(entries);
    }
    // This sort is stable, and fast for input that consists of sorted runs.
    groups.values_mut().for_each(|entries| entries.sort_by_key(|(time, ..)| *time));
    groups
}

fn reduce(op: VectorOp, step: &[GroupSample]) -> f64 {
    let values = step.iter().map(|(.., value)| *value);
    let moments = || {
        let mut moments = Moments::default();
        values.clone().for_each(|value| moments.add(value));
        moments
    };
    let sum = || {
        let mut sum = ExactSum::default();
        values.clone().for_each(|value| sum.add(value));
        sum
    };
    match op {
        VectorOp::Sum => sum().value(),
        VectorOp::Avg => sum().mean(step.len() as u64),
        VectorOp::Min => values.reduce(f64::min).unwrap_or(f64::NAN),
        VectorOp::Max => values.reduce(f64::max).unwrap_or(f64::NAN),
        VectorOp::Stddev => moments().std_dev(),
        VectorOp::Stdvar => moments().variance(),
        _ => step.len() as f64,
    }
}

/// Keeps the top or bottom k series of each group at each step. Ties go to the series whose labels sort
/// first.
fn select_top_k(agg: &VectorAggregation, mut series: Vec<MetricSeries>) -> Vec<MetricSeries> {
    let k = agg.param.map_or(0, |k| usize::try_from(k).unwrap_or(usize::MAX));
    let ranking = RankOrder { descending: agg.op != VectorOp::Bottomk, signed_zeros: true };
    let mut selected_points: Vec<Vec<(i64, f64)>> = vec![Vec::new(); series.len()];
    for mut entries in group_samples(agg, &series).into_values() {
        for step in entries.chunk_by_mut(|a, b| a.0 == b.0) {
            let (selected, _) = ranking.split_top_k(step, k, |entry| entry.2, |a, b| a.1.cmp(&b.1));
            selected
                .iter()
                .for_each(|(time, series_index, value)| selected_points[*series_index].push((*time, *value)));
        }
    }
    series.iter_mut().zip(selected_points).for_each(|(member, points)| member.points = points);
    series.retain(|member| !member.points.is_empty());
    series
}

/// Sorts the result of an instant query by value. With several steps, the series remain sorted by labels.
fn sort_by_value(mut series: Vec<MetricSeries>, op: VectorOp, steps: StepGrid) -> Vec<MetricSeries> {
    if steps.points == 1 {
        let ranking = RankOrder { descending: op == VectorOp::SortDesc, signed_zeros: true };
        let value = |member: &MetricSeries| member.points.first().map_or(f64::NAN, |(_, value)| *value);
        series.sort_by(|a, b| ranking.compare(value(a), value(b)));
    }
    series
}
