//! Tests of the data format before and after an upgrade is finalized.

use tricord_model::Seq;
use tricord_routing::{FORMAT_LEVEL, PREVIOUS_FORMAT_LEVEL, not_finalized_message};
use tricord_storage::{CURRENT_FORMAT, PREVIOUS_FORMAT};

use super::backup::{backup, readdress, restore};
use super::*;

fn not_finalized(map: ShardMap) -> ShardMap {
    ShardMap { format_level: PREVIOUS_FORMAT_LEVEL, ..map }
}

fn finalize(cluster: &ClusterHandle) {
    let mut map = ShardMap::clone(&cluster.map());
    map.version += 1;
    map.format_level = FORMAT_LEVEL;
    assert!(cluster.set_map(map));
}

async fn backup_format(cluster: &ClusterHandle) -> u32 {
    let chunks = backup(cluster, 1, 0).await;
    chunks[0].header.as_ref().unwrap().format
}

#[tokio::test(flavor = "multi_thread")]
async fn directory_and_backups_get_the_current_format_at_finalization() {
    let dir = TempDir::new().unwrap();
    let cluster = ClusterHandle::fixed(not_finalized(shard_map(1, &[1], &[], 1, 1)));
    let querier = start(&cluster, dir.path(), 1).await;
    must_write(&cluster, 0, 0).await;
    assert_eq!(backup_format(&cluster).await, PREVIOUS_FORMAT);

    // The node keeps serving while it cannot write the file.
    let blocker = dir.path().join("node-1/store/FORMAT.new");
    std::fs::create_dir(&blocker).unwrap();
    finalize(&cluster);
    must_write(&cluster, 0, 1).await;
    assert_eq!(backup_format(&cluster).await, PREVIOUS_FORMAT);

    std::fs::remove_dir(&blocker).unwrap();
    wait_until(|| querier.replicas.store.format() == CURRENT_FORMAT).await;
    assert_eq!(backup_format(&cluster).await, CURRENT_FORMAT);
    querier.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_of_the_current_format_is_restored_only_after_finalization() {
    let dir = TempDir::new().unwrap();
    let source = ClusterHandle::fixed(shard_map(1, &[1], &[], 1, 1));
    let source_node = start(&source, &dir.path().join("source"), 1).await;
    must_write(&source, 0, 0).await;
    wait_until(|| source_node.replicas.store.format() == CURRENT_FORMAT).await;
    let chunks = backup(&source, 1, 0).await;

    let target = ClusterHandle::fixed(not_finalized(shard_map(1, &[1], &[], 1, 1)));
    let target_node = start(&target, &dir.path().join("target"), 1).await;
    // This waits until the node is the primary of every shard.
    read(&target, 1).await;

    let error = restore(&target, 1, readdress(&target, chunks.clone(), 1)).await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::Invalid);
    assert_eq!(error.message, not_finalized_message("a backup of data format 10"));
    assert_eq!(target_node.replicas.store.format(), PREVIOUS_FORMAT);

    finalize(&target);
    restore(&target, 1, readdress(&target, chunks, 1)).await.unwrap();
    assert_eq!(target_node.replicas.store.format(), CURRENT_FORMAT);
    assert_eq!(read(&target, 1).await[&0], [0]);
    for querier in [source_node, target_node] {
        querier.stop().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn receiver_of_a_snapshot_gets_the_format_of_the_sender() {
    for format in [PREVIOUS_FORMAT, CURRENT_FORMAT] {
        let dir = TempDir::new().unwrap();
        let cluster = ClusterHandle::fixed(not_finalized(shard_map(1, &[1], &[], 1, 1)));
        let first =
            start_with(&cluster, dir.path(), 1, Config { log_keep_segments: 0, ..Config::default() }).await;
        first.replicas.store.raise_format(format).unwrap();
        for shard in 0..SHARDS {
            must_write(&cluster, shard, 0).await;
        }
        first.service().flush(pb::FlushRequest::default()).await.unwrap();
        wait_until(|| matches!(first.replicas.store.entries(ShardId(0), Seq(0), 1), Ok(None))).await;

        let second = start(&cluster, dir.path(), 2).await;
        cluster.set_map(not_finalized(shard_map(100, &[1], &[2], 2, 1)));
        let has_joined = |map: &ShardMap| map.shards.iter().all(|config| config.in_sync.contains(&NodeId(2)));
        cluster.wait_for(DEADLINE, has_joined).await.unwrap();

        assert_eq!(second.replicas.store.format(), format);
        assert_eq!(read(&cluster, 2).await, expected(0..1));
        for querier in [first, second] {
            querier.stop().await.unwrap();
        }
    }
}
