//! Tests of Zipkin span conversion, validation and fragment merging.

use opentelemetry_proto::tonic::trace::v1::span::Link;
use serde_json::{Value, json};
use tricord_model::protobuf::put;

use super::*;

const BUDGET_BYTES: usize = 1 << 20;
const ARRIVAL_NS: u64 = 1_000_000;

fn from_json(body: &Value) -> DecodedRequest {
    decode_json(&body.to_string(), ARRIVAL_NS, &mut DecodeBudget::new(BUDGET_BYTES)).unwrap()
}

fn decode_record(record: &SpanRecord) -> (Value, Value, Span) {
    let resource = Resource::decode(record.resource.clone()).unwrap();
    let scope = InstrumentationScope::decode(record.scope.clone()).unwrap();
    let attributes = |list: &[KeyValue]| -> Value { list.iter().map(|pair| json!(pair)).collect() };
    let span = Span::decode(record.span.clone()).unwrap();
    assert_eq!(
        (span.trace_id.as_slice(), span.span_id.as_slice()),
        (&record.trace_id.0[..], &record.span_id[..])
    );
    assert_eq!((span.start_time_unix_nano, span.end_time_unix_nano), (record.start_ns, record.end_ns));
    (attributes(&resource.attributes), json!([scope.name, scope.version]), span)
}

fn attribute_json(key: &str, value: Value) -> Value {
    json!({ "key": key, "value": value })
}

#[test]
fn converts_span_to_otlp() {
    let decoded = from_json(&json!([{
        "traceId": "5af7183fb1d4cf5f", "parentId": "6b221d5bc9e6496c", "id": "352bff9a74ca9ad2",
        "kind": "CLIENT", "name": "get /api", "timestamp": 1_556_604_172_355_737u64, "duration": 1431,
        "localEndpoint": { "serviceName": "backend", "ipv4": "192.168.99.1", "port": 3306 },
        "remoteEndpoint": { "serviceName": "mysql", "ipv6": "2001:db8::c001", "port": 58648 },
        "annotations": [{ "timestamp": 1_556_604_172_355_800u64, "value": "ws" }],
        "tags": { "http.method": "GET", "error": "timed out", "retries": 2, "otel.scope.name": "lib", "otel.scope.version": "1" },
        "shared": false, "debug": true,
    }]));
    assert!(decoded.rejected.is_empty(), "{:?}", decoded.rejected);
    let (resource, scope, span) = decode_record(&decoded.batch.spans[0]);
    assert_eq!(resource, json!([attribute_json("service.name", json!({ "stringValue": "backend" }))]));
    assert_eq!(scope, json!(["lib", "1"]));
    assert_eq!(hex::encode(&span.trace_id), "00000000000000005af7183fb1d4cf5f");
    assert_eq!(hex::encode(&span.parent_span_id), "6b221d5bc9e6496c");
    assert_eq!((span.kind(), span.name.as_str()), (SpanKind::Client, "get /api"));
    assert_eq!(span.start_time_unix_nano, 1_556_604_172_355_737_000);
    assert_eq!(span.end_time_unix_nano - span.start_time_unix_nano, 1_431_000);
    let text = |text: &str| json!({ "stringValue": text });
    let expected = [
        attribute_json("http.method", text("GET")),
        attribute_json("retries", json!({ "intValue": "2" })),
        attribute_json("network.local.address", text("192.168.99.1")),
        attribute_json("network.local.port", json!({ "intValue": "3306" })),
        attribute_json("peer.service", text("mysql")),
        attribute_json("network.peer.address", text("2001:db8::c001")),
        attribute_json("network.peer.port", json!({ "intValue": "58648" })),
    ];
    assert_eq!(span.attributes.iter().map(|pair| json!(pair)).collect::<Vec<_>>(), expected);
    assert_eq!(
        (span.events[0].name.as_str(), span.events[0].time_unix_nano),
        ("ws", 1_556_604_172_355_800_000)
    );
    let status = span.status.unwrap();
    assert_eq!((status.code(), status.message.as_str()), (StatusCode::Error, "timed out"));
    assert_eq!(span.links, Vec::<Link>::new());
}

