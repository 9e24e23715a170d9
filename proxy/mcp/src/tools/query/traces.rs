//! Summarizes the traces that a search found.

use serde_json::{Value, json};
use tricord_api::client::tempo::{MatchedSpan, MatchedTrace};
use tricord_model::format_timestamp;
use tricord_traceql::ast::{Attribute, Body, Intrinsic, Query, Scope, Stage};

use crate::json::{attribute_object, nanos_to_ms, round};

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
pub(super) fn summarize_trace(trace: &MatchedTrace) -> Value {
    let span_count: u64 = trace.service_stats.values().map(|stats| stats.span_count).sum();
    let failed = trace.service_stats.iter().filter(|(_, stats)| stats.error_count > 0);
    let failed_services: Vec<&String> = failed.map(|(service, _)| service).collect();

    let sets = &trace.span_sets;
    let matched: u64 = sets.iter().map(|set| set.matched).sum();
    let examples: Vec<Value> = sets.iter().flat_map(|set| &set.spans).map(summarize_span).collect();
    let mut summary = json!({
        "trace_id": trace.trace_id, "root_service": trace.root_service_name, "root_name": trace.root_trace_name,
        "time": format_timestamp(nanos_to_ms(&trace.start_time_unix_nano)), "duration_ms": trace.duration_ms,
        "spans": span_count, "failed_services": failed_services, "matched_spans": matched, "examples": examples,
    });

    let groups = sets.iter().filter(|set| !set.attributes.is_empty());
    let groups: Vec<Value> = groups.map(|set| attribute_object(&set.attributes)).collect();
    if !groups.is_empty() {
        summary["groups"] = Value::Array(groups);
    }
    summary
}

fn summarize_span(span: &MatchedSpan) -> Value {
    json!({
        "span_id": span.span_id, "name": span.name, "attributes": attribute_object(&span.attributes),
        "duration_ms": round(span.duration_nanos.parse().unwrap_or(f64::NAN) / 1e6),
    })
}
