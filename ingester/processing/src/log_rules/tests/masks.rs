//! Tests of masks on structured values, spans and exemplars, and of what the manual's examples must keep.

use bytes::Bytes;
use serde_json::Value;
use tricord_model::{Batch, Exemplar, Labels, SeriesBatch, SpanRecord};
use tricord_testkit::otlp_attributes;

use super::*;
use crate::TenantLimits;
use crate::decode::otlp::{OtlpSignal, decode_traces, to_protobuf};
use crate::decode::{DecodedRequest, logs};
use crate::route::{RecordIdentity, ShardRouter};
use crate::write_rules::RequestRules;

/// Returns the text of the manual's page between `start` and `end`.
fn manual_text(start: &str, end: &str) -> &'static str {
    let page = include_str!("../../../../../docs/send/processing.md");
    page.split_once(start).unwrap().1.split_once(end).unwrap().0
}

fn manual_rules() -> LogRules {
    rules(manual_text("```yaml\n# rules.yaml\n", "```"))
}

fn shop() -> Tenant {
    Tenant::new("shop").unwrap()
}

/// Returns the hash of `Hi There`, from test case 1 of RFC 4231, in place of `HASH`.
fn with_hash(text: &str) -> String {
    text.replace("HASH", "b0344c61d8db38535ca8afceaf0bf12b")
}

#[track_caller]
fn check_line(rules: &LogRules, line: &str, expected: &str) {
    let (stored, _) = push(rules, &shop(), &json!({"app": "shop"}), &json!([["1", line]]));
    assert_eq!(stored[0][1], with_hash(expected));
}

fn encode_otlp(signal: OtlpSignal, request: &Value) -> Bytes {
    to_protobuf(signal, request.to_string().as_bytes()).unwrap().into()
}

