//! Rewrites `FETCH`, column numbers in grouping sets, `INTERSECT ALL`, `EXCEPT ALL` and empty select lists.

use std::ops::ControlFlow;
use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::common::{JoinType, NullEquality, Result};
use datafusion::logical_expr::{Distinct, Join, LogicalPlan, ident};
use datafusion::sql::sqlparser::ast::{
    Expr, GroupByExpr, LimitClause, Query, Select, SelectItem, SetExpr, Value, VisitorMut,
};

use super::ctes;
use super::plans::{internal_name, project, with_row_numbers};
use super::syntax::item_expr;
use crate::error::SqlError;

/// Rewrites the clauses of each query that it visits.
pub(super) struct ClauseRewriter;

impl VisitorMut for ClauseRewriter {
    type Break = SqlError;

    fn post_visit_query(&mut self, query: &mut Query) -> ControlFlow<SqlError> {
        let outcome = replace_fetch(query).and_then(|()| ctes::rewrite_with(query));
        outcome.err().map_or(ControlFlow::Continue(()), ControlFlow::Break)
    }

    fn post_visit_select(&mut self, select: &mut Select) -> ControlFlow<SqlError> {
        replace_positions(select).err().map_or(ControlFlow::Continue(()), ControlFlow::Break)
    }
}

fn replace_fetch(query: &mut Query) -> Result<(), SqlError> {
    let Some(fetch) = query.fetch.take() else { return Ok(()) };
    if fetch.with_ties || fetch.percent {
        let message = "FETCH with WITH TIES or PERCENT is not supported; filter on rank() instead";
        return Err(SqlError::Invalid(message.to_owned()));
    }

    let offset = match query.limit_clause.take() {
        None => None,
        Some(LimitClause::LimitOffset { limit: None, offset, .. }) => offset,
        Some(_) => return Err(SqlError::Syntax("a query cannot have both LIMIT and FETCH".to_owned())),
    };
    let count = fetch.quantity.unwrap_or_else(|| Expr::value(Value::Number("1".to_owned(), false)));
    query.limit_clause = Some(LimitClause::LimitOffset { limit: Some(count), offset, limit_by: Vec::new() });
    Ok(())
}

/// Replaces the column numbers in grouping sets, which DataFusion would take for constants.
fn replace_positions(select: &mut Select) -> Result<(), SqlError> {
    let GroupByExpr::Expressions(groups, _) = &mut select.group_by else { return Ok(()) };
    for group in groups {
        let (Expr::Cube(sets) | Expr::Rollup(sets) | Expr::GroupingSets(sets)) = group else { continue };
        for key in sets.iter_mut().flatten().filter(|key| matches!(key, Expr::Value(_))) {
            // The position of a column after `*` is not known here.
            let index = key.to_string().parse::<usize>().ok().and_then(|position| position.checked_sub(1));
            let column = index.and_then(|index| select.projection.iter().map_while(item_expr).nth(index));
            let Some(column) = column else {
                return Err(SqlError::Invalid(format!("GROUP BY position {key} is not in the select list")));
            };
            *key = column.clone();
        }
    }
    Ok(())
}

/// Makes `INTERSECT ALL` and `EXCEPT ALL` match each row at most once, by numbering the equal rows of each side.
/// The plan must not be optimized yet, so that only these operations are joins in which NULLs are equal.
pub(crate) fn count_duplicates(plan: LogicalPlan) -> Result<LogicalPlan> {
    let rewrite = |node: LogicalPlan| match node {
        LogicalPlan::Join(join)
            if matches!(join.join_type, JoinType::LeftSemi | JoinType::LeftAnti)
                && join.null_equality == NullEquality::NullEqualsNull
                && !matches!(*join.left, LogicalPlan::Distinct(Distinct::All(_))) =>
        {
            let columns = join.schema.columns();
            let (left_keys, right_keys): (Vec<_>, Vec<_>) = join.on.iter().cloned().unzip();
            let left_name = internal_name("copy");
            let right_name = internal_name("copy");

            let left = with_row_numbers((*join.left).clone(), left_keys, Vec::new(), &left_name)?;
            let right = with_row_numbers((*join.right).clone(), right_keys, Vec::new(), &right_name)?;
            let mut join = Join { left: Arc::new(left), right: Arc::new(right), ..join };
            join.on.push((ident(left_name), ident(right_name)));
            project(LogicalPlan::Join(join).recompute_schema()?, columns, Vec::new()).map(Transformed::yes)
        }
        other => Ok(Transformed::no(other)),
    };
    plan.transform_up_with_subqueries(rewrite).data()
}

/// Adds a column to `EXISTS (SELECT FROM …)`, which DataFusion cannot plan without one.
pub(super) fn fill_exists(expr: &mut Expr) -> Result<(), SqlError> {
    if let Expr::Exists { subquery, .. } = expr
        && let SetExpr::Select(select) = &mut *subquery.body
        && select.projection.is_empty()
    {
        select.projection.push(SelectItem::UnnamedExpr(super::calls::number_syntax(1)));
    }
    Ok(())
}
