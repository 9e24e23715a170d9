//! Rewrites `FETCH`, the keys of `GROUP BY` and `DISTINCT ON`, `INTERSECT ALL`, `EXCEPT ALL`, empty select
//! lists, and joins in which NULLs are equal.

use std::ops::ControlFlow;
use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::common::{JoinType, NullEquality, Result};
use datafusion::logical_expr::{self, BinaryExpr, Distinct, Join, LogicalPlan, Operator, ident};
use datafusion::sql::sqlparser::ast::{
    self, Expr, GroupByExpr, LimitClause, Query, Select, SelectItem, SetExpr, Value, VisitorMut,
};

use super::calls::number_syntax;
use super::plans::{internal_name, keys_match, project, with_row_numbers};
use super::syntax::{distinct_keys, item_expr, sort_keys};
use super::{RewriteContext, arrays, ctes};
use crate::error::SqlError;
use crate::traversal::RewritePlan;

/// Rewrites the clauses of each query that it visits.
pub(super) struct ClauseRewriter;

impl VisitorMut for ClauseRewriter {
    type Break = SqlError;

    fn post_visit_query(&mut self, query: &mut Query) -> ControlFlow<SqlError> {
        align_distinct(query);
        if let Some(LimitClause::LimitOffset { limit: Some(Expr::Value(count)), .. }) =
            &mut query.limit_clause
            && let Value::SingleQuotedString(text) = &count.value
            && text.parse::<u64>().is_ok()
        {
            count.value = Value::Number(text.clone(), false);
        }
        let outcome = replace_fetch(query).and_then(|()| ctes::rewrite_with(query));
        outcome.err().map_or(ControlFlow::Continue(()), ControlFlow::Break)
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<SqlError> {
        arrays::replace_constructor(expr, |element| !matches!(element, Expr::Value(_)));
        ControlFlow::Continue(())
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
    let count = fetch.quantity.unwrap_or_else(|| number_syntax(1));
    query.limit_clause = Some(LimitClause::LimitOffset { limit: Some(count), offset, limit_by: Vec::new() });
    Ok(())
}

/// Replaces the column numbers in grouping sets and `DISTINCT ON`, which DataFusion would take for constants.
fn replace_positions(select: &mut Select) -> Result<(), SqlError> {
    let mut keys: Vec<&mut Expr> = distinct_keys(&mut select.distinct).iter_mut().collect();
    if let GroupByExpr::Expressions(groups, _) = &mut select.group_by {
        let unwrap_list = |group: Expr| match group {
            Expr::Tuple(list) if !list.is_empty() => list,
            other => vec![other],
        };
        *groups = std::mem::take(groups).into_iter().flat_map(unwrap_list).collect();

        for group in groups {
            if let Expr::Cube(sets) | Expr::Rollup(sets) | Expr::GroupingSets(sets) = group {
                keys.extend(sets.iter_mut().flatten());
            }
        }
    }

    for key in keys.into_iter().filter(|key| matches!(key, Expr::Value(_))) {
        // The position of a column after `*` is not known here.
        let index = key.to_string().parse::<usize>().ok().and_then(|position| position.checked_sub(1));
        let column = index.and_then(|index| select.projection.iter().map_while(item_expr).nth(index));
        let Some(column) = column else {
            return Err(SqlError::Invalid(format!(
                "position {key} is not in the select list, or is after *"
            )));
        };
        *key = column.clone();
    }
    Ok(())
}

/// Makes the keys of `DISTINCT` and `ORDER BY` correspond in the way that DataFusion requires.
fn align_distinct(query: &mut Query) {
    let SetExpr::Select(select) = &mut *query.body else { return };
    let select = &mut **select;
    let order = sort_keys(query.order_by.as_mut());

    match &mut select.distinct {
        Some(ast::Distinct::On(keys)) => {
            let position = |key: &Expr| order.iter().position(|sorted| **sorted == *key);
            if keys.iter().all(|key| position(key).is_some()) {
                keys.sort_by_cached_key(position);
            }
        }
        Some(ast::Distinct::Distinct) => {
            for key in order.into_iter().filter(|key| !matches!(key, Expr::Identifier(_) | Expr::Value(_))) {
                if let Some(index) =
                    select.projection.iter().map_while(item_expr).position(|item| *item == *key)
                {
                    *key = number_syntax(index as u64 + 1);
                }
            }
        }
        _ => {}
    }
}

/// Replaces `IS [NOT] DISTINCT FROM` if it compares different tables, and can therefore become the key of a join.
pub(super) fn replace_null_safe_comparison(
    expr: &logical_expr::Expr,
    _: &RewriteContext<'_>,
) -> Result<Option<logical_expr::Expr>> {
    let logical_expr::Expr::BinaryExpr(BinaryExpr {
        left,
        op: op @ (Operator::IsNotDistinctFrom | Operator::IsDistinctFrom),
        right,
    }) = expr
    else {
        return Ok(None);
    };
    let columns = expr.column_refs();
    let mut tables = columns.iter().map(|column| &column.relation);
    let first = tables.next();
    let is_join = tables.any(|table| Some(table) != first || table.is_none())
        || (first.is_some() && expr.contains_outer());
    if !is_join {
        return Ok(None);
    }

    let is_equal = keys_match(vec![(**left).clone()], vec![(**right).clone()])?;
    Ok(Some(if *op == Operator::IsDistinctFrom { !is_equal } else { is_equal }))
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
    plan.rewrite_up_with_subqueries(rewrite).data()
}

/// Adds a column to `EXISTS (SELECT FROM …)`, which DataFusion cannot plan without one.
pub(super) fn fill_exists(expr: &mut Expr) -> Result<(), SqlError> {
    if let Expr::Exists { subquery, .. } = expr
        && let SetExpr::Select(select) = &mut *subquery.body
        && select.projection.is_empty()
    {
        select.projection.push(SelectItem::UnnamedExpr(number_syntax(1)));
    }
    Ok(())
}

/// Parenthesizes a number in the `ORDER BY` of an aggregate, which DataFusion would take for a column number.
pub(super) fn keep_constant_keys(expr: &mut Expr) -> Result<(), SqlError> {
    let Expr::Function(ast::Function { args: ast::FunctionArguments::List(list), .. }) = expr else {
        return Ok(());
    };
    for clause in &mut list.clauses {
        let ast::FunctionArgumentClause::OrderBy(keys) = clause else { continue };
        for key in keys.iter_mut().filter(|key| matches!(key.expr, Expr::Value(_))) {
            key.expr = Expr::Nested(Box::new(key.expr.clone()));
        }
    }
    Ok(())
}
