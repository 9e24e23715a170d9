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
    let slow =
        SpanCondition::new(SpanField::Duration, ComparisonOp::GreaterOrEqual, ConditionValue::Int(5_000_000));
    let service = SpanField::Resource("service.name".to_owned());
    let nameless = SpanCondition::new(service, ComparisonOp::NotExists, ConditionValue::Nil);
    for (condition, expected) in [
        (equals(SpanField::Resource("a b".to_owned()), "x\" || true"), r#"resource."a b" = "x\" || true""#),
        (
            SpanCondition { is_substring: true, ..equals(SpanField::Name, "a.b") },
            r#"name =~ "(?i).*a\\.b.*""#,
        ),
        (tag("code", "200"), r#"(.code = "200") || (.code = 200)"#),
        (tag("error", "false"), "status != error"),
        (tag("span.kind", "server"), "kind = server"),
        (tag("error", "true"), r#"(.error = "true") || ((.error = true) || (status = error))"#),
        (tag("otel.status_code", "ERROR"), "status = error"),
        (tag("event", "retry"), r#".event = "retry""#),
        (slow, "duration >= 5ms"),
        (nameless, r#"resource.service.name = """#),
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

#[tokio::test]
async fn lists_report_what_tempo_omits() {
    let values = json!([{ "type": "string", "value": "a".repeat(1_000_000) }]);
    let mut backend = FakeBackend::with_json(KIND, json!({ "tagValues": values }));
    backend.options.query_end_cutoff = Some(HumanDuration::from_secs(30));
    let lookup = TraceqlValues {
        attribute: "name".to_owned(),
        query: String::new(),
        start_ns: 0,
        end_ns: 0,
        limit: 0,
    };

    let result = backend.run(FragmentBody::TraceqlValues(lookup)).await.unwrap();
    assert!(!result.is_incomplete);
    for text in ["last 30s", "truncated", "only recent spans"] {
        assert!(result.warnings.iter().any(|warning| warning.contains(text)), "{:?}", result.warnings);
    }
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
async fn averages_are_unsupported() {
    let backend = FakeBackend::with_json(KIND, json!({}));
    let result = backend.run(metrics("{ true } | avg_over_time(duration)")).await;
    assert!(matches!(&result, Err(Error::Unsupported(reason)) if reason.starts_with("avg_over_time")));
}

/// Returns the points of the first series, and the warnings of an incomplete result.
async fn evaluate(backend: &FakeBackend, query: &str, grid: StepGrid) -> (Vec<f64>, Vec<String>) {
    let series = TraceqlSeries {
        query: query.to_owned(),
        first_ns: grid.start_ns,
        step_ns: grid.step_ns,
        points: grid.points as u32,
        exemplars: 0,
    };
    let mut result = backend.run(FragmentBody::TraceqlSeries(series)).await.unwrap();
    let ignores_hint = result.warnings.pop_if(|warning| warning.contains("ignores the hint precise"));
    assert_eq!(ignores_hint.is_some(), query.contains("precise=true"));
    assert_eq!(result.is_incomplete, !result.warnings.is_empty());

    let PartialBody::SpanSeries(states) = result.partials.remove(0).body else { panic!() };
    let Body::Series(Series::Of(metric)) = tricord_traceql::parse(query).unwrap().body else { panic!() };
    (finish(&metric, &grid, states, 0).remove(0).points, result.warnings)
}

/// Returns a grid that ends `age_s` before the current time.
fn recent_grid(age_s: i64, step_s: i64, points: usize) -> StepGrid {
    let first_s = NOW_MS / 1000 - age_s - step_s * (points as i64 - 1);
    StepGrid::with_points(first_s * SECOND as i64, step_s * SECOND as i64, points)
}

/// Returns a backend with one span at every whole second. Like Tempo, it includes both ends of an instant query,
/// and adds a step before a range query.
fn counting_backend() -> FakeBackend {
    FakeBackend::new(KIND, |request| {
        let (start_ns, end_ns) = (request.number("start"), request.number("end"));
        if request.path == "/api/metrics/query" {
            let count = end_ns / SECOND as i64 - (start_ns - 1) / SECOND as i64;
            return ok(&json!({ "series": [{ "value": count }] }));
        }

        let step_ms = request.number("step");
        let times_ms = (start_ns / 1_000_000 - step_ms..=end_ns / 1_000_000).step_by(step_ms as usize);
        let samples: Vec<Json> =
            times_ms.map(|time_ms| json!({ "timestampMs": time_ms, "value": step_ms / 1000 })).collect();
        ok(&json!({ "series": [{ "samples": samples }] }))
    })
}

#[tokio::test]
async fn metrics_of_a_long_range_equal_those_of_one_request() {
    const QUERY: &str = "{ true } | count_over_time()";
    let message = "metrics query time range exceeds the maximum allowed duration of 3h0m0s";
    let limited = counting_backend().with_range_limit(3 * 3600 * SECOND as i64, message);

    for grid in [recent_grid(0, 3600, 49), recent_grid(0, 60, 2881), recent_grid(0, 2 * 86_400, 1)] {
        let (points, warnings) = evaluate(&limited, QUERY, grid).await;
        assert_eq!(points, evaluate(&counting_backend(), QUERY, grid).await.0, "{grid:?}");
        assert!(warnings.is_empty() && points.iter().all(|count| *count >= 60.0));
    }
}

#[tokio::test]
async fn results_that_reach_into_the_end_cutoff_are_incomplete() {
    const QUERY: &str = "{ true } | count_over_time()";
    let mut backend = counting_backend();
    backend.options.query_end_cutoff = Some(HumanDuration::from_secs(30));
    let warning = vec!["Tempo omits the spans of the last 30s (query_end_cutoff)".to_owned()];

    // The whole range is within the cutoff, which Tempo would reject or replace.
    assert_eq!(evaluate(&backend, QUERY, recent_grid(0, 15, 1)).await, (vec![0.0], warning.clone()));
    let start_ns = (NOW_MS as u64 / 1000 - 10) * SECOND;
    let search = TraceqlSearch { query: "{}".to_owned(), start_ns, end_ns: 0, limit: 1, spans_per_set: 1 };
    assert!(backend.run(FragmentBody::Traceql(search)).await.unwrap().is_incomplete);
    assert!(backend.requests().is_empty());

    assert_eq!(evaluate(&backend, QUERY, recent_grid(0, 60, 1)).await.1, warning);
    assert_eq!(evaluate(&backend, QUERY, recent_grid(0, 60, 3)).await, (vec![60.0, 60.0, 0.0], warning));
    assert_eq!(evaluate(&backend, QUERY, recent_grid(30, 10, 2)).await, (vec![10.0, 10.0], vec![]));
}

#[tokio::test]
async fn default_end_cutoff_depends_on_the_version() {
    for (version, has_cutoff) in [("v3.0.1", true), ("2.9.0", false), ("main-1a2b3c", false)] {
        let count = counting_backend().respond;
        let mut backend = FakeBackend::new(KIND, move |request| match request.path.as_str() {
            "/api/status/buildinfo" => ok(&json!({ "version": version })),
            _ => count(request),
        });
        backend.options.query_end_cutoff = None;

        let (_, warnings) = evaluate(&backend, "{ true } | count_over_time()", recent_grid(0, 60, 1)).await;
        assert_eq!(warnings.len(), usize::from(has_cutoff), "{version}");
    }
}

#[tokio::test]
async fn quantiles_are_computed_from_histogram_buckets() {
    let bucket = |bound_s: f64, count: u64| {
        let label = json!({ "key": "__bucket", "value": { "doubleValue": bound_s } });
        json!({ "labels": [label], "value": count })
    };
    let series = [bucket(0.001_048_576, 9), bucket(1.073_741_824, 1)];
    let backend = FakeBackend::with_json(KIND, json!({ "series": series }));

    for (quantile, expected_s) in [(0.9, 0.001_048_576), (0.99, 1.073_741_824)] {
        let query = format!("{{ true }} | quantile_over_time(duration, {quantile}) with(precise=true)");
        assert_eq!(evaluate(&backend, &query, recent_grid(0, 60, 1)).await.0, [expected_s]);
    }
    assert_eq!(
        backend.requests()[0].param("q"),
        "{ true } | histogram_over_time(duration) with(exemplars=false)"
    );
}

#[tokio::test]
async fn a_long_search_returns_each_of_the_newest_traces_once() {
    // Each trace starts at the second that is its ID, and lasts three seconds.
    let respond = |request: &SeenRequest| {
        let range = request.number("start") - 3..=request.number("end");
        let starts = [19_i64, 17, 14, 11].into_iter().filter(|start| range.contains(start));
        let traces: Vec<Json> = starts
            .take(request.number("limit") as usize)
            .map(|start| json!({ "traceID": format!("{start:x}"), "startTimeUnixNano": start * SECOND as i64 }))
            .collect();
        ok(&json!({ "traces": traces }))
    };
    let backend =
        FakeBackend::new(KIND, respond).with_range_limit(3, "range specified by start and end exceeds 3s");

    for (limit, expected) in [(1, &[19_u8][..]), (3, &[19, 17, 14][..]), (9, &[19, 17, 14, 11][..])] {
        let PartialBody::Traces(traces) = backend.body(search(limit)).await else { panic!() };
        assert_eq!(traces.iter().map(|trace| trace.trace_id[15]).collect::<Vec<_>>(), expected);
    }
}
