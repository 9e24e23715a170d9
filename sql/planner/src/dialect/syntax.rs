//! Reads and builds the parts of a syntax tree that name columns and tables.

use std::convert::Infallible;
use std::ops::ControlFlow;

use datafusion::error::DataFusionError;
use datafusion::sql::sqlparser::ast::{
    Distinct, Expr, GroupByExpr, Ident, Join, JoinConstraint, JoinOperator, ObjectName, OrderBy, OrderByKind,
    Query, SelectItem, SetExpr, TableAlias, TableFactor, TableWithJoins,
};
use datafusion::sql::sqlparser::dialect::PostgreSqlDialect;
use datafusion::sql::sqlparser::parser::Parser;

use crate::traversal::visit_expressions_mut;

/// An invisible character that starts the internal part of a name.
pub(crate) const SUFFIX_MARK: char = '\u{2063}';

/// Returns the name that an identifier refers to.
pub(crate) fn normalize(name: &Ident) -> String {
    if name.quote_style.is_some() { name.value.clone() } else { name.value.to_ascii_lowercase() }
}

/// Returns a name without its schema. A quoted name keeps its case.
pub(crate) fn base_name(name: &ObjectName) -> String {
    name.0.last().and_then(|part| part.as_ident()).map(normalize).unwrap_or_default()
}

pub(super) fn quoted(name: impl Into<String>) -> Ident {
    Ident::with_quote('"', name)
}

pub(super) fn without_suffix(name: &str) -> &str {
    name.split_once(SUFFIX_MARK).map_or(name, |(plain, _)| plain)
}

/// Returns the name of the column that `expr` is.
pub(super) fn column_name(expr: &Expr) -> Option<String> {
    match expr {
        Expr::Identifier(name) => Some(normalize(name)),
        Expr::CompoundIdentifier(parts) => parts.last().map(normalize),
        Expr::Nested(inner) => column_name(inner),
        _ => None,
    }
}

/// Returns the name of the column that `expr` is or casts.
pub(crate) fn cast_column_name(expr: &Expr) -> Option<String> {
    match expr {
        Expr::Cast { expr, .. } | Expr::Nested(expr) => cast_column_name(expr),
        _ => column_name(expr),
    }
}

/// Returns the alias of an item, or the name of the column that it is.
pub(crate) fn item_name(item: &SelectItem) -> Option<String> {
    match item {
        SelectItem::ExprWithAlias { alias, .. } => Some(normalize(alias)),
        SelectItem::UnnamedExpr(expr) => column_name(expr),
        _ => None,
    }
}

pub(crate) fn item_expr(item: &SelectItem) -> Option<&Expr> {
    match item {
        SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => Some(expr),
        _ => None,
    }
}

pub(crate) fn set_alias(item: &mut SelectItem, name: String) {
    if let SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } = item {
        let expr = std::mem::replace(expr, Expr::Tuple(Vec::new()));
        *item = SelectItem::ExprWithAlias { expr, alias: quoted(name) };
    }
}

pub(super) fn sort_keys(order_by: Option<&mut OrderBy>) -> Vec<&mut Expr> {
    match order_by.map(|order_by| &mut order_by.kind) {
        Some(OrderByKind::Expressions(keys)) => keys.iter_mut().map(|key| &mut key.expr).collect(),
        _ => Vec::new(),
    }
}

pub(crate) fn distinct_keys(distinct: &mut Option<Distinct>) -> &mut [Expr] {
    if let Some(Distinct::On(keys)) = distinct { keys } else { &mut [] }
}

/// Returns the keys of `GROUP BY`, including those in grouping sets.
pub(crate) fn group_keys(group_by: &mut GroupByExpr) -> Vec<&mut Expr> {
    let GroupByExpr::Expressions(groups, _) = group_by else { return Vec::new() };
    let mut keys = Vec::new();
    for group in groups {
        match group {
            Expr::Cube(sets) | Expr::Rollup(sets) | Expr::GroupingSets(sets) => {
                keys.extend(sets.iter_mut().flatten());
            }
            key => keys.push(key),
        }
    }
    keys
}

/// Returns a text that is equal for expressions to which DataFusion gives the same name, because it omits casts.
pub(super) fn collision_key(expr: &Expr) -> String {
    let mut expr = expr.clone();
    let ControlFlow::<Infallible>::Continue(()) = visit_expressions_mut(&mut expr, |part| {
        if let Some(name) = column_name(part) {
            *part = Expr::Identifier(quoted(name));
        } else if let Expr::Cast { expr: inner, .. } | Expr::Nested(inner) = part {
            *part = (**inner).clone();
        }
        ControlFlow::Continue(())
    });
    expr.to_string().to_lowercase()
}

/// Returns whether a table is a join with `USING` or `NATURAL`.
pub(super) fn has_merged_columns(table: &TableWithJoins) -> bool {
    let is_nested = |relation: &TableFactor| match relation {
        TableFactor::NestedJoin { table_with_joins, .. } => has_merged_columns(table_with_joins),
        _ => false,
    };
    let merges = |join: &Join| {
        matches!(
            constraint(&mut join.join_operator.clone()),
            Some(JoinConstraint::Using(_) | JoinConstraint::Natural)
        )
    };
    is_nested(&table.relation) || table.joins.iter().any(|join| merges(join) || is_nested(&join.relation))
}

/// Returns the condition of one of PostgreSQL's joins.
pub(super) fn constraint(operator: &mut JoinOperator) -> Option<&mut JoinConstraint> {
    use JoinOperator as J;
    match operator {
        J::Join(on)
        | J::Inner(on)
        | J::Left(on)
        | J::LeftOuter(on)
        | J::Right(on)
        | J::RightOuter(on)
        | J::FullOuter(on) => Some(on),
        _ => None,
    }
}

pub(crate) fn table_alias(name: String) -> TableAlias {
    TableAlias { explicit: true, name: quoted(name), columns: Vec::new(), at: None }
}

/// Returns `SELECT * FROM relation`.
pub(super) fn select_all(relation: TableFactor) -> Result<Box<Query>, DataFusionError> {
    let mut query = Parser::new(&PostgreSqlDialect {}).try_with_sql("SELECT * FROM t")?.parse_query()?;
    if let SetExpr::Select(select) = &mut *query.body {
        select.from = vec![TableWithJoins { relation, joins: Vec::new() }];
    }
    Ok(query)
}
