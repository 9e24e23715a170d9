//! Turns a statement into an optimized logical plan.

mod parameters;
mod row_counts;
mod tie_breakers;

use std::sync::Arc;

use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::execution::SessionState;
use datafusion::logical_expr::{BinaryExpr, Expr, LogicalPlan};
use datafusion::prelude::SQLOptions;
use datafusion::sql::parser::Statement;

use crate::error::SqlError;
use crate::query::{QueryDescription, SqlQuery};
use crate::statement::not_a_query;
use parameters::{BoundPlan, UnboundParameters};

/// An operator may copy a constant into each of the 8,192 rows of a batch, which the memory pool does not count.
const MAX_CONSTANT_BYTES: usize = 32 << 10;

/// Returns the plan of a query whose parameters all have values.
pub(crate) async fn plan(
    state: &SessionState,
    statement: Statement,
    query: &SqlQuery,
) -> Result<LogicalPlan, SqlError> {
    let BoundPlan { mut plan, .. } = bind(state, statement, query, UnboundParameters::Reject).await?;
    plan = tie_breakers::order_rows(plan)?;
    if query.pushdown {
        plan = row_counts::count_in_scans(plan)?;
    }
    let plan = state.optimize(&plan)?;
    check_constants(&plan)?;
    Ok(tie_breakers::order_function_inputs(plan)?)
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
    if query.fixed_now_ns.is_some() {
        reject_volatile_functions(&bound.plan)?;
    }
    Ok(bound)
}

/// Limits the total size of the constants that are not merely compared with a column.
fn check_constants(plan: &LogicalPlan) -> Result<(), SqlError> {
    let mut bytes = 0;
    let mut add = |expr: &Expr| {
        let is_comparison = match expr {
            Expr::InList(list) => list.list.iter().all(|item| item.as_literal().is_some()),
            Expr::BinaryExpr(BinaryExpr { left, op, right }) => {
                op.negate().is_some() && left.try_as_col().is_some() && right.as_literal().is_some()
            }
            _ => false,
        };
        bytes += expr.as_literal().map_or(0, |value| value.size() - size_of_val(value));
        Ok(if is_comparison { TreeNodeRecursion::Jump } else { TreeNodeRecursion::Continue })
    };
    plan.apply_with_subqueries(|node| match node {
        // Each value is used once, and the filters of a scan are repeated above it.
        LogicalPlan::Values(_) | LogicalPlan::TableScan(_) => Ok(TreeNodeRecursion::Continue),
        _ => node.apply_expressions(|expr| expr.apply(&mut add)),
    })?;
    match bytes > MAX_CONSTANT_BYTES {
        true => Err(SqlError::Limit(format!(
            "the constants of the query have more than {MAX_CONSTANT_BYTES} bytes; use IN or VALUES for long lists"
        ))),
        false => Ok(()),
    }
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
