//! Parses a query, and rejects other statements and queries that would take too long to plan.

use std::collections::HashMap;
use std::ops::ControlFlow;

use datafusion::sql::parser::{DFParserBuilder, Statement};
use datafusion::sql::sqlparser::ast::{
    self, Expr, ObjectName, Query, Select, SetExpr, TableFactor, VisitorMut,
};
use datafusion::sql::sqlparser::dialect::PostgreSqlDialect;
use datafusion::sql::sqlparser::tokenizer::{Token, Tokenizer};

use crate::dialect;
use crate::dialect::calls::function_name;
use crate::dialect::syntax::{distinct_keys, group_keys, item_expr};
use crate::error::SqlError;
use crate::traversal::visit_mut;

const MAX_QUERY_BYTES: usize = 256 << 10;
/// The maximum number of tokens other than literals and commas. The parser builds a chain of operators without
/// recursion, so this limit is what bounds the depth of the syntax tree.
const MAX_TOKENS: usize = 20_000;
const MAX_EXPRESSION_DEPTH: usize = 200;
const MAX_CUBE_COLUMNS: usize = 10;
/// The maximum number of `SELECT`s and tables, counting a common table expression each time it is used.
const MAX_RELATIONS: usize = 300;
/// The maximum number of expressions that planning adds by copying. Nested copies multiply.
const MAX_COPIED_EXPRESSIONS: usize = 200_000;
/// The number of expressions that a copy of a `SELECT` counts as.
const SELECT_EXPRESSIONS: usize = 400;
/// The number of bytes in a copied string that count as one expression.
const EXPRESSION_BYTES: usize = 256;

/// Parses one query, or `EXPLAIN` of one.
pub(crate) fn parse(text: &str) -> Result<Statement, SqlError> {
    parse_with(text, &mut |_| {})
}

/// Parses like [`parse`], and calls `resolve_names` before the rewrites of the dialect.
pub(crate) fn parse_with(
    text: &str,
    resolve_names: &mut dyn FnMut(&mut Query),
) -> Result<Statement, SqlError> {
    if text.len() > MAX_QUERY_BYTES {
        return Err(SqlError::Invalid(format!(
            "the query is too long: the limit is {MAX_QUERY_BYTES} bytes"
        )));
    }
    let dialect = PostgreSqlDialect {};
    let tokens = Tokenizer::new(&dialect, text).tokenize_with_location();
    let tokens = tokens.map_err(|error| SqlError::Syntax(format!("syntax error: {error}")))?;
    let is_structural = |token: &&Token| {
        !matches!(
            token,
            Token::Whitespace(_) | Token::Comma | Token::Number(..) | Token::SingleQuotedString(_)
        )
    };
    if tokens.iter().map(|token| &token.token).filter(is_structural).count() > MAX_TOKENS {
        return Err(too_complex(&format!("{MAX_TOKENS} names and operators")));
    }
    let tokens = dialect::rewrite_tokens(tokens)?;
    let parsed = DFParserBuilder::new(tokens)
        .with_dialect(&dialect)
        .build()
        .and_then(|mut sql| sql.parse_statements());
    let mut statements = parsed?;
    let mut statement = match (statements.pop_front(), statements.is_empty()) {
        (Some(statement), true) => statement,
        (Some(_), false) => {
            return Err(SqlError::Invalid("a request can have only one statement".to_owned()));
        }
        (None, _) => return Err(SqlError::Syntax("the query is empty".to_owned())),
    };
    let query = query_mut(&mut statement).ok_or_else(not_a_query)?;
    match visit_mut(query, &mut QueryChecker::default()) {
        ControlFlow::Continue(()) => dialect::name_columns(query),
        ControlFlow::Break(error) => return Err(error),
    }
    resolve_names(query);
    dialect::rewrite_syntax(query)?;
    Ok(statement)
}

