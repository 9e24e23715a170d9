//! SQL for the `query` and `discover` tools.

use std::collections::BTreeMap;

use serde_json::json;
use tricord_api::routes::sql;
use tricord_api::types::sql::{SqlBindings, SqlParams};
use tricord_model::format_timestamp;

use super::query_screen;
use crate::api::ApiSession;
use crate::arguments::Arguments;
use crate::error::Error;
use crate::json::text;
use crate::output::ToolOutput;
use crate::time::TimeRange;

const DEFAULT_ROWS: usize = 100;
const COLUMNS_QUERY: &str = "SELECT table_schema, table_name, column_name, data_type FROM information_schema.columns \
                             WHERE table_schema <> 'information_schema' ORDER BY ordinal_position";

const ROWS_HINT: &str = "The time range applies only where the query uses $start and $end. If has_more_rows is \
                         set, aggregate or raise limit.";
const TABLES_HINT: &str = "Query these tables in PostgreSQL's dialect, with time BETWEEN $start AND $end. Labels, \
                           attributes, resource and metadata are JSON: read them as attributes->>'http.route', and \
                           list their keys with SELECT * FROM attribute_keys('spans', $start, $end).";

/// Runs a query. Values are not rounded, because they may be IDs or times in nanoseconds.
pub(super) async fn run_query(
    arguments: &Arguments,
    api: &ApiSession,
    range: TimeRange,
) -> Result<ToolOutput, Error> {
    let bindings = vec![
        ("start".to_owned(), format_timestamp(range.start_ms)),
        ("end".to_owned(), format_timestamp(range.end_ms)),
    ];
    let params = SqlParams {
        query: arguments.text("query").to_owned(),
        bindings: SqlBindings(bindings),
        limit: Some(arguments.count("limit").unwrap_or(DEFAULT_ROWS) as u64),
        ..SqlParams::default()
    };
    let result = api.get(sql::QUERY.request(&params)).await?;

    let columns: Vec<&str> = result.columns.iter().map(|column| column.name.as_str()).collect();
    let data = json!({"columns": columns, "rows": result.rows, "has_more_rows": result.truncated});
    Ok(ToolOutput::new(range, data, query_screen("sql", arguments.text("query")), ROWS_HINT))
}

/// Lists the tables that match the search, each as `name(column type, …)`.
pub(super) async fn list_tables(
    arguments: &Arguments,
    api: &ApiSession,
    range: TimeRange,
) -> Result<ToolOutput, Error> {
    if !arguments.text("values_of").is_empty() || !arguments.text("selector").is_empty() {
        let message = "values_of and selector do not apply to sql; use SELECT DISTINCT with the query tool";
        return Err(Error::InvalidArgument(message.to_owned()));
    }

    let params = SqlParams { query: COLUMNS_QUERY.to_owned(), ..SqlParams::default() };
    let result = api.get(sql::QUERY.request(&params)).await?;

    // The keys sort the built-in tables first, so that the size limit drops them last.
    let mut tables: BTreeMap<(String, &str), Vec<String>> = BTreeMap::new();
    for row in &result.rows {
        let [schema, table, name, data_type] = row.as_slice() else { continue };
        let prefix = match text(schema) {
            "public" => String::new(),
            schema => format!("{schema}."),
        };
        let column = format!("{} {}", text(name), type_name(text(data_type)));
        tables.entry((prefix, text(table))).or_default().push(column);
    }
    let search = arguments.text("search").to_lowercase();
    let tables: Vec<String> = (tables.into_iter())
        .map(|((prefix, name), columns)| format!("{prefix}{name}({})", columns.join(", ")))
        .filter(|table| table.to_lowercase().contains(&search))
        .collect();
    Ok(ToolOutput::new(range, json!({"tables": tables}), query_screen("sql", ""), TABLES_HINT))
}

/// Shortens the name of an Arrow type, such as `Utf8View` or `Timestamp(ns, "+00:00")`.
fn type_name(arrow_type: &str) -> String {
    if arrow_type.contains("Utf8") && !arrow_type.contains('(') {
        "text".to_owned()
    } else {
        arrow_type.split('(').next().unwrap_or_default().to_lowercase()
    }
}
