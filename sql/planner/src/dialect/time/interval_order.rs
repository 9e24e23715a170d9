//! Compares, sorts and groups intervals by their length.
//!
//! Arrow compares months, then days, then nanoseconds. That is the order of their length for the results of
//! `justify_interval`, which is therefore the key of an interval.

use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::common::{DFSchema, Result};
use datafusion::config::ConfigOptions;
use datafusion::functions_aggregate::expr_fn::min;
use datafusion::functions_aggregate::first_last::first_value_udaf;
use datafusion::logical_expr::{
    Aggregate, BinaryExpr, Distinct, Expr, ExprSchemable, LogicalPlan, Operator, Projection, SortExpr,
    binary_expr, ident, lit,
};
use datafusion::optimizer::AnalyzerRule;
use tricord_sql::schema::timestamp_type;

use super::{DURATION, to_duration};
use crate::dialect::{RewriteContext, call};
use crate::traversal::RewritePlan;

fn is_interval(expr: &Expr, schema: &DFSchema) -> bool {
    matches!(expr.get_type(schema), Ok(DataType::Interval(_)))
}

fn key(interval: &Expr) -> Result<Expr> {
    call("justify_interval", vec![interval.clone().unalias()])
}

/// Returns the operands that an expression compares with each other or with those of other rows.
fn compared_operands(expr: &mut Expr) -> Vec<&mut Expr> {
    match expr {
        Expr::BinaryExpr(BinaryExpr { left, right, .. }) => vec![&mut **left, &mut **right],
        Expr::Between(range) => vec![&mut *range.expr, &mut *range.low, &mut *range.high],
        Expr::InList(test) => test.list.iter_mut().chain([&mut *test.expr]).collect(),
        Expr::Case(case) => {
            let values = case.when_then_expr.iter_mut().map(|(value, _)| &mut **value);
            values.chain(case.expr.as_deref_mut()).collect()
        }
        Expr::AggregateFunction(call) => {
            let is_counted = call.params.distinct && call.func.name() == "count";
            let keys = call.params.order_by.iter_mut().map(|sort| &mut sort.expr);
            keys.chain(call.params.args.iter_mut().filter(|_| is_counted)).collect()
        }
        Expr::WindowFunction(call) => {
            let is_extreme = matches!(call.fun.name(), "min" | "max");
            let params = &mut call.params;
            let keys = params.order_by.iter_mut().map(|sort| &mut sort.expr).chain(&mut params.partition_by);
            keys.chain(params.args.iter_mut().filter(|_| is_extreme)).collect()
        }
        _ => Vec::new(),
    }
}

