//! Tests of the translation from Jaeger's JSON filters to TraceQL.

use super::*;

fn shown(json: &str) -> String {
    let filter: pb::Call = serde_json::from_str(json).unwrap();
    query(&filter).unwrap_or_else(|error| format!("refused: {error}"))
}

#[test]
fn long_lists_become_a_pattern_and_long_errors_are_cut() {
    let list = |of: &str, count: usize| {
        let values: Vec<String> = (0..count).map(|value| format!("\"GET /{value}\"")).collect();
        format!(r#"{{"op":"in","args":[{of},{{"list":{{"values":[{}]}}}}]}}"#, values.join(","))
    };
    let name = r#"{"field":{"name":"name","level":"span"}}"#;
    assert_eq!(shown(&list(name, 2)), r#"{ (name = "GET /0") || (name = "GET /1") }"#);
    let found = shown(&list(name, 2000));
    assert!(found.starts_with(r"{ name =~ ") && found.contains(r"|GET \\/1999"), "{found}");
    let id = r#"{"field":{"name":"traceID","level":"span"}}"#;
    let refused = shown(&list(id, 2000));
    assert!(refused.contains("more than 1000 operators") && refused.len() < 1000, "{refused}");
}

#[test]
fn filters_become_traceql() {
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
        assert_eq!(shown(&filter), expected, "{filter}");
    }
    let both = shown(&call("fulltext", r#"{"attr":{"key":"a"}},{"list":{"values":["not","found"]}}"#));
    assert_eq!((both.matches("(?i:not)").count(), both.matches("(?i:found)").count()), (2, 2), "{both}");
    assert!(both.contains(") && (") && both.contains(") || ("), "{both}");
    for (filter, why) in [
        (call("eq", size), "two operands"),
        (call("like", size), "no call"),
        (call("and", size), "take calls"),
        (call("eq", &[scalar("1"), scalar("1")].join(",")), "names nothing"),
        (call("in", &format!("{size},{}", scalar("1"))), "take a list"),
        (
            call("eq", &format!(r#"{{"field":{{"name":"startTime","level":"span"}}}},{}"#, scalar("x"))),
            "no time",
        ),
        (
            call("lt", &format!(r#"{{"field":{{"name":"duration","level":"span"}}}},{}"#, scalar("x"))),
            "no duration",
        ),
        (call("eq", &format!(r#"{{"field":{{"name":"kind","level":"span"}}}},{}"#, scalar("x"))), "no kind"),
        (call("regex", &format!("{size},{}", scalar("("))), "missing closing"),
        (call("regex", &[field("endTime", "span"), scalar("2026")].join(",")), "takes texts"),
        (call("eq", &[field("startTime", "span"), field("duration", "span")].join(",")), "one kind"),
        (call("eq", &[field("age", "span"), scalar("1")].join(",")), "no field"),
        (call("phrase", &format!(r#"{name},{{"list":{{"values":["a"]}}}}"#)), "take an attribute"),
        (call("fulltext", &format!(r#"{size},{{"list":{{"values":["a b"]}}}}"#)), "no single word"),
        (call("fulltext", &format!(r#"{size},{{"list":{{"values":["1"],"type":"int"}}}}"#)), "type string"),
    ] {
        let found = shown(&filter);
        assert!(found.starts_with("refused") && found.contains(why), "{filter}: {found}");
    }
}
