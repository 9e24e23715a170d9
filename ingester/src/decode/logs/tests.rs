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

use super::*;

mod fields;
mod hosts;

pub(crate) const NOW: i64 = 1_767_225_600_000_000_000;

/// A decoded record: labels, timestamp, line and metadata.
pub(crate) type Short = (String, i64, String, String);

#[derive(Default)]
pub(crate) struct Taken(pub(crate) Vec<Short>);

impl Records for Taken {
    fn record(&mut self, stream: &[(&str, &str)], row: &LogRow<'_>) -> bool {
        let shown = |pairs: &[(&str, &str)]| {
            assert!(pairs.is_sorted_by(|a, b| a.0 < b.0), "{pairs:?}");
            pairs.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ")
        };
        assert!(stream.iter().all(|(_, value)| !value.is_empty()));
        self.0.push((shown(stream), row.time_ns, row.line.to_owned(), shown(row.metadata)));
        true
    }
}

/// Runs a decoder and returns the accepted records and the rejections.
pub(crate) fn decoded<R>(
    work: impl FnOnce(&mut Recorder<'_>) -> Result<R, Error>,
) -> Result<(Vec<Short>, Rejected), Error> {
    let (mut taken, mut allowance) = (Taken::default(), Allowance::new(1 << 20));
    let mut recorder = Recorder::new(&mut taken, &mut allowance, NOW);
    work(&mut recorder)?;
    let rejected = recorder.rejected;
    Ok((taken.0, rejected))
}

fn short(stream: &str, time_ns: i64, line: &str, metadata: &str) -> Short {
    (stream.to_owned(), time_ns, line.to_owned(), metadata.to_owned())
}

fn value(value: Any) -> Option<AnyValue> {
    Some(AnyValue { value: Some(value) })
}

fn pair(key: &str, of: Any) -> KeyValue {
    KeyValue { key: key.into(), value: value(of), ..KeyValue::default() }
}

fn text(text: &str) -> Any {
    Any::StringValue(text.into())
}

fn request() -> ExportLogsServiceRequest {
    let map = KeyValueList { values: vec![pair("b", Any::IntValue(-2)), pair("a", text("\"x\""))] };
    let list =
        ArrayValue { values: vec![AnyValue { value: Some(Any::DoubleValue(0.5)) }, AnyValue::default()] };
    let first = LogRecord {
        time_unix_nano: 7,
        observed_time_unix_nano: 9,
        severity_number: 13,
        body: value(text("hello")),
        attributes: vec![
            pair("http.status", Any::IntValue(200)),
            pair("map", Any::KvlistValue(map.clone())),
            pair("list", Any::ArrayValue(list)),
            pair("os", text("of the record")),
            pair("nothing", text("")),
        ],
        trace_id: vec![0xab; 16],
        span_id: vec![0; 8],
        flags: 1,
        ..LogRecord::default()
    };
    let second = LogRecord {
        observed_time_unix_nano: 11,
        severity_text: "Odd".into(),
        body: value(Any::KvlistValue(map)),
        event_name: "e".into(),
        ..LogRecord::default()
    };
    let scope = InstrumentationScope {
        name: "lib".into(),
        attributes: vec![pair("x", Any::BoolValue(true))],
        ..Default::default()
    };
    let logs = ScopeLogs {
        scope: Some(scope),
        log_records: vec![first, second, LogRecord::default()],
        ..Default::default()
    };
    let attributes =
        vec![pair("service.name", text("shop")), pair("os", text("linux")), pair("k8s.pod.name", text("p"))];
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
fn otlp_becomes_streams_and_metadata() {
    let (records, rejected) = decoded(|out| otlp::decode(&request().encode_to_vec(), out)).unwrap();
    let stream = "k8s_pod_name=p service_name=shop";
    let first = "detected_level=warn flags=1 http_status=200 list=[0.5,null] map_a=\"x\" map_b=-2 \
                 observed_timestamp=9 os=of the record os_dup1=linux scope_name=lib severity_number=13 \
                 trace_id=abababababababababababababababab x=true";
    let second = "detected_level=Odd event_name=e os=linux scope_name=lib severity_text=Odd x=true";
    let third = "detected_level=unknown os=linux scope_name=lib x=true";
    let expected = [
        short(stream, 7, "hello", first),
        short(stream, 11, r#"{"a":"\"x\"","b":-2}"#, second),
        short(stream, NOW, "", third),
    ];
    assert_eq!((&*records, rejected), (&expected[..], Rejected::default()));
}

#[test]
fn times_beyond_all_clocks_are_refused_alone() {
    let mut request = request();
    request.resource_logs[0].scope_logs[0].log_records[0].time_unix_nano = u64::MAX;
    let (records, rejected) = decoded(|out| otlp::decode(&request.encode_to_vec(), out)).unwrap();
    assert_eq!((records.len(), rejected.records), (2, 1));
    assert!(rejected.reasons[0].contains("2262"));
}

/// Decodes every prefix of `body`. Each must fail or yield at most `total_records` records, without
/// panicking.
fn cut_everywhere(body: &[u8], whole: usize, decode: impl Fn(&[u8], &mut Recorder<'_>) -> Result<(), Error>) {
    let count = |body: &[u8]| decoded(|out| decode(body, out)).map(|(records, _)| records.len());
    assert_eq!(count(body).unwrap(), whole);
    let mut is_refused = false;
    for len in 0..body.len() {
        match count(&body[..len]) {
            Ok(records) => assert!(records <= whole, "cut at {len}"),
            Err(_) => is_refused = true,
        }
    }
    assert!(is_refused || whole == 0);
}

const PUSH: &str = r#"{"streams":[
    {"stream":{"app":"a","level":"Warn"},"values":[["5","one\n\"two\""],["6","three",{"id":"7","x.y":"\u00e9"}]]},
    {"values":[["7","four"]],"stream":{"job":"b","empty":""}}]}"#;

#[test]
fn every_cut_is_an_error_or_less() {
    cut_everywhere(&request().encode_to_vec(), 3, otlp::decode);
    let json = |body: &[u8], out: &mut Recorder<'_>| {
        push::decode_json(&String::from_utf8_lossy(body), out).map(drop)
    };
    cut_everywhere(PUSH.as_bytes(), 3, json);
    cut_everywhere(&pushed(), 3, |body, out| push::decode_protobuf(body, out).map(drop));
    let bulk = |body: &[u8], out: &mut Recorder<'_>| {
        bulk::decode(
            &String::from_utf8_lossy(body),
            &bulk::Names::default(),
            out,
            &mut bulk::Items::default(),
        )
    };
    cut_everywhere(BULK.as_bytes(), 3, bulk);
    cut_everywhere(hosts::JOURNAL, 2, hosts::journal);
}

