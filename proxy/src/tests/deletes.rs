//! Tests of series deletion: requests reach every primary, transient errors are retried, and failures name
//! their shards.

use std::sync::atomic::Ordering;

use axum::body::Body;
use axum::http::{Request, StatusCode};
use tricord_model::codec::Reader;
use tricord_model::{DeletionSpec, HumanDuration, Labels};
use tricord_routing::ShardMap;
use tricord_wire::{Error as WireError, ErrorKind};

use super::cluster::{FakeCluster, example_series};
use crate::Config;

const DELETE_PATH: &str = "/api/v1/admin/tsdb/delete_series";
const CLEAN_PATH: &str = "/api/v1/admin/tsdb/clean_tombstones";

fn cluster_with_admin_api() -> FakeCluster {
    let config =
        Config { enable_admin_api: true, query_timeout: HumanDuration::from_secs(1), ..Config::default() };
    FakeCluster::with_config(&example_series(), 7, 3, 2, config)
}

async fn delete(cluster: &FakeCluster, method: &str, form: &str) -> (StatusCode, String) {
    let request = Request::builder().method(method).uri(DELETE_PATH).header("X-Scope-OrgID", "shop");
    let request = request.header("content-type", "application/x-www-form-urlencoded");
    let (status, _, body) = cluster.send(request.body(Body::from(form.to_owned())).unwrap()).await;
    (status, String::from_utf8(body).unwrap())
}

#[tokio::test]
async fn sends_delete_to_each_shard_once() {
    let form = "match[]=up&match[]=%7Bjob%3D~%22a.*%22%7D&start=10&end=20.5";
    for method in ["POST", "PUT"] {
        let cluster = cluster_with_admin_api();
        assert_eq!(delete(&cluster, method, form).await, (StatusCode::NO_CONTENT, String::new()));
        let mut shards = Vec::new();
        for node in &cluster.nodes {
            for request in node.deletes.lock().iter() {
                let deletion = DeletionSpec::decode(&mut Reader::new(&request.deletion)).unwrap();
                assert_eq!((deletion.start_ms, deletion.end_ms), (10_000, 20_500));
                assert!(deletion.matches(&Labels::from_pairs([("__name__", "up")])));
                assert!(deletion.matches(&Labels::from_pairs([("job", "abc")])));
                assert!(!deletion.matches(&Labels::from_pairs([("job", "b")])));
                assert_eq!(request.tenant, "shop");
                shards.extend(request.shards.iter().map(|shard_epoch| shard_epoch.shard));
            }
        }
        shards.sort_unstable();
        assert_eq!(shards, [0, 1, 2, 3, 4, 5, 6]);
    }
}

#[tokio::test]
async fn accepts_long_list_of_literals() {
    let pods: Vec<String> = (0..300).map(|index| format!("{index}{}", "x".repeat(210))).collect();
    let form = format!("match[]=up%7Bpod%3D~%22{}%22%7D", pods.join("|"));
    assert_eq!(delete(&cluster_with_admin_api(), "POST", &form).await.0, StatusCode::NO_CONTENT);
}

#[tokio::test]
async fn rejects_invalid_requests_without_contacting_nodes() {
    let cluster = cluster_with_admin_api();
    for (form, error) in [
        ("", "no match[] parameter provided"),
        ("match[]=%7B", "invalid parameter \"match[]\""),
        ("match[]=%7Ba%3D%22%22%7D", "match[] must contain at least one non-empty matcher"),
        ("match[]=up&start=x", "invalid parameter \"start\""),
        ("match[]=up&start=2&end=1", "end timestamp must not be before start time"),
    ] {
        let (status, body) = delete(&cluster, "POST", form).await;
        assert_eq!(status, StatusCode::BAD_REQUEST, "{body}");
        let body: serde_json::Value = serde_json::from_str(&body).unwrap();
        assert!(body["error"].as_str().unwrap().contains(error), "{body}");
    }
    let long = format!("match[]=%7Ba%3D%22{}%22%7D", "x".repeat(DeletionSpec::MAX_BYTES));
    assert_eq!(delete(&cluster, "POST", &long).await.0, StatusCode::BAD_REQUEST);
    assert!(cluster.nodes.iter().all(|node| node.deletes.lock().is_empty()));
}

#[tokio::test]
async fn retries_transient_errors_and_reports_persistent_errors() {
    let cluster = cluster_with_admin_api();
    let inject_errors = |kind, times| {
        *cluster.nodes[1].delete_errors.lock() = vec![WireError::new(kind, "refused by the test"); times];
    };
    inject_errors(ErrorKind::NotServing, 2);
    assert_eq!(delete(&cluster, "POST", "match[]=up").await.0, StatusCode::NO_CONTENT);
    inject_errors(ErrorKind::Unavailable, 10_000);
    let (status, body) = delete(&cluster, "POST", "match[]=up").await;
    assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
    assert!(body.contains("shards 1, 4: data node 2: refused by the test"), "{body}");
    inject_errors(ErrorKind::Limit, 1);
    let (status, body) = delete(&cluster, "POST", "match[]=up").await;
    assert_eq!(status, StatusCode::UNPROCESSABLE_ENTITY, "a limit error must not be retried: {body}");
}

#[tokio::test]
async fn retries_overloaded_node_despite_permanent_error_on_another() {
    let cluster = cluster_with_admin_api();
    let inject_errors = |node: usize, kind| {
        *cluster.nodes[node].delete_errors.lock() = vec![WireError::new(kind, "refused by the test"); 2];
    };
    inject_errors(0, ErrorKind::Overloaded);
    inject_errors(1, ErrorKind::Limit);
    let (status, body) = delete(&cluster, "POST", "match[]=up").await;
    assert_eq!(status, StatusCode::UNPROCESSABLE_ENTITY, "{body}");
    assert!(body.contains("shards 1, 4: data node 2: refused by the test"), "{body}");
    let accepted = cluster.nodes.iter().map(|node| node.deletes.lock().len());
    assert_eq!(accepted.collect::<Vec<_>>(), [1, 0, 1]);
}

#[tokio::test]
async fn delete_fails_before_cluster_is_initialized() {
    let cluster = cluster_with_admin_api();
    cluster.handle.set_map(ShardMap::default());
    let (status, body) = delete(&cluster, "POST", "match[]=up").await;
    assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE, "{body}");
}

#[tokio::test]
async fn clean_tombstones_reports_pending_deletes() {
    let cluster = cluster_with_admin_api();
    let post = || Request::post(CLEAN_PATH).body(Body::empty()).unwrap();
    let (status, _, body) = cluster.send(post()).await;
    assert_eq!((status, body.is_empty()), (StatusCode::NO_CONTENT, true));
    cluster.nodes[2].pending_deletes.store(3, Ordering::Relaxed);
    let (status, _, body) = cluster.send(post()).await;
    assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
    assert!(String::from_utf8(body).unwrap().contains("3 deletes are still pending"));
}
