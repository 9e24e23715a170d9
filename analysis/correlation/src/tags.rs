//! Upload and download of tag tables, which assign tags such as a team or a tier to resources.
//!
//! An upload is decoded to text (`text`), read into a header and rows of cells (`csv_format` or
//! `json_format`), and validated as a table (`builder`). Input that has several readings is rejected, and
//! every skipped row is reported in a warning. The SQL crate reads Parquet files, whose cells join at the last
//! step. The query engine stores the tables and applies them to queries.

mod builder;
mod columns;
mod csv_format;
mod dates;
mod json_format;
#[cfg(test)]
mod tests;
mod text;

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use tricord_api::types::tags::TagTableSummary;
use tricord_engine::Error;
use tricord_engine::catalog::CatalogEntry;
use tricord_engine::edit_lock::{ETag, Precondition};
use tricord_engine::tags::table::TagTable;
use tricord_model::TAG_PREFIX;

use crate::session::CorrelationSession;
use builder::{SheetRow, UploadSheet, UploadWarnings};
pub use columns::export_header;
pub use csv_format::is_formula;
use dates::DAY_MS;
pub use dates::DateOptions;

/// Maximum size of an uploaded file.
pub const MAX_UPLOAD_BYTES: usize = 16 << 20;
const MAX_TABLES: usize = 32;
const MAX_NAME_BYTES: usize = 64;
/// Maximum memory size of all parsed tables of a tenant. A query that uses a tag loads all of them.
const MAX_TENANT_BYTES: u64 = 64 << 20;
/// An export needs up to this multiple of the table's memory size, because JSON repeats the column names.
const EXPORT_MEMORY_FACTOR: u64 = 4;
/// The number of unmatched keys that a warning lists.
const MAX_LISTED_KEYS: usize = 5;

fn summarize(table: &TagTable) -> TagTableSummary {
    TagTableSummary {
        name: table.name.clone(),
        key: table.key_fields.iter().map(|field| field.as_str().to_owned()).collect(),
        tags: table.tags.iter().map(|tag| format!("{TAG_PREFIX}{tag}")).collect(),
        row_count: table.rows.len(),
    }
}

/// The format in which a table is downloaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExportFormat {
    /// An object with the fields of [`TagTableSummary`] and `rows`.
    Json,
    /// Comma-separated values that a spreadsheet does not evaluate as formulas.
    Csv,
}

/// The content of a file that has already been decoded.
#[derive(Debug)]
pub struct UploadCells {
    /// The column names.
    pub header: Vec<String>,
    /// The values of each row, in the order of the header.
    pub rows: Vec<Vec<String>>,
}

/// Returns whether a file is Parquet. Unlike text that starts with the same signature, it has zero bytes.
#[must_use]
pub fn is_parquet(file: &[u8]) -> bool {
    file.starts_with(b"PAR1") && file.contains(&0)
}

/// Checks the number of rows and the column names of a file before its cells are decoded.
///
/// # Errors
/// [`Error::BadData`] if the table would have too many rows, columns or cells.
pub fn check_dimensions(rows: usize, header: &[String]) -> Result<(), Error> {
    builder::check_all_columns(rows, header).map_err(Error::BadData)
}

/// Creates or replaces a table from decoded cells. The caller reserves the memory.
///
/// # Errors
/// Fails like [`upload_table`].
#[tricord_runtime::boxed_future]
pub async fn upload_cells(
    session: &CorrelationSession<'_>,
    name: &str,
    cells: UploadCells,
    dates: DateOptions,
    precondition: &Precondition,
) -> Result<TagTableSummary, Error> {
    check_name(name)?;
    let name = name.to_owned();
    let build = move || {
        let rows = (1..).zip(cells.rows).map(|(number, cells)| SheetRow { number, cells }).collect();
        let sheet = UploadSheet { unit: "row", header: cells.header, rows };
        let mut warnings = UploadWarnings::default();
        let table = builder::build_table(&name, sheet, &dates, &mut warnings);
        table.map(|table| (table, warnings.into_messages("row")))
    };
    let (table, warnings) = tricord_runtime::blocking(build).await.map_err(Error::BadData)?;
    store_table(session, table, warnings, precondition).await
}

