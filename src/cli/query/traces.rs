//! Prepares TraceQL queries for `tricord query` and renders their results: traces with their matching spans,
//! or metric series.

use anyhow::{Context, Result};
use serde_json::Value;
use tricord_model::format_timestamp;
use tricord_traceql::ast::{Attribute, Body, Intrinsic, Stage};
use tricord_traceql::parse;
use tricord_traceql::spans::{SERVICE_NAME, service_name};
use tricord_traceql::value::format_duration;

use crate::cli::logs::lines::strip_control_chars;
use crate::cli::table;

/// Returns whether a query is a TraceQL metric query and not a trace search.
pub(super) fn is_metric_query(query: &str) -> bool {
    parse(query).is_ok_and(|query| matches!(query.body, Body::Series(_)))
}

/// Appends a `select` of the span name and service name to a search. An invalid query is returned unchanged,
/// so that the server reports the error.
pub(super) fn with_span_names(text: &str) -> String {
    let Ok(mut query) = parse(text) else { return text.to_owned() };
    let Body::Spans(stages) = &mut query.body else { return text.to_owned() };
    stages.push(Stage::Select(vec![Attribute::Intrinsic(Intrinsic::Name), service_name()]));
    query.to_string()
}

/// Renders the response to a search or a metric query.
pub(super) fn render(response: &Value) -> Result<String> {
    if let Some(traces) = response["traces"].as_array() {
        return Ok(if traces.is_empty() {
            "no results\n".to_owned()
        } else {
            traces.iter().map(render_trace).collect()
        });
    }
    let series = response["series"].as_array().context("the response contains neither traces nor series")?;
    let is_instant = series.iter().any(|series| !series["value"].is_null());
    let mut rows = Vec::new();
    for entry in series {
        let labels = format_labels(&entry["labels"]);
        if is_instant {
            rows.push(vec![labels, entry["value"].to_string()]);
            continue;
        }
        for sample in entry["samples"].as_array().into_iter().flatten() {
            let time = sample["timestampMs"].as_str().and_then(|ms| ms.parse().ok()).map(format_timestamp);
            rows.push(vec![labels.clone(), time.unwrap_or_default(), sample["value"].to_string()]);
        }
    }
    let headers: &[&str] = if is_instant { &["series", "value"] } else { &["series", "time", "value"] };
    Ok(if rows.is_empty() { "no results\n".to_owned() } else { table::render(headers, &rows) })
}

/// Renders a summary line for a trace, followed by its matching spans.
fn render_trace(trace: &Value) -> String {
    let start = jiff::Timestamp::from_nanosecond(parse_integer(&trace["startTimeUnixNano"]).into());
    let duration = match trace["durationMs"].as_i64().unwrap_or(0) {
        0 => "<1ms".to_owned(),
        ms => format_rounded_duration(ms.saturating_mul(1_000_000)),
    };
    let root = qualified_name(as_str(&trace["rootServiceName"]), as_str(&trace["rootTraceName"]));
    let services = || trace["serviceStats"].as_object().into_iter().flat_map(|services| services.values());
    let sum = |name: &str| services().filter_map(|service| service[name].as_u64()).sum::<u64>();
    let errors = match sum("errorCount") {
        0 => String::new(),
        errors => format!(", {}", table::format_count(errors, "error")),
    };
    let (id, spans) = (as_str(&trace["traceID"]), table::format_count(sum("spanCount"), "span"));
    let mut out = format!("{:.3}  {id}  {duration}  {root}  {spans}{errors}\n", start.unwrap_or_default());
    for set in trace["spanSets"].as_array().into_iter().flatten() {
        let attributes = format_attributes(&set["attributes"]);
        if !attributes.is_empty() {
            out.push_str(&format!("    {}\n", attributes.join("  ")));
        }
        let spans = set["spans"].as_array().map_or(&[][..], Vec::as_slice);
        out.extend(spans.iter().map(render_span));
        match set["matched"].as_u64().unwrap_or(0).saturating_sub(spans.len() as u64) {
            0 => {}
            omitted => out.push_str(&format!("      and {omitted} more\n")),
        }
    }
    out
}

fn render_span(span: &Value) -> String {
    let is_service = |attribute: &&Value| attribute["key"] == SERVICE_NAME;
    let service = span["attributes"].as_array().into_iter().flatten().find(is_service);
    let name = qualified_name(
        service.map_or("", |service| as_str(&service["value"]["stringValue"])),
        as_str(&span["name"]),
    );
    let mut parts = vec![format_rounded_duration(parse_integer(&span["durationNanos"])), name];
    parts.extend(format_attributes(&span["attributes"]));
    format!("      {}\n", parts.join("  "))
}

/// Formats a duration with three significant digits.
fn format_rounded_duration(nanos: i64) -> String {
    let unit = 10_i64.pow(nanos.checked_ilog10().unwrap_or(0).saturating_sub(2));
    format_duration((nanos.saturating_add(unit / 2)) / unit * unit)
}

