//! The rewrites that need to know the columns of each table in `FROM`.
//!
//! Queries are rewritten from the inside out, so the columns of subqueries are known. The columns of other tables
//! are looked up only if a rewrite needs them, which is rare, and the rewrites then run a second time.

use std::collections::HashMap;
use std::ops::ControlFlow;

use datafusion::execution::SessionState;
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{
    self, Expr, Ident, Query, Select, SelectItem, SelectItemQualifiedWildcardKind, SetExpr, TableAlias,
    TableAliasColumnDef, TableFactor, TableWithJoins, VisitorMut,
};

use super::collisions;
use super::joins::{self, InputColumn, MAX_COLUMNS, UNKNOWN_COLUMNS, too_many_columns};
use super::syntax::{
    SUFFIX_MARK, group_keys, has_merged_columns, item_name, normalize, quoted, select_all, sort_keys,
    table_alias, without_suffix,
};
use crate::error::SqlError;
use crate::traversal::visit_mut;

/// Merges the columns of `USING`, completes lists of column aliases, and makes names unique.
pub(crate) async fn resolve_names(state: &SessionState, query: &mut Query) -> Result<(), SqlError> {
    let mut resolver = Resolver::default();
    let mut attempt = query.clone();
    let outcome = visit_mut(&mut attempt, &mut resolver);
    if !resolver.needs_tables {
        *query = attempt;
        return outcome.break_value().map_or(Ok(()), Err);
    }

    let mut table_columns = HashMap::new();
    for (text, table) in resolver.unknown_tables {
        let select = Statement::Statement(Box::new(ast::Statement::Query(select_all(table)?)));
        // A function that refers to other tables has no plan of its own. Planning the query reports real errors.
        if let Ok(plan) = state.statement_to_plan(select).await {
            table_columns
                .insert(text, plan.schema().columns().into_iter().map(|column| column.name).collect());
        }
    }
    visit_mut(query, &mut Resolver { table_columns, ..Resolver::default() }).break_value().map_or(Ok(()), Err)
}

#[derive(Default)]
struct Resolver {
    /// The columns of tables and functions, by their SQL text.
    table_columns: HashMap<String, Vec<String>>,
    unknown_tables: HashMap<String, TableFactor>,
    needs_tables: bool,
    /// The alias and the address of each common table expression that is in scope.
    ctes: Vec<(TableAlias, usize)>,
    /// The input and result columns of the queries that have been rewritten, by their address.
    inputs: HashMap<usize, Vec<String>>,
    outputs: HashMap<usize, Vec<String>>,
}

impl VisitorMut for Resolver {
    type Break = SqlError;

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<SqlError> {
        let ctes = query.with.iter().flat_map(|with| &with.cte_tables);
        self.ctes.extend(ctes.map(|cte| (cte.alias.clone(), joins::address(&cte.query))));
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, query: &mut Query) -> ControlFlow<SqlError> {
        let address = joins::address(query);
        match self.resolve_body(&mut query.body, sort_keys(query.order_by.as_mut()), address) {
            Ok(output) => self.outputs.insert(address, output),
            Err(error) => return ControlFlow::Break(error),
        };

        for cte in query.with.iter_mut().flat_map(|with| &mut with.cte_tables) {
            let output = self.output(&cte.query);
            self.complete_alias(&mut cte.alias, &output);
            self.ctes.pop();
        }
        ControlFlow::Continue(())
    }
}

impl Resolver {
    fn output(&self, query: &Query) -> Vec<String> {
        self.outputs.get(&joins::address(query)).cloned().unwrap_or_else(|| vec![UNKNOWN_COLUMNS.to_owned()])
    }

    /// Rewrites the `SELECT`s of the query at `address`, and returns the names of its result.
    fn resolve_body(
        &mut self,
        body: &mut SetExpr,
        order: Vec<&mut Expr>,
        address: usize,
    ) -> Result<Vec<String>, SqlError> {
        match body {
            SetExpr::Select(select) => self.resolve_select(select, order, address),
            SetExpr::SetOperation { left, right, .. } => {
                self.resolve_body(right, Vec::new(), address)?;
                self.resolve_body(left, Vec::new(), address)
            }
            SetExpr::Query(query) => Ok(self.output(query)),
            SetExpr::Values(values) => match values.rows.first().map_or(0, |row| row.content.len()) {
                count if count > MAX_COLUMNS => Err(too_many_columns()),
                count => Ok((1..=count).map(|number| format!("column{number}")).collect()),
            },
            _ => Ok(vec![UNKNOWN_COLUMNS.to_owned()]),
        }
    }

