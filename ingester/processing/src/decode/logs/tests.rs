//! Tests of the log decoders: each protocol yields the expected records, and malformed input causes no panic.

use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
use opentelemetry_proto::tonic::common::v1::any_value::Value as Any;
use opentelemetry_proto::tonic::common::v1::{
    AnyValue, ArrayValue, InstrumentationScope, KeyValue, KeyValueList,
};
use opentelemetry_proto::tonic::logs::v1::{LogRecord, ResourceLogs, ScopeLogs};
use opentelemetry_proto::tonic::resource::v1::Resource;
use proptest::prelude::*;
use prost::Message;
use tricord_testkit::decoder_fixtures::loki::{self as pb, push_entry, push_protobuf};

use super::*;

mod documents;
mod fields;
mod hosts;

pub(crate) const NOW: i64 = 1_767_225_600_000_000_000;

/// A decoded record: labels, timestamp, line and metadata.
pub(crate) type RecordTuple = (String, i64, String, String);

#[derive(Default)]
pub(crate) struct CollectingSink(pub(crate) Vec<RecordTuple>);

impl RecordSink for CollectingSink {
    fn push_record(&mut self, stream: &[(&str, &str)], row: &LogRow<'_>) -> bool {
        let format_pairs = |pairs: &[(&str, &str)]| {
            assert!(pairs.is_sorted_by(|a, b| a.0 < b.0), "{pairs:?}");
            pairs.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ")
        };
        assert!(stream.iter().all(|(_, value)| !value.is_empty()));
        self.0.push((format_pairs(stream), row.time_ns, row.line.to_owned(), format_pairs(row.metadata)));
        true
    }
}

