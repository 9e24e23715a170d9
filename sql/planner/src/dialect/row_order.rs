//! Exposes the order of a subquery's rows as columns.
//!
//! In PostgreSQL, functions receive rows in the order of a sorted subquery, of `VALUES` or of an array. DataFusion
//! keeps an order only for an operator that requests it.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::datasource::cte_worktable::CteWorkTable;
use datafusion::datasource::source_as_provider;
use datafusion::logical_expr::{Distinct, Expr, LogicalPlan, LogicalPlanBuilder, SortExpr, ident};

use super::plans::{add_columns, find_columns, internal_name, project, replace_input, with_row_numbers};

const KEY_KIND: &str = "order";

/// Returns whether `expr` is, or defines, a column from [`with_order_keys`].
pub(crate) fn is_order_key(expr: &Expr) -> bool {
    let name = match expr {
        Expr::Alias(alias) => &alias.name,
        Expr::Column(column) => &column.name,
        _ => return false,
    };
    name.strip_prefix("__").is_some_and(|name| name.starts_with(KEY_KIND))
}

pub(super) fn has_subqueries(node: &LogicalPlan) -> bool {
    matches!(node.apply_subqueries(|_| Ok(TreeNodeRecursion::Stop)), Ok(TreeNodeRecursion::Stop))
}

/// Returns the input of `node` if its rows are in the same order.
fn ordered_input(node: &LogicalPlan) -> Option<&LogicalPlan> {
    let keeps_order = match node {
        LogicalPlan::Projection(_)
        | LogicalPlan::Filter(_)
        | LogicalPlan::Subquery(_)
        | LogicalPlan::SubqueryAlias(_)
        | LogicalPlan::Limit(_) => true,
        LogicalPlan::Window(window) => window.window_expr.iter().all(|expr| {
            let Expr::WindowFunction(call) = expr.clone().unalias() else { return false };
            let is_input_order = call.params.order_by.iter().all(|key| is_order_key(&key.expr));
            is_input_order && call.params.partition_by.is_empty()
        }),
        _ => false,
    };
    node.inputs().pop().filter(|_| keeps_order)
}

/// Returns whether the rows of `plan` are in the order of an `ORDER BY` clause.
pub(crate) fn is_sorted(plan: &LogicalPlan) -> bool {
    matches!(plan, LogicalPlan::Sort(_) | LogicalPlan::Distinct(Distinct::On(_)))
        || ordered_input(plan).is_some_and(is_sorted)
}

/// Returns whether `plan` generates its rows in one partition, and always in the same order.
pub(crate) fn is_generated(plan: &LogicalPlan) -> bool {
    fn check(node: &LogicalPlan, is_recursive: bool) -> bool {
        let is_recursive = is_recursive || matches!(node, LogicalPlan::RecursiveQuery(_));
        let is_repeatable = match node {
            LogicalPlan::Values(_) | LogicalPlan::EmptyRelation(_) | LogicalPlan::Unnest(_) => true,
            LogicalPlan::RecursiveQuery(_) | LogicalPlan::Join(_) => is_recursive,
            LogicalPlan::TableScan(scan) => {
                let is_work_table = source_as_provider(&scan.source)
                    .is_ok_and(|table| table.downcast_ref::<CteWorkTable>().is_some());
                let function = scan.table_name.table().split_once('(').map(|(name, _)| name);
                (is_recursive && is_work_table) || matches!(function, Some("generate_series" | "range"))
            }
            _ => ordered_input(node).is_some(),
        };
        is_repeatable
            && !has_subqueries(node)
            && node.inputs().into_iter().all(|input| check(input, is_recursive))
    }
    check(plan, false)
}

/// Adds columns to `plan` by which its rows are sorted, and returns them. There are none if it has no order.
pub(crate) fn with_order_keys(plan: &mut LogicalPlan) -> Result<Vec<SortExpr>> {
    let (order, names) = add_keys(plan)?;
    Ok(order.iter().zip(find_columns(plan, &names)?).map(|(key, column)| key.with_expr(column)).collect())
}

/// Returns the original sort keys, and the names of the columns that have their values.
fn add_keys(plan: &mut LogicalPlan) -> Result<(Vec<SortExpr>, Vec<String>)> {
    if let Some(mut input) = ordered_input(plan).cloned() {
        let (order, names) = add_keys(&mut input)?;
        if !names.is_empty() {
            if let LogicalPlan::Projection(select) = plan {
                select.expr.extend(find_columns(&input, &names)?);
            }
            *plan = replace_input(plan.clone(), &input)?.recompute_schema()?;
        }
        return Ok((order, names));
    }

    match plan {
        LogicalPlan::Sort(sort) => {
            // A volatile key must be evaluated only once.
            for key in sort.expr.iter_mut().filter(|key| key.expr.is_volatile()) {
                let names = add_columns(Arc::make_mut(&mut sort.input), "key", vec![key.expr.clone()])?;
                key.expr = ident(names.concat());
            }
            let order = sort.expr.clone();
            let names = add_columns(plan, KEY_KIND, order.iter().map(|key| key.expr.clone()).collect())?;
            Ok((order, names))
        }
        LogicalPlan::Distinct(Distinct::On(distinct)) => {
            let order: Vec<SortExpr> =
                distinct.sort_expr.iter().flatten().take(distinct.on_expr.len()).cloned().collect();
            let names: Vec<String> = order.iter().map(|_| internal_name(KEY_KIND)).collect();
            distinct
                .select_expr
                .extend(order.iter().zip(&names).map(|(key, name)| key.expr.clone().alias(name)));
            *plan = plan.clone().recompute_schema()?;
            Ok((order, names))
        }
        LogicalPlan::EmptyRelation(_) => Ok((Vec::new(), Vec::new())),
        _ if is_generated(plan) => {
            let name = internal_name(KEY_KIND);
            *plan = with_row_numbers(plan.clone(), Vec::new(), Vec::new(), &name)?;
            Ok((vec![ident(&name).sort(true, false)], vec![name]))
        }
        _ => Ok((Vec::new(), Vec::new())),
    }
}

/// Sorts the rows of a sorted subquery again if the operators above it could lose their order.
pub(crate) fn restore_order(mut plan: LogicalPlan) -> Result<LogicalPlan> {
    let may_reorder = |node: &LogicalPlan| {
        matches!(node, LogicalPlan::Filter(_) | LogicalPlan::Window(_)) || has_subqueries(node)
    };
    let mut above_sort = std::iter::successors(Some(&plan), |node| ordered_input(node));
    if !is_sorted(&plan) || !above_sort.any(|node| ordered_input(node).is_some() && may_reorder(node)) {
        return Ok(plan);
    }

    let columns = plan.schema().columns();
    let keys = with_order_keys(&mut plan)?;
    project(LogicalPlanBuilder::from(plan).sort(keys)?.build()?, columns, Vec::new())
}
