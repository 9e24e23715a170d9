//! Tests of queries when data nodes fail or shards are unavailable.

use std::sync::atomic::Ordering;

use axum::http::StatusCode;
use serde_json::json;
use tricord_model::{NodeId, ShardId};
use tricord_wire::{Error as WireError, ErrorKind};

use super::cluster::{FakeCluster, example_series, url_encode};

fn inject_errors(cluster: &FakeCluster, node: usize, kind: ErrorKind, times: usize) {
    *cluster.nodes[node].injected_errors.lock() = vec![WireError::new(kind, "refused by the test"); times];
}

#[tokio::test]
async fn fails_over_to_another_replica() {
    for kind in [ErrorKind::Unavailable, ErrorKind::StaleEpoch, ErrorKind::NotServing, ErrorKind::Corrupt] {
        let cluster = FakeCluster::new(&example_series(), 7, 3, 3);
        let (_, expected) = cluster.get("/api/v1/query?query=sum(up)&time=400").await;
        inject_errors(&cluster, 0, kind, 1000);
        let (status, body) = cluster.get("/api/v1/query?query=sum(up)&time=400").await;
        assert_eq!((status, &body), (StatusCode::OK, &expected), "{kind:?}");
    }
}

#[tokio::test]
async fn retries_transient_error_of_only_replica() {
    let cluster = FakeCluster::new(&example_series(), 3, 3, 1);
    inject_errors(&cluster, 1, ErrorKind::StaleEpoch, 2);
    let (_, body) = cluster.get("/api/v1/query?query=count(up)&time=400").await;
    assert_eq!(body["data"]["result"][0]["value"][1], json!("12"));
    assert!(body.get("warnings").is_none(), "{body}");
}

#[tokio::test]
async fn missing_shard_is_reported_and_fails_absent() {
    let cluster = FakeCluster::new(&example_series(), 3, 3, 1);
    inject_errors(&cluster, 1, ErrorKind::Unavailable, 100_000);
    let warning = "partial result: shard 1 has no live replica";
    let (status, body) = cluster.get("/api/v1/query?query=up&time=400&partial_response=allow").await;
    assert_eq!((status, &body["warnings"]), (StatusCode::OK, &json!([warning])));
    let (status, body) = cluster.get("/api/v1/query?query=up&time=400").await;
    assert_eq!((status, &body["error"]), (StatusCode::SERVICE_UNAVAILABLE, &json!(warning)));
    for query in
        ["absent(nothing)", "absent_over_time(nothing[1m])", "absent(sum(nothing))", "sum(absent(nothing))"]
    {
        let (status, body) = cluster
            .get(&format!("/api/v1/query?time=400&partial_response=allow&query={}", url_encode(query)))
            .await;
        assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE, "{query}: {body}");
    }
    let (status, body) = cluster.get("/api/v1/labels?partial_response=allow").await;
    assert_eq!((status, &body["warnings"]), (StatusCode::OK, &json!([warning])));
}

#[tokio::test]
async fn header_allows_partial_results_unless_parameter_or_grafana_alert_denies_them() {
    let cluster = FakeCluster::new(&example_series(), 1, 1, 1);
    cluster.nodes[0].corrupt_shards.lock().push(ShardId(0));

    for (value, parameter, other_header, expected) in [
        ("allow", "", "X-Other", StatusCode::OK),
        ("allow", "&partial_response=deny", "X-Other", StatusCode::SERVICE_UNAVAILABLE),
        ("allow", "", "FromAlert", StatusCode::SERVICE_UNAVAILABLE),
        ("always", "", "X-Other", StatusCode::BAD_REQUEST),
    ] {
        let request = axum::http::Request::get(format!("/api/v1/query?query=up&time=400{parameter}"))
            .header("X-Tricord-Partial-Response", value)
            .header(other_header, "true");
        let (status, _, _) = cluster.send(request.body(axum::body::Body::empty()).unwrap()).await;
        assert_eq!(status, expected, "{value} {parameter} {other_header}");
    }
}

