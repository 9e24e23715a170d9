//! Tests of the Tempo, Jaeger and trace analysis APIs.

use axum::body::Body;
use axum::http::{Request, StatusCode};
use serde_json::Value;

use super::cluster::{FakeCluster, example_series, url_encode};

#[tokio::test]
async fn search_keeps_separate_resource_groups_per_trace() {
    let cluster = FakeCluster::new(&example_series(), 1, 1, 1);
    let (status, body) = cluster.get("/jaeger/api/v3/traces").await;
    let groups = body["result"]["resourceSpans"].as_array().map(Vec::len);
    assert_eq!(
        (status, groups),
        (StatusCode::OK, Some(2)),
        "expected one group per trace, although they share a resource: {body}"
    );
}

#[tokio::test]
async fn all_trace_endpoints_report_stale_shards() {
    let cluster = FakeCluster::new(&example_series(), 1, 3, 3);
    cluster.lose_all_but_first_node();
    for path in [
        "/tempo/api/traces/1",
        "/tempo/api/v2/traces/1",
        "/tempo/api/search",
        "/jaeger/api/traces/1",
        "/jaeger/api/traces?service=a",
        "/jaeger/api/dependencies",
        "/jaeger/api/v3/traces/1",
        "/jaeger/api/v3/traces",
        "/jaeger/api/v3/trace-summaries",
        "/api/v1/traces/1/analysis",
    ] {
        let (status, _, _) = cluster.send(Request::get(path).body(Body::empty()).unwrap()).await;
        assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE, "{path}");

        let request = Request::get(path).header("X-Tricord-Partial-Response", "allow");
        let (status, headers, body) = cluster.send(request.body(Body::empty()).unwrap()).await;
        let body: Value = serde_json::from_slice(&body).unwrap();
        assert_eq!(status, StatusCode::OK, "{path}: {body}");
        assert_eq!(
            headers.get("x-tricord-behind-shards").map(|shards| shards.as_bytes()),
            Some(&b"0"[..]),
            "{path}"
        );
    }
}

#[tokio::test]
async fn analysis_uses_prometheus_envelope_for_results_and_errors() {
    let cluster = FakeCluster::new(&example_series(), 1, 1, 1);
    let (status, body) = cluster.get("/api/v1/traces/1/analysis").await;
    assert_eq!((status, &body["status"]), (StatusCode::OK, &Value::from("success")), "{body}");
    assert_eq!(
        (&body["data"]["spans"], &body["data"]["duration_ns"]),
        (&Value::from(1), &Value::from(1)),
        "{body}"
    );
    let (_, body) = cluster.get("/api/v1/traces/1/analysis?view=calls&limit=7").await;
    assert_eq!(body["data"]["calls"][0]["calls"], 1, "{body}");
    for (invalid, expected) in [
        ("xyz/analysis", "invalid trace ID"),
        ("1/analysis?view=all", "use analysis or calls"),
        ("1/analysis?limit=1001", "at most 1000"),
    ] {
        let (status, body) = cluster.get(&format!("/api/v1/traces/{invalid}")).await;
        assert_eq!(
            (status, &body["errorType"]),
            (StatusCode::BAD_REQUEST, &Value::from("bad_data")),
            "{invalid}"
        );
        assert!(body["error"].as_str().unwrap().contains(expected), "{invalid}: {body}");
    }
}

#[tokio::test]
async fn explain_reports_span_filter_and_runs_query_if_requested() {
    let cluster = FakeCluster::new(&example_series(), 3, 1, 1);
    let query = url_encode("{ name = \"x\" } >> { .a = 1 }");
    let (status, body) = cluster.get(&format!("/tempo/api/explain?q={query}&limit=7")).await;
    let read = &body["data"]["tree"]["steps"][0]["steps"][0]["read"];
    assert_eq!((status, &body["data"]["analyzed"]), (StatusCode::OK, &Value::from(false)), "{body}");
    assert_eq!(
        (&read["filter"], &read["whole_traces"]),
        (&"{ .a = 1 }".into(), &"candidates".into()),
        "{body}"
    );
    let (_, body) = cluster.get(&format!("/tempo/api/explain?q={query}&start=1&end=9")).await;
    assert_eq!(body["data"]["parts"][0]["ran"][0]["shards"].as_array().map(Vec::len), Some(3), "{body}");
    assert_eq!(body["data"]["parts"][0]["pushed"], body["data"]["tree"]["steps"][0]["does"]);
    let text = body["data"]["text"].as_str().unwrap();
    for expected in ["trace search; ", "span filter: { .a = 1 }", "to evaluate >>", "node 1, 3 shards: "] {
        assert!(text.contains(expected), "{expected:?} is not in {text}");
    }
    let series = url_encode("{} | rate() by(name)");
    let (_, body) =
        cluster.get(&format!("/tempo/api/explain?q={series}&since=1m&step=20s&analyze=false")).await;
    assert_eq!(body["data"]["grid"]["step_ms"], 20_000, "{body}");
    let (status, _, body) =
        cluster.send(Request::get("/tempo/api/explain?q=%7B&format=text").body(Body::empty()).unwrap()).await;
    assert_eq!(status, StatusCode::BAD_REQUEST);
    assert!(String::from_utf8(body).unwrap().starts_with("invalid TraceQL query"));
}
