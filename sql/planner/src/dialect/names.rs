//! Names the columns of a query before other rewrites change its text.
//!
//! A computed column of the result is named after its SQL text. PostgreSQL names it after its function, and
//! references may use that implicit name. DataFusion requires unique names, so a repeated name has a suffix
//! while the query is planned.

use std::collections::{HashMap, HashSet};
use std::convert::Infallible;
use std::ops::ControlFlow;
use std::ptr;
use std::sync::Arc;

use datafusion::common::Result;
use datafusion::logical_expr::{self, LogicalPlan, Projection};
use datafusion::sql::sqlparser::ast::{
    AccessExpr, Expr, Query, Select, SelectItem, SetExpr, TableFactor, TableWithJoins, TrimWhereField,
    Visitor, VisitorMut,
};

use super::syntax::{
    SUFFIX_MARK, cast_column_name, collision_key, column_name, distinct_keys, group_keys, has_merged_columns,
    item_expr, item_name, normalize, quoted, set_alias, sort_keys, without_suffix,
};
use super::text::is_text_cast;
use crate::traversal::{visit, visit_expressions, visit_mut};

/// Returns the name that PostgreSQL gives to a column without an alias.
fn implicit_name(expr: &Expr) -> Option<String> {
    let name = match expr {
        Expr::Function(call) => return call.name.0.last()?.as_ident().map(normalize),
        Expr::Nested(inner) => return implicit_name(inner),
        Expr::Cast { expr, data_type, .. } => {
            let operand = implicit_name(expr).filter(|name| name != "case");
            return operand.or_else(|| Some(data_type.to_string().to_lowercase()));
        }
        Expr::CompoundFieldAccess { root, access_chain } => {
            let field = access_chain.iter().rev().find_map(|access| match access {
                AccessExpr::Dot(field) => Some(field),
                AccessExpr::Subscript(_) => None,
            });
            return implicit_name(field.unwrap_or(root));
        }
        Expr::Subquery(query) => {
            let item = query.body.as_select()?.projection.first()?;
            return item_name(item).or_else(|| implicit_name(item_expr(item)?));
        }
        Expr::Case { else_result, .. } => {
            return else_result.as_deref().and_then(implicit_name).or_else(|| Some("case".to_owned()));
        }
        Expr::Array(_) => "array",
        Expr::AtTimeZone { .. } => "timezone",
        Expr::Ceil { .. } => "ceil",
        Expr::Exists { .. } => "exists",
        Expr::Extract { .. } => "extract",
        Expr::Floor { .. } => "floor",
        Expr::Overlay { .. } => "overlay",
        Expr::Position { .. } => "position",
        Expr::Substring { shorthand: true, .. } => "substr",
        Expr::Substring { .. } => "substring",
        Expr::Trim { trim_where: Some(TrimWhereField::Leading), .. } => "ltrim",
        Expr::Trim { trim_where: Some(TrimWhereField::Trailing), .. } => "rtrim",
        Expr::Trim { .. } => "btrim",
        _ => return column_name(expr),
    };
    Some(name.to_owned())
}

/// Adds aliases to the columns of a query and its subqueries.
pub(crate) fn name_columns(query: &mut Query) {
    let mut namer =
        SubqueryNamer { references: HashSet::new(), has_merged_columns: false, result: ptr::null() };
    let ControlFlow::Continue(()) = visit(&*query, &mut namer);

    namer.result = name_result(&mut query.body, &mut sort_keys(query.order_by.as_mut()));
    let ControlFlow::Continue(()) = visit_mut(query, &mut namer);
}

/// Names the computed columns of the result, and redirects references to their implicit names. Returns the
/// address of their `SELECT`.
fn name_result(body: &mut SetExpr, order: &mut [&mut Expr]) -> *const Select {
    let select = match body {
        SetExpr::Select(select) => &mut **select,
        SetExpr::SetOperation { left, .. } => return name_result(left, order),
        SetExpr::Query(query) => {
            let mut keys = sort_keys(query.order_by.as_mut());
            keys.extend(order.iter_mut().map(|key| &mut **key));
            return name_result(&mut query.body, &mut keys);
        }
        _ => return ptr::null(),
    };
    let explicit: HashSet<String> = select.projection.iter().filter_map(item_name).collect();
    let has_wildcard = select.projection.iter().any(|item| item_expr(item).is_none());

    // A cast of a column has the column's qualified name, as in DataFusion, unless the query uses both.
    let columns = select.projection.iter().filter_map(item_expr).filter_map(cast_column_name);
    let uses = count_values(columns.chain(order.iter().filter_map(|key| column_name(key))));

    let mut implicit: HashMap<String, (String, Expr)> = HashMap::new();
    for item in &mut select.projection {
        let SelectItem::UnnamedExpr(expr) = &*item else { continue };
        if column_name(expr).is_some() {
            continue;
        }
        if let Some(name) = cast_column_name(expr) {
            let is_unique = !has_wildcard && uses.get(&name) == Some(&1);
            match cast_table(expr, &select.from) {
                Some(table) if is_unique => set_alias(item, format!("{table}.{name}{SUFFIX_MARK}")),
                None if is_unique && !is_text_cast(expr) => {}
                _ => set_alias(item, name),
            }
            continue;
        }

        let text = expr.to_string();
        if let Some(name) = implicit_name(expr).filter(|name| !explicit.contains(name)) {
            implicit.entry(name).or_insert_with(|| (text.clone(), expr.clone()));
        }
        set_alias(item, text);
    }

    for key in order.iter_mut().map(|key| &mut **key).chain(distinct_keys(&mut select.distinct)) {
        if let Expr::Identifier(name) = key
            && let Some((text, _)) = implicit.get(&normalize(name))
        {
            *name = quoted(text);
        }
    }

    // An input column with the same name takes precedence, so `scopes` chooses between the two.
    for key in group_keys(&mut select.group_by) {
        if let Expr::Identifier(name) = key
            && let Some((_, expr)) = implicit.get(&normalize(name))
        {
            *key = Expr::Named { expr: Box::new(expr.clone()), name: name.clone() };
        }
    }
    ptr::from_ref(select)
}

