//! Turns the lateral and correlated subqueries that DataFusion cannot plan into joins.
//!
//! DataFusion handles a subquery that only filters, or aggregates after comparing for equality. It needs no second
//! pass over the outer rows, so those subqueries are left to it. All others are evaluated for a [`Domain`].

mod domain;
mod outer_refs;

use std::collections::VecDeque;
use std::sync::Arc;

use datafusion::arrow::array::AsArray;
use datafusion::arrow::datatypes::{DataType, Int64Type};
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{JoinType, Result, exec_err, plan_err};
use datafusion::config::ConfigOptions;
use datafusion::functions_aggregate::expr_fn::{count, first_value};
use datafusion::logical_expr::expr::{Exists, InSubquery, SetComparison};
use datafusion::logical_expr::expr_rewriter::{NamePreserver, strip_outer_reference};
use datafusion::logical_expr::utils::{conjunction, split_conjunction};
use datafusion::logical_expr::{
    BinaryExpr, ColumnarValue, Distinct, Expr, FetchType, Join, LogicalPlan, LogicalPlanBuilder, Operator,
    Subquery, Volatility, create_udf, ident, lit, when,
};
use datafusion::optimizer::AnalyzerRule;

use super::plans::{add_columns, internal_name, keys_match, project, replace_input};
use super::row_order::has_subqueries;
use crate::traversal::{RewritePlan, RewriteTree};
use domain::Domain;
pub(crate) use domain::share_outer_rows;
use outer_refs::outer_columns;

/// The last analyzer rule. The expressions that it adds need no type coercion.
#[derive(Debug)]
pub(super) struct SubqueryRule;

impl AnalyzerRule for SubqueryRule {
    fn analyze(&self, plan: LogicalPlan, _: &ConfigOptions) -> Result<LogicalPlan> {
        let is_needed = plan.exists(|node| Ok(has_subqueries(node) || node.contains_outer_reference()))?;
        if is_needed { rewrite(plan).map(|plan| plan.data) } else { Ok(plan) }
    }

    fn name(&self) -> &str {
        "correlated_subqueries"
    }
}

/// Rewrites outer queries first, so that each subquery refers only to the query directly around it.
fn rewrite(plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let plan = match plan {
        LogicalPlan::Join(join) => rewrite_join(join)?,
        LogicalPlan::Projection(_)
        | LogicalPlan::Filter(_)
        | LogicalPlan::Aggregate(_)
        | LogicalPlan::Window(_)
        | LogicalPlan::Sort(_)
        | LogicalPlan::Distinct(Distinct::On(_))
            if has_subqueries(&plan) =>
        {
            rewrite_expressions(plan)?
        }
        other => other,
    };
    plan.map_subqueries(rewrite)?
        .data
        .rewrite_children(rewrite)?
        .data
        .recompute_schema()
        .map(Transformed::yes)
}

fn rewrite_expressions(node: LogicalPlan) -> Result<LogicalPlan> {
    let Some(mut input) = node.inputs().pop().cloned() else { return Ok(node) };
    let columns = node.schema().columns();
    let allows_subqueries = matches!(node, LogicalPlan::Projection(_) | LogicalPlan::Filter(_));

    // `ORDER BY` can refer to columns that are not selected.
    if matches!(node, LogicalPlan::Sort(_))
        && let LogicalPlan::Projection(select) = &mut input
    {
        let mut missing = outer_columns(&node)?;
        missing.retain(|column| select.input.schema().has_column(column));
        select.expr.extend(missing.into_iter().map(Expr::Column));
        input = input.recompute_schema()?;
    }

    // The new expressions are valid only for the new input.
    let names = NamePreserver::new(&node);
    let mut exprs = VecDeque::new();
    node.apply_expressions(|expr| {
        let rewritten =
            expr.clone().rewrite_up(|part| rewrite_subquery(part, &mut input, allows_subqueries))?;
        exprs.push_back(names.save(expr).restore(rewritten.data));
        Ok(TreeNodeRecursion::Continue)
    })?;
    let node = replace_input(node, &input)?
        .rewrite_each_expression(|expr| Ok(Transformed::yes(exprs.pop_front().unwrap_or(expr))))?;
    let node = node.data.recompute_schema()?;
    if node.schema().fields().len() == columns.len() { Ok(node) } else { project(node, columns, Vec::new()) }
}

fn subquery_of(expr: &mut Expr) -> Option<&mut Subquery> {
    match expr {
        Expr::ScalarSubquery(subquery)
        | Expr::Exists(Exists { subquery, .. })
        | Expr::InSubquery(InSubquery { subquery, .. })
        | Expr::SetComparison(SetComparison { subquery, .. }) => Some(subquery),
        _ => None,
    }
}

