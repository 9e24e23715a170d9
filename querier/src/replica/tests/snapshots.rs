//! Tests of snapshot transfers that are interrupted, or that last while the nodes do other work.

use std::sync::atomic::{AtomicUsize, Ordering};

use futures::stream;
use tokio::sync::Notify;
use tricord_model::logs::LogsWriter;
use tricord_model::{BatchWriter, LogRow, Seq};

use super::*;

/// Wraps a node and disturbs the snapshot of shard 0. The second chunk waits for `release` and is then lost. Of
/// the third chunk, the response is lost.
struct BreakingLink {
    node: Arc<dyn DataNode>,
    release: Notify,
    /// Number of first chunks that the node has accepted.
    starts: AtomicUsize,
    /// Number of calls with later chunks.
    continuations: AtomicUsize,
}

#[async_trait::async_trait]
impl DataNode for BreakingLink {
    async fn replicate(&self, request: pb::ReplicateRequest) -> Result<pb::ReplicateResponse, Error> {
        self.node.replicate(request).await
    }
    async fn beacon(&self, request: pb::BeaconRequest) -> Result<pb::BeaconResponse, Error> {
        self.node.beacon(request).await
    }
    async fn install_snapshot(
        &self,
        mut chunks: ResponseStream<pb::SnapshotChunk>,
    ) -> Result<pb::SnapshotResponse, Error> {
        let first = chunks.next().await.unwrap()?;
        let header = first.header.clone().unwrap();
        let chunks = stream::iter([Ok::<_, Error>(first)]).chain(chunks).boxed();

        if header.shard != 0 || header.offset == 0 {
            let response = self.node.install_snapshot(chunks).await?;
            self.starts.fetch_add(usize::from(header.shard == 0), Ordering::SeqCst);
            return Ok(response);
        }
        if self.continuations.fetch_add(1, Ordering::SeqCst) == 0 {
            self.release.notified().await;
            return Err(node_down());
        }

        let response = self.node.install_snapshot(chunks).await?;
        if self.continuations.load(Ordering::SeqCst) == 3 { Err(node_down()) } else { Ok(response) }
    }
    async fn execute(&self, request: pb::ExecuteRequest) -> Result<ResponseStream<pb::ExecuteChunk>, Error> {
        self.node.execute(request).await
    }
    async fn status(&self, request: pb::NodeStatusRequest) -> Result<pb::NodeStatusResponse, Error> {
        self.node.status(request).await
    }
}

fn node_down() -> Error {
    Error::new(ErrorKind::Unavailable, "the node is down")
}

/// Returns log records that take about 250 kB on disk.
fn random_log_batch() -> Vec<u8> {
    let mut chunk = LogsWriter::new();
    for n in 0..250 {
        let words: Vec<String> = (0..64).map(|_| format!("{:x}", rand::random::<u128>())).collect();
        let line = words.concat();
        chunk.push(
            &[("app", "shop")],
            &LogRow { time_ns: START_MS * 1_000_000 + n, line: &line, metadata: &[] },
        );
    }
    let mut batch = BatchWriter::default();
    batch.push_log_chunk(&chunk.finish());
    batch.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn one_snapshot_suffices_despite_flushes_new_epochs_and_broken_connections() {
    let dir = TempDir::new().unwrap();
    let cluster = ClusterHandle::fixed(shard_map(1, &[1], &[], 1, 1));
    let first =
        start_with(&cluster, dir.path(), 1, Config { log_keep_segments: 0, ..Config::default() }).await;
    must_write(&cluster, 0, 0).await;
    for _ in 0..14 {
        send_batch(&cluster, 0, random_log_batch(), 30_000).await.unwrap();
    }
    first.service().flush(pb::FlushRequest::default()).await.unwrap();
    wait_until(|| matches!(first.replicas.store.entries(ShardId(0), Seq(0), 1), Ok(None))).await;

    let second = start(&cluster, dir.path(), 2).await;
    let link = Arc::new(BreakingLink {
        node: cluster.data_node(NodeId(2)).unwrap(),
        release: Notify::new(),
        starts: AtomicUsize::new(0),
        continuations: AtomicUsize::new(0),
    });
    cluster.set_local(NodeId(2), link.clone());
    cluster.set_map(shard_map(100, &[1], &[2], 2, 1));
    let joined = |config: &ShardConfig| config.in_sync.contains(&NodeId(2));
    cluster.wait_for(DEADLINE, |map| map.shards.iter().skip(1).all(joined)).await.unwrap();
    wait_until(|| link.continuations.load(Ordering::SeqCst) == 1).await;

    // Both nodes flush during the transfer.
    let pinned_after = first.replicas.store.position(ShardId(0)).seq;
    for serial in 1..4 {
        must_write(&cluster, 0, serial).await;
        for querier in [&first, &second] {
            querier.service().flush(pb::FlushRequest::default()).await.unwrap();
        }
    }

    // Both nodes apply a new configuration of the shard.
    let mut map = ShardMap::clone(&cluster.map());
    let epoch = Epoch(map.shards[0].epoch.0 + 1);
    map.version += 100;
    map.shards[0].epoch = epoch;
    assert!(cluster.set_map(map));
    for querier in [&first, &second] {
        let handle = querier.replicas.shard(ShardId(0)).unwrap();
        wait_until(|| handle.inspect_machine(|machine| machine.view().epoch == epoch)).await;
    }

    link.release.notify_one();
    cluster.wait_for(DEADLINE, |map| map.shards.iter().all(joined)).await.unwrap();
    assert_eq!(link.starts.load(Ordering::SeqCst), 1);
    assert!(link.continuations.load(Ordering::SeqCst) > 3);
    assert_eq!(read(&cluster, 2).await[&0], [0, 1, 2, 3]);

    // The WAL is released once the replica is in sync.
    wait_until(|| matches!(first.replicas.store.entries(ShardId(0), pinned_after, 1), Ok(None))).await;
    for querier in [first, second] {
        querier.stop().await.unwrap();
    }
}