/// Creates or replaces a table from a CSV, JSON or JSON lines file. `charset` is the encoding that the client
/// declared.
///
/// # Errors
/// [`Error::BadData`] if the file is invalid or ambiguous, exceeds a limit, or has a tag of another table.
#[tricord_runtime::boxed_future]
pub async fn upload_table(
    session: &CorrelationSession<'_>,
    name: &str,
    body: Bytes,
    charset: Option<String>,
    dates: DateOptions,
    precondition: &Precondition,
) -> Result<TagTableSummary, Error> {
    check_name(name)?;
    let memory = session.reserve_temporarily(estimate_parse_bytes(&body))?;
    let name = name.to_owned();
    // The closure owns the reservation, because parsing continues if the request is canceled.
    let (parsed, _memory) =
        tricord_runtime::blocking(move || (parse_table(&name, &body, charset.as_deref(), &dates), memory))
            .await;
    let (table, warnings) = parsed.map_err(Error::BadData)?;
    store_table(session, table, warnings, precondition).await
}

async fn store_table(
    session: &CorrelationSession<'_>,
    table: TagTable,
    warnings: Vec<String>,
    precondition: &Precondition,
) -> Result<TagTableSummary, Error> {
    let edit = async {
        check_other_tables(&table, &session.load_tag_tables().await?).map_err(Error::BadData)?;
        session.store_tag_table(&table).await
    };
    session.edit_tag_tables(&table.name, precondition, Box::pin(edit)).await?;

    warnings.into_iter().for_each(|warning| session.warn(warning));
    let summary = summarize(&table);
    // The table is stored, so a failed catalog lookup must not fail the request.
    if let Ok(catalog) = session.list_recent_resources(DAY_MS).await {
        let entries = catalog.value;
        let warning = tricord_runtime::blocking(move || describe_unmatched_keys(&table, &entries)).await;
        warning.into_iter().for_each(|warning| session.warn(warning));
    }
    Ok(summary)
}

/// Returns a warning about the keys that match none of `entries`, which reveals spellings such as `PROD` for
/// `prod`. A tenant without data gets no warning.
fn describe_unmatched_keys(table: &TagTable, entries: &[CatalogEntry]) -> Option<String> {
    let mut keys: BTreeSet<Vec<&str>> =
        table.rows.iter().map(|row| row.key.iter().map(String::as_str).collect()).collect();
    let key_count = keys.len();
    for entry in entries {
        let key: Vec<&str> = table.key_fields.iter().map(|field| field.value(&entry.resource)).collect();
        keys.remove(&key);
    }
    if entries.is_empty() || keys.is_empty() {
        return None;
    }
    let listed: Vec<String> =
        keys.iter().take(MAX_LISTED_KEYS).map(|key| text::quote(&key.join(", "))).collect();
    Some(format!(
        "no resource of the last 24 hours matches {} of {key_count} keys, such as {}; keys must be spelled \
         exactly as in /api/v1/resources, including case",
        keys.len(),
        listed.join(", ")
    ))
}

/// Returns the tenant's tables, sorted by name.
///
/// # Errors
/// [`Error::Unavailable`] if the shard with the tables is missing.
#[tricord_runtime::boxed_future]
pub async fn list_tables(session: &CorrelationSession<'_>) -> Result<Vec<TagTableSummary>, Error> {
    Ok(session.load_tag_tables().await?.iter().map(|table| summarize(table)).collect())
}

/// Renders a table, and returns it with its entity tag. Uploading the result reproduces the table.
///
/// # Errors
/// [`Error::NotFound`] if there is no such table.
#[tricord_runtime::boxed_future]
pub async fn export_table(
    session: &CorrelationSession<'_>,
    name: &str,
    format: ExportFormat,
) -> Result<(Vec<u8>, ETag), Error> {
    check_name(name)?;
    let tables = session.load_tag_tables().await?;
    let table = tables.into_iter().find(|table| table.name == name).ok_or_else(|| not_found(name))?;
    session.reserve(EXPORT_MEMORY_FACTOR * table.memory_bytes())?;
    let render = move || {
        let body = match format {
            ExportFormat::Json => json_format::write_json(&table),
            ExportFormat::Csv => csv_format::write_csv(&table),
        };
        body.map(|body| (body, table.etag()))
    };
    tricord_runtime::blocking(render).await.map_err(Error::Internal)
}

