//! Tests the semantics of searches by conditions, on decoded spans and on the columns of a block.

use opentelemetry_proto::tonic::common::v1::{InstrumentationScope, KeyValueList};

use super::rollup::{T0, TestShard};
use super::*;

const START_NS: u64 = (T0 + 10) * 1_000_000_000;

fn array(values: Vec<Value>) -> Value {
    let values = values.into_iter().map(|value| AnyValue { value: Some(value) }).collect();
    Value::ArrayValue(ArrayValue { values })
}

/// Returns [`rich_span`] with further attributes, followed by its parent, which is the root.
fn tagged_trace() -> Vec<SpanRecord> {
    let mut tagged = Span::decode(rich_span().span).unwrap();
    tagged.start_time_unix_nano = START_NS;
    tagged.end_time_unix_nano = START_NS + 100;
    tagged.attributes.extend([
        attribute("peer", text("first")),
        attribute("peer", text("second")),
        attribute("whole", Value::DoubleValue(2.0)),
        attribute("undefined", Value::DoubleValue(f64::NAN)),
        attribute("mixed", array(vec![text("x"), Value::IntValue(7)])),
        attribute("single", array(vec![text("x")])),
        attribute("map", Value::KvlistValue(KeyValueList { values: vec![attribute("k", text("v"))] })),
    ]);
    tagged.links = vec![Link { attributes: vec![attribute("cause", text("retry"))], ..Link::default() }];

    let scope = InstrumentationScope {
        name: "lib".to_owned(),
        version: "1.2".to_owned(),
        attributes: vec![attribute("vendor", text("acme"))],
        ..InstrumentationScope::default()
    };
    let tagged = SpanRecord { scope: scope.encode_to_vec().into(), ..with_service("shop", &tagged) };
    vec![tagged, with_service("gateway", &span(1, 7, 0, START_NS - 50))]
}

/// Checks whether each condition matches the first of `spans`.
#[track_caller]
fn check(spans: Vec<SpanRecord>, cases: &[(SpanCondition, bool)]) {
    let node = TestShard::new();
    node.write(&spans);
    node.store().flush().unwrap();

    let span_id = spans[0].span_id;
    let stored = node.reader();
    let decoded = InMemorySpans(spans);
    for (condition, expected) in cases {
        let request = query(vec![condition.clone()]);
        let found = find(&decoded, &request);
        let is_match = found.iter().flat_map(|trace| &trace.matched).any(|span| span.span_id == span_id);
        assert_eq!(is_match, *expected, "{condition:?}");
        assert_eq!(find(&stored, &request), found, "in a block: {condition:?}");

        let ids_only = SearchQuery { spans_per_trace: 0, ids_only: true, ..request };
        assert_eq!(find(&stored, &ids_only).len(), found.len(), "only IDs: {condition:?}");
    }
}

fn equals(field: SpanField, value: &str) -> SpanCondition {
    condition(field, ComparisonOp::Equal, ConditionValue::Text(value.to_owned()))
}

fn contains(field: SpanField, value: &str) -> SpanCondition {
    SpanCondition { is_substring: true, ..equals(field, value) }
}

fn regex(field: SpanField, pattern: &str) -> SpanCondition {
    SpanCondition { op: ComparisonOp::Regex, ..equals(field, pattern) }
}

fn tag(key: &str) -> SpanField {
    SpanField::Anywhere(key.to_owned())
}

fn service() -> SpanField {
    SpanField::Resource("service.name".to_owned())
}

#[test]
fn conditions_match_fields() {
    let duration = |op, nanos| condition(SpanField::Duration, op, ConditionValue::Int(nanos));
    let cases = [
        (equals(SpanField::Name, "op-1"), true),
        (equals(SpanField::Name, "OP-1"), false),
        (regex(SpanField::Name, "op-[0-9]"), true),
        (regex(SpanField::Name, "p-1"), false),
        (duration(ComparisonOp::GreaterOrEqual, 100), true),
        (duration(ComparisonOp::GreaterOrEqual, 101), false),
        (duration(ComparisonOp::LessOrEqual, 100), true),
        (duration(ComparisonOp::LessOrEqual, 99), false),
        (equals(SpanField::Status, "error"), true),
        (equals(SpanField::Status, "ok"), false),
        (equals(SpanField::Status, "ERROR"), false),
        (equals(service(), "shop"), true),
        (equals(service(), "gateway"), false),
        (contains(SpanField::RootName, "OP-7"), true),
        (contains(SpanField::RootName, "op-1"), false),
        (contains(SpanField::RootServiceName, "gate"), true),
        (contains(SpanField::RootServiceName, ""), true),
    ];
    check(tagged_trace(), &cases);

    let without_root = tagged_trace()[..1].to_vec();
    check(without_root, &[(contains(SpanField::RootName, ""), false)]);
}

