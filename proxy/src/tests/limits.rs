//! Tests of query limits: their error messages, and the release of permits when clients disconnect.

use std::sync::atomic::Ordering;

use axum::body::Body;
use axum::http::{Request, StatusCode};
use serde_json::json;
use tower::ServiceExt;
use tricord_model::ByteSize;

use super::cluster::{FakeCluster, example_series, url_encode};
use crate::Config;

async fn query_error(config: Config, path: &str) -> (StatusCode, String, String) {
    let cluster = FakeCluster::with_config(&example_series(), 3, 3, 1, config);
    let (status, body) = cluster.get(&format!("/api/v1/{path}")).await;
    let text = |key: &str| body[key].as_str().unwrap_or_default().to_owned();
    (status, text("errorType"), text("error"))
}

#[tokio::test]
async fn sample_limit_error_names_setting() {
    let low_limit = || Config { max_samples: 20, has_explicit_max_samples: true, ..Config::default() };
    for query in
        ["up[10m]", "sum(sum(requests_total))", "quantile_over_time(scalar(k) / 4, requests_total[1m])"]
    {
        let (status, kind, text) =
            query_error(low_limit(), &format!("query?time=400&query={}", url_encode(query))).await;
        let got = (status, kind.as_str());
        assert_eq!(got, (StatusCode::UNPROCESSABLE_ENTITY, "execution"), "{query}: {text}");
        assert!(text.contains("would load too many samples into memory"), "{query}: {text}");
        assert!(text.contains("raise the proxy's max_samples"), "{query}: {text}");
    }
}

#[tokio::test]
async fn default_sample_limit_exempts_only_what_data_nodes_evaluate() {
    for (query, has_explicit_max_samples, expected) in [
        ("sum(rate(requests_total[5m]))", false, StatusCode::OK),
        ("sum(rate(requests_total[5m]))", true, StatusCode::UNPROCESSABLE_ENTITY),
        ("sum(up) or rate(requests_total[5m])", false, StatusCode::OK),
        ("sum(up) or rate(requests_total[5m])", true, StatusCode::UNPROCESSABLE_ENTITY),
        ("requests_total[5m]", false, StatusCode::UNPROCESSABLE_ENTITY),
    ] {
        let config = Config { max_samples: 100, has_explicit_max_samples, ..Config::default() };
        let (status, _, text) =
            query_error(config, &format!("query?time=400&query={}", url_encode(query))).await;
        assert_eq!(status, expected, "{query}: {text}");
    }
}

#[tokio::test]
async fn byte_limit_error_names_setting() {
    let low_limit = Config { max_partial_bytes: ByteSize::new(100), ..Config::default() };
    let (status, kind, text) = query_error(low_limit, "query_range?query=up&start=0&end=600&step=1").await;
    assert_eq!((status, kind.as_str()), (StatusCode::UNPROCESSABLE_ENTITY, "execution"), "{text}");
    assert!(text.contains("more than 100 bytes") && text.contains("max_partial_bytes"), "{text}");
}

#[tokio::test]
async fn timeout_error_names_setting() {
    let cluster = FakeCluster::new(&example_series(), 1, 1, 1);
    cluster.nodes[0].hangs.store(true, Ordering::Relaxed);
    let (status, body) = cluster.get("/api/v1/query?query=up&time=400&timeout=20ms").await;
    assert_eq!((status, &body["errorType"]), (StatusCode::SERVICE_UNAVAILABLE, &json!("timeout")));
    let text = body["error"].as_str().unwrap();
    assert!(text.contains("timed out in query execution") && text.contains("query_timeout"), "{text}");
}

#[tokio::test]
async fn rejects_queries_when_queue_is_full() {
    let config = Config { max_concurrent_queries: 1, max_queued_queries: 1, ..Config::default() };
    let cluster = FakeCluster::with_config(&example_series(), 1, 1, 1, config);
    cluster.nodes[0].hangs.store(true, Ordering::Relaxed);
    let start_query = || {
        let request = Request::get("/api/v1/query?query=up&time=400").body(Body::empty()).unwrap();
        tokio::spawn(cluster.router().oneshot(request))
    };
    let running = start_query();
    cluster.wait_until(|cluster| cluster.metrics().running.get() == 1).await;
    let waiting = start_query();
    cluster.wait_until(|cluster| cluster.metrics().queued.get() == 1).await;
    let response = start_query().await.unwrap().unwrap();
    assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE);
    assert!(response.headers().contains_key("retry-after"));
    assert_eq!(cluster.metrics().rejected.get(), 1);
    let (_, body) = cluster.get("/api/v1/labels").await;
    let text = body["error"].as_str().unwrap();
    assert!(text.contains("max_concurrent_queries") && text.contains("max_queued_queries"), "{text}");
    // A disconnect frees the query's slot, whether the query is queued or running.
    waiting.abort();
    cluster.wait_until(|cluster| cluster.metrics().queued.get() == 0).await;
    running.abort();
    cluster.wait_until(|cluster| cluster.metrics().running.get() == 0).await;
    cluster.nodes[0].hangs.store(false, Ordering::Relaxed);
    let (status, _) = cluster.get("/api/v1/query?query=up&time=400").await;
    assert_eq!(status, StatusCode::OK);
}
