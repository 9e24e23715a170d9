//! Resolves the catalog's tables, functions, operators and types in the syntax tree of a query.
//!
//! A value of an object identifier type such as `regclass` is both a name and an OID. Here it is the name, and
//! is converted to the OID where it is compared or cast to a number.

use std::convert::Infallible;
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    Array, ArrayElemTypeDef, BinaryOperator, DataType, Expr, FunctionArg, FunctionArgExpr, FunctionArguments,
    Ident, ObjectName, Query, Select, TableFactor, Value, VisitorMut,
};
use datafusion::sql::sqlparser::dialect::PostgreSqlDialect;
use datafusion::sql::sqlparser::parser::Parser;

use super::pruning::{Scopes, clear_select};
use super::schema::PG_CATALOG;
use super::{CatalogUsage, functions};
use crate::dialect::call_syntax;
use crate::dialect::calls::{positional, take};
use crate::dialect::syntax::{
    SUFFIX_MARK, base_name, cast_column_name, item_expr, item_name, normalize, set_alias, table_alias,
};
use crate::traversal::visit_mut;

const IDENTIFIER_TYPES: [&str; 5] = ["regclass", "regtype", "regnamespace", "regrole", "regproc"];

/// Rewrites a query of a client that is connected to `database`, and returns what it uses of the catalog.
pub(crate) fn rewrite(query: &mut Query, database: &str) -> CatalogUsage {
    let mut resolver = NameResolver { database, scopes: Scopes::default(), usage: CatalogUsage::default() };
    let ControlFlow::Continue(()) = visit_mut(query, &mut resolver);
    resolver.usage
}

struct NameResolver<'a> {
    database: &'a str,
    scopes: Scopes,
    usage: CatalogUsage,
}

impl NameResolver<'_> {
    /// Returns the object identifier type of an expression that has not been rewritten yet.
    fn identifier_type(&self, expr: &Expr) -> Option<&'static str> {
        match expr {
            Expr::Nested(inner) => self.identifier_type(inner),
            Expr::Cast { data_type, .. } => as_identifier_type(data_type),
            Expr::Function(call) => find_identifier_type(base_name(&call.name).strip_prefix("to_")?),
            _ => find_identifier_type(self.scopes.system_column(expr)?.type_name),
        }
    }

    /// Converts an expression to an OID if it has an object identifier type.
    fn convert_to_oid(&self, expr: &mut Expr) {
        if let Some(type_name) = self.identifier_type(expr) {
            *expr = call_syntax(&format!("{type_name}_oid"), vec![take(expr)]);
        }
    }

    /// Converts the operands of a comparison. Text that is compared with an object identifier names an object.
    fn convert_operands(&self, left: &mut Expr, others: &mut [Expr]) {
        let left_type = self.identifier_type(left);
        self.convert_to_oid(left);
        for other in others {
            match (left_type, &*other) {
                (Some(type_name), Expr::Value(_)) => {
                    *other = call_syntax(&format!("{type_name}_oid"), vec![take(other)])
                }
                _ => self.convert_to_oid(other),
            }
        }
    }

    /// Returns the replacement for an expression whose parts have not been rewritten, or changes it in place.
    fn resolve(&mut self, expr: &mut Expr) -> Option<Expr> {
        match expr {
            Expr::Identifier(name) if name.quote_style.is_none() => {
                let is_call = ["current_schema", "current_role"]
                    .iter()
                    .any(|known| name.value.eq_ignore_ascii_case(known));
                return is_call.then(|| call_syntax(&normalize(name), Vec::new()));
            }
            Expr::Function(call) => {
                remove_qualifier(&mut call.name, PG_CATALOG, 2);
                if let FunctionArguments::Subquery(query) = &call.args
                    && self.scopes.is_empty_query(query)
                {
                    return Some(Expr::Array(Array { elem: Vec::new(), named: true }));
                }
                self.usage.functions.extend(functions::find(&base_name(&call.name)));
            }
            Expr::Subquery(query) => return self.scopes.is_empty_query(query).then(null),
            Expr::Case { operand: None, conditions, else_result, .. } => {
                conditions.retain(|branch| !self.scopes.is_never_true(&branch.condition));
                return conditions.is_empty().then(|| else_result.as_deref_mut().map_or_else(null, take));
            }
            Expr::BinaryOp { left, op, right } => {
                resolve_operator(op);
                if is_comparison(op) {
                    self.convert_operands(left, std::slice::from_mut(&mut **right));
                }
            }
            Expr::AnyOp { right, .. } | Expr::AllOp { right, .. } => {
                if let Expr::Array(array) = &mut **right {
                    array.elem.iter_mut().for_each(|element| self.convert_to_oid(element));
                }
            }
            Expr::InList { expr, list, .. } => self.convert_operands(expr, list),
            Expr::Cast { expr, data_type, .. } => {
                resolve_type(data_type);
                let target = as_identifier_type(data_type);
                let is_number = matches!(
                    data_type,
                    DataType::IntUnsigned(_)
                        | DataType::Int(_)
                        | DataType::Integer(_)
                        | DataType::Int4(_)
                        | DataType::Int8(_)
                        | DataType::BigInt(_)
                );
                if is_number || target.is_some() {
                    self.convert_to_oid(expr);
                }
                return target.map(|type_name| call_syntax(type_name, vec![take(expr)]));
            }
            _ => {}
        }
        None
    }
}

