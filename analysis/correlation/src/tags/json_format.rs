//! Reads and writes tag tables as JSON, with one object per row.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Serialize, Serializer};
use serde_json::Value;
use tricord_api::types::tags::TagTableExport;
use tricord_engine::tags::table::TagTable;

use super::builder::{SheetRow, UploadSheet, check_all_columns};
use super::columns::{export_cells, export_header};
use super::summarize;
use super::text::quote;

/// Returns whether `text` starts like an object or an array of objects. A CSV title may start with `[`.
pub(super) fn is_json(text: &str) -> bool {
    let mut characters = text.chars().filter(|c| !c.is_whitespace());
    matches!((characters.next(), characters.next()), (Some('{'), _) | (Some('['), Some('{' | '[' | ']')))
}

/// Returns an error message if `text` is JSON after a comment.
pub(super) fn explain_leading_comment(text: &str) -> Option<String> {
    let mut rest = text.trim_start();
    while rest.starts_with(['#', '/']) {
        let end = if rest.starts_with("/*") { "*/" } else { "\n" };
        rest = rest.split_once(end)?.1.trim_start();
    }
    is_json(rest)
        .then(|| "JSON does not allow comments; remove the comment at the start of the file".to_owned())
}

/// Reads an array of rows, an object with that array in `rows`, a response with that object in `data`, or JSON
/// lines.
pub(super) fn read_json(text: &str) -> Result<UploadSheet, String> {
    const EXPECTED: &str = r#"expected an array of objects, such as [{"service": "cart", "team": "shop"}], or one object per line"#;
    let mut documents: Vec<Value> = Vec::new();
    for document in serde_json::Deserializer::from_str(text).into_iter::<Value>() {
        let document = document.map_err(|error| format!("invalid JSON: {error}"))?;
        if !documents.is_empty() && !document.is_object() {
            return Err(EXPECTED.to_owned());
        }
        documents.push(document);
    }
    let array = match documents.as_slice() {
        [document] => {
            let content = document.get("data").unwrap_or(document);
            content.get("rows").unwrap_or(content).as_array()
        }
        _ => None,
    };
    let objects: Option<Vec<_>> = array.unwrap_or(&documents).iter().map(Value::as_object).collect();
    let objects = objects.ok_or(EXPECTED)?;
    let names: BTreeSet<&String> = objects.iter().flat_map(|object| object.keys()).collect();
    let header: Vec<String> = names.into_iter().cloned().collect();
    check_all_columns(objects.len(), &header)?;
    let mut rows = Vec::with_capacity(objects.len());
    for (number, object) in (1..).zip(objects) {
        let read_cell = |name: &String| match object.get(name) {
            None | Some(Value::Null) => Ok(String::new()),
            Some(Value::String(text)) => Ok(text.clone()),
            Some(Value::Array(_) | Value::Object(_)) => {
                Err(format!("row {number}: field {} must be a string, number, boolean or null", quote(name)))
            }
            Some(scalar) => Ok(scalar.to_string()),
        };
        rows.push(SheetRow { number, cells: header.iter().map(read_cell).collect::<Result<_, _>>()? });
    }
    Ok(UploadSheet { unit: "row", header, rows })
}

/// Serializes the rows of a table one at a time.
#[derive(Serialize)]
struct ExportedRows<'a>(#[serde(serialize_with = "serialize_rows")] &'a TagTable);

fn serialize_rows<S: Serializer>(table: &&TagTable, serializer: S) -> Result<S::Ok, S::Error> {
    let header = export_header(table);
    let objects =
        table.rows.iter().map(|row| header.iter().zip(export_cells(row)).collect::<BTreeMap<_, _>>());
    serializer.collect_seq(objects)
}

pub(super) fn write_json(table: &TagTable) -> Result<Vec<u8>, String> {
    serde_json::to_vec(&TagTableExport { summary: summarize(table), rows: ExportedRows(table) })
        .map_err(|error| error.to_string())
}
