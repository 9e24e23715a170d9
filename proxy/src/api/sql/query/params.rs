//! The parameters of `/api/v1/sql`.

use tricord_api::types::sql::SqlParams;
use tricord_engine::Error;
use tricord_sql_planner::SqlQuery;
use tricord_sql_planner::datafusion::common::ScalarValue;
use tricord_sql_planner::output::OutputFormat;

/// Maximum number of `param_NAME` parameters.
const MAX_BOUND_PARAMETERS: usize = 1000;

/// A parsed request.
pub(super) struct SqlRequest {
    pub(super) query: SqlQuery,
    pub(super) format: OutputFormat,
    pub(super) max_rows: usize,
    /// Whether the query is only planned.
    pub(super) is_validation: bool,
}

impl SqlRequest {
    pub(super) fn parse(params: SqlParams) -> Result<Self, Error> {
        let escape_formulas = params.escape_formulas.unwrap_or(true);
        let format = match params.format.as_str() {
            "" | "json" => OutputFormat::Json,
            "jsonl" => OutputFormat::JsonLines,
            "csv" => OutputFormat::Csv { escape_formulas },
            "arrow" => OutputFormat::Arrow,
            "parquet" => OutputFormat::Parquet,
            _ => {
                return Err(Error::invalid_parameter(
                    "format",
                    "expected json, jsonl, csv, arrow or parquet",
                ));
            }
        };
        let max_rows = match params.limit.unwrap_or(0) {
            0 => usize::MAX,
            limit => usize::try_from(limit).unwrap_or(usize::MAX),
        };
        let is_validation = params.validate.unwrap_or(false);
        Ok(Self { query: parse_query(params)?, format, max_rows, is_validation })
    }
}

fn parse_query(params: SqlParams) -> Result<SqlQuery, Error> {
    let text = params.query.trim_start_matches('\u{feff}');
    if text.trim().is_empty() {
        return Err(Error::invalid_parameter("query", "a SQL query is required"));
    }
    let mut query = SqlQuery::new(text);
    query.pushdown = params.pushdown.unwrap_or(true);
    for (name, value) in params.bindings.0 {
        query.parameters.entry(name).or_insert(ScalarValue::Utf8(Some(value)));
        if query.parameters.len() > MAX_BOUND_PARAMETERS {
            return Err(Error::BadData(format!(
                "the request exceeds the limit of {MAX_BOUND_PARAMETERS} bound parameters"
            )));
        }
    }
    Ok(query)
}
