//! Renders a JSON response of `/api/v1/sql` as a table.

use anyhow::Result;
use serde_json::value::RawValue;
use tricord_api::Envelope;
use tricord_api::client::decode;
use tricord_api::types::sql::SqlResult;

use crate::table::{self, escape_control_chars};

/// Returns a table that is safe to print, and logs the warnings of the response.
pub(super) fn render_table(body: &[u8]) -> Result<String> {
    // Raw JSON keeps all digits of decimals.
    let Envelope { data, warnings, .. } = decode::<Envelope<SqlResult<Box<RawValue>>>>(body)?;
    warnings.iter().for_each(|warning| tracing::warn!("{}", escape_control_chars(warning)));
    if data.truncated {
        tracing::warn!("the table shows only the first {} rows; raise --limit to see more", data.rows.len());
    }
    let names: Vec<String> = data.columns.iter().map(|column| escape_control_chars(&column.name)).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut rows: Vec<Vec<String>> = Vec::new();
    for row in &data.rows {
        let cells: Vec<String> = row.iter().map(|value| cell_text(value)).collect();
        match cells.as_slice() {
            // The result of EXPLAIN has one operator per line.
            [plan_type, plan] if names == ["plan_type", "plan"] => {
                for (index, line) in plan.lines().enumerate() {
                    let label = if index == 0 { plan_type.as_str() } else { "" };
                    rows.push(vec![escape_control_chars(label), escape_control_chars(line)]);
                }
            }
            _ => rows.push(cells.iter().map(|cell| escape_control_chars(cell)).collect()),
        }
    }
    Ok(table::render(&names, &rows))
}

fn cell_text(value: &RawValue) -> String {
    match value.get() {
        "null" => "NULL".to_owned(),
        json => serde_json::from_str(json).unwrap_or_else(|_| json.to_owned()),
    }
}