/// Returns the query that a statement runs or explains.
pub(crate) fn query_mut(statement: &mut Statement) -> Option<&mut Query> {
    let statement = match statement {
        Statement::Explain(explain) => explain.statement.as_mut(),
        other => other,
    };
    let Statement::Statement(statement) = statement else { return None };
    if let ast::Statement::Query(query) = statement.as_mut() { Some(query) } else { None }
}

pub(crate) fn not_a_query() -> SqlError {
    SqlError::NotPermitted("SQL is read-only: only SELECT, VALUES, WITH and EXPLAIN are supported".to_owned())
}

pub(crate) fn too_complex(limit: &str) -> SqlError {
    SqlError::Invalid(format!("the query is too complex: the limit is {limit}"))
}

fn unsupported(feature: &str) -> ControlFlow<SqlError> {
    ControlFlow::Break(SqlError::Invalid(format!("{feature} is not supported")))
}

/// Checks the size of a query, that it does not write, and that it has no syntax which DataFusion gets wrong.
#[derive(Default)]
struct QueryChecker {
    depth: usize,
    /// The number of times that the plan will contain each enclosing expression or table.
    uses: Vec<usize>,
    /// The number of times that a result column is repeated as a key, by its address.
    key_uses: HashMap<*const Expr, usize>,
    copied_expressions: usize,
    /// The number of relations so far in each enclosing query.
    open_queries: Vec<usize>,
    /// The names of common table expressions, by the address of their query.
    cte_names: HashMap<*const Query, String>,
    /// The number of relations in each common table expression.
    cte_sizes: HashMap<String, usize>,
}

impl QueryChecker {
    /// Enters a part of `size` expressions that its parent uses `uses` times.
    fn enter(&mut self, uses: usize, size: usize) -> ControlFlow<SqlError> {
        let uses = uses.saturating_mul(self.uses.last().copied().unwrap_or(1));
        self.uses.push(uses);
        self.copied_expressions = self.copied_expressions.saturating_add(size.saturating_mul(uses - 1));
        if self.copied_expressions > MAX_COPIED_EXPRESSIONS {
            ControlFlow::Break(too_complex(&format!("{MAX_COPIED_EXPRESSIONS} repeated operators")))
        } else {
            ControlFlow::Continue(())
        }
    }

    fn add_relations(&mut self, count: usize) -> ControlFlow<SqlError> {
        let Some(total) = self.open_queries.last_mut() else { return ControlFlow::Continue(()) };
        *total += count;
        if *total > MAX_RELATIONS {
            ControlFlow::Break(too_complex(&format!("{MAX_RELATIONS} tables and subqueries")))
        } else {
            ControlFlow::Continue(())
        }
    }
}

impl VisitorMut for QueryChecker {
    type Break = SqlError;

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<SqlError> {
        for cte in query.with.iter().flat_map(|with| &with.cte_tables) {
            self.cte_names.insert(&raw const *cte.query, cte.alias.name.value.to_lowercase());
        }
        self.open_queries.push(0);
        self.add_relations(usize::from(matches!(*query.body, SetExpr::Values(_))))
    }

    fn post_visit_query(&mut self, query: &mut Query) -> ControlFlow<SqlError> {
        let count = self.open_queries.pop().unwrap_or_default();
        let Some(name) = self.cte_names.remove(&std::ptr::from_ref(&*query)) else {
            return self.add_relations(count);
        };
        let size = self.cte_sizes.entry(name).or_default();
        *size = count.max(*size);
        ControlFlow::Continue(())
    }

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<SqlError> {
        let keys = group_keys(&mut select.group_by).into_iter().chain(distinct_keys(&mut select.distinct));
        let references = keys.filter_map(|key| match key {
            Expr::Identifier(name) => Some(name.value.to_lowercase()),
            Expr::Value(position) => Some(position.to_string().trim_start_matches('0').to_owned()),
            _ => None,
        });
        if let Some(repeats) = dialect::count_values(references).into_values().max() {
            let columns = select.projection.iter().filter_map(item_expr);
            self.key_uses.extend(columns.map(|column| (std::ptr::from_ref(column), repeats + 1)));
        }

        self.enter(1, SELECT_EXPRESSIONS)?;
        self.uses.pop();
        if select.into.is_some() { ControlFlow::Break(not_a_query()) } else { self.add_relations(1) }
    }

