//! Finds and replaces the references of a subquery to the queries around it.

use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNodeRecursion};
use datafusion::common::{Column, DFSchemaRef, Result};
use datafusion::logical_expr::expr_rewriter::strip_outer_reference;
use datafusion::logical_expr::utils::{conjunction, find_out_reference_exprs, split_conjunction_owned};
use datafusion::logical_expr::{BinaryExpr, Expr, LogicalPlan, Operator};

use crate::dialect::plans::add_columns;
use crate::dialect::rewrite_parts;
use crate::dialect::row_order::has_subqueries;
use crate::traversal::RewriteTree;

/// Returns the columns that `plan` refers to and does not define.
pub(super) fn outer_columns(plan: &LogicalPlan) -> Result<Vec<Column>> {
    let mut columns = Vec::new();
    map_outer_columns(plan.clone(), &[], &mut |column| {
        if !columns.contains(&column) {
            columns.push(column.clone());
        }
        column
    })?;
    Ok(columns)
}

/// Replaces the columns that `plan` refers to, unless it or one of `inner_scopes` defines them.
pub(super) fn map_outer_columns(
    plan: LogicalPlan,
    inner_scopes: &[DFSchemaRef],
    replace: &mut dyn FnMut(Column) -> Column,
) -> Result<LogicalPlan> {
    let inputs: Vec<DFSchemaRef> =
        plan.inputs().into_iter().map(|input| Arc::clone(input.schema())).collect();
    let scopes = |count: usize| -> Vec<DFSchemaRef> {
        inner_scopes.iter().chain(inputs.iter().take(count)).cloned().collect()
    };

    // The right side of a join can refer to its left side.
    let step = usize::from(matches!(plan, LogicalPlan::Join(_)));
    let mut visible_inputs = 0;
    let plan = plan.rewrite_children(|input| {
        let input = map_outer_columns(input, &scopes(visible_inputs), replace)?;
        visible_inputs += step;
        Ok(Transformed::yes(input))
    })?;
    let plan = plan.data.map_subqueries(|subquery| {
        map_outer_columns(subquery, &scopes(inputs.len()), replace).map(Transformed::yes)
    })?;

    let plan = rewrite_parts(plan.data, |part| match part {
        Expr::OuterReferenceColumn(field, column)
            if !inner_scopes.iter().any(|scope| scope.has_column(&column)) =>
        {
            Ok(Transformed::yes(Expr::OuterReferenceColumn(field, replace(column))))
        }
        other => Ok(Transformed::no(other)),
    });
    let mut plan = plan.data()?;
    if let LogicalPlan::Subquery(subquery) = &mut plan {
        subquery.outer_ref_columns = subquery.subquery.all_out_ref_exprs();
    }
    Ok(plan)
}

/// Makes `outer` compute the expressions over its columns that the filters of `subquery` compare for equality. They
/// can have far fewer distinct values than the columns.
pub(super) fn extract_outer_values(subquery: LogicalPlan, outer: &mut LogicalPlan) -> Result<LogicalPlan> {
    let mut extract = |operand: &mut Expr| -> Result<()> {
        let references = find_out_reference_exprs(operand);
        let is_outer = |part: &Expr| match part {
            Expr::OuterReferenceColumn(_, column) => outer.schema().has_column(column),
            _ => false,
        };
        let is_computed = !references.is_empty() && !references.contains(&*operand);
        if is_computed
            && references.iter().all(is_outer)
            && !operand.any_column_refs()
            && !operand.is_volatile()
        {
            let name = add_columns(outer, "value", vec![strip_outer_reference(operand.clone())])?.concat();
            let field = Arc::clone(outer.schema().qualified_field_with_unqualified_name(&name)?.1);
            *operand = Expr::OuterReferenceColumn(field, Column::new_unqualified(name));
        }
        Ok(())
    };

    let rewrite = |node: LogicalPlan| match node {
        // Below a join, a reference could belong to a lateral subquery.
        LogicalPlan::Join(_) => Ok(Transformed::new(node, false, TreeNodeRecursion::Jump)),
        _ if has_subqueries(&node) => Ok(Transformed::no(node)),
        LogicalPlan::Filter(mut filter) => {
            let mut conditions = split_conjunction_owned(filter.predicate.clone());
            for condition in &mut conditions {
                if let Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) = condition {
                    extract(left)?;
                    extract(right)?;
                }
            }
            filter.predicate = conjunction(conditions).unwrap_or(filter.predicate);
            Ok(Transformed::yes(LogicalPlan::Filter(filter)))
        }
        other => Ok(Transformed::no(other)),
    };
    subquery.rewrite_down(rewrite).data()
}
