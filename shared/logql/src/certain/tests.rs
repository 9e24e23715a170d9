//! Tests of certain matches.

use tricord_model::Labels;

use super::*;
use crate::pipeline::{Pipeline, PipelineInput, RequiredLabels};

/// Returns whether a rule removes a line. The query is printed and parsed again, as that of a delete is.
fn removes(query: &str, metadata: &[(&str, &str)], line: &str) -> bool {
    let Expr::Log(log) = parse(&parse_rule(query).unwrap().to_string()).unwrap() else { panic!("{query}") };
    let mut pipeline = Pipeline::new(&log, None, &RequiredLabels::All, 0).unwrap();
    pipeline.set_stream(&Labels::from_pairs([("app", "shop")]));
    pipeline.run(&PipelineInput { time_ns: 0, line, metadata }).is_some()
}

#[test]
fn pipeline_error_is_no_match() {
    for (stages, certain, uncertain) in [
        ("logfmt | took < 100ms", "took=5ms", "took=timeout"),
        ("logfmt | took < 100ms | drop __error__", "took=5ms", "took=9000"),
        ("logfmt | size < 1KB or ok=\"1\"", "size=5B", "size=huge"),
        ("json | status < 400", r#"{"status":200}"#, r#"{"status":"failed"}"#),
        ("json | kind!=\"audit\"", r#"{"kind":"a"}"#, r#"{"id":1,"kin"#),
    ] {
        let query = format!("{{app=\"shop\"}} | {stages}");
        assert!(removes(&query, &[], certain), "{query}");
        assert!(!removes(&query, &[], uncertain), "{query}");
    }
}

#[test]
fn level_is_certain_only_if_stated() {
    let query = r#"{app="shop"} | detected_level="debug""#;
    let metadata = [("detected_level", "debug")];
    for line in [
        "DEBUG cache hit",
        "debug: cache hit",
        "2026-01-02T10:00:00.1Z\tdebug\tcache hit",
        "2026-01-02 10:00:00,100 [main] DEBUG shop.Cart - hit",
        "2026-01-02 10:00:00,100 - shop.cart - DEBUG - hit",
        "[Fri Jan 02 10:00:00.1 2026] [core:debug] hit",
        "[2026-01-02 10:00:00] production.DEBUG: hit",
        "12:00:01 \x1b[34mDBG\x1b[0m hit",
        "D0102 10:00:00.100000 1 main.go:31] debug server started",
        r#"ts=1 msg="a b" level=debug"#,
        r#"{"a":{"b":"}"},"level":"DEBUG"}"#,
        r#"{"log":{"level":"debug"}}"#,
        r#"{"level":20,"time":1,"msg":"hit"}"#,
    ] {
        assert!(removes(query, &metadata, line), "{line}");
    }

    for line in [
        "Unhandled exception, enable debug logging for details",
        "debug server crashed",
        "DEBUG=true is not allowed in production",
        "cannot switch to DEBUG",
        "ERROR cannot apply level=debug",
        "[ERROR] level=debug is not allowed",
        r#"192.0.2.9 - debug [02/Jan/2026:10:00:00 +0000] "GET /" 500 12"#,
        r#"192.0.2.9 - - "GET /search?q=debug HTTP/1.1" 500 12"#,
        r#"msg="no level=debug here" user=debug"#,
        r#"{"msg":"invalid settings","settings":{"level":"debug"}}"#,
        "request failed\nDEBUG was off",
    ] {
        assert!(!removes(query, &metadata, line), "{line}");
        assert!(!removes(query, &[metadata[0], ("level", "35"), ("PRIORITY", "high")], line), "{line}");
        assert!(removes(query, &[metadata[0], ("severity_text", "DEBUG")], line), "{line}");
    }
}

#[test]
fn every_way_to_select_a_level_needs_a_stated_one() {
    for query in [
        r#"{app="shop"} | detected_level!="error""#,
        r#"{app="shop", detected_level!="error"}"#,
        r#"{app="shop"} | logfmt | keep detected_level | detected_level=~"debug|trace" or a="1""#,
        r#"{app="shop"} | label_format a=detected_level | a!="error""#,
    ] {
        assert!(removes(query, &[("detected_level", "debug")], "DEBUG hit"), "{query}");
        for (level, line) in [("debug", "no such user debug"), ("unknown", "killed"), ("error", "ERROR full")]
        {
            assert!(!removes(query, &[("detected_level", level)], line), "{query}: {line}");
        }
    }
    assert!(removes(
        r#"{app="shop"} | detected_level="unknown""#,
        &[("detected_level", "unknown")],
        "killed"
    ));
}

#[test]
fn undecidable_rules_are_refused() {
    for (query, name) in [
        (r#"{app="shop", tag_tier!="gold"}"#, "tag_tier"),
        (r#"{app="shop"} | a="1" or tag_tier="bronze""#, "tag_tier"),
        (r#"{app="shop"} | line_format "{{.tag_tier}}" != "gold""#, "tag_tier"),
        (r#"{app="shop", __tenant_id__!="audit"}"#, "__tenant_id__"),
        (r#"{app="shop"} | __pattern__!="paid <_>""#, "__pattern__"),
        (r#"{app="shop"} | json | __error__!="""#, "__error__"),
    ] {
        let error = parse_rule(query).unwrap_err().0;
        assert!(error.contains(name), "{error}");
    }
}

#[test]
fn query_without_doubt_is_unchanged() {
    let query = r#"{app="shop"} |= "tag_tier" | user="ann""#;
    assert_eq!(Expr::Log(parse_rule(query).unwrap()), parse(query).unwrap());
}
