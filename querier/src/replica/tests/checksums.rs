//! Tests with replicas that have different data at the same WAL position.

use super::*;

/// Starts one replica per element of `serials`, with only that sample in shard 0. Node 1 is the primary.
async fn start_diverged(dir: &Path, serials: &[u64]) -> (ClusterHandle, Vec<Querier>) {
    let nodes: Vec<u64> = (1..=serials.len() as u64).collect();
    for (node, serial) in nodes.iter().zip(serials) {
        let alone = ClusterHandle::fixed(shard_map(1, &[*node], &[], 1, 1));
        let querier = start(&alone, dir, *node).await;
        must_write(&alone, 0, *serial).await;
        querier.service().flush(pb::FlushRequest::default()).await.unwrap();
        kill(&alone, querier, *node).await;
    }

    let replicas = nodes.len() as u32;
    let cluster = ClusterHandle::fixed(shard_map(100, &nodes, &[], replicas, replicas - 1));
    let config = Config { checksum_interval: HumanDuration::from_millis(50), ..Config::default() };
    let mut queriers = Vec::new();
    // The primary starts last, so that it does not remove a follower that is still starting.
    for node in nodes.iter().rev() {
        queriers.insert(0, start_with(&cluster, dir, *node, config.clone()).await);
    }
    (cluster, queriers)
}

#[tokio::test(flavor = "multi_thread")]
async fn diverged_primary_resyncs_from_the_majority() {
    let dir = TempDir::new().unwrap();
    let (cluster, queriers) = start_diverged(dir.path(), &[7, 8, 8]).await;

    wait_until(|| queriers[0].replicas.metrics.resyncs.get() > 0).await;
    for node in 1..=3 {
        assert_eq!(read(&cluster, node).await[&0], [8], "node {node}");
    }

    for querier in queriers {
        querier.kill().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn two_diverged_replicas_are_reported_and_kept() {
    let dir = TempDir::new().unwrap();
    let (cluster, queriers) = start_diverged(dir.path(), &[7, 8]).await;

    // The second difference shows that a complete pass has ended without a resync.
    let metrics = queriers[0].replicas.metrics.clone();
    let different = vec![("outcome".to_owned(), "different".to_owned())];
    wait_until(|| metrics.checksum_ranges.get_or_create(&different).get() >= 2).await;

    assert_eq!(metrics.diverged_shards.get(), 1);
    assert_eq!(read(&cluster, 1).await[&0], [7]);
    assert_eq!(read(&cluster, 2).await[&0], [8]);

    for querier in queriers {
        querier.kill().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn former_primary_clears_its_gauge_during_a_pass() {
    let dir = TempDir::new().unwrap();
    let (cluster, queriers) = start_diverged(dir.path(), &[7, 8]).await;
    let replicas = queriers[0].replicas.clone();
    wait_until(|| replicas.metrics.diverged_shards.get() == 1).await;

    // The lock stalls the pass at its next request, which is due within 50 ms.
    let checksum_guard = replicas.checksum_lock.lock().await;
    tokio::time::sleep(Duration::from_millis(200)).await;

    assert!(cluster.set_map(shard_map(200, &[2, 1], &[], 2, 1)));
    wait_until(|| replicas.metrics.diverged_shards.get() == 0).await;

    drop(checksum_guard);
    for querier in queriers {
        querier.kill().await;
    }
}