/// Deletes a table.
///
/// # Errors
/// [`Error::NotFound`] if there is no such table.
#[tricord_runtime::boxed_future]
pub async fn delete_table(
    session: &CorrelationSession<'_>,
    name: &str,
    precondition: &Precondition,
) -> Result<(), Error> {
    check_name(name)?;
    let edit = async { if session.remove_tag_table(name).await? { Ok(()) } else { Err(not_found(name)) } };
    session.edit_tag_tables(name, precondition, Box::pin(edit)).await
}

/// Fuzzing entry point. Parses an upload, and checks that the table survives an export in both formats.
#[doc(hidden)]
pub fn fuzz_tag_table(input: &[u8]) {
    let parse =
        |body: &[u8]| parse_table("table", body, None, &DateOptions::default()).map(|(table, _)| table);
    if let Ok(table) = parse(input) {
        for exported in [csv_format::write_csv(&table), json_format::write_json(&table)] {
            assert_eq!(exported.and_then(|body| parse(&body)).as_ref(), Ok(&table));
        }
    }
}

fn not_found(name: &str) -> Error {
    Error::NotFound(format!("tag table {name:?} does not exist"))
}

/// Checks a table name, which becomes part of the metric name `tag_NAME_info`.
fn check_name(name: &str) -> Result<(), Error> {
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
    if name.is_empty() || name.len() > MAX_NAME_BYTES || !name.bytes().all(is_valid) {
        return Err(Error::BadData(format!(
            "invalid table name {}: use 1 to {MAX_NAME_BYTES} letters, digits or underscores",
            text::quote(name)
        )));
    }
    Ok(())
}

/// Estimates the peak memory use of parsing `body`, which depends mostly on its number of cells and objects.
fn estimate_parse_bytes(body: &[u8]) -> u64 {
    let cost = |byte: &u8| -> u64 {
        match byte {
            b'{' => 768,
            b',' | b';' | b'\t' | b'|' | b'\n' | b'\r' | b'[' => 128,
            _ => 6,
        }
    };
    body.iter().map(cost).sum()
}

/// Parses a file in either format, and returns the table and the warnings.
fn parse_table(
    name: &str,
    body: &[u8],
    charset: Option<&str>,
    dates: &DateOptions,
) -> Result<(TagTable, Vec<String>), String> {
    let mut warnings = UploadWarnings::default();
    let content = text::decode(body, charset)?;
    let sheet = if json_format::is_json(&content) {
        json_format::read_json(&content)?
    } else {
        csv_format::read_csv(&content, &mut warnings)
            .map_err(|error| json_format::explain_leading_comment(&content).unwrap_or(error))?
    };
    let unit = sheet.unit;
    let table = builder::build_table(name, sheet, dates, &mut warnings)?;
    Ok((table, warnings.into_messages(unit)))
}

/// Checks that `table` can be stored next to the tenant's other tables.
fn check_other_tables(table: &TagTable, stored: &[Arc<TagTable>]) -> Result<(), String> {
    let others: Vec<&Arc<TagTable>> = stored.iter().filter(|other| other.name != table.name).collect();
    if others.len() >= MAX_TABLES {
        return Err(format!("the tenant has reached the limit of {MAX_TABLES} tag tables; delete a table"));
    }
    for other in &others {
        if let Some(tag) = table.tags.iter().find(|tag| other.tags.contains(tag)) {
            return Err(format!(
                "tag {tag:?} is already defined by table {:?}; rename the column or remove it from one table",
                other.name
            ));
        }
    }
    let bytes = table.memory_bytes() + others.iter().map(|other| other.memory_bytes()).sum::<u64>();
    if bytes > MAX_TENANT_BYTES {
        return Err(format!(
            "the tenant's tag tables would use {bytes} bytes of memory, which exceeds the limit of \
             {MAX_TENANT_BYTES}; remove rows, columns or tables"
        ));
    }
    Ok(())
}
