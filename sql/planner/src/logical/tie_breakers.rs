//! Completes every order that a query's result depends on.
//!
//! Rows arrive from the data nodes in no particular order. Without these additional sort keys, the rows that a
//! `LIMIT` keeps or that `row_number()` counts first would depend on the topology and on timing.

use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::error::Result;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::find_aggregate_exprs;
use datafusion::logical_expr::{
    Distinct, Expr, LogicalPlan, LogicalPlanBuilder, SortExpr, Window, WindowFrameBound, WindowFrameUnits,
    WindowFunctionDefinition,
};
use tricord_sql::functions::ORDER_DEPENDENT_AGGREGATES;

use crate::dialect::replace_input;
use crate::dialect::row_order::{is_generated, is_order_key, is_sorted, restore_order, with_order_keys};
use crate::traversal::{RewritePlan, RewriteTree};

/// The window functions that distinguish rows with equal sort keys, whatever their frame.
const POSITIONAL_FUNCTIONS: [&str; 4] = ["row_number", "ntile", "lag", "lead"];

/// Adds tie-breakers to `ORDER BY` and `DISTINCT ON`, and an order to a `LIMIT` without one, and passes on the
/// order of subqueries. The plan must not be optimized yet, so that a sort has only the selected columns.
pub(super) fn order_rows(plan: LogicalPlan) -> Result<LogicalPlan> {
    let order = |node| match node {
        LogicalPlan::Sort(mut sort) => {
            append_keys(&mut sort.expr, sortable_columns(&sort.input));
            Ok(Transformed::yes(LogicalPlan::Sort(sort)))
        }
        LogicalPlan::Distinct(Distinct::On(mut distinct)) => {
            let keys =
                distinct.on_expr.iter().chain(&distinct.select_expr).map(|expr| expr.clone().unalias());
            append_keys(distinct.sort_expr.get_or_insert_default(), keys.collect());
            Ok(Transformed::yes(LogicalPlan::Distinct(Distinct::On(distinct))))
        }
        LogicalPlan::Limit(mut limit) if is_sorted(&limit.input) => {
            limit.input = Arc::new(restore_order(Arc::unwrap_or_clone(limit.input))?);
            Ok(Transformed::yes(LogicalPlan::Limit(limit)))
        }
        LogicalPlan::Limit(mut limit) if !is_generated(&limit.input) => {
            // The newest rows are the most useful, and a scan finds them without reading the others.
            let mut keys: Vec<_> =
                time_column(&limit.input).map(|time| time.sort(false, false)).into_iter().collect();
            append_keys(&mut keys, sortable_columns(&limit.input));
            if !keys.is_empty() {
                limit.input = Arc::new(LogicalPlanBuilder::from(limit.input).sort(keys)?.build()?);
            }
            Ok(Transformed::yes(LogicalPlan::Limit(limit)))
        }
        LogicalPlan::Aggregate(_) | LogicalPlan::Window(_) => pass_on_order(node),
        other => Ok(Transformed::no(other)),
    };
    restore_order(plan.rewrite_up_with_subqueries(order).data()?)
}

/// Makes the window or aggregate functions of `node` follow the order of its input, if that has one.
fn pass_on_order(node: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let input = node.inputs().pop().filter(|input| is_sorted(input) || is_generated(input));
    let Some(mut input) = input.cloned() else { return Ok(Transformed::no(node)) };
    let keys = with_order_keys(&mut input)?;

    let ordered = match &node {
        LogicalPlan::Window(window) => order_windows(window.window_expr.clone(), Arc::new(input), &keys)?,
        _ => replace_input(node.clone(), &input)?
            .rewrite_each_expression(|expr| keeping_name(expr, |part| order_aggregate(part, &keys)))?,
    };
    if !ordered.transformed {
        return Ok(Transformed::no(node));
    }
    if matches!(node, LogicalPlan::Aggregate(_)) {
        return Ok(ordered);
    }
    let columns = node.schema().columns().into_iter().map(Expr::Column);
    LogicalPlanBuilder::from(ordered.data).project(columns)?.build().map(Transformed::yes)
}

/// Adds tie-breakers to the window and aggregate functions that depend on the order of their input. The plan
/// must be optimized, so that the input of each window has only the columns that the query uses.
pub(super) fn order_function_inputs(plan: LogicalPlan) -> Result<LogicalPlan> {
    let order = |node| match node {
        LogicalPlan::Aggregate(ref aggregate) => {
            // All calls get the same keys, so the elements of their results correspond to each other.
            let mut keys = Vec::new();
            for call in find_aggregate_exprs(&aggregate.aggr_expr) {
                append_keys(&mut keys, ordered_value(&call).cloned().into_iter().collect());
            }
            node.rewrite_each_expression(|expr| keeping_name(expr, |part| order_aggregate(part, &keys)))
        }
        LogicalPlan::Window(window) if !window.window_expr.iter().all(is_order_key) => {
            let mut keys = Vec::new();
            append_keys(&mut keys, sortable_columns(&window.input));
            order_windows(window.window_expr, window.input, &keys)
        }
        other => Ok(Transformed::no(other)),
    };
    plan.rewrite_up_with_subqueries(order).data()
}