#[test]
fn protobuf_and_json_decode_equally() {
    let message = |fields: &[(u32, &[u8])]| {
        let mut out = Vec::new();
        fields.iter().for_each(|(number, bytes)| put::bytes(*number, bytes, &mut out));
        out
    };
    let mut annotation = message(&[(2, b"ws")]);
    put::fixed64(1, 8, &mut annotation);
    let mut local = message(&[(1, b"shop"), (3, &[1; 16]), (2, &[10, 0, 0, 1])]);
    put::varint(4, 80, &mut local);
    let mut span = message(&[
        (1, &[1; 16]),
        (2, &[2; 8]),
        (3, &[3; 8]),
        (5, b"a"),
        (8, &local),
        (9, &message(&[(1, b"db")])),
        (10, &annotation),
        (11, &message(&[(1, b"error"), (2, b"true")])),
        (11, &message(&[(1, b"x"), (2, b"y")])),
        (11, &message(&[(1, b"b"), (2, b"c")])),
    ]);
    put::varint(4, 2, &mut span);
    put::fixed64(6, 7, &mut span);
    put::varint(7, 3, &mut span);
    put::varint(13, 1, &mut span);
    // The second span has no IDs, and the third is truncated.
    let body = message(&[(1, &span), (1, b""), (1, &[0x0a, 5])]);
    let decoded = decode_protobuf(&body, ARRIVAL_NS, &mut DecodeBudget::new(BUDGET_BYTES)).unwrap();
    assert_eq!((decoded.rejected.spans, decoded.rejected.reasons.len()), (2, 2));
    let from_equivalent_json = from_json(&json!([{
        "traceId": "01".repeat(16), "parentId": "02".repeat(8), "id": "03".repeat(8), "kind": "SERVER", "name": "a",
        "timestamp": 7, "duration": 3, "shared": true,
        "localEndpoint": { "serviceName": "shop", "ipv4": "10.0.0.1", "ipv6": "101::1", "port": 80 },
        "remoteEndpoint": { "serviceName": "db" }, "annotations": [{ "timestamp": 8, "value": "ws" }],
        "tags": { "error": "true", "x": "y", "b": "c" },
    }]));
    assert_eq!(decoded.batch.spans, from_equivalent_json.batch.spans);
    let (_, _, span) = decode_record(&from_equivalent_json.batch.spans[0]);
    assert_eq!((span.kind(), span.status.unwrap().message), (SpanKind::Server, String::new()));
    assert!(decode_protobuf(b"\x0a\x05", ARRIVAL_NS, &mut DecodeBudget::new(BUDGET_BYTES)).is_err());
}

#[test]
fn invalid_spans_do_not_affect_valid_ones() {
    let good = json!({ "traceId": "1", "id": "2", "timestamp": "5", "duration": null, "parentId": null, "name": null });
    let with = |key: &str, value: Value| {
        let mut span = good.clone();
        span["name"] = "bad".into();
        span[key] = value;
        span
    };
    let bad = [
        (with("traceId", json!("0")), "trace ID"),
        (with("traceId", json!("xyz")), "hex digits"),
        (with("traceId", json!("1".repeat(33))), "hex digits"),
        (with("id", json!(null)), "invalid span ID"),
        (with("id", json!(5)), "malformed span: field id"),
        (with("tags", json!(["a"])), "malformed span: field tags"),
        (with("localEndpoint", json!({ "port": -1 })), "malformed span: field localEndpoint"),
        (with("kind", json!("LOCAL")), "unknown kind \"LOCAL\""),
        (with("binaryAnnotations", json!([{ "key": "a", "value": "b" }])), "Zipkin v1"),
        (with("annotations", json!([{ "value": "sr", "endpoint": { "serviceName": "a" } }])), "Zipkin v1"),
        (with("timestamp", json!(-1)), "microseconds"),
        (with("annotations", json!([{ "timestamp": {}, "value": "a" }])), "microseconds"),
        (json!(7), "malformed"),
    ];
    let mut list = vec![good.clone()];
    list.extend(bad.iter().map(|(span, _)| span.clone()));
    list.push(with("timestamp", json!(1.5e15)));
    let decoded = from_json(&list.into());
    assert_eq!((decoded.batch.spans.len(), decoded.rejected.spans), (2, bad.len() as u64));
    assert_eq!(decoded.batch.spans[1].start_ns, 1_500_000_000_000_000_000);
    for (span, reason) in bad {
        let decoded = from_json(&json!([span]));
        assert!(decoded.rejected.reasons[0].contains(reason), "{:?}", decoded.rejected);
    }
    // A span without a timestamp starts at its earliest annotation. A span that is its own parent is a root
    // span.
    let late = json!([{
        "traceId": "1", "id": "2", "parentId": "2",
        "annotations": [{ "timestamp": 9, "value": "b" }, { "timestamp": 7, "value": "a" }], "tags": { "error": "false" },
    }]);
    let (_, _, span) = decode_record(&from_json(&late).batch.spans[0]);
    assert_eq!((span.start_time_unix_nano, span.parent_span_id.len(), span.status), (7000, 0, None));
    assert_eq!(span.attributes.len(), 1);
}

