//! Tests of LogQL plans and execution statistics.

use super::*;

#[tokio::test]
async fn explain_reports_scans_and_search_strings() {
    let cluster = cluster();
    let query = url_encode("{app=\"shop\"} |= \"city=oslo\" | logfmt | at=\"7\"");
    let body = get_json(&cluster, &format!("/api/v1/explain?start=0&end=5&query={query}")).await;
    let data = &body["data"];
    let read = &data["tree"]["steps"][0]["steps"][0];
    assert_eq!(read["does"], json!("read {app=\"shop\"}"));
    let needle = |any: &[&str]| json!({"any": any, "ignore_case": false});
    assert_eq!(read["read"]["needles"], json!([needle(&["city=oslo"]), needle(&["7", "\\u"])]));
    assert_eq!((&read["read"]["text"], &read["read"]["metadata"]), (&json!(true), &Value::Null));
    let estimate = &read["read"]["estimated"];
    assert_eq!((&estimate["streams"], &estimate["lines"]), (&json!(2), &json!(10)), "{estimate}");
    let shards = |part: &Value| -> usize {
        part["ran"].as_array().unwrap().iter().map(|call| call["shards"].as_array().unwrap().len()).sum()
    };
    assert_eq!(shards(&data["parts"][0]), 7);
    assert_eq!(data["parts"][0]["pushed"], data["tree"]["steps"][0]["does"]);
    let text = data["text"].as_str().unwrap();
    for expected in ["line must contain \"city=oslo\"", "[10 lines of 2 streams", "node ", "skipped"] {
        assert!(text.contains(expected), "{expected:?} is not in {text}");
    }
    let query = url_encode("sum by (city) (rate({app=\"shop\"}[5s])) / rate({app=\"gate\"}[5s])");
    let body = get_json(&cluster, &format!("/api/v1/explain?start=0&end=5&step=1&query={query}")).await;
    assert_eq!(body["data"]["parts"].as_array().map(Vec::len), Some(2));
    assert_eq!(body["data"]["grid"], json!({"start_ms": 0, "end_ms": 5000, "step_ms": 1000, "steps": 6}));
    assert_eq!(body["data"]["tree"]["does"], json!("… / …"));
}

#[tokio::test]
async fn explain_runs_query_only_if_requested() {
    let cluster = cluster();
    let query = url_encode("{app=\"shop\"}");
    for (parameters, analyzed) in
        [("", false), ("&end=400", true), ("&end=400&analyze=false", false), ("&analyze=true", true)]
    {
        let body = get_json(&cluster, &format!("/api/v1/explain?query={query}{parameters}")).await;
        assert_eq!(body["data"]["analyzed"], json!(analyzed), "{parameters}");
        assert_eq!(body["data"]["totals"].is_null(), !analyzed, "{parameters}");
    }
    let (status, headers, text) =
        loki_get(&cluster, &format!("/api/v1/explain?query={query}&format=text")).await;
    assert_eq!(status, StatusCode::OK);
    assert!(headers["content-type"].to_str().unwrap().starts_with("text/plain"));
    assert!(text.starts_with("{app=\"shop\"}\nlog query; planned, not run\n"), "{text}");
    for invalid in ["analyze=perhaps", "format=svg", "limit=0"] {
        let (status, _, text) = loki_get(&cluster, &format!("/api/v1/explain?query={query}&{invalid}")).await;
        assert_eq!(status, StatusCode::BAD_REQUEST, "{invalid}: {text}");
    }
}

#[tokio::test]
async fn rejects_invalid_parser_expressions() {
    let cluster = cluster();
    for (parser, status) in [
        (r#"logfmt x="\"city\"""#, StatusCode::OK),
        (r#"json x="user[ \"id\" ]""#, StatusCode::OK),
        ("json x=\"a[99999999999999999999]\"", StatusCode::BAD_REQUEST),
        ("logfmt x=\"a.b\"", StatusCode::BAD_REQUEST),
    ] {
        let query = url_encode(&format!("{{app=~\".+\"}} | {parser}"));
        let (actual, _, text) =
            loki_get(&cluster, &format!("/api/v1/query_range?query={query}&start=0&end=200")).await;
        assert_eq!(actual, status, "{parser}: {text}");
        assert_eq!(text.contains("cannot parse expression"), status != StatusCode::OK, "{parser}: {text}");
    }
}
