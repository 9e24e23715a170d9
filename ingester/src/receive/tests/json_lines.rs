//! Tests of the JSON line receiver.

use super::*;

const PATH: &str = "/api/v1/import";
const LINE: &str =
    "{\"metric\":{\"__name__\":\"up\",\"job\":\"a\"},\"values\":[2,1],\"timestamps\":[20,10]}\n";

#[tokio::test]
async fn streams_gzip_body_and_numbers_lines_across_batches() {
    let setup = setup(Config { max_body_bytes: ByteSize::kib(1), ..Config::default() });
    let text = format!("{LINE}{}\n", " ".repeat(10_000)).repeat(500) + "broken";
    let path = "/api/v1/import?extra_label=job%3Db";
    let response = post(&setup, path, &[("content-encoding", "gzip")], gzip(text.as_bytes())).await;
    assert_eq!(response.status, StatusCode::BAD_REQUEST);
    let message = response.text();
    assert!(message.starts_with("1000 samples were written, 1 rejected: line 1001: "), "{message}");
    assert!(setup.nodes.iter().map(|node| *node.calls.lock()).sum::<usize>() > 1);
    let series = setup.batch().series.remove(0);
    assert_eq!((series.labels.get("job"), series.samples[0].t_ms), (Some("b"), 10));
    assert_eq!(setup.memory.usage(), 0);
}

#[tokio::test]
async fn removes_the_replica_label_only_from_series_of_an_ha_cluster() {
    for (query, expected) in [("&extra_label=cluster%3Deu", None), ("", Some("b"))] {
        let setup = setup(Config { ha_replica_label: "replica".to_owned(), ..Config::default() });
        let path = format!("{PATH}?extra_label=replica%3Db{query}");
        assert_eq!(post(&setup, &path, &[], LINE).await.status, StatusCode::NO_CONTENT);

        let series = setup.batch().series.remove(0);
        assert_eq!((series.labels.get("replica"), series.samples.len()), (expected, 2));
    }
}

#[tokio::test]
async fn rejects_truncated_gzip_and_oversized_lines() {
    let setup = setup(Config::default());
    let mut truncated = gzip(LINE.as_bytes());
    truncated.pop();
    let response = post(&setup, PATH, &[("content-encoding", "gzip")], truncated).await;
    assert!(response.text().contains("not valid gzip"), "{}", response.text());
    let response = post(&setup, PATH, &[], vec![b' '; 17 << 20]).await;
    assert_eq!(response.status, StatusCode::PAYLOAD_TOO_LARGE);
}

#[tokio::test]
async fn retries_a_batch_after_the_request_timeout() {
    let setup = setup(Config { request_timeout: HumanDuration::from_secs(1), ..Config::default() });
    for node in &setup.nodes {
        node.inject(InjectedFault::Hang);
    }
    assert_eq!(post(&setup, PATH, &[], LINE).await.status, StatusCode::NO_CONTENT);
    assert_eq!(setup.batch().sample_count(), 2);
}
