//! Vector aggregations, such as `sum by (a) (…)`, `topk` and `sort`.

use std::collections::BTreeMap;

use tricord_promql::aggregate::{ExactSum, Moments};
use tricord_series::{Ranking, StepGrid};

use super::{Labels, Series};
use crate::ast::{VectorAggregation, VectorOp};

/// A timestamp, the index of the series and the value.
type Entry = (i64, usize, f64);

/// Aggregates `series`, which must be sorted by labels. The result is also sorted by labels, except for
/// `sort` and `sort_desc`.
pub(super) fn aggregate(agg: &VectorAggregation, steps: StepGrid, series: Vec<Series>) -> Vec<Series> {
    match agg.op {
        VectorOp::Sort | VectorOp::SortDesc => sort(series, agg.op, steps),
        VectorOp::Topk | VectorOp::ApproxTopk | VectorOp::Bottomk => select(agg, series),
        _ => {
            let fold = |(labels, entries): (Labels, Vec<Entry>)| {
                let steps = entries.chunk_by(|a, b| a.0 == b.0);
                Series { labels, points: steps.map(|step| (step[0].0, reduce(agg.op, step))).collect() }
            };
            groups(agg, &series).into_iter().map(fold).collect()
        }
    }
}

/// Returns the samples of each group, ordered by time and then by series index.
fn groups(agg: &VectorAggregation, series: &[Series]) -> BTreeMap<Labels, Vec<Entry>> {
    let mut groups: BTreeMap<Labels, Vec<Entry>> = BTreeMap::new();
    for (place, one) in series.iter().enumerate() {
        let keeps = |name: &str| agg.grouping.as_ref().is_some_and(|grouping| grouping.keeps(name));
        let labels = one.labels.iter().filter(|(name, _)| keeps(name)).cloned().collect();
        let entries = one.points.iter().map(|(time, value)| (*time, place, *value));
        groups.entry(labels).or_default().extend(entries);
    }
    // This sort is stable, and fast for input that consists of sorted runs.
    groups.values_mut().for_each(|entries| entries.sort_by_key(|(time, ..)| *time));
    groups
}

fn reduce(op: VectorOp, step: &[Entry]) -> f64 {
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
        VectorOp::Stddev => moments().deviation(),
        VectorOp::Stdvar => moments().variance(),
        _ => step.len() as f64,
    }
}

/// Keeps the top or bottom k series of each group at each step. Ties go to the series whose labels sort
/// first.
fn select(agg: &VectorAggregation, mut series: Vec<Series>) -> Vec<Series> {
    let wanted = agg.param.map_or(0, |wanted| usize::try_from(wanted).unwrap_or(usize::MAX));
    let ranking = Ranking { descending: agg.op != VectorOp::Bottomk, signed_zeros: true };
    let mut kept: Vec<Vec<(i64, f64)>> = vec![Vec::new(); series.len()];
    for mut entries in groups(agg, &series).into_values() {
        for step in entries.chunk_by_mut(|a, b| a.0 == b.0) {
            let (selected, _) = ranking.split_top_k(step, wanted, |entry| entry.2, |a, b| a.1.cmp(&b.1));
            selected.iter().for_each(|(time, place, value)| kept[*place].push((*time, *value)));
        }
    }
    series.iter_mut().zip(kept).for_each(|(one, points)| one.points = points);
    series.retain(|one| !one.points.is_empty());
    series
}

/// Sorts the result of an instant query by value. With several steps, the series remain sorted by labels.
fn sort(mut series: Vec<Series>, op: VectorOp, steps: StepGrid) -> Vec<Series> {
    if steps.points == 1 {
        let ranking = Ranking { descending: op == VectorOp::SortDesc, signed_zeros: true };
        let value = |one: &Series| one.points.first().map_or(f64::NAN, |(_, value)| *value);
        series.sort_by(|a, b| ranking.compare(value(a), value(b)));
    }
    series
}
