//! The second stage of a metrics query: arithmetic, filters, `topk` and `bottomk` on finished series.

use std::collections::BTreeMap;

use tricord_series::Ranking;

use super::Line;
use crate::ast::{Metric, Op, Second, Series};
use crate::value::Value;

/// Evaluates a metrics expression. Calls `evaluate_metric` for each metrics function in it, from left to
/// right.
///
/// # Errors
/// Returns the first error from `evaluate_metric`.
pub fn evaluate<E>(
    series: &Series,
    of: &mut impl FnMut(&Metric) -> Result<Vec<Line>, E>,
) -> Result<Vec<Line>, E> {
    match evaluated(series, of)? {
        Side::Lines(lines) => Ok(lines),
        Side::Number(_) => Ok(Vec::new()),
    }
}

enum Side {
    Lines(Vec<Line>),
    Number(f64),
}

fn evaluated<E>(series: &Series, of: &mut impl FnMut(&Metric) -> Result<Vec<Line>, E>) -> Result<Side, E> {
    Ok(match series {
        Series::Of(metric) => Side::Lines(of(metric)?),
        Series::Number(number) => Side::Number(*number),
        Series::Second(inner, second) => match evaluated(inner, of)? {
            Side::Lines(mut lines) => {
                apply(second, &mut lines);
                Side::Lines(lines)
            }
            number => number,
        },
        Series::Binary(op, left, right) => {
            let (left, right) = (evaluated(left, of)?, evaluated(right, of)?);
            match (left, right) {
                (Side::Number(left), Side::Number(right)) => Side::Number(computed(*op, left, right)),
                (Side::Lines(lines), Side::Number(number)) => {
                    Side::Lines(each(lines, |value| computed(*op, value, number)))
                }
                (Side::Number(number), Side::Lines(lines)) => {
                    Side::Lines(each(lines, |value| computed(*op, number, value)))
                }
                (Side::Lines(left), Side::Lines(right)) => Side::Lines(joined(*op, left, right)),
            }
        }
    })
}

/// Applies an arithmetic operator. A result that is not finite becomes NaN, which marks a missing point.
fn computed(op: Op, left: f64, right: f64) -> f64 {
    let number = op.arithmetic().map_or(f64::NAN, |arithmetic| arithmetic.apply(left, right));
    if number.is_finite() { number } else { f64::NAN }
}

fn each(mut lines: Vec<Line>, compute: impl Fn(f64) -> f64) -> Vec<Line> {
    for line in &mut lines {
        line.points.iter_mut().for_each(|value| *value = compute(*value));
    }
    lines
}

/// Returns the labels on which series are matched: all except `__name__`.
fn labels(line: &Line) -> BTreeMap<&str, &Value<'static>> {
    line.labels
        .iter()
        .filter(|(name, _)| name != "__name__")
        .map(|(name, value)| (name.as_str(), value))
        .collect()
}

/// Applies `op` to pairs of series with equal labels. If one side is a single series without labels, it is
/// paired with every series of the other side.
fn joined(op: Op, left: Vec<Line>, right: Vec<Line>) -> Vec<Line> {
    let is_plain = |lines: &[Line]| matches!(lines, [line] if labels(line).is_empty());
    let pair = |named: &Line, left: &Line, right: &Line| {
        let points = left.points.iter().zip(&right.points).map(|(left, right)| computed(op, *left, *right));
        Line { labels: named.labels.clone(), points: points.collect(), exemplars: Vec::new() }
    };
    let mut lines = match (is_plain(&left), is_plain(&right)) {
        (_, true) => left.iter().map(|line| pair(line, line, &right[0])).collect(),
        (true, false) => right.iter().map(|line| pair(line, &left[0], line)).collect(),
        (false, false) => {
            let known: BTreeMap<_, &Line> = right.iter().map(|line| (labels(line), line)).collect();
            let found = left.iter().filter_map(|line| Some(pair(line, line, known.get(&labels(line))?)));
            found.collect::<Vec<_>>()
        }
    };
    lines.retain(|line| line.points.iter().any(|value| !value.is_nan()));
    lines
}

fn apply(second: &Second, lines: &mut Vec<Line>) {
    match second {
        Second::Filter(op, with) => {
            let holds = |value: f64| op.comparison().is_some_and(|comparison| comparison.holds(&value, with));
            for line in &mut *lines {
                line.points.iter_mut().filter(|value| !holds(**value)).for_each(|value| *value = f64::NAN);
            }
        }
        Second::TopK(count) => keep_top_k(lines, *count, true),
        Second::BottomK(count) => keep_top_k(lines, *count, false),
    }
    lines.retain(|line| line.points.iter().any(|value| !value.is_nan()));
}

/// Keeps the `k` largest or smallest values at each point and replaces the others with NaN.
///
/// Ties go to the labels that sort first in `topk`, and to those that sort last in `bottomk`.
fn keep_top_k(lines: &mut [Line], k: usize, descending: bool) {
    let ranking = Ranking { descending, signed_zeros: true };
    let points = lines.iter().map(|line| line.points.len()).max().unwrap_or(0);
    let mut candidates: Vec<usize> = Vec::with_capacity(lines.len());
    for point in 0..points {
        let value = |line: &usize| lines[*line].points[point];
        let tie_break = |a: &usize, b: &usize| {
            let by_labels = lines[*a].labels.cmp(&lines[*b].labels);
            let by_labels = if descending { by_labels } else { by_labels.reverse() };
            by_labels.then(a.cmp(b))
        };
        candidates.clear();
        candidates.extend((0..lines.len()).filter(|line| !value(line).is_nan()));
        let (_, dropped) = ranking.split_top_k(&mut candidates, k, value, tie_break);
        dropped.iter().for_each(|line| lines[*line].points[point] = f64::NAN);
    }
}
