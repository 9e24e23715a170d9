//! Tests of the memory and permits that responses hold until they have been sent.

use std::time::{Duration, Instant};

use axum::body::Body;
use axum::http::{Request, StatusCode};
use axum::response::Response;
use futures::StreamExt;
use tower::ServiceExt;
use tricord_model::{Labels, Sample};

use super::cluster::{FakeCluster, MemoryStorage};
use crate::Config;

/// Generates `series` series that span 1,000 seconds. A range query needs about 0.5 MB per 100 series.
fn generate_series(series: usize) -> MemoryStorage {
    let series = (0..series).map(|index| {
        let labels = Labels::from_pairs([("__name__", "many"), ("at", &format!("{index:04}"))]);
        (labels, (0..=100).map(|step| Sample::float(step * 10_000, index as f64 / 7.0)).collect())
    });
    MemoryStorage(series.collect())
}

async fn send_get(cluster: &FakeCluster, path: &str) -> Response {
    cluster.router().oneshot(Request::get(path).body(Body::empty()).unwrap()).await.unwrap()
}

#[tokio::test]
async fn unread_responses_stay_within_memory_budget() {
    let config = Config { max_concurrent_queries: 100, ..Config::default() };
    let cluster = FakeCluster::with_memory_limit(8 << 20, &generate_series(200), (3, 1, 1), config);
    let path = "/api/v1/query_range?query=many&start=0&end=1000&step=1";
    let mut unread = Vec::new();
    loop {
        let response = send_get(&cluster, path).await;
        if response.status() != StatusCode::OK {
            assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE);
            assert!(response.headers().contains_key("retry-after"));
            break;
        }
        unread.push(response);
        assert!(cluster.memory.usage() <= 8 << 20, "queries must stay within their budget");
        assert!(unread.len() < 20, "the memory limit was not enforced");
    }
    // Each response holds 1.6 MB, and decoding the next one briefly needs the same amount again.
    assert!(unread.len() >= 3, "only {} responses fit in the budget", unread.len());
    let (status, body) = cluster.get("/api/v1/query?query=count(many)&time=500").await;
    assert_eq!((status, &body["data"]["result"][0]["value"][1]), (StatusCode::OK, &"200".into()));
    drop(unread);
    assert_eq!((cluster.memory.usage(), cluster.metrics().running.get()), (0, 0));
    assert_eq!(send_get(&cluster, path).await.status(), StatusCode::OK);
}

#[tokio::test]
async fn releases_permit_after_response_is_sent() {
    let config = Config { max_concurrent_queries: 1, max_queued_queries: 0, ..Config::default() };
    let cluster = FakeCluster::with_memory_limit(1 << 28, &generate_series(200), (3, 1, 1), config);
    let large = [
        "/api/v1/query_range?query=many&start=0&end=1000&step=1",
        "/api/v1/query?query=many[1000s]&time=1000",
    ];
    for path in large {
        let response = send_get(&cluster, path).await;
        assert_eq!(response.status(), StatusCode::OK);
        let next = "/api/v1/labels";
        assert_eq!(send_get(&cluster, next).await.status(), StatusCode::SERVICE_UNAVAILABLE, "{path}");
        axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap();
        assert_eq!(send_get(&cluster, next).await.status(), StatusCode::OK, "{path}");
    }
}

#[tokio::test]
async fn slow_client_releases_permit_early() {
    let cluster = FakeCluster::new(&generate_series(200), 3, 1, 1);
    let response = send_get(&cluster, "/api/v1/query_range?query=many&start=0&end=1000&step=1").await;
    let mut chunks = response.into_body().into_data_stream();
    let mut last_read_at = Instant::now();
    while cluster.metrics().running.get() > 0 {
        if last_read_at.elapsed() > Duration::from_millis(100) {
            assert!(chunks.next().await.is_some(), "the permit was held until the end of the response");
            last_read_at = Instant::now();
        }
        tokio::task::yield_now().await;
    }
    assert!(chunks.next().await.is_some());
}

#[tokio::test]
async fn result_larger_than_memory_budget_fails_permanently() {
    let cluster =
        FakeCluster::with_memory_limit(1 << 20, &generate_series(200), (3, 1, 1), Config::default());
    let (status, body) = cluster.get("/api/v1/query_range?query=many&start=0&end=1000&step=1").await;
    let text = body["error"].as_str().unwrap();
    assert!(status == StatusCode::UNPROCESSABLE_ENTITY && text.contains("memory_limit"), "{status}: {text}");
    assert_eq!(cluster.memory.usage(), 0);
}
