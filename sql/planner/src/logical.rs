//! Turns a statement into an optimized logical plan.

mod limits;
mod parameters;
mod row_counts;
#[cfg(test)]
mod tests;
mod tie_breakers;

use std::borrow::Cow;
use std::sync::Arc;

use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::execution::SessionState;
use datafusion::logical_expr::{Expr, LogicalPlan};
use datafusion::prelude::SQLOptions;
use datafusion::sql::parser::Statement;

use crate::dialect;
use crate::error::SqlError;
use crate::query::{QueryDescription, SqlQuery};
use crate::statement::not_a_query;
use parameters::{BoundPlan, UnboundParameters};

/// Returns the plan of a query whose parameters all have values.
pub(crate) async fn plan(
    state: &SessionState,
    statement: Statement,
    query: &SqlQuery,
) -> Result<LogicalPlan, SqlError> {
    let BoundPlan { mut plan, .. } = bind(state, statement, query, UnboundParameters::Reject).await?;
    plan = dialect::count_duplicates(tie_breakers::order_rows(plan)?)?;
    if query.pushdown {
        plan = row_counts::count_in_scans(plan)?;
    }
    let mut state = Cow::Borrowed(state);
    if !query.pushdown || !dialect::can_read_members_early(&plan)? {
        state.to_mut().config_mut().options_mut().optimizer.enable_leaf_expression_pushdown = false;
    }
    let plan = dialect::guard_conditions(state.optimize(&plan)?)?;
    let plan = limits::split_cast_chains(plan)?;
    limits::check_constants(&plan)?;

    let plan = dialect::share_outer_rows(tie_breakers::order_function_inputs(plan)?)?;
    Ok(dialect::remove_suffixes(plan)?)
}

/// Returns the types of a query's result and parameters.
pub(crate) async fn describe(
    state: &SessionState,
    statement: Statement,
    query: &SqlQuery,
) -> Result<QueryDescription, SqlError> {
    let BoundPlan { plan, parameter_types } =
        bind(state, statement, query, UnboundParameters::UseNull).await?;
    // Type coercion can change the types of the result.
    let plan = state.analyzer().execute_and_check(plan, state.config_options(), |_, _| {})?;
    let plan = dialect::remove_suffixes(plan)?;
    Ok(QueryDescription { schema: Arc::clone(plan.schema().inner()), parameter_types })
}

async fn bind(
    state: &SessionState,
    statement: Statement,
    query: &SqlQuery,
    unbound: UnboundParameters,
) -> Result<BoundPlan, SqlError> {
    let bound = parameters::plan_with_parameters(state, statement, &query.parameters, unbound).await?;
    // The parser has already rejected other statements. This is a second line of defense.
    let read_only =
        SQLOptions::new().with_allow_ddl(false).with_allow_dml(false).with_allow_statements(false);
    read_only.verify_plan(&bound.plan).map_err(|_| not_a_query())?;
    limits::check_expressions(&bound.plan)?;
    if query.fixed_now_ns.is_some() {
        reject_volatile_functions(&bound.plan)?;
    }
    Ok(bound)
}

fn reject_volatile_functions(plan: &LogicalPlan) -> Result<(), SqlError> {
    let check = |expr: &Expr| match expr {
        Expr::ScalarFunction(call) if expr.is_volatile_node() => Err(SqlError::Invalid(format!(
            "a scheduled query cannot use the volatile function {}(), because it must be repeatable",
            call.name()
        ))
        .into()),
        _ => Ok(TreeNodeRecursion::Continue),
    };
    plan.apply_with_subqueries(|node| node.apply_expressions(|expr| expr.apply(check)))?;
    Ok(())
}
