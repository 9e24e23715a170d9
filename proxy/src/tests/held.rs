//! Tests of the memory and permits that responses hold until they have been sent.

use std::time::{Duration, Instant};

use axum::body::Body;
use axum::http::{Request, StatusCode};
use axum::response::Response;
use futures::StreamExt;
use tower::ServiceExt;
use tricord_model::{Labels, Sample};

use super::cluster::{FakeCluster, Memory};
use crate::Config;

/// Generates `series` series that span 1,000 seconds. A range query needs about 0.5 MB per 100 series.
fn many(series: usize) -> Memory {
    let series = (0..series).map(|at| {
        let labels = Labels::from_pairs([("__name__", "many"), ("at", &format!("{at:04}"))]);
        (labels, (0..=100).map(|step| Sample::float(step * 10_000, at as f64 / 7.0)).collect())
    });
    Memory(series.collect())
}

async fn ask(cluster: &FakeCluster, path: &str) -> Response {
    cluster.router().oneshot(Request::get(path).body(Body::empty()).unwrap()).await.unwrap()
}

#[tokio::test]
async fn answers_that_nobody_reads_take_what_they_may_and_no_more() {
    let config = Config { max_concurrent_queries: 100, ..Config::default() };
    let cluster = FakeCluster::within(32 << 20, &many(200), (3, 1, 1), config);
    let path = "/api/v1/query_range?query=many&start=0&end=1000&step=1";
    let mut unread = Vec::new();
    loop {
        let response = ask(&cluster, path).await;
        if response.status() != StatusCode::OK {
            assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE);
            assert!(response.headers().contains_key("retry-after"));
            break;
        }
        unread.push(response);
        assert!(cluster.memory.usage() <= 8 << 20, "queries may take a quarter");
        assert!(unread.len() < 20, "there is no bound");
    }
    // Each response holds 1.6 MB, and decoding the next one briefly needs the same amount again.
    assert!(unread.len() >= 3, "{} answers are held", unread.len());
    let (status, body) = cluster.get("/api/v1/query?query=count(many)&time=500").await;
    assert_eq!((status, &body["data"]["result"][0]["value"][1]), (StatusCode::OK, &"200".into()));
    drop(unread);
    assert_eq!((cluster.memory.usage(), cluster.metrics().running.get()), (0, 0));
    assert_eq!(ask(&cluster, path).await.status(), StatusCode::OK);
}

#[tokio::test]
async fn a_turn_ends_when_the_answer_has_gone_out() {
    let config = Config { max_concurrent_queries: 1, max_queued_queries: 0, ..Config::default() };
    let cluster = FakeCluster::within(1 << 30, &many(200), (3, 1, 1), config);
    let large = [
        "/api/v1/query_range?query=many&start=0&end=1000&step=1",
        "/api/v1/query?query=many[1000s]&time=1000",
    ];
    for path in large {
        let response = ask(&cluster, path).await;
        assert_eq!(response.status(), StatusCode::OK);
        let next = "/api/v1/labels";
        assert_eq!(ask(&cluster, next).await.status(), StatusCode::SERVICE_UNAVAILABLE, "{path}");
        axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap();
        assert_eq!(ask(&cluster, next).await.status(), StatusCode::OK, "{path}");
    }
}

#[tokio::test]
async fn a_slow_reader_does_not_keep_others_waiting() {
    let cluster = FakeCluster::new(&many(200), 3, 1, 1);
    let response = ask(&cluster, "/api/v1/query_range?query=many&start=0&end=1000&step=1").await;
    let mut pieces = response.into_body().into_data_stream();
    let mut taken = Instant::now();
    while cluster.metrics().running.get() > 0 {
        if taken.elapsed() > Duration::from_millis(100) {
            assert!(pieces.next().await.is_some(), "the query has its permit until all is read");
            taken = Instant::now();
        }
        tokio::task::yield_now().await;
    }
    assert!(pieces.next().await.is_some());
}

#[tokio::test]
async fn an_answer_for_which_there_is_never_room_is_refused_for_good() {
    let cluster = FakeCluster::within(4 << 20, &many(200), (3, 1, 1), Config::default());
    let (status, body) = cluster.get("/api/v1/query_range?query=many&start=0&end=1000&step=1").await;
    let text = body["error"].as_str().unwrap();
    assert!(status == StatusCode::UNPROCESSABLE_ENTITY && text.contains("memory_limit"), "{status}: {text}");
    assert_eq!(cluster.memory.usage(), 0);
}
