//! Keeps a condition such as `y <> 0 AND x / y > 1` from failing for the rows that it excludes.
//!
//! DataFusion may evaluate both sides of `AND` and `OR` for all rows of a batch, but `CASE` evaluates a branch only
//! for the rows that reach it. The optimizer merges and reorders conditions, so this rewrite runs after it.

use std::collections::HashMap;
use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::expr::Case;
use datafusion::logical_expr::utils::{conjunction, merge_schema, split_conjunction_owned};
use datafusion::logical_expr::{BinaryExpr, Expr, ExprSchemable, Filter, LogicalPlan, Operator, lit};
use datafusion::optimizer::push_down_filter::replace_cols_by_name;

use crate::dialect::rewrite_parts;
use crate::traversal::RewritePlan;

const DIVISIONS: [&str; 5] = ["checked_divide", "checked_modulo", "div", "numeric_divide", "numeric_modulo"];
const PARTIAL_FUNCTIONS: [&str; 13] =
    ["acos", "acosh", "asin", "atanh", "cos", "exp", "ln", "log", "log10", "power", "sin", "sqrt", "tan"];

/// Returns the columns that a condition can refer to. Only casts need them.
type LazySchema<'a> = &'a dyn Fn() -> DFSchema;

/// Rewrites the conditions of an optimized plan.
pub(crate) fn guard_conditions(plan: LogicalPlan) -> Result<LogicalPlan> {
    let mut is_needed = false;
    plan.apply_with_subqueries(|node| {
        node.apply_expressions(|expr| {
            is_needed = is_needed || can_fail(expr, &|| merge_schema(&node.inputs()));
            Ok(TreeNodeRecursion::Continue)
        })
    })?;
    if !is_needed {
        return Ok(plan);
    }

    let rewrite_node = |mut node: LogicalPlan| {
        if let Some(inlined) = inline_common_expressions(&node)? {
            return Ok(Transformed::yes(inlined));
        }
        let merged = merge_schema(&node.inputs());
        let schema = &|| merged.clone();
        match &mut node {
            LogicalPlan::Filter(filter) => guard(&mut filter.predicate, schema),
            LogicalPlan::Join(join) => join.filter.iter_mut().for_each(|filter| guard(filter, schema)),
            _ => {}
        }
        rewrite_parts(node, |expr| guard_parts(expr, schema))?.data.recompute_schema().map(Transformed::yes)
    };
    plan.rewrite_up_with_subqueries(rewrite_node).data()
}

/// The optimizer computes an expression that a filter repeats for all rows, in a projection below the filter. If it
/// can fail, this swaps the two nodes.
fn inline_common_expressions(node: &LogicalPlan) -> Result<Option<LogicalPlan>> {
    let LogicalPlan::Filter(filter) = node else { return Ok(None) };
    let LogicalPlan::Projection(projection) = &*filter.input else { return Ok(None) };
    let schema = &|| merge_schema(&filter.input.inputs());
    let is_fallible = |expr: &Expr| {
        matches!(expr, Expr::Alias(alias) if alias.name.starts_with("__common_expr"))
            && can_fail(expr, schema)
    };
    if !projection.expr.iter().any(is_fallible) || projection.expr.iter().any(Expr::is_volatile) {
        return Ok(None);
    }

    let columns = projection.schema.columns().into_iter().zip(&projection.expr);
    let values: HashMap<String, Box<Expr>> =
        columns.map(|(column, expr)| (column.flat_name(), Box::new(expr.clone().unalias()))).collect();
    let mut predicate = replace_cols_by_name(filter.predicate.clone(), &values)?;
    guard(&mut predicate, schema);

    let mut swapped = projection.clone();
    swapped.input = Arc::new(LogicalPlan::Filter(Filter::try_new(predicate, swapped.input)?));
    Ok(Some(LogicalPlan::Projection(swapped)))
}

fn guard_parts(mut expr: Expr, schema: LazySchema<'_>) -> Result<Transformed<Expr>> {
    match &mut expr {
        Expr::Case(case) if case.expr.is_none() => {
            case.when_then_expr.iter_mut().for_each(|(condition, _)| guard(condition, schema));
        }
        Expr::AggregateFunction(call) => {
            call.params.filter.iter_mut().for_each(|filter| guard(filter, schema))
        }
        _ => return Ok(Transformed::no(expr)),
    }
    Ok(Transformed::yes(expr))
}

fn can_fail(expr: &Expr, schema: LazySchema<'_>) -> bool {
    let is_text = |value: &Expr| value.get_type(&schema()).is_ok_and(|found| found.is_string());
    let is_variable = |divisor: &Expr| divisor.as_literal().is_none();
    let found = expr.exists(|part| {
        Ok(match part {
            Expr::BinaryExpr(BinaryExpr { op: Operator::Divide | Operator::Modulo, right, .. }) => {
                is_variable(right)
            }
            Expr::ScalarFunction(call) if DIVISIONS.contains(&call.name()) => {
                call.args.last().is_some_and(is_variable)
            }
            Expr::Cast(cast) => !cast.field.data_type().is_string() && is_text(&cast.expr),
            Expr::ScalarFunction(call) => {
                PARTIAL_FUNCTIONS.contains(&call.name())
                    || call.name().starts_with("cast_to_int")
                    || matches!(call.name(), "json" | "jsonb")
                    || (call.name().starts_with("cast_to_") && call.args.iter().any(is_text))
            }
            _ => false,
        })
    });
    found.unwrap_or(true)
}

/// Rewrites a condition for which NULL and false have the same effect.
fn guard(condition: &mut Expr, schema: LazySchema<'_>) {
    if !can_fail(condition, schema) {
        return;
    }
    let choose = |test: Expr, then: Expr, otherwise: Expr| {
        Expr::Case(Case::new(None, vec![(Box::new(test), Box::new(then))], Some(Box::new(otherwise))))
    };

    *condition = match std::mem::take(condition) {
        Expr::BinaryExpr(BinaryExpr { mut left, op: Operator::Or, mut right }) => {
            guard(&mut left, schema);
            guard(&mut right, schema);
            choose(*left, lit(true), *right)
        }
        all @ Expr::BinaryExpr(BinaryExpr { op: Operator::And, .. }) => {
            let (mut fallible, safe): (Vec<Expr>, Vec<Expr>) =
                split_conjunction_owned(all).into_iter().partition(|part| can_fail(part, schema));
            fallible.iter_mut().for_each(|part| guard(part, schema));
            let steps = conjunction(safe).into_iter().chain(fallible);
            steps.reduce(|earlier, next| choose(earlier, next, lit(false))).unwrap_or(lit(true))
        }
        other => other,
    };
}
