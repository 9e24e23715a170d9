//! Binary operators: vector matching, arithmetic, comparisons and set operators.

use std::collections::BTreeMap;

use super::{EvalError, Labels, Series, Value, join_equal};
use crate::ast::{Binary, BinaryOp, Matching, Side};
use crate::operator::{apply, of_numbers};

/// Applies a binary operator to its evaluated operands.
pub(super) fn binary(expr: &Binary, left: Value, right: Value) -> Result<Value, EvalError> {
    let over = |series: Vec<Series>, value: &dyn Fn(f64) -> Option<f64>| {
        let apply = |mut one: Series| {
            one.points = one.points.into_iter().filter_map(|(time, x)| Some((time, value(x)?))).collect();
            (!one.points.is_empty()).then_some(one)
        };
        Value::Series(series.into_iter().filter_map(apply).collect())
    };
    match (left, right) {
        (Value::Scalar(a), Value::Scalar(b)) => Ok(Value::Scalar(of_numbers(expr.op, a, b))),
        (Value::Series(series), Value::Scalar(b)) => {
            Ok(over(series, &|a| apply(expr.op, expr.return_bool, a, b, a)))
        }
        (Value::Scalar(a), Value::Series(series)) => {
            Ok(over(series, &|b| apply(expr.op, expr.return_bool, a, b, b)))
        }
        (Value::Series(left), Value::Series(right)) => match expr.op {
            BinaryOp::And | BinaryOp::Or | BinaryOp::Unless => Ok(Value::Series(set(expr, left, right))),
            _ => matched(expr, &left, &right).map(Value::Series),
        },
    }
}

/// Returns the labels that vector matching compares.
fn signature(labels: &Labels, matching: Option<&Matching>) -> Labels {
    let counts =
        |name: &String| matching.is_none_or(|matching| matching.labels.contains(name) == matching.on);
    labels.iter().filter(|(name, _)| counts(name)).cloned().collect()
}

fn by_signature<'s>(series: &'s [Series], matching: Option<&Matching>) -> BTreeMap<Labels, Vec<&'s Series>> {
    let mut groups: BTreeMap<Labels, Vec<&Series>> = BTreeMap::new();
    for one in series {
        groups.entry(signature(&one.labels, matching)).or_default().push(one);
    }
    groups
}

/// Returns the sorted timestamps at which any series in `group` has a value.
fn times(group: &[&Series]) -> Vec<i64> {
    let mut times: Vec<i64> = group.iter().flat_map(|one| one.points.iter().map(|(time, _)| *time)).collect();
    times.sort_unstable();
    times.dedup();
    times
}

/// Evaluates `and`, `or` or `unless`. Each sample is kept or dropped depending on whether the other side has
/// a matching sample at the same time.
fn set(expr: &Binary, left: Vec<Series>, right: Vec<Series>) -> Vec<Series> {
    let matching = expr.matching.as_ref();
    let judged_by = |judges: &[Series], mut kept: Vec<Series>, when: bool| {
        let partners: BTreeMap<Labels, Vec<i64>> =
            by_signature(judges, matching).into_iter().map(|(key, group)| (key, times(&group))).collect();
        for one in &mut kept {
            let partners = partners.get(&signature(&one.labels, matching)).map_or(&[][..], Vec::as_slice);
            one.points.retain(|(time, _)| partners.binary_search(time).is_ok() == when);
        }
        kept.retain(|one| !one.points.is_empty());
        kept
    };
    match expr.op {
        BinaryOp::Or => {
            let mut all = judged_by(&left, right, false);
            all.splice(0..0, left);
            join_equal(all)
        }
        op => judged_by(&right, left, op == BinaryOp::And),
    }
}

/// Evaluates an arithmetic or comparison operator between two vectors.
fn matched(expr: &Binary, left: &[Series], right: &[Series]) -> Result<Vec<Series>, EvalError> {
    let matching = expr.matching.as_ref();
    let group = matching.and_then(|matching| matching.group.as_ref());
    let swapped = group.is_some_and(|(side, _)| *side == Side::Right);
    let (many, one) = if swapped { (right, left) } else { (left, right) };
    let ones = by_signature(one, matching);
    let mut results = Vec::new();
    let sides = if swapped { "left" } else { "right" };
    let partners: BTreeMap<Labels, Vec<(i64, f64, &Series)>> = ones
        .into_iter()
        .map(|(key, group)| Ok((key, unique(&group, sides)?)))
        .collect::<Result<_, EvalError>>()?;
    for (key, group_of_many) in by_signature(many, matching) {
        let Some(partners) = partners.get(&key) else { continue };
        for series in group_of_many {
            for (time, value) in &series.points {
                let Ok(at) = partners.binary_search_by_key(time, |(time, ..)| *time) else { continue };
                let (_, other, partner) = partners[at];
                let (a, b) = if swapped { (other, *value) } else { (*value, other) };
                let Some(value) = apply(expr.op, expr.return_bool, a, b, a) else { continue };
                let labels = match group {
                    None => key.clone(),
                    Some((_, included)) => with_included(&series.labels, &partner.labels, included),
                };
                push(&mut results, labels, (*time, value));
            }
        }
    }
    let results = join_equal(results);
    // Any remaining series with equal labels have samples at the same time.
    if results.windows(2).any(|pair| pair[0].labels == pair[1].labels) {
        let hint = match group {
            None => "many series match one: say so with group_left or group_right",
            Some(_) => "several results have the same labels: the labels of a group must tell them apart",
        };
        return Err(EvalError::Matching(hint.to_owned()));
    }
    Ok(results)
}

/// Returns the samples of a match group on the "one" side, sorted by time. Fails if two have the same
/// timestamp.
fn unique<'s>(group: &[&'s Series], side: &str) -> Result<Vec<(i64, f64, &'s Series)>, EvalError> {
    let values = |one: &&'s Series| {
        let one = *one;
        one.points.iter().map(move |(time, value)| (*time, *value, one))
    };
    let mut points: Vec<_> = group.iter().flat_map(values).collect();
    points.sort_by_key(|(time, ..)| *time);
    if let Some(pair) = points.windows(2).find(|pair| pair[0].0 == pair[1].0) {
        return Err(EvalError::Matching(format!(
            "several series on the {side} side match the same labels: {:?} and {:?}",
            pair[0].2.labels, pair[1].2.labels
        )));
    }
    Ok(points)
}

/// Returns `labels` with the `included` labels copied from the matched series.
fn with_included(labels: &Labels, partner: &Labels, included: &[String]) -> Labels {
    let mut labels = labels.clone();
    for name in included {
        labels.retain(|(own, _)| own != name);
        labels.extend(partner.iter().filter(|(other, value)| other == name && !value.is_empty()).cloned());
    }
    labels.sort_unstable();
    labels
}

fn push(results: &mut Vec<Series>, labels: Labels, point: (i64, f64)) {
    match results.last_mut() {
        Some(last)
            if last.labels == labels && last.points.last().is_some_and(|(time, _)| *time < point.0) =>
        {
            last.points.push(point);
        }
        _ => results.push(Series { labels, points: vec![point] }),
    }
}
