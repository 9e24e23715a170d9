//! Table formatting, and all output to stdout.

use std::io::Write;

use anyhow::{Context, Result};
pub use tricord_cluster_status::format_bytes;
use tricord_cluster_status::pluralize;

/// A longer cell is printed in full, but does not widen its column further.
const MAX_COLUMN_WIDTH: usize = 1000;

/// Writes text to stdout. A closed pipe, as with `| head`, is not an error.
pub fn print(text: &str) -> Result<()> {
    try_print(text).map(|_| ())
}

/// Writes text to stdout. Returns false if the reader has closed the pipe.
pub fn try_print(text: &str) -> Result<bool> {
    try_write(text.as_bytes())
}

/// Writes bytes to stdout. Returns false if the reader has closed the pipe.
pub(crate) fn try_write(bytes: &[u8]) -> Result<bool> {
    let mut out = std::io::stdout().lock();
    match out.write_all(bytes).and_then(|()| out.flush()) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(error).context("cannot write to stdout"),
    }
}

/// Replaces control characters with `\uXXXX`, which keeps the meaning of a string literal in a query.
pub(crate) fn escape_control_chars(text: &str) -> String {
    let escape = |c: char| if c.is_control() { format!("\\u{:04x}", u32::from(c)) } else { c.to_string() };
    text.chars().map(escape).collect()
}

/// Escapes the control characters of a field that may be absent.
pub(crate) fn escape_optional(text: &Option<String>) -> String {
    escape_control_chars(text.as_deref().unwrap_or_default())
}

/// Returns the name that the API uses for a variant of an enum.
pub(crate) fn variant_name(variant: &impl serde::Serialize) -> String {
    serde_json::json!(variant).as_str().unwrap_or_default().to_owned()
}

/// Formats a count with its noun: `1 shard`, `2 replicas`, `3 processes`.
pub fn format_count(count: u64, singular: &str) -> String {
    format!("{count} {}", pluralize(count == 1, singular))
}

/// Renders a table with a header row and aligned columns.
pub fn render(headers: &[&str], rows: &[Vec<String>]) -> String {
    let headers = headers.iter().map(|header| (*header).to_owned()).collect::<Vec<_>>();
    let lines = std::iter::once(&headers).chain(rows);
    let mut widths = vec![0; headers.len()];
    for line in lines.clone() {
        for (width, cell) in widths.iter_mut().zip(line) {
            *width = (*width).max(cell.chars().count().min(MAX_COLUMN_WIDTH));
        }
    }
    let mut text = String::new();
    for line in lines {
        let cells = line.iter().zip(&widths).map(|(cell, width)| format!("{cell:width$}"));
        text.push_str(cells.collect::<Vec<_>>().join("  ").trim_end());
        text.push('\n');
    }
    text
}
