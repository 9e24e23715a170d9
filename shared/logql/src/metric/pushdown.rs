//! Finds the range aggregations of a query that data nodes can compute.

use super::PushedAggregation;
use crate::ast::{Grouping, MetricExpr, RangeAggregation, RangeOp, VectorAggregation, VectorOp};

/// Returns the range aggregations of `expr`, in the order in which [`evaluate`](super::evaluate) expects
/// their partial results.
#[must_use]
pub fn pushed_aggregations(expr: &MetricExpr) -> Vec<PushedAggregation> {
    let mut aggregations = Vec::new();
    collect(expr, None, &mut aggregations);
    aggregations
}

fn collect(expr: &MetricExpr, parent: Option<&VectorAggregation>, aggregations: &mut Vec<PushedAggregation>) {
    match expr {
        MetricExpr::Range(range) => {
            let outer_grouping =
                parent.filter(|agg| can_push_grouping(range, agg.op)).map(effective_grouping);
            aggregations.push(PushedAggregation {
                range: range.clone(),
                outer_grouping,
                label_names_only: false,
            });
        }
        MetricExpr::Vector(agg) => collect(&agg.expr, Some(agg), aggregations),
        MetricExpr::Binary(binary) => {
            collect(&binary.left, None, aggregations);
            collect(&binary.right, None, aggregations);
        }
        MetricExpr::LabelReplace(replace) => collect(&replace.expr, None, aggregations),
        MetricExpr::Number(_) | MetricExpr::VectorOf(_) => {}
    }
}

/// Returns whether applying `parent` to the per-series results equals applying the range function to all
/// their lines together.
fn can_push_grouping(range: &RangeAggregation, parent: VectorOp) -> bool {
    match parent {
        VectorOp::Sum => matches!(
            range.op,
            RangeOp::Count | RangeOp::Rate | RangeOp::Bytes | RangeOp::BytesRate | RangeOp::Sum
        ),
        VectorOp::Max => range.op == RangeOp::Max,
        VectorOp::Min => range.op == RangeOp::Min,
        _ => false,
    }
}

/// Returns the grouping of `agg`. An aggregation without a grouping clause is equivalent to `by ()`.
fn effective_grouping(agg: &VectorAggregation) -> Grouping {
    agg.grouping.clone().unwrap_or(Grouping { without: false, labels: Vec::new() })
}
