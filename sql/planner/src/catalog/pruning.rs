//! Finds the parts of a query that have no rows or are never evaluated, because of the catalog's content.
//!
//! Most system tables are empty, and many columns are constant. Clients read indexes, constraints and domains
//! with PostgreSQL's most unusual syntax and functions, which need no support if those parts are removed before
//! planning. The columns of a removed `SELECT` lose their types.

use std::ops::ControlFlow;

use datafusion::common::TableReference;
use datafusion::sql::planner::object_name_to_table_reference;
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Expr, FunctionArg, FunctionArgExpr, GroupByExpr, Ident, JoinOperator, ObjectName, Query,
    Select, SelectItem, SetExpr, SetOperator, TableFactor, TableWithJoins, Value, Visitor,
};
use tricord_sql::functions::aggregate_functions;

use super::schema::{SystemColumn, SystemTable};
use crate::dialect::syntax::{base_name, cast_column_name, item_expr, item_name, normalize, set_alias};
use crate::traversal::visit;

/// The name or alias of a table in `FROM`, and the table if it is a system table.
type ScopeEntry = (String, Option<&'static SystemTable>);

/// The names that are visible at a point of a query, from the outermost to the innermost.
#[derive(Default)]
pub(super) struct Scopes {
    /// The name of each common table expression, and whether it is empty.
    ctes: Vec<(String, bool)>,
    selects: Vec<Vec<ScopeEntry>>,
}

impl Scopes {
    pub(super) fn enter_query(&mut self, query: &Query) {
        for cte in query.with.iter().flat_map(|with| &with.cte_tables) {
            let is_empty = self.is_empty_query(&cte.query);
            self.ctes.push((normalize(&cte.alias.name), is_empty));
        }
    }

    pub(super) fn leave_query(&mut self, query: &Query) {
        let count = query.with.as_ref().map_or(0, |with| with.cte_tables.len());
        self.ctes.truncate(self.ctes.len().saturating_sub(count));
    }

    pub(super) fn enter_select(&mut self, select: &Select) {
        let mut entries = Vec::new();
        select.from.iter().for_each(|tables| self.add_entries(tables, &mut entries));
        self.selects.push(entries);
    }

    pub(super) fn leave_select(&mut self) {
        self.selects.pop();
    }

    /// Returns whether the innermost `SELECT` reads a system table.
    pub(super) fn has_system_table(&self) -> bool {
        self.selects.last().is_some_and(|entries| entries.iter().any(|entry| entry.1.is_some()))
    }

    fn add_entries(&self, tables: &TableWithJoins, entries: &mut Vec<ScopeEntry>) {
        for factor in std::iter::once(&tables.relation).chain(tables.joins.iter().map(|join| &join.relation))
        {
            match factor {
                TableFactor::Table { name, alias, .. } => {
                    let keeps_columns = alias.as_ref().is_none_or(|alias| alias.columns.is_empty());
                    let table = self.system_table(name).filter(|_| keeps_columns).map(|(_, table)| table);
                    entries.push((
                        alias.as_ref().map_or_else(|| base_name(name), |alias| normalize(&alias.name)),
                        table,
                    ));
                }
                TableFactor::NestedJoin { table_with_joins, alias: None } => {
                    self.add_entries(table_with_joins, entries)
                }
                TableFactor::NestedJoin { alias: Some(alias), .. }
                | TableFactor::Derived { alias: Some(alias), .. }
                | TableFactor::Function { alias: Some(alias), .. }
                | TableFactor::UNNEST { alias: Some(alias), .. } => {
                    entries.push((normalize(&alias.name), None))
                }
                _ => {}
            }
        }
    }

    /// Returns whether a common table expression is empty, or `None` if `name` refers to none.
    fn cte(&self, name: &ObjectName) -> Option<bool> {
        let name = (name.0.len() == 1).then(|| base_name(name))?;
        self.ctes.iter().rev().find(|(known, _)| *known == name).map(|(_, is_empty)| *is_empty)
    }

    /// Returns the system table that a name refers to.
    pub(super) fn system_table(&self, name: &ObjectName) -> Option<(TableReference, &'static SystemTable)> {
        if self.cte(name).is_some() || (name.0.len() == 1 && !base_name(name).starts_with("pg_")) {
            return None;
        }
        let reference = object_name_to_table_reference(name.clone(), true).ok()?;
        SystemTable::find(&reference).map(|table| (reference, table))
    }

    /// Returns the column of a system table that an expression refers to.
    pub(super) fn system_column(&self, expr: &Expr) -> Option<&'static SystemColumn> {
        let find = |entry: &ScopeEntry, name: &Ident| {
            let table: &'static SystemTable = entry.1?;
            let name = normalize(name);
            table.columns.iter().find(|column| column.name == name)
        };
        match expr {
            Expr::Identifier(name) => self.selects.last()?.iter().find_map(|entry| find(entry, name)),
            Expr::CompoundIdentifier(parts) => {
                let [.., table, name] = parts.as_slice() else { return None };
                let table = normalize(table);
                find(self.selects.iter().rev().flatten().find(|entry| entry.0 == table)?, name)
            }
            _ => None,
        }
    }

    fn is_always_null(&self, expr: &Expr) -> bool {
        self.system_column(expr).is_some_and(|column| column.value.is_none())
    }

    /// Returns whether a condition on a constant column is false or NULL in all rows, even after an outer join.
    pub(super) fn is_never_true(&self, condition: &Expr) -> bool {
        match condition {
            Expr::Nested(inner) => self.is_never_true(inner),
            Expr::IsNotNull(value) => self.is_always_null(value),
            Expr::BinaryOp { left, op: BinaryOperator::And, right } => {
                self.is_never_true(left) || self.is_never_true(right)
            }
            Expr::BinaryOp { left, op: op @ (BinaryOperator::Eq | BinaryOperator::NotEq), right } => {
                let column = self.system_column(left).filter(|column| column.type_name == "text");
                let Some(constant) = column.and_then(SystemColumn::constant) else { return false };
                let Expr::Value(literal) = &**right else { return false };
                matches!(&literal.value, Value::SingleQuotedString(text) if (text == constant) != (*op == BinaryOperator::Eq))
            }
            _ => self
                .system_column(condition)
                .is_some_and(|column| column.type_name == "bool" && column.value == Some("f")),
        }
    }

    /// Returns whether a nested query has no rows.
    pub(super) fn is_empty_query(&mut self, query: &Query) -> bool {
        query.with.is_none() && self.is_empty_body(&query.body)
    }

    pub(super) fn is_empty_body(&mut self, body: &SetExpr) -> bool {
        match body {
            SetExpr::Select(select) => {
                self.enter_select(select);
                let is_empty = self.is_empty_select(select);
                self.leave_select();
                is_empty
            }
            SetExpr::Query(query) => self.is_empty_query(query),
            SetExpr::SetOperation { op: SetOperator::Union, left, right, .. } => {
                self.is_empty_body(right) && self.is_empty_body(left)
            }
            _ => false,
        }
    }

    /// Returns whether the innermost `SELECT` has no rows.
    pub(super) fn is_empty_select(&mut self, select: &Select) -> bool {
        let has_no_input = select.selection.as_ref().is_some_and(|condition| self.is_never_true(condition))
            || select.from.iter().any(|tables| self.is_empty_join(tables));
        has_no_input && !may_aggregate_all_rows(select)
    }

    fn is_empty_join(&mut self, tables: &TableWithJoins) -> bool {
        let mut is_empty = self.is_empty_table(&tables.relation);
        for join in &tables.joins {
            is_empty = match join.join_operator {
                JoinOperator::Join(_) | JoinOperator::Inner(_) | JoinOperator::CrossJoin(_) => {
                    is_empty || self.is_empty_table(&join.relation)
                }
                JoinOperator::Left(_) | JoinOperator::LeftOuter(_) => is_empty,
                _ => false,
            };
        }
        is_empty
    }

    fn is_empty_table(&mut self, factor: &TableFactor) -> bool {
        match factor {
            TableFactor::Table { name, args: None, .. } => self
                .cte(name)
                .unwrap_or_else(|| self.system_table(name).is_some_and(|(_, table)| table.is_empty())),
            TableFactor::Table { name, args: Some(call), .. } if base_name(name) == "unnest" => {
                matches!(&call.args[..], [FunctionArg::Unnamed(FunctionArgExpr::Expr(array))] if self.is_always_null(array))
            }
            TableFactor::UNNEST { array_exprs, .. } => {
                array_exprs.iter().all(|array| self.is_always_null(array))
            }
            TableFactor::Derived { subquery, .. } => self.is_empty_query(subquery),
            TableFactor::NestedJoin { table_with_joins, .. } => self.is_empty_join(table_with_joins),
            _ => false,
        }
    }
}

