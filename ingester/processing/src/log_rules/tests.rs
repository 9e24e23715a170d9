//! Tests of log rules on records from the real decoders.

mod masks;

use serde_json::json;

use super::*;
use crate::decode::logs::push::decode_json;
use crate::decode::logs::tests::{CollectingSink, run_decoder};
use crate::decode::logs::{RecordCollector, bulk};
use crate::decode::{DecodeBudget, Rejections};

const KEY: [u8; 20] = [0x0b; 20];

#[track_caller]
fn rules(text: &str) -> LogRules {
    LogRules::new(text, Some(&KEY)).unwrap()
}

/// Compiles a single rule that applies `action` to all records.
#[track_caller]
fn rule(action: &str) -> LogRules {
    rules(&format!("rules: [{{name: one, action: {action}}}]"))
}

/// Pushes entries to a stream. Returns the labels, line and metadata of each stored record, and the
/// rejections.
fn push(
    rules: &LogRules,
    tenant: &Tenant,
    stream: &serde_json::Value,
    entries: &serde_json::Value,
) -> (Vec<[String; 3]>, Rejections) {
    let body = json!({"streams": [{"stream": stream, "values": entries}]}).to_string();
    let (mut collected, mut budget) = (CollectingSink::default(), DecodeBudget::new(1 << 20));
    let mut rule_sink = RuleSink::new(rules, tenant, &mut collected, 1 << 20);
    decode_json(&body, &mut RecordCollector::new(&mut rule_sink, &mut budget, 0)).unwrap();
    let rejected = rule_sink.take_rejected();
    drop(rule_sink);
    (collected.0.into_iter().map(|(stream, _, line, metadata)| [stream, line, metadata]).collect(), rejected)
}

/// Checks how the rules change a record in the stream `app="shop", pod="p1"` with the metadata `id=7`.
#[track_caller]
fn check(rules: &LogRules, line: &str, expected: Option<[&str; 3]>) {
    let stream = json!({"app": "shop", "pod": "p1"});
    let entries = json!([["1", line, {"id": "7"}]]);
    // The second run reuses the pooled steps and their buffers.
    for _ in 0..2 {
        let (stored, rejected) = push(rules, &Tenant::default(), &stream, &entries);
        assert_eq!(rejected, Rejections::default());
        assert_eq!(stored, expected.map(|record| record.map(str::to_owned)).into_iter().collect::<Vec<_>>());
    }
}

const STREAM: &str = "app=shop pod=p1 service_name=shop";
const METADATA: &str = "detected_level=unknown id=7";