#[tokio::test]
async fn retries_with_updated_shard_map() {
    let cluster = FakeCluster::new(&example_series(), 3, 3, 1);
    inject_errors(&cluster, 1, ErrorKind::Unavailable, 100_000);
    let mut map = (*cluster.handle.map()).clone();
    map.version = 2;
    map.shards[ShardId(1).0 as usize].in_sync = vec![NodeId(3)];
    let map_update = tokio::spawn({
        let cluster = cluster.handle.clone();
        async move { cluster.set_map(map) }
    });
    let (_, body) = cluster.get("/api/v1/query?query=count(up)&time=400").await;
    assert!(map_update.await.unwrap());
    assert_eq!(body["data"]["result"][0]["value"][1], json!("12"), "{body}");
}

#[tokio::test]
async fn limit_error_is_not_retried_on_other_replicas() {
    let cluster = FakeCluster::new(&example_series(), 1, 3, 3);
    for node in 0..3 {
        inject_errors(&cluster, node, ErrorKind::Limit, 1);
    }
    let (status, body) = cluster.get("/api/v1/query?query=up&time=400").await;
    assert_eq!((status, &body["error"]), (StatusCode::UNPROCESSABLE_ENTITY, &json!("refused by the test")));
    let calls: usize = cluster.nodes.iter().map(|node| node.execute_calls.load(Ordering::Relaxed)).sum();
    assert_eq!(calls, 1);
}

#[tokio::test]
async fn shard_corrupt_on_all_replicas_gives_partial_result() {
    let cluster = FakeCluster::new(&example_series(), 7, 2, 2);
    let (_, complete) = cluster.get("/api/v1/query?query=count(up)&time=400").await;
    let has_up =
        |storage: &super::cluster::MemoryStorage| storage.0.iter().any(|(labels, _)| labels.name() == "up");
    let shards = &cluster.nodes[0].shards;
    let shard = *shards.iter().find(|(_, storage)| has_up(storage)).unwrap().0;
    cluster.nodes.iter().for_each(|node| node.corrupt_shards.lock().push(shard));
    let warning = format!("partial result: shard {shard} is corrupt on all live replicas");
    let (status, body) = cluster.get("/api/v1/query?query=count(up)&time=400&partial_response=allow").await;
    assert_eq!((status, &body["warnings"]), (StatusCode::OK, &json!([warning])), "{body}");
    let count = |body: &serde_json::Value| -> u32 {
        body["data"]["result"][0]["value"][1].as_str().unwrap().parse().unwrap()
    };
    assert!(count(&body) > 0 && count(&body) < count(&complete), "{body} {complete}");
    let (status, body) = cluster.get("/api/v1/query?query=up&time=400").await;
    assert_eq!((status, &body["error"]), (StatusCode::SERVICE_UNAVAILABLE, &json!(warning)));
    // If only one replica is corrupt, the other replica serves the shard.
    cluster.nodes[1].corrupt_shards.lock().clear();
    let (_, body) = cluster.get("/api/v1/query?query=count(up)&time=400").await;
    assert_eq!(body, complete);
}

