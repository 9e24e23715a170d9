//! Binary operators: vector matching, arithmetic, comparisons and set operators.

use std::collections::BTreeMap;

use tricord_model::allocation;

use super::{EvalError, LabelPairs, MetricSeries, MetricValue, merge_equal_series};
use crate::ast::{Binary, BinaryOp, Side, VectorMatching};
use crate::operator::{apply, apply_to_scalars};

/// Applies a binary operator to its evaluated operands.
pub(super) fn eval_binary(
    expr: &Binary,
    left: MetricValue,
    right: MetricValue,
) -> Result<MetricValue, EvalError> {
    let map_values = |series: Vec<MetricSeries>, value: &dyn Fn(f64) -> Option<f64>| {
        let map_series = |mut member: MetricSeries| {
            member.points =
                member.points.into_iter().filter_map(|(time, x)| Some((time, value(x)?))).collect();
            (!member.points.is_empty()).then_some(member)
        };
        MetricValue::Series(series.into_iter().filter_map(map_series).collect())
    };
    match (left, right) {
        (MetricValue::Scalar(a), MetricValue::Scalar(b)) => {
            Ok(MetricValue::Scalar(apply_to_scalars(expr.op, a, b)))
        }
        (MetricValue::Series(series), MetricValue::Scalar(b)) => {
            Ok(map_values(series, &|a| apply(expr.op, expr.return_bool, a, b, a)))
        }
        (MetricValue::Scalar(a), MetricValue::Series(series)) => {
            Ok(map_values(series, &|b| apply(expr.op, expr.return_bool, a, b, b)))
        }
        (MetricValue::Series(left), MetricValue::Series(right)) => match expr.op {
            BinaryOp::And | BinaryOp::Or | BinaryOp::Unless => {
                Ok(MetricValue::Series(eval_set_operator(expr, left, right)))
            }
            _ => eval_vector_matching(expr, &left, &right).map(MetricValue::Series),
        },
    }
}

/// Returns the labels that vector matching compares.
fn signature(labels: &LabelPairs, matching: Option<&VectorMatching>) -> LabelPairs {
    let is_matching_label =
        |name: &String| matching.is_none_or(|matching| matching.labels.contains(name) == matching.on);
    labels.iter().filter(|(name, _)| is_matching_label(name)).cloned().collect()
}

fn group_by_signature<'s>(
    series: &'s [MetricSeries],
    matching: Option<&VectorMatching>,
) -> BTreeMap<LabelPairs, Vec<&'s MetricSeries>> {
    let mut groups: BTreeMap<LabelPairs, Vec<&MetricSeries>> = BTreeMap::new();
    for member in series {
        allocation::checkpoint();
        groups.entry(signature(&member.labels, matching)).or_default().push(member);
    }
    groups
}

/// Returns the sorted timestamps at which any series in `group` has a value.
fn sample_times(group: &[&MetricSeries]) -> Vec<i64> {
    let mut times: Vec<i64> =
        group.iter().flat_map(|member| member.points.iter().map(|(time, _)| *time)).collect();
    times.sort_unstable();
    times.dedup();
    times
}

/// Evaluates `and`, `or` or `unless`. Each sample is kept or dropped depending on whether the other side has
/// a matching sample at the same time.
fn eval_set_operator(expr: &Binary, left: Vec<MetricSeries>, right: Vec<MetricSeries>) -> Vec<MetricSeries> {
    let matching = expr.matching.as_ref();
    let filter_by = |other_side: &[MetricSeries], mut candidates: Vec<MetricSeries>, keep_matched: bool| {
        let partners: BTreeMap<LabelPairs, Vec<i64>> = group_by_signature(other_side, matching)
            .into_iter()
            .map(|(key, group)| (key, sample_times(&group)))
            .collect();
        for member in &mut candidates {
            let partners = partners.get(&signature(&member.labels, matching)).map_or(&[][..], Vec::as_slice);
            member.points.retain(|(time, _)| partners.binary_search(time).is_ok() == keep_matched);
        }
        candidates.retain(|member| !member.points.is_empty());
        candidates
    };
    match expr.op {
        BinaryOp::Or => {
            let mut all = filter_by(&left, right, false);
            all.splice(0..0, left);
            merge_equal_series(all)
        }
        op => filter_by(&right, left, op == BinaryOp::And),
    }
}

