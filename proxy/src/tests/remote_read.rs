//! Tests of remote read: both response types, and failures.

use std::sync::atomic::Ordering;

use axum::body::Body;
use axum::http::{HeaderMap, Request, StatusCode};
use futures::StreamExt;
use tower::ServiceExt;
use tricord_model::{Labels, Sample, SeriesPoints};
use tricord_testkit::remote_read::{
    ReadHints, ReadQuery, ReadSeries, SAMPLES, STREAMED_XOR_CHUNKS, decode_frames, decode_samples,
    remote_read_body,
};
use tricord_wire::{Error as WireError, ErrorKind};

use super::cluster::{FakeCluster, MemoryStorage, example_series};
use crate::Config;

fn request(queries: &[ReadQuery], accepted: &[i32]) -> Request<Body> {
    let body = remote_read_body(queries, accepted).unwrap();
    Request::post("/api/v1/read").header("content-encoding", "snappy").body(Body::from(body)).unwrap()
}

async fn read(
    cluster: &FakeCluster,
    queries: &[ReadQuery],
    accepted: &[i32],
) -> (StatusCode, HeaderMap, Vec<u8>) {
    cluster.send(request(queries, accepted)).await
}

/// Reassembles the frames of a streamed response into the series of each query.
fn series_from_frames(body: &[u8], queries: usize) -> Vec<Vec<ReadSeries>> {
    let mut results: Vec<Vec<ReadSeries>> = vec![vec![]; queries];
    for frame in decode_frames(body).unwrap() {
        let result = &mut results[frame.query_index as usize];
        let (floats, histograms) = (frame.floats().unwrap(), frame.histograms().unwrap());
        match result.last_mut().filter(|last| last.labels == frame.labels) {
            Some(last) => last.floats.extend(floats),
            None => result.push(ReadSeries { labels: frame.labels, floats, histograms }),
        }
    }
    results
}

#[tokio::test]
async fn both_response_types_return_same_samples() {
    let cluster = FakeCluster::new(&example_series(), 7, 3, 2);
    let queries = [
        ReadQuery::for_metric("up", 30_000, 60_000).with_matcher(2, "job", "job-[01]").with_matcher(
            1,
            "instance",
            "host-0:9100",
        ),
        ReadQuery::for_metric("nothing", 0, 600_000),
        ReadQuery::for_metric("requests_total", 0, 600_000).with_matcher(3, "code", "5.."),
    ];
    let (status, headers, body) = read(&cluster, &queries, &[]).await;
    assert_eq!(
        (status, &headers["content-type"]),
        (StatusCode::OK, &"application/x-protobuf".parse().unwrap())
    );
    assert_eq!(headers["content-encoding"], "snappy");
    let unstreamed = decode_samples(&body).unwrap();
    assert_eq!(unstreamed.iter().map(Vec::len).collect::<Vec<_>>(), [6, 0, 12]);
    let times: Vec<i64> = unstreamed[0][0].floats.iter().map(|(t_ms, _)| *t_ms).collect();
    assert_eq!(times, [30_000, 45_000, 60_000], "both ends are included");
    assert!(unstreamed.iter().all(|series| series.is_sorted_by(|a, b| a.labels < b.labels)));

    let (status, headers, body) = read(&cluster, &queries, &[STREAMED_XOR_CHUNKS, SAMPLES]).await;
    let content_type = "application/x-streamed-protobuf; proto=prometheus.ChunkedReadResponse";
    assert_eq!((status, headers["content-type"].to_str().unwrap()), (StatusCode::OK, content_type));
    assert_eq!(series_from_frames(&body, 3), unstreamed);
}

#[tokio::test]
async fn streamed_response_can_be_compressed() {
    let cluster = FakeCluster::new(&example_series(), 7, 3, 2);
    let queries = [ReadQuery::for_metric("up", 0, 600_000)];
    let (_, _, plain) = read(&cluster, &queries, &[STREAMED_XOR_CHUNKS]).await;
    let mut compressed = request(&queries, &[STREAMED_XOR_CHUNKS]);
    compressed.headers_mut().insert("accept-encoding", "gzip".parse().unwrap());
    let (status, headers, body) = cluster.send(compressed).await;
    assert_eq!((status, headers["content-encoding"].to_str().unwrap()), (StatusCode::OK, "gzip"));
    assert!(body.ends_with(&(plain.len() as u32).to_le_bytes()), "gzip ends with the uncompressed size");
}

#[tokio::test]
async fn series_hint_returns_labels_only() {
    let cluster = FakeCluster::new(&example_series(), 7, 3, 2);
    let hints = Some(ReadHints { func: "series".into(), start_ms: 0, end_ms: 600_000 });
    let query = ReadQuery { hints, ..ReadQuery::for_metric("limits", 0, 600_000) };
    let (_, _, body) = read(&cluster, std::slice::from_ref(&query), &[]).await;
    let series = decode_samples(&body).unwrap().remove(0);
    // Prometheus 3.0 and later accept these types.
    let (_, _, body) = read(&cluster, &[query], &[STREAMED_XOR_CHUNKS, SAMPLES]).await;
    assert_eq!(series_from_frames(&body, 1), std::slice::from_ref(&series));
    assert_eq!(series.len(), 3);
    assert!(series.iter().all(|series| series.floats.is_empty() && series.labels[1].0 == "job"));
}

