//! Keeps a condition such as `y <> 0 AND x / y > 1` from failing for the rows that it excludes.
//!
//! DataFusion may evaluate both sides of `AND` and `OR` for all rows of a batch, but `CASE` evaluates a branch only
//! for the rows that reach it. The optimizer merges and reorders conditions, so this rewrite runs after it.

use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion::logical_expr::expr::Case;
use datafusion::logical_expr::utils::{conjunction, split_conjunction_owned};
use datafusion::logical_expr::{BinaryExpr, Expr, LogicalPlan, Operator, lit};

use crate::dialect::rewrite_parts;

const DIVISIONS: [&str; 5] = ["checked_divide", "checked_modulo", "div", "numeric_divide", "numeric_modulo"];
const PARTIAL_FUNCTIONS: [&str; 13] =
    ["acos", "acosh", "asin", "atanh", "cos", "exp", "ln", "log", "log10", "power", "sin", "sqrt", "tan"];

/// Rewrites the conditions of an optimized plan.
pub(crate) fn guard_conditions(plan: LogicalPlan) -> Result<LogicalPlan> {
    let mut is_needed = false;
    plan.apply_with_subqueries(|node| {
        node.apply_expressions(|expr| {
            is_needed = is_needed || can_fail(expr);
            Ok(TreeNodeRecursion::Continue)
        })
    })?;
    if !is_needed {
        return Ok(plan);
    }

    let rewrite_node = |mut node: LogicalPlan| {
        match &mut node {
            LogicalPlan::Filter(filter) => guard(&mut filter.predicate),
            LogicalPlan::Join(join) => join.filter.iter_mut().for_each(guard),
            _ => {}
        }
        rewrite_parts(node, guard_parts)?.data.recompute_schema().map(Transformed::yes)
    };
    plan.transform_up_with_subqueries(rewrite_node).data()
}

fn guard_parts(mut expr: Expr) -> Result<Transformed<Expr>> {
    match &mut expr {
        Expr::Case(case) if case.expr.is_none() => {
            case.when_then_expr.iter_mut().for_each(|(condition, _)| guard(condition));
        }
        Expr::AggregateFunction(call) => call.params.filter.iter_mut().for_each(|filter| guard(filter)),
        _ => return Ok(Transformed::no(expr)),
    }
    Ok(Transformed::yes(expr))
}

fn can_fail(expr: &Expr) -> bool {
    let is_variable = |divisor: &Expr| divisor.as_literal().is_none();
    let found = expr.exists(|part| {
        Ok(match part {
            Expr::BinaryExpr(BinaryExpr { op: Operator::Divide | Operator::Modulo, right, .. }) => {
                is_variable(right)
            }
            Expr::ScalarFunction(call) if DIVISIONS.contains(&call.name()) => {
                call.args.last().is_some_and(is_variable)
            }
            Expr::ScalarFunction(call) => {
                PARTIAL_FUNCTIONS.contains(&call.name()) || call.name().starts_with("cast_to_int")
            }
            _ => false,
        })
    });
    found.unwrap_or(true)
}

/// Rewrites a condition for which NULL and false have the same effect.
fn guard(condition: &mut Expr) {
    if !can_fail(condition) {
        return;
    }
    let choose = |test: Expr, then: Expr, otherwise: Expr| {
        Expr::Case(Case::new(None, vec![(Box::new(test), Box::new(then))], Some(Box::new(otherwise))))
    };

    *condition = match std::mem::take(condition) {
        Expr::BinaryExpr(BinaryExpr { mut left, op: Operator::Or, mut right }) => {
            guard(&mut left);
            guard(&mut right);
            choose(*left, lit(true), *right)
        }
        all @ Expr::BinaryExpr(BinaryExpr { op: Operator::And, .. }) => {
            let (mut fallible, safe): (Vec<Expr>, Vec<Expr>) =
                split_conjunction_owned(all).into_iter().partition(can_fail);
            fallible.iter_mut().for_each(guard);
            let steps = conjunction(safe).into_iter().chain(fallible);
            steps.reduce(|earlier, next| choose(earlier, next, lit(false))).unwrap_or(lit(true))
        }
        other => other,
    };
}