#[test]
fn tags_match_values_of_any_type_in_any_scope() {
    let cases = [
        ("zone", "us", true),
        ("zone", "eu", true),
        ("resource.zone", "eu", true),
        ("resource.zone", "us", false),
        ("service.name", "shop", true),
        ("vendor", "acme", true),
        ("level", "warn", true),
        ("cause", "retry", true),
        ("none", "", false),
        ("peer", "first", true),
        ("peer", "second", true),
        ("peer", "third", false),
        ("http.status_code", "503", true),
        ("http.status_code", "0503", true),
        ("http.status_code", "503.0", false),
        ("ratio", "0.5", true),
        ("ratio", "0.50", true),
        ("ratio", "5e-1", true),
        ("whole", "2", true),
        ("undefined", "NaN", true),
        ("retried", "true", true),
        ("retried", "True", true),
        ("retried", "false", false),
        ("tags", "b", true),
        ("tags", "c", false),
        ("tags", r#"["a", "b"]"#, true),
        ("tags", r#"["b", "a"]"#, false),
        ("mixed", "x", true),
        ("mixed", "7", true),
        ("map", r#"{"k": "v"}"#, true),
        ("map", "v", false),
        ("error", "true", true),
        ("error", "false", false),
        ("span.status", "error", true),
        ("span.kind", "server", true),
        ("span.kind", "client", false),
        ("otel.status_code", "ERROR", true),
        ("otel.status_code", "error", false),
        ("otel.status_description", "it broke", true),
        ("otel.scope.name", "lib", true),
        ("otel.library.version", "1.2", true),
        ("event", "exception", true),
        ("event", "retry", false),
    ];
    check(tagged_trace(), &cases.map(|(key, value, expected)| (equals(tag(key), value), expected)));
}

#[test]
fn substrings_ignore_case_and_apply_only_to_strings() {
    let cases = [
        ("zone", "U", true),
        ("level", "AR", true),
        ("level", "", true),
        ("level", ".", false),
        ("level", "<w", false),
        ("none", "", false),
        ("http.status_code", "503", true),
        ("http.status_code", "50", false),
        ("tags", "[", false),
        ("span.kind", "SERV", true),
        ("error", "tru", false),
    ];
    check(tagged_trace(), &cases.map(|(key, value, expected)| (contains(tag(key), value), expected)));
}

#[test]
fn regular_expressions_match_the_text_of_numbers_and_booleans() {
    let cases = [
        ("http.status_code", "503", true),
        ("http.status_code", "0503", false),
        ("ratio", r"0\.5", true),
        ("ratio", r"0\.50", false),
        ("retried", "true", true),
        ("retried", "True", false),
        ("mixed", "7", true),
        ("error", "true", true),
    ];
    check(tagged_trace(), &cases.map(|(key, value, expected)| (regex(tag(key), value), expected)));
}

#[test]
fn the_error_attribute_marks_a_span_as_failed() {
    for (values, is_failed) in [
        (vec![], false),
        (vec![Value::BoolValue(true)], true),
        (vec![text("true")], true),
        (vec![text("deadlock")], false),
        (vec![text("deadlock"), Value::BoolValue(true)], true),
    ] {
        let attributes = values.into_iter().map(|value| attribute("error", value)).collect();
        let spans = vec![with_service("shop", &Span { attributes, ..span(1, 1, 0, START_NS) })];
        check(
            spans,
            &[(equals(tag("error"), "TRUE"), is_failed), (equals(tag("error"), "false"), !is_failed)],
        );
    }
}

#[test]
fn a_service_is_missing_only_without_the_attribute() {
    let is_missing = condition(service(), ComparisonOp::NotExists, ConditionValue::Nil);
    for (value, expected) in [(None, true), (Some(text("")), false), (Some(Value::IntValue(5)), false)] {
        let attributes = Vec::from_iter(value.map(|value| attribute("service.name", value)));
        let resource = Resource { attributes, ..Resource::default() };
        check(vec![record(&resource, vec![], &span(1, 1, 0, START_NS))], &[(is_missing.clone(), expected)]);
    }
}

#[test]
fn returns_the_status_and_the_first_attribute_of_each_tag() {
    let request = query(vec![
        equals(SpanField::Status, "error"),
        equals(tag("zone"), "eu"),
        equals(tag("zone"), "us"),
        equals(tag("single"), "x"),
        equals(tag("level"), "warn"),
        equals(tag("span.kind"), "server"),
    ]);
    let found = find(&InMemorySpans(tagged_trace()), &request);

    let decode = |bytes: &Vec<u8>| KeyValue::decode(bytes.as_slice()).unwrap();
    let returned: Vec<KeyValue> = found[0].matched[0].attributes.iter().map(decode).collect();
    let expected = [
        attribute("status", text("error")),
        attribute("zone", text("us")),
        attribute("single", array(vec![text("x")])),
        attribute("level", text("warn")),
    ];
    assert_eq!(returned, expected);
}

#[test]
fn rejects_invalid_conditions() {
    for conditions in [
        vec![regex(SpanField::Name, "(")],
        vec![equals(SpanField::Duration, "5")],
        vec![condition(SpanField::Name, ComparisonOp::Regex, ConditionValue::Int(5))],
        vec![equals(SpanField::Name, "a"); 129],
    ] {
        assert!(ConditionMatcher::new(&query(conditions.clone())).is_err(), "{conditions:?}");
    }
}
