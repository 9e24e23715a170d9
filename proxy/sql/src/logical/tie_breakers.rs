//! Completes every order that a query's result depends on.
//!
//! Rows arrive from the data nodes in no particular order. Without these additional sort keys, the rows that a
//! `LIMIT` keeps or that `row_number()` counts first would depend on the topology and on timing.

use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::error::Result;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{
    Distinct, Expr, LogicalPlan, LogicalPlanBuilder, SortExpr, Window, WindowFrameBound, WindowFrameUnits,
    WindowFunctionDefinition,
};
use tricord_sql::functions::ORDER_DEPENDENT_AGGREGATES;

/// The window functions that distinguish rows with equal sort keys, whatever their frame.
const POSITIONAL_FUNCTIONS: [&str; 4] = ["row_number", "ntile", "lag", "lead"];

/// Adds tie-breakers to `ORDER BY` and `DISTINCT ON`, and an order to a `LIMIT` without one. The plan must not
/// be optimized yet, so that the input of each sort has only the selected columns.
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
        // A sort would keep the optimizer from turning a correlated subquery into a join.
        LogicalPlan::Limit(mut limit)
            if !is_sorted(&limit.input) && limit.input.all_out_ref_exprs().is_empty() =>
        {
            // The newest rows are the most useful, and a scan finds them without reading the others.
            let mut keys: Vec<_> =
                time_column(&limit.input).map(|time| time.sort(false, false)).into_iter().collect();
            append_keys(&mut keys, sortable_columns(&limit.input));
            if !keys.is_empty() {
                limit.input = Arc::new(LogicalPlanBuilder::from(limit.input).sort(keys)?.build()?);
            }
            Ok(Transformed::yes(LogicalPlan::Limit(limit)))
        }
        other => Ok(Transformed::no(other)),
    };
    plan.transform_up_with_subqueries(order).data()
}

/// Adds tie-breakers to the window and aggregate functions that depend on the order of their input. The plan
/// must be optimized, so that the input of each window has only the columns that the query uses.
pub(super) fn order_function_inputs(plan: LogicalPlan) -> Result<LogicalPlan> {
    let order = |node| match node {
        LogicalPlan::Aggregate(_) => node.map_expressions(|expr| keeping_name(expr, order_aggregate)),
        LogicalPlan::Window(Window { input, window_expr, .. }) => {
            let columns = sortable_columns(&input);
            let ordered =
                window_expr.into_iter().map(|expr| keeping_name(expr, |expr| order_window(expr, &columns)));
            let ordered = ordered.collect::<Result<Vec<_>>>()?;
            // The functions of one window operator must have the same sort keys.
            let mut plan = input;
            for group in ordered.chunk_by(|a, b| a.transformed == b.transformed) {
                let exprs = group.iter().map(|expr| expr.data.clone()).collect();
                plan = Arc::new(LogicalPlan::Window(Window::try_new(exprs, plan)?));
            }
            Ok(Transformed::yes(Arc::unwrap_or_clone(plan)))
        }
        other => Ok(Transformed::no(other)),
    };
    plan.transform_up_with_subqueries(order).data()
}

/// Applies `change`, which returns whether it has changed something, to all parts of an expression.
pub(super) fn keeping_name(expr: Expr, change: impl Fn(&mut Expr) -> bool) -> Result<Transformed<Expr>> {
    let name = NamePreserver::new_for_projection().save(&expr);
    let changed = expr.transform_up(|mut part| {
        let is_changed = change(&mut part);
        Ok(Transformed::new_transformed(part, is_changed))
    })?;
    Ok(changed.update_data(|expr| name.restore(expr)))
}

fn order_aggregate(expr: &mut Expr) -> bool {
    let Expr::AggregateFunction(call) = expr else { return false };
    let value = call.params.args.first().filter(|_| ORDER_DEPENDENT_AGGREGATES.contains(&call.func.name()));
    append_keys(&mut call.params.order_by, value.cloned().into_iter().collect())
}

fn order_window(expr: &mut Expr, columns: &[Expr]) -> bool {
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
        || match is_whole_partition {
            true => ORDER_DEPENDENT_AGGREGATES.contains(&name),
            false => frame.units == WindowFrameUnits::Rows && (is_aggregate || name.ends_with("_value")),
        };
    needs_order && append_keys(&mut call.params.order_by, columns.to_vec())
}

/// Appends the keys that are not in `order` yet, and returns whether there were any.
fn append_keys(order: &mut Vec<SortExpr>, keys: Vec<Expr>) -> bool {
    let previous_len = order.len();
    for key in keys {
        if !key.is_volatile() && order.iter().all(|existing| existing.expr != key) {
            order.push(key.sort(true, false));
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

/// Returns whether the rows of `plan` are in the order of an `ORDER BY` clause.
fn is_sorted(plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::Sort(_) | LogicalPlan::Distinct(Distinct::On(_)) => true,
        LogicalPlan::Projection(_)
        | LogicalPlan::Filter(_)
        | LogicalPlan::SubqueryAlias(_)
        | LogicalPlan::Limit(_) => plan.inputs().into_iter().all(is_sorted),
        _ => false,
    }
}

/// Returns the timestamp column `time` of a `SELECT`'s result, or else of its input.
fn time_column(plan: &LogicalPlan) -> Option<Expr> {
    let find = |plan: &LogicalPlan| {
        let column = plan.schema().qualified_field_with_unqualified_name("time").ok()?;
        matches!(column.1.data_type(), DataType::Timestamp(..)).then(|| Expr::Column(column.into()))
    };
    match plan {
        LogicalPlan::Projection(select) if !plan.schema().has_column_with_unqualified_name("time") => {
            find(&select.input)
        }
        _ => find(plan),
    }
}
