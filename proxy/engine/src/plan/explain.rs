//! Describes a PromQL plan as text.

use std::fmt::Write as _;

use tricord_fragment::AggregateSpec;
use tricord_model::moment;

use super::promql::{MergeStrategy, Plan, Subplan};

/// Formats a plan as the expression that the proxy evaluates, followed by one line per subplan.
#[must_use]
pub fn text(plan: &Plan) -> String {
    let mut out = plan.rest.to_string();
    for (id, part) in plan.parts.iter().enumerate() {
        let _ = write!(out, "\n{id}: {}", describe(part));
    }
    out
}

/// Describes the expression and aggregation that a subplan pushes down to the data nodes.
#[must_use]
pub fn describe(part: &Subplan) -> String {
    let fragment = &part.fragment;
    let mut out = match (&part.finish, &fragment.aggregate) {
        (MergeStrategy::Absent(labels), _) => format!("absent {labels} unless {}", fragment.expr),
        (_, Some(spec)) => format!("{} of {}", operator(spec), fragment.expr),
        (MergeStrategy::Concatenate { relabelled: true }, None) => {
            format!("{} (labels rewritten)", fragment.expr)
        }
        (_, None) => fragment.expr.clone(),
    };
    if fragment.grid != fragment.query {
        let (grid, step) = (fragment.grid, fragment.grid.step_ms as f64 / 1000.0);
        let _ = write!(out, " from {} to {} by {step}s", moment(grid.start_ms), moment(grid.end_ms));
    }
    out
}

fn operator(spec: &AggregateSpec) -> String {
    let mut out = spec.op.as_str().to_owned();
    match spec.param.as_slice() {
        [] => {}
        [param] => {
            let _ = write!(out, "({param})");
        }
        _ => out.push_str("(by step)"),
    }
    let word = if spec.grouping.without { "without" } else { "by" };
    let _ = write!(out, " {word} ({})", spec.grouping.labels.join(", "));
    out
}

/// Describes how the partials of a subplan are merged.
#[must_use]
pub fn merge(part: &Subplan) -> &'static str {
    match part.finish {
        MergeStrategy::Concatenate { .. } => "concatenate",
        MergeStrategy::States => "merge states",
        MergeStrategy::Absent(_) => "absent unless any shard has series",
    }
}
