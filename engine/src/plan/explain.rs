//! Describes the subplans of a PromQL plan as text.

use std::fmt::Write as _;

use tricord_fragment::AggregateSpec;
use tricord_model::format_timestamp;

use super::promql::{MergeStrategy, Subplan};

/// Describes the expression and aggregation that a subplan pushes down to the data nodes.
#[must_use]
pub fn describe_subplan(subplan: &Subplan) -> String {
    let fragment = &subplan.fragment;
    let mut out = match (&subplan.merge_strategy, &fragment.aggregate) {
        (MergeStrategy::Absent(labels), _) => format!("absent {labels} unless {}", fragment.expr),
        (_, Some(spec)) => format!("{} of {}", format_aggregation(spec), fragment.expr),
        (MergeStrategy::Concatenate { relabeled: true }, None) => {
            format!("{} (labels rewritten)", fragment.expr)
        }
        (_, None) => fragment.expr.clone(),
    };

    if fragment.grid != fragment.query_grid {
        let grid = fragment.grid;
        let step = fragment.grid.step_ms as f64 / 1000.0;
        let _ = write!(
            out,
            " from {} to {} by {step}s",
            format_timestamp(grid.start_ms),
            format_timestamp(grid.end_ms)
        );
    }
    out
}

fn format_aggregation(spec: &AggregateSpec) -> String {
    let mut out = spec.op.as_str().to_owned();
    match spec.param.as_slice() {
        [] => {}
        [param] => {
            let _ = write!(out, "({param})");
        }
        _ => out.push_str("(by step)"),
    }
    let keyword = if spec.grouping.without { "without" } else { "by" };
    let _ = write!(out, " {keyword} ({})", spec.grouping.labels.join(", "));
    out
}

/// Describes how the partials of a subplan are merged.
#[must_use]
pub fn describe_merge(subplan: &Subplan) -> &'static str {
    match subplan.merge_strategy {
        MergeStrategy::Concatenate { .. } => "concatenate",
        MergeStrategy::States => "merge states",
        MergeStrategy::Absent(_) => "absent unless any shard has series",
    }
}
