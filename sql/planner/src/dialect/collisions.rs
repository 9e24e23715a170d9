//! Separates the expressions of a `SELECT` that would have the same name in DataFusion's plan.

use std::collections::{HashMap, HashSet};
use std::convert::Infallible;
use std::mem::discriminant;
use std::ops::ControlFlow;

use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr;
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Expr, Select, SelectItem, SelectItemQualifiedWildcardKind, Value,
};
use tricord_sql::functions::scalar_function;

use super::calls::{binary, function_name, take};
use super::syntax::{
    SUFFIX_MARK, cast_column_name, collision_key, column_name, distinct_keys, group_keys, item_expr,
    item_name, normalize, quoted, set_alias,
};
use crate::traversal::{visit_expressions, visit_expressions_mut};

/// The operator that makes the type of a cast, or a pair of parentheses, part of a name.
const EXACT_NAME: &str = "<exact name>";

/// Adds a suffix to the aliases that hide an input column from an expression in `ORDER BY`. In PostgreSQL, only a
/// key that is nothing but a name refers to the result first.
pub(super) fn uncover_input_columns(
    select: &mut Select,
    order: &mut [&mut Expr],
    mut is_input: impl FnMut(&str) -> bool,
) {
    let mut references: HashSet<String> = HashSet::new();
    for key in order.iter().filter(|key| !matches!(***key, Expr::Identifier(_))) {
        if can_use_input(key, select) {
            for_each_part(key, |part| references.extend(column_name(part)));
        }
    }

    for item in &mut select.projection {
        let Some(name) = item_name(item).filter(|name| references.contains(name)) else { continue };
        if item_expr(item).and_then(column_name).as_ref() == Some(&name) || !is_input(&name) {
            continue;
        }

        let alias = format!("{name}{SUFFIX_MARK}");
        for key in order.iter_mut().map(|key| &mut **key).chain(distinct_keys(&mut select.distinct)) {
            if matches!(&*key, Expr::Identifier(reference) if normalize(reference) == name) {
                *key = Expr::Identifier(quoted(&alias));
            }
        }
        set_alias(item, alias);
    }
}

/// Adds the table to a sort key that names a result column. If joined tables share the name, DataFusion would otherwise
/// sort by the column of an outer query. `wildcards` has the expansion of each item.
pub(super) fn qualify_sort_keys(select: &mut Select, order: &mut [&mut Expr], wildcards: &[Vec<String>]) {
    for key in order.iter_mut().map(|key| &mut **key).chain(distinct_keys(&mut select.distinct)) {
        let Expr::Identifier(reference) = &*key else { continue };
        let name = normalize(reference);

        let column = select.projection.iter().zip(wildcards).find_map(|(item, names)| match item {
            SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::ObjectName(table), _)
                if names.contains(&name) =>
            {
                let parts = table.0.iter().filter_map(|part| part.as_ident()).chain([reference]);
                Some(Expr::CompoundIdentifier(parts.cloned().collect()))
            }
            _ => {
                let expr = item_expr(item)?;
                (item_name(item)? == name && column_name(expr)? == name).then(|| expr.clone())
            }
        });
        if let Some(column) = column {
            *key = column;
        }
    }
}

/// Returns whether a sort key may refer to input columns. With `GROUP BY`, it needs a grouped value or an aggregate.
fn can_use_input(key: &Expr, select: &mut Select) -> bool {
    let identify = |expr: &Expr| column_name(expr).unwrap_or_else(|| collision_key(expr));
    let mut grouped: HashSet<String> =
        group_keys(&mut select.group_by).into_iter().map(|key| identify(key)).collect();
    let mut is_usable = grouped.is_empty();
    grouped.extend(select.projection.iter().filter_map(item_expr).map(identify));

    for_each_part(key, |part| {
        is_usable = is_usable
            || matches!(part, Expr::Function(call) if scalar_function(&function_name(&call.name)).is_err())
            || (!matches!(part, Expr::Value(_)) && grouped.contains(&identify(part)));
    });
    is_usable
}

/// Adds a suffix to each name that an earlier column has, or that is in `taken`.
pub(super) fn number_duplicates(select: &mut Select, mut taken: HashSet<String>) {
    for (position, item) in select.projection.iter_mut().enumerate() {
        if let Some(name) = item_name(item).filter(|name| !taken.insert(name.clone())) {
            set_alias(item, format!("{name}{SUFFIX_MARK}{position}"));
        }
    }
}

