//! Reads tag tables from CSV as spreadsheets save it, and writes CSV that they can open safely.
//!
//! As in a spreadsheet, a leading apostrophe marks a cell as literal text. The writer adds it to cells that a
//! spreadsheet would evaluate or that the reader would not take literally, and the reader removes it again.

use csv::{QuoteStyle, ReaderBuilder, WriterBuilder};
use tricord_engine::tags::table::TagTable;

use super::builder::{SheetRow, UploadSheet, UploadWarnings};
use super::columns::{ColumnRole, KEY_COLUMNS, export_cells, export_header, is_key_header};
use super::text::{quote, trim};

const DELIMITERS: [u8; 4] = [b',', b';', b'\t', b'|'];
/// The header must be among this many non-blank rows at the start of the file.
const MAX_HEADER_ROWS: usize = 50;
/// The last record of every input. It is missing from the output if a quoted cell is never closed.
const END_MARKER: &str = "\0";
/// The labels of a totals row, in lowercase.
const TOTALS_LABELS: [&str; 11] = [
    "total",
    "totals",
    "subtotal",
    "sum",
    "summe",
    "gesamt",
    "gesamtergebnis",
    "ergebnis",
    "totale",
    "totaal",
    "合计",
];
/// The cell values of formulas that have failed.
const FORMULA_ERRORS: [&str; 7] = ["#N/A", "#REF!", "#VALUE!", "#NAME?", "#DIV/0!", "#NUM!", "#NULL!"];

pub(super) fn read_csv(text: &str, warnings: &mut UploadWarnings) -> Result<UploadSheet, String> {
    let (declared, text) = split_delimiter_line(text);
    let input = format!("{text}\n{END_MARKER}");
    let (delimiter, header_index) = find_header(&input, declared)?;
    let mut records = read_records(&input, delimiter, usize::MAX)?;
    if let Some(last) = records.pop().filter(|last| last.cells != [END_MARKER]) {
        return Err(format!("line {}: a quoted cell has no closing quote", last.number));
    }
    let mut records = records.into_iter();
    for title in records.by_ref().take(header_index) {
        warnings.add("skipped because the header is further down", title.number);
    }
    let header = records.next().map(|record| record.cells).unwrap_or_default();
    let keys: Vec<usize> = (0..header.len()).filter(|index| is_key_header(&header[*index])).collect();
    let mut rows = Vec::new();
    for record in records.filter(|record| record.cells != header) {
        let number = record.number;
        if is_totals_row(&record, &keys) {
            warnings.add("skipped as a totals row; if this is a name, write ' before it", number);
            continue;
        }
        if rows.is_empty()
            && let Some(cell) = keys.iter().map(|index| record.cell(*index)).find(|cell| is_header_cell(cell))
        {
            return Err(format!(
                "line {number} looks like a second header; remove the lines above the real header, or write \
                 ' before {} if it is a name",
                quote(cell)
            ));
        }
        let cells = read_cells(record.cells, &header).map_err(|reason| format!("line {number}: {reason}"))?;
        rows.push(SheetRow { number, cells });
    }
    Ok(UploadSheet { unit: "line", header, rows })
}

/// Returns the delimiter in Excel's optional first line `sep=;`, and the text without that declaration. The
/// line break stays, which preserves the line numbers.
fn split_delimiter_line(text: &str) -> (Option<u8>, &str) {
    let first_line = text.lines().next().unwrap_or_default();
    match first_line.trim_start_matches('"').as_bytes() {
        [b's' | b'S', b'e' | b'E', b'p' | b'P', b'=', delimiter, ..] if delimiter.is_ascii() => {
            (Some(*delimiter), &text[first_line.len()..])
        }
        _ => (None, text),
    }
}

/// Returns up to `limit` non-blank records, with trimmed cells and without trailing empty cells.
fn read_records(input: &str, delimiter: u8, limit: usize) -> Result<Vec<SheetRow>, String> {
    let mut reader = ReaderBuilder::new()
        .has_headers(false)
        .flexible(true)
        .delimiter(delimiter)
        .from_reader(input.as_bytes());
    let mut rows = Vec::new();
    for record in reader.records() {
        let record = record.map_err(|error| format!("invalid CSV: {error}"))?;
        let mut cells: Vec<String> = record.iter().map(|cell| trim(cell).to_owned()).collect();
        cells.truncate(cells.iter().rposition(|cell| !cell.is_empty()).map_or(0, |last| last + 1));
        // A record's position is before the empty lines that precede it.
        let number = record.position().map_or(0, |position| {
            let rest = input.as_bytes().get(position.byte() as usize..).unwrap_or_default();
            position.line() as usize + rest.iter().take_while(|byte| **byte == b'\n').count()
        });
        if !cells.is_empty() {
            rows.push(SheetRow { number, cells });
        }
        if rows.len() == limit {
            break;
        }
    }
    Ok(rows)
}

