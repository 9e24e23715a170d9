//! The second stage of a metrics query: arithmetic, filters, `topk` and `bottomk` on finished series.

use std::collections::BTreeMap;

use tricord_model::allocation;
use tricord_series::RankOrder;

use super::TimeSeries;
use crate::ast::{Metric, Op, SecondStage, Series};
use crate::value::Value;

/// Evaluates a metrics expression. Calls `evaluate_metric` for each metrics function in it, from left to
/// right.
///
/// # Errors
/// Returns the first error from `evaluate_metric`.
pub fn evaluate<E>(
    expr: &Series,
    evaluate_metric: &mut impl FnMut(&Metric) -> Result<Vec<TimeSeries>, E>,
) -> Result<Vec<TimeSeries>, E> {
    match evaluate_operand(expr, evaluate_metric)? {
        SeriesOperand::Series(series_list) => Ok(series_list),
        SeriesOperand::Number(_) => Ok(Vec::new()),
    }
}

enum SeriesOperand {
    Series(Vec<TimeSeries>),
    Number(f64),
}

fn evaluate_operand<E>(
    expr: &Series,
    evaluate_metric: &mut impl FnMut(&Metric) -> Result<Vec<TimeSeries>, E>,
) -> Result<SeriesOperand, E> {
    Ok(match expr {
        Series::Of(metric) => SeriesOperand::Series(evaluate_metric(metric)?),
        Series::Number(number) => SeriesOperand::Number(*number),
        Series::Second(inner, stage) => match evaluate_operand(inner, evaluate_metric)? {
            SeriesOperand::Series(mut series_list) => {
                apply_stage(stage, &mut series_list);
                SeriesOperand::Series(series_list)
            }
            number => number,
        },
        Series::Binary(op, left, right) => {
            let (left, right) =
                (evaluate_operand(left, evaluate_metric)?, evaluate_operand(right, evaluate_metric)?);
            match (left, right) {
                (SeriesOperand::Number(left), SeriesOperand::Number(right)) => {
                    SeriesOperand::Number(apply_operator(*op, left, right))
                }
                (SeriesOperand::Series(series_list), SeriesOperand::Number(number)) => {
                    SeriesOperand::Series(map_points(series_list, |value| apply_operator(*op, value, number)))
                }
                (SeriesOperand::Number(number), SeriesOperand::Series(series_list)) => {
                    SeriesOperand::Series(map_points(series_list, |value| apply_operator(*op, number, value)))
                }
                (SeriesOperand::Series(left), SeriesOperand::Series(right)) => {
                    SeriesOperand::Series(join_series(*op, left, right))
                }
            }
        }
    })
}

/// Applies an arithmetic operator. A result that is not finite becomes NaN, which marks a missing point.
fn apply_operator(op: Op, left: f64, right: f64) -> f64 {
    let number = op.arithmetic().map_or(f64::NAN, |arithmetic| arithmetic.apply(left, right));
    if number.is_finite() { number } else { f64::NAN }
}

fn map_points(mut series_list: Vec<TimeSeries>, compute: impl Fn(f64) -> f64) -> Vec<TimeSeries> {
    for series in &mut series_list {
        series.points.iter_mut().for_each(|value| *value = compute(*value));
    }
    series_list
}

/// Returns the labels on which series are matched: all except `__name__`.
fn matching_labels(series: &TimeSeries) -> BTreeMap<&str, &Value<'static>> {
    series
        .labels
        .iter()
        .filter(|(name, _)| name != "__name__")
        .map(|(name, value)| (name.as_str(), value))
        .collect()
}

/// Applies `op` to pairs of series with equal labels. If one side is a single series without labels, it is
/// paired with every series of the other side.
fn join_series(op: Op, left: Vec<TimeSeries>, right: Vec<TimeSeries>) -> Vec<TimeSeries> {
    let is_unlabeled =
        |series_list: &[TimeSeries]| matches!(series_list, [series] if matching_labels(series).is_empty());
    let combine = |label_source: &TimeSeries, left: &TimeSeries, right: &TimeSeries| {
        allocation::checkpoint();
        let points =
            left.points.iter().zip(&right.points).map(|(left, right)| apply_operator(op, *left, *right));
        TimeSeries { labels: label_source.labels.clone(), points: points.collect(), exemplars: Vec::new() }
    };
    let mut series_list = match (is_unlabeled(&left), is_unlabeled(&right)) {
        (_, true) => left.iter().map(|series| combine(series, series, &right[0])).collect(),
        (true, false) => right.iter().map(|series| combine(series, &left[0], series)).collect(),
        (false, false) => {
            let right_by_labels: BTreeMap<_, &TimeSeries> =
                right.iter().map(|series| (matching_labels(series), series)).collect();
            let joined = left.iter().filter_map(|series| {
                Some(combine(series, series, right_by_labels.get(&matching_labels(series))?))
            });
            joined.collect::<Vec<_>>()
        }
    };
    series_list.retain(|series| series.points.iter().any(|value| !value.is_nan()));
    series_list
}

fn apply_stage(stage: &SecondStage, series_list: &mut Vec<TimeSeries>) {
    match stage {
        SecondStage::Filter(op, threshold) => {
            let passes =
                |value: f64| op.comparison().is_some_and(|comparison| comparison.holds(&value, threshold));
            for series in &mut *series_list {
                series.points.iter_mut().filter(|value| !passes(**value)).for_each(|value| *value = f64::NAN);
            }
        }
        SecondStage::TopK(count) => keep_top_k(series_list, *count, true),
        SecondStage::BottomK(count) => keep_top_k(series_list, *count, false),
    }
    series_list.retain(|series| series.points.iter().any(|value| !value.is_nan()));
}

/// Keeps the `k` largest or smallest values at each point and replaces the others with NaN.
///
/// Ties go to the labels that sort first in `topk`, and to those that sort last in `bottomk`.
fn keep_top_k(series_list: &mut [TimeSeries], k: usize, descending: bool) {
    let ranking = RankOrder { descending, signed_zeros: true };
    let points = series_list.iter().map(|series| series.points.len()).max().unwrap_or(0);
    let mut candidates: Vec<usize> = Vec::with_capacity(series_list.len());
    for point in 0..points {
        let value = |index: &usize| series_list[*index].points[point];
        let tie_break = |a: &usize, b: &usize| {
            let by_labels = series_list[*a].labels.cmp(&series_list[*b].labels);
            let by_labels = if descending { by_labels } else { by_labels.reverse() };
            by_labels.then(a.cmp(b))
        };
        candidates.clear();
        candidates.extend((0..series_list.len()).filter(|index| !value(index).is_nan()));
        let (_, dropped) = ranking.split_top_k(&mut candidates, k, value, tie_break);
        dropped.iter().for_each(|index| series_list[*index].points[point] = f64::NAN);
    }
}
