//! Streamed log responses for clients that accept gzip.

use super::*;

#[tokio::test]
async fn streamed_responses_can_be_compressed() {
    let lines = (0..5000).map(|index| (index, format!("line {index} of a response with several chunks")));
    let cluster = cluster_with_streams(&[stream(&[("app", "long")], lines)], (1, 1, 1), Config::default());
    for route in ["/api/v1/logs/export", "/loki/api/v1/query_range"] {
        let path = format!("{route}?query={}&start=0&end=5000&limit=5000", url_encode("{app=\"long\"}"));
        let request = |encoding: &str| {
            Request::get(&path).header("accept-encoding", encoding).body(Body::empty()).unwrap()
        };
        let (_, _, plain) = cluster.send(request("identity")).await;
        let (status, headers, body) = cluster.send(request("gzip")).await;
        assert_eq!((status, headers["content-encoding"].to_str().unwrap()), (StatusCode::OK, "gzip"));
        assert!(body.ends_with(&(plain.len() as u32).to_le_bytes()), "gzip ends with the uncompressed size");
    }
}