impl VisitorMut for NameResolver<'_> {
    type Break = Infallible;

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<Infallible> {
        self.scopes.enter_query(query);
        if query.order_by.is_some() && self.scopes.is_empty_body(&query.body) {
            query.order_by = None;
        }
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, query: &mut Query) -> ControlFlow<Infallible> {
        self.scopes.leave_query(query);
        ControlFlow::Continue(())
    }

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<Infallible> {
        self.scopes.enter_select(select);

        // Clients expect a cast of a column to have the column's name, without its table.
        for item in select.projection.iter_mut().filter(|_| self.scopes.has_system_table()) {
            if item_name(item).is_none_or(|name| name.ends_with(SUFFIX_MARK))
                && let Some(name) = item_expr(item).and_then(cast_column_name)
            {
                set_alias(item, name);
            }
        }

        if self.scopes.is_empty_select(select) {
            clear_select(select);
        }
        ControlFlow::Continue(())
    }

    fn post_visit_select(&mut self, _: &mut Select) -> ControlFlow<Infallible> {
        self.scopes.leave_select();
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<Infallible> {
        match factor {
            TableFactor::Table { name, args, alias, .. } => {
                remove_qualifier(name, self.database, 3);
                if let Some(table) = self.scopes.system_table(name) {
                    // `pg_get_keywords()` is stored as a table.
                    *args = None;
                    self.usage.tables.push(table);
                } else if let Some(call) = args {
                    remove_qualifier(name, PG_CATALOG, 2);
                    if let Some(function) = functions::find(&base_name(name)) {
                        // A scalar function is a table with one row.
                        let arguments = positional(&mut call.args).unwrap_or_default().into_iter().map(take);
                        let row = call_syntax("make_array", vec![call_syntax(function, arguments.collect())]);
                        call.args = vec![FunctionArg::Unnamed(FunctionArgExpr::Expr(row))];
                        *name = Ident::new("unnest").into();
                        alias.get_or_insert_with(|| table_alias(function.to_owned()));
                    }
                }
            }
            TableFactor::Function { name, .. } => remove_qualifier(name, PG_CATALOG, 2),
            _ => {}
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Infallible> {
        while let Some(replacement) = self.resolve(expr) {
            *expr = replacement;
        }
        ControlFlow::Continue(())
    }
}

fn null() -> Expr {
    Expr::value(Value::Null)
}

/// Removes `qualifier` from the start of a name that has `part_count` parts.
fn remove_qualifier(name: &mut ObjectName, qualifier: &str, part_count: usize) {
    let first = name.0.first().and_then(|part| part.as_ident());
    if name.0.len() == part_count && first.is_some_and(|first| normalize(first) == qualifier) {
        name.0.remove(0);
    }
}

fn find_identifier_type(name: &str) -> Option<&'static str> {
    IDENTIFIER_TYPES.into_iter().find(|known| *known == name)
}

fn as_identifier_type(data_type: &DataType) -> Option<&'static str> {
    match data_type {
        DataType::Regclass => Some("regclass"),
        DataType::Custom(name, _) => find_identifier_type(&base_name(name)),
        _ => None,
    }
}

fn is_comparison(op: &BinaryOperator) -> bool {
    use BinaryOperator::{Eq, Gt, GtEq, Lt, LtEq, NotEq};
    matches!(op, Eq | NotEq | Lt | LtEq | Gt | GtEq)
}

fn parser(text: &str) -> Option<Parser<'static>> {
    Parser::new(&PostgreSqlDialect {}).try_with_sql(text).ok()
}

/// Replaces `OPERATOR(pg_catalog.~)` with `~`.
fn resolve_operator(op: &mut BinaryOperator) {
    let BinaryOperator::PGCustomBinaryOperator(parts) = &*op else { return };
    let text = parts.last().map(|symbol| format!("a {symbol} b")).unwrap_or_default();
    if let Some(Ok(Expr::BinaryOp { op: resolved, .. })) = parser(&text).map(|mut parser| parser.parse_expr())
    {
        *op = resolved;
    }
}

/// Replaces the catalog's own types, and removes the schema from the names of the others.
fn resolve_type(data_type: &mut DataType) {
    let (name, modifiers) = match data_type {
        DataType::Array(ArrayElemTypeDef::SquareBracket(element, _)) => return resolve_type(element),
        DataType::Custom(name, modifiers) => (name, modifiers),
        _ => return,
    };
    let text = match base_name(name).as_str() {
        "oid" => "INT UNSIGNED".to_owned(),
        "name" | "char" => "TEXT".to_owned(),
        _ if name.0.len() == 1 => return,
        base if modifiers.is_empty() => base.to_owned(),
        base => format!("{base}({})", modifiers.join(", ")),
    };
    if let Some(Ok(resolved)) = parser(&text).map(|mut parser| parser.parse_data_type()) {
        *data_type = resolved;
    }
}
