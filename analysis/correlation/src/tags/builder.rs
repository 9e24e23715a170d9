//! Validates the cells of an upload and builds a table from them. The result does not depend on the order of
//! the rows or columns, or on the file format.

use std::collections::BTreeMap;

use tricord_engine::tags::table::{TagRow, TagTable};

use super::columns::{ColumnRole, KEY_COLUMNS};
use super::dates::{DAY_MS, DateOptions};
use super::text::{normalize_line_endings, quote, trim};

const MAX_ROWS: usize = 100_000;
const MAX_COLUMNS: usize = 64;
const MAX_CELLS: usize = 1_000_000;
const MAX_CELL_BYTES: usize = 1024;
const MAX_TAG_NAME_BYTES: usize = 64;
/// The number of rows that one warning lists.
const MAX_LISTED_ROWS: usize = 5;

/// The header and rows of an upload, before validation.
pub(super) struct UploadSheet {
    /// The word for a row in messages: "line" or "row".
    pub(super) unit: &'static str,
    pub(super) header: Vec<String>,
    pub(super) rows: Vec<SheetRow>,
}

/// One row of an upload. It may have fewer cells than the header.
pub(super) struct SheetRow {
    /// The position in the file, starting at 1.
    pub(super) number: usize,
    pub(super) cells: Vec<String>,
}

impl SheetRow {
    pub(super) fn cell(&self, index: usize) -> &str {
        self.cells.get(index).map_or("", |cell| trim(cell))
    }
}

