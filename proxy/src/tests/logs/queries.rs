//! Tests of LogQL log queries and metric queries.

use axum::http::Method;

use super::*;

#[tokio::test]
async fn grafana_save_and_test_passes() {
    let path = format!("/api/v1/query?query={}&time=4000000000", url_encode("vector(1)+vector(1)"));
    let (status, _, body) = loki_get(&cluster(), &path).await;
    let expected = r#"{"status":"success","data":{"resultType":"vector","result":[{"metric":{},"value":[4000000000,"2"]}],"stats":{}}}"#;
    assert_eq!((status, body.as_str()), (StatusCode::OK, expected));
}

#[tokio::test]
async fn line_order_is_independent_of_shards_and_replicas() {
    let query = "{app=\"shop\"}";
    let mut results = vec![];
    for (shards, nodes, replicas) in [(1, 1, 1), (7, 3, 3), (16, 5, 2)] {
        let cluster = cluster_with_streams(&example_streams(), (shards, nodes, replicas), Config::default());
        // Successive queries use different replicas.
        for _ in 0..3 {
            let newest = query_result(&cluster, "query_range", query, "&start=0&end=100&limit=5").await;
            let oldest =
                query_result(&cluster, "query_range", query, "&start=0&end=100&limit=5&direction=forward")
                    .await;
            results.push((newest, oldest));
        }
    }
    let times = |result: &Value| {
        let mut times: Vec<i64> = timed_lines(result).into_iter().map(|(time, _)| time).collect();
        times.sort_unstable();
        times
    };
    assert_eq!(times(&results[0].0), [7, 8, 8, 9, 9]);
    assert_eq!(times(&results[0].1), [0, 0, 1, 1, 2]);
    assert!(results.iter().all(|pair| *pair == results[0]), "{results:#?}");
}

#[tokio::test]
async fn range_includes_start_and_excludes_end() {
    let cluster = cluster();
    let parameters = "&start=3&end=5&direction=forward";
    let found = query_result(&cluster, "query_range", "{city=\"oslo\"}", parameters).await;
    assert_eq!(timed_lines(&found).into_iter().map(|(time, _)| time).collect::<Vec<_>>(), [3, 4]);
    let found = query_result(&cluster, "query_range", "{city=\"oslo\"}", "&start=0&end=10&interval=3s").await;
    assert_eq!(timed_lines(&found).into_iter().map(|(time, _)| time).collect::<Vec<_>>(), [9, 6, 3, 0]);
    let parameters = "&start=0&end=10&interval=2s&limit=3&direction=forward";
    let found = query_result(&cluster, "query_range", "{app=\"shop\"}", parameters).await;
    let mut times: Vec<i64> = timed_lines(&found).into_iter().map(|(time, _)| time).collect();
    times.sort_unstable();
    assert_eq!(times, [0, 2, 4], "expected one line per interval across all streams");
}

#[tokio::test]
async fn categorizes_labels_on_request() {
    let cluster = cluster();
    let path = format!(
        "/loki/api/v1/query_range?query={}&start=0&end=200&limit=1",
        url_encode("{app=\"gate\"} | json")
    );
    let (_, _, plain) = cluster.send(Request::get(&path).body(Body::empty()).unwrap()).await;
    let plain: Value = serde_json::from_slice(&plain).unwrap();
    assert!(plain["data"].get("encodingFlags").is_none());
    let labels = json!({
        "app": "gate", "app_extracted": "x", "ok": "true", "pod": "123", "trace_id": "t9", "user_id": "u0",
    });
    assert_eq!(plain["data"]["result"][0]["stream"], labels);
    assert_eq!(
        plain["data"]["result"][0]["values"][0].as_array().map(Vec::len),
        Some(2),
        "a third element would break clients"
    );
    let request = Request::get(&path).header("X-Loki-Response-Encoding-Flags", "categorize-labels");
    let (_, _, body) = cluster.send(request.body(Body::empty()).unwrap()).await;
    let text = String::from_utf8(body).unwrap();
    assert!(
        text.find("\"encodingFlags\":[\"categorize-labels\"]").unwrap() < text.find("\"result\":").unwrap()
    );
    let body: Value = serde_json::from_str(&text).unwrap();
    assert_eq!(body["data"]["result"][0]["stream"], json!({"app": "gate", "pod": "123"}));
    let line_labels = json!({
        "structuredMetadata": { "trace_id": "t9" },
        "parsed": { "app_extracted": "x", "ok": "true", "user_id": "u0" },
    });
    assert_eq!(body["data"]["result"][0]["values"][0][2], line_labels);
}

#[tokio::test]
async fn metric_queries_are_evaluated_at_aligned_steps() {
    let cluster = cluster();
    let query = "sum by (city) (count_over_time({app=\"shop\"}[5s]))";
    let found = query_result(&cluster, "query_range", query, "&start=6&end=11&step=5").await;
    let values = json!([[5, "5"], [10, "4"]]);
    assert_eq!(found[0], json!({"metric": {"city": "oslo"}, "values": [[5, "5"], [10, "4"]]}), "{found}");
    assert_eq!((&found[1]["values"], found.as_array().map(Vec::len)), (&values, Some(2)));
    let found =
        query_result(&cluster, "query", "sum(count_over_time({app=\"shop\"}[1m]))", "&time=59.5").await;
    assert_eq!(found, json!([{"metric": {}, "value": [59.5, "20"]}]));
    let found = query_result(&cluster, "query", "2 * 3", "&time=7").await;
    assert_eq!(found, json!([7, "6"]));
    let found = query_result(&cluster, "query_range", "2 * 3", "&start=0&end=2&step=1").await;
    assert_eq!(found, json!([{"metric": {}, "values": [[0, "6"], [1, "6"], [2, "6"]]}]));
}

#[tokio::test]
async fn post_forms_match_get_requests() {
    let cluster = cluster();
    for (endpoint, parameters) in [
        ("query", "query=count_over_time(%7Bapp%3D%22shop%22%7D[1m])&time=60"),
        ("query_range", "query=%7Bapp%3D%22gate%22%7D&start=0&end=200"),
        ("labels", "start=0&end=200"),
        ("series", "match[]=%7Bapp%3D%22gate%22%7D&start=0&end=200"),
        ("index/stats", "query=%7Bapp%3D%22gate%22%7D&start=0&end=200"),
        ("index/volume", "query=%7Bapp%3D%22gate%22%7D&start=0&end=200"),
        ("detected_fields", "query=%7Bapp%3D%22gate%22%7D&start=0&end=200"),
    ] {
        let path = format!("/loki/api/v1/{endpoint}");
        let by_get = cluster.get(&format!("{path}?{parameters}")).await;
        assert_eq!(by_get.0, StatusCode::OK, "{endpoint}: {}", by_get.1);
        assert_eq!(by_get, cluster.post(&path, parameters).await, "{endpoint}");
    }
    let request = Request::builder().method(Method::DELETE).uri("/loki/api/v1/query");
    let (status, ..) = cluster.send(request.body(Body::empty()).unwrap()).await;
    assert_eq!(status, StatusCode::METHOD_NOT_ALLOWED);
}
