//! Tests of gRPC on the HTTP port: status codes, trailers and client disconnects.

use std::sync::atomic::Ordering;

use axum::body::Body;
use axum::http::{HeaderMap, Request, Response, StatusCode};
use http_body_util::BodyExt;
use tower::ServiceExt;

use super::cluster::{FakeCluster, example_series};

const SEARCH_PATH: &str = "/tempopb.StreamingQuerier/Search";

fn request(path: &str, message: &[u8]) -> Request<Body> {
    let frame = [&[0], &(message.len() as u32).to_be_bytes()[..], message].concat();
    Request::post(path).header("content-type", "application/grpc").body(Body::from(frame)).unwrap()
}

/// Builds a search request. The query is protobuf field 8.
fn search_request(query: &str) -> Request<Body> {
    request(SEARCH_PATH, &[&[0x42, query.len() as u8], query.as_bytes()].concat())
}

async fn send(cluster: &FakeCluster, request: Request<Body>) -> Response<Body> {
    let response = cluster.router().oneshot(request).await.unwrap();
    assert_eq!(response.status(), StatusCode::OK);
    response
}

/// Returns the size of the body in bytes, and the trailers.
async fn read_response(response: Response<Body>) -> (usize, HeaderMap) {
    let headers = response.headers().clone();
    let body = response.into_body().collect().await.unwrap();
    // A response without messages carries its trailers in the headers.
    let trailers = body.trailers().cloned().unwrap_or(headers);
    (body.to_bytes().len(), trailers)
}

#[tokio::test]
async fn trailers_report_stale_shards_and_errors() {
    let cluster = FakeCluster::new(&example_series(), 1, 3, 3);
    let (bytes, trailers) = read_response(send(&cluster, search_request("{}")).await).await;
    assert!(bytes > 0 && trailers["grpc-status"] == "0", "{trailers:?}");
    assert!(!trailers.contains_key("x-tricord-behind-shards"));

    cluster.lose_all_but_first_node();
    let (_, trailers) = read_response(send(&cluster, search_request("{}")).await).await;
    assert_eq!(trailers["grpc-status"], "14");

    let mut partial = search_request("{}");
    partial.headers_mut().insert("x-tricord-partial-response", "allow".parse().unwrap());
    let (bytes, trailers) = read_response(send(&cluster, partial).await).await;
    assert!(bytes > 0 && trailers["grpc-status"] == "0", "{trailers:?}");
    assert_eq!(trailers["x-tricord-behind-shards"], "0");

    let (bytes, trailers) = read_response(send(&cluster, search_request("{")).await).await;
    assert_eq!((bytes, trailers["grpc-status"].as_bytes()), (0, &b"3"[..]));
    assert!(trailers["grpc-message"].to_str().unwrap().contains("TraceQL"), "{trailers:?}");
    let (_, trailers) =
        read_response(send(&cluster, request("/tempopb.StreamingQuerier/Nothing", b"")).await).await;
    assert_eq!(trailers["grpc-status"], "12");
}

#[tokio::test]
async fn client_disconnect_cancels_query() {
    let cluster = FakeCluster::new(&example_series(), 1, 1, 1);
    cluster.nodes[0].hangs.store(true, Ordering::Relaxed);
    let response = send(&cluster, search_request("{}")).await;
    cluster.wait_until(|cluster| cluster.metrics().running.get() == 1).await;
    drop(response);
    cluster.wait_until(|cluster| cluster.metrics().running.get() == 0).await;
}

#[tokio::test]
async fn plain_http_request_to_grpc_path_returns_404() {
    let cluster = FakeCluster::new(&example_series(), 1, 1, 1);
    let (status, body) = cluster.get(SEARCH_PATH).await;
    assert_eq!(status, StatusCode::NOT_FOUND);
    assert!(body["error"].as_str().unwrap().contains("accepts only gRPC requests"), "{body}");
}
