//! Tests of the log export format and of how an export ends.

use axum::body::BodyDataStream;
use futures::StreamExt;
use tower::ServiceExt;
use tricord_wire::{Error as WireError, ErrorKind};

use super::*;

async fn start_export(cluster: &FakeCluster, parameters: &str) -> BodyDataStream {
    let path = format!("/api/v1/logs/export?query={}&start=0{parameters}", url_encode("{app=~\".+\"}"));
    let response = cluster.router().oneshot(Request::get(path).body(Body::empty()).unwrap()).await.unwrap();
    assert_eq!(response.status(), StatusCode::OK);
    response.into_body().into_data_stream()
}

fn parse_ndjson(chunk: &[u8]) -> Vec<Value> {
    std::str::from_utf8(chunk).unwrap().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// Creates two shards, each with one stream that spans several pages.
fn cluster_with_long_streams() -> FakeCluster {
    let app_stream = |app: char, count: i64| {
        stream(&[("app", &app.to_string())], (0..count).map(|index| (index, format!("line {index}"))))
    };
    let is_on_shard = |app: &char, shard| app_stream(*app, 0).labels.fingerprint() as u64 % 2 == shard;
    let streams =
        [0, 1].map(|shard| app_stream(('a'..='z').find(|app| is_on_shard(app, shard)).unwrap(), 9000));
    cluster_with_streams(&streams, (2, 2, 1), Config::default())
}

#[tokio::test]
async fn lines_have_categorized_labels_and_cursor() {
    let cluster = cluster();
    let path = format!("/api/v1/logs/export?query={}&start=100&end=102", url_encode("{app=\"gate\"} | json"));
    let (status, headers, body) = cluster.send(Request::get(path).body(Body::empty()).unwrap()).await;
    assert_eq!(
        (status, &headers["content-type"]),
        (StatusCode::OK, &"application/x-ndjson".parse().unwrap())
    );
    let found = parse_ndjson(&body);
    let cursor = found[0]["cursor"].as_str().unwrap();
    let expected = json!({
        "timestamp": "1970-01-01T00:01:40.000000000Z",
        "labels": {"app": "gate", "pod": "123"},
        "metadata": {"trace_id": "t0"},
        "parsed": {"app_extracted": "x", "ok": "true", "user_id": "u0"},
        "line": r#"{"user":{"id":"u0"},"ok":true,"app":"x"}"#,
        "cursor": cursor,
    });
    assert_eq!((&found[0], &found[2]), (&expected, &json!({"end": "complete", "lines": 2})));
    assert!(cursor.starts_with("100000000000_") && cursor.ends_with("_0"), "{cursor}");
}

#[tokio::test]
async fn rejects_invalid_requests_before_streaming() {
    let cluster = cluster();
    let log = url_encode("{app=\"shop\"}");
    for (parameters, expected) in [
        ("query=".to_owned(), "parse error"),
        (format!("query={}", url_encode("rate({app=\"shop\"}[1m])")), "requires a log query"),
        (format!("query={log}&cursor=x"), "cursor"),
        (format!("query={log}&limit=0"), "limit"),
        (format!("query={log}&direction=up"), "direction"),
        (format!("query={log}&start=9&end=8"), "before start"),
    ] {
        let (status, body) = cluster.get(&format!("/api/v1/logs/export?{parameters}")).await;
        let error = body["error"].as_str().unwrap();
        assert!(status == StatusCode::BAD_REQUEST && error.contains(expected), "{parameters}: {error}");
    }
}

#[tokio::test]
async fn missing_shard_aborts_export_with_resumable_cursor() {
    let cluster = cluster_with_long_streams();
    let mut body = start_export(&cluster, "&end=9000").await;
    let first = parse_ndjson(&body.next().await.unwrap().unwrap());
    let errors = vec![WireError::new(ErrorKind::Unavailable, "it is gone"); 10_000];
    *cluster.nodes[1].injected_errors.lock() = errors;
    let last = parse_ndjson(&body.next().await.unwrap().unwrap());
    let cursor = first.last().unwrap()["cursor"].as_str().unwrap();
    assert!(last[0]["error"].as_str().unwrap().contains("shard 1 has no live replica"), "{last:?}");
    assert_eq!((&last[0]["cursor"], &last[0]["lines"]), (&json!(cursor), &json!(first.len())));
    assert!(
        body.next().await.unwrap().is_err() && body.next().await.is_none(),
        "the body must end with an error"
    );

    // With `partial_response=allow`, the export continues and ends with a warning.
    let mut body = start_export(&cluster, &format!("&end=9000&cursor={cursor}&partial_response=allow")).await;
    let mut rest = Vec::new();
    while let Some(chunk) = body.next().await {
        rest.extend(parse_ndjson(&chunk.unwrap()));
    }
    let last = rest.pop().unwrap();
    assert!(last["end"] == "partial" && last["warning"].as_str().unwrap().contains("shard 1"), "{last}");
    assert_eq!(rest.len() + first.len() / 2, 9000);

    cluster.nodes[1].injected_errors.lock().clear();
    let mut body = start_export(&cluster, &format!("&end=9000&cursor={cursor}")).await;
    let mut count = first.len();
    while let Some(chunk) = body.next().await {
        count += parse_ndjson(&chunk.unwrap()).iter().filter(|object| object["line"].is_string()).count();
    }
    assert_eq!(count, 18_000);
}

#[tokio::test]
async fn export_holds_no_permit_while_waiting_for_client() {
    let cluster = cluster_with_long_streams();
    let mut body = start_export(&cluster, "").await;
    body.next().await.unwrap().unwrap();
    assert_eq!(cluster.metrics().running.get(), 0);
    assert!(cluster.memory.usage() > 0);
    drop(body);
    assert_eq!(cluster.memory.usage(), 0);
}