#[test]
fn applies_rules_in_order_to_matching_records() {
    let rules = rules(
        r#"
rules:
  - { name: health, match: '{service_name="shop"} |= "GET /health"', action: drop }
  - { name: debug, match: '{app=~".+"} | detected_level="debug"', action: drop }
  - { name: slow, match: '{app="shop"} | json | ms > 100', action: { set_labels: { speed: slow } } }
  - { name: others, match: '{speed="slow"} | id="7"', action: { drop_labels: [pod] } }
  - { name: elsewhere, match: '{app="blog"}', action: drop }
"#,
    );
    check(&rules, "GET /health 200", None);
    check(&rules, "level=debug x", None);
    check(&rules, "hello", Some([STREAM, "hello", METADATA]));
    check(&rules, r#"{"ms":5}"#, Some([STREAM, r#"{"ms":5}"#, METADATA]));
    let slow = "app=shop service_name=shop speed=slow";
    check(&rules, r#"{"ms":500}"#, Some([slow, r#"{"ms":500}"#, METADATA]));
    let counts: Vec<_> = rules.counts().collect();
    assert_eq!(counts, [("health", 2), ("debug", 2), ("slow", 2), ("others", 2), ("elsewhere", 0)]);
}

#[test]
fn doubtful_match_masks_a_record_but_does_not_drop_it() {
    let with_match =
        |query: &str, action: &str| format!("rules: [{{name: a, match: '{query}', action: {action}}}]");
    let fast = r#"{app="shop"} | logfmt | took < 100ms"#;
    for action in ["drop", "{keep: 0}"] {
        check(&rules(&with_match(fast, action)), "took=5ms", None);
        check(&rules(&with_match(fast, action)), "took=long", Some([STREAM, "took=long", METADATA]));
    }
    check(&rules(&with_match(fast, "{mask: {find: long}}")), "took=long", Some([STREAM, "took=", METADATA]));

    let error = LogRules::new(&with_match(r#"{app="shop", tag_tier!="gold"}"#, "drop"), None).unwrap_err();
    assert!(error.to_string().contains("tag_tier"), "{error}");
}

#[test]
fn sampling_is_deterministic_and_independent_per_rule() {
    let stored = |rules: &LogRules| -> Vec<[String; 3]> {
        // The metadata identifies the records that are kept.
        let entry = |index: u32| json!([index.to_string(), "the same", {"n": index.to_string()}]);
        let entries: Vec<_> = (0..10_000).map(entry).collect();
        push(rules, &Tenant::default(), &json!({"app": "shop"}), &json!(entries)).0
    };
    let tenth = stored(&rule("{keep: 0.1}"));
    assert!((900..1100).contains(&tenth.len()), "{}", tenth.len());
    assert_eq!(tenth, stored(&rule("{keep: 0.1}")));
    let twice = rules("rules: [{name: a, action: {keep: 0.5}}, {name: b, action: {keep: 0.5}}]");
    assert!((2300..2700).contains(&stored(&twice).len()));
    assert_eq!((stored(&rule("{keep: 1}")).len(), stored(&rule("{keep: 0}")).len()), (10_000, 0));
}

#[test]
fn masks_remove_replace_and_hash() {
    let line = "user=ann pass=x1 user=bob";
    let check_action =
        |action: &str, expected: &str| check(&rule(action), line, Some([STREAM, expected, METADATA]));
    check_action("{mask: {find: 'pass=.. '}}", "user=ann user=bob");
    check_action(r"{mask: {find: 'user=(\w+)'}}", "user= pass=x1 user=");
    check_action(r"{mask: {find: 'user=(\w)\w+', replace: 'user=${1}**'}}", "user=a** pass=x1 user=b**");
    check_action(r"{mask: {find: 'nothing', replace: 'x'}}", line);
    check_action("{mask: {find: 'x*', replace: 'y'}}", "user=ann pass=y1 user=bob");
    // Nested groups, and a group that does not participate in the match.
    check_action(r"{mask: {find: 'user=((a)\w+)|(z)?pass'}}", "user= =x1 user=bob");
    // Test case 1 of RFC 4231.
    let hashed = "b0344c61d8db38535ca8afceaf0bf12b!";
    check(&rule("{mask: {find: 'Hi There', hash: true}}"), "Hi There!", Some([STREAM, hashed, METADATA]));
    check(&rule("{mask: {find: '(?i)É+'}}"), "aéÉb", Some([STREAM, "ab", METADATA]));
}

#[test]
fn masks_apply_to_fields_and_derived_service_name() {
    let check_action = |targets: &str, expected| {
        check(
            &rule(&format!("{{mask: {{find: 'shop|7', in: {targets}, replace: X}}}}")),
            "shop 7",
            Some(expected),
        );
    };
    check_action("[id]", [STREAM, "shop 7", "detected_level=unknown id=X"]);
    check_action("[line, app]", ["app=X pod=p1 service_name=X", "X X", METADATA]);
    check_action("['*']", ["app=X pod=p1 service_name=X", "X X", "detected_level=unknown id=X"]);
    // Fields whose entire value is masked are removed.
    let removed = rule("{mask: {find: '.+', in: [app, id, service_name]}}");
    check(&removed, "x", Some(["pod=p1 service_name=unknown_service", "x", "detected_level=unknown"]));
}

#[test]
fn field_masks_cover_duplicate_names() {
    let mask = rule("{mask: {find: '.+', in: [a_b], replace: X}}");
    let entries = json!([["1", "x", {"a.b": "1", "a_b": "2", "a_b_duplex": "3"}]]);
    let (stored, _) = push(&mask, &Tenant::default(), &json!({"app": "shop"}), &entries);
    assert_eq!(stored[0][2], "a_b=X a_b_dup1=X a_b_duplex=3 detected_level=unknown");
}

#[test]
fn field_masks_apply_inside_json_values() {
    let mask = rule("{mask: {find: '.+', in: [users_pin], replace: X}}");
    let entries = json!([["1", "x", {"users": r#"[{"pin":"1","n":2}]"#}]]);
    let (stored, _) = push(&mask, &Tenant::default(), &json!({"app": "shop"}), &entries);
    assert_eq!(stored[0][2], r#"detected_level=unknown users=[{"pin":"X","n":2}]"#);
}

#[test]
fn field_masks_apply_inside_documents_without_a_message() {
    let check = |rules: &LogRules, document: &str, expected: &str| {
        let mut collected = CollectingSink::default();
        let mut rule_sink = RuleSink::new(rules, &Tenant::default(), &mut collected, 1 << 20);
        let mut budget = DecodeBudget::new(1 << 20);
        let body = format!("{{\"index\":{{}}}}\n{document}\n");
        let mut collector = RecordCollector::new(&mut rule_sink, &mut budget, 0);
        bulk::decode(
            &body,
            &bulk::FieldMapping::default(),
            &mut collector,
            &mut bulk::ItemResults::default(),
        )
        .unwrap();
        drop(rule_sink);
        assert_eq!(collected.0[0].2, expected);
    };
    let document = r#"{"user":{"mail":"a\u0040b.example","pin":1234},"n":1}"#;
    let replace = rule("{mask: {find: '.+@', in: [user_mail], replace: X}}");
    check(&replace, document, r#"{"user":{"mail":"Xb.example","pin":1234},"n":1}"#);
    check(&replace, r#"{"other": "a@b"}"#, r#"{"other": "a@b"}"#);
    let anchored = rule(r"{mask: {find: '^\d{4}$', in: ['*']}}");
    check(&anchored, document, r#"{"user":{"mail":"a\u0040b.example","pin":""},"n":1}"#);
    // The first rule would remove a closing quote.
    let both = rules(
        r#"
rules:
  - { name: first, action: { mask: { find: 'key=(\w+")' } } }
  - { name: second, action: { mask: { find: '\w+@\w+', in: [mail] } } }
"#,
    );
    check(&both, r#"{"url":"key=abc","mail":"a@b"}"#, r#"{"url":"","mail":""}"#);
}

#[test]
fn relabel_actions_change_and_move_labels() {
    let check_action =
        |action: &str, stream, metadata| check(&rule(action), "x", Some([stream, "x", metadata]));
    check_action(
        "{set_labels: {env: prod, pod: p2}}",
        "app=shop env=prod pod=p2 service_name=shop",
        METADATA,
    );
    check_action(
        "{set_labels: {level: Warning}}",
        "app=shop level=Warning pod=p1 service_name=shop",
        "detected_level=warn id=7",
    );
    check_action("{set_labels: {detected_level: info}}", STREAM, "detected_level=info id=7");
    check_action("{rename_labels: {pod: app, app: name}}", "app=p1 name=shop service_name=shop", METADATA);
    check_action("{drop_labels: [app, other]}", "pod=p1 service_name=shop", METADATA);
    check_action("{drop_labels: [service_name, pod]}", "app=shop service_name=shop", METADATA);
    check_action(
        "{labels_to_metadata: [pod, id]}",
        "app=shop service_name=shop",
        "detected_level=unknown id=7 pod=p1",
    );
    check_action(
        "{metadata_to_labels: [id, pod]}",
        "app=shop id=7 pod=p1 service_name=shop",
        "detected_level=unknown",
    );

    // The service name can be derived only after the rename.
    let named = rule("{rename_labels: {svc: service}}");
    let (stored, _) = push(&named, &Tenant::default(), &json!({"svc": "cart"}), &json!([["1", "x"]]));
    assert_eq!(stored[0][0], "service=cart service_name=cart");
    // A label is not moved if the metadata has a different value for its name.
    let moved = rule("{labels_to_metadata: [pod]}");
    let entries = json!([["1", "x", {"pod": "p2"}], ["2", "x", {"pod": "p1"}]]);
    let (stored, _) = push(&moved, &Tenant::default(), &json!({"pod": "p1"}), &entries);
    assert_eq!(stored[0], ["pod=p1 service_name=unknown_service", "x", "detected_level=unknown pod=p2"]);
    assert_eq!(stored[1], ["service_name=unknown_service", "x", "detected_level=unknown pod=p1"]);
}

#[test]
fn rules_apply_only_to_listed_tenants() {
    let is_stored = |tenants: &str, tenant: &str| {
        let rules = rules(&format!("rules: [{{name: one, action: drop{tenants}}}]"));
        let tenant = Tenant::new(tenant).unwrap();
        let stored = push(&rules, &tenant, &json!({"a": "b"}), &json!([["1", "x"]])).0.len() == 1;
        assert_eq!(rules.applies_to(&tenant), !stored);
        stored
    };
    assert!(!is_stored("", "default") && !is_stored("", "shop") && is_stored("", "tricord"));
    assert!(!is_stored(", tenants: [shop, tricord]", "tricord") && is_stored(", tenants: [shop]", "blog"));
}

#[test]
fn documented_example_is_valid() {
    let page = include_str!("../../../../docs/send/processing.md");
    let (_, example) = page.split_once("```yaml\n# rules.yaml\n").unwrap();
    let (example, _) = example.split_once("```").unwrap();
    assert_eq!(rules(example).counts().count(), 7);
    assert_eq!(LogRules::key_source(example).unwrap(), Some(KeySource::File("/etc/tricord/log-key".into())));
}

#[test]
fn errors_name_the_rule_and_reason() {
    let error_for = |rule: &str| {
        let text = format!("rules:\n  - {{name: fine, action: drop}}\n  - {rule}");
        LogRules::new(&text, None).unwrap_err().to_string()
    };
    for (rule, reason) in [
        ("{name: x, action: dorp}", "rule \"x\": unknown variant `dorp`"),
        ("{action: drop}", "rule 2: missing field `name`"),
        ("{name: fine, action: drop}", "rule \"fine\": an earlier rule has the same name"),
        ("{name: x, macth: '{a=\"b\"}', action: drop}", "rule \"x\": unknown field `macth`"),
        ("{name: x, match: '{a=}', action: drop}", "rule \"x\": match: parse error"),
        ("{name: x, match: 'rate({a=\"b\"}[5m])', action: drop}", "match: expected a stream selector"),
        ("{name: x, tenants: [a/b], action: drop}", "rule \"x\": tenant \"a/b\" is not valid"),
        ("{name: x, action: {keep: 10}}", "keep: ratio 10 must be between"),
        ("{name: x, action: {mask: {find: '(a'}}}", "find: "),
        ("{name: x, action: {mask: {find: a, replace: '$1x'}}}", "no group \"1x\""),
        ("{name: x, action: {mask: {find: a, replace: '$1'}}}", "no group \"1\""),
        ("{name: x, action: {mask: {find: a, hash: true}}}", "hash requires a key"),
        ("{name: x, action: {mask: {find: a, hash: true, replace: b}}}", "mutually exclusive"),
        ("{name: x, action: {mask: {find: a, signals: []}}}", "signals: list is empty"),
        ("{name: x, action: {mask: {find: a, in: [line], signals: [spans]}}}", "have no line"),
        ("{name: x, match: '{a=\"b\"}', action: {mask: {find: a, signals: [spans]}}}", "only log records"),
        ("{name: x, action: {drop_labels: [k8s.pod.name]}}", "invalid field name \"k8s.pod.name\""),
        ("{name: x, action: {set_labels: {a: ''}}}", "\"a\" has an empty value"),
        ("{name: x, action: drop, action: {keep: 1}}", "invalid YAML: "),
    ] {
        assert!(error_for(rule).contains(reason), "{rule}: {}", error_for(rule));
    }
    for (text, reason) in [
        ("", "missing `rules` list"),
        ("rules:", "missing `rules` list"),
        ("- {name: x, action: drop}", "missing `rules` list"),
        ("{rules: [], rule: 5}", "unknown field \"rule\""),
    ] {
        let error = LogRules::new(text, None).unwrap_err().to_string();
        assert!(error.contains(reason), "{text}: {error}");
    }
    assert!(LogRules::new("rules: []", None).is_ok());
}

#[test]
fn errors_do_not_leak_the_hash_key() {
    for hash_key in ["geheim", "{geheim: x}", "[geheim]", "{file: geheim, variable: geheim}"] {
        let error = LogRules::key_source(&format!("{{hash_key: {hash_key}, rules: []}}")).unwrap_err();
        assert!(!error.to_string().contains("geheim"), "{error}");
    }
    let error = LogRules::new("rules: []", Some(b"geheim")).unwrap_err().to_string();
    assert!(error.contains("6 bytes") && !error.contains("geheim"), "{error}");
    let source = LogRules::key_source("{hash_key: {variable: LOG_KEY}, rules: []}").unwrap();
    assert_eq!(source, Some(KeySource::Variable("LOG_KEY".to_owned())));
}

#[test]
fn rejects_record_when_replacements_exceed_decode_budget() {
    let rules = rule(&format!("{{mask: {{find: '.+', replace: '{}'}}}}", "$0".repeat(1000)));
    let entries = json!([["1", "short"], ["2", "y".repeat(10_000)], ["3", "short"]]);
    let (stored, rejected) = push(&rules, &Tenant::default(), &json!({"a": "b"}), &entries);
    assert_eq!((stored.len(), rejected.records), (2, 1));
    assert!(rejected.reasons[0].contains("after decoding"), "{rejected:?}");
}

#[test]
fn maximum_rule_count_does_not_overflow_the_stack() {
    let list = |count: usize| -> String {
        let rule =
            |index| format!("  - {{name: r{index}, action: {{mask: {{find: '^a', replace: '${{0}}x'}}}}}}\n");
        format!("rules:\n{}", (0..count).map(rule).collect::<String>())
    };
    let line = format!("a{}", "x".repeat(MAX_RULES));
    check(&rules(&list(MAX_RULES)), "a", Some([STREAM, &line, METADATA]));
    assert!(LogRules::new(&list(MAX_RULES + 1), None).unwrap_err().to_string().contains("exceeds the limit"));
}

#[test]
fn unmatched_records_are_unchanged() {
    let body = r#"{"streams":[{"stream":{"a":"b"},"values":[["1","x",{"n":"é"}],["2",""]]}]}"#;
    let rules = rules("rules: [{name: one, match: '{a=\"c\"}', action: drop}]");
    let (mut collected, mut budget) = (CollectingSink::default(), DecodeBudget::new(1 << 20));
    let mut rule_sink = RuleSink::new(&rules, &Tenant::default(), &mut collected, 1 << 20);
    decode_json(body, &mut RecordCollector::new(&mut rule_sink, &mut budget, 0)).unwrap();
    drop(rule_sink);
    assert_eq!(collected.0, run_decoder(|out| decode_json(body, out)).unwrap().0);
}