/// Rewrites `expr` if it is a subquery, and adds the columns that it needs to `input`. Unless `allows_subqueries`
/// is set, `input` also computes the subqueries that remain for DataFusion.
fn rewrite_subquery(
    mut expr: Expr,
    input: &mut LogicalPlan,
    allows_subqueries: bool,
) -> Result<Transformed<Expr>> {
    let is_scalar = matches!(expr, Expr::ScalarSubquery(_));
    let is_exists = matches!(expr, Expr::Exists(_));
    let Some(subquery) = subquery_of(&mut expr) else { return Ok(Transformed::no(expr)) };

    let is_correlated = !outer_columns(&subquery.subquery)?.is_empty();
    if is_exists && is_correlated {
        subquery.subquery = Arc::new(without_limit(&subquery.subquery).clone());
        subquery.outer_ref_columns = subquery.subquery.all_out_ref_exprs();
    }
    if !is_scalar && !is_exists {
        rename_shared_column(subquery, input)?;
    }
    let mut plan = (*subquery.subquery).clone();
    let outer = outer_columns(&plan)?;
    if is_scalar && outer.is_empty() {
        return Ok(Transformed::no(expr));
    }

    if !outer.is_empty() && !is_simple(&plan, is_scalar)? {
        let domain = Domain::new(input, &mut plan)?;
        if is_scalar {
            return join_scalar(plan, input, &domain).map(Transformed::yes);
        }

        // The evaluated subquery is simple, so DataFusion provides the NULL handling of `IN` and `ALL`.
        let columns = plan.schema().columns();
        let rows = domain.evaluate(plan)?;
        let condition = keys_match(rows.key_columns()?, domain.outer_keys(true))?;
        let matching = LogicalPlanBuilder::from(rows.plan).filter(condition)?.build()?;
        subquery.subquery = Arc::new(project(matching, columns, Vec::new())?);
        subquery.outer_ref_columns = domain.outer_keys(true);
    }

    if !allows_subqueries {
        expr = ident(add_columns(input, "subquery", vec![expr])?.concat());
    }
    Ok(Transformed::yes(expr))
}

/// Renames the computed column of an `IN`, `ANY` or `ALL` subquery if `input` has a column of the same name, such as
/// the same aggregate. DataFusion could not tell them apart in the join.
fn rename_shared_column(subquery: &mut Subquery, input: &LogicalPlan) -> Result<()> {
    if let [column] = subquery.subquery.schema().columns().as_slice()
        && column.relation.is_none()
        && input.schema().has_column_with_unqualified_name(&column.name)
    {
        let value = Expr::Column(column.clone()).alias(internal_name("value"));
        subquery.subquery = Arc::new(project((*subquery.subquery).clone(), Vec::new(), vec![value])?);
    }
    Ok(())
}

/// Removes the operators that do not change whether a subquery has rows.
fn without_limit(plan: &LogicalPlan) -> &LogicalPlan {
    match plan {
        LogicalPlan::Limit(limit)
            if limit.skip.is_none()
                && matches!(limit.get_fetch_type(), Ok(FetchType::Literal(Some(1..)))) =>
        {
            without_limit(&limit.input)
        }
        LogicalPlan::Projection(select) if matches!(*select.input, LogicalPlan::Sort(_)) => {
            without_limit(&select.input)
        }
        LogicalPlan::Sort(sort) => without_limit(&sort.input),
        _ => plan,
    }
}

/// Returns whether DataFusion can turn a correlated subquery into a join.
fn is_simple(plan: &LogicalPlan, is_aggregate: bool) -> Result<bool> {
    let is_equality = |condition: &Expr| match condition {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) => [(left, right), (right, left)]
            .iter()
            .any(|(inner, outer)| inner.try_as_col().is_some() && !outer.any_column_refs()),
        _ => false,
    };
    match plan {
        _ if has_subqueries(plan) => Ok(false),
        LogicalPlan::Filter(filter) => Ok(!is_aggregate && outer_columns(&filter.input)?.is_empty()),
        _ if plan.contains_outer_reference() => Ok(false),
        LogicalPlan::Projection(select) => is_simple(&select.input, is_aggregate),
        LogicalPlan::Aggregate(aggregate) if is_aggregate && aggregate.group_expr.is_empty() => {
            let LogicalPlan::Filter(filter) = &*aggregate.input else { return Ok(false) };
            let mut correlated =
                split_conjunction(&filter.predicate).into_iter().filter(|part| part.contains_outer());
            Ok(correlated.all(is_equality) && is_simple(&aggregate.input, false)?)
        }
        _ => Ok(false),
    }
}

/// Joins a scalar subquery to `input`, and returns its value.
fn join_scalar(subquery: LogicalPlan, input: &mut LogicalPlan, domain: &Domain) -> Result<Expr> {
    let Some(column) = subquery.schema().columns().pop() else {
        return plan_err!("a subquery must return one column");
    };
    let has_one_row = subquery.max_rows().is_some_and(|rows| rows <= 1);
    let rows = domain.evaluate(subquery)?;
    let keys = rows.key_columns()?;
    let condition = keys_match(domain.outer_keys(false), keys.clone())?;

    let value_name = internal_name("value");
    let count_name = internal_name("count");
    let value = Expr::Column(column);
    let (values, result) = if has_one_row {
        let exprs = keys.into_iter().chain([value.alias(&value_name)]).collect();
        (project(rows.plan, Vec::new(), exprs)?, ident(value_name))
    } else {
        let aggregates =
            [first_value(value, Vec::new()).alias(&value_name), count(lit(1_i64)).alias(&count_name)];
        let values = LogicalPlanBuilder::from(rows.plan).aggregate(keys, aggregates)?.build()?;
        (values, when(check_row_count(ident(count_name)), ident(value_name)).end()?)
    };

    *input = LogicalPlanBuilder::from(input.clone()).join_on(values, JoinType::Left, [condition])?.build()?;
    Ok(result)
}

