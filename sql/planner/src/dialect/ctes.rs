//! Chooses the common table expressions that are evaluated only once, and gives the two terms of a recursive one
//! the same types.

use std::collections::{HashMap, HashSet};
use std::convert::Infallible;
use std::mem::discriminant;
use std::ops::ControlFlow;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::{Column, Result, TableReference};
use datafusion::logical_expr::planner::{
    PlannedRelation, RelationPlanner, RelationPlannerContext, RelationPlanning,
};
use datafusion::logical_expr::{self, Volatility, cast};
use datafusion::sql::sqlparser::ast::{
    Cte, CteAsMaterialized, Expr, ObjectName, Query, SetExpr, TableFactor, Visit, Visitor,
};
use tricord_sql::functions::scalar_function;
use tricord_sql::schema::TEXT;

use super::plans::project;
use super::syntax::{SUFFIX_MARK, normalize, select_all, table_alias, without_suffix};
use crate::error::SqlError;
use crate::traversal::{visit, visit_expressions};

/// The suffix of the alias that marks a term of a recursive query. The alias starts with the query's name.
const TERM_SUFFIX: &str = "term";

/// Rewrites the `WITH` clause of a query.
pub(super) fn rewrite_with(query: &mut Query) -> Result<(), SqlError> {
    if query.with.is_none() {
        return Ok(());
    }
    let uses = table_uses(&*query);
    let Some(with) = &mut query.with else { return Ok(()) };

    // DataFusion copies a query to each use, together with the queries that it uses.
    let mut shared: HashSet<String> = HashSet::new();
    for cte in with.cte_tables.iter().rev() {
        let name = normalize(&cte.alias.name);
        let own_uses = table_uses(&cte.query);
        let outside_uses = uses.get(&name).unwrap_or(&0).saturating_sub(*own_uses.get(&name).unwrap_or(&0));
        if outside_uses > 1 || shared.contains(&name) {
            shared.extend(own_uses.into_keys());
            shared.insert(name);
        }
    }

    for cte in &mut with.cte_tables {
        let name = normalize(&cte.alias.name);
        if shared.contains(&name) && has_volatile_function(&cte.query) {
            cte.materialized = Some(CteAsMaterialized::Materialized);
        } else if !shared.contains(&name) && cte.query.order_by.is_some() {
            // Materialized rows lose their order.
            cte.materialized = None;
        }
        if with.recursive {
            mark_terms(cte, &name)?;
        }
    }
    Ok(())
}

/// Counts the references to each unqualified table name.
fn table_uses(node: &impl Visit) -> HashMap<String, usize> {
    let mut counter = TableUseCounter(HashMap::new());
    let ControlFlow::Continue(()) = visit(node, &mut counter);
    counter.0
}

struct TableUseCounter(HashMap<String, usize>);

impl Visitor for TableUseCounter {
    type Break = Infallible;

    fn pre_visit_relation(&mut self, table: &ObjectName) -> ControlFlow<Infallible> {
        if let [name] = table.0.as_slice()
            && let Some(name) = name.as_ident()
        {
            *self.0.entry(normalize(name)).or_default() += 1;
        }
        ControlFlow::Continue(())
    }
}

fn has_volatile_function(query: &Query) -> bool {
    let find = |expr: &Expr| {
        let Expr::Function(call) = expr else { return ControlFlow::Continue(()) };
        let name = call.name.0.last().and_then(|part| part.as_ident()).map(normalize);
        match name.and_then(|name| scalar_function(&name).ok()) {
            Some(function) if function.signature().volatility == Volatility::Volatile => {
                ControlFlow::Break(())
            }
            _ => ControlFlow::Continue(()),
        }
    };
    visit_expressions(query, find).is_break()
}