#[test]
fn manual_masks_change_only_the_matching_values_of_json() {
    let rules = manual_rules();
    for (line, expected) in [
        (r#"{"url": "/a?password=x", "n": 1.50}"#, r#"{"url": "/a?password=", "n": 1.50}"#),
        (r#"[[{"a":["password\u003dx\ny"]}],"\u00e9"]"#, r#"[[{"a":["password=\ny"]}],"\u00e9"]"#),
        (r#"{"log":"{\"a\":\"\\u0070assword=x\",\"b\":1}"}"#, r#"{"log":"{\"a\":\"password=\",\"b\":1}"}"#),
        (r#"{"password=x":true}"#, r#"{"password=":true}"#),
        (r#""password=x""#, r#""password=""#),
        ("[main] password=x&y failed", "[main] password= failed"),
        (r#"password="x y" n=1"#, "password= n=1"),
        ("GET /a?b=1&password=x&next=/cart", "GET /a?b=1&password=&next=/cart"),
        (
            r#"INFO {"a":"password=x","b":"password=","n":1}"#,
            r#"INFO {"a":"password=","b":"password=","n":1}"#,
        ),
        (r#"{"password":"x y","n":1}"#, r#"{"password":"","n":1}"#),
        (
            r#"{"card":4111111111111111,"a":"paid 4111111111111111."}"#,
            r#"{"card":"…1111","a":"paid …1111."}"#,
        ),
        (r#"{"user":{"email":"Hi There","id":7}}"#, r#"{"user":{"email":"HASH","id":7}}"#),
        (r#"{"user.\u0065mail":["Hi There"]}"#, r#"{"user.\u0065mail":["HASH"]}"#),
        (r#"{"copy":"{\"user_email\":\"Hi There\"}"}"#, r#"{"copy":"{\"user_email\":\"HASH\"}"}"#),
        (r#"{"user_email":"Hi There","cut":"of"#, r#"{"user_email":"HASH","cut":"of"#),
    ] {
        check_line(&rules, line, expected);
    }
}

#[test]
fn manual_rules_keep_other_values_and_the_pod_label() {
    let rules = manual_rules();
    for line in [
        "the password is wrong, password= is empty",
        "order 41111111111111112 at 1767225600000000 took 0.4111111111111111",
        r#"{"spanId":"4111111111111111", "user_email_verified":true, "email":"a@b"}"#,
    ] {
        check_line(&rules, line, line);
    }

    let stream = json!({"service_name": "password=x", "k8s_pod_name": "p", "k8s_replicaset_name": "r"});
    let metadata = json!({"span_id": "4111111111111111", "trace_id": "password=x", "user_email": "a@b"});
    let (stored, _) = push(&rules, &Tenant::default(), &stream, &json!([["1", "x", metadata]]));
    assert_eq!(stored[0][0], "k8s_pod_name=p service_name=password=x");
    assert_eq!(
        stored[0][2],
        "detected_level=unknown k8s_replicaset_name=r span_id=4111111111111111 trace_id=password= user_email=a@b"
    );
}

#[test]
fn patterns_for_json_syntax_still_match_and_keep_the_line_valid() {
    let line = r#"{"pin":"12", "n":3}"#;
    for (mask, expected) in [
        (r#"find: '"pin":"([^"]*)"'"#, r#"{"pin":"", "n":3}"#),
        (r#"find: '"pin":"[^"]*"', replace: '"pin":"*"'"#, r#"{"pin":"*", "n":3}"#),
        (r#"find: '"n":(\d+)'"#, r#"{"pin":"12", "n":""}"#),
        (r"find: 'pin\W+(\w+)'", r#"{"pin":"", "n":3}"#),
        ("find: 'pin.*'", r#"{"":"", "n":3}"#),
        (r"find: '\S+:\S+'", line),
    ] {
        check_line(&rule(&format!("{{mask: {{{mask}}}}}")), line, expected);
    }
}

#[test]
fn level_loses_a_copied_value_but_keeps_a_known_name() {
    let metadata = |mask: &str, level: &str| {
        let entries = json!([["1", "x", {"level": level}]]);
        push(&rule(mask), &shop(), &json!({"app": "shop"}), &entries).0[0][2].clone()
    };
    assert_eq!(metadata("{mask: {find: hidden, in: [level]}}", "a hidden"), "detected_level=a  level=a ");
    assert_eq!(metadata("{mask: {find: rr}}", "error"), "detected_level=error level=eor");
}

#[test]
fn level_is_not_guessed_from_masked_text() {
    let entries = json!([
        ["1", "login failed password=debug"],
        ["2", "DEBUG password=error"],
        ["3", "login failed password=debug", {"detected_level": "warn"}],
    ]);
    let (stored, _) =
        push(&rule(r"{mask: {find: 'password=(\S+)'}}"), &shop(), &json!({"app": "shop"}), &entries);

    let levels: Vec<&str> = stored.iter().map(|record| record[2].as_str()).collect();
    assert_eq!(levels, ["detected_level=unknown", "detected_level=debug", "detected_level=warn"]);
}

#[test]
fn masks_continue_after_a_json_syntax_error() {
    let rules = manual_rules();
    for line in [
        r#"{"ratio":NaN,"user_email":"Hi There","n":1}"#,
        r#"{"user":{"ratio":NaN,"email":"Hi There"},"n":1}"#,
        r#"{"email":"a"} {"user":{"email":"Hi There"},"email":"b"}"#,
        r#"{"log":"{\"user_email\":\"Hi There\",\"cut"#,
        r#"{"user_email":"Hi There"#,
    ] {
        check_line(&rules, line, &line.replace("Hi There", "HASH"));
    }
    check_line(&rules, r#"{"url":"password\u003dx y"#, r#"{"url":"password= y"#);
}

#[test]
fn masks_reach_keys_that_are_data_and_keep_their_values() {
    let rules = rules(
        r"
rules:
  - { name: addresses, action: { mask: { find: '\w+@\w+' } } }
  - { name: tokens, action: { mask: { find: 'tok\w*' } } }
",
    );
    let metadata =
        json!({"to ann@a": "1", "to bob@a": "2", "eve@a tok-x": "3", "x_tok123": "4", "token": "5"});
    let (stored, _) = push(&rules, &shop(), &json!({"app": "shop"}), &json!([["1", "x", metadata]]));
    assert_eq!(stored[0][2], "_x=3 detected_level=unknown to_=2 to__dup1=1 token=5 x_=4");
}

#[test]
fn masks_reach_map_bodies_and_bytes_of_otlp_logs() {
    // These are `password=x` and `password=`.
    let (secret, masked) = (json!({"bytesValue": "cGFzc3dvcmQ9eA=="}), "cGFzc3dvcmQ9");
    let members = json!([
        {"key": "raw", "value": secret},
        {"key": "url", "value": {"stringValue": "/a?password=x"}},
        {"key": "user_email", "value": {"stringValue": "Hi There"}},
    ]);
    let records = json!([{"body": {"kvlistValue": {"values": members}}}, {"body": secret}]);
    let body =
        encode_otlp(OtlpSignal::Logs, &json!({"resourceLogs": [{"scopeLogs": [{"logRecords": records}]}]}));

    let (rules, mut collected) = (manual_rules(), CollectingSink::default());
    let mut rule_sink = RuleSink::new(&rules, &shop(), &mut collected, 1 << 20);
    let mut budget = DecodeBudget::new(1 << 20);
    logs::otlp::decode(&body, &mut RecordCollector::new(&mut rule_sink, &mut budget, 0)).unwrap();
    drop(rule_sink);

    let expected = format!(r#"{{"raw":"{masked}","url":"/a?password=","user_email":"HASH"}}"#);
    assert_eq!(collected.0[0].2, with_hash(&expected));
    assert_eq!(collected.0[1].2, masked);
}

#[test]
fn reasons_for_rejected_records_are_masked() {
    let mut router = ShardRouter::new(shop(), 1, TenantLimits::default(), 1 << 20)
        .with_log_rules(Some(Arc::new(manual_rules())), &shop());
    let added = router.add_records(RecordIdentity::Content, 1 << 20, |out| {
        out.reject(1, "invalid timestamp password=x");
        Ok(())
    });

    added.unwrap();
    assert_eq!(router.finish().invalid.reasons, ["invalid timestamp password="]);
}

/// Returns the batch that a data node receives for `batch`.
fn route(rules: LogRules, relabeling: &str, batch: Batch) -> Batch {
    let mut router = ShardRouter::new(shop(), 1, TenantLimits::default(), 1 << 20)
        .with_write_rules(Some(RequestRules::for_test(1, relabeling)))
        .with_log_rules(Some(Arc::new(rules)), &shop());
    router.add_decoded(DecodedRequest { batch, ..DecodedRequest::default() });
    Batch::decode(&router.finish().rounds[0][0].batch).unwrap()
}

/// Returns two spans that have `text` in each string, and values that no mask may change.
fn spans(text: &str, card: &Value, email: &str) -> Vec<SpanRecord> {
    let attributes = json!([
        {"key": "url.full", "value": {"stringValue": text}},
        {"key": "list", "value": {"arrayValue": {"values": [{"stringValue": text}, {"boolValue": true}]}}},
        {"key": "user", "value": {"kvlistValue": {"values": otlp_attributes(&[("email", email)])}}},
        {"key": "peer.span_id", "value": {"stringValue": "4111111111111111"}},
        {"key": format!("sent={text}"), "value": {"boolValue": true}},
        {"key": "ratio", "value": {"doubleValue": 0.411}},
    ]);
    let (trace_id, span_id) = ("41".repeat(16), "41".repeat(8));
    let with_text = json!({
        "traceId": trace_id, "spanId": span_id, "name": text, "attributes": attributes,
        "events": [{"name": text, "attributes": attributes}],
        "links": [{"traceId": trace_id, "spanId": span_id, "attributes": attributes}],
        "status": {"code": 2, "message": text},
    });
    let with_card = json!({"traceId": trace_id, "spanId": "42".repeat(8), "attributes": [{"key": "card", "value": card}]});

    let resource = otlp_attributes(&[("service.name", "password=label"), ("process.command_line", text)]);
    let scope_spans = json!([{"scope": {"name": text}, "schemaUrl": text, "spans": [with_text, with_card]}]);
    let request =
        json!({"resourceSpans": [{"resource": {"attributes": resource}, "scopeSpans": scope_spans}]});
    let body = encode_otlp(OtlpSignal::Traces, &request);
    decode_traces(&body, &mut DecodeBudget::new(1 << 20)).unwrap().batch.spans
}

#[test]
fn masked_spans_equal_spans_that_were_sent_without_the_secrets() {
    let sent = spans("a password=x b", &json!({"intValue": "4111111111111111"}), "Hi There");
    let stored = |rules| route(rules, "[]", Batch { spans: sent.clone(), ..Batch::default() }).spans;

    let card = json!({"stringValue": "…1111"});
    assert_eq!(stored(manual_rules()), spans("a password= b", &card, &with_hash("HASH")));
    assert_eq!(stored(rule("{mask: {find: password}}")), sent);

    let sent = spans("hidden", &card, "a");
    let batch = Batch { spans: sent, ..Batch::default() };
    assert_eq!(
        route(rule("{mask: {find: hidden, signals: [spans]}}"), "[]", batch).spans,
        spans("", &card, "a")
    );
}

#[test]
fn manual_relabeling_and_masks_keep_other_series_and_trace_ids() {
    let series = |name: &str, exemplar: &[(&str, &str)]| SeriesBatch {
        labels: Labels::from_pairs([("__name__", name), ("build", "1"), ("pod_template", "a")]),
        exemplars: vec![Exemplar {
            labels: Labels::from_pairs(exemplar.iter().copied()),
            t_ms: 1,
            value: 1.0,
        }],
        ..SeriesBatch::default()
    };
    let id = ("span_id", "4111111111111111");
    let sent = [id, ("url", "password=x"), ("user.email", "Hi There"), ("pod.template.hash", "a")];
    let batch =
        Batch { series: vec![series("go_threads", &[]), series("cargo_total", &sent)], ..Batch::default() };

    let stored = route(manual_rules(), manual_text("<<'END'\n", "END\n"), batch);
    let hash = with_hash("HASH");
    assert_eq!(stored.series, [series("cargo_total", &[id, ("url", "password="), ("user.email", &hash)])]);
}
