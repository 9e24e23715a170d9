//! Recognizes the `pg_catalog` queries of psql, asyncpg, psycopg and Grafana, and replaces them with queries
//! that the SQL engine can run.

use crate::lexer::tokens;
use crate::types::BASE_TYPES;

/// A longer statement is not a known catalog query.
const MAX_CATALOG_QUERY_BYTES: usize = 16 << 10;
const NO_ROWS: &str = "SELECT '' AS name WHERE false";
/// Queries on these catalogs return no rows, because Tricord has no such objects.
const EMPTY_CATALOGS: [&str; 6] = [
    "FROM pg_extension",
    "FROM pg_catalog.pg_constraint",
    "FROM pg_catalog.pg_policy",
    "FROM pg_catalog.pg_publication",
    "FROM pg_catalog.pg_statistic_ext",
    "pg_catalog.pg_inherits i WHERE",
];
/// The start of asyncpg's query for the element types of arrays.
const TYPE_LOOKUP: &str = "WITH RECURSIVE typeinfo_tree(";

/// The tokens of a statement, searched without regard to case and whitespace.
struct TokenList<'a>(Vec<&'a str>);

impl<'a> TokenList<'a> {
    /// Returns the token range of the first occurrence of `pattern`.
    fn find(&self, pattern: &str) -> Option<(usize, usize)> {
        let pattern: Vec<&str> = tokens(pattern).collect();
        let is_match = |window: &[&str]| window.iter().zip(&pattern).all(|(a, b)| a.eq_ignore_ascii_case(b));
        self.0.windows(pattern.len()).position(is_match).map(|start| (start, start + pattern.len()))
    }

    fn starts_with(&self, pattern: &str) -> bool {
        matches!(self.find(pattern), Some((0, _)))
    }

    fn contains(&self, pattern: &str) -> bool {
        self.find(pattern).is_some()
    }

    /// Returns the string literal after `pattern`, with its quotes.
    fn literal_after(&self, pattern: &str) -> Option<&'a str> {
        self.0.get(self.find(pattern)?.1).copied().filter(|token| token.ends_with('\''))
    }

    /// Returns a condition on `column` for the pattern that psql applies to the catalog column `original`.
    fn pattern_condition(&self, original: &str, column: &str) -> Option<String> {
        let pattern = self.literal_after(&format!("{original} OPERATOR(pg_catalog.~)"))?;
        Some(format!("{column} ~ {pattern}"))
    }
}

/// Returns whether a statement is asyncpg's type lookup, whose parameter is an array of OIDs.
pub(crate) fn is_type_lookup(text: &str) -> bool {
    text.starts_with(TYPE_LOOKUP)
}

/// Returns the replacement for a known catalog query.
pub(crate) fn replacement(text: &str) -> Option<String> {
    if text.len() > MAX_CATALOG_QUERY_BYTES {
        return None;
    }
    if is_type_lookup(text) {
        return Some(array_types_query());
    }
    let query = TokenList(tokens(text).collect());
    if EMPTY_CATALOGS.iter().any(|catalog| query.contains(catalog)) {
        return Some(NO_ROWS.to_owned());
    }
    psql_replacement(&query).or_else(|| grafana_replacement(&query)).or_else(|| driver_replacement(&query))
}