#[tokio::test]
async fn last_replica_serves_with_staleness_warning() {
    let cluster = FakeCluster::new(&example_series(), 3, 3, 3);
    let (_, complete) = cluster.get("/api/v1/query?query=count(up)&time=400").await;
    cluster.lose_all_but_first_node();
    cluster.nodes[1..].iter().for_each(|node| node.hangs.store(true, Ordering::Relaxed));
    let warning =
        "partial result: shards 0-2 may be missing the newest writes because too few replicas are live";
    let (status, body) = cluster.get("/api/v1/query?query=count(up)&time=400&partial_response=allow").await;
    assert_eq!((status, &body["warnings"]), (StatusCode::OK, &json!([warning])), "{body}");
    assert_eq!(body["data"], complete["data"]);
    let (status, body) = cluster.get("/api/v1/query?query=up&time=400").await;
    assert_eq!((status, &body["error"]), (StatusCode::SERVICE_UNAVAILABLE, &json!(warning)));
    let (status, body) =
        cluster.get("/api/v1/query?query=absent(nothing)&time=400&partial_response=allow").await;
    assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE, "absent() must fail on possibly stale data: {body}");
    // A shard that is corrupt on the last replica is missing entirely.
    cluster.nodes[0].corrupt_shards.lock().push(ShardId(1));
    let (status, body) = cluster.get("/api/v1/query?query=up&time=400&partial_response=allow").await;
    let warnings = body["warnings"][0].as_str().unwrap();
    assert!(status == StatusCode::OK && warnings.contains("shard 1 is corrupt"), "{body}");
    assert!(warnings.contains("shards 0, 2 may be missing the newest writes"), "{body}");
}

#[tokio::test]
async fn query_times_out_at_deadline() {
    let cluster = FakeCluster::new(&example_series(), 1, 1, 1);
    inject_errors(&cluster, 0, ErrorKind::Unavailable, 1000);
    let (status, body) = cluster.get("/api/v1/query?query=up&time=400&timeout=10ms").await;
    assert_eq!((status, &body["errorType"]), (StatusCode::SERVICE_UNAVAILABLE, &json!("timeout")));
}

#[tokio::test]
async fn hedges_call_to_hung_node() {
    let cluster = FakeCluster::new(&example_series(), 3, 3, 3);
    let (_, expected) = cluster.get("/api/v1/query?query=sum(up)&time=400").await;
    cluster.nodes[0].hangs.store(true, Ordering::Relaxed);
    let (_, body) = cluster.get("/api/v1/query?query=sum(up)&time=400").await;
    assert_eq!(body, expected);
}

#[tokio::test]
async fn abandons_hung_node_after_shard_map_change() {
    check_hung_node_is_abandoned(true, NodeId(1)).await;
    check_hung_node_is_abandoned(false, NodeId(1)).await;
    // The removal of a follower does not change the primary.
    check_hung_node_is_abandoned(false, NodeId(2)).await;
}

async fn check_hung_node_is_abandoned(is_alive: bool, primary: NodeId) {
    let cluster = FakeCluster::new(&example_series(), 1, 2, 1);
    cluster.nodes[0].hangs.store(true, Ordering::Relaxed);
    let mut map = (*cluster.handle.map()).clone();
    map.nodes[0].alive = is_alive;
    map.shards[0].primary = Some(primary);
    assert!(cluster.handle.set_map(map.clone()));

    map.version = 2;
    map.shards[0].primary = Some(NodeId(2));
    map.shards[0].in_sync = vec![NodeId(2)];
    let node = cluster.nodes[0].clone();
    let handle = cluster.handle.clone();
    let change = tokio::spawn(async move {
        while node.execute_calls.load(Ordering::Relaxed) == 0 {
            tokio::task::yield_now().await;
        }
        handle.set_map(map)
    });
    let (_, body) = cluster.get("/api/v1/query?query=count(up)&time=400").await;
    assert_eq!(body["data"]["result"][0]["value"][1], json!("12"), "{body}");
    assert!(change.await.unwrap());
}

#[tokio::test]
async fn reads_cold_data_from_a_replica_that_reaches_the_bucket() {
    let cluster = FakeCluster::new(&example_series(), 7, 3, 3);

    for (faulty_nodes, is_partial) in [(1, false), (3, true)] {
        cluster.nodes[..faulty_nodes]
            .iter()
            .for_each(|node| node.lacks_cold_data.store(true, Ordering::Relaxed));
        let (_, body) = cluster.get("/api/v1/query?query=count(up)&time=400&partial_response=allow").await;

        assert_eq!(body["data"]["result"][0]["value"][1], json!("12"));
        assert_eq!(body.get("warnings").is_some(), is_partial, "{body}");
    }
}