/// Evaluates an arithmetic or comparison operator between two vectors.
fn eval_vector_matching(
    expr: &Binary,
    left: &[MetricSeries],
    right: &[MetricSeries],
) -> Result<Vec<MetricSeries>, EvalError> {
    let matching = expr.matching.as_ref();
    let group = matching.and_then(|matching| matching.group.as_ref());
    let swapped = group.is_some_and(|(side, _)| *side == Side::Right);
    let (many_side, one_side) = if swapped { (right, left) } else { (left, right) };
    let one_side_groups = group_by_signature(one_side, matching);
    let mut results = Vec::new();
    let one_side_name = if swapped { "left" } else { "right" };
    let partners: BTreeMap<LabelPairs, Vec<(i64, f64, &MetricSeries)>> = one_side_groups
        .into_iter()
        .map(|(key, group)| Ok((key, unique_samples_by_time(&group, one_side_name)?)))
        .collect::<Result<_, EvalError>>()?;
    for (key, many_group) in group_by_signature(many_side, matching) {
        let Some(partners) = partners.get(&key) else { continue };
        for series in many_group {
            allocation::checkpoint();
            for (time, value) in &series.points {
                let Ok(index) = partners.binary_search_by_key(time, |(time, ..)| *time) else { continue };
                let (_, partner_value, partner) = partners[index];
                let (a, b) = if swapped { (partner_value, *value) } else { (*value, partner_value) };
                let Some(value) = apply(expr.op, expr.return_bool, a, b, a) else { continue };
                let labels = match group {
                    None => key.clone(),
                    Some((_, included)) => with_included_labels(&series.labels, &partner.labels, included),
                };
                push_point(&mut results, labels, (*time, value));
            }
        }
    }
    let results = merge_equal_series(results);
    // Any remaining series with equal labels have samples at the same time.
    if results.windows(2).any(|pair| pair[0].labels == pair[1].labels) {
        let message = match group {
            None => {
                "multiple series match one series; use group_left or group_right for many-to-one matching"
            }
            Some(_) => {
                "multiple results have the same labels; the grouping labels must make each result unique"
            }
        };
        return Err(EvalError::Matching(message.to_owned()));
    }
    Ok(results)
}

/// Returns the samples of a match group on the "one" side, sorted by time. Fails if two have the same
/// timestamp.
fn unique_samples_by_time<'s>(
    group: &[&'s MetricSeries],
    side: &str,
) -> Result<Vec<(i64, f64, &'s MetricSeries)>, EvalError> {
    let values = |member: &&'s MetricSeries| {
        let member = *member;
        allocation::checkpoint();
        member.points.iter().map(move |(time, value)| (*time, *value, member))
    };
    let mut points: Vec<_> = group.iter().flat_map(values).collect();
    points.sort_by_key(|(time, ..)| *time);
    if let Some(pair) = points.windows(2).find(|pair| pair[0].0 == pair[1].0) {
        return Err(EvalError::Matching(format!(
            "multiple series on the {side} side have the same matching labels: {:?} and {:?}",
            pair[0].2.labels, pair[1].2.labels
        )));
    }
    Ok(points)
}

/// Returns `labels` with the `included` labels copied from the matched series.
fn with_included_labels(labels: &LabelPairs, partner: &LabelPairs, included: &[String]) -> LabelPairs {
    let mut labels = labels.clone();
    for name in included {
        labels.retain(|(existing, _)| existing != name);
        labels.extend(
            partner.iter().filter(|(partner_name, value)| partner_name == name && !value.is_empty()).cloned(),
        );
    }
    labels.sort_unstable();
    labels
}

fn push_point(results: &mut Vec<MetricSeries>, labels: LabelPairs, point: (i64, f64)) {
    match results.last_mut() {
        Some(last)
            if last.labels == labels && last.points.last().is_some_and(|(time, _)| *time < point.0) =>
        {
            last.points.push(point);
        }
        _ => results.push(MetricSeries { labels, points: vec![point] }),
    }
}
