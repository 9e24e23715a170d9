//! Tests of the translation from Jaeger's JSON filters to TraceQL.

use super::*;

fn translate(json: &str) -> String {
    let filter: pb::Call = serde_json::from_str(json).unwrap();
    to_traceql(&filter).unwrap_or_else(|error| format!("rejected: {error}"))
}

#[test]
fn long_lists_use_a_regex_and_long_errors_are_truncated() {
    let list = |operand: &str, count: usize| {
        let values: Vec<String> = (0..count).map(|value| format!("\"GET /{value}\"")).collect();
        format!(r#"{{"op":"in","args":[{operand},{{"list":{{"values":[{}]}}}}]}}"#, values.join(","))
    };
    let name = r#"{"field":{"name":"name","level":"span"}}"#;
    assert_eq!(translate(&list(name, 2)), r#"{ (name = "GET /0") || (name = "GET /1") }"#);
    let result = translate(&list(name, 2000));
    assert!(result.starts_with(r"{ name =~ ") && result.contains(r"|GET \\/1999"), "{result}");
    let id = r#"{"field":{"name":"traceID","level":"span"}}"#;
    let error = translate(&list(id, 2000));
    assert!(error.contains("more than 1000 operators") && error.len() < 1000, "{error}");
}

#[test]
fn translates_filters_to_traceql() {
    let size = r#"{"attr":{"key":"size","level":"span"}}"#;
    let name = r#"{"field":{"name":"name","level":"event"}}"#;
    let call = |op: &str, args: &str| format!(r#"{{"op":"{op}","args":[{args}]}}"#);
    let nested = |op: &str, args: &str| format!(r#"{{"call":{}}}"#, call(op, args));
    let field = |name: &str, level: &str| format!(r#"{{"field":{{"name":"{name}","level":"{level}"}}}}"#);
    let scalar = |value: &str| format!(r#"{{"scalar":{{"value":"{value}"}}}}"#);
    for (filter, expected) in [
        (
            call("eq", &format!(r#"{{"attr":{{"key":"a"}}}},{}"#, scalar("x"))),
            r#"{ (span.a = "x") || (resource.a = "x") }"#,
        ),
        (call("gt", &format!("{size},{}", scalar("5"))), r#"{ (span.size > "5") || (span.size > 5) }"#),
        (
            call("ne", &format!(r#"{size},{{"scalar":{{"value":"5","type":"int"}}}}"#)),
            "{ (span.size != nil) && !(span.size = 5) }",
        ),
        (
            call("gte", &format!(r#"{{"field":{{"name":"duration","level":"span"}}}},{}"#, scalar("2s"))),
            "{ duration >= 2s }",
        ),
        (
            call("in", r#"{"field":{"name":"kind","level":"span"}},{"list":{"values":["server","client"]}}"#),
            "{ (kind = server) || (kind = client) }",
        ),
        (
            call("regex", &format!(r#"{{"field":{{"name":"status","level":"span"}}}},{}"#, scalar("e|o"))),
            "{ (status = unset) || ((status = ok) || (status = error)) }",
        ),
        (
            call(
                "and",
                &[nested("eq", &format!("{name},{}", scalar("a"))), nested("not", &nested("exists", size))]
                    .join(","),
            ),
            r#"{ some(event, event:name = "a") && !(span.size != nil) }"#,
        ),
        (
            call(
                "some",
                &format!(
                    r#"{{"nested":{{"level":"event"}}}},{}"#,
                    nested(
                        "and",
                        &[
                            nested("eq", &format!("{name},{}", scalar("a"))),
                            nested("regex", &format!("{name},{}", scalar("b"))),
                        ]
                        .join(",")
                    )
                ),
            ),
            r#"{ some(event, (event:name = "a") && (event:name =~ "(?s:.*)(?-s:b)(?s:.*)")) }"#,
        ),
        (
            call("gte", &[field("startTime", "span"), scalar("1970-01-01T00:00:01.000000002Z")].join(",")),
            "{ span:startTime >= 1000000002 }",
        ),
        (
            call("lt", &[field("time", "event"), field("endTime", "span")].join(",")),
            "{ some(event, event:time < span:endTime) }",
        ),
        (
            call("ne", &[field("traceState", "span"), scalar("a=1")].join(",")),
            r#"{ (span:traceState != "") && !(span:traceState = "a=1") }"#,
        ),
        (call("exists", &field("schemaURL", "resource")), r#"{ resource:schemaURL != "" }"#),
        (
            call("phrase", &format!(r#"{size},{{"list":{{"values":["not","found"]}}}}"#)),
            r#"{ span.size =~ "(?s:.*[^\\p{L}\\p{M}\\p{N}])?(?i:not[^\\p{L}\\p{M}\\p{N}]+found)(?s:[^\\p{L}\\p{M}\\p{N}].*)?" }"#,
        ),
    ] {
        assert_eq!(translate(&filter), expected, "{filter}");
    }
    let fulltext =
        translate(&call("fulltext", r#"{"attr":{"key":"a"}},{"list":{"values":["not","found"]}}"#));
    assert_eq!(
        (fulltext.matches("(?i:not)").count(), fulltext.matches("(?i:found)").count()),
        (2, 2),
        "{fulltext}"
    );
    assert!(fulltext.contains(") && (") && fulltext.contains(") || ("), "{fulltext}");
    for (filter, expected) in [
        (call("eq", size), "two operands"),
        (call("like", size), "unknown operator"),
        (call("and", size), "take calls"),
        (call("eq", &[scalar("1"), scalar("1")].join(",")), "cannot compare two constants"),
        (call("in", &format!("{size},{}", scalar("1"))), "take a list"),
        (
            call("eq", &format!(r#"{{"field":{{"name":"startTime","level":"span"}}}},{}"#, scalar("x"))),
            "not a valid time",
        ),
        (
            call("lt", &format!(r#"{{"field":{{"name":"duration","level":"span"}}}},{}"#, scalar("x"))),
            "not a valid duration",
        ),
        (
            call("eq", &format!(r#"{{"field":{{"name":"kind","level":"span"}}}},{}"#, scalar("x"))),
            "not a valid kind",
        ),
        (call("regex", &format!("{size},{}", scalar("("))), "missing closing"),
        (call("regex", &[field("endTime", "span"), scalar("2026")].join(",")), "applies only to strings"),
        (call("eq", &[field("startTime", "span"), field("duration", "span")].join(",")), "different types"),
        (call("eq", &[field("age", "span"), scalar("1")].join(",")), "unknown field"),
        (call("phrase", &format!(r#"{name},{{"list":{{"values":["a"]}}}}"#)), "take an attribute"),
        (call("fulltext", &format!(r#"{size},{{"list":{{"values":["a b"]}}}}"#)), "not a single word"),
        (call("fulltext", &format!(r#"{size},{{"list":{{"values":["1"],"type":"int"}}}}"#)), "type string"),
    ] {
        let result = translate(&filter);
        assert!(result.starts_with("rejected") && result.contains(expected), "{filter}: {result}");
    }
}
