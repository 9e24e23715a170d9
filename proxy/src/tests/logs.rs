//! Tests of the Loki API, and the fixtures that they share.

mod errors;
mod explain;
mod export;
mod fields;
mod gzip;
mod lists;
mod node;
mod queries;
mod tail;

use axum::body::Body;
use axum::http::{HeaderMap, Request, StatusCode};
use serde_json::{Value, json};
use tricord_model::Labels;
use tricord_model::time_units::NANOS_PER_SECOND;

use super::cluster::{FakeCluster, MemoryStorage, url_encode};
use crate::Config;
use node::TestLine;

pub(super) use node::{MemoryLogs, TestStream};

fn stream(labels: &[(&str, &str)], lines: impl IntoIterator<Item = (i64, String)>) -> TestStream {
    let line = |(seconds, text)| TestLine { time_ns: seconds * NANOS_PER_SECOND, text, metadata: vec![] };
    TestStream {
        labels: Labels::from_pairs(labels.iter().copied()),
        lines: lines.into_iter().map(line).collect(),
    }
}

/// Returns three streams of ten lines, one second apart: two `shop` streams in logfmt with identical
/// timestamps, and a `gate` stream in JSON with structured metadata.
pub(super) fn example_streams() -> Vec<TestStream> {
    let shop = |city: &str| {
        let lines = (0..10)
            .map(|index| (index, format!("city={city} at={index} took={}ms size={index}kB", index * 10)));
        stream(&[("app", "shop"), ("city", city), ("code", "200")], lines)
    };
    let json = (0..10)
        .map(|index| (index + 100, format!(r#"{{"user":{{"id":"u{}"}},"ok":true,"app":"x"}}"#, index % 3)));
    let mut gate = stream(&[("app", "gate"), ("pod", "123")], json);
    for (index, line) in gate.lines.iter_mut().enumerate() {
        line.metadata = vec![("trace_id".to_owned(), format!("t{index}"))];
    }
    vec![shop("oslo"), shop("rome"), gate]
}

/// Creates a cluster with the given topology that stores `streams`.
fn cluster_with_streams(
    streams: &[TestStream],
    (shards, nodes, replicas): (u32, u64, u64),
    config: Config,
) -> FakeCluster {
    let cluster = FakeCluster::with_config(&MemoryStorage::default(), shards, nodes, replicas, config);
    for node in &cluster.nodes {
        *node.logs.lock() = MemoryLogs { streams: streams.to_vec(), shards };
    }
    cluster
}

fn cluster() -> FakeCluster {
    cluster_with_streams(&example_streams(), (7, 3, 2), Config::default())
}

async fn loki_get(cluster: &FakeCluster, path: &str) -> (StatusCode, HeaderMap, String) {
    let request = Request::get(format!("/loki{path}")).body(Body::empty()).unwrap();
    let (status, headers, body) = cluster.send(request).await;
    (status, headers, String::from_utf8(body).unwrap())
}

/// Returns the JSON body of a request that must succeed.
async fn get_json(cluster: &FakeCluster, path: &str) -> Value {
    let (status, _, body) = loki_get(cluster, path).await;
    assert_eq!(status, StatusCode::OK, "{path}: {body}");
    serde_json::from_str(&body).unwrap_or_else(|_| panic!("{path}: {body}"))
}

/// Returns `data.result` of a query. `parameters` must start with `&`.
async fn query_result(cluster: &FakeCluster, endpoint: &str, query: &str, parameters: &str) -> Value {
    let path = format!("/api/v1/{endpoint}?query={}{parameters}", url_encode(query));
    let mut body = get_json(cluster, &path).await;
    body["data"]["result"].take()
}

/// Returns the timestamp in seconds and the text of every line in a result, stream by stream.
fn timed_lines(result: &Value) -> Vec<(i64, String)> {
    let lines = result.as_array().unwrap().iter().flat_map(|stream| stream["values"].as_array().unwrap());
    lines
        .map(|line| {
            (
                line[0].as_str().unwrap().parse::<i64>().unwrap() / NANOS_PER_SECOND,
                line[1].as_str().unwrap().to_owned(),
            )
        })
        .collect()
}