/// Returns a condition that is true, and fails if `row_count` is greater than 1.
fn check_row_count(row_count: Expr) -> Expr {
    let check = |arguments: &[ColumnarValue]| {
        let arrays = ColumnarValue::values_to_arrays(arguments)?;
        let mut counts = arrays.iter().filter_map(|array| array.as_primitive_opt::<Int64Type>()).flatten();
        if counts.any(|count| count > Some(1)) {
            exec_err!("more than one row returned by a subquery used as an expression")
        } else {
            Ok(ColumnarValue::Scalar(true.into()))
        }
    };
    let function = create_udf(
        "check_row_count",
        vec![DataType::Int64],
        DataType::Boolean,
        Volatility::Volatile,
        Arc::new(check),
    );
    function.call(vec![row_count])
}

fn rewrite_join(mut join: Join) -> Result<LogicalPlan> {
    let columns = join.schema.columns();
    let is_lateral = outer_columns(&join.right)?.iter().any(|column| join.left.schema().has_column(column));
    let is_plain = !has_subqueries(&LogicalPlan::Join(join.clone()));

    if !is_lateral {
        return if is_plain { Ok(LogicalPlan::Join(join)) } else { rewrite_join_condition(join) };
    }

    let right = if let LogicalPlan::SubqueryAlias(alias) = &*join.right { &alias.input } else { &join.right };
    if let LogicalPlan::Subquery(Subquery { subquery, .. }) = &**right
        && is_plain
    {
        if is_simple(subquery, false)? || is_simple(subquery, true)? {
            return Ok(LogicalPlan::Join(join));
        }

        // A subquery without `FROM` only computes more columns.
        if let LogicalPlan::Projection(select) = &**subquery
            && matches!(&*select.input, LogicalPlan::EmptyRelation(empty) if empty.produce_one_row)
            && join.filter.as_ref().is_none_or(|condition| *condition == lit(true))
            && !has_subqueries(subquery)
        {
            let values = select.expr.iter().map(|value| strip_outer_reference(value.clone().unalias()));
            let named = values
                .zip(join.right.schema().columns())
                .map(|(value, column)| value.alias_qualified(column.relation, column.name));
            return project((*join.left).clone(), join.left.schema().columns(), named.collect());
        }
    }

    let domain = Domain::new(Arc::make_mut(&mut join.left), Arc::make_mut(&mut join.right))?;
    let rows = domain.evaluate((*join.right).clone())?;
    let condition = keys_match(domain.outer_keys(false), rows.key_columns()?)?;
    join.filter = conjunction([condition].into_iter().chain(join.filter));
    join.right = Arc::new(rows.plan);
    project(LogicalPlan::Join(join).recompute_schema()?, columns, Vec::new())
}

/// Moves the subqueries of a join's condition to the side that they refer to, or else to a filter above the join.
fn rewrite_join_condition(mut join: Join) -> Result<LogicalPlan> {
    let columns = join.schema.columns();
    let Some(condition) = join.filter.take() else { return Ok(LogicalPlan::Join(join)) };
    let mut needs_both_sides = false;

    let condition = condition.rewrite_up(|mut part| {
        let Some(subquery) = subquery_of(&mut part) else { return Ok(Transformed::no(part)) };
        let mut used = outer_columns(&subquery.subquery)?;
        used.extend(part.column_refs().into_iter().cloned());

        let mut sides = [&mut join.left, &mut join.right].into_iter();
        match sides.find(|side| used.iter().all(|column| side.schema().has_column(column))) {
            Some(side) => rewrite_subquery(part, Arc::make_mut(side), false),
            None => {
                needs_both_sides = true;
                Ok(Transformed::no(part))
            }
        }
    })?;

    let plan = match (needs_both_sides, join.join_type) {
        (false, _) => LogicalPlan::Join(Join { filter: Some(condition.data), ..join }).recompute_schema()?,
        (true, JoinType::Inner) => LogicalPlanBuilder::from(LogicalPlan::Join(join).recompute_schema()?)
            .filter(condition.data)?
            .build()?,
        (true, _) => {
            return plan_err!(
                "a subquery in the condition of an outer join cannot refer to both of its sides"
            );
        }
    };
    if needs_both_sides || plan.schema().fields().len() > columns.len() {
        project(plan, columns, Vec::new())
    } else {
        Ok(plan)
    }
}
