//! Finds the range aggregations of a query that data nodes can compute.

use super::Part;
use crate::ast::{Grouping, MetricExpr, RangeAggregation, RangeOp, VectorAggregation, VectorOp};

/// Returns the range aggregations of `expr`, in the order in which [`evaluate`](super::evaluate) expects
/// their partial results.
#[must_use]
pub fn parts(expr: &MetricExpr) -> Vec<Part> {
    let mut parts = Vec::new();
    collect(expr, None, &mut parts);
    parts
}

fn collect(expr: &MetricExpr, around: Option<&VectorAggregation>, parts: &mut Vec<Part>) {
    match expr {
        MetricExpr::Range(range) => {
            let groups = around.filter(|agg| folds_into(range, agg.op)).map(groups);
            parts.push(Part { range: range.clone(), groups, by_names: false });
        }
        MetricExpr::Vector(agg) => collect(&agg.expr, Some(agg), parts),
        MetricExpr::Binary(binary) => {
            collect(&binary.left, None, parts);
            collect(&binary.right, None, parts);
        }
        MetricExpr::LabelReplace(replace) => collect(&replace.expr, None, parts),
        MetricExpr::Number(_) | MetricExpr::VectorOf(_) => {}
    }
}

/// Returns whether applying `parent` to the per-series results equals applying the range function to all
/// their lines together.
fn folds_into(range: &RangeAggregation, around: VectorOp) -> bool {
    match around {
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
fn groups(agg: &VectorAggregation) -> Grouping {
    agg.grouping.clone().unwrap_or(Grouping { without: false, labels: Vec::new() })
}