mod pb {
    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct Push {
        #[prost(message, repeated, tag = "1")]
        pub(super) streams: Vec<Stream>,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct Stream {
        #[prost(string, tag = "1")]
        pub(super) labels: String,
        #[prost(message, repeated, tag = "2")]
        pub(super) entries: Vec<Entry>,
        #[prost(uint64, tag = "3")]
        pub(super) hash: u64,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct Entry {
        #[prost(message, optional, tag = "1")]
        pub(super) timestamp: Option<Time>,
        #[prost(string, tag = "2")]
        pub(super) line: String,
        #[prost(message, repeated, tag = "3")]
        pub(super) metadata: Vec<Pair>,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct Time {
        #[prost(int64, tag = "1")]
        pub(super) seconds: i64,
        #[prost(int32, tag = "2")]
        pub(super) nanos: i32,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct Pair {
        #[prost(string, tag = "1")]
        pub(super) name: String,
        #[prost(string, tag = "2")]
        pub(super) value: String,
    }
}

fn entry(time_ns: i64, line: &str, metadata: &[(&str, &str)]) -> pb::Entry {
    let time = pb::Time {
        seconds: time_ns.div_euclid(1_000_000_000),
        nanos: time_ns.rem_euclid(1_000_000_000) as i32,
    };
    let pair = |(name, value): &(&str, &str)| pb::Pair { name: (*name).into(), value: (*value).into() };
    pb::Entry { timestamp: Some(time), line: line.into(), metadata: metadata.iter().map(pair).collect() }
}

/// Returns the protobuf equivalent of [`PUSH_JSON`].
pub(crate) fn pushed() -> Vec<u8> {
    let stream = |labels: &str, entries| pb::Stream { labels: labels.into(), entries, hash: 1 };
    let first = vec![entry(5, "one\n\"two\"", &[]), entry(6, "three", &[("id", "7"), ("x.y", "é")])];
    let second = vec![entry(7, "four", &[])];
    let streams = vec![stream(r#"{app="a", level="Warn"}"#, first), stream(r#"{job="b", empty=""}"#, second)];
    pb::Push { streams }.encode_to_vec()
}

#[test]
fn a_push_means_the_same_in_both_forms() {
    let json = decoded(|out| push::decode_json(PUSH, out)).unwrap();
    assert_eq!(json, decoded(|out| push::decode_protobuf(&pushed(), out)).unwrap());
    let first = "app=a level=Warn service_name=a";
    let expected = [
        short(first, 5, "one\n\"two\"", "detected_level=warn"),
        short(first, 6, "three", "detected_level=warn id=7 x_y=é"),
        short("job=b service_name=b", 7, "four", "detected_level=unknown"),
    ];
    assert_eq!(json, (expected.to_vec(), Rejected::default()));
}

proptest! {
    #[test]
    fn damage_is_never_a_panic(flips in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..5)) {
        let damaged = |body: &[u8]| {
            let mut body = body.to_vec();
            for (at, bits) in &flips {
                let at = at.index(body.len());
                body[at] ^= bits;
            }
            body
        };
        let text = |body: &str| String::from_utf8_lossy(&damaged(body.as_bytes())).into_owned();
        let _ = decoded(|out| otlp::decode(&damaged(&request().encode_to_vec()), out));
        let _ = decoded(|out| push::decode_protobuf(&damaged(&pushed()), out));
        let _ = decoded(|out| push::decode_json(&text(PUSH), out));
        let names = bulk::Names::default();
        let _ = decoded(|out| bulk::decode(&text(BULK), &names, out, &mut bulk::Items::default()));
        let _ = decoded(|out| hosts::journal(&damaged(hosts::JOURNAL), out));
    }

    #[test]
    fn any_push_means_the_same_in_both_forms(
        labels in prop::collection::btree_map("[a-c_]{1,3}", "[a-zé\"\\\\\n]{0,4}", 0..4),
        entries in prop::collection::vec((any::<i64>(), ".{0,20}", prop::collection::btree_map("[a-e.]{1,3}", ".{0,5}", 0..4)), 1..5),
    ) {
        let values: Vec<_> = entries.iter().map(|(time, line, metadata)| serde_json::json!([time.to_string(), line, metadata])).collect();
        let body = serde_json::json!({"streams": [{"stream": labels, "values": values}]}).to_string();
        let json = decoded(|out| push::decode_json(&body, out)).unwrap();
        let quoted: Vec<String> = labels.iter().map(|(name, value)| format!("{name}={}", serde_json::json!(value))).collect();
        let pairs = |metadata: &std::collections::BTreeMap<String, String>| -> Vec<(String, String)> {
            metadata.iter().map(|(name, value)| (name.clone(), value.clone())).collect()
        };
        let entries = entries.iter().map(|(time, line, metadata)| {
            let pairs = pairs(metadata);
            let pairs: Vec<(&str, &str)> = pairs.iter().map(|(name, value)| (&**name, &**value)).collect();
            entry(*time, line, &pairs)
        });
        let stream = pb::Stream { labels: format!("{{{}}}", quoted.join(",")), entries: entries.collect(), hash: 0 };
        let protobuf = decoded(|out| push::decode_protobuf(&pb::Push { streams: vec![stream] }.encode_to_vec(), out));
        prop_assert_eq!(json, protobuf.unwrap());
    }
}

#[test]
fn good_entries_are_kept_beside_bad_ones() {
    let body = r#"{"streams":[
        {"stream":{"a":"b"},"values":[["1","x"],[2,"x"],["now","x"],["3"],["4",5],["5","x",{"n":1}],["6","y"],7]},
        {"stream":{"bad-name":"b"},"values":[["1","x"],["2","x"]]},
        {"stream":{"a":"b"},"values":null},{"stream":{"a":5},"values":[["8","z"]]},
        {"labels":"{a=\"b\"}","entries":[{"ts":"1970-01-01T00:00:00.000000009Z","line":"old"}]}],"more":[{}]}"#;
    let (records, rejected) = decoded(|out| push::decode_json(body, out)).unwrap();
    let lines: Vec<(i64, &str)> = records.iter().map(|(_, time, line, _)| (*time, &**line)).collect();
    assert_eq!(lines, [(1, "x"), (6, "y"), (8, "z"), (9, "old")]);
    assert_eq!((rejected.records, rejected.reasons.len()), (8, 5), "{rejected:?}");
    assert!(rejected.reasons.iter().any(|reason| reason.contains("bad-name")), "{rejected:?}");
}

#[test]
fn a_bomb_of_attributes_is_stopped() {
    let mut request = request();
    let resource = &mut request.resource_logs[0];
    resource.resource.as_mut().unwrap().attributes.push(pair("long", text(&"x".repeat(10_000))));
    resource.scope_logs[0].log_records = vec![LogRecord::default(); 1000];
    let result = decoded(|out| otlp::decode(&request.encode_to_vec(), out));
    assert!(matches!(result, Err(Error::TooLarge(_))), "{result:?}");
}

const BULK: &str = r#"{"create":{"_index":"logs"}}
{"@timestamp":"1970-01-01T00:00:01Z","message":"one","service":{"name":"shop"},"log":{"level":"WARN","offset":7},"tags":["a","b"]}

{"index":{}}
{"@timestamp":2000,"log":"two","kubernetes":{"labels":{"app":"k"},"pod":"p\u0031"}}
{"create":{}}
{"a":{"b":null,"c":true}}
"#;

fn bulk(body: &str, names: &bulk::Names) -> (Vec<Short>, String) {
    let mut items = bulk::Items::default();
    let (records, _) = decoded(|out| bulk::decode(body, names, out, &mut items)).unwrap();
    (records, items.answer(None))
}

#[test]
fn what_shards_refuse_is_said_of_each_document() {
    let mut items = bulk::Items::default();
    decoded(|out| bulk::decode(BULK, &bulk::Names::default(), out, &mut items)).unwrap();
    let answer = |accepted| -> Vec<String> {
        let answer: serde_json::Value = serde_json::from_str(&items.answer(Some(&accepted))).unwrap();
        let results =
            answer["items"].as_array().unwrap().iter().flat_map(|item| item.as_object().unwrap().values());
        results.map(|result| result["error"]["reason"].as_str().unwrap_or("taken").to_owned()).collect()
    };
    assert_eq!(answer(i64::MIN..=i64::MAX), ["taken"; 3]);
    let reasons = answer(1001..=1_999_999);
    assert_eq!(
        reasons[0],
        "time 1970-01-01T00:00:01Z is before 1970-01-01T00:00:01.001Z, where retention ends"
    );
    assert_eq!(reasons[1], "time 1970-01-01T00:33:20Z is after 1970-01-01T00:33:19.999Z: is a clock wrong?");
}

#[test]
fn documents_become_records() {
    let (records, answer) = bulk(BULK, &bulk::Names::default());
    let expected = [
        short(
            "service_name=shop",
            1_000_000_000,
            "one",
            "detected_level=warn log_level=WARN log_offset=7 tags=[\"a\",\"b\"]",
        ),
        short(
            "kubernetes_labels_app=k service_name=k",
            2_000_000_000_000,
            "two",
            "detected_level=unknown kubernetes_pod=p1",
        ),
        short("service_name=unknown_service", NOW, r#"{"a":{"b":null,"c":true}}"#, "detected_level=unknown"),
    ];
    assert_eq!(records, expected);
    let item = |action: &str| format!("{{\"{action}\":{{\"status\":201}}}}");
    let items = [item("create"), item("index"), item("create")].join(",");
    assert_eq!(answer, format!("{{\"took\":1,\"errors\":false,\"items\":[{items}]}}"));
}

#[test]
fn senders_say_which_field_is_what() {
    let mut names = bulk::Names::default();
    assert!(names.set("_msg_field", "event.original, text") && names.set("_time_field", "when"));
    assert!(names.set("_stream_fields", "host.name,_x") && names.set("ignore_fields", "agent.*,secret"));
    assert!(!names.set("filter_path", "items"));
    let body = "{\"index\":{}}\n{\"when\":\"1970-01-01 00:00:03\",\"text\":\"t\",\"message\":\"m\",\"host\":{\"name\":\"h\",\"ip\":1},\"agent\":{\"id\":1},\"secret\":2}\n";
    let expected = short(
        "host_name=h service_name=unknown_service",
        3_000_000_000,
        "t",
        "detected_level=unknown host_ip=1 message=m",
    );
    assert_eq!(bulk(body, &names).0, [expected]);
}

#[test]
fn each_action_has_its_answer() {
    let body = "{\"create\":{}}\nnot json\n{\"delete\":{\"_id\":\"1\"}}\n{\"update\":{}}\n{}\n{\"index\":{}}\n{\"@timestamp\":\"soon\"}\n{\"index\":{}}\n{\"message\":\"fine\"}";
    let (records, answer) = bulk(body, &bulk::Names::default());
    assert_eq!(records.len(), 1);
    let answer: serde_json::Value = serde_json::from_str(&answer).unwrap();
    assert_eq!(answer["errors"], true);
    let statuses: Vec<(String, u64)> = answer["items"]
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
        let mut items = bulk::Items::default();
        assert!(
            decoded(|out| bulk::decode(body, &bulk::Names::default(), out, &mut items)).is_err(),
            "{body}"
        );
    }
}
