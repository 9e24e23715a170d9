//! Decides whether an aggregation may keep only the groups that `ORDER BY … LIMIT` returns.
//!
//! DataFusion's rule finds the sort key by its name, in any aggregation below the sort. It passes through window
//! functions, which need all groups, and through expressions that reuse the name.

use datafusion::common::Result;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::logical_expr::{Expr, LogicalPlan, Projection};

/// Returns whether the plan only sorts, limits and renames the result of its single aggregation.
pub(super) fn can_discard_groups(plan: &LogicalPlan) -> Result<bool> {
    match plan {
        LogicalPlan::Aggregate(aggregate) => {
            let mut has_other = false;
            aggregate.input.apply_with_subqueries(|node| {
                has_other |= matches!(node, LogicalPlan::Aggregate(_));
                Ok(TreeNodeRecursion::Continue)
            })?;
            Ok(!has_other)
        }
        LogicalPlan::Projection(projection) if only_renames(projection) => {
            can_discard_groups(&projection.input)
        }
        LogicalPlan::Sort(_) | LogicalPlan::Limit(_) | LogicalPlan::Explain(_) | LogicalPlan::Analyze(_) => {
            can_discard_groups(plan.inputs()[0])
        }
        _ => Ok(false),
    }
}

fn only_renames(projection: &Projection) -> bool {
    let is_new = |name: &str| !projection.input.schema().has_column_with_unqualified_name(name);

    projection.expr.iter().all(|expr| match expr {
        Expr::Alias(alias) => {
            alias.expr.try_as_col().is_some_and(|column| column.name == alias.name || is_new(&alias.name))
        }
        _ => expr.try_as_col().is_some(),
    })
}