/// Formats a span name as `service: name`.
fn qualified_name(service: &str, name: &str) -> String {
    let parts = [service, name].map(strip_control_chars);
    parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(": ")
}

fn as_str(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Parses an integer that is encoded as a JSON string.
fn parse_integer(value: &Value) -> i64 {
    as_str(value).parse().unwrap_or(0)
}

/// Returns the value of an attribute, which is the only field of its `AnyValue`.
fn attribute_value(attribute: &Value) -> String {
    let value = attribute["value"].as_object().and_then(|value| value.values().next());
    match value {
        Some(Value::String(text)) => strip_control_chars(text),
        Some(other) => strip_control_chars(&other.to_string()),
        None => String::new(),
    }
}

/// Formats attributes as `key=value`. Omits the service name, which is printed before the span name.
fn format_attributes(list: &Value) -> Vec<String> {
    let attributes = list.as_array().into_iter().flatten();
    let others = attributes.filter(|attribute| attribute["key"] != SERVICE_NAME);
    others
        .map(|attribute| {
            format!("{}={}", strip_control_chars(as_str(&attribute["key"])), attribute_value(attribute))
        })
        .collect()
}

/// Formats labels as `{name="value"}`, or as the function name if `__name__` is the only label.
fn format_labels(list: &Value) -> String {
    let labels = list.as_array().into_iter().flatten();
    let (names, others): (Vec<_>, Vec<_>) = labels.partition(|label| label["key"] == "__name__");
    match (names.first(), others.is_empty()) {
        (Some(name), true) => attribute_value(name),
        _ => {
            let label = |label: &&Value| {
                format!("{}={:?}", strip_control_chars(as_str(&label["key"])), attribute_value(label))
            };
            format!("{{{}}}", others.iter().map(label).collect::<Vec<_>>().join(", "))
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn selects_span_and_service_names() {
        for (query, expected, is_metric) in [
            ("{}", "{ true } | select(name, resource.service.name)", false),
            (
                "{ status = error } | by(name) with(most_recent=true)",
                "{ status = error } | by(name) | select(name, resource.service.name) with(most_recent=true)",
                false,
            ),
            ("{} | rate()", "{} | rate()", true),
            ("{ status = }", "{ status = }", false),
        ] {
            assert_eq!(
                (with_span_names(query).as_str(), is_metric_query(query)),
                (expected, is_metric),
                "{query}"
            );
        }
    }

    #[test]
    fn renders_traces_with_matching_spans() {
        let attribute = |key: &str, value: &str| json!({ "key": key, "value": { "stringValue": value } });
        let span = json!({
            "spanID": "01", "name": "charge", "startTimeUnixNano": "1", "durationNanos": "1504999",
            "attributes": [attribute("service.name", "pay\u{1b}[31m"), attribute("status", "error")],
        });
        let count = json!({ "key": "count()", "value": { "intValue": "7" } });
        let trace = json!({
            "traceID": "ab", "rootServiceName": "web", "rootTraceName": "POST /", "durationMs": 1200,
            "startTimeUnixNano": "1777629600000000000",
            "serviceStats": { "web": { "spanCount": 9, "errorCount": 0 }, "pay": { "spanCount": 3, "errorCount": 1 } },
            "spanSets": [{ "spans": [span], "matched": 7, "attributes": [count] }],
        });
        let expected = "2026-05-01T10:00:00.000Z  ab  1.2s  web: POST /  12 spans, 1 error\n    count()=7\n\
                        \u{20}     1.5ms  pay: charge  status=error\n      and 6 more\n";
        assert_eq!(render(&json!({ "traces": [trace], "metrics": {} })).unwrap(), expected);
        assert_eq!(render(&json!({ "traces": [], "metrics": {} })).unwrap(), "no results\n");
        assert!(render(&json!({ "status": "success" })).is_err());
    }

    #[test]
    fn renders_series_as_table() {
        let label = |key: &str, value: Value| json!({ "key": key, "value": value });
        let rate = label("__name__", json!({ "stringValue": "rate" }));
        let instant = json!({ "series": [{ "labels": [rate], "value": 0.5 }] });
        assert_eq!(render(&instant).unwrap(), "series  value\nrate    0.5\n");
        let labels =
            [label("name", json!({ "stringValue": "GET" })), label("p", json!({ "doubleValue": 0.9 }))];
        let samples = [json!({ "timestampMs": "1777629600000", "value": 3.0 })];
        let range = json!({ "series": [{ "labels": labels, "samples": samples }] });
        let expected = "series                 time                  value\n\
                        {name=\"GET\", p=\"0.9\"}  2026-05-01T10:00:00Z  3.0\n";
        assert_eq!(render(&range).unwrap(), expected);
    }
}