/// Includes casts and parentheses in all names if two calls or keys differ only in those, which DataFusion omits.
pub(super) fn use_exact_names(select: &mut Select, order: &mut [&mut Expr]) {
    let mut keys = group_keys(&mut select.group_by);
    keys.extend(distinct_keys(&mut select.distinct));
    let mut key_count = keys.len();

    // A key can be the position or the alias of a column.
    for item in &mut select.projection {
        if let SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } = item {
            keys.push(expr);
        }
    }
    if key_count > 0 {
        key_count = keys.len();
    }
    let mut exprs = keys;
    exprs.extend(select.having.iter_mut().chain(&mut select.qualify));
    exprs.extend(order.iter_mut().map(|key| &mut **key));
    if !has_collision(&exprs, key_count) {
        return;
    }

    for mut expr in exprs {
        // A key must equal the same expression without the outer parentheses.
        while let Expr::Nested(inner) = expr {
            expr = inner;
        }

        let ControlFlow::<Infallible>::Continue(()) = visit_expressions_mut(expr, |part| {
            if is_omitted_from_names(part) {
                let op = BinaryOperator::Custom(EXACT_NAME.to_owned());
                *part = binary(take(part), op, Expr::value(Value::Null));
            }
            ControlFlow::Continue(())
        });
    }
    for item in &mut select.projection {
        if let SelectItem::UnnamedExpr(Expr::BinaryOp { left, op: BinaryOperator::Custom(_), .. }) = &*item
            && let Some(name) = cast_column_name(left)
        {
            set_alias(item, name);
        }
    }
}

fn is_omitted_from_names(expr: &Expr) -> bool {
    match expr {
        Expr::Cast { expr, .. } => !matches!(**expr, Expr::Value(_)),
        Expr::Nested(inner) => matches!(**inner, Expr::BinaryOp { .. } | Expr::UnaryOp { .. }),
        _ => false,
    }
}

/// Returns whether the first `key_count` expressions, or the calls in any, collide.
fn has_collision(exprs: &[&mut Expr], key_count: usize) -> bool {
    // The kinds of the parts in prefix order determine the parentheses.
    let outline = |expr: &Expr| {
        let mut parts = Vec::new();
        for_each_part(expr, |part| match part {
            Expr::Nested(_) => {}
            Expr::Cast { data_type, .. } => parts.push((None, Some(data_type.clone()))),
            _ => parts.push((column_name(part).is_none().then(|| discriminant(part)), None)),
        });
        parts
    };

    let mut has_omitted_parts = false;
    for expr in exprs {
        for_each_part(expr, |part| has_omitted_parts |= is_omitted_from_names(part));
    }
    if !has_omitted_parts {
        return false;
    }

    let mut known = HashMap::new();
    let mut collides = false;
    let mut add = |expr: &Expr| {
        let parts = outline(expr);
        collides |= *known.entry(collision_key(expr)).or_insert_with(|| parts.clone()) != parts;
    };
    for (position, expr) in exprs.iter().enumerate() {
        if position < key_count && !matches!(**expr, Expr::Value(_)) {
            add(expr);
        }
        for_each_part(expr, |part| {
            if matches!(part, Expr::Function(_)) {
                add(part);
            }
        });
    }
    collides
}

fn for_each_part(expr: &Expr, mut visit: impl FnMut(&Expr)) {
    let ControlFlow::<Infallible>::Continue(()) = visit_expressions(expr, |part| {
        visit(part);
        ControlFlow::Continue(())
    });
}

/// Plans the operator [`EXACT_NAME`].
#[derive(Debug)]
pub(super) struct ExactNamePlanner;

impl ExprPlanner for ExactNamePlanner {
    fn plan_binary_op(&self, expr: RawBinaryExpr, _: &DFSchema) -> Result<PlannerResult<RawBinaryExpr>> {
        if !matches!(&expr.op, BinaryOperator::Custom(name) if name == EXACT_NAME) {
            return Ok(PlannerResult::Original(expr));
        }
        let name = match &expr.left {
            logical_expr::Expr::Cast(_) | logical_expr::Expr::TryCast(_) => expr.left.to_string(),
            other => format!("({})", other.schema_name()),
        };
        Ok(PlannerResult::Planned(expr.left.alias(name)))
    }
}
