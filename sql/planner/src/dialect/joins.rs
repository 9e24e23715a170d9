//! Replaces `USING` and `NATURAL` with `ON`, and references to the merged columns with their values.
//!
//! DataFusion has no merged column. It uses the key of either side, which is NULL for some rows of an outer join.

use std::collections::HashMap;
use std::convert::Infallible;
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Expr, Ident, JoinConstraint, JoinOperator, Query, Select, SelectItem,
    SelectItemQualifiedWildcardKind, VisitMut, VisitorMut, WildcardAdditionalOptions,
};

use super::call_syntax;
use super::calls::{as_call, binary, take};
use super::syntax::{constraint, item_name, normalize, quoted, set_alias};
use crate::error::SqlError;
use crate::traversal::visit_mut;

/// The name that stands for all columns of a table whose columns are not known.
pub(super) const UNKNOWN_COLUMNS: &str = "*";
/// The maximum number of columns in a `SELECT`, as in PostgreSQL.
pub(super) const MAX_COLUMNS: usize = 1664;
/// The keys become a chain of operators, whose depth must be limited.
const MAX_KEYS: usize = 100;

/// The names of the input columns of subqueries, by their [`address`].
type SubqueryInputs = HashMap<usize, Vec<String>>;

/// Returns a key that identifies a query within a syntax tree.
pub(super) fn address(query: &Query) -> usize {
    std::ptr::from_ref(query).addr()
}

pub(super) fn too_many_columns() -> SqlError {
    SqlError::Invalid(format!("the query is too complex: the limit is {MAX_COLUMNS} columns in a SELECT"))
}

/// A column of the tables in `FROM`.
#[derive(Clone)]
pub(super) struct InputColumn {
    pub(super) qualifier: Option<Ident>,
    pub(super) name: String,
    /// The position in its table.
    pub(super) position: usize,
    /// The value of a column that a join has merged.
    pub(super) merged: Option<Box<Expr>>,
    /// Whether a merged column replaces this one, except in qualified references.
    is_replaced: bool,
}

impl InputColumn {
    pub(super) fn new(qualifier: Option<Ident>, name: String, position: usize) -> Self {
        Self { qualifier, name, position, merged: None, is_replaced: false }
    }

    fn value(&self) -> Expr {
        match (&self.merged, &self.qualifier) {
            (Some(value), _) => (**value).clone(),
            (None, Some(table)) => Expr::CompoundIdentifier(vec![table.clone(), quoted(&self.name)]),
            (None, None) => Expr::Identifier(quoted(&self.name)),
        }
    }

    fn select_item(&self) -> SelectItem {
        match &self.qualifier {
            Some(table) if self.name == UNKNOWN_COLUMNS => {
                let table = SelectItemQualifiedWildcardKind::ObjectName(table.clone().into());
                SelectItem::QualifiedWildcard(table, WildcardAdditionalOptions::default())
            }
            _ => SelectItem::ExprWithAlias { expr: self.value(), alias: quoted(&self.name) },
        }
    }
}

fn visible(columns: &[InputColumn]) -> impl Iterator<Item = &InputColumn> {
    columns.iter().filter(|column| !column.is_replaced)
}

/// Rewrites the condition of a join, and returns its columns in the order of `SELECT *`.
pub(super) fn join_columns(
    operator: &mut JoinOperator,
    mut left: Vec<InputColumn>,
    mut right: Vec<InputColumn>,
    subqueries: &SubqueryInputs,
) -> Result<Vec<InputColumn>, SqlError> {
    let keys: Vec<String> = match constraint(operator) {
        Some(JoinConstraint::Using(names)) => {
            names.iter().filter_map(|name| name.0.last()?.as_ident().map(normalize)).collect()
        }
        Some(JoinConstraint::Natural)
            if left.iter().chain(&right).all(|column| column.name != UNKNOWN_COLUMNS) =>
        {
            let names = visible(&left).map(|column| column.name.clone());
            names.filter(|name| visible(&right).any(|column| column.name == *name)).collect()
        }
        _ => {
            left.extend(right);
            replace_merged(operator, &left, subqueries);
            return Ok(left);
        }
    };
    if keys.len() > MAX_KEYS {
        return Err(SqlError::Invalid(format!(
            "a join with USING or NATURAL can have at most {MAX_KEYS} keys"
        )));
    }

    let mut columns = Vec::new();
    let mut conditions = Vec::new();
    for name in keys {
        let left_key = take_key(&mut left, &name, "left")?;
        let right_key = take_key(&mut right, &name, "right")?;
        conditions.push(binary(left_key.clone(), BinaryOperator::Eq, right_key.clone()));

        let value = match operator {
            JoinOperator::FullOuter(_) => {
                call_syntax("coalesce", [left_key, right_key].into_iter().flat_map(alternatives).collect())
            }
            JoinOperator::Right(_) | JoinOperator::RightOuter(_) => right_key,
            _ => left_key,
        };
        columns.push(InputColumn { merged: Some(Box::new(value)), ..InputColumn::new(None, name, 0) });
    }

    if let Some(constraint) = constraint(operator) {
        let condition = conditions.into_iter().reduce(|all, next| binary(all, BinaryOperator::And, next));
        *constraint = condition.map_or(JoinConstraint::None, JoinConstraint::On);
    }
    Ok(columns.into_iter().chain(left).chain(right).collect())
}

