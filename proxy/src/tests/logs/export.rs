//! Tests of the log export format and of how an export ends.

use axum::body::BodyDataStream;
use futures::StreamExt;
use tower::ServiceExt;
use tricord_wire::{Error as WireError, ErrorKind};

use super::*;

async fn begin(cluster: &FakeCluster, parameters: &str) -> BodyDataStream {
    let path = format!("/api/v1/logs/export?query={}&start=0{parameters}", escaped("{app=~\".+\"}"));
    let response = cluster.router().oneshot(Request::get(path).body(Body::empty()).unwrap()).await.unwrap();
    assert_eq!(response.status(), StatusCode::OK);
    response.into_body().into_data_stream()
}

fn objects(piece: &[u8]) -> Vec<Value> {
    std::str::from_utf8(piece).unwrap().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// Creates two shards, each with one stream that spans several pages.
fn long() -> FakeCluster {
    let of = |app: char, count: i64| {
        stream(&[("app", &app.to_string())], (0..count).map(|at| (at, format!("line {at}"))))
    };
    let is_on = |app: &char, shard| of(*app, 0).labels.fingerprint() as u64 % 2 == shard;
    let streams = [0, 1].map(|shard| of(('a'..='z').find(|app| is_on(app, shard)).unwrap(), 9000));
    cluster_of(&streams, (2, 2, 1), Config::default())
}

#[tokio::test]
async fn lines_have_their_labels_by_origin_and_a_cursor() {
    let cluster = cluster();
    let path = format!("/api/v1/logs/export?query={}&start=100&end=102", escaped("{app=\"gate\"} | json"));
    let (status, headers, body) = cluster.send(Request::get(path).body(Body::empty()).unwrap()).await;
    assert_eq!(
        (status, &headers["content-type"]),
        (StatusCode::OK, &"application/x-ndjson".parse().unwrap())
    );
    let found = objects(&body);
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
async fn what_is_wrong_is_told_before_anything_is_sent() {
    let cluster = cluster();
    let log = escaped("{app=\"shop\"}");
    for (parameters, why) in [
        ("query=".to_owned(), "parse error"),
        (format!("query={}", escaped("rate({app=\"shop\"}[1m])")), "only lines"),
        (format!("query={log}&cursor=x"), "cursor"),
        (format!("query={log}&limit=0"), "limit"),
        (format!("query={log}&direction=up"), "direction"),
        (format!("query={log}&start=9&end=8"), "before start"),
    ] {
        let (status, body) = cluster.get(&format!("/api/v1/logs/export?{parameters}")).await;
        let error = body["error"].as_str().unwrap();
        assert!(status == StatusCode::BAD_REQUEST && error.contains(why), "{parameters}: {error}");
    }
}

#[tokio::test]
async fn a_shard_that_goes_missing_ends_an_export_where_it_can_go_on() {
    let cluster = long();
    let mut body = begin(&cluster, "&end=9000").await;
    let first = objects(&body.next().await.unwrap().unwrap());
    let gone = vec![WireError::new(ErrorKind::Unavailable, "it is gone"); 10_000];
    *cluster.nodes[1].refusals.lock() = gone;
    let last = objects(&body.next().await.unwrap().unwrap());
    let cursor = first.last().unwrap()["cursor"].as_str().unwrap();
    assert!(last[0]["error"].as_str().unwrap().contains("shard 1 has no live replica"), "{last:?}");
    assert_eq!((&last[0]["cursor"], &last[0]["lines"]), (&json!(cursor), &json!(first.len())));
    assert!(body.next().await.unwrap().is_err() && body.next().await.is_none(), "the body is broken off");

    // With `partial_response=allow`, the export continues and ends with a warning.
    let mut body = begin(&cluster, &format!("&end=9000&cursor={cursor}&partial_response=allow")).await;
    let mut rest = Vec::new();
    while let Some(piece) = body.next().await {
        rest.extend(objects(&piece.unwrap()));
    }
    let last = rest.pop().unwrap();
    assert!(last["end"] == "partial" && last["warning"].as_str().unwrap().contains("shard 1"), "{last}");
    assert_eq!(rest.len() + first.len() / 2, 9000);

    cluster.nodes[1].refusals.lock().clear();
    let mut body = begin(&cluster, &format!("&end=9000&cursor={cursor}")).await;
    let mut count = first.len();
    while let Some(piece) = body.next().await {
        count += objects(&piece.unwrap()).iter().filter(|object| object["line"].is_string()).count();
    }
    assert_eq!(count, 18_000);
}

#[tokio::test]
async fn an_export_waits_for_its_client_without_a_turn() {
    let cluster = long();
    let mut body = begin(&cluster, "").await;
    body.next().await.unwrap().unwrap();
    assert_eq!(cluster.metrics().running.get(), 0);
    assert!(cluster.memory.usage() > 0);
    drop(body);
    assert_eq!(cluster.memory.usage(), 0);
}