#[tokio::test]
async fn missing_shard_fails_request() {
    let cluster = FakeCluster::new(&example_series(), 3, 3, 1);
    let error = WireError::new(ErrorKind::Unavailable, "refused by the test");
    *cluster.nodes[1].injected_errors.lock() = vec![error; 100_000];
    for accepted in [SAMPLES, STREAMED_XOR_CHUNKS] {
        let (status, _, body) = read(&cluster, &[ReadQuery::for_metric("up", 0, 600_000)], &[accepted]).await;
        assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
        let text = String::from_utf8(body).unwrap();
        assert!(text.contains("shard 1 has no live replica"), "{text}");
    }
}

/// Returns a series that is too large for the proxy's send buffer.
fn long_series() -> MemoryStorage {
    let noise = |index: u64| f64::from_bits(index.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 2);
    let points: SeriesPoints =
        (0..400_000u64).map(|index| Sample::float(index as i64, noise(index))).collect();
    MemoryStorage(vec![(Labels::from_pairs([("__name__", "noise")]), points)])
}

#[tokio::test]
async fn error_during_streaming_aborts_body() {
    let cluster = FakeCluster::new(&long_series(), 1, 1, 1);
    let queries = [ReadQuery::for_metric("noise", 0, 600_000), ReadQuery::for_metric("noise", 0, 600_000)];
    let response = cluster.router().oneshot(request(&queries, &[STREAMED_XOR_CHUNKS])).await.unwrap();
    assert_eq!(response.status(), StatusCode::OK);
    let mut body = response.into_body().into_data_stream();
    assert!(body.next().await.unwrap().is_ok());
    // The second query does not start until the client has read the first query's samples.
    *cluster.nodes[0].injected_errors.lock() =
        vec![WireError::new(ErrorKind::Limit, "refused by the test"); 100];
    let mut last = None;
    while let Some(chunk) = body.next().await {
        last = Some(chunk);
    }
    assert!(last.unwrap().is_err(), "a truncated response must end with an error");
}

#[tokio::test]
async fn client_disconnect_releases_permit() {
    let cluster = FakeCluster::new(&long_series(), 1, 1, 1);
    let queries = [ReadQuery::for_metric("noise", 0, 600_000)];
    let response = cluster.router().oneshot(request(&queries, &[STREAMED_XOR_CHUNKS])).await.unwrap();
    let mut body = response.into_body().into_data_stream();
    assert!(body.next().await.unwrap().is_ok());
    assert_eq!(cluster.metrics().running.get(), 1);
    drop(body);
    cluster.wait_until(|cluster| cluster.metrics().running.get() == 0).await;
}

#[tokio::test]
async fn paused_client_releases_permit_and_receives_all_samples() {
    let cluster = FakeCluster::new(&long_series(), 1, 1, 1);
    let queries = [ReadQuery::for_metric("noise", 0, 600_000), ReadQuery::for_metric("noise", 0, 600_000)];
    let response = cluster.router().oneshot(request(&queries, &[STREAMED_XOR_CHUNKS])).await.unwrap();
    assert_eq!(cluster.metrics().running.get(), 1);
    cluster.wait_until(|cluster| cluster.metrics().running.get() == 0).await;
    let body = axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap();
    let samples: Vec<usize> =
        series_from_frames(&body, 2).iter().map(|series| series[0].floats.len()).collect();
    assert_eq!(samples, [400_000, 400_000]);
}

#[tokio::test]
async fn sample_limit_applies_across_queries() {
    let config = Config { max_samples: 500, ..Config::default() };
    let cluster = FakeCluster::with_config(&example_series(), 3, 3, 1, config);
    let up = || ReadQuery::for_metric("up", 0, 600_000).with_matcher(0, "job", "job-1");
    let (status, _, _) = read(&cluster, &[up(), up()], &[]).await;
    assert_eq!(status, StatusCode::OK, "2 * 4 * 41 samples");
    let (status, _, body) = read(&cluster, &[up(), up(), up(), up()], &[]).await;
    let text = String::from_utf8(body).unwrap();
    assert_eq!(status, StatusCode::UNPROCESSABLE_ENTITY, "{text}");
    assert!(text.contains("more than 500") && text.contains("max_samples"), "{text}");
}

#[tokio::test]
async fn rejects_invalid_requests() {
    let cluster = FakeCluster::new(&example_series(), 1, 1, 1);
    let raw = |body: &'static str| Request::post("/api/v1/read").body(Body::from(body)).unwrap();
    assert_eq!(cluster.send(raw("no snappy")).await.0, StatusCode::BAD_REQUEST);
    let (status, _, _) = read(&cluster, &[ReadQuery::for_metric("up", 0, 1)], &[7]).await;
    assert_eq!(status, StatusCode::BAD_REQUEST);
    let (status, _, _) =
        read(&cluster, &[ReadQuery::for_metric("up", 0, 1).with_matcher(2, "job", "(")], &[]).await;
    assert_eq!(status, StatusCode::BAD_REQUEST);
    assert_eq!(cluster.nodes[0].execute_calls.load(Ordering::Relaxed), 0);
}
