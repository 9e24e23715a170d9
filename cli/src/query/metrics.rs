//! Renders the results of PromQL and LogQL metric queries as tables.

use serde_json::json;
use tricord_api::client::LabelMap;
use tricord_api::client::prometheus::ResultSeries;

use crate::table;

pub(super) fn render_vector(vector: &[ResultSeries]) -> String {
    let mut rows = Vec::new();
    for sample in vector {
        let value = match (&sample.histogram, &sample.value) {
            (Some(point), _) => format!("histogram count {} sum {}", point.value.count, point.value.sum),
            (None, Some(point)) => point.value.clone(),
            (None, None) => "?".to_owned(),
        };
        rows.push(vec![format_series(&sample.metric), value]);
    }
    table::render(&["series", "value"], &rows)
}

pub(super) fn render_matrix(matrix: &[ResultSeries]) -> String {
    let mut rows = Vec::new();
    for series in matrix {
        for point in &series.values {
            rows.push(vec![format_series(&series.metric), point.seconds.to_string(), point.value.clone()]);
        }
    }
    table::render(&["series", "time", "value"], &rows)
}

/// Formats a series as `name{label="value"}`.
fn format_series(labels: &LabelMap) -> String {
    let name = labels.get("__name__").map_or("", String::as_str);
    let others = labels.iter().filter(|(label, _)| *label != "__name__");
    let others = others.map(|(label, value)| format!("{label}={}", json!(value))).collect::<Vec<_>>();

    if others.is_empty() && !name.is_empty() {
        name.to_owned()
    } else {
        format!("{name}{{{}}}", others.join(", "))
    }
}
