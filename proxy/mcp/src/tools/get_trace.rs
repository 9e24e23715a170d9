//! The `get_trace` tool: the error chain and critical path of a trace, or the details of one span.

use std::cmp::Reverse;

use jiff::Timestamp;
use serde_json::{Value, json};
use tricord_api::client::RequestTarget;
use tricord_api::client::tempo::{KeyValue, OtlpEvent, OtlpLink, OtlpResource, OtlpSpan, OtlpTrace};
use tricord_api::routes::{signals, tempo};
use tricord_api::types::trace_analysis::TraceAnalysisParams;
use tricord_model::format_timestamp;

use super::ToolDefinition;
use crate::api::ApiSession;
use crate::arguments::{Arguments, Parameter, ParameterType};
use crate::error::Error;
use crate::json::{attribute_object, humanize, items, nanos_to_ms, pick, round, text};
use crate::output::ToolOutput;
use crate::shrink::{Omissions, record_omission};
use crate::time::TimeRange;

pub(super) static TOOL: ToolDefinition = ToolDefinition {
    name: "get_trace",
    description: "Summarizes a trace: the chain of failed spans and where the time went. With span_id, returns \
                  that span's attributes and events instead.",
    parameters: &[
        Parameter::text("trace_id", "Hex or an agent's ID").required(),
        Parameter::text("span_id", ""),
        Parameter::new("complete", ParameterType::Flag, "Add DeepFlow network hops"),
    ],
    examples: &[r#"{"trace_id": "5b8efff798038103d269b633813fc60c"}"#],
    run: |arguments, api| Box::pin(run(arguments, api)),
};

/// The API's maximum list length. It lists the critical path in tree order, so the slowest span can be the last.
const ANALYSIS_LIMIT: u64 = 1000;
/// Maximum length of the lists that explain the duration.
const MAX_TIMING_ITEMS: usize = 8;

async fn run(arguments: &Arguments, api: &ApiSession) -> Result<ToolOutput, Error> {
    let (trace_id, span_id) = (arguments.text("trace_id"), arguments.text("span_id"));
    let complete = if arguments.flag("complete") { "true" } else { "" };
    let screen = RequestTarget::new("/ui/trace")
        .param("id", trace_id)
        .param("span", span_id)
        .param("complete", complete);
    if span_id.is_empty() {
        let params = TraceAnalysisParams {
            limit: Some(ANALYSIS_LIMIT),
            complete: arguments.flag("complete").then_some(true),
            ..TraceAnalysisParams::default()
        };
        let request = signals::ANALYZE_TRACE.request(&params).with_segment(trace_id)?;
        let analysis: Value = api.get(request.returning()).await?;
        return Ok(summarize_analysis(&analysis, screen));
    }
    let request = tempo::TRACE.request(&()).with_segment(trace_id)?;
    let trace: OtlpTrace = api.get_bare(request.param("complete", complete)).await?;
    let Some((resource, span)) = find_span(&trace, &format!("{span_id:0>16}")) else {
        return Err(Error::InvalidArgument(format!("the trace has no span with the ID {span_id:?}")));
    };
    let range = TimeRange {
        start_ms: nanos_to_ms(&span.start_time_unix_nano),
        end_ms: nanos_to_ms(&span.end_time_unix_nano),
    };
    let hint = "Call correlate with this trace_id and span_id for the span's logs and metrics.";
    Ok(ToolOutput::new(range, describe_span(resource, span), screen, hint))
}

fn summarize_analysis(analysis: &Value, screen: RequestTarget) -> ToolOutput {
    let mut omissions = Omissions::new();
    let mut slowest = |path: &str, list: &Value, field: &str| {
        let mut list = items(list).to_vec();
        list.sort_by_key(|item| Reverse(item[field].as_i64()));
        record_omission(&mut omissions, path, list.len().saturating_sub(MAX_TIMING_ITEMS));
        list.truncate(MAX_TIMING_ITEMS);
        Value::Array(list)
    };
    let mut data = pick(analysis, &["trace_id", "duration_ns", "spans", "errors", "root", "failures"]);
    // The origin comes first, so that it is the last to be dropped.
    data["error_chain"] = Value::Array(items(&analysis["error_chain"]).iter().rev().cloned().collect());
    let path = &analysis["critical_path"];
    let spans = slowest("critical_path.spans", &path["steps"], "self_ns");
    let operations = slowest("critical_path.operations", &path["operations"], "self_ns");
    data["critical_path"] = json!({"spans": spans, "operations": operations});
    data["call_gaps"] = slowest("call_gaps", &analysis["call_gaps"], "total_ns");
    data["lost_spans"] = slowest("lost_spans", &analysis["lost_spans"], "duration_ns");
    let start_ms = text(&analysis["start"]).parse::<Timestamp>().map_or(0, Timestamp::as_millisecond);
    let range =
        TimeRange { start_ms, end_ms: start_ms + analysis["duration_ns"].as_i64().unwrap_or(0) / 1_000_000 };
    let hint = "error_chain starts at the span that failed first. critical_path is sorted by self time. A gap \
                is network or queue time between a client and its server; call_gaps names both. Pass a \
                span_id for a span's attributes, or call correlate with the trace_id for its logs.";
    ToolOutput { range, data: humanize(data), screen, hint, omissions }
}

/// Returns the resource and the span with the given ID in an OTLP trace.
fn find_span<'a>(trace: &'a OtlpTrace, span_id: &str) -> Option<(&'a OtlpResource, &'a OtlpSpan)> {
    trace.batches.iter().find_map(|batch| {
        let mut spans = batch.scope_spans.iter().flat_map(|scope| &scope.spans);
        let span = spans.find(|span| span.span_id.eq_ignore_ascii_case(span_id))?;
        Some((&batch.resource, span))
    })
}

