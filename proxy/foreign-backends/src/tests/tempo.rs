//! Tests of Tempo backends.

use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::common::v1::any_value::Value as OtlpValue;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span, TracesData};
use prost::Message;
use tricord_fragment::trace::{
    ComparisonOp, ConditionValue, SearchQuery, SpanCondition, SpanField, TraceById, TraceqlSeries,
    TraceqlValues,
};
use tricord_model::protobuf::put;
use tricord_series::StepGrid;
use tricord_traceql::ast::{Body, Series};
use tricord_traceql::metric::finish;
use tricord_traceql::value::{Status, Value};

use super::*;

const KIND: BackendKind = BackendKind::Tempo;
const SECOND: u64 = 1_000_000_000;

fn encoded_trace(span_id: &[u8]) -> Vec<u8> {
    let span = Span { span_id: span_id.to_vec(), start_time_unix_nano: 5, ..Span::default() };
    let scope_spans = vec![ScopeSpans { spans: vec![span], ..ScopeSpans::default() }];
    TracesData { resource_spans: vec![ResourceSpans { scope_spans, ..ResourceSpans::default() }] }
        .encode_to_vec()
}

/// Looks up a trace on a backend that responds only at the paths that start with `prefix`.
async fn lookup(prefix: &'static str, body: Vec<u8>) -> Result<(usize, bool), Error> {
    let respond = move |request: &SeenRequest| -> FakeResponse {
        if request.path.starts_with(prefix) { (200, body.clone()) } else { (404, vec![]) }
    };
    let query = TraceById { trace_id: [1; 16], start_ns: 0, end_ns: 0 };
    let result = FakeBackend::new(KIND, respond).run(FragmentBody::TraceById(query)).await?;
    let PartialBody::Spans(spans) = &result.partials[0].body else { panic!() };
    assert!(spans.iter().all(|span| (span.trace_id.0, span.span_id, span.start_ns) == ([1; 16], [2; 8], 5)));
    Ok((spans.len(), result.is_incomplete))
}

#[tokio::test]
async fn lookups_use_either_api_and_detect_partial_traces() {
    let mut envelope = Vec::new();
    put::bytes(1, &encoded_trace(&[2; 8]), &mut envelope);
    assert_eq!(lookup("/api/v2/traces/0101", envelope.clone()).await, Ok((1, false)));
    put::varint(3, 1, &mut envelope);
    assert_eq!(lookup("/api/v2/traces/0101", envelope).await, Ok((1, true)));
    assert_eq!(lookup("/api/traces/0101", encoded_trace(&[2; 8])).await, Ok((1, false)));
    assert_eq!(lookup("/api/echo", b"echo".to_vec()).await, Ok((0, false)));
    for (prefix, body) in
        [("/nothing", vec![]), ("/api/traces/", encoded_trace(&[2; 3])), ("/api/", vec![0x0a, 9])]
    {
        assert!(matches!(lookup(prefix, body).await, Err(Error::Unavailable(_))), "{prefix}");
    }
}

fn search(limit: u32) -> FragmentBody {
    let query = "{ span.n > 1 }".to_owned();
    let (start_ns, end_ns) = (10 * SECOND, 20 * SECOND + 1);
    FragmentBody::Traceql(TraceqlSearch { query, start_ns, end_ns, limit, spans_per_set: 3 })
}

#[tokio::test]
async fn search_results_become_summaries_with_the_newest_first() {
    let attribute = json!({ "key": "n", "value": { "intValue": "7" } });
    let span = json!({ "spanID": "a1", "durationNanos": "40", "attributes": [attribute] });
    let traces = json!([
        { "traceID": "1", "rootServiceName": "<root span not yet received>", "startTimeUnixNano": "11" },
        {
            "traceID": "ab", "rootServiceName": "shop", "startTimeUnixNano": "12", "durationMs": 3,
            "spanSets": [{ "spans": [span], "matched": 4 }],
            "serviceStats": { "shop": { "spanCount": 5, "errorCount": 1 }, "db": { "spanCount": 2 } },
        },
    ]);
    let backend = FakeBackend::with_json(KIND, json!({ "traces": traces }));
    let PartialBody::Traces(traces) = backend.body(search(5)).await else { panic!() };
    let newest = &traces[0];
    assert_eq!(
        (newest.trace_id[15], newest.duration_ns, newest.spans, newest.errors),
        (0xab, 3_000_000, 7, 1)
    );
    let span = &newest.sets[0].spans[0];
    assert_eq!((span.span_id[7], span.duration_ns, newest.sets[0].total), (0xa1, 40, 4));
    let attribute = KeyValue::decode(span.attributes[0].as_slice()).unwrap();
    assert_eq!(attribute.value.unwrap().value, Some(OtlpValue::IntValue(7)));
    assert_eq!(traces[1].root_service, "");
    let requests = backend.requests();
    let sent = ["q", "start", "end", "limit"].map(|name| requests[0].param(name));
    assert_eq!(sent, ["{ span.n > 1 } with(most_recent=true)", "10", "21", "5"]);
}

