//! Tests of invalid queries, missing shards and limits in the Loki API.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tower::ServiceExt;
use tricord_model::{ByteSize, HumanDuration};
use tricord_wire::{Error as WireError, ErrorKind};

use super::*;

#[tokio::test]
async fn reports_invalid_queries_in_plain_text() {
    let cluster = cluster();
    let query = |text: &str| format!("query={}", url_encode(text));
    let (log_query, metric_query) = (query("{app=\"shop\"}"), query("bytes_over_time({app=\"shop\"}[1m])"));
    for (path, expected) in [
        ("query_range?query=".to_owned(), "parse error"),
        (format!("query_range?{log_query}&limit=0"), "limit"),
        (format!("query_range?{log_query}&limit=100000"), "50000"),
        (format!("query_range?{log_query}&direction=sideways"), "sideways"),
        (format!("query_range?{log_query}&start=x"), "start"),
        (format!("query_range?{log_query}&start=9&end=8"), "before start"),
        (format!("query_range?{metric_query}&start=0&end=100&step=0"), "step"),
        (format!("query_range?{metric_query}&start=0&end=100000&step=1"), "11000"),
        (format!("query?{log_query}"), "query_range"),
        (format!("query?{metric_query}&time=x"), "time"),
        (format!("labels?{}", query("{app=\"shop\"} |= \"x\"")), "only label matchers"),
        (format!("series?match[]={}", url_encode("{app=\"\"}")), "matcher"),
        (format!("index/volume?{log_query}&aggregateBy=x"), "aggregateBy"),
        (format!("index/volume_range?{log_query}&targetLabels=a&step=x"), "step"),
        (format!("detected_fields?{metric_query}"), "lines"),
        (format!("patterns?{metric_query}"), "lines"),
        (
            format!("query?{}", query("sum_over_time({app=\"shop\"} | logfmt | unwrap city [1m])&time=5")),
            "parse error",
        ),
    ] {
        let (status, headers, text) = loki_get(&cluster, &format!("/api/v1/{path}")).await;
        assert_eq!(status, StatusCode::BAD_REQUEST, "{path}: {text}");
        assert!(text.contains(expected) && !text.starts_with('{'), "{path}: {text}");
        assert!(headers["content-type"].to_str().unwrap().starts_with("text/plain"), "{path}");
    }
    let (status, _, text) = loki_get(&cluster, "/api/v1/nothing").await;
    assert!(status == StatusCode::NOT_FOUND && text.contains("/loki/api/v1/nothing"), "{status}: {text}");
    let many_to_many =
        "sum by (city) (count_over_time({app=\"shop\"}[1m])) / on () count_over_time({app=\"shop\"}[1m])";
    let (status, _, text) =
        loki_get(&cluster, &format!("/api/v1/query?{}&time=5", query(many_to_many))).await;
    assert_eq!(status, StatusCode::INTERNAL_SERVER_ERROR, "the status must match Loki's: {text}");
}

#[tokio::test]
async fn reports_missing_shards_or_fails_if_partial_results_are_denied() {
    let cluster = cluster_with_streams(&example_streams(), (2, 2, 1), Config::default());
    *cluster.nodes[1].injected_errors.lock() =
        vec![WireError::new(ErrorKind::Unavailable, "it is gone"); 10_000];
    let log_query = url_encode("{app=~\".+\"}");
    for path in [
        format!("query_range?query={log_query}&start=0&end=200"),
        format!("query?query={}&time=200", url_encode("sum(count_over_time({app=~\".+\"}[1h]))")),
        "labels?start=0&end=200".to_owned(),
        "label/app/values?start=0&end=200".to_owned(),
        "series?start=0&end=200".to_owned(),
        "detected_labels?start=0&end=200".to_owned(),
        format!("index/stats?query={log_query}&start=0&end=200"),
        format!("index/volume?query={log_query}&start=0&end=200"),
        format!("index/volume_range?query={log_query}&start=0&end=200"),
        format!("detected_fields?query={log_query}&start=0&end=200"),
        format!("detected_field/x/values?query={log_query}&start=0&end=200"),
        format!("patterns?query={log_query}&start=0&end=200"),
        format!("explain?query={log_query}&start=0&end=200"),
    ] {
        let (status, headers, text) =
            loki_get(&cluster, &format!("/api/v1/{path}&partial_response=allow")).await;
        assert_eq!(status, StatusCode::OK, "{path}: {text}");
        assert_eq!(
            headers.get("x-tricord-missing-shards").map(|shards| shards.as_bytes()),
            Some(&b"1"[..]),
            "{path}"
        );
        let body: Value = serde_json::from_str(&text).unwrap();
        assert_eq!(body["warnings"], json!(["partial result: shard 1 has no live replica"]), "{path}");
        let (status, _, text) = loki_get(&cluster, &format!("/api/v1/{path}")).await;
        assert!(
            status == StatusCode::SERVICE_UNAVAILABLE && text.contains("shard 1"),
            "{path}: {status}: {text}"
        );
    }
    let absent = url_encode("absent_over_time({app=\"none\"}[1m])");
    let (status, _, text) =
        loki_get(&cluster, &format!("/api/v1/query?query={absent}&time=200&partial_response=allow")).await;
    assert!(
        status == StatusCode::SERVICE_UNAVAILABLE && text.contains("cannot evaluate absent_over_time()"),
        "{status}: {text}"
    );
}

