//! Summarizes the traces that a search found.

use serde_json::{Value, json};
use tricord_model::format_timestamp;
use tricord_traceql::ast::{Attribute, Body, Intrinsic, Query, Scope, Stage};

use crate::json::{attribute_object, items, nanos_to_ms, read_float, round};

/// The number of matching spans that the search returns for each span set.
pub(super) const SPANS_PER_SET: usize = 2;

/// Returns the text of a search that also selects the name and the service of each span. Like Tempo, the API
/// returns only the fields that a query refers to.
pub(super) fn select_span_identity(mut query: Query) -> String {
    if let Body::Spans(stages) = &mut query.body {
        let service = Attribute::Named(Scope::Resource, "service.name".to_owned());
        stages.push(Stage::Select(vec![Attribute::Intrinsic(Intrinsic::Name), service]));
    }
    query.to_string()
}

/// Summarizes a trace in Tempo's search response.
pub(super) fn summarize_trace(trace: &Value) -> Value {
    let (mut span_count, mut failed_services) = (0, Vec::new());
    for (service, stats) in trace["serviceStats"].as_object().into_iter().flatten() {
        span_count += stats["spanCount"].as_u64().unwrap_or(0);
        if stats["errorCount"].as_u64().unwrap_or(0) > 0 {
            failed_services.push(service.as_str());
        }
    }
    let sets = items(&trace["spanSets"]);
    let matched: u64 = sets.iter().filter_map(|set| set["matched"].as_u64()).sum();
    let examples: Vec<Value> = sets.iter().flat_map(|set| items(&set["spans"])).map(summarize_span).collect();
    let mut summary = json!({
        "trace_id": trace["traceID"], "root_service": trace["rootServiceName"], "root_name": trace["rootTraceName"],
        "time": format_timestamp(nanos_to_ms(&trace["startTimeUnixNano"])), "duration_ms": trace["durationMs"],
        "spans": span_count, "failed_services": failed_services, "matched_spans": matched, "examples": examples,
    });
    // Span sets have attributes if the query groups or aggregates spans.
    let groups: Vec<Value> =
        sets.iter().filter_map(|set| set.get("attributes")).map(attribute_object).collect();
    if !groups.is_empty() {
        summary["groups"] = Value::Array(groups);
    }
    summary
}

fn summarize_span(span: &Value) -> Value {
    json!({
        "span_id": span["spanID"], "name": span["name"], "attributes": attribute_object(&span["attributes"]),
        "duration_ms": round(read_float(&span["durationNanos"]) / 1e6),
    })
}
