//! Tests for backing up shards from primaries and followers, and restoring them into empty shards.

use super::*;

type BackupChunks = Vec<pb::SnapshotChunk>;

async fn try_backup(
    cluster: &ClusterHandle,
    node: u64,
    shard: u32,
    epoch: u64,
) -> Result<BackupChunks, Error> {
    let cluster_id = cluster.map().cluster_id.clone();
    let request =
        pb::BackupRequest { cluster_id, to_node: node, shard, epoch, ..pb::BackupRequest::default() };
    let mut stream = cluster.data_node(NodeId(node))?.backup(request).await?;
    let mut chunks = Vec::new();
    while let Some(chunk) = stream.next().await {
        chunks.push(chunk?);
    }
    assert!(chunks.last().is_some_and(|chunk| chunk.last));
    Ok(chunks)
}

/// Retries until the replica serves the backup.
pub(super) async fn backup(cluster: &ClusterHandle, node: u64, shard: u32) -> BackupChunks {
    let started = Instant::now();
    loop {
        let epoch = cluster.map().shard(ShardId(shard)).unwrap().epoch.0;
        match try_backup(cluster, node, shard, epoch).await {
            Ok(chunks) => return chunks,
            Err(error) => assert!(error.retryable() && started.elapsed() < DEADLINE, "{error}"),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Rewrites the header of a backup for a node of another cluster.
pub(super) fn readdress(cluster: &ClusterHandle, mut chunks: BackupChunks, node: u64) -> BackupChunks {
    let map = cluster.map();
    let header = chunks[0].header.as_mut().unwrap();
    header.epoch = map.shard(ShardId(header.shard)).unwrap().epoch.0;
    header.to_node = node;
    header.cluster_id = map.cluster_id.clone();
    chunks
}

pub(super) async fn restore(
    cluster: &ClusterHandle,
    node: u64,
    chunks: BackupChunks,
) -> Result<pb::SnapshotResponse, Error> {
    let stream = futures::stream::iter(chunks.into_iter().map(Ok)).boxed();
    cluster.data_node(NodeId(node))?.restore(stream).await
}

async fn start_three_nodes(cluster: &ClusterHandle, dir: &Path) -> Vec<Querier> {
    let mut nodes = Vec::new();
    for node in 1..=3 {
        nodes.push(start(cluster, dir, node).await);
    }
    nodes
}

#[tokio::test(flavor = "multi_thread")]
async fn restores_empty_shard_on_primary_and_replicates_it() {
    let (dir, target_dir) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let cluster = ClusterHandle::fixed(shard_map(7, &[1, 2, 3], &[], 3, 2));
    let nodes = start_three_nodes(&cluster, dir.path()).await;
    for serial in 0..30 {
        for shard in 0..SHARDS {
            must_write(&cluster, shard, serial).await;
        }
    }
    let stale = try_backup(&cluster, 1, 0, 6).await.unwrap_err();
    assert_eq!(stale.kind, ErrorKind::StaleEpoch, "{stale}");
    // A follower's backup includes all acknowledged writes, although the follower learns the commit position
    // late.
    let mut backups = Vec::new();
    for shard in 0..SHARDS {
        let node = u64::from(shard % 3) + 1;
        must_write(&cluster, shard, 30).await;
        backups.push(backup(&cluster, node, shard).await);
    }

    let target = ClusterHandle::fixed(shard_map(1, &[1, 2, 3], &[], 3, 2));
    // A follower timeout would start a new epoch, which this test would mistake for an effect of the restore.
    let config = Config { follower_timeout: HumanDuration::from_secs(30), ..Config::default() };
    let mut target_nodes = Vec::new();
    for node in 1..=3 {
        target_nodes.push(start_node(&target, target_dir.path(), node, config.clone()).await);
    }
    // Shard 0 has an entry, so it must not be replaced.
    must_write(&target, 0, 5).await;
    let error = restore(&target, 1, readdress(&target, backups[0].clone(), 1)).await.unwrap_err();
    assert!(error.kind == ErrorKind::Invalid && error.message.contains("shard 0 has data"), "{error}");
    let follower = restore(&target, 2, readdress(&target, backups[1].clone(), 2)).await.unwrap_err();
    assert_eq!(follower.kind, ErrorKind::NotServing, "{follower}");
    // Incompatible settings and versions are rejected before anything changes.
    type CorruptHeaderFn = fn(&mut pb::SnapshotHeader);
    let corruptions: [CorruptHeaderFn; 5] = [
        |header| header.format = u32::MAX,
        |header| header.format = 3,
        |header| header.window_ms += 1,
        |header| header.classes.push("none".to_owned()),
        |header| header.cluster_id = "another".to_owned(),
    ];
    for corrupt in corruptions {
        let mut chunks = readdress(&target, backups[1].clone(), 1);
        corrupt(chunks[0].header.as_mut().unwrap());
        let error = restore(&target, 1, chunks).await.unwrap_err();
        assert_eq!(error.kind, ErrorKind::Invalid, "{error}");
    }
    assert_eq!(target.map().shard(ShardId(1)).unwrap().epoch, Epoch(1), "nothing was changed");

    // An interrupted restore leaves an empty shard that accepts writes.
    let mut truncated = readdress(&target, backups[3].clone(), 1);
    truncated.last_mut().unwrap().last = false;
    restore(&target, 1, truncated).await.unwrap_err();
    must_write(&target, 3, 99).await;

    for shard in 1..3 {
        let chunks = readdress(&target, backups[shard as usize].clone(), 1);
        let restored = restore(&target, 1, chunks).await.unwrap();
        assert_eq!((restored.shard, restored.durable_seq), (shard, 31));
    }
    let complete = |map: &ShardMap| map.shards.iter().all(|config| config.in_sync.len() == 3);
    target.wait_for(DEADLINE, complete).await.unwrap();
    must_write(&target, 2, 31).await;
    let all: Vec<u64> = (0..31).collect();
    let with_new_write = [all.as_slice(), &[31]].concat();
    let expected = BTreeMap::from([(0, vec![5]), (1, all), (2, with_new_write), (3, vec![99])]);
    for node in 1..=3 {
        assert_eq!(read(&target, node).await, expected, "node {node}");
    }
    let repeat_error = restore(&target, 1, readdress(&target, backups[1].clone(), 1)).await.unwrap_err();
    assert!(repeat_error.message.contains("shard 1 has data"), "{repeat_error}");
    for node in nodes.into_iter().chain(target_nodes) {
        node.stop().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_requires_read_lease() {
    let dir = TempDir::new().unwrap();
    let cluster = ClusterHandle::fixed(shard_map(1, &[1, 2], &[], 2, 2));
    let mut nodes = start_three_nodes(&cluster, dir.path()).await.into_iter();
    must_write(&cluster, 0, 0).await;
    let future_epoch = try_backup(&cluster, 2, 0, 2).await.unwrap_err();
    assert_eq!(future_epoch.kind, ErrorKind::StaleEpoch, "{future_epoch}");
    let not_hosted = try_backup(&cluster, 3, 0, 1).await.unwrap_err();
    assert_eq!(not_hosted.kind, ErrorKind::NotServing, "{not_hosted}");
    let chunks = backup(&cluster, 2, 0).await;
    assert_eq!(chunks[0].header.as_ref().unwrap().last_seq, 1);
    // Without its primary, the follower's read lease expires.
    kill(&cluster, nodes.next().unwrap(), 1).await;
    let started = Instant::now();
    while let Ok(chunks) = try_backup(&cluster, 2, 0, 1).await {
        assert_eq!(chunks[0].header.as_ref().unwrap().last_seq, 1);
        assert!(started.elapsed() < DEADLINE);
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let expired = try_backup(&cluster, 2, 0, 1).await.unwrap_err();
    assert_eq!(expired.kind, ErrorKind::NotServing, "{expired}");
    for node in nodes {
        node.stop().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_takes_new_epoch_if_a_replica_is_joining() {
    let dir = TempDir::new().unwrap();
    let cluster = ClusterHandle::fixed(shard_map(1, &[1], &[], 1, 1));
    let source = start(&cluster, &dir.path().join("source"), 1).await;
    must_write(&cluster, 0, 0).await;
    let chunks = backup(&cluster, 1, 0).await;
    for (joining, min_epoch) in [(vec![], 1), (vec![2], 3)] {
        let cluster = ClusterHandle::fixed(shard_map(1, &[1], &joining, 2, 1));
        cluster.set_local(NodeId(2), dead_node());
        let node = start(&cluster, &dir.path().join(format!("with-{}", joining.len())), 1).await;
        let started = Instant::now();
        while let Err(error) = restore(&cluster, 1, readdress(&cluster, chunks.clone(), 1)).await {
            assert!(error.retryable() && started.elapsed() < DEADLINE, "{error}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        must_write(&cluster, 0, 1).await;
        // If a replica is joining, the epoch advances twice: once for the restore, and once when the restored
        // replica restarts.
        let epoch = cluster.map().shard(ShardId(0)).unwrap().epoch;
        assert!(epoch >= Epoch(min_epoch), "epoch {epoch} with {joining:?} joining");
        node.stop().await.unwrap();
    }
    source.stop().await.unwrap();
}
