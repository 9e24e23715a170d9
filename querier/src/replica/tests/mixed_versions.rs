//! Tests with a follower whose version does not support log records.

use tricord_model::logs::LogsWriter;
use tricord_model::{BatchWriter, LogRow};

use super::*;

/// Wraps a node and reports an older storage format.
struct OldFormatNode(Arc<dyn DataNode>);

#[async_trait::async_trait]
impl DataNode for OldFormatNode {
    async fn write(&self, _: pb::WriteRequest) -> Result<pb::WriteResponse, Error> {
        Err(node_down())
    }
    async fn delete(&self, _: pb::DeleteRequest) -> Result<pb::WriteResponse, Error> {
        Err(node_down())
    }
    async fn replicate(&self, request: pb::ReplicateRequest) -> Result<pb::ReplicateResponse, Error> {
        self.0.replicate(request).await
    }
    async fn beacon(&self, request: pb::BeaconRequest) -> Result<pb::BeaconResponse, Error> {
        self.0.beacon(request).await
    }
    async fn install_snapshot(
        &self,
        chunks: ResponseStream<pb::SnapshotChunk>,
    ) -> Result<pb::SnapshotResponse, Error> {
        self.0.install_snapshot(chunks).await
    }
    async fn backup(&self, _: pb::BackupRequest) -> Result<ResponseStream<pb::SnapshotChunk>, Error> {
        Err(node_down())
    }
    async fn restore(&self, _: ResponseStream<pb::SnapshotChunk>) -> Result<pb::SnapshotResponse, Error> {
        Err(node_down())
    }
    async fn execute(&self, _: pb::ExecuteRequest) -> Result<ResponseStream<pb::ExecuteChunk>, Error> {
        Err(node_down())
    }
    async fn flush(&self, _: pb::FlushRequest) -> Result<pb::FlushResponse, Error> {
        Err(node_down())
    }
    async fn status(&self, _: pb::NodeStatusRequest) -> Result<pb::NodeStatusResponse, Error> {
        Ok(pb::NodeStatusResponse { format: 4, ..Default::default() })
    }
}

fn log_batch() -> Vec<u8> {
    let mut chunk = LogsWriter::new();
    chunk.push(&[("app", "shop")], &LogRow { time_ns: START_MS * 1_000_000, line: "sold", metadata: &[] });
    let mut batch = BatchWriter::default();
    batch.push_log_chunk(&chunk.finish());
    batch.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_logs_until_all_replicas_support_them() {
    let dir = TempDir::new().unwrap();
    let cluster = ClusterHandle::fixed(shard_map(1, &[1, 2], &[], 2, 2));
    let second = start(&cluster, dir.path(), 2).await;
    let service = cluster.data_node(NodeId(2)).unwrap();
    cluster.set_local(NodeId(2), Arc::new(OldFormatNode(service)));
    let first = start(&cluster, dir.path(), 1).await;
    must_write(&cluster, 0, 0).await;
    let started = Instant::now();
    let rejection = loop {
        let error =
            send_batch(&cluster, 0, log_batch(), 3_000).await.expect_err("the follower cannot read it");
        // Initially the follower has not reported its format.
        if error.kind == ErrorKind::Overloaded {
            break error;
        }
        assert!(error.retryable() && started.elapsed() < DEADLINE, "{error:?}");
    };
    assert!(
        rejection.message.contains("data node 2") && rejection.message.contains("upgrade it"),
        "{rejection}"
    );
    must_write(&cluster, 0, 1).await;
    assert_eq!(read(&cluster, 1).await[&0], [0, 1], "metric samples are still accepted");

    kill(&cluster, second, 2).await;
    let second = start(&cluster, dir.path(), 2).await;
    let started = Instant::now();
    while let Err(error) = send_batch(&cluster, 0, log_batch(), 3_000).await {
        assert!(error.retryable() && started.elapsed() < DEADLINE, "{error:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    for querier in [first, second] {
        querier.stop().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn defers_snapshot_until_joining_replica_supports_format() {
    let dir = TempDir::new().unwrap();
    let cluster = ClusterHandle::fixed(shard_map(1, &[1], &[], 1, 1));
    let first =
        start_with(&cluster, dir.path(), 1, Config { log_keep_segments: 0, ..Config::default() }).await;
    for shard in 0..SHARDS {
        must_write(&cluster, shard, 0).await;
    }
    send_batch(&cluster, 0, log_batch(), 3_000).await.unwrap();
    first.service().flush(pb::FlushRequest::default()).await.unwrap();
    let trimmed = || matches!(first.replicas.store.entries(ShardId(0), tricord_model::Seq(0), 1), Ok(None));
    wait_until(trimmed).await;
    let second = start(&cluster, dir.path(), 2).await;
    let service = cluster.data_node(NodeId(2)).unwrap();
    cluster.set_local(NodeId(2), Arc::new(OldFormatNode(service.clone())));
    cluster.set_map(shard_map(100, &[1], &[2], 2, 1));
    let joined = |config: &ShardConfig| config.in_sync.contains(&NodeId(2));
    cluster.wait_for(DEADLINE, |map| map.shards.iter().skip(1).all(joined)).await.unwrap();
    must_write(&cluster, 0, 1).await;
    assert!(!joined(&cluster.map().shards[0]) && second.replicas.store.series_count(ShardId(0)) == 0);

    cluster.set_local(NodeId(2), service);
    cluster.wait_for(DEADLINE, |map| map.shards.iter().all(joined)).await.unwrap();
    assert_eq!(read(&cluster, 2).await[&0], [0, 1]);
    for querier in [first, second] {
        querier.stop().await.unwrap();
    }
}