fn describe_span(resource: &OtlpResource, span: &OtlpSpan) -> Value {
    let kind = span.kind.trim_start_matches("SPAN_KIND_").to_ascii_lowercase();
    let status = span.status.code.trim_start_matches("STATUS_CODE_").to_ascii_lowercase();
    let nanos = |text: &str| text.parse::<u64>().unwrap_or(0);
    let duration_ns = nanos(&span.end_time_unix_nano).saturating_sub(nanos(&span.start_time_unix_nano));

    let describe_event = |event: &OtlpEvent| {
        let time = format_timestamp(nanos_to_ms(&event.time_unix_nano));
        json!({"name": event.name, "time": time, "attributes": attribute_list(&event.attributes)})
    };
    let events: Vec<Value> = span.events.iter().map(describe_event).collect();
    let describe_link = |link: &OtlpLink| json!({"trace_id": link.trace_id, "span_id": link.span_id});
    let links: Vec<Value> = span.links.iter().map(describe_link).collect();

    json!({
        "span_id": span.span_id, "parent_span_id": span.parent_span_id, "name": span.name, "kind": kind,
        "duration_ms": round(duration_ns as f64 / 1e6), "status": status, "status_message": span.status.message,
        "attributes": attribute_list(&span.attributes), "resource": attribute_list(&resource.attributes),
        "events": events, "links": links,
    })
}

/// Returns attributes as a list of objects with one field each, because only lists can be shortened.
fn attribute_list(attributes: &[KeyValue]) -> Vec<Value> {
    attributes.chunks(1).map(attribute_object).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_the_origin_of_the_error_and_the_slowest_spans_first() {
        let steps: Vec<Value> = (1..=10).map(|ms| json!({"self_ns": ms * 1_000_000})).collect();
        let analysis = json!({
            "start": "1970-01-01T00:00:01.5Z", "duration_ns": 55_000_000, "critical_path": {"steps": steps},
            "error_chain": [{"service": "web"}, {"service": "db"}],
            "call_gaps": [{"to": "cache", "total_ns": 1_000_000}, {"to": "db", "total_ns": 9_000_000}],
        });
        let output = summarize_analysis(&analysis, RequestTarget::new("/ui/trace"));
        assert_eq!(output.range, TimeRange { start_ms: 1500, end_ms: 1555 });
        assert_eq!(output.data["error_chain"], json!([{"service": "db"}, {"service": "web"}]));
        assert_eq!(output.data["critical_path"]["spans"][0], json!({"self_ms": 10}));
        assert_eq!(output.data["call_gaps"][0], json!({"to": "db", "total_ms": 9}));
        assert_eq!(output.omissions, Omissions::from([("critical_path.spans".to_owned(), 2)]));
    }
}