    fn pre_visit_relation(&mut self, relation: &mut ObjectName) -> ControlFlow<SqlError> {
        let name = relation.0.last().and_then(|part| part.as_ident()).map(|name| name.value.to_lowercase());
        self.add_relations(name.and_then(|name| self.cte_sizes.get(&name).copied()).unwrap_or(1))
    }

    fn pre_visit_table_factor(&mut self, table: &mut TableFactor) -> ControlFlow<SqlError> {
        match table {
            TableFactor::Table { sample: Some(_), .. } | TableFactor::Derived { sample: Some(_), .. } => {
                unsupported("TABLESAMPLE")
            }
            // `json_each` reads its argument once for the keys and once for the values.
            TableFactor::Table { name, .. } | TableFactor::Function { name, .. }
                if function_name(name).contains("_each") =>
            {
                self.enter(2, 1)
            }
            _ => self.enter(1, 1),
        }
    }

    fn post_visit_table_factor(&mut self, table: &mut TableFactor) -> ControlFlow<SqlError> {
        self.uses.pop();
        self.add_relations(usize::from(matches!(
            table,
            TableFactor::UNNEST { .. } | TableFactor::Function { .. }
        )))
    }

    /// A query contains a statement if it has the form `WITH … INSERT`.
    fn pre_visit_statement(&mut self, _: &mut ast::Statement) -> ControlFlow<SqlError> {
        ControlFlow::Break(not_a_query())
    }

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<SqlError> {
        if matches!(expr, Expr::Cube(groups) if groups.len() > MAX_CUBE_COLUMNS) {
            return ControlFlow::Break(too_complex(&format!("{MAX_CUBE_COLUMNS} columns in CUBE")));
        }

        let (uses, size) = match &*expr {
            Expr::Between { .. } => (2, 1),
            Expr::Function(call) if ["array", "coalesce"].contains(&function_name(&call.name).as_str()) => {
                (2, 1)
            }
            // Each JSON constructor becomes several nested calls, whose planning time grows with the cube of their depth.
            Expr::Function(call) if function_name(&call.name).contains("_build_") => (2, 1),
            Expr::Value(literal) => (1, 1 + literal.to_string().len() / EXPRESSION_BYTES),
            _ => (1, 1),
        };
        let key_uses = self.key_uses.remove(&std::ptr::from_ref(&*expr)).unwrap_or(1);
        self.enter(uses * key_uses, size)?;

        self.depth += 1;
        if self.depth > MAX_EXPRESSION_DEPTH {
            ControlFlow::Break(too_complex(&format!("{MAX_EXPRESSION_DEPTH} nested or chained operators")))
        } else {
            ControlFlow::Continue(())
        }
    }

    fn post_visit_expr(&mut self, _: &mut Expr) -> ControlFlow<SqlError> {
        self.depth -= 1;
        self.uses.pop();
        ControlFlow::Continue(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_table_expressions_count_each_time_they_are_used() {
        let doubling = |levels: usize| {
            let level = |n| format!(", t{n} AS (SELECT * FROM t{0} UNION ALL SELECT * FROM t{0})", n - 1);
            format!(
                "WITH t0 AS (SELECT 1){} SELECT * FROM t{levels}",
                (1..=levels).map(level).collect::<String>()
            )
        };
        assert!(parse(&doubling(5)).is_ok());
        assert!(parse(&doubling(40)).unwrap_err().to_string().contains("tables and subqueries"));
    }

    #[test]
    fn queries_that_write_are_rejected() {
        for text in [
            "SELECT 1 INTO t",
            "WITH t AS (SELECT 1) INSERT INTO logs SELECT * FROM t",
            "EXPLAIN DROP TABLE logs",
        ] {
            assert!(matches!(parse(text), Err(SqlError::NotPermitted(_))), "{text}");
        }
    }
}