/// Runs a decoder and returns the accepted records and the rejections.
pub(crate) fn run_decoder<R>(
    decode: impl FnOnce(&mut RecordCollector<'_>) -> Result<R, Error>,
) -> Result<(Vec<RecordTuple>, Rejections), Error> {
    let (mut sink, mut budget) = (CollectingSink::default(), DecodeBudget::new(1 << 20));
    let mut collector = RecordCollector::new(&mut sink, &mut budget, NOW);
    decode(&mut collector)?;
    let rejected = collector.rejected;
    Ok((sink.0, rejected))
}

fn record_tuple(stream: &str, time_ns: i64, line: &str, metadata: &str) -> RecordTuple {
    (stream.to_owned(), time_ns, line.to_owned(), metadata.to_owned())
}

fn any_value(value: Any) -> Option<AnyValue> {
    Some(AnyValue { value: Some(value) })
}

fn key_value(key: &str, content: Any) -> KeyValue {
    KeyValue { key: key.into(), value: any_value(content), ..KeyValue::default() }
}

fn string_value(text: &str) -> Any {
    Any::StringValue(text.into())
}

fn otlp_request() -> ExportLogsServiceRequest {
    let map = KeyValueList {
        values: vec![key_value("b", Any::IntValue(-2)), key_value("a", string_value("\"x\""))],
    };
    let list =
        ArrayValue { values: vec![AnyValue { value: Some(Any::DoubleValue(0.5)) }, AnyValue::default()] };
    let first = LogRecord {
        time_unix_nano: 7,
        observed_time_unix_nano: 9,
        severity_number: 13,
        body: any_value(string_value("hello")),
        attributes: vec![
            key_value("http.status", Any::IntValue(200)),
            key_value("map", Any::KvlistValue(map.clone())),
            key_value("list", Any::ArrayValue(list)),
            key_value("os", string_value("of the record")),
            key_value("nothing", string_value("")),
        ],
        trace_id: vec![0xab; 16],
        span_id: vec![0; 8],
        flags: 1,
        ..LogRecord::default()
    };
    let second = LogRecord {
        observed_time_unix_nano: 11,
        severity_text: "Odd".into(),
        body: any_value(Any::KvlistValue(map)),
        event_name: "e".into(),
        ..LogRecord::default()
    };
    let scope = InstrumentationScope {
        name: "lib".into(),
        attributes: vec![key_value("x", Any::BoolValue(true))],
        ..Default::default()
    };
    let logs = ScopeLogs {
        scope: Some(scope),
        log_records: vec![first, second, LogRecord::default()],
        ..Default::default()
    };
    let attributes = vec![
        key_value("service.name", string_value("shop")),
        key_value("os", string_value("linux")),
        key_value("k8s.pod.name", string_value("p")),
    ];
    let resource = Resource { attributes, ..Resource::default() };
    ExportLogsServiceRequest {
        resource_logs: vec![ResourceLogs {
            resource: Some(resource),
            scope_logs: vec![logs],
            ..Default::default()
        }],
    }
}

#[test]
fn maps_otlp_to_streams_and_metadata() {
    let (records, rejected) = run_decoder(|out| otlp::decode(&otlp_request().encode_to_vec(), out)).unwrap();
    let stream = "k8s_pod_name=p service_name=shop";
    let first = "detected_level=warn flags=1 http_status=200 list=[0.5,null] map_a=\"x\" map_b=-2 \
                 observed_timestamp=9 os=of the record os_dup1=linux scope_name=lib severity_number=13 \
                 trace_id=abababababababababababababababab x=true";
    let second = "detected_level=Odd event_name=e os=linux scope_name=lib severity_text=Odd x=true";
    let third = "detected_level=unknown os=linux scope_name=lib x=true";
    let expected = [
        record_tuple(stream, 7, "hello", first),
        record_tuple(stream, 11, r#"{"a":"\"x\"","b":-2}"#, second),
        record_tuple(stream, NOW, "", third),
    ];
    assert_eq!((&*records, rejected), (&expected[..], Rejections::default()));
}

#[test]
fn out_of_range_timestamp_rejects_only_its_record() {
    let mut request = otlp_request();
    request.resource_logs[0].scope_logs[0].log_records[0].time_unix_nano = u64::MAX;
    let (records, rejected) = run_decoder(|out| otlp::decode(&request.encode_to_vec(), out)).unwrap();
    assert_eq!((records.len(), rejected.records), (2, 1));
    assert!(rejected.reasons[0].contains("2262"));
}

/// Decodes every prefix of `body`. Each must fail or yield at most `total_records` records, without
/// panicking.
fn check_all_truncations(
    body: &[u8],
    total_records: usize,
    decode: impl Fn(&[u8], &mut RecordCollector<'_>) -> Result<(), Error>,
) {
    let count = |body: &[u8]| run_decoder(|out| decode(body, out)).map(|(records, _)| records.len());
    assert_eq!(count(body).unwrap(), total_records);
    let mut is_rejected = false;
    for len in 0..body.len() {
        match count(&body[..len]) {
            Ok(records) => assert!(records <= total_records, "truncated at {len}"),
            Err(_) => is_rejected = true,
        }
    }
    assert!(is_rejected || total_records == 0);
}

const PUSH_JSON: &str = r#"{"streams":[
    {"stream":{"app":"a","level":"Warn"},"values":[["5","one\n\"two\""],["6","three",{"id":"7","x.y":"\u00e9"}]]},
    {"values":[["7","four"]],"stream":{"job":"b","empty":""}}]}"#;

#[test]
fn truncated_body_fails_or_yields_no_extra_records() {
    check_all_truncations(&otlp_request().encode_to_vec(), 3, otlp::decode);
    let json = |body: &[u8], out: &mut RecordCollector<'_>| {
        push::decode_json(&String::from_utf8_lossy(body), out).map(drop)
    };
    check_all_truncations(PUSH_JSON.as_bytes(), 3, json);
    check_all_truncations(&push_protobuf(), 3, |body, out| push::decode_protobuf(body, out).map(drop));
    let bulk = |body: &[u8], out: &mut RecordCollector<'_>| {
        bulk::decode(
            &String::from_utf8_lossy(body),
            &bulk::FieldMapping::default(),
            out,
            &mut bulk::ItemResults::default(),
        )
    };
    check_all_truncations(BULK_BODY.as_bytes(), 3, bulk);
    check_all_truncations(hosts::JOURNAL, 2, hosts::decode_journal);
}

#[test]
fn json_and_protobuf_push_decode_equally() {
    let json = run_decoder(|out| push::decode_json(PUSH_JSON, out)).unwrap();
    assert_eq!(json, run_decoder(|out| push::decode_protobuf(&push_protobuf(), out)).unwrap());
    let first = "app=a level=Warn service_name=a";
    let expected = [
        record_tuple(first, 5, "one\n\"two\"", "detected_level=warn"),
        record_tuple(first, 6, "three", "detected_level=warn id=7 x_y=é"),
        record_tuple("job=b service_name=b", 7, "four", "detected_level=unknown"),
    ];
    assert_eq!(json, (expected.to_vec(), Rejections::default()));
}