/// Returns the arguments of `coalesce`, or else the key itself. DataFusion doubles nested calls at each level.
fn alternatives(mut key: Expr) -> Vec<Expr> {
    let arguments = as_call(&mut key).map(|(_, arguments)| arguments.into_iter().map(take).collect());
    arguments.unwrap_or_else(|| vec![key])
}

/// Marks the column `name` of one side of a join as replaced, and returns its value.
fn take_key(columns: &mut [InputColumn], name: &str, side: &str) -> Result<Expr, SqlError> {
    let unknown = columns.iter().find(|column| column.name == UNKNOWN_COLUMNS).cloned();
    let mut matches = columns.iter_mut().filter(|column| !column.is_replaced && column.name == name);

    match (matches.next(), matches.next(), unknown) {
        (Some(column), None, _) => {
            column.is_replaced = true;
            Ok(column.value())
        }
        (None, _, Some(table)) => Ok(InputColumn { name: name.to_owned(), ..table }.value()),
        (None, _, None) => {
            Err(SqlError::Invalid(format!("the {side} table of a join has no column \"{name}\"")))
        }
        _ => Err(SqlError::Invalid(format!("the {side} table of a join has several columns \"{name}\""))),
    }
}

/// Expands `*`, and replaces the merged columns in all clauses but `FROM`.
pub(super) fn use_merged_columns(
    select: &mut Select,
    order: &mut [&mut Expr],
    columns: &[InputColumn],
    subqueries: &SubqueryInputs,
) -> Result<(), SqlError> {
    for mut item in std::mem::take(&mut select.projection) {
        if matches!(item, SelectItem::Wildcard(_)) {
            select.projection.extend(visible(columns).map(InputColumn::select_item));
        } else {
            if let Some(name) = item_name(&item) {
                set_alias(&mut item, name);
            }
            select.projection.push(item);
        }
        if select.projection.len() > MAX_COLUMNS {
            return Err(too_many_columns());
        }
    }

    let from = std::mem::take(&mut select.from);
    replace_merged(select, columns, subqueries);
    select.from = from;

    let outputs: Vec<String> = select.projection.iter().filter_map(item_name).collect();
    for key in order {
        if !matches!(&**key, Expr::Identifier(name) if outputs.contains(&normalize(name))) {
            replace_merged(&mut **key, columns, subqueries);
        }
    }
    Ok(())
}

/// Replaces the unqualified references to merged columns in `node`.
pub(super) fn replace_merged(node: &mut impl VisitMut, columns: &[InputColumn], subqueries: &SubqueryInputs) {
    if columns.iter().any(|column| column.merged.is_some()) {
        let mut replacer = MergedColumnReplacer { columns, subqueries, open_queries: Vec::new() };
        let ControlFlow::Continue(()) = visit_mut(node, &mut replacer);
    }
}

struct MergedColumnReplacer<'a> {
    columns: &'a [InputColumn],
    subqueries: &'a SubqueryInputs,
    open_queries: Vec<usize>,
}

impl VisitorMut for MergedColumnReplacer<'_> {
    type Break = Infallible;

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<Infallible> {
        self.open_queries.push(address(query));
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &mut Query) -> ControlFlow<Infallible> {
        self.open_queries.pop();
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Infallible> {
        let Expr::Identifier(name) = expr else { return ControlFlow::Continue(()) };
        let name = normalize(name);

        let mut inner = self.open_queries.iter().filter_map(|query| self.subqueries.get(query)).flatten();
        let is_hidden = inner.any(|inner| *inner == name || inner == UNKNOWN_COLUMNS);
        let mut matches = visible(self.columns).filter(|column| column.name == name);
        if let (Some(column), None, false) = (matches.next(), matches.next(), is_hidden)
            && column.merged.is_some()
        {
            *expr = column.value();
        }
        ControlFlow::Continue(())
    }
}
