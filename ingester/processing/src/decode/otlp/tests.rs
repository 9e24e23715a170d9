//! Tests of OTLP JSON conversion (compared with the generated types), trace decoding, validation and memory
//! limits.

use bytes::Bytes;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::any_value::Value::IntValue;
use opentelemetry_proto::tonic::trace::v1::Span;
use prost::Message;
use tricord_model::TraceId;
use tricord_model::protobuf::put;

use super::*;
use crate::decode::DecodeBudget;
use crate::decode::otlp_builder::attribute;
use crate::error::Error;

const TRACE_JSON: &str = r#"{"resourceSpans":[{"resource":{"attributes":[
    {"key":"service.name","value":{"stringValue":"shop"}},
    {"key":"list","value":{"arrayValue":{"values":[{"intValue":"1"},{"doubleValue":0.5},{"boolValue":true}]}}},
    {"key":"map","value":{"kvlistValue":{"values":[{"key":"b","value":{"bytesValue":"AQL/"}}]}}},
    {"key":"nothing","value":{}}]},
  "scopeSpans":[{"scope":{"name":"lib","version":"1"},"schemaUrl":"scope-url","spans":[
    {"traceId":"5B8EFFF798038103D269B633813FC60C","spanId":"eee19b7ec3c1b174","parentSpanId":"",
     "name":"GET /","kind":2,"startTimeUnixNano":"1544712660000000000","endTimeUnixNano":1544712661000000000,
     "status":{"code":"STATUS_CODE_ERROR","message":"bad"},"flags":1,"future":{"field":[1,{"a":null}]},
     "events":[{"timeUnixNano":"1544712660500000000","name":"e","droppedAttributesCount":3}],
     "links":[{"traceId":"5b8efff798038103d269b633813fc60c","spanId":"EEE19B7EC3C1B175","traceState":"a=b"}],
     "attributes":null}]}],
  "schemaUrl":"resource-url"}],"unknown":1}"#;

fn budget() -> DecodeBudget {
    DecodeBudget::new(16 << 20)
}

fn assert_rejected<T: std::fmt::Debug>(result: Result<T, Error>, reason: &str) {
    assert!(result.as_ref().is_err_and(|error| error.to_string().contains(reason)), "{reason}: {result:?}");
}

#[test]
fn json_conversion_matches_generated_types() {
    let request =
        ExportTraceServiceRequest::decode(&*to_protobuf(OtlpSignal::Traces, TRACE_JSON.as_bytes()).unwrap())
            .unwrap();
    let resource = &request.resource_spans[0];
    assert_eq!(resource.schema_url, "resource-url");
    // Compare with the generated types, after removing the syntax that they cannot parse.
    let simplified = TRACE_JSON.replace("\"attributes\":null}", "\"name\":\"GET /\"}").replacen(
        "\"name\":\"GET /\",",
        "",
        1,
    );
    let simplified = simplified.replace("\"STATUS_CODE_ERROR\"", "2");
    assert_eq!(request, serde_json::from_str::<ExportTraceServiceRequest>(&simplified).unwrap());
    let span = &resource.scope_spans[0].spans[0];
    assert_eq!((span.kind, span.flags, span.end_time_unix_nano), (2, 1, 1_544_712_661_000_000_000));
    assert_eq!(hex::encode(&span.links[0].span_id), "eee19b7ec3c1b175");
}