/// Replaces an expression that compares intervals.
pub(in crate::dialect) fn compare_by_length(
    expr: &Expr,
    context: &RewriteContext<'_>,
) -> Result<Option<Expr>> {
    let schema = context.schema;
    let has_interval = |operands: &[Expr]| operands.first().is_some_and(|first| is_interval(first, schema));
    let has_interval_key = |keys: &[SortExpr]| keys.iter().any(|sort| is_interval(&sort.expr, schema));

    let compares_intervals = match expr {
        Expr::BinaryExpr(BinaryExpr { left, op, right })
            if is_comparison(*op) && is_interval(right, schema) =>
        {
            match (as_duration(left, schema), as_duration(right, schema), op.swap()) {
                (Some(duration), ..) => return compare_duration(duration, *op, right, schema).map(Some),
                (_, Some(duration), Some(op)) => {
                    return compare_duration(duration, op, left, schema).map(Some);
                }
                _ => true,
            }
        }
        Expr::ScalarFunction(call)
            if matches!(call.name(), "greatest" | "least" | "nullif") && has_interval(&call.args) =>
        {
            return choose_interval(call.name(), &call.args);
        }
        Expr::AggregateFunction(call)
            if matches!(call.func.name(), "min" | "max") && has_interval(&call.params.args) =>
        {
            let mut first = call.clone();
            first.func = first_value_udaf();
            first.params.distinct = false;
            first.params.order_by = vec![key(&call.params.args[0])?.sort(call.func.name() == "min", false)];
            return Ok(Some(Expr::AggregateFunction(first)));
        }
        Expr::InSubquery(test) if is_interval(&test.expr, schema) => {
            let mut test = test.clone();
            *test.expr = key(&test.expr)?;
            test.subquery.subquery = select_keys(test.subquery.subquery)?;
            return Ok(Some(Expr::InSubquery(test)));
        }
        Expr::SetComparison(test) if is_interval(&test.expr, schema) => {
            let mut test = test.clone();
            *test.expr = key(&test.expr)?;
            test.subquery.subquery = select_keys(test.subquery.subquery)?;
            return Ok(Some(Expr::SetComparison(test)));
        }
        Expr::Between(range) => is_interval(&range.low, schema),
        Expr::InList(test) => has_interval(&test.list),
        Expr::Case(case) => case.expr.as_ref().is_some_and(|value| is_interval(value, schema)),
        Expr::AggregateFunction(call) => {
            (call.params.distinct && has_interval(&call.params.args))
                || has_interval_key(&call.params.order_by)
        }
        Expr::WindowFunction(call) => {
            let mut values = call.params.args.iter().chain(&call.params.partition_by);
            values.any(|value| is_interval(value, schema)) || has_interval_key(&call.params.order_by)
        }
        _ => false,
    };
    if !compares_intervals {
        return Ok(None);
    }

    let mut replacement = expr.clone();
    replace_with_keys(compared_operands(&mut replacement), schema)?;
    Ok(Some(replacement))
}

fn is_comparison(op: Operator) -> bool {
    use Operator::{Eq, Gt, GtEq, IsDistinctFrom, IsNotDistinctFrom, Lt, LtEq, NotEq};
    matches!(op, Eq | NotEq | Lt | LtEq | Gt | GtEq | IsDistinctFrom | IsNotDistinctFrom)
}

/// Replaces the operands that are intervals, and returns the originals.
fn replace_with_keys<'a>(
    operands: impl IntoIterator<Item = &'a mut Expr>,
    schema: &DFSchema,
) -> Result<Vec<Expr>> {
    let intervals = operands.into_iter().filter(|operand| is_interval(operand, schema));
    intervals.map(|operand| key(operand).map(|key| std::mem::replace(operand, key))).collect()
}

fn select_keys(query: Arc<LogicalPlan>) -> Result<Arc<LogicalPlan>> {
    let keys = query.schema().columns().into_iter().map(|column| key(&Expr::Column(column)));
    Ok(Arc::new(LogicalPlan::Projection(Projection::try_new(keys.collect::<Result<_>>()?, query)?)))
}

fn choose_interval(function: &str, values: &[Expr]) -> Result<Option<Expr>> {
    let name = format!("{function}_interval");
    let choose = |best, value: &Expr| call(&name, vec![best, value.clone()]);
    values[1..].iter().try_fold(values[0].clone(), choose).map(Some)
}

/// Returns the duration that an interval has been converted from.
fn as_duration<'a>(interval: &'a Expr, schema: &DFSchema) -> Option<&'a Expr> {
    let Expr::ScalarFunction(cast) = interval else { return None };
    let value = cast.args.first().filter(|_| cast.name() == "cast_to_interval")?;
    (value.get_type(schema).ok()? == DURATION).then_some(value)
}

/// Compares durations, which is vectorized. `now() - time < constant` becomes a condition on `time`.
fn compare_duration(duration: &Expr, op: Operator, interval: &Expr, schema: &DFSchema) -> Result<Expr> {
    if let Expr::BinaryExpr(BinaryExpr { left: end, op: Operator::Minus, right: start }) = duration
        && let Some(swapped) = op.swap().filter(|_| op.returns_null_on_null() && !interval.any_column_refs())
        && end.get_type(schema)? == timestamp_type()
        && start.get_type(schema)? == timestamp_type()
    {
        let shift = |time: &Expr, sign: i64| {
            call("add_interval_length", vec![time.clone(), interval.clone(), lit(sign)])
        };
        if !start.any_column_refs() {
            return Ok(binary_expr((**end).clone(), op, shift(start, 1)?));
        }
        if !end.any_column_refs() {
            return Ok(binary_expr((**start).clone(), swapped, shift(end, -1)?));
        }
    }
    Ok(binary_expr(duration.clone(), op, to_duration(interval.clone())?))
}