/// Applies `change`, which returns whether it has changed something, to all parts of an expression.
pub(super) fn keeping_name(expr: Expr, change: impl Fn(&mut Expr) -> bool) -> Result<Transformed<Expr>> {
    let name = NamePreserver::new_for_projection().save(&expr);
    let changed = expr.rewrite_up(|mut part| {
        let is_changed = change(&mut part);
        Ok(Transformed::new_transformed(part, is_changed))
    })?;
    Ok(changed.update_data(|expr| name.restore(expr)))
}

/// Returns the argument of an aggregate whose result depends on the order of its rows.
fn ordered_value(expr: &Expr) -> Option<&Expr> {
    let Expr::AggregateFunction(call) = expr else { return None };
    call.params.args.first().filter(|_| ORDER_DEPENDENT_AGGREGATES.contains(&call.func.name()))
}

fn order_aggregate(expr: &mut Expr, keys: &[SortExpr]) -> bool {
    let value = ordered_value(expr).cloned();
    let (Some(value), Expr::AggregateFunction(call)) = (value, expr) else { return false };
    if call.params.distinct {
        append_keys(&mut call.params.order_by, vec![value])
    } else {
        append_order(&mut call.params.order_by, keys.to_vec())
    }
}

fn order_windows(
    calls: Vec<Expr>,
    input: Arc<LogicalPlan>,
    keys: &[SortExpr],
) -> Result<Transformed<LogicalPlan>> {
    let ordered = calls.into_iter().map(|expr| keeping_name(expr, |part| order_window(part, keys)));
    let ordered = ordered.collect::<Result<Vec<_>>>()?;

    // The functions of one window operator must have the same sort keys.
    let mut plan = input;
    for group in ordered.chunk_by(|a, b| a.transformed == b.transformed) {
        let exprs = group.iter().map(|expr| expr.data.clone()).collect();
        plan = Arc::new(LogicalPlan::Window(Window::try_new(exprs, plan)?));
    }
    Ok(Transformed::new_transformed(Arc::unwrap_or_clone(plan), ordered.iter().any(|expr| expr.transformed)))
}

fn order_window(expr: &mut Expr, keys: &[SortExpr]) -> bool {
    let Expr::WindowFunction(call) = expr else { return false };
    let (name, frame) = (call.fun.name(), &call.params.window_frame);
    let is_whole_partition = frame.start_bound.is_unbounded() && frame.end_bound.is_unbounded();
    let is_aggregate = matches!(call.fun, WindowFunctionDefinition::AggregateUDF(_));
    // More sort keys would change which rows are in a `RANGE` or `GROUPS` frame, unless it is the whole partition.
    // The first row of a frame that starts with the partition is the same either way.
    let needs_order = POSITIONAL_FUNCTIONS.contains(&name)
        || (name == "first_value"
            && frame.start_bound.is_unbounded()
            && frame.end_bound == WindowFrameBound::CurrentRow)
        || if is_whole_partition {
            ORDER_DEPENDENT_AGGREGATES.contains(&name)
        } else {
            frame.units == WindowFrameUnits::Rows && (is_aggregate || name.ends_with("_value"))
        };
    needs_order && append_order(&mut call.params.order_by, keys.to_vec())
}

fn append_keys(order: &mut Vec<SortExpr>, keys: Vec<Expr>) -> bool {
    append_order(order, keys.into_iter().map(|key| key.sort(true, false)).collect())
}

/// Appends the keys that are not in `order` yet, and returns whether there were any.
fn append_order(order: &mut Vec<SortExpr>, keys: Vec<SortExpr>) -> bool {
    let previous_len = order.len();
    for key in keys {
        if !key.expr.is_volatile() && order.iter().all(|existing| existing.expr != key.expr) {
            order.push(key);
        }
    }
    order.len() > previous_len
}

fn sortable_columns(plan: &LogicalPlan) -> Vec<Expr> {
    let columns = plan
        .schema()
        .iter()
        .filter(|(_, field)| !matches!(field.data_type(), DataType::Null | DataType::Map(..)));
    columns.map(|column| Expr::Column(column.into())).collect()
}

/// Returns the timestamp column `time` of a `SELECT`'s result, or else of its input.
fn time_column(plan: &LogicalPlan) -> Option<Expr> {
    let find = |plan: &LogicalPlan| {
        let column = plan.schema().qualified_field_with_unqualified_name("time").ok()?;
        matches!(column.1.data_type(), DataType::Timestamp(..)).then(|| Expr::Column(column.into()))
    };
    match plan {
        LogicalPlan::Projection(select) if !plan.schema().has_column_with_unqualified_name("time") => {
            // DataFusion names a cast of the column after the column, and cannot select both.
            find(&select.input)
                .filter(|time| !plan.schema().has_column_with_unqualified_name(&time.to_string()))
        }
        _ => find(plan),
    }
}
