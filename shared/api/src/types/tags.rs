//! The types of `/api/v1/tags`.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::parameters::parameters;

parameters! {
    /// The options of a tag table download.
    pub struct TagDownloadParams {
        /// `json` (the default) or `csv`. Only `json` has the envelope.
        pub format: String,
    }
}

parameters! {
    /// The options of a tag table upload.
    pub struct TagUploadParams {
        /// The order of day, month and year in ambiguous dates: `dmy`, `mdy` or `ymd`.
        pub date_order: String,
        /// The time zone or offset of times that have none. Defaults to UTC.
        pub timezone: String,
    }
}

/// The columns and size of a tag table.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TagTableSummary {
    pub name: String,
    /// The names of the key columns.
    pub key: Vec<String>,
    /// The labels that the table defines, with their `tag_` prefix.
    pub tags: Vec<String>,
    pub row_count: usize,
}

/// A tag table with its rows, which map column names to values.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "TagTableExport")]
pub struct TagTableExport<Rows = Vec<BTreeMap<String, String>>> {
    #[serde(flatten)]
    pub summary: TagTableSummary,
    pub rows: Rows,
}

/// The response to the deletion of a tag table.
#[derive(Debug, Serialize, JsonSchema)]
pub struct DeletedTagTable {
    pub name: String,
}
