//! Rewrites set-returning functions onto `unnest` of functions that return arrays.

mod planner;

use std::collections::HashSet;
use std::convert::Infallible;
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Expr, Ident, Join, JoinConstraint, JoinOperator, Query, Select, SelectItem, TableAlias,
    TableAliasColumnDef, TableFactor, TableWithJoins, VisitorMut,
};
use tricord_sql::functions::scalar_function;

use super::call_syntax;
use super::calls::{as_call, function_name, positional, reads_columns, take};
use super::syntax::group_keys;
use crate::traversal::visit_mut;
pub(super) use planner::UnnestPlanner;

/// Returns the name of each column of a set-returning function, and the function that returns its values as an
/// array. A column without a name is named after the table.
fn function_columns(name: &str) -> Option<&'static [(&'static str, &'static str)]> {
    Some(match name.replace("jsonb_", "json_").as_str() {
        "generate_series" => &[("value", "generate_series")],
        "generate_subscripts" => &[("", "array_subscripts")],
        "json_array_elements" => &[("value", "json_array_elements")],
        "json_array_elements_text" => &[("value", "json_array_texts")],
        "json_each" => &[("key", "json_keys"), ("value", "json_values")],
        "json_each_text" => &[("key", "json_keys"), ("value", "json_value_texts")],
        "json_object_keys" => &[("", "json_keys")],
        "regexp_matches" => &[("", "regexp_match_list")],
        "regexp_split_to_table" => &[("", "regexp_split_to_array")],
        "string_to_table" => &[("", "string_to_array")],
        _ => return None,
    })
}

/// Rewrites the set-returning functions in all select lists and `FROM` clauses.
pub(super) fn rewrite_query(query: &mut Query) {
    let mut names = UsedNames::default();
    let ControlFlow::Continue(()) = visit_mut(query, &mut names);
    let ControlFlow::Continue(()) = visit_mut(query, &mut SetFunctionRewriter { names });
}

/// The names that occur anywhere in a query, in lowercase.
#[derive(Default)]
struct UsedNames {
    /// The references to columns, with their table if they have one.
    columns: HashSet<String>,
    output_aliases: HashSet<String>,
}

impl VisitorMut for UsedNames {
    type Break = Infallible;

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<Infallible> {
        for item in &select.projection {
            if let SelectItem::ExprWithAlias { alias, .. } = item {
                self.output_aliases.insert(alias.value.to_lowercase());
            }
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Infallible> {
        match expr {
            Expr::Identifier(name) => self.columns.insert(name.value.to_lowercase()),
            Expr::CompoundIdentifier(parts) => {
                let parts: Vec<_> = parts.iter().map(|part| part.value.to_lowercase()).collect();
                self.columns.insert(parts.join("."))
            }
            _ => false,
        };
        ControlFlow::Continue(())
    }
}

struct SetFunctionRewriter {
    names: UsedNames,
}

impl VisitorMut for SetFunctionRewriter {
    type Break = Infallible;

    fn post_visit_table_factor(&mut self, table: &mut TableFactor) -> ControlFlow<Infallible> {
        self.rewrite_table(table);
        ControlFlow::Continue(())
    }

    fn post_visit_select(&mut self, select: &mut Select) -> ControlFlow<Infallible> {
        for item in &mut select.projection {
            if let SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } = item {
                unnest_calls(expr);
            }
        }
        group_keys(&mut select.group_by).into_iter().for_each(unnest_calls);

        select.from = nest_lateral_items(std::mem::take(&mut select.from));
        ControlFlow::Continue(())
    }
}

impl SetFunctionRewriter {
    /// Turns a call into `UNNEST(array, …) AS table(column, …)`, which [`UnnestPlanner`] plans.
    fn rewrite_table(&self, table: &mut TableFactor) -> Option<()> {
        let (name, arguments, alias, with_ordinality) = match table {
            TableFactor::Table { name, args: Some(call), alias, with_ordinality, .. } => {
                (function_name(name), positional(&mut call.args)?, alias, *with_ordinality)
            }
            TableFactor::Function { name, args, alias, with_ordinality, .. } => {
                (function_name(name), positional(args)?, alias, *with_ordinality)
            }
            TableFactor::UNNEST { array_exprs, alias, with_ordinality, with_offset: false, .. } => {
                ("unnest".to_owned(), array_exprs.iter_mut().collect(), alias, *with_ordinality)
            }
            _ => return None,
        };
        let unnested = vec![("", ""); arguments.len()];
        let columns = match function_columns(&name) {
            Some(columns) => columns,
            None if name == "unnest" => unnested.as_slice(),
            // A scalar function is a table with one row.
            None if name != "range" && scalar_function(&name).is_ok() => &[("", "")],
            None => return None,
        };

        let default = TableAlias { explicit: true, name: Ident::new(&name), columns: Vec::new(), at: None };
        let mut new_alias = alias.clone().unwrap_or(default);
        let is_constant_series = name == "generate_series"
            && !with_ordinality
            && !arguments.iter().any(|expr| reads_columns(expr));
        self.name_columns(&mut new_alias, columns, with_ordinality, is_constant_series);

        // The table function streams its rows, so it can return many more than fit in an array.
        if is_constant_series {
            if new_alias.columns.iter().any(|column| column.name.value != "value") {
                *alias = Some(new_alias);
            }
            return None;
        }

        let arguments: Vec<Expr> = arguments.into_iter().map(take).collect();
        let array_exprs = match name.as_str() {
            "unnest" => arguments,
            _ if columns == [("", "")] => {
                vec![call_syntax("make_array", vec![call_syntax(&name, arguments)])]
            }
            _ => columns.iter().map(|(_, function)| call_syntax(function, arguments.clone())).collect(),
        };
        let alias = Some(new_alias);
        *table = TableFactor::UNNEST {
            alias,
            array_exprs,
            with_offset: false,
            with_offset_alias: None,
            with_ordinality,
        };
        Some(())
    }

