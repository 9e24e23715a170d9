//! Renders the results of PromQL and LogQL metric queries as tables.

use anyhow::{Result, bail};
use serde_json::Value;

use crate::cli::table;

/// Renders the `data` field of a query response as a table.
pub(super) fn render(data: &Value) -> Result<String> {
    let result = &data["result"];
    match data["resultType"].as_str() {
        Some("scalar" | "string") => Ok(format!("{}\n", format_value(result))),
        Some("vector") => {
            let rows = result.as_array().into_iter().flatten().map(|sample| {
                let point = if sample["histogram"].is_null() {
                    format_value(&sample["value"])
                } else {
                    format_histogram(sample)
                };
                vec![format_series(&sample["metric"]), point]
            });
            let rows = rows.collect::<Vec<_>>();
            Ok(if rows.is_empty() {
                "no results\n".to_owned()
            } else {
                table::render(&["series", "value"], &rows)
            })
        }
        Some("matrix") => {
            let mut rows = Vec::new();
            for series in result.as_array().into_iter().flatten() {
                for point in series["values"].as_array().into_iter().flatten() {
                    rows.push(vec![
                        format_series(&series["metric"]),
                        point[0].to_string(),
                        format_value(point),
                    ]);
                }
            }
            Ok(table::render(&["series", "time", "value"], &rows))
        }
        other => bail!("the response has the unknown result type {other:?}"),
    }
}

fn format_value(point: &Value) -> String {
    point[1].as_str().unwrap_or("?").to_owned()
}

fn format_histogram(sample: &Value) -> String {
    let field = |name: &str| sample["histogram"][1][name].as_str().unwrap_or("?").to_owned();
    format!("histogram count {} sum {}", field("count"), field("sum"))
}

/// Formats a series as `name{label="value"}`.
fn format_series(metric: &Value) -> String {
    let Some(labels) = metric.as_object() else { return "{}".to_owned() };
    let name = labels.get("__name__").and_then(Value::as_str).unwrap_or_default();
    let others = labels.iter().filter(|(label, _)| *label != "__name__");
    let others = others.map(|(label, value)| format!("{label}={value}")).collect::<Vec<_>>();
    if others.is_empty() && !name.is_empty() {
        name.to_owned()
    } else {
        format!("{name}{{{}}}", others.join(", "))
    }
}