/// The numbers of the rows that each warning applies to.
#[derive(Default)]
pub(super) struct UploadWarnings(BTreeMap<&'static str, Vec<usize>>);

impl UploadWarnings {
    pub(super) fn add(&mut self, warning: &'static str, number: usize) {
        self.0.entry(warning).or_default().push(number);
    }

    pub(super) fn into_messages(self, unit: &str) -> Vec<String> {
        let describe = |(warning, mut numbers): (&str, Vec<usize>)| {
            numbers.sort_unstable();
            let listed: Vec<String> = numbers.iter().take(MAX_LISTED_ROWS).map(usize::to_string).collect();
            let plural = if numbers.len() > 1 { "s" } else { "" };
            let others = match numbers.len() - listed.len() {
                0 => String::new(),
                count => format!(" and {count} more"),
            };
            format!("{unit}{plural} {}{others}: {warning}", listed.join(", "))
        };
        self.0.into_iter().map(describe).collect()
    }
}

/// Checks the dimensions of a table. Validity columns do not count toward the number of cells.
fn check_size(rows: usize, header: &[String]) -> Result<(), String> {
    let is_counted = |name: &&String| {
        matches!(ColumnRole::from_header(name), Some(ColumnRole::Key(_) | ColumnRole::Tag(_)))
    };
    let columns = header.iter().filter(is_counted).count();
    let sizes = [
        (rows, MAX_ROWS, "rows"),
        (columns, MAX_COLUMNS, "columns"),
        (rows.saturating_mul(columns), MAX_CELLS, "cells"),
    ];
    match sizes.into_iter().find(|(count, limit, _)| count > limit) {
        Some((count, limit, noun)) => {
            Err(format!("the table has {count} {noun}, which exceeds the limit of {limit}"))
        }
        None => Ok(()),
    }
}

/// Checks the dimensions of a file in which every column has a cell in every row, even if it has no name.
pub(super) fn check_all_columns(rows: usize, header: &[String]) -> Result<(), String> {
    // Two more columns may hold the validity interval.
    if header.len() > MAX_COLUMNS + 2 {
        return Err(format!(
            "the table has {} columns, which exceeds the limit of {MAX_COLUMNS}",
            header.len()
        ));
    }
    check_size(rows, header)
}

pub(super) fn build_table(
    name: &str,
    sheet: UploadSheet,
    dates: &DateOptions,
    warnings: &mut UploadWarnings,
) -> Result<TagTable, String> {
    let UploadSheet { unit, header, rows } = sheet;
    if rows.is_empty() {
        return Err("the table has no rows; with curl, send a file with -T or --data-binary".to_owned());
    }
    check_size(rows.len(), &header)?;
    let columns = assign_roles(&header)?;
    let mut table =
        TagTable { name: name.to_owned(), key_fields: Vec::new(), tags: Vec::new(), rows: Vec::new() };
    let mut date_cells = Vec::new();
    for (role, index) in &columns {
        match role {
            ColumnRole::Key(field) => table.key_fields.push(*field),
            ColumnRole::Tag(tag) => table.tags.push(tag.clone()),
            ColumnRole::ValidFrom | ColumnRole::ValidTo => {
                date_cells.extend(rows.iter().map(|row| row.cell(*index)));
            }
        }
    }
    if table.key_fields.is_empty() || table.tags.is_empty() {
        return Err(format!("a table needs a key column ({KEY_COLUMNS}) and at least one tag column"));
    }
    let dates = dates.with_inferred_order(&date_cells);
    let mut numbered = Vec::with_capacity(rows.len());
    for row in &rows {
        match build_row(row, &columns, &dates).map_err(|reason| format!("{unit} {}: {reason}", row.number))? {
            Some(built) => numbered.push((built, row.number)),
            None => warnings.add("skipped because all tags are empty", row.number),
        }
    }
    if numbered.is_empty() {
        return Err("the table has no row with a tag value".to_owned());
    }
    table.rows = sort_rows(numbered, unit, warnings)?;
    Ok(table)
}

/// Returns the column index of each role. Columns without a header are ignored.
fn assign_roles(header: &[String]) -> Result<BTreeMap<ColumnRole, usize>, String> {
    let mut columns = BTreeMap::new();
    for (index, name) in header.iter().enumerate().filter(|(_, name)| !name.is_empty()) {
        let role = ColumnRole::from_header(name)
            .ok_or_else(|| format!("column {} needs a name with ASCII letters or digits", quote(name)))?;
        if matches!(&role, ColumnRole::Tag(tag) if tag.len() > MAX_TAG_NAME_BYTES) {
            return Err(format!("the name of column {} exceeds {MAX_TAG_NAME_BYTES} bytes", quote(name)));
        }
        if let Some(other) = columns.insert(role.clone(), index) {
            return Err(format!(
                "columns {} and {} both mean {}; rename or remove one of them",
                quote(&header[other]),
                quote(name),
                role.header()
            ));
        }
    }
    Ok(columns)
}

/// Returns `None` for a row that assigns no tag, such as a footnote.
fn build_row(
    row: &SheetRow,
    columns: &BTreeMap<ColumnRole, usize>,
    dates: &DateOptions,
) -> Result<Option<TagRow>, String> {
    if !columns.iter().any(|(role, index)| matches!(role, ColumnRole::Tag(_)) && !row.cell(*index).is_empty())
    {
        return Ok(None);
    }
    let mut built =
        TagRow { key: Vec::new(), values: Vec::new(), valid_from_ms: i64::MIN, valid_to_ms: i64::MAX };
    for (role, index) in columns {
        let cell = row.cell(*index);
        let describe = |reason: String| format!("{} {} {reason}", role.header(), quote(cell));
        match role {
            ColumnRole::Key(_) => built.key.push(check_value(cell).map_err(describe)?),
            ColumnRole::Tag(_) => built.values.push(check_value(cell).map_err(describe)?),
            ColumnRole::ValidFrom => {
                built.valid_from_ms = dates.parse_time(cell).map_err(describe)?.unwrap_or(i64::MIN);
            }
            ColumnRole::ValidTo => {
                built.valid_to_ms = dates.parse_time(cell).map_err(describe)?.unwrap_or(i64::MAX);
            }
        }
    }
    if built.key.iter().all(String::is_empty) {
        return Err("the key is empty; fill it in or remove the row".to_owned());
    }
    if built.valid_from_ms >= built.valid_to_ms {
        return Err("valid_from must be before valid_to, which is exclusive".to_owned());
    }
    Ok(Some(built))
}

fn check_value(cell: &str) -> Result<String, String> {
    if cell.len() > MAX_CELL_BYTES {
        return Err(format!("has {} bytes, which exceeds the limit of {MAX_CELL_BYTES}", cell.len()));
    }
    if cell.contains(|c: char| c.is_ascii_control() && !c.is_ascii_whitespace()) {
        return Err("contains a control character".to_owned());
    }
    Ok(normalize_line_endings(cell))
}

/// Sorts rows by key and time, removes duplicates, and rejects overlapping intervals.
fn sort_rows(
    mut numbered: Vec<(TagRow, usize)>,
    unit: &str,
    warnings: &mut UploadWarnings,
) -> Result<Vec<TagRow>, String> {
    numbered.sort_by(|(a, _), (b, _)| a.key.cmp(&b.key).then(a.valid_from_ms.cmp(&b.valid_from_ms)));
    let (mut rows, mut previous_number) = (Vec::<TagRow>::with_capacity(numbered.len()), 0);
    for (row, number) in numbered {
        if let Some(previous) = rows.last().filter(|previous| previous.key == row.key) {
            if *previous == row {
                warnings.add("skipped as a duplicate of another row", number);
                continue;
            }
            if row.valid_from_ms < previous.valid_to_ms {
                return Err(format!(
                    "{unit}s {previous_number} and {number} have the key {} and overlapping validity \
                     intervals; set valid_from and valid_to so that only one applies at a time",
                    quote(&row.key.join(", "))
                ));
            }
            if row.valid_from_ms.abs_diff(previous.valid_to_ms) == DAY_MS.unsigned_abs() {
                let warning = "valid_to is exclusive, so the key has no tags for one day until its next row";
                warnings.add(warning, previous_number);
            }
        }
        rows.push(row);
        previous_number = number;
    }
    Ok(rows)
}
