//! Table formatting, and all output to stdout.

use std::io::Write;

use anyhow::{Context, Result};
pub(crate) use tricord_view::bytes;
use tricord_view::noun;

/// Writes text to stdout. A closed pipe, as with `| head`, is not an error.
pub(crate) fn print(text: &str) -> Result<()> {
    write(text).map(|_| ())
}

/// Writes text to stdout. Returns false if the reader has closed the pipe.
pub(crate) fn write(text: &str) -> Result<bool> {
    let mut out = std::io::stdout().lock();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(error).context("cannot write to stdout"),
    }
}

/// Formats a count with its noun: `1 shard`, `2 replicas`, `3 processes`.
pub(crate) fn many(count: u64, thing: &str) -> String {
    format!("{count} {}", noun(count == 1, thing))
}

/// Renders a table with a header row and aligned columns.
pub(crate) fn render(heads: &[&str], rows: &[Vec<String>]) -> String {
    let heads = heads.iter().map(|head| (*head).to_owned()).collect::<Vec<_>>();
    let lines = std::iter::once(&heads).chain(rows);
    let mut widths = vec![0; heads.len()];
    for line in lines.clone() {
        for (width, cell) in widths.iter_mut().zip(line) {
            *width = (*width).max(cell.chars().count());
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