    fn resolve_select(
        &mut self,
        select: &mut Select,
        mut order: Vec<&mut Expr>,
        address: usize,
    ) -> Result<Vec<String>, SqlError> {
        let merges = select.from.iter().any(has_merged_columns);
        let mut columns = Vec::new();
        for table in &mut select.from {
            let joined = self.resolve_joins(table, &columns, merges)?;
            columns.extend(joined);
        }
        self.inputs.entry(address).or_default().extend(columns.iter().map(|column| column.name.clone()));

        let mut needs_input = super::json::expand_whole_rows(select, &columns) || merges;
        let mut is_input = |name: &str| {
            needs_input = true;
            columns.iter().any(|column| column.name == name)
        };
        for key in group_keys(&mut select.group_by) {
            if let Expr::Named { expr, name } = key {
                *key = if is_input(&normalize(name)) {
                    Expr::Identifier(name.clone())
                } else {
                    (**expr).clone()
                };
            }
        }
        if merges {
            joins::use_merged_columns(select, &mut order, &columns, &self.inputs)?;
        }

        let mut wildcards = Vec::new();
        let mut count = 0;
        for item in &select.projection {
            let names = expansion(item, &columns);
            count += names.len().max(1);
            if count > MAX_COLUMNS {
                return Err(too_many_columns());
            }
            wildcards.push(names);
        }
        collisions::uncover_input_columns(select, &mut order, is_input);
        collisions::number_duplicates(select, wildcards.iter().flatten().cloned().collect());
        collisions::use_exact_names(select, &mut order);

        if !order.is_empty() && select.from.iter().map(|table| 1 + table.joins.len()).sum::<usize>() > 1 {
            collisions::qualify_sort_keys(select, &mut order, &wildcards);
            needs_input |=
                select.projection.iter().any(|item| matches!(item, ast::SelectItem::QualifiedWildcard(..)));
        }

        needs_input |= wildcards.len() > 1 && wildcards.iter().any(|names| !names.is_empty());
        self.needs_tables |= needs_input && columns.iter().any(|column| column.name == UNKNOWN_COLUMNS);

        let names = select.projection.iter().zip(wildcards).flat_map(|(item, names)| {
            if names.is_empty() {
                vec![item_name(item).unwrap_or_else(|| "?column?".to_owned())]
            } else {
                names
            }
        });
        Ok(names.collect())
    }

    /// Returns the columns of a chain of joins. `earlier` has those that a lateral subquery can also refer to.
    fn resolve_joins(
        &mut self,
        table: &mut TableWithJoins,
        earlier: &[InputColumn],
        merges: bool,
    ) -> Result<Vec<InputColumn>, SqlError> {
        let mut columns = self.resolve_table(&mut table.relation, earlier, merges)?;
        for join in &mut table.joins {
            let right =
                self.resolve_table(&mut join.relation, &[earlier, columns.as_slice()].concat(), merges)?;
            self.needs_tables |=
                merges && columns.iter().chain(&right).any(|column| column.name == UNKNOWN_COLUMNS);
            columns = joins::join_columns(&mut join.join_operator, columns, right, &self.inputs)?;
        }
        Ok(columns)
    }

    fn resolve_table(
        &mut self,
        table: &mut TableFactor,
        earlier: &[InputColumn],
        merges: bool,
    ) -> Result<Vec<InputColumn>, SqlError> {
        let is_lateral =
            !matches!(table, TableFactor::NestedJoin { .. } | TableFactor::Derived { lateral: false, .. });
        if merges && is_lateral {
            joins::replace_merged(table, earlier, &self.inputs);
        }

        let (names, is_function) = match table {
            TableFactor::NestedJoin { table_with_joins, alias } => {
                let columns = self.resolve_joins(table_with_joins, earlier, merges)?;
                if alias.is_none() {
                    return Ok(columns);
                }
                if columns.iter().any(|column| column.merged.is_some()) {
                    return Err(SqlError::Invalid(
                        "a join with USING cannot have an alias; use a subquery".to_owned(),
                    ));
                }
                (columns.into_iter().map(|column| column.name).collect(), false)
            }
            TableFactor::Derived { subquery, .. } => (self.output(subquery), false),
            _ => (self.stored_columns(table), !matches!(table, TableFactor::Table { args: None, .. })),
        };

        let (alias, own_name) = match table {
            TableFactor::Table { alias, name, .. } | TableFactor::Function { alias, name, .. } => {
                (alias, name.0.last().and_then(|part| part.as_ident()).map(normalize))
            }
            TableFactor::Derived { alias, .. }
            | TableFactor::NestedJoin { alias, .. }
            | TableFactor::UNNEST { alias, .. } => (alias, None),
            _ => return Ok(vec![InputColumn::new(None, UNKNOWN_COLUMNS.to_owned(), 0)]),
        };
        let needs_alias = (merges && (is_function || own_name.is_none()))
            || (own_name.is_none() && names.iter().any(|name| name.contains(SUFFIX_MARK)));
        if alias.is_none() && needs_alias {
            let generated = format!("subquery{SUFFIX_MARK}{}", earlier.len());
            *alias = Some(table_alias(own_name.clone().unwrap_or(generated)));
        }
        if let Some(alias) = alias.as_mut().filter(|_| !is_function) {
            self.complete_alias(alias, &names);
        }

        let qualifier: Option<Ident> =
            alias.as_ref().map(|alias| alias.name.clone()).or(own_name.map(quoted));
        let names = visible_names(&names, alias.as_ref()).into_iter().enumerate();
        Ok(names.map(|(position, name)| InputColumn::new(qualifier.clone(), name, position)).collect())
    }