#[test]
fn json_accepts_all_number_formats() {
    let point = |fields: &str| {
        let json = format!(
            r#"{{"resourceMetrics":[{{"scopeMetrics":[{{"metrics":[{{"name":"m","exponentialHistogram":{{"dataPoints":[{{{fields}}}]}}}}]}}]}}]}}"#
        );
        let bytes = to_protobuf(OtlpSignal::Metrics, json.as_bytes())?;
        let request = build::request(&bytes, &mut budget())?;
        let metric = request.resource_metrics[0].scope_metrics[0].metrics[0].clone();
        let Some(opentelemetry_proto::tonic::metrics::v1::metric::Data::ExponentialHistogram(histogram)) =
            metric.data
        else {
            panic!("expected an exponential histogram")
        };
        Ok::<_, Error>(histogram.data_points[0].clone())
    };
    let parsed = point(r#""scale":-3,"count":"18446744073709551615","sum":"NaN","min":"-Infinity","max":1e3,"zeroThreshold":0"#).unwrap();
    assert_eq!((parsed.scale, parsed.count, parsed.max), (-3, u64::MAX, Some(1000.0)));
    assert!(parsed.sum.is_some_and(f64::is_nan) && parsed.min == Some(f64::NEG_INFINITY));
    let parsed =
        point(r#""scale":"7","positive":{"offset":-2,"bucketCounts":["1",2,3.0]},"flags":1"#).unwrap();
    assert_eq!((parsed.scale, parsed.flags, parsed.positive.unwrap().bucket_counts), (7, 1, vec![1, 2, 3]));
    assert_rejected(point(r#""count":1.5"#), "does not accept a fraction");
    assert_rejected(point(r#""count":"x""#), "not an integer");
    assert_rejected(point(r#""count":[1]"#), "does not accept an array");
    assert_rejected(point(r#""positive":[]"#), "does not accept an array");
    assert_rejected(point(r#""attributes":{}"#), "expected an array");
    assert_rejected(point(r#""attributes":[null]"#), "null as an array element");
    assert_rejected(point(r#""exemplars":[{"traceId":"xyz"}]"#), "not hex");
}

#[test]
fn spans_keep_their_original_encoding() {
    let body = Bytes::from(to_protobuf(OtlpSignal::Traces, TRACE_JSON.as_bytes()).unwrap());
    let decoded = decode_traces(&body, &mut budget()).unwrap();
    assert!(decoded.rejected.is_empty());
    let span = &decoded.batch.spans[0];
    assert_eq!(span.trace_id.to_string(), "5b8efff798038103d269b633813fc60c");
    assert_eq!((span.start_ns, span.end_ns), (1_544_712_660_000_000_000, 1_544_712_661_000_000_000));
    assert_eq!((&*span.resource_schema_url, &*span.scope_schema_url), ("resource-url", "scope-url"));
    let request = ExportTraceServiceRequest::decode(body).unwrap();
    let resource = &request.resource_spans[0];
    assert_eq!(span.resource, resource.resource.as_ref().unwrap().encode_to_vec());
    assert_eq!(span.scope, resource.scope_spans[0].scope.as_ref().unwrap().encode_to_vec());
    assert_eq!(Span::decode(span.span.clone()).unwrap(), resource.scope_spans[0].spans[0]);
}

#[test]
fn rejects_spans_without_valid_ids() {
    let mut request =
        ExportTraceServiceRequest::decode(&*to_protobuf(OtlpSignal::Traces, TRACE_JSON.as_bytes()).unwrap())
            .unwrap();
    let spans = &mut request.resource_spans[0].scope_spans[0].spans;
    let good = spans[0].clone();
    spans.push(Span { trace_id: vec![0; 16], ..good.clone() });
    spans.push(Span { trace_id: vec![1; 8], ..good.clone() });
    spans.push(Span { span_id: vec![], ..good.clone() });
    spans.push(Span { trace_id: vec![7; 16], ..good });
    let decoded = decode_traces(&request.encode_to_vec().into(), &mut budget()).unwrap();
    assert_eq!((decoded.batch.spans.len(), decoded.rejected.spans), (2, 3));
    assert_eq!(decoded.batch.spans[1].trace_id, TraceId([7; 16]));
    assert_eq!(decoded.rejected.reasons.len(), 2);
}

#[test]
fn accepts_empty_requests() {
    for signal in [OtlpSignal::Metrics, OtlpSignal::Traces, OtlpSignal::Logs] {
        assert_eq!(to_protobuf(signal, b"{}").unwrap(), Vec::<u8>::new());
        assert!(validate_request(signal, b"", &mut budget()).is_ok());
    }
    assert_rejected(to_protobuf(OtlpSignal::Traces, b""), "not valid OTLP JSON");
    assert_rejected(to_protobuf(OtlpSignal::Traces, b"null"), "not valid OTLP JSON");
    assert_rejected(to_protobuf(OtlpSignal::Traces, b"{} {}"), "not valid OTLP JSON");
}

/// Returns a request with an attribute value nested in `levels` arrays.
fn nested_request(levels: usize) -> Vec<u8> {
    let mut value = Vec::new();
    for _ in 0..levels {
        let (mut list, mut outer) = (Vec::new(), Vec::new());
        put::bytes(1, &value, &mut list);
        put::bytes(5, &list, &mut outer);
        value = outer;
    }
    let (mut pair, mut resource, mut spans, mut request) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    put::bytes(2, &value, &mut pair);
    put::bytes(1, &pair, &mut resource);
    put::bytes(1, &resource, &mut spans);
    put::bytes(1, &spans, &mut request);
    request
}

#[test]
fn rejects_deep_nesting() {
    assert!(validate_request(OtlpSignal::Traces, &nested_request(40), &mut budget()).is_ok());
    assert_rejected(
        validate_request(OtlpSignal::Traces, &nested_request(50), &mut budget()),
        "nested deeper",
    );
    assert_rejected(build::request(&nested_request(10_000), &mut budget()), "nested deeper");
    // The generated decoder accepts any depth that passes validation.
    assert!(build::request(&nested_request(40), &mut budget()).is_ok());
    let json = format!("{}{}", r#"{"resourceSpans":[{"resource":{"x":"#, "[".repeat(1_000_000));
    assert_rejected(to_protobuf(OtlpSignal::Traces, json.as_bytes()), "not valid OTLP JSON");
}

#[test]
fn rejects_malformed_fields() {
    let request = |number: u32, span: &[u8]| {
        let (mut spans, mut scope, mut resource, mut out) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        put::bytes(number, span, &mut spans);
        put::bytes(2, &spans, &mut scope);
        put::bytes(2, &scope, &mut resource);
        put::bytes(1, &resource, &mut out);
        validate_request(OtlpSignal::Traces, &out, &mut budget())
    };
    assert_rejected(request(5, b"\xff\xfe"), "span: field 5 is not valid UTF-8");
    assert_rejected(request(7, b"12345678"), "span: field 7 has the wrong wire type");
    assert_rejected(request(9, b"\x0a"), "key value: message ends inside a field");
    assert!(request(99, b"\xff\xfe").is_ok());
}

#[test]
fn many_tiny_messages_exhaust_budget() {
    // A million empty two-byte data points would decode to hundreds of MiB of structs.
    let points = [0x0a, 0x00].repeat(1 << 20);
    let (mut metric, mut scope, mut resource, mut request) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    put::bytes(5, &points, &mut metric);
    put::bytes(2, &metric, &mut scope);
    put::bytes(2, &scope, &mut resource);
    put::bytes(1, &resource, &mut request);
    let result = build::request(&request, &mut budget());
    assert!(matches!(result, Err(Error::TooLarge(_))), "{result:?}");
}

#[test]
fn large_span_request_fits_default_budget() {
    let span = Span {
        trace_id: vec![1; 16],
        span_id: vec![2; 8],
        attributes: (0..10).map(|index| attribute(&format!("key.{index}"), IntValue(index))).collect(),
        ..Span::default()
    };
    let mut request =
        ExportTraceServiceRequest::decode(&*to_protobuf(OtlpSignal::Traces, TRACE_JSON.as_bytes()).unwrap())
            .unwrap();
    request.resource_spans[0].scope_spans[0].spans = vec![span; 10_000];
    let body = Bytes::from(request.encode_to_vec());
    // The default budget is four times the maximum body size.
    let decoded = decode_traces(&body, &mut DecodeBudget::new(4 * body.len())).unwrap();
    assert_eq!(decoded.batch.spans.len(), 10_000);
}

/// Decodes the examples from opentelemetry-proto, if they are present next to the checkout.
#[test]
#[ignore = "needs ../shared/otlp-examples"]
fn decodes_published_examples() {
    let directory = std::env::var("CARGO_MANIFEST_DIR").unwrap() + "/../../../shared/otlp-examples";
    let trace = std::fs::read(format!("{directory}/trace.json")).unwrap();
    let decoded =
        decode_traces(&to_protobuf(OtlpSignal::Traces, &trace).unwrap().into(), &mut budget()).unwrap();
    assert_eq!((decoded.batch.spans.len(), decoded.rejected.spans), (1, 0));
    let metrics = std::fs::read(format!("{directory}/metrics.json")).unwrap();
    let bytes = to_protobuf(OtlpSignal::Metrics, &metrics).unwrap();
    let request = build::request(&bytes, &mut budget()).unwrap();
    assert_eq!(request, serde_json::from_slice(&metrics).unwrap());
    let decoded = crate::translate::tests::translate_default(&bytes, &mut budget()).unwrap();
    let names: Vec<&str> = decoded.batch.series.iter().map(|series| series.labels.name()).collect();
    let histogram = ["my_histogram_sum", "my_histogram_count", "my_histogram_bucket", "my_histogram_bucket"];
    assert_eq!(
        names,
        [&["my_counter_total", "my_gauge_ratio"][..], &histogram, &["my_exponential_histogram"]].concat()
    );
    for name in ["logs.json", "events.json"] {
        let logs = std::fs::read(format!("{directory}/{name}")).unwrap();
        assert!(to_protobuf(OtlpSignal::Logs, &logs).is_ok());
    }
}

#[test]
fn json_accepts_snake_case_names() {
    let snake = TRACE_JSON.replace("resourceSpans", "resource_spans").replace("scopeSpans", "scope_spans");
    let snake = snake.replace("startTimeUnixNano", "start_time_unix_nano").replace("traceId", "trace_id");
    let convert = |json: &str| to_protobuf(OtlpSignal::Traces, json.as_bytes()).unwrap();
    assert_eq!(convert(&snake), convert(TRACE_JSON));
}

#[test]
fn rejects_json_with_only_unknown_fields() {
    for body in [
        r#"{"spans":[{"name":"a"}]}"#,
        r#"{"resourceMetrics":[{"scopeMetrics":[]}]}"#,
        r#"{"resourceSpans":[{"instrumentationLibrarySpans":[{"spans":[{"name":"a"}]}]}]}"#,
    ] {
        assert_rejected(to_protobuf(OtlpSignal::Traces, body.as_bytes()), "nothing to store");
    }
    for body in ["{}", r#"{"resourceSpans":[]}"#, r#"{"resourceSpans":null}"#] {
        to_protobuf(OtlpSignal::Traces, body.as_bytes()).unwrap();
    }
}
