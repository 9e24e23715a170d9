//! Tests of the Pyroscope receivers.

use base64::Engine;
use tricord_profile::ProfileHeader;
use tricord_testkit::decoder_fixtures::pprof::pprof_message;
use tricord_wire::{Error as WireError, ErrorKind};

use super::*;
use crate::testing::shard_map;

const PUSH: &str = "/push.v1.PusherService/Push";
const PROTO: (&str, &str) = ("content-type", "application/proto");
const JSON: (&str, &str) = ("content-type", "application/json");

/// Returns an upload that becomes two profiles.
fn upload() -> Vec<u8> {
    pprof_message(&[(&[10], &[1, 10], &[])])
}

fn push_body(uploads: &[Vec<u8>]) -> Vec<u8> {
    let (mut series, mut request) = (Vec::new(), Vec::new());
    put::bytes(1, b"\x0a\x0cservice_name\x12\x04cart", &mut series);
    for upload in uploads {
        let mut sample = Vec::new();
        put::bytes(1, upload, &mut sample);
        put::bytes(2, &sample, &mut series);
    }
    put::bytes(1, &series, &mut request);
    request
}

/// Removes the received profiles from the nodes and returns their headers.
fn take_profiles(setup: &IngesterFixture) -> Vec<ProfileHeader> {
    let chunks = setup.nodes.iter().flat_map(|node| std::mem::take(&mut *node.profiles.lock()));
    chunks.flat_map(|(chunk, _)| chunk.profiles).map(|profile| profile.header).collect()
}

#[track_caller]
fn check(response: &HttpResponse, status: u16, text: &str) {
    assert!(
        response.status == status && response.text().contains(text),
        "{} {}",
        response.status,
        response.text()
    );
}