proptest! {
    #[test]
    fn corrupt_input_does_not_panic(flips in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..5)) {
        let corrupt = |body: &[u8]| {
            let mut body = body.to_vec();
            for (index, bits) in &flips {
                let index = index.index(body.len());
                body[index] ^= bits;
            }
            body
        };
        let text = |body: &str| String::from_utf8_lossy(&corrupt(body.as_bytes())).into_owned();
        let _ = run_decoder(|out| otlp::decode(&corrupt(&otlp_request().encode_to_vec()), out));
        let _ = run_decoder(|out| push::decode_protobuf(&corrupt(&push_protobuf()), out));
        let _ = run_decoder(|out| push::decode_json(&text(PUSH_JSON), out));
        let mapping = bulk::FieldMapping::default();
        let _ = run_decoder(|out| bulk::decode(&text(BULK_BODY), &mapping, out, &mut bulk::ItemResults::default()));
        let _ = run_decoder(|out| hosts::decode_journal(&corrupt(hosts::JOURNAL), out));
    }

    #[test]
    fn random_json_and_protobuf_pushes_decode_equally(
        labels in prop::collection::btree_map("[a-c_]{1,3}", "[a-zé\"\\\\\n]{0,4}", 0..4),
        entries in prop::collection::vec((any::<i64>(), ".{0,20}", prop::collection::btree_map("[a-e.]{1,3}", ".{0,5}", 0..4)), 1..5),
    ) {
        let values: Vec<_> = entries.iter().map(|(time, line, metadata)| serde_json::json!([time.to_string(), line, metadata])).collect();
        let body = serde_json::json!({"streams": [{"stream": labels, "values": values}]}).to_string();
        let json = run_decoder(|out| push::decode_json(&body, out)).unwrap();
        let quoted: Vec<String> = labels.iter().map(|(name, value)| format!("{name}={}", serde_json::json!(value))).collect();
        let pairs = |metadata: &std::collections::BTreeMap<String, String>| -> Vec<(String, String)> {
            metadata.iter().map(|(name, value)| (name.clone(), value.clone())).collect()
        };
        let entries = entries.iter().map(|(time, line, metadata)| {
            let pairs = pairs(metadata);
            let pairs: Vec<(&str, &str)> = pairs.iter().map(|(name, value)| (&**name, &**value)).collect();
            push_entry(*time, line, &pairs)
        });
        let stream = pb::PushStream { labels: format!("{{{}}}", quoted.join(",")), entries: entries.collect(), hash: 0 };
        let protobuf = run_decoder(|out| push::decode_protobuf(&pb::PushRequest { streams: vec![stream] }.encode_to_vec(), out));
        prop_assert_eq!(json, protobuf.unwrap());
    }
}

#[test]
fn keeps_valid_entries_among_invalid_ones() {
    let body = r#"{"streams":[
        {"stream":{"a":"b"},"values":[["1","x"],[2,"x"],["now","x"],["3"],["4",5],["5","x",{"n":1}],["6","y"],7]},
        {"stream":{"bad-name":"b"},"values":[["1","x"],["2","x"]]},
        {"stream":{"a":"b"},"values":null},{"stream":{"a":5},"values":[["8","z"]]},
        {"labels":"{a=\"b\"}","entries":[{"ts":"1970-01-01T00:00:00.000000009Z","line":"old"}]}],"more":[{}]}"#;
    let (records, rejected) = run_decoder(|out| push::decode_json(body, out)).unwrap();
    let lines: Vec<(i64, &str)> = records.iter().map(|(_, time, line, _)| (*time, &**line)).collect();
    assert_eq!(lines, [(1, "x"), (6, "y"), (8, "z"), (9, "old")]);
    assert_eq!((rejected.records, rejected.reasons.len()), (8, 5), "{rejected:?}");
    assert!(rejected.reasons.iter().any(|reason| reason.contains("bad-name")), "{rejected:?}");
}

#[test]
fn repeated_resource_attributes_exhaust_budget() {
    let mut request = otlp_request();
    let resource = &mut request.resource_logs[0];
    resource.resource.as_mut().unwrap().attributes.push(key_value("long", string_value(&"x".repeat(10_000))));
    resource.scope_logs[0].log_records = vec![LogRecord::default(); 1000];
    let result = run_decoder(|out| otlp::decode(&request.encode_to_vec(), out));
    assert!(matches!(result, Err(Error::TooLarge(_))), "{result:?}");
}

const BULK_BODY: &str = r#"{"create":{"_index":"logs"}}
{"@timestamp":"1970-01-01T00:00:01Z","message":"one","service":{"name":"shop"},"log":{"level":"WARN","offset":7},"tags":["a","b"]}

{"index":{}}
{"@timestamp":2000,"log":"two","kubernetes":{"labels":{"app":"k"},"pod":"p\u0031"}}
{"create":{}}
{"a":{"b":null,"c":true}}
"#;

fn decode_bulk(body: &str, mapping: &bulk::FieldMapping) -> (Vec<RecordTuple>, String) {
    let mut items = bulk::ItemResults::default();
    let (records, _) = run_decoder(|out| bulk::decode(body, mapping, out, &mut items)).unwrap();
    (records, items.to_response_body(None))
}