    /// Completes the column list. The name of a table with one column also stands for that column, so the column
    /// gets the name that the query uses. If it uses both, `alias.at` is the second one.
    fn name_columns(
        &self,
        alias: &mut TableAlias,
        columns: &[(&str, &str)],
        has_ordinality: bool,
        needs_one_name: bool,
    ) {
        let table = alias.name.value.to_lowercase();
        let is_used = |column: &str| self.names.columns.contains(column);
        let mut names: Vec<Ident> = columns.iter().map(|(name, _)| Ident::new(*name)).collect();

        match names.as_mut_slice() {
            [name] if name.value.is_empty() => *name = alias.name.clone(),
            [name]
                if alias.columns.is_empty() && (is_used(&table) || is_used(&format!("{table}.{table}"))) =>
            {
                let is_qualified = is_used(&format!("{table}.value"));
                let may_be_output = is_used("value") && self.names.output_aliases.contains(&table);
                match (needs_one_name, is_qualified || is_used("value")) {
                    (true, _) if is_qualified || may_be_output => {}
                    (false, true) => alias.at = Some(alias.name.clone()),
                    _ => *name = alias.name.clone(),
                }
            }
            _ => {}
        }
        names.extend(has_ordinality.then(|| Ident::new("ordinality")));

        for (index, name) in names.into_iter().enumerate().skip(alias.columns.len()) {
            let name = if name.value.is_empty() { Ident::new(format!("unnest_{}", index + 1)) } else { name };
            alias.columns.push(TableAliasColumnDef { name, data_type: None });
        }
    }
}

fn is_lateral_unnest(table: &TableFactor) -> bool {
    matches!(table, TableFactor::UNNEST { array_exprs, .. } if array_exprs.iter().any(reads_columns))
}

/// Turns `a, b, UNNEST(…) JOIN c` into `(a CROSS JOIN b CROSS JOIN UNNEST(…)) JOIN c`, so that the planner
/// receives each `UNNEST` together with the tables that it can refer to.
fn nest_lateral_items(from: Vec<TableWithJoins>) -> Vec<TableWithJoins> {
    let single = |relation| TableWithJoins { relation, joins: Vec::new() };
    let nest = |item: TableWithJoins| {
        if item.joins.is_empty() {
            item.relation
        } else {
            TableFactor::NestedJoin { table_with_joins: Box::new(item), alias: None }
        }
    };
    let cross_join = |relation| Join {
        relation,
        global: false,
        join_operator: JoinOperator::CrossJoin(JoinConstraint::None),
    };

    let mut items: Vec<TableWithJoins> = Vec::new();
    for TableWithJoins { mut relation, mut joins } in from {
        if is_lateral_unnest(&relation) && !items.is_empty() {
            let first = nest(items.remove(0));
            let others = items.drain(..).map(nest).chain([std::mem::replace(&mut relation, first)]);
            joins = others.map(cross_join).chain(joins).collect();
        }

        // DataFusion would wrap a bare `UNNEST` that refers to an outer query, which hides the order of its rows.
        if is_lateral_unnest(&relation) {
            relation = TableFactor::NestedJoin { table_with_joins: Box::new(single(relation)), alias: None };
        }

        let mut item = single(relation);
        for join in joins {
            let is_lateral = is_lateral_unnest(&join.relation);
            item.joins.push(join);
            if is_lateral {
                item = single(nest(item));
            }
        }
        items.push(item);
    }
    items
}

fn takes_arrays(function: &str) -> bool {
    ["array_", "list_"].iter().any(|prefix| function.starts_with(prefix))
        || function.ends_with(" any")
        || ["unnest", "cardinality", "empty", "flatten", "make_array", "arrow_typeof"].contains(&function)
}

/// Wraps the set-returning functions of a result column in `unnest`. `generate_series` and `json_array_elements`
/// remain arrays where an array is expected.
fn unnest_calls(expr: &mut Expr) {
    match expr {
        Expr::Nested(inner)
        | Expr::Cast { expr: inner, .. }
        | Expr::UnaryOp { expr: inner, .. }
        | Expr::Extract { expr: inner, .. }
        | Expr::Trim { expr: inner, .. } => unnest_calls(inner),
        Expr::CompoundFieldAccess { root, .. }
            if root.to_string().to_lowercase().starts_with("(regexp_matches") =>
        {
            unnest_calls(root);
        }
        Expr::BinaryOp { left, op, right }
            if !matches!(op, BinaryOperator::AtArrow | BinaryOperator::ArrowAt) =>
        {
            unnest_calls(left);
            unnest_calls(right);
        }
        _ => {}
    }

    let Some((name, mut arguments)) = as_call(expr) else { return };
    if !takes_arrays(&name) {
        arguments.iter_mut().for_each(|argument| unnest_calls(argument));
    }

    // PostgreSQL has no `generate_series(stop)`, so it remains an array.
    let is_array = name == "generate_series" && arguments.len() == 1;
    if let Some([(_, function)]) = function_columns(&name).filter(|_| !is_array) {
        let array = call_syntax(function, arguments.into_iter().map(take).collect());
        *expr = call_syntax("unnest", vec![array]);
    }
}