#[test]
fn empty_lists_and_maps_are_interchangeable() {
    let plain = json!({ "traceId": "1", "id": "2", "timestamp": 5 });
    let expected = from_json(&json!([plain]));
    for field in ["tags", "annotations", "binaryAnnotations", "localEndpoint", "remoteEndpoint"] {
        for empty in [json!([]), json!({})] {
            let mut span = plain.clone();
            span[field] = empty;
            assert_eq!(from_json(&json!([span])), expected, "{span}");
        }
    }
}

#[test]
fn merges_fragment_into_span_of_same_service() {
    let (web, db) = (json!({ "serviceName": "web" }), json!({ "serviceName": "db" }));
    let client = json!({ "traceId": "1", "id": "2", "kind": "CLIENT", "timestamp": 5, "localEndpoint": web });
    let annotations = json!([{ "timestamp": 8, "value": "retry" }]);
    let fragmented = from_json(&json!([
        { "traceId": "1", "id": "2", "localEndpoint": db, "tags": { "error": "deadlock", "rows": "2" } },
        client,
        {
            "traceId": "1", "id": "2", "kind": "SERVER", "timestamp": 6, "localEndpoint": db,
            "tags": { "db": "shop", "rows": "1" },
        },
        { "traceId": "1", "id": "2", "name": "query", "duration": 3, "localEndpoint": db, "annotations": annotations },
    ]));
    let complete = from_json(&json!([client, {
        "traceId": "1", "id": "2", "kind": "SERVER", "name": "query", "timestamp": 6, "duration": 3,
        "localEndpoint": db, "annotations": annotations, "tags": { "db": "shop", "error": "deadlock", "rows": "2" },
    }]));
    assert!(fragmented.rejected.is_empty(), "{:?}", fragmented.rejected);
    assert_eq!(fragmented.batch.spans, complete.batch.spans);
}

#[test]
fn stores_unmatched_fragment_separately() {
    let decoded = from_json(&json!([
        { "traceId": "1", "id": "2", "kind": "CLIENT", "timestamp": 5, "duration": 2 },
        { "traceId": "9", "id": "2", "tags": { "cache": "miss" } },
        { "traceId": "1", "id": "3", "tags": { "cache": "miss" } },
        { "traceId": "1", "id": "2", "kind": "SERVER", "duration": 1 },
    ]));
    let spans = decoded.batch.spans.iter().map(|record| decode_record(record).2);
    let found: Vec<_> = spans
        .map(|span| (span.start_time_unix_nano, span.end_time_unix_nano, span.attributes.len()))
        .collect();
    assert_eq!(found, [(5000, 7000, 0), (ARRIVAL_NS, ARRIVAL_NS, 1), (7000, 7000, 1), (7000, 8000, 0)]);
}

#[test]
fn rejects_malformed_or_oversized_body() {
    let rejection_reason = |text: &str| match decode_json(text, ARRIVAL_NS, &mut DecodeBudget::new(100)) {
        Err(Error::Invalid(reason)) => reason,
        other => panic!("{text}: {other:?}"),
    };
    assert!(rejection_reason("{}").contains("not a JSON array"));
    assert!(
        rejection_reason("[{}").contains("JSON")
            && rejection_reason("[] []").contains("JSON")
            && rejection_reason("").contains("JSON")
    );
    let many = json!(vec![json!({ "traceId": "1", "id": "2", "timestamp": 5 }); 100]).to_string();
    assert!(matches!(decode_json(&many, ARRIVAL_NS, &mut DecodeBudget::new(1000)), Err(Error::TooLarge(_))));
}