#[test]
fn bulk_response_reports_shard_rejections_per_document() {
    let mut items = bulk::ItemResults::default();
    run_decoder(|out| bulk::decode(BULK_BODY, &bulk::FieldMapping::default(), out, &mut items)).unwrap();
    let reasons_for = |accepted| -> Vec<String> {
        let response: serde_json::Value =
            serde_json::from_str(&items.to_response_body(Some(&accepted))).unwrap();
        let results =
            response["items"].as_array().unwrap().iter().flat_map(|item| item.as_object().unwrap().values());
        results.map(|result| result["error"]["reason"].as_str().unwrap_or("accepted").to_owned()).collect()
    };
    assert_eq!(reasons_for(i64::MIN..=i64::MAX), ["accepted"; 3]);
    let reasons = reasons_for(1001..=1_999_999);
    assert_eq!(
        reasons[0],
        "timestamp 1970-01-01T00:00:01Z is before the retention horizon 1970-01-01T00:00:01.001Z"
    );
    assert_eq!(
        reasons[1],
        "timestamp 1970-01-01T00:33:20Z is after the latest accepted time 1970-01-01T00:33:19.999Z; \
         check the client's clock"
    );
}

#[test]
fn maps_bulk_documents_to_records() {
    let (records, response) = decode_bulk(BULK_BODY, &bulk::FieldMapping::default());
    let expected = [
        record_tuple(
            "service_name=shop",
            1_000_000_000,
            "one",
            "_index=logs detected_level=warn log_level=WARN log_offset=7 tags=[\"a\",\"b\"]",
        ),
        record_tuple(
            "kubernetes_labels_app=k service_name=k",
            2_000_000_000_000,
            "two",
            "detected_level=unknown kubernetes_pod=p1",
        ),
        record_tuple(
            "service_name=unknown_service",
            NOW,
            r#"{"a":{"b":null,"c":true}}"#,
            "detected_level=unknown",
        ),
    ];
    assert_eq!(records, expected);
    let item = |action: &str| format!("{{\"{action}\":{{\"status\":201}}}}");
    let items = [item("create"), item("index"), item("create")].join(",");
    assert_eq!(response, format!("{{\"took\":1,\"errors\":false,\"items\":[{items}]}}"));
}

#[test]
fn query_parameters_set_field_mapping() {
    let mut mapping = bulk::FieldMapping::default();
    assert!(
        mapping.set_parameter("_msg_field", "event.original, text")
            && mapping.set_parameter("_time_field", "when")
    );
    assert!(
        mapping.set_parameter("_stream_fields", "host.name,_x")
            && mapping.set_parameter("ignore_fields", "agent.*,secret")
    );
    assert!(!mapping.set_parameter("filter_path", "items"));
    let body = "{\"index\":{}}\n{\"when\":\"1970-01-01 00:00:03\",\"text\":\"t\",\"message\":\"m\",\"host\":{\"name\":\"h\",\"ip\":1},\"agent\":{\"id\":1},\"secret\":2}\n";
    let expected = record_tuple(
        "host_name=h service_name=unknown_service",
        3_000_000_000,
        "t",
        "detected_level=unknown host_ip=1 message=m",
    );
    assert_eq!(decode_bulk(body, &mapping).0, [expected]);
}

#[test]
fn bulk_response_has_status_per_action() {
    let body = "{\"create\":{}}\nnot json\n{\"delete\":{\"_id\":\"1\"}}\n{\"update\":{}}\n{}\n{\"index\":{}}\n{\"@timestamp\":\"soon\"}\n{\"index\":{}}\n{\"message\":\"fine\"}";
    let (records, response) = decode_bulk(body, &bulk::FieldMapping::default());
    assert_eq!(records.len(), 1);
    let response: serde_json::Value = serde_json::from_str(&response).unwrap();
    assert_eq!(response["errors"], true);
    let statuses: Vec<(String, u64)> = response["items"]
        .as_array()
        .unwrap()
        .iter()
        .flat_map(|item| {
            item.as_object()
                .unwrap()
                .iter()
                .map(|(action, item)| (action.clone(), item["status"].as_u64().unwrap()))
        })
        .collect();
    let expected = [("create", 400), ("delete", 400), ("update", 400), ("index", 400), ("index", 201)];
    assert_eq!(statuses, expected.map(|(action, status)| (action.to_owned(), status)));
    for body in ["{\"a\":1}\n{}\n", "{\"create\":{}}\n", "[]\n{}\n"] {
        let mut items = bulk::ItemResults::default();
        assert!(
            run_decoder(|out| bulk::decode(body, &bulk::FieldMapping::default(), out, &mut items)).is_err(),
            "{body}"
        );
    }
}