/// Makes the operators that sort, group or join by intervals use their keys.
#[derive(Debug)]
pub(in crate::dialect) struct IntervalOrderRule;

impl AnalyzerRule for IntervalOrderRule {
    fn analyze(&self, plan: LogicalPlan, _: &ConfigOptions) -> Result<LogicalPlan> {
        plan.rewrite_up_with_subqueries(order_by_length).data()
    }

    fn name(&self) -> &str {
        "postgres_interval_order"
    }
}

fn order_by_length(mut node: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let has_interval = |schema: &DFSchema, count: usize| {
        schema.fields().iter().take(count).any(|field| matches!(field.data_type(), DataType::Interval(_)))
    };
    let originals = match &mut node {
        LogicalPlan::Sort(sort) => sort_by_keys(&mut sort.expr, sort.input.schema())?,
        LogicalPlan::Distinct(Distinct::On(distinct)) => {
            replace_with_keys(&mut distinct.on_expr, distinct.input.schema())?;
            sort_by_keys(distinct.sort_expr.get_or_insert_default(), distinct.input.schema())?
        }
        LogicalPlan::Join(join) => {
            replace_with_keys(join.on.iter_mut().map(|(left, _)| left), join.left.schema())?;
            replace_with_keys(join.on.iter_mut().map(|(_, right)| right), join.right.schema())?
        }
        LogicalPlan::Distinct(Distinct::All(input)) if has_interval(input.schema(), usize::MAX) => {
            let columns = input.schema().columns().into_iter().map(Expr::Column).collect();
            return group_by_keys(&Aggregate::try_new(Arc::clone(input), columns, Vec::new())?);
        }
        LogicalPlan::Aggregate(aggregate)
            if has_interval(&aggregate.schema, aggregate.group_expr.len())
                && !matches!(aggregate.group_expr[0], Expr::GroupingSet(_)) =>
        {
            return group_by_keys(aggregate);
        }
        _ => Vec::new(),
    };
    Ok(Transformed::new_transformed(node, !originals.is_empty()))
}

/// Sorts by the keys of intervals, and then by the intervals themselves to break ties.
fn sort_by_keys(order: &mut Vec<SortExpr>, schema: &DFSchema) -> Result<Vec<Expr>> {
    let originals = replace_with_keys(order.iter_mut().map(|sort| &mut sort.expr), schema)?;
    order.extend(originals.iter().map(|interval| interval.clone().sort(true, false)));
    Ok(originals)
}

/// Groups by the keys of intervals. One of its original intervals represents each group.
fn group_by_keys(aggregate: &Aggregate) -> Result<Transformed<LogicalPlan>> {
    let mut groups = aggregate.group_expr.clone();
    let mut aggregates = aggregate.aggr_expr.clone();
    let mut outputs: Vec<Expr> = aggregate.schema.columns().into_iter().map(Expr::Column).collect();

    for (index, (group, output)) in groups.iter_mut().zip(&mut outputs).enumerate() {
        if is_interval(group, aggregate.input.schema()) {
            let (table, field) = aggregate.schema.qualified_field(index);
            let name = format!("__interval_{index}");
            aggregates.push(min(group.clone().unalias()).alias(&name));
            *output = ident(&name).alias_qualified(table.cloned(), field.name());
            *group = key(group)?.alias(format!("{name}_key"));
        }
    }

    let grouped =
        LogicalPlan::Aggregate(Aggregate::try_new(Arc::clone(&aggregate.input), groups, aggregates)?);
    Ok(Transformed::yes(LogicalPlan::Projection(Projection::try_new(outputs, Arc::new(grouped))?)))
}