/// Returns the table of the column that `expr` casts, if the query's text shows it.
fn cast_table(expr: &Expr, from: &[TableWithJoins]) -> Option<String> {
    match (expr, from) {
        (Expr::Cast { expr, .. } | Expr::Nested(expr), _) => cast_table(expr, from),
        (_, [TableWithJoins { relation: TableFactor::Table { name, alias, args: None, .. }, joins }])
            if joins.is_empty() =>
        {
            Some(alias.as_ref().map_or_else(
                || name.to_string().to_lowercase().replace('"', ""),
                |alias| normalize(&alias.name),
            ))
        }
        (Expr::CompoundIdentifier(parts), _) if parts.len() == 2 => parts.first().map(normalize),
        _ => None,
    }
}

/// Returns how often each value occurs.
pub(crate) fn count_values(values: impl Iterator<Item = String>) -> HashMap<String, usize> {
    let mut counts = HashMap::new();
    for value in values {
        *counts.entry(value).or_default() += 1;
    }
    counts
}

/// Names the columns of subqueries. Those that need no alias keep DataFusion's name, which `SELECT *` shows.
struct SubqueryNamer {
    /// The column names that occur anywhere in the statement.
    references: HashSet<String>,
    /// Whether `*` may have to be replaced with a list of names.
    has_merged_columns: bool,
    /// The address of the `SELECT` that names the result.
    result: *const Select,
}

impl Visitor for SubqueryNamer {
    type Break = Infallible;

    fn pre_visit_select(&mut self, select: &Select) -> ControlFlow<Infallible> {
        self.has_merged_columns |= select.from.iter().any(has_merged_columns);
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<Infallible> {
        self.references.extend(column_name(expr));
        ControlFlow::Continue(())
    }
}

impl VisitorMut for SubqueryNamer {
    type Break = Infallible;

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<Infallible> {
        if !ptr::eq(&raw const *select, self.result) {
            self.name_items(select);
        }
        ControlFlow::Continue(())
    }
}

impl SubqueryNamer {
    fn name_items(&self, select: &mut Select) {
        let mut taken: HashSet<String> = select.projection.iter().filter_map(item_name).collect();
        let keys = count_values(select.projection.iter().filter_map(item_expr).map(collision_key));

        for item in &mut select.projection {
            let SelectItem::UnnamedExpr(expr) = &*item else { continue };
            let is_referenced = |name: &String| self.has_merged_columns || self.references.contains(name);
            let implicit =
                implicit_name(expr).filter(|name| is_referenced(name) && taken.insert(name.clone()));
            let may_collide = || {
                keys.get(&collision_key(expr)) > Some(&1)
                    || cast_column_name(expr).is_some()
                    || has_subquery(expr)
            };

            // A column of an outer query would lose its name without an alias.
            let name = column_name(expr).or(implicit);
            if let Some(name) =
                name.or_else(|| (self.has_merged_columns || may_collide()).then(|| expr.to_string()))
            {
                set_alias(item, name);
            }
        }
    }
}

fn has_subquery(expr: &Expr) -> bool {
    let find = |part: &Expr| match part {
        Expr::Subquery(_) | Expr::Exists { .. } | Expr::InSubquery { .. } => ControlFlow::Break(()),
        _ => ControlFlow::Continue(()),
    };
    visit_expressions(expr, find).is_break()
}

/// Removes the suffixes from the names of a result. The plan must not be optimized afterwards.
pub(crate) fn remove_suffixes(plan: LogicalPlan) -> Result<LogicalPlan> {
    if !plan.schema().fields().iter().any(|field| field.name().contains(SUFFIX_MARK)) {
        return Ok(plan);
    }

    // Columns with different qualifiers may have the same name.
    let columns = plan.schema().columns().into_iter().enumerate().map(|(position, column)| {
        let name = without_suffix(&column.name).to_owned();
        logical_expr::Expr::Column(column).alias_qualified(Some(format!("result{position}")), name)
    });
    Projection::try_new(columns.collect(), Arc::new(plan)).map(LogicalPlan::Projection)
}
