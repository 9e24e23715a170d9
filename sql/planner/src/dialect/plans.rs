//! Builds the parts of logical plans that carry internal columns.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::common::{Column, Result};
use datafusion::functions_window::row_number::row_number_udwf;
use datafusion::logical_expr::expr::WindowFunction;
use datafusion::logical_expr::{Expr, LogicalPlan, Projection, SortExpr, Window};

use super::call;
use crate::traversal::RewriteTree;

/// Returns a new name for a column that the query's text cannot refer to.
pub(super) fn internal_name(kind: &str) -> String {
    static NEXT_NUMBER: AtomicU64 = AtomicU64::new(0);
    format!("__{kind}_{}", NEXT_NUMBER.fetch_add(1, Ordering::Relaxed))
}

/// Returns the internal columns of `plan` that have these names. A subquery's alias changes their qualifier.
pub(super) fn find_columns(plan: &LogicalPlan, names: &[String]) -> Result<Vec<Expr>> {
    let find = |name: &String| plan.schema().qualified_field_with_unqualified_name(name);
    names.iter().map(|name| Ok(Expr::Column(find(name)?.into()))).collect()
}

/// Returns `columns` of `plan`, followed by `computed`.
pub(super) fn project(plan: LogicalPlan, columns: Vec<Column>, computed: Vec<Expr>) -> Result<LogicalPlan> {
    let exprs = columns.into_iter().map(Expr::Column).chain(computed).collect();
    Projection::try_new(exprs, Arc::new(plan)).map(LogicalPlan::Projection)
}

/// Adds internal columns to `plan`, and returns their names.
pub(super) fn add_columns(plan: &mut LogicalPlan, kind: &str, values: Vec<Expr>) -> Result<Vec<String>> {
    let names: Vec<String> = values.iter().map(|_| internal_name(kind)).collect();
    let computed = values.into_iter().zip(&names).map(|(value, name)| value.unalias().alias(name)).collect();
    *plan = project(plan.clone(), plan.schema().columns(), computed)?;
    Ok(names)
}

/// Replaces the only input of `node`, and leaves the node's schema as it is.
pub(crate) fn replace_input(node: LogicalPlan, input: &LogicalPlan) -> Result<LogicalPlan> {
    node.rewrite_children(|_| Ok(Transformed::yes(input.clone()))).data()
}

/// Returns the condition that two lists of keys are equal. Within a struct, NULL is equal to NULL. DataFusion would
/// apply the NULL handling of `IS NOT DISTINCT FROM` to the neighboring joins as well.
pub(super) fn keys_match(left: Vec<Expr>, right: Vec<Expr>) -> Result<Expr> {
    Ok(call("struct", left)?.eq(call("struct", right)?))
}

/// Adds the column `name`, which numbers the rows of each partition.
pub(super) fn with_row_numbers(
    plan: LogicalPlan,
    partition_by: Vec<Expr>,
    order_by: Vec<SortExpr>,
    name: &str,
) -> Result<LogicalPlan> {
    let mut call = WindowFunction::new(row_number_udwf(), Vec::new());
    call.params.partition_by = partition_by;
    call.params.order_by = order_by;
    Window::try_new(vec![Expr::from(call).alias(name)], Arc::new(plan)).map(LogicalPlan::Window)
}
