//! Rejects plans that would use much memory or time where neither the memory pool nor the timeout applies.

use std::collections::HashMap;

use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::error::Result as DataFusionResult;
use datafusion::logical_expr::{BinaryExpr, Expr, LogicalPlan};
use datafusion::scalar::ScalarValue;
use tricord_sql::functions::{SIZE_CHECK, logical_size, scalar_function};

use crate::error::SqlError;
use crate::statement::too_complex;
use crate::traversal::{RewritePlan, RewriteTree};

/// An operator may copy a constant into each of the 8,192 rows of a batch, which the memory pool does not count.
const MAX_CONSTANT_BYTES: usize = 32 << 10;
/// The maximum number of nodes in an expression after the optimizer has expanded it.
const MAX_EXPANDED_NODES: usize = 200_000;
/// The time in which DataFusion finds out whether an expression is nullable doubles with each nested cast.
const MAX_NESTED_CASTS: usize = 6;

/// Checks the expressions of a plan that has not been optimized yet.
pub(super) fn check_expressions(plan: &LogicalPlan) -> Result<(), SqlError> {
    expanded_columns(plan, &HashMap::new())?;
    Ok(())
}

/// Returns the expanded size of each computed column of `plan`, by name. `outer` has those of the outer query.
fn expanded_columns(
    plan: &LogicalPlan,
    outer: &HashMap<String, usize>,
) -> DataFusionResult<HashMap<String, usize>> {
    let mut columns: HashMap<String, usize> = HashMap::new();
    for input in plan.inputs() {
        let is_right_side = matches!(plan, LogicalPlan::Join(_)) && !columns.is_empty();
        for (name, size) in expanded_columns(input, if is_right_side { &columns } else { outer })? {
            let known = columns.entry(name).or_default();
            *known = size.max(*known);
        }
    }
    plan.apply_subqueries(|subquery| {
        expanded_columns(subquery, &columns).map(|_| TreeNodeRecursion::Continue)
    })?;
    let mut sizes = Vec::new();
    plan.apply_expressions(|expr| {
        sizes.push(expanded_size(expr, &columns, outer)?);
        Ok(TreeNodeRecursion::Continue)
    })?;
    let names = plan.schema().fields().iter().map(|field| field.name().clone());
    Ok(match plan {
        LogicalPlan::Projection(_) | LogicalPlan::Aggregate(_) => names.zip(sizes).collect(),
        // The inputs of a union can have different names for the same column.
        LogicalPlan::Union(_) => {
            names.zip(std::iter::repeat(columns.into_values().max().unwrap_or(1))).collect()
        }
        _ => columns,
    })
}

/// Estimates the size of an expression after the optimizer has replaced columns with their definitions, and
/// rewritten the functions that repeat an argument. Both can double the size at every level.
fn expanded_size(
    expr: &Expr,
    columns: &HashMap<String, usize>,
    outer: &HashMap<String, usize>,
) -> DataFusionResult<usize> {
    let first_argument_uses = match expr {
        Expr::Column(column) => return Ok(columns.get(&column.name).copied().unwrap_or(1)),
        Expr::OuterReferenceColumn(_, column) => return Ok(outer.get(&column.name).copied().unwrap_or(1)),
        Expr::WindowFunction(call) if ["array_agg", "string_agg"].contains(&call.fun.name()) => {
            let message = format!(
                "{}() cannot be a window function, because every row would get a copy of its frame",
                call.fun.name()
            );
            return Err(SqlError::Invalid(message).into());
        }
        Expr::Between(_) => 2,
        Expr::InList(list) => list.list.len().clamp(1, 3),
        _ => 1,
    };
    let repeats_arguments =
        matches!(expr, Expr::ScalarFunction(call) if ["coalesce", "nvl"].contains(&call.name()));
    let (mut size, mut uses) = (1, first_argument_uses);
    expr.apply_children(|child| {
        size += expanded_size(child, columns, outer)? * if repeats_arguments { 2 } else { uses };
        uses = 1;
        Ok(TreeNodeRecursion::Continue)
    })?;
    if size > MAX_EXPANDED_NODES {
        Err(too_complex(&format!("{MAX_EXPANDED_NODES} operators in an expanded expression")).into())
    } else {
        Ok(size)
    }
}

/// Interrupts long chains of casts with an identity function, whose nullability DataFusion computes only once.
pub(super) fn split_cast_chains(plan: LogicalPlan) -> DataFusionResult<LogicalPlan> {
    let split = |expr: Expr| {
        if matches!(expr, Expr::Cast(_)) && nested_casts(&expr) >= MAX_NESTED_CASTS {
            Ok(Transformed::yes(scalar_function(SIZE_CHECK)?.call(vec![expr])))
        } else {
            Ok(Transformed::no(expr))
        }
    };
    let plan =
        plan.rewrite_up_with_subqueries(|node| node.rewrite_each_expression(|expr| expr.rewrite_up(split)))?;
    Ok(plan.data)
}

fn nested_casts(expr: &Expr) -> usize {
    let mut deepest = 0;
    if !matches!(expr, Expr::ScalarFunction(_)) {
        let _ = expr.apply_children(|child| {
            deepest = nested_casts(child).max(deepest);
            Ok(TreeNodeRecursion::Continue)
        });
    }
    deepest + usize::from(matches!(expr, Expr::Cast(_)))
}

fn constant_bytes(value: &ScalarValue) -> usize {
    let allocated_bytes = value.size() - size_of_val(value);
    match value {
        // A list of texts can have a large buffer that is mostly unused.
        ScalarValue::List(list) => allocated_bytes.min(logical_size(list.as_ref(), 0..1) as usize),
        _ => allocated_bytes,
    }
}

/// Limits the total size of the constants that are not merely compared with a column.
pub(super) fn check_constants(plan: &LogicalPlan) -> Result<(), SqlError> {
    let mut bytes = 0;
    let mut add = |expr: &Expr| {
        let is_comparison = match expr {
            Expr::InList(list) => list.list.iter().all(|item| item.as_literal().is_some()),
            Expr::BinaryExpr(BinaryExpr { left, op, right }) => {
                op.negate().is_some() && left.try_as_col().is_some() && right.as_literal().is_some()
            }
            _ => false,
        };
        bytes += expr.as_literal().map_or(0, constant_bytes);
        Ok(if is_comparison { TreeNodeRecursion::Jump } else { TreeNodeRecursion::Continue })
    };
    plan.apply_with_subqueries(|node| match node {
        // Each value is used once, and the filters of a scan are repeated above it.
        LogicalPlan::Values(_) | LogicalPlan::TableScan(_) => Ok(TreeNodeRecursion::Continue),
        _ => node.apply_expressions(|expr| expr.apply(&mut add)),
    })?;
    if bytes > MAX_CONSTANT_BYTES {
        Err(SqlError::Limit(format!(
            "the constants of the query have more than {MAX_CONSTANT_BYTES} bytes; use IN or VALUES for long lists"
        )))
    } else {
        Ok(())
    }
}