/// Returns the delimiter and the index of the header among the non-blank records. The header is the first of
/// the widest records that name a key column, preferring those that are followed by a row of several cells.
/// A first record that also names a validity column, as in an export, is always the header.
fn find_header(input: &str, declared: Option<u8>) -> Result<(u8, usize), String> {
    let (mut best, mut best_score) = (None, (false, 0));
    for delimiter in declared.map_or(DELIMITERS.to_vec(), |delimiter| vec![delimiter]) {
        let records = read_records(input, delimiter, MAX_HEADER_ROWS)?;
        for (index, record) in records.iter().enumerate() {
            let width = record.cells.iter().filter(|cell| !cell.is_empty()).count();
            let score = (records[index + 1..].iter().any(|next| next.cells.len() > 1), width);
            if width < 2 || !record.cells.iter().any(|cell| is_header_cell(cell)) {
                continue;
            }
            let mut roles = record.cells.iter().filter_map(|cell| ColumnRole::from_header(cell));
            if index == 0 && roles.any(|role| matches!(role, ColumnRole::ValidFrom | ColumnRole::ValidTo)) {
                return Ok((delimiter, 0));
            }
            if score > best_score {
                (best, best_score) = (Some((delimiter, index)), score);
            }
        }
    }
    best.ok_or_else(|| {
        format!(
            "found no header in the first {MAX_HEADER_ROWS} rows; a header has a key column ({KEY_COLUMNS}) \
             and at least one tag column, separated by commas, semicolons, tabs or |"
        )
    })
}

/// Returns whether a cell names a key column. A caption above the table, such as "Environment:", does not.
fn is_header_cell(cell: &str) -> bool {
    !cell.starts_with('\'') && !cell.ends_with(':') && is_key_header(cell)
}

/// Returns whether a row's key is a totals label, or whether it has such a label and no key.
fn is_totals_row(row: &SheetRow, keys: &[usize]) -> bool {
    if keys.iter().all(|index| row.cell(*index).is_empty()) {
        row.cells.iter().any(|cell| is_totals_label(cell))
    } else {
        keys.iter().any(|index| is_totals_label(row.cell(*index)))
    }
}

/// Matches "Total", "Grand total:" and "Total (12)", but not a name such as "total-price".
fn is_totals_label(cell: &str) -> bool {
    let is_label = |word: &str| TOTALS_LABELS.iter().any(|label| label.eq_ignore_ascii_case(word));
    let is_caption = || cell.contains(' ') && cell.split([' ', ':']).any(is_label);
    !cell.starts_with('\'') && (is_label(cell.trim_end_matches(':')) || is_caption())
}

fn read_cells(cells: Vec<String>, header: &[String]) -> Result<Vec<String>, String> {
    let read_cell = |(index, cell): (usize, String)| {
        if !cell.is_empty() && header.get(index).is_none_or(String::is_empty) {
            return Err(format!(
                "{} is in column {}, which has no header; name the column, or quote cells that contain \
                 the delimiter",
                quote(&cell),
                index + 1
            ));
        }
        if FORMULA_ERRORS.contains(&cell.as_str()) {
            return Err(format!(
                "column {} has the spreadsheet error {cell}; fix or clear the cell",
                index + 1
            ));
        }
        Ok(unescape(&cell).to_owned())
    };
    cells.into_iter().enumerate().map(read_cell).collect()
}

/// Returns whether a spreadsheet would evaluate a cell that has no leading whitespace.
#[must_use]
pub fn is_formula(cell: &str) -> bool {
    // Some spreadsheets also evaluate the full-width forms of these operators.
    cell.starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠'])
}

/// Returns whether a cell must be marked as literal text.
fn needs_escape(cell: &str, is_key: bool) -> bool {
    is_formula(cell)
        || cell.starts_with('\'')
        || FORMULA_ERRORS.contains(&cell)
        || is_key && (is_totals_label(cell) || is_key_header(cell))
}

/// Removes the apostrophe before literal text, or the `="…"` that preserves leading zeros in Excel.
fn unescape(cell: &str) -> &str {
    let literal = cell.strip_prefix('\'').filter(|rest| needs_escape(rest, true));
    literal.or_else(|| cell.strip_prefix("=\"")?.strip_suffix('"')).unwrap_or(cell)
}

pub(super) fn write_csv(table: &TagTable) -> Result<Vec<u8>, String> {
    let mut writer = WriterBuilder::new().quote_style(QuoteStyle::Always).from_writer(Vec::new());
    writer.write_record(export_header(table)).map_err(|error| error.to_string())?;
    for row in &table.rows {
        let escape = |(index, cell): (usize, String)| {
            if needs_escape(&cell, index < row.key.len()) { format!("'{cell}") } else { cell }
        };
        let cells = export_cells(row).into_iter().enumerate().map(escape);
        writer.write_record(cells).map_err(|error| error.to_string())?;
    }
    let bytes = writer.into_inner().map_err(|error| error.to_string())?;
    // Without a byte order mark, Excel does not read the file as UTF-8.
    Ok(if bytes.is_ascii() { bytes } else { ["\u{feff}".as_bytes(), bytes.as_slice()].concat() })
}