/// Turns the terms of a recursive query into subqueries for [`RecursiveTermPlanner`].
fn mark_terms(cte: &mut Cte, name: &str) -> Result<(), SqlError> {
    let query = &mut *cte.query;
    let has_clauses = query.with.is_some() || query.order_by.is_some() || query.limit_clause.is_some();
    let SetExpr::SetOperation { left, right, .. } = &mut *query.body else { return Ok(()) };

    // DataFusion ignores the other clauses of any union in `WITH RECURSIVE`.
    if !table_uses(&**right).contains_key(name) {
        let subquery = Box::new(query.clone());
        *query = *select_all(TableFactor::Derived { lateral: false, subquery, alias: None, sample: None })?;
        return Ok(());
    }
    if has_clauses {
        let message =
            "WITH, ORDER BY, LIMIT and OFFSET are not supported around the UNION of a recursive query";
        return Err(SqlError::Invalid(message.to_owned()));
    }

    for term in [left, right] {
        let subquery = Box::new(Query {
            with: None,
            body: term.clone(),
            order_by: None,
            limit_clause: None,
            fetch: None,
            locks: Vec::new(),
            for_clause: None,
            settings: None,
            format_clause: None,
            pipe_operators: Vec::new(),
        });
        let alias = Some(table_alias(format!("{name}{SUFFIX_MARK}{TERM_SUFFIX}")));
        *term = select_all(TableFactor::Derived { lateral: false, subquery, alias, sample: None })?.body;
    }
    Ok(())
}

/// Converts between the Arrow types that are one type in SQL. DataFusion rejects most differences between the terms
/// of a recursive query.
#[derive(Debug)]
pub(super) struct RecursiveTermPlanner;

impl RelationPlanner for RecursiveTermPlanner {
    fn plan_relation(
        &self,
        mut relation: TableFactor,
        context: &mut dyn RelationPlannerContext,
    ) -> Result<RelationPlanning> {
        let alias = match &mut relation {
            TableFactor::Derived { alias, .. } => alias
                .take_if(|alias| matches!(alias.name.value.split_once(SUFFIX_MARK), Some((_, TERM_SUFFIX)))),
            _ => None,
        };
        let Some(alias) = alias else { return Ok(RelationPlanning::Original(Box::new(relation))) };

        // The work table exists only while the second term is planned.
        let name = TableReference::bare(without_suffix(&alias.name.value));
        let first_term = context.get_cte(&name).map(|table| table.schema().fields().clone());
        let term = context.plan(relation)?;

        let columns = term.schema().iter().enumerate().map(|(index, (qualifier, field))| {
            let source = field.data_type();
            let target = match first_term.as_ref().and_then(|fields| fields.get(index)) {
                Some(first) if is_same_kind(source, first.data_type()) => first.data_type().clone(),
                Some(_) => source.clone(),
                None => widest_type(source),
            };
            let column = logical_expr::Expr::Column(Column::from((qualifier, field)));
            if target == *source {
                column
            } else {
                cast(column, target).alias_qualified(qualifier.cloned(), field.name())
            }
        });
        let columns = columns.collect();
        let plan = project(term, Vec::new(), columns)?;
        Ok(RelationPlanning::Planned(Box::new(PlannedRelation::new(plan, Some(alias)))))
    }
}

fn is_same_kind(source: &DataType, target: &DataType) -> bool {
    // A `numeric` without a precision has 38 digits. A narrower one could lose its fraction.
    (discriminant(source) == discriminant(target) && !matches!(target, DataType::Decimal128(..38, _)))
        || (source.is_numeric() && *target == DataType::Float64)
}

fn widest_type(data_type: &DataType) -> DataType {
    match data_type {
        DataType::Null | DataType::Utf8 | DataType::LargeUtf8 => TEXT,
        // Concatenating arrays of string views repeats their buffers for each row, and again in each iteration.
        DataType::List(element) if element.data_type().is_string() => {
            DataType::new_list(DataType::Utf8, true)
        }
        DataType::List(element) => DataType::new_list(widest_type(element.data_type()), true),
        other => other.clone(),
    }
}