fn psql_replacement(query: &TokenList<'_>) -> Option<String> {
    if !query.contains("FROM pg_catalog.") {
        return None;
    }
    let schema = query.pattern_condition("n.nspname", "table_schema");
    let table = query.pattern_condition("c.relname", "table_name");
    let default_schema = if table.is_some() { "= 'public'" } else { "<> 'information_schema'" };
    let tables = format!(
        "FROM information_schema.tables WHERE {} AND {}",
        schema.unwrap_or_else(|| format!("table_schema {default_schema}")),
        table.as_deref().unwrap_or("true"),
    );
    // psql treats the OID of a table as text and repeats it in its next queries, so the name serves as the OID.
    let oid = "table_schema || '.' || table_name";
    Some(if query.starts_with(r#"SELECT n.nspname AS "Schema", c.relname AS "Name""#) {
        let lists_tables = query.contains("c.relkind IN ('r'");
        format!(
            r#"SELECT table_schema AS "Schema", table_name AS "Name", 'table' AS "Type", 'tricord' AS "Owner"
               {tables} AND {lists_tables} ORDER BY 1, 2"#
        )
    } else if query.starts_with("SELECT c.oid, n.nspname, c.relname FROM") {
        format!("SELECT {oid} AS oid, table_schema, table_name {tables} ORDER BY 2, 3")
    } else if query.starts_with("SELECT c.relchecks, c.relkind,") {
        "VALUES (0, 'r', false, false, false, false, false, false, false, '', 0, '', 'p', 'd', 'heap')"
            .to_owned()
    } else if query.starts_with("SELECT a.attname, pg_catalog.format_type(") {
        format!(
            "SELECT column_name, pg_type_name(data_type) AS type_name, '' AS default_value, false AS not_null,
               '' AS collation_name, '' AS identity_kind, '' AS generated_kind, 'p' AS storage_kind,
               '' AS compression_kind, '' AS statistics_target, '' AS description
             FROM information_schema.columns WHERE {oid} = {} ORDER BY ordinal_position",
            query.literal_after("WHERE a.attrelid =")?
        )
    } else if query.starts_with(r#"SELECT n.nspname AS "Name""#) {
        format!(r#"SELECT DISTINCT table_schema AS "Name", 'tricord' AS "Owner" {tables} ORDER BY 1"#)
    } else if query.starts_with(r#"SELECT d.datname AS "Name""#) {
        r#"SELECT current_database() AS "Name", 'tricord' AS "Owner", 'UTF8' AS "Encoding""#.to_owned()
    } else {
        return None;
    })
}

fn grafana_replacement(query: &TokenList<'_>) -> Option<String> {
    let qualified = "table_schema || '.' || quote_ident(table_name)";
    let name = format!("CASE WHEN table_schema = 'public' THEN quote_ident(table_name) ELSE {qualified} END");
    if query.starts_with(r#"SELECT quote_ident(column_name) AS "column", data_type AS "type" FROM"#) {
        let table = query
            .literal_after("parse_ident(")
            .or_else(|| query.literal_after("quote_ident(table_name) ="))?;
        return Some(format!(
            r#"SELECT quote_ident(column_name) AS "column", pg_type_name(data_type) AS "type"
               FROM information_schema.columns WHERE {name} = {table} OR {qualified} = {table}
               ORDER BY ordinal_position"#
        ));
    }
    let lists_tables = query.contains(r#"AS "table" FROM information_schema.tables"#)
        && query.contains("current_setting('search_path')");
    lists_tables.then(|| {
        format!(
            r#"SELECT {name} AS "table" FROM information_schema.tables
               WHERE table_schema <> 'information_schema' ORDER BY 1"#
        )
    })
}

fn driver_replacement(query: &TokenList<'_>) -> Option<String> {
    let replacement = if query.starts_with("SELECT current_setting('jit') AS cur, set_config(") {
        // asyncpg disables JIT compilation during its type lookup.
        r#"SELECT 'off' AS cur, 'off' AS "new""#
    } else if query.starts_with("SELECT pg_advisory_unlock_all()") {
        // asyncpg resets a connection that returns to its pool.
        "SELECT '' AS pg_advisory_unlock_all"
    } else if query.starts_with("SELECT typname AS name, oid, typarray AS array_oid,") {
        // psycopg looks up extension types, such as hstore for SQLAlchemy.
        NO_ROWS
    } else {
        return None;
    };
    Some(replacement.to_owned())
}

/// Returns a query that describes all array types in the columns that asyncpg reads.
fn array_types_query() -> String {
    let rows: Vec<String> = BASE_TYPES
        .iter()
        .map(|info| format!("({}, {}, '{}')", info.array_oid, info.oid, info.name))
        .collect();
    format!(
        "SELECT column1 AS oid, 'pg_catalog' AS ns, column3 AS name, 'b' AS kind, NULL AS basetype,
           column2 AS elemtype, ',' AS elemdelim, NULL AS range_subtype, NULL AS attrtypoids,
           column3 AS elemtype_name
         FROM (VALUES {}) AS array_types",
        rows.join(", ")
    )
}