/// Returns whether a `SELECT` may return a row for empty input.
fn may_aggregate_all_rows(select: &Select) -> bool {
    let GroupByExpr::Expressions(keys, _) = &select.group_by else { return true };
    if !keys.is_empty() {
        let is_set = |key: &Expr| {
            matches!(key, Expr::Rollup(_) | Expr::Cube(_) | Expr::GroupingSets(_) | Expr::Tuple(_))
        };
        return keys.iter().any(is_set);
    }

    let mut finder = AggregateFinder::default();
    select.having.is_some() || select.projection.iter().any(|item| visit(item, &mut finder).is_break())
}

/// Breaks at the first aggregate that is not in a subquery.
#[derive(Default)]
struct AggregateFinder {
    subquery_depth: usize,
}

impl Visitor for AggregateFinder {
    type Break = ();

    fn pre_visit_query(&mut self, _: &Query) -> ControlFlow<()> {
        self.subquery_depth += 1;
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &Query) -> ControlFlow<()> {
        self.subquery_depth -= 1;
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        let (Expr::Function(call), 0) = (expr, self.subquery_depth) else { return ControlFlow::Continue(()) };
        let name = base_name(&call.name);
        let is_aggregate = name.ends_with("_agg")
            || name == "every"
            || !call.within_group.is_empty()
            || aggregate_functions()
                .iter()
                .any(|known| known.name() == name || known.aliases().contains(&name));
        if is_aggregate { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }
}

/// Replaces a `SELECT` that has no rows with one that has the same column names.
pub(super) fn clear_select(select: &mut Select) {
    let mut has_wildcard = false;
    for item in &mut select.projection {
        let Some(expr) = item_expr(item) else {
            has_wildcard = true;
            continue;
        };
        let name = item_name(item).or_else(|| cast_column_name(expr)).unwrap_or_else(|| expr.to_string());
        *item = SelectItem::UnnamedExpr(Expr::value(Value::Null));
        set_alias(item, name);
    }

    if !has_wildcard {
        select.from.clear();
    }
    select.selection = Some(Expr::value(Value::Boolean(false)));
    select.group_by = GroupByExpr::Expressions(Vec::new(), Vec::new());
    select.having = None;
    select.distinct = None;
    select.named_window.clear();
}
