//! Tests of name collisions, ignored fields and the memory limits for log fields.

use super::*;

fn bulk_body(documents: &[&str]) -> String {
    documents.iter().flat_map(|&document| ["{\"index\":{}}\n", document, "\n"]).collect()
}

/// Decodes one bulk document with these query parameters.
fn decode_document(document: &str, parameters: &[(&str, &str)]) -> Short {
    let mut names = bulk::Names::default();
    for (parameter, value) in parameters {
        assert!(names.set(parameter, value));
    }
    bulk(&bulk_body(&[document]), &names).0.remove(0)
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
    let check = |result: Result<(Vec<Short>, Rejected), Error>| {
        let metadata = result.unwrap().0.remove(0).3;
        assert!(metadata.starts_with("a_b=3 a_b_dup1=1 a_b_dup2=2 detected_level="), "{metadata}");
    };
    let body = bulk_body(&[r#"{"message":"m","a.b":1,"a":{"b":2},"a-b":3,"a_b":3}"#]);
    check(decoded(|out| bulk::decode(&body, &bulk::Names::default(), out, &mut bulk::Items::default())));
    let body = r#"{"streams":[{"values":[["1","m",{"a.b":"1","a-b":"2","a_b":"3"}]]}]}"#;
    check(decoded(|out| push::decode_json(body, out)));
    let body =
        otlp_body(vec![pair("a.b", text("1")), pair("a-b", text("2"))], vec![vec![pair("a_b", text("3"))]]);
    check(decoded(|out| otlp::decode(&body, out)));
    check(decoded(|out| hosts::journal(b"MESSAGE=m\na_b=1\na_b=2\na_b=3\n\n", out)));
}

#[test]
fn a_repeated_key_of_an_otlp_record_replaces_its_value() {
    let attributes =
        [("a.b", "1"), ("c", "2"), ("a-b", "3"), ("a.b", "4")].map(|(key, value)| pair(key, text(value)));
    let body = otlp_body(Vec::new(), vec![attributes.to_vec()]);
    let (records, _) = decoded(|out| otlp::decode(&body, out)).unwrap();
    assert_eq!(records[0].3, "a_b=4 a_b_dup1=3 c=2 detected_level=unknown");
}

#[test]
fn collisions_do_not_change_the_stream_or_overwrite_other_fields() {
    let document = r#"{"message":"m","service.name":"a","service_name":"b","service_name_dup1":"c"}"#;
    let metadata = "detected_level=unknown service_name_dup1=c service_name_dup2=a";
    assert_eq!(decode_document(document, &[]), short("service_name=b", NOW, "m", metadata));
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
        let expected = short("service_name=unknown_service", NOW, line, &metadata);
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
fn a_wildcard_does_not_ignore_the_message_or_explicit_labels() {
    let parameters = [("ignore_fields", "*"), ("_stream_fields", "app")];
    let record = decode_document(r#"{"message":"m","app":"a","n":1}"#, &parameters);
    assert_eq!(record, short("app=a service_name=a", NOW, "m", "detected_level=unknown"));
}

#[test]
fn a_record_that_expands_beyond_the_limit_does_not_fail_the_request() {
    fn check(decode: impl FnOnce(&mut Recorder<'_>) -> Result<(), Error>) {
        let (mut taken, mut allowance) = (Taken::default(), Allowance::new(64 << 20));
        let mut recorder = Recorder::new(&mut taken, &mut allowance, NOW);
        decode(&mut recorder).unwrap();
        let rejected = recorder.rejected;
        assert_eq!((taken.0.len(), rejected.records), (1, 1));
        assert!(rejected.reasons[0].contains("after flattening"), "{rejected:?}");
    }

    let key = "k".repeat(100_000);
    let nested = format!("{{\"{key}\":{{{}\"z\":1}}}}", "\"a\":1,".repeat(1000));
    let flat = format!("{{{}\"z\":1}}", "\"a\":1,".repeat(200_000));
    for document in [nested, flat] {
        let body = bulk_body(&[document.as_str(), "{}"]);
        check(|out| bulk::decode(&body, &bulk::Names::default(), out, &mut bulk::Items::default()));
    }
    let map = Any::KvlistValue(KeyValueList { values: vec![pair("a", text("1")); 1000] });
    let body = otlp_body(Vec::new(), vec![vec![pair(&key, map)], Vec::new()]);
    check(|out| otlp::decode(&body, out));
}

#[test]
fn memory_that_the_sink_does_not_share_is_charged_in_full() {
    struct CopyingSink(usize);

    impl Records for CopyingSink {
        fn record(&mut self, _: &[(&str, &str)], row: &LogRow<'_>) -> bool {
            self.0 += pair_bytes(row.metadata);
            true
        }

        fn buffered_bytes(&self) -> usize {
            self.0
        }
    }

    let body = otlp_body(vec![pair("long", text(&"x".repeat(1 << 20)))], vec![Vec::new(); 100]);
    let (mut sink, mut allowance) = (CopyingSink(0), Allowance::new(16 << 20));
    let result = otlp::decode(&body, &mut Recorder::new(&mut sink, &mut allowance, NOW));
    assert!(matches!(result, Err(Error::TooLarge(_))), "{result:?}");
    assert!(sink.0 < 24 << 20, "{}", sink.0);
}

#[test]
fn errors_in_the_bulk_response_are_charged() {
    let body = bulk_body(&["x"; 10_000]);
    let result =
        decoded(|out| bulk::decode(&body, &bulk::Names::default(), out, &mut bulk::Items::default()));
    assert!(matches!(result, Err(Error::TooLarge(_))), "{result:?}");
}