    /// Returns the columns of a common table expression, a table or a function.
    fn stored_columns(&mut self, table: &TableFactor) -> Vec<String> {
        if let TableFactor::Table { name, args: None, .. } = table
            && let [name] = name.0.as_slice()
        {
            let name = name.as_ident().map(normalize);
            let mut ctes = self.ctes.iter().rev().filter(|(alias, _)| Some(normalize(&alias.name)) == name);
            if let Some((alias, output)) =
                ctes.find_map(|(alias, address)| Some((alias, self.outputs.get(address)?)))
            {
                return visible_names(output, Some(alias));
            }
        }

        let mut table = table.clone();
        if let TableFactor::Table { alias, args: None, .. } = &mut table {
            *alias = None;
        }
        let text = table.to_string();
        self.table_columns.get(&text).cloned().unwrap_or_else(|| {
            self.unknown_tables.insert(text, table);
            vec![UNKNOWN_COLUMNS.to_owned()]
        })
    }

    /// Lists all columns in an alias if it lists only some, or if a name has a suffix that it no longer needs.
    fn complete_alias(&mut self, alias: &mut TableAlias, names: &[String]) {
        if alias.columns.is_empty() && !names.iter().any(|name| name.contains(SUFFIX_MARK)) {
            return;
        }
        if names.iter().any(|name| name == UNKNOWN_COLUMNS) {
            self.needs_tables = true;
            return;
        }

        let missing = visible_names(names, Some(&*alias)).into_iter().skip(alias.columns.len());
        alias.columns.extend(missing.map(|name| TableAliasColumnDef { name: quoted(name), data_type: None }));
    }
}

/// Returns the names under which the enclosing query sees the columns of a table.
fn visible_names(columns: &[String], alias: Option<&TableAlias>) -> Vec<String> {
    let listed = alias.iter().flat_map(|alias| &alias.columns);
    let mut names: Vec<String> = listed.map(|column| normalize(&column.name)).collect();
    if !names.is_empty() && columns.iter().any(|name| name == UNKNOWN_COLUMNS) {
        return names;
    }

    for column in columns.iter().skip(names.len()) {
        let plain = without_suffix(column).to_owned();
        let name = if plain != *column && columns.contains(&plain) { column } else { &plain };
        // DataFusion numbers the repeated names of a subquery in this way.
        let repeats = names.iter().filter(|other| other.split(':').next() == Some(name.as_str())).count();
        let is_unique = !names.contains(name) || name == UNKNOWN_COLUMNS;
        names.push(if is_unique { name.clone() } else { format!("{name}:{repeats}") });
    }
    names
}

/// Returns the columns that a wildcard stands for, or none if `item` is an expression.
fn expansion(item: &SelectItem, columns: &[InputColumn]) -> Vec<String> {
    let qualifier = match item {
        SelectItem::Wildcard(_) => None,
        SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::ObjectName(table), _) => {
            table.0.last().and_then(|part| part.as_ident()).map(normalize)
        }
        _ => return Vec::new(),
    };

    let mut selected: Vec<&InputColumn> = columns.iter().collect();
    if qualifier.is_some() {
        selected.retain(|column| column.qualifier.as_ref().map(normalize) == qualifier);
        selected.sort_by_key(|column| column.position);
    }
    selected.into_iter().map(|column| column.name.clone()).collect()
}
