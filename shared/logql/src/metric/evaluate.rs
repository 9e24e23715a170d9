//! Evaluates the operators above the range aggregations of a query.

use tricord_model::{MatchOp, Matcher, compile_anchored};
use tricord_promql::eval::expand;
use tricord_series::StepGrid;

use super::aggregate::aggregate;
use super::binary::binary;
use super::folded::Folded;
use super::windows::series_of;
use super::{EvalError, Labels, Series, Value};
use crate::ast::{LabelReplace, LogExpr, MetricExpr, VectorOp};

/// Evaluates a metric expression. `partials` has one entry, merged across all shards, for each of the
/// expression's [`pushed_aggregations`](super::pushed_aggregations).
///
/// # Errors
/// Returns an [`EvalError`] if vector matching fails or an operand is invalid.
pub fn evaluate(expr: &MetricExpr, steps: StepGrid, parts: Vec<Folded>) -> Result<Value, EvalError> {
    let value = value_of(expr, steps, &mut parts.into_iter())?;
    let by_value =
        matches!(expr, MetricExpr::Vector(agg) if matches!(agg.op, VectorOp::Sort | VectorOp::SortDesc));
    Ok(match value {
        Value::Series(series) if !by_value => Value::Series(join_equal(series)),
        value => value,
    })
}

fn value_of(
    expr: &MetricExpr,
    steps: StepGrid,
    parts: &mut impl Iterator<Item = Folded>,
) -> Result<Value, EvalError> {
    match expr {
        MetricExpr::Number(number) => Ok(Value::Scalar(*number)),
        MetricExpr::VectorOf(number) => {
            let points = steps.times().map(|time| (time, *number)).collect();
            Ok(Value::Series(vec![Series { labels: Vec::new(), points }]))
        }
        MetricExpr::Range(range) => {
            let folded = parts.next().unwrap_or_default();
            Ok(Value::Series(series_of(range, steps, &folded)))
        }
        MetricExpr::Vector(agg) => {
            let series = series(value_of(&agg.expr, steps, parts)?)?;
            Ok(Value::Series(aggregate(agg, steps, series)))
        }
        MetricExpr::LabelReplace(replace) => {
            let series = series(value_of(&replace.expr, steps, parts)?)?;
            label_replace(replace, series).map(Value::Series)
        }
        MetricExpr::Binary(expr) => {
            let left = value_of(&expr.left, steps, parts)?;
            let right = value_of(&expr.right, steps, parts)?;
            binary(expr, left, right)
        }
    }
}

fn series(value: Value) -> Result<Vec<Series>, EvalError> {
    match value {
        Value::Series(series) => Ok(series),
        Value::Scalar(_) => Err(EvalError::Data("series are wanted here, not a number".to_owned())),
    }
}

/// Sorts series by labels, and merges series with equal labels unless they have samples at the same time.
pub(super) fn join_equal(mut series: Vec<Series>) -> Vec<Series> {
    series.sort_by(|a, b| a.labels.cmp(&b.labels));
    let mut joined: Vec<Series> = Vec::with_capacity(series.len());
    for one in series {
        match joined.last_mut().filter(|last| last.labels == one.labels) {
            None => joined.push(one),
            Some(last) => {
                let mut points = [last.points.as_slice(), &one.points].concat();
                points.sort_by_key(|(time, _)| *time);
                if points.windows(2).any(|pair| pair[0].0 == pair[1].0) {
                    joined.push(one);
                } else {
                    last.points = points;
                }
            }
        }
    }
    joined
}

fn label_replace(replace: &LabelReplace, mut series: Vec<Series>) -> Result<Vec<Series>, EvalError> {
    let regex = compile_anchored(&replace.regex).map_err(|error| EvalError::Data(error.to_string()))?;
    let mut captures = regex.create_captures();
    for one in &mut series {
        let source = one.labels.iter().find(|(name, _)| *name == replace.src);
        let text = source.map_or("", |(_, value)| value.as_str());
        regex.captures(text, &mut captures);
        if captures.is_match() {
            let value = expand(&replace.replacement, &regex, &captures, text);
            one.labels.retain(|(name, _)| *name != replace.dst);
            if !value.is_empty() {
                one.labels.push((replace.dst.clone(), value));
                one.labels.sort_unstable();
            }
        }
    }
    series.sort_by(|a, b| a.labels.cmp(&b.labels));
    Ok(series)
}

impl LogExpr {
    /// Returns the labels whose values the selector determines: each has an equality matcher and no other
    /// matcher.
    pub(super) fn fixed_labels(&self) -> Labels {
        let alone =
            |matcher: &&Matcher| self.matchers.iter().filter(|other| other.name == matcher.name).count() == 1;
        let equal = self.matchers.iter().filter(|matcher| matcher.op == MatchOp::Equal);
        let mut labels: Labels =
            equal.filter(alone).map(|matcher| (matcher.name.clone(), matcher.value.clone())).collect();
        labels.sort_unstable();
        labels
    }
}
