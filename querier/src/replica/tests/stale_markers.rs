//! Tests of the staleness markers of removed scrape targets.

use tricord_model::STALE_NAN;

use super::*;

/// Writes a marker to the series of shard 0, and returns whether it was stored.
async fn is_marker_stored(cluster: &ClusterHandle, continuation: pb::TimeRange) -> bool {
    let samples = vec![Sample::float(START_MS + 20, STALE_NAN)];
    let marker = SeriesBatch { labels: series(0), samples, ..SeriesBatch::default() };
    let batch = Batch { series: vec![marker], metadata: vec![], spans: Vec::<SpanRecord>::new() };
    let part = pb::ShardWrite {
        epoch: cluster.map().shards[0].epoch.0,
        batch: batch.encode().into(),
        continuation: Some(continuation),
        ..Default::default()
    };

    let request = pb::WriteRequest {
        cluster_id: "test".to_owned(),
        tenant: Tenant::DEFAULT.to_owned(),
        shards: vec![part],
        ..Default::default()
    };
    let node = cluster.data_node(NodeId(1)).unwrap();
    node.write(request).await.unwrap().shards.remove(0).counts.unwrap().samples == 1
}

#[tokio::test(flavor = "multi_thread")]
async fn primary_drops_the_marker_of_a_continued_series() {
    let dir = TempDir::new().unwrap();
    let cluster = ClusterHandle::fixed(shard_map(1, &[1], &[], 1, 1));
    let querier = start(&cluster, dir.path(), 1).await;
    let from = |offset_ms: i64| pb::TimeRange { first_ms: START_MS + offset_ms, last_ms: START_MS + 30 };

    must_write(&cluster, 0, 10).await;
    assert!(!is_marker_stored(&cluster, from(10)).await);
    cluster.data_node(NodeId(1)).unwrap().flush(pb::FlushRequest::default()).await.unwrap();
    assert!(!is_marker_stored(&cluster, from(10)).await);

    assert!(is_marker_stored(&cluster, from(11)).await);
    kill(&cluster, querier, 1).await;
}
