//! Evaluates the operators above the range aggregations of a query.

use tricord_model::{MatchOp, Matcher, allocation, compile_anchored, expand_template};
use tricord_series::StepGrid;

use super::aggregate::aggregate;
use super::binary::eval_binary;
use super::partial_series::PartialSeries;
use super::windows::finalize_series;
use super::{EvalError, LabelPairs, MetricSeries, MetricValue};
use crate::ast::{LabelReplace, LogExpr, MetricExpr, VectorOp};

/// Evaluates a metric expression. `partials` has one entry, merged across all shards, for each of the
/// expression's [`pushed_aggregations`](super::pushed_aggregations).
///
/// # Errors
/// Returns an [`EvalError`] if vector matching fails or an operand is invalid.
pub fn evaluate(
    expr: &MetricExpr,
    steps: StepGrid,
    partials: Vec<PartialSeries>,
) -> Result<MetricValue, EvalError> {
    let value = eval_expr(expr, steps, &mut partials.into_iter())?;
    let is_sorted_by_value =
        matches!(expr, MetricExpr::Vector(agg) if matches!(agg.op, VectorOp::Sort | VectorOp::SortDesc));
    Ok(match value {
        MetricValue::Series(series) if !is_sorted_by_value => MetricValue::Series(merge_equal_series(series)),
        value => value,
    })
}

fn eval_expr(
    expr: &MetricExpr,
    steps: StepGrid,
    partials: &mut impl Iterator<Item = PartialSeries>,
) -> Result<MetricValue, EvalError> {
    match expr {
        MetricExpr::Number(number) => Ok(MetricValue::Scalar(*number)),
        MetricExpr::VectorOf(number) => {
            let points = steps.times().map(|time| (time, *number)).collect();
            Ok(MetricValue::Series(vec![MetricSeries { labels: Vec::new(), points }]))
        }
        MetricExpr::Range(range) => {
            let partial = partials.next().unwrap_or_default();
            Ok(MetricValue::Series(finalize_series(range, steps, &partial)))
        }
        MetricExpr::Vector(agg) => {
            let series = expect_series(eval_expr(&agg.expr, steps, partials)?)?;
            Ok(MetricValue::Series(aggregate(agg, steps, series)))
        }
        MetricExpr::LabelReplace(replace) => {
            let series = expect_series(eval_expr(&replace.expr, steps, partials)?)?;
            eval_label_replace(replace, series).map(MetricValue::Series)
        }
        MetricExpr::Binary(expr) => {
            let left = eval_expr(&expr.left, steps, partials)?;
            let right = eval_expr(&expr.right, steps, partials)?;
            eval_binary(expr, left, right)
        }
    }
}

fn expect_series(value: MetricValue) -> Result<Vec<MetricSeries>, EvalError> {
    match value {
        MetricValue::Series(series) => Ok(series),
        MetricValue::Scalar(_) => Err(EvalError::Data("expected a vector, got a scalar".to_owned())),
    }
}

/// Sorts series by labels, and merges series with equal labels unless they have samples at the same time.
#[must_use]
pub fn merge_equal_series(mut series: Vec<MetricSeries>) -> Vec<MetricSeries> {
    series.sort_by(|a, b| a.labels.cmp(&b.labels));
    let mut merged: Vec<MetricSeries> = Vec::with_capacity(series.len());
    for current in series {
        match merged.last_mut().filter(|last| last.labels == current.labels) {
            None => merged.push(current),
            Some(last) => {
                let mut points = [last.points.as_slice(), &current.points].concat();
                points.sort_by_key(|(time, _)| *time);
                if points.windows(2).any(|pair| pair[0].0 == pair[1].0) {
                    merged.push(current);
                } else {
                    last.points = points;
                }
            }
        }
    }
    merged
}

fn eval_label_replace(
    replace: &LabelReplace,
    mut series: Vec<MetricSeries>,
) -> Result<Vec<MetricSeries>, EvalError> {
    let regex = compile_anchored(&replace.regex).map_err(|error| EvalError::Data(error.to_string()))?;
    let mut captures = regex.create_captures();
    for current in &mut series {
        allocation::checkpoint();
        let source = current.labels.iter().find(|(name, _)| *name == replace.src);
        let text = source.map_or("", |(_, value)| value.as_str());
        tricord_model::search_checkpoint(&regex, text);
        regex.captures(text, &mut captures);
        if captures.is_match() {
            let value = expand_template(&replace.replacement, &regex, &captures, text);
            current.labels.retain(|(name, _)| *name != replace.dst);
            if !value.is_empty() {
                current.labels.push((replace.dst.clone(), value));
                current.labels.sort_unstable();
            }
        }
    }
    series.sort_by(|a, b| a.labels.cmp(&b.labels));
    Ok(series)
}

impl LogExpr {
    /// Returns the labels whose values the selector determines: each has an equality matcher and no other
    /// matcher.
    pub(super) fn fixed_labels(&self) -> LabelPairs {
        let is_only_matcher =
            |matcher: &&Matcher| self.matchers.iter().filter(|other| other.name == matcher.name).count() == 1;
        let equal = self.matchers.iter().filter(|matcher| matcher.op == MatchOp::Equal);
        let mut labels: LabelPairs = equal
            .filter(is_only_matcher)
            .map(|matcher| (matcher.name.clone(), matcher.value.clone()))
            .collect();
        labels.sort_unstable();
        labels
    }
}
