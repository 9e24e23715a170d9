//! The types of `/api/v1/sql`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::parameters::{InvalidParameter, ParameterPair, ParameterSpec, Parameters, parameters};

parameters! {
    /// A SQL query and the encoding of its result.
    pub struct SqlParams {
        /// The SQL statement.
        pub query: String,
        /// The value of `$NAME` in the query.
        pub bindings as "param_*": SqlBindings,
        /// `json` (the default), `jsonl`, `csv`, `arrow` or `parquet`. Only `json` has the envelope.
        pub format: String,
        /// Maximum number of rows. Defaults to no limit.
        pub limit: Option<u64>,
        /// Whether to plan the query without running it.
        pub validate: Option<bool>,
        /// Whether data nodes run parts of the query. Defaults to true.
        pub pushdown: Option<bool>,
        /// Whether CSV text that a spreadsheet would evaluate gets a leading apostrophe. Defaults to true.
        pub escape_formulas: Option<bool>,
        /// `deny` (the default) or `allow`.
        pub partial_response: String,
    }
}

/// The names and values of a query's placeholders. The names have no prefix.
#[derive(Clone, Debug, Default)]
pub struct SqlBindings(pub Vec<ParameterPair>);

impl Parameters for SqlBindings {
    fn read(pairs: &[ParameterPair], pattern: &'static str) -> Result<Self, InvalidParameter> {
        let prefix = pattern.trim_end_matches('*');
        let bindings = pairs
            .iter()
            .filter_map(|(name, value)| Some((name.strip_prefix(prefix)?.to_owned(), value.clone())));
        Ok(Self(bindings.collect()))
    }

    fn write(&self, pattern: &'static str, pairs: &mut Vec<ParameterPair>) {
        pairs.extend(self.0.iter().map(|(name, value)| (pattern.replace('*', name), value.clone())));
    }

    fn describe(pattern: &'static str, description: &'static str, specs: &mut Vec<ParameterSpec>) {
        String::describe(pattern, description, specs);
    }
}

/// The result of a SQL query. A decimal may have more digits than a 64-bit float can hold.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "SqlResult")]
pub struct SqlResult<Cell = Value> {
    pub columns: Vec<SqlColumn>,
    pub rows: Vec<Vec<Cell>>,
    /// Whether the query has more rows than `limit`.
    pub truncated: bool,
    pub stats: SqlStats,
}

/// A column of a SQL result.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct SqlColumn {
    pub name: String,
    /// A type such as `text`, `integer` or `timestamp`.
    #[serde(rename = "type")]
    pub data_type: String,
}

/// The cost of a SQL query.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SqlStats {
    pub scanned_bytes: u64,
    pub scanned_rows: u64,
    pub seconds: f64,
    pub transferred_bytes: u64,
}
