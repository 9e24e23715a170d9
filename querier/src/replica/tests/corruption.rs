//! Tests that a replica with missing or corrupt SST files leaves the in-sync set and resyncs. It resyncs from
//! the WAL if the WAL is complete, and otherwise from a snapshot.

use std::path::PathBuf;

use super::*;

/// The column family that holds the state rows.
const STATE_CF: &str = "state";

/// Corrupts or removes an SST file.
type CorruptFileFn = fn(&PathBuf);

fn remove(path: &PathBuf) {
    std::fs::remove_file(path).unwrap();
}

/// Flips a bit in every block.
fn flip_all_blocks(path: &PathBuf) {
    let mut bytes = std::fs::read(path).unwrap();
    bytes.iter_mut().step_by(50).for_each(|byte| *byte ^= 0x10);
    std::fs::write(path, bytes).unwrap();
}

/// Flips a bit in the first block only.
fn flip_first_block(path: &PathBuf) {
    let mut bytes = std::fs::read(path).unwrap();
    bytes[7] ^= 0x10;
    std::fs::write(path, bytes).unwrap();
}

/// Waits until all replicas are intact and in sync, then asserts that each has all samples up to `serial`.
async fn assert_resynced(cluster: &ClusterHandle, third: &Querier, serial: u64) {
    let store = third.replicas.store.clone();
    let started = Instant::now();
    while store.stats().corrupt_shards > 0 {
        assert!(started.elapsed() < DEADLINE, "the replica was not resynced: {:?}", cluster.map().shards);
        // Writes continue without the corrupt replica.
        must_write(cluster, 0, serial).await;
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let rejoined = |map: &ShardMap| map.shards.iter().all(|config| config.in_sync.contains(&NodeId(3)));
    let waited = cluster.wait_for(DEADLINE, rejoined).await;
    assert!(waited.is_ok(), "the replica did not rejoin the in-sync set: {:?}", cluster.map().shards);
    for shard in 0..SHARDS {
        must_write(cluster, shard, serial).await;
    }
    for node in 1..=3 {
        assert_eq!(read(cluster, node).await, expected(0..serial + 1), "node {node}");
    }
}

/// The SST files to corrupt.
#[derive(Clone, Copy, PartialEq)]
enum CorruptionTarget {
    /// All files, before the state column family has been flushed. They hold only window data.
    Windows,
    /// All files, including those of the state column family.
    All,
    /// Only the files of the state column family.
    State,
}

/// Starts three replicas, corrupts the SST files of the third and restarts it. With `is_trimmed`, the other
/// replicas also flush, which trims their WALs. With `is_joining`, the third replica is already joining when
/// it crashes. It must then request a new epoch first, because it may be about to enter the in-sync set.
async fn check_resync(is_trimmed: bool, is_joining: bool, target: CorruptionTarget, corrupt: CorruptFileFn) {
    let dir = TempDir::new().unwrap();
    let cluster = ClusterHandle::fixed(shard_map(1, &[1, 2, 3], &[], 3, 2));
    let short_wal_config =
        Config { log_segment_bytes: ByteSize::kib(1), log_keep_segments: 0, ..Config::default() };
    let mut queriers = Vec::new();
    for node in 1..=3 {
        queriers.push(start_with(&cluster, dir.path(), node, short_wal_config.clone()).await);
    }
    for serial in 0..50 {
        for shard in 0..SHARDS {
            must_write(&cluster, shard, serial).await;
        }
    }
    let flushed = if is_trimmed { &queriers[..] } else { &queriers[2..] };
    for querier in flushed {
        let store = &querier.replicas.store;
        let started = Instant::now();
        while (0..SHARDS).any(|shard| store.committed(ShardId(shard)).0 < 50) {
            assert!(started.elapsed() < DEADLINE, "a follower did not learn the commit position");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        querier.service().flush(pb::FlushRequest::default()).await.unwrap();
    }
    let rocks = queriers[2].replicas.store.database();
    if target != CorruptionTarget::Windows {
        rocks.flush(STATE_CF).unwrap();
    }
    let state_files: Vec<_> = rocks.file_paths(STATE_CF).unwrap().into_iter().map(|(path, _)| path).collect();
    assert_eq!(state_files.is_empty(), target == CorruptionTarget::Windows);
    if is_joining {
        cluster.set_map(shard_map(100, &[1, 2], &[3], 3, 2));
        let store = &queriers[2].replicas.store;
        let started = Instant::now();
        while (0..SHARDS).any(|shard| store.stored_epoch(ShardId(shard)).0 < 100) {
            assert!(started.elapsed() < DEADLINE, "the follower did not learn that it was removed");
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
    kill(&cluster, queriers.remove(2), 3).await;
    let rocks = dir.path().join("node-3/store/rocks");
    let files = std::fs::read_dir(rocks).unwrap().map(|entry| entry.unwrap().path());
    let mut sst_files: Vec<_> =
        files.filter(|path| path.extension().is_some_and(|extension| extension == "sst")).collect();
    sst_files.retain(|path| target != CorruptionTarget::State || state_files.contains(path));
    assert!(!sst_files.is_empty());
    sst_files.iter().for_each(corrupt);
    queriers.push(start_with(&cluster, dir.path(), 3, short_wal_config.clone()).await);
    assert_eq!(queriers[2].replicas.store.stats().corrupt_shards, u64::from(SHARDS));
    assert_resynced(&cluster, &queriers[2], 50).await;
    // The resynced data is still intact after another restart.
    kill(&cluster, queriers.remove(2), 3).await;
    queriers.push(start_with(&cluster, dir.path(), 3, short_wal_config).await);
    assert_eq!(queriers[2].replicas.store.stats().corruptions_detected, 0);
    assert_resynced(&cluster, &queriers[2], 51).await;
    for querier in queriers {
        querier.stop().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn resyncs_after_window_files_are_lost() {
    for (is_trimmed, is_joining) in [(false, false), (true, false), (true, true)] {
        check_resync(is_trimmed, is_joining, CorruptionTarget::Windows, remove).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn resyncs_after_all_sst_files_are_lost() {
    for is_trimmed in [false, true] {
        check_resync(is_trimmed, false, CorruptionTarget::All, remove).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn resyncs_after_bit_flips_in_state_files() {
    for corrupt in [flip_all_blocks, flip_first_block] {
        check_resync(true, false, CorruptionTarget::State, corrupt).await;
    }
}
