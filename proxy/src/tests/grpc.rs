//! Tests of gRPC on the HTTP port: status codes, trailers and client disconnects.

use std::sync::atomic::Ordering;

use axum::body::Body;
use axum::http::{HeaderMap, Request, Response, StatusCode};
use http_body_util::BodyExt;
use tower::ServiceExt;
use tricord_model::NodeId;

use super::cluster::{FakeCluster, example};

const SEARCH: &str = "/tempopb.StreamingQuerier/Search";

fn request(path: &str, message: &[u8]) -> Request<Body> {
    let frame = [&[0], &(message.len() as u32).to_be_bytes()[..], message].concat();
    Request::post(path).header("content-type", "application/grpc").body(Body::from(frame)).unwrap()
}

/// Builds a search request. The query is protobuf field 8.
fn search(query: &str) -> Request<Body> {
    request(SEARCH, &[&[0x42, query.len() as u8], query.as_bytes()].concat())
}

async fn send(cluster: &FakeCluster, request: Request<Body>) -> Response<Body> {
    let response = cluster.router().oneshot(request).await.unwrap();
    assert_eq!(response.status(), StatusCode::OK);
    response
}

/// Returns the size of the body in bytes, and the trailers.
async fn read(response: Response<Body>) -> (usize, HeaderMap) {
    let headers = response.headers().clone();
    let body = response.into_body().collect().await.unwrap();
    // A response without messages carries its trailers in the headers.
    let trailers = body.trailers().cloned().unwrap_or(headers);
    (body.to_bytes().len(), trailers)
}

#[tokio::test]
async fn the_end_tells_what_an_answer_lacks_or_why_there_is_none() {
    let cluster = FakeCluster::new(&example(), 1, 3, 3);
    let (bytes, trailers) = read(send(&cluster, search("{}")).await).await;
    assert!(bytes > 0 && trailers["grpc-status"] == "0", "{trailers:?}");
    assert!(!trailers.contains_key("x-tricord-behind-shards"));

    let mut map = (*cluster.cluster.map()).clone();
    map.version = 2;
    map.min_insync = 2;
    map.nodes.iter_mut().filter(|node| node.id != NodeId(1)).for_each(|node| node.alive = false);
    assert!(cluster.cluster.set_map(map));
    cluster.nodes[0].lapsed.store(true, Ordering::Relaxed);
    let (bytes, trailers) = read(send(&cluster, search("{}")).await).await;
    assert!(bytes > 0 && trailers["grpc-status"] == "0", "{trailers:?}");
    assert_eq!(trailers["x-tricord-behind-shards"], "0");

    let (bytes, trailers) = read(send(&cluster, search("{")).await).await;
    assert_eq!((bytes, trailers["grpc-status"].as_bytes()), (0, &b"3"[..]));
    assert!(trailers["grpc-message"].to_str().unwrap().contains("TraceQL"), "{trailers:?}");
    let (_, trailers) = read(send(&cluster, request("/tempopb.StreamingQuerier/Nothing", b"")).await).await;
    assert_eq!(trailers["grpc-status"], "12");
}

#[tokio::test]
async fn a_client_that_goes_away_ends_its_query() {
    let cluster = FakeCluster::new(&example(), 1, 1, 1);
    cluster.nodes[0].hangs.store(true, Ordering::Relaxed);
    let response = send(&cluster, search("{}")).await;
    cluster.until(|cluster| cluster.metrics().running.get() == 1).await;
    drop(response);
    cluster.until(|cluster| cluster.metrics().running.get() == 0).await;
}

#[tokio::test]
async fn without_grpc_there_is_nothing() {
    let cluster = FakeCluster::new(&example(), 1, 1, 1);
    let (status, body) = cluster.get(SEARCH).await;
    assert_eq!(status, StatusCode::NOT_FOUND);
    assert!(body["error"].as_str().unwrap().contains("takes gRPC alone"), "{body}");
}