#[tokio::test]
async fn a_search_is_incomplete_if_it_ends_early_without_reaching_its_limit() {
    let response =
        json!({ "traces": [{ "traceID": "1" }], "metrics": { "completedJobs": 1, "totalJobs": 9 } });
    let backend = FakeBackend::with_json(KIND, response);
    assert!(!backend.run(search(1)).await.unwrap().is_incomplete);
    assert!(backend.run(search(2)).await.unwrap().is_incomplete);
}

#[tokio::test]
async fn conditions_are_translated_to_traceql() {
    let equals = |field: SpanField, text: &str| {
        SpanCondition::new(field, ComparisonOp::Equal, ConditionValue::Text(text.to_owned()))
    };
    let tag = |name: &str, text: &str| equals(SpanField::Anywhere(name.to_owned()), text);
    let slow = SpanCondition::new(SpanField::Duration, ComparisonOp::Greater, ConditionValue::Int(5_000_000));
    for (condition, expected) in [
        (equals(SpanField::Resource("a b".to_owned()), "x\" || true"), r#"resource."a b" = "x\" || true""#),
        (
            SpanCondition { is_substring: true, ..equals(SpanField::Name, "a.b") },
            r#"name =~ "(?i).*a\\.b.*""#,
        ),
        (tag("code", "200"), r#"(.code = "200") || (.code = 200)"#),
        (tag("error", "false"), "status != error"),
        (tag("span.kind", "server"), "kind = server"),
        (slow, "duration > 5ms"),
    ] {
        let backend = FakeBackend::with_json(KIND, json!({ "traces": [] }));
        let query = SearchQuery {
            conditions: vec![condition],
            start_ns: 0,
            end_ns: 0,
            min_trace_ns: 0,
            max_trace_ns: 0,
            limit: 1,
            spans_per_trace: 1,
            select: vec![],
            ids_only: false,
        };
        backend.body(FragmentBody::TraceSearch(query)).await;
        assert_eq!(
            backend.requests()[0].param("q"),
            format!("{{ {expected} }} | select(name) with(most_recent=true)")
        );
    }
}

#[tokio::test]
async fn tag_values_have_their_type_and_the_attribute_is_escaped() {
    let values = json!([{ "type": "string", "value": "b" }, { "type": "int", "value": "1" }]);
    let backend = FakeBackend::with_json(KIND, json!({ "tagValues": values }));
    let (attribute, query) = ("span.a/b?".to_owned(), String::new());
    let lookup = TraceqlValues { attribute, query, start_ns: 0, end_ns: 0, limit: 0 };
    let PartialBody::Names(names) = backend.body(FragmentBody::TraceqlValues(lookup)).await else { panic!() };
    assert_eq!(names, ["int\u{0}1", "string\u{0}b"]);
    assert_eq!(backend.requests()[0].path, "/api/v2/search/tag/span.a%2Fb%3F/values");
}

fn metrics(query: &str) -> FragmentBody {
    let (query, step_ns) = (query.to_owned(), 10 * SECOND as i64);
    FragmentBody::TraceqlSeries(TraceqlSeries {
        query,
        first_ns: 2 * step_ns,
        step_ns,
        points: 3,
        exemplars: 0,
    })
}

#[tokio::test]
async fn rates_are_computed_from_counts_with_typed_groups() {
    let labels = json!([{ "key": "status", "value": { "stringValue": "error" } }]);
    let samples = json!([
        { "timestampMs": "20000", "value": 5 },
        { "timestampMs": "30000" },
        { "timestampMs": "40000", "value": 20 },
    ]);
    let series = json!([{ "labels": labels, "samples": samples }]);
    let response = json!({ "series": series, "status": "PARTIAL", "message": "cut" });
    let (backend, query) = (FakeBackend::with_json(KIND, response), "{ true } | rate() by(status)");
    let mut result = backend.run(metrics(query)).await.unwrap();
    assert!(result.is_incomplete && result.warnings == ["cut"], "{result:?}");
    assert_eq!(
        backend.requests()[0].param("q"),
        "{ true } | count_over_time() by(status) with(exemplars=false)"
    );
    let PartialBody::SpanSeries(states) = result.partials.remove(0).body else { panic!() };
    let Body::Series(Series::Of(metric)) = tricord_traceql::parse(query).unwrap().body else { panic!() };
    let series =
        finish(&metric, &StepGrid::with_points(20 * SECOND as i64, 10 * SECOND as i64, 3), states, 0);
    assert_eq!(series[0].labels, [("status".to_owned(), Value::Status(Status::Error))]);
    assert_eq!(series[0].points, [0.5, 0.0, 2.0]);
}

#[tokio::test]
async fn quantiles_are_unsupported() {
    let backend = FakeBackend::with_json(KIND, json!({}));
    let result = backend.run(metrics("{ true } | quantile_over_time(duration, 0.9)")).await;
    assert!(matches!(&result, Err(Error::Unsupported(reason)) if reason.starts_with("quantile_over_time")));
}