#[tokio::test]
async fn timeouts_and_limits_use_loki_status_codes() {
    let config = Config { query_timeout: HumanDuration::from_millis(20), ..Config::default() };
    let cluster = cluster_with_streams(&example_streams(), (1, 1, 1), config);
    cluster.nodes[0].hangs.store(true, Ordering::Relaxed);
    let (status, _, text) = loki_get(&cluster, "/api/v1/labels").await;
    assert!(status == StatusCode::GATEWAY_TIMEOUT && text.contains("query_timeout"), "{status}: {text}");
    let config = Config { max_partial_bytes: ByteSize::new(100), ..Config::default() };
    let cluster = cluster_with_streams(&example_streams(), (1, 1, 1), config);
    let path = format!("/api/v1/query_range?query={}&start=0&end=200", url_encode("{app=\"shop\"}"));
    let (status, _, text) = loki_get(&cluster, &path).await;
    assert!(status == StatusCode::BAD_REQUEST && text.contains("max_partial_bytes"), "{status}: {text}");
}

#[tokio::test]
async fn response_holds_permit_and_memory_until_read() {
    let text = "a line of some length ".repeat(40);
    let lines = (0..2000).map(|index| (index, format!("{text}{index}")));
    let config = Config { max_concurrent_queries: 1, max_queued_queries: 0, ..Config::default() };
    let cluster = cluster_with_streams(&[stream(&[("app", "long")], lines)], (1, 1, 1), config);
    let path = format!(
        "/loki/api/v1/query_range?query={}&start=0&end=2000&limit=2000",
        url_encode("{app=\"long\"}")
    );
    let request = Request::get(path).body(Body::empty()).unwrap();
    let response = cluster.router().oneshot(request).await.unwrap();
    assert_eq!(response.status(), StatusCode::OK);
    assert!(cluster.memory.usage() > 2000 * text.len() as u64, "{}", cluster.memory.usage());
    let (status, headers, text) = loki_get(&cluster, "/api/v1/labels").await;
    assert_eq!(status, StatusCode::TOO_MANY_REQUESTS, "{text}");
    assert!(headers.contains_key("retry-after"));
    drop(response);
    assert_eq!((cluster.memory.usage(), cluster.metrics().running.get()), (0, 0));
    assert_eq!(loki_get(&cluster, "/api/v1/labels").await.0, StatusCode::OK);
}

#[tokio::test]
async fn client_disconnect_cancels_query() {
    let cluster = cluster();
    cluster.nodes.iter().for_each(|node| node.hangs.store(true, Ordering::Relaxed));
    let request = Request::get("/loki/api/v1/labels").body(Body::empty()).unwrap();
    let request_task = tokio::spawn(cluster.router().oneshot(request));
    cluster.wait_until(|cluster| cluster.metrics().running.get() == 1).await;
    request_task.abort();
    let canceled = cluster.wait_until(|cluster| cluster.metrics().running.get() == 0);
    tokio::time::timeout(Duration::from_secs(30), canceled).await.unwrap();
}