#[tokio::test]
async fn push_accepts_both_encodings_and_keeps_valid_uploads() {
    let setup = setup(Config::default());
    let response =
        post(&setup, PUSH, &[PROTO, ("content-encoding", "gzip")], gzip(&push_body(&[upload()]))).await;
    assert_eq!(
        (response.status.as_u16(), response.header("content-type"), response.body.len()),
        (200, PROTO.1, 0)
    );
    let expected = take_profiles(&setup);
    assert_eq!(expected.iter().map(|header| header.total).collect::<Vec<_>>(), [10, 1]);

    let raw = base64::engine::general_purpose::STANDARD.encode(gzip(&upload()));
    let labels = serde_json::json!([{"name": "service_name", "value": "cart"}]);
    let json =
        serde_json::json!({"series": [{"samples": [{"rawProfile": raw}], "labels": labels, "new": [1]}]});
    let response = post(&setup, PUSH, &[JSON], json.to_string()).await;
    assert_eq!((response.header("content-type"), response.text().as_str()), (JSON.1, "{}"));
    assert_eq!(take_profiles(&setup), expected);

    let response = post(&setup, PUSH, &[PROTO], push_body(&[b"\x0a".to_vec(), upload()])).await;
    check(&response, 400, "2 profiles were written, 1 rejected: invalid pprof");
    check(&response, 400, r#""code":"invalid_argument""#);
    assert_eq!(take_profiles(&setup), expected);
    check(
        &post(&setup, PUSH, &[JSON], format!("{{\"a\":{}", "[".repeat(100_000))).await,
        400,
        "nested too deeply",
    );
    check(&post(&setup, PUSH, &[], "").await, 415, "application/proto");
    assert_eq!(setup.memory.usage(), 0);
    let metrics = setup.metrics.encode();
    assert!(metrics.contains("tricord_ingester_profiles_total{protocol=\"pyroscope_push\"} 6"), "{metrics}");
    assert!(
        metrics.contains("tricord_ingester_rejected_total{signal=\"profiles\",reason=\"invalid\"} 1"),
        "{metrics}"
    );
    assert!(setup.ingester.tenant_usage()[0].profiles_per_s > 0.0);
}

#[tokio::test]
async fn ingest_accepts_raw_and_multipart_bodies() {
    let setup = setup(Config::default());
    let multipart = |name: &str| {
        let head =
            format!("--X\r\nContent-Disposition: form-data; filename=\"jfr\"; name=\"{name}\"\r\n\r\n");
        [head.into_bytes(), gzip(&upload()), b"\r\n--X--\r\n".to_vec()].concat()
    };
    let form = [("content-type", "multipart/form-data; boundary=\"X\"")];
    check(&post(&setup, "/ingest?name=web.front&format=pprof", &[], gzip(&upload())).await, 200, "");
    let expected = take_profiles(&setup);
    assert_eq!((expected.len(), expected[0].service()), (2, "web.front"));
    check(&post(&setup, "/pyroscope/ingest?name=web.front", &form, multipart("profile")).await, 200, "");
    assert_eq!(take_profiles(&setup), expected);
    check(&post(&setup, "/ingest?name=a", &form, multipart("prev_profile")).await, 400, "cumulative");
    check(&post(&setup, "/ingest?name=a", &form, multipart("file")).await, 400, "no part named profile");
    check(&post(&setup, "/ingest?name=a", &form, "--X\r\n").await, 400, "closing boundary");
    for (query, body, total) in [
        ("a&sampleRate=50", "f 2", 40_000_000),
        ("a.alloc_space", "f 2", 2),
        ("a&format=lines", "f\nf", 20_000_000),
    ] {
        check(&post(&setup, &format!("/ingest?name={query}"), &[], body).await, 200, "");
        assert_eq!(take_profiles(&setup)[0].total, total, "{query}");
    }
}

#[tokio::test]
async fn tenant_limits_apply_to_profiles() {
    let mut config = Config::default();
    let limits = &mut config.limits.unnamed;
    (limits.max_labels, limits.max_series, limits.profile_rate) = (3, 7, 0.2);
    let setup = setup(config);
    let response = post(&setup, "/ingest?name=a%7Bb=c%7D", &[], "f 1").await;
    check(&response, 400, "a profile of \"a\" has 4 labels");
    check(&post(&setup, PUSH, &[PROTO], push_body(&[upload()])).await, 200, "");
    assert!(setup.nodes.iter().any(|node| node.profiles.lock().iter().any(|(_, quota)| *quota == Some(7))));
    let response = post(&setup, PUSH, &[PROTO], push_body(&[upload()])).await;
    check(&response, 503, "--profile-rate");
    check(&response, 503, r#""code":"unavailable""#);
    let usage = setup.ingester.tenant_usage().remove(0);
    let refused: Vec<_> = usage.refused.iter().map(|items| (items.reason.as_str(), items.profiles)).collect();
    assert_eq!(refused, [("labels", 1), ("rate", 2)]);
}

#[tokio::test]
async fn chunk_that_a_data_node_rejects_is_retryable() {
    let setup = setup(Config::default());
    setup.cluster.set_map(shard_map(2, 8, &[1]));
    setup.nodes[0].inject(InjectedFault::Fail(WireError::new(ErrorKind::Invalid, "unknown item")));
    check(&post(&setup, "/ingest?name=a", &[], "f 1").await, 503, "unknown item");
}

#[tokio::test]
async fn write_outlasts_the_request_timeout_and_the_client() {
    let setup = setup(Config { request_timeout: HumanDuration::from_millis(1), ..Config::default() });
    let mut without_primaries = shard_map(2, 8, &[1]);
    without_primaries.shards.iter_mut().for_each(|shard| shard.primary = None);
    setup.cluster.set_map(without_primaries);
    let request = post(&setup, "/ingest?name=a", &[], "f 1");
    assert!(tokio::time::timeout(Duration::from_millis(200), request).await.is_err());
    setup.cluster.set_map(shard_map(3, 8, &[1]));
    let stored = async {
        while take_profiles(&setup).is_empty() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), stored).await.unwrap();
}
