//! Prepares TraceQL queries for `tricord query` and renders their results: traces with their matching spans,
//! or metric series.

use anyhow::{Context, Result};
use serde_json::Value;
use tricord_api::client::tempo::{KeyValue, MatchedSpan, MatchedTrace, TraceqlResult, split_any_value};
use tricord_model::duration::format_go_duration;
use tricord_model::format_timestamp;
use tricord_traceql::ast::{Attribute, Body, Intrinsic, Stage};
use tricord_traceql::parse;
use tricord_traceql::spans::{SERVICE_NAME, service_name};

use crate::logs::lines::strip_control_chars;
use crate::table;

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
pub(super) fn render(response: &TraceqlResult) -> Result<String> {
    if let Some(traces) = &response.traces {
        return Ok(if traces.is_empty() {
            "no results\n".to_owned()
        } else {
            traces.iter().map(render_trace).collect()
        });
    }
    let series = response.series.as_ref().context("the response contains neither traces nor series")?;
    let is_instant = series.iter().any(|series| !series.value.is_null());
    let mut rows = Vec::new();
    for entry in series {
        let labels = format_labels(&entry.labels);
        if is_instant {
            rows.push(vec![labels, entry.value.to_string()]);
            continue;
        }
        for sample in entry.samples.iter().flatten() {
            let time = sample.timestamp_ms.parse().ok().map(format_timestamp);
            rows.push(vec![labels.clone(), time.unwrap_or_default(), sample.value.to_string()]);
        }
    }
    let headers: &[&str] = if is_instant { &["series", "value"] } else { &["series", "time", "value"] };
    Ok(if rows.is_empty() { "no results\n".to_owned() } else { table::render(headers, &rows) })
}

/// Renders a summary line for a trace, followed by its matching spans.
fn render_trace(trace: &MatchedTrace) -> String {
    let start = jiff::Timestamp::from_nanosecond(trace.start_time_unix_nano.parse().unwrap_or(0));
    let duration = match trace.duration_ms {
        0 => "<1ms".to_owned(),
        ms => format_rounded_duration(ms.saturating_mul(1_000_000)),
    };
    let root = qualified_name(&trace.root_service_name, &trace.root_trace_name);

    let span_count: u64 = trace.service_stats.values().map(|stats| stats.span_count).sum();
    let error_count: u64 = trace.service_stats.values().map(|stats| stats.error_count).sum();
    let errors = match error_count {
        0 => String::new(),
        errors => format!(", {}", table::format_count(errors, "error")),
    };

    let id = &trace.trace_id;
    let spans = table::format_count(span_count, "span");
    let mut out = format!("{:.3}  {id}  {duration}  {root}  {spans}{errors}\n", start.unwrap_or_default());
    for set in &trace.span_sets {
        let attributes = format_attributes(&set.attributes);
        if !attributes.is_empty() {
            out.push_str(&format!("    {}\n", attributes.join("  ")));
        }
        out.extend(set.spans.iter().map(render_span));
        match set.matched.saturating_sub(set.spans.len() as u64) {
            0 => {}
            omitted => out.push_str(&format!("      and {omitted} more\n")),
        }
    }
    out
}

fn render_span(span: &MatchedSpan) -> String {
    let service = span.attributes.iter().find(|attribute| attribute.key == SERVICE_NAME);
    let name = qualified_name(&service.map(attribute_value).unwrap_or_default(), &span.name);

    let mut parts = vec![format_rounded_duration(span.duration_nanos.parse().unwrap_or(0)), name];
    parts.extend(format_attributes(&span.attributes));
    format!("      {}\n", parts.join("  "))
}

/// Formats a duration with three significant digits.
fn format_rounded_duration(nanos: i64) -> String {
    let unit = 10_i64.pow(nanos.checked_ilog10().unwrap_or(0).saturating_sub(2));
    format_go_duration((nanos.saturating_add(unit / 2)) / unit * unit)
}

/// Formats a span name as `service: name`.
fn qualified_name(service: &str, name: &str) -> String {
    let parts = [service, name].map(strip_control_chars);
    parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(": ")
}

fn attribute_value(attribute: &KeyValue) -> String {
    match split_any_value(&attribute.value) {
        Some((_, Value::String(text))) => strip_control_chars(text),
        Some((_, other)) => strip_control_chars(&other.to_string()),
        None => String::new(),
    }
}

/// Formats attributes as `key=value`. Omits the service name, which is printed before the span name.
fn format_attributes(attributes: &[KeyValue]) -> Vec<String> {
    let others = attributes.iter().filter(|attribute| attribute.key != SERVICE_NAME);
    others
        .map(|attribute| format!("{}={}", strip_control_chars(&attribute.key), attribute_value(attribute)))
        .collect()
}

/// Formats labels as `{name="value"}`, or as the function name if `__name__` is the only label.
fn format_labels(labels: &[KeyValue]) -> String {
    let (names, others): (Vec<_>, Vec<_>) = labels.iter().partition(|label| label.key == "__name__");
    match (names.first(), others.is_empty()) {
        (Some(name), true) => attribute_value(name),
        _ => {
            let label = |label: &&KeyValue| {
                format!("{}={:?}", strip_control_chars(&label.key), attribute_value(label))
            };
            format!("{{{}}}", others.iter().map(label).collect::<Vec<_>>().join(", "))
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn render(response: &Value) -> Result<String> {
        super::render(&tricord_api::client::decode(response.to_string().as_bytes())?)
    }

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
