//! Tests of name collisions, ignored fields and the memory limits for log fields.

use super::*;

fn bulk_body(documents: &[&str]) -> String {
    documents.iter().flat_map(|&document| ["{\"index\":{}}\n", document, "\n"]).collect()
}

/// Decodes one bulk document with these query parameters.
pub(super) fn decode_document(document: &str, parameters: &[(&str, &str)]) -> RecordTuple {
    let mut mapping = bulk::FieldMapping::default();
    for (parameter, value) in parameters {
        assert!(mapping.set_parameter(parameter, value));
    }
    decode_bulk(&bulk_body(&[document]), &mapping).0.remove(0)
}

fn otlp_body(resource: Vec<KeyValue>, records: Vec<Vec<KeyValue>>) -> Vec<u8> {
    let record = |attributes| LogRecord { attributes, ..LogRecord::default() };
    let scope = ScopeLogs { log_records: records.into_iter().map(record).collect(), ..ScopeLogs::default() };
    let resource = Some(Resource { attributes: resource, ..Resource::default() });
    let logs = ResourceLogs { resource, scope_logs: vec![scope], ..ResourceLogs::default() };
    ExportLogsServiceRequest { resource_logs: vec![logs] }.encode_to_vec()
}

#[test]
fn colliding_names_keep_every_value() {
    let check = |result: Result<(Vec<RecordTuple>, Rejections), Error>| {
        let metadata = result.unwrap().0.remove(0).3;
        assert!(metadata.starts_with("a_b=3 a_b_dup1=1 a_b_dup2=2 detected_level="), "{metadata}");
    };
    let body = bulk_body(&[r#"{"message":"m","a.b":1,"a":{"b":2},"a-b":3,"a_b":3}"#]);
    check(run_decoder(|out| {
        bulk::decode(&body, &bulk::FieldMapping::default(), out, &mut bulk::ItemResults::default())
    }));
    let body = r#"{"streams":[{"values":[["1","m",{"a.b":"1","a-b":"2","a_b":"3"}]]}]}"#;
    check(run_decoder(|out| push::decode_json(body, out)));
    let body = otlp_body(
        vec![key_value("a.b", string_value("1")), key_value("a-b", string_value("2"))],
        vec![vec![key_value("a_b", string_value("3"))]],
    );
    check(run_decoder(|out| otlp::decode(&body, out)));
    check(run_decoder(|out| hosts::decode_journal(b"MESSAGE=m\na_b=1\na_b=2\na_b=3\n\n", out)));
}

#[test]
fn repeated_otlp_key_replaces_value() {
    let attributes = [("a.b", "1"), ("c", "2"), ("a-b", "3"), ("a.b", "4")]
        .map(|(key, value)| key_value(key, string_value(value)));
    let body = otlp_body(Vec::new(), vec![attributes.to_vec()]);
    let (records, _) = run_decoder(|out| otlp::decode(&body, out)).unwrap();
    assert_eq!(records[0].3, "a_b=4 a_b_dup1=3 c=2 detected_level=unknown");
}

#[test]
fn collisions_do_not_change_the_stream_or_overwrite_other_fields() {
    let document = r#"{"message":"m","service.name":"a","service_name":"b","service_name_dup1":"c"}"#;
    let metadata = "detected_level=unknown service_name_dup1=c service_name_dup2=a";
    assert_eq!(decode_document(document, &[]), record_tuple("service_name=b", NOW, "m", metadata));
}

#[test]
fn non_latin_keys_have_distinct_names() {
    let parameters = [("_msg_field", "本文"), ("ignore_fields", "user.鍵")];
    let (_, _, line, metadata) =
        decode_document(r#"{"本文":"m","名":"n","user":{"鍵":"k","名":"u"}}"#, &parameters);
    assert_eq!((&*line, &*metadata), ("m", "detected_level=unknown u540d=n user_u540d=u"));
}

#[test]
fn ignored_fields_are_not_stored() {
    let check = |ignored: &str, document: &str, line: &str, metadata: &str| {
        let metadata = format!("detected_level=unknown{metadata}");
        let expected = record_tuple("service_name=unknown_service", NOW, line, &metadata);
        assert_eq!(decode_document(document, &[("ignore_fields", ignored)]), expected);
    };
    check("pin", r#"{"pin":"1", "n":2, "pin":3}"#, r#"{"n":2}"#, "");
    check("pin", r#"{"n": 2}"#, r#"{"n": 2}"#, "");
    check("u.*", r#"{"u":{"a":[1],"b":{"c":2}},"n":[1,{}]}"#, r#"{"u":{"b":{}},"n":[1,{}]}"#, "");
    check("u.pin", r#"{"msg":"m","u":[{"pin":1,"n":2}]}"#, "m", r#" u=[{"n":2}]"#);
    check("u.pin", r#"{"msg":"m","u.pin":1,"u_pin":2}"#, "m", "");
    check("u._pin,a__b", r#"{"msg":"m","u":{"_pin":1},"a__b":2}"#, "m", "");
    check("host,log", r#"{"host":"h","log":"l","n":2}"#, r#"{"n":2}"#, "");
}

#[test]
fn empty_message_is_an_empty_line_with_metadata() {
    for (document, ignored, line, metadata) in [
        (r#"{"message":"","pod":"p"}"#, "", "", "detected_level=unknown pod=p"),
        (r#"{"message":"","log":"l"}"#, "", "l", "detected_level=unknown"),
        (r#"{"note":"","pod":"p"}"#, "", r#"{"note":"","pod":"p"}"#, "detected_level=unknown"),
        (r#"{"message":"","pod":"p"}"#, "message", r#"{"pod":"p"}"#, "detected_level=unknown"),
    ] {
        let expected = record_tuple("service_name=unknown_service", NOW, line, metadata);
        assert_eq!(decode_document(document, &[("ignore_fields", ignored)]), expected, "{document}");
    }

    let (records, _) = decode_bulk(&bulk_body(&[r#"{"log":""}"#, "{}"]), &bulk::FieldMapping::default());
    assert_eq!(records[1].2, "{}", "an empty message must not affect the next document");
}

#[test]
fn wildcard_keeps_message_and_explicit_labels() {
    let parameters = [("ignore_fields", "*"), ("_stream_fields", "app")];
    let record = decode_document(r#"{"message":"m","app":"a","n":1}"#, &parameters);
    assert_eq!(record, record_tuple("app=a service_name=a", NOW, "m", "detected_level=unknown"));
}

#[test]
fn oversized_record_does_not_fail_request() {
    fn check(decode: impl FnOnce(&mut RecordCollector<'_>) -> Result<(), Error>) {
        let (mut sink, mut budget) = (CollectingSink::default(), DecodeBudget::new(64 << 20));
        let mut collector = RecordCollector::new(&mut sink, &mut budget, NOW);
        decode(&mut collector).unwrap();
        let rejected = collector.rejected;
        assert_eq!((sink.0.len(), rejected.records), (1, 1));
        assert!(rejected.reasons[0].contains("after flattening"), "{rejected:?}");
    }

    let key = "k".repeat(100_000);
    let nested = format!("{{\"{key}\":{{{}\"z\":1}}}}", "\"a\":1,".repeat(1000));
    let flat = format!("{{{}\"z\":1}}", "\"a\":1,".repeat(200_000));
    for document in [nested, flat] {
        let body = bulk_body(&[document.as_str(), "{}"]);
        check(|out| {
            bulk::decode(&body, &bulk::FieldMapping::default(), out, &mut bulk::ItemResults::default())
        });
    }
    let map = Any::KvlistValue(KeyValueList { values: vec![key_value("a", string_value("1")); 1000] });
    let body = otlp_body(Vec::new(), vec![vec![key_value(&key, map)], Vec::new()]);
    check(|out| otlp::decode(&body, out));
}

#[test]
fn unshared_sink_memory_is_charged_in_full() {
    struct CopyingSink(usize);

    impl RecordSink for CopyingSink {
        fn push_record(&mut self, _: &[(&str, &str)], row: &LogRow<'_>) -> bool {
            self.0 += pair_bytes(row.metadata);
            true
        }

        fn buffered_bytes(&self) -> usize {
            self.0
        }
    }

    let body = otlp_body(vec![key_value("long", string_value(&"x".repeat(1 << 20)))], vec![Vec::new(); 100]);
    let (mut sink, mut budget) = (CopyingSink(0), DecodeBudget::new(16 << 20));
    let result = otlp::decode(&body, &mut RecordCollector::new(&mut sink, &mut budget, NOW));
    assert!(matches!(result, Err(Error::TooLarge(_))), "{result:?}");
    assert!(sink.0 < 24 << 20, "{}", sink.0);
}

#[test]
fn errors_in_the_bulk_response_are_charged() {
    let body = bulk_body(&["x"; 10_000]);
    let result = run_decoder(|out| {
        bulk::decode(&body, &bulk::FieldMapping::default(), out, &mut bulk::ItemResults::default())
    });
    assert!(matches!(result, Err(Error::TooLarge(_))), "{result:?}");
}
