//! Replication tests with up to three data nodes in one process. Each node has its own store, and the test
//! controls the shard map.

mod backup;
mod checksums;
mod corruption;
mod finalization;
mod ha_elections;
mod snapshots;
mod stale_markers;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt;
use prost::Message;
use tempfile::TempDir;
use tricord_fragment::{Fragment, FragmentBody, LabelQuery, Partial, PartialBody, QueryLimits};
use tricord_http_server::HealthChecks;
use tricord_metadata_client::{ClusterHandle, NodeAddress};
use tricord_model::{
    Batch, ByteSize, Epoch, HumanDuration, Labels, NodeId, Sample, SampleValue, SeriesBatch, ShardId,
    SpanRecord, Tenant,
};
use tricord_routing::{NodeInfo, ShardConfig, ShardMap};
use tricord_runtime::{MemoryBudget, Metrics, Shutdown};
use tricord_wire::proto::datanode as pb;
use tricord_wire::proto::metadata::ShardMap as EncodedMap;
use tricord_wire::{DataNode, Error, ErrorKind, ResponseStream};

use super::read_map;
use crate::{Config, Querier, QuerierDeps, StartupGate};

const SHARDS: u32 = 4;
const DEADLINE: Duration = Duration::from_secs(60);

/// Returns a node that fails every request as unavailable, which is what a gate does until it is opened.
fn dead_node() -> Arc<dyn DataNode> {
    StartupGate::default().service()
}

fn address(node: u64) -> NodeAddress {
    NodeAddress { role: "querier".to_owned(), rpc: format!("node-{node}:1"), ..NodeAddress::default() }
}

/// Builds a map in which all shards have the same replicas. The first node of `in_sync` is the primary.
fn shard_map(epoch: u64, in_sync: &[u64], joining: &[u64], replicas: u32, min_insync: u32) -> ShardMap {
    let ids = |nodes: &[u64]| nodes.iter().copied().map(NodeId).collect::<Vec<_>>();
    let node_info = |id: u64| NodeInfo::querier(NodeId(id), &address(id).rpc);
    let shard_config = |shard| ShardConfig {
        shard: ShardId(shard),
        epoch: Epoch(epoch),
        primary: in_sync.first().copied().map(NodeId),
        in_sync: ids(in_sync),
        joining: ids(joining),
    };
    ShardMap {
        version: epoch * 1_000,
        cluster_id: "test".to_owned(),
        shards: (0..SHARDS).map(shard_config).collect(),
        nodes: (1..=3).map(node_info).collect(),
        replicas,
        min_insync,
        format_level: tricord_routing::FORMAT_LEVEL,
        ..ShardMap::default()
    }
}

async fn start(cluster: &ClusterHandle, dir: &Path, node: u64) -> Querier {
    start_with(cluster, dir, node, Config::default()).await
}

/// Starts a node with short timeouts, so that failovers are fast.
async fn start_with(cluster: &ClusterHandle, dir: &Path, node: u64, config: Config) -> Querier {
    let config = Config {
        lease: HumanDuration::from_millis(600),
        grace: HumanDuration::from_millis(800),
        follower_timeout: HumanDuration::from_millis(1_500),
        ..config
    };
    start_node(cluster, dir, node, config).await
}

async fn start_node(cluster: &ClusterHandle, dir: &Path, node: u64, config: Config) -> Querier {
    let config = Config {
        data_dir: dir.join(format!("node-{node}")),
        // Disable retention, because the test samples have fixed timestamps.
        retention: HumanDuration::ZERO,
        memory_limit_bytes: ByteSize::mib(256),
        block_cache_bytes: ByteSize::mib(16),
        ..config
    };
    let started = Instant::now();
    loop {
        let deps = QuerierDeps {
            cluster: cluster.clone(),
            metrics: Metrics::new(),
            memory: MemoryBudget::new(1 << 30),
            query_memory: MemoryBudget::new(1 << 28),
            health: HealthChecks::new(),
            address: address(node),
            is_single_process: false,
            cold_storage: None,
            scheduler: tricord_runtime::FairScheduler::new(),
        };
        // Tasks of a node that was just killed may still hold the directory.
        match crate::start(config.clone(), deps, Shutdown::new()).await {
            Ok(querier) => return querier,
            Err(error) => assert!(started.elapsed() < DEADLINE, "{error}"),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Simulates the crash of a node.
async fn kill(cluster: &ClusterHandle, querier: Querier, node: u64) {
    cluster.set_local(NodeId(node), dead_node());
    querier.kill().await;
}

fn series(shard: u32) -> Labels {
    Labels::from_pairs([("__name__", "serial"), ("shard", shard.to_string().as_str())])
}

const START_MS: i64 = 1_700_000_000_000;

/// Writes a sample with a serial number to a shard's primary. Returns `Ok` if the write was acknowledged.
async fn write(cluster: &ClusterHandle, shard: u32, serial: u64) -> Result<(), Error> {
    let sample =
        Sample { t_ms: START_MS + serial as i64, start_ms: 0, value: SampleValue::Float(serial as f64) };
    let series_batch = SeriesBatch { labels: series(shard), samples: vec![sample], ..SeriesBatch::default() };
    assert_eq!(send(cluster, shard, series_batch, 3_000).await?.samples, 1);
    Ok(())
}

/// Writes a series to a shard's primary.
async fn send(
    cluster: &ClusterHandle,
    shard: u32,
    series_batch: SeriesBatch,
    timeout_ms: u64,
) -> Result<pb::WriteCounts, Error> {
    let batch = Batch { series: vec![series_batch], metadata: vec![], spans: Vec::<SpanRecord>::new() };
    send_batch(cluster, shard, batch.encode(), timeout_ms).await
}

/// Writes an encoded batch to a shard's primary.
async fn send_batch(
    cluster: &ClusterHandle,
    shard: u32,
    batch: Vec<u8>,
    timeout_ms: u64,
) -> Result<pb::WriteCounts, Error> {
    let map = cluster.map();
    let config = map.shard(ShardId(shard)).unwrap();
    let request = pb::WriteRequest {
        cluster_id: map.cluster_id.clone(),
        tenant: Tenant::DEFAULT.to_owned(),
        shards: vec![pb::ShardWrite {
            shard,
            epoch: config.epoch.0,
            batch: batch.into(),
            ..Default::default()
        }],
        timeout_ms,
        ..Default::default()
    };
    let response = cluster.data_node(config.primary.unwrap())?.write(request).await?;
    match response.shards.into_iter().next().unwrap() {
        pb::ShardWriteResult { failure: Some(failure), .. } => Err(failure.into()),
        pb::ShardWriteResult { counts, .. } => Ok(counts.unwrap()),
    }
}

/// Retries until the write is acknowledged.
async fn must_write(cluster: &ClusterHandle, shard: u32, serial: u64) {
    let started = Instant::now();
    while let Err(error) = write(cluster, shard, serial).await {
        assert!(error.retryable(), "{error:?}");
        assert!(started.elapsed() < DEADLINE, "{error:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

async fn wait_until(condition: impl Fn() -> bool) {
    let started = Instant::now();
    while !condition() {
        assert!(started.elapsed() < DEADLINE, "timeout waiting for the condition");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Reads the serial numbers of each shard from a node.
async fn try_read(cluster: &ClusterHandle, node: u64) -> Result<BTreeMap<u32, Vec<u64>>, Error> {
    read_with(cluster, node, false).await
}

/// Like [`try_read`]. With `allow_stale`, an in-sync replica may respond without a read lease.
async fn read_with(
    cluster: &ClusterHandle,
    node: u64,
    allow_stale: bool,
) -> Result<BTreeMap<u32, Vec<u64>>, Error> {
    let map = cluster.map();
    let query = LabelQuery { matchers: vec![], start_ms: START_MS, end_ms: START_MS + 1_000_000, limit: 0 };
    let matcher = tricord_model::Matcher::new("__name__", tricord_model::MatchOp::Equal, "serial").unwrap();
    let fragment = Fragment {
        now_ms: START_MS,
        horizon_ms: i64::MIN,
        expired_logs: Vec::new(),
        limits: QueryLimits::default(),
        body: FragmentBody::Raw(LabelQuery { matchers: vec![vec![matcher]], ..query }),
    };
    let request = pb::ExecuteRequest {
        cluster_id: map.cluster_id.clone(),
        tenant: Tenant::DEFAULT.to_owned(),
        shards: map.shards.iter().map(|c| pb::ShardEpoch { shard: c.shard.0, epoch: c.epoch.0 }).collect(),
        fragment: fragment.encode().unwrap().into(),
        may_be_behind: allow_stale,
        ..pb::ExecuteRequest::default()
    };
    let mut chunks = cluster.data_node(NodeId(node))?.execute(request).await?;
    let mut bytes = Vec::new();
    while let Some(chunk) = chunks.next().await {
        bytes.extend_from_slice(&chunk?.partial);
    }
    let PartialBody::Raw(rows) = Partial::decode(&bytes).unwrap().body else { panic!("not raw samples") };
    let parse_shard = |labels: &Labels| labels.get("shard").unwrap().parse::<u32>().unwrap();
    Ok(rows.iter().map(|(labels, points)| (parse_shard(labels), serials(points))).collect())
}

fn serials(points: &tricord_model::SeriesPoints) -> Vec<u64> {
    points.iter().map(|point| (point.t_ms - START_MS) as u64).collect()
}

async fn read(cluster: &ClusterHandle, node: u64) -> BTreeMap<u32, Vec<u64>> {
    let started = Instant::now();
    loop {
        match try_read(cluster, node).await {
            Ok(rows) => return rows,
            Err(error) => {
                assert!(error.retryable(), "{error:?}");
                assert!(started.elapsed() < DEADLINE, "node {node}: {error:?}");
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
    }
}

fn expected(serials: std::ops::Range<u64>) -> BTreeMap<u32, Vec<u64>> {
    (0..SHARDS).map(|shard| (shard, serials.clone().collect())).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn failover_keeps_acknowledged_writes_and_old_primary_rejoins() {
    let dir = TempDir::new().unwrap();
    let cluster = ClusterHandle::fixed(shard_map(1, &[1, 2, 3], &[], 3, 2));
    let first = start(&cluster, dir.path(), 1).await;
    let second = start(&cluster, dir.path(), 2).await;
    let third = start(&cluster, dir.path(), 3).await;
    for serial in 0..50 {
        for shard in 0..SHARDS {
            must_write(&cluster, shard, serial).await;
        }
    }
    for node in 1..=3 {
        assert_eq!(
            read(&cluster, node).await,
            expected(0..50),
            "all in-sync replicas must return the same data"
        );
    }
    kill(&cluster, first, 1).await;
    assert!(write(&cluster, 0, 50).await.is_err());
    assert!(cluster.set_map(shard_map(100, &[2, 3], &[], 3, 2)));
    for serial in 50..100 {
        for shard in 0..SHARDS {
            must_write(&cluster, shard, serial).await;
        }
    }
    assert_eq!(read(&cluster, 2).await, expected(0..100));
    assert_eq!(read(&cluster, 3).await, expected(0..100));
    cluster.set_map(shard_map(200, &[2, 3], &[1], 3, 2));
    let first = start(&cluster, dir.path(), 1).await;
    let rejoined = |map: &ShardMap| map.shards.iter().all(|config| config.in_sync.contains(&NodeId(1)));
    cluster.wait_for(DEADLINE, rejoined).await.unwrap();
    must_write(&cluster, 0, 100).await;
    let mut all = expected(0..100);
    all.entry(0).or_default().push(100);
    for node in 1..=3 {
        assert_eq!(read(&cluster, node).await, all, "node {node}");
    }
    for querier in [first, second, third] {
        querier.stop().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_continue_after_dead_follower_is_removed() {
    let dir = TempDir::new().unwrap();
    let cluster = ClusterHandle::fixed(shard_map(1, &[1, 2, 3], &[], 3, 2));
    let first = start(&cluster, dir.path(), 1).await;
    let second = start(&cluster, dir.path(), 2).await;
    let third = start(&cluster, dir.path(), 3).await;
    must_write(&cluster, 0, 0).await;
    kill(&cluster, third, 3).await;
    must_write(&cluster, 0, 1).await;
    let config = cluster.map().shard(ShardId(0)).cloned().unwrap();
    assert_eq!((config.in_sync, config.joining), (vec![NodeId(1), NodeId(2)], vec![NodeId(3)]));
    kill(&cluster, second, 2).await;
    let error = write(&cluster, 0, 2).await.unwrap_err();
    assert!(error.retryable(), "{error:?}");
    assert_eq!(
        cluster.map().shard(ShardId(0)).unwrap().in_sync.len(),
        2,
        "the in-sync set must not shrink below min_insync"
    );
    first.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn retried_delta_waits_for_replication() {
    let dir = TempDir::new().unwrap();
    let cluster = ClusterHandle::fixed(shard_map(1, &[1, 2], &[], 2, 2));
    let first = start(&cluster, dir.path(), 1).await;
    let second = start(&cluster, dir.path(), 2).await;
    must_write(&cluster, 0, 0).await;
    kill(&cluster, second, 2).await;
    let increment = Sample { start_ms: START_MS, ..Sample::float(START_MS + 10, 1.0) };
    let labels = Labels::from_pairs([("__name__", "orders_total")]);
    let series_batch =
        SeriesBatch { labels, samples: vec![increment], delta: true, ..SeriesBatch::default() };
    for _ in 0..2 {
        let error = send(&cluster, 0, series_batch.clone(), 100).await.expect_err("the follower is down");
        assert!(error.retryable(), "{error:?}");
    }
    let second = start(&cluster, dir.path(), 2).await;
    let started = Instant::now();
    while let Err(error) = send(&cluster, 0, series_batch.clone(), 3_000).await {
        assert!(error.retryable() && started.elapsed() < DEADLINE, "{error:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    for querier in [first, second] {
        querier.stop().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn last_replica_serves_only_stale_reads() {
    let dir = TempDir::new().unwrap();
    let cluster = ClusterHandle::fixed(shard_map(1, &[1, 2, 3], &[], 3, 2));
    let first = start(&cluster, dir.path(), 1).await;
    let second = start(&cluster, dir.path(), 2).await;
    let third = start(&cluster, dir.path(), 3).await;
    for shard in 0..SHARDS {
        must_write(&cluster, shard, 0).await;
    }
    kill(&cluster, second, 2).await;
    kill(&cluster, third, 3).await;
    let started = Instant::now();
    while try_read(&cluster, 1).await.is_ok() {
        assert!(started.elapsed() < DEADLINE, "the lease did not expire");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert_eq!(read_with(&cluster, 1, true).await.unwrap(), expected(0..1));
    assert_eq!(try_read(&cluster, 1).await.unwrap_err().kind, ErrorKind::NotServing);
    // A replica that is not in sync rejects even stale reads.
    assert!(cluster.set_map(shard_map(100, &[2, 3], &[1], 3, 2)));
    let started = Instant::now();
    while read_with(&cluster, 1, true).await.is_ok() {
        assert!(started.elapsed() < DEADLINE, "a removed replica still serves reads");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    first.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn map_file_has_the_configuration_of_every_stored_epoch() {
    let dir = TempDir::new().unwrap();
    let cluster = ClusterHandle::fixed(shard_map(1, &[1], &[], 1, 1));
    let persisted = || {
        let map = EncodedMap::decode(read_map(&dir.path().join("node-1/querier")).as_slice()).unwrap();
        (map.version, map.shards.first().map_or(0, |config| config.epoch))
    };
    let querier = start(&cluster, dir.path(), 1).await;
    must_write(&cluster, 0, 0).await;
    assert_eq!(persisted(), (1_000, 1));

    // A map file that cannot be written does not prevent an epoch change.
    let staged = dir.path().join("node-1/querier/shard-map.new");
    std::fs::create_dir(&staged).unwrap();
    querier.replicas.apply_shard_config(&shard_map(2, &[1], &[], 1, 1).shards[0], 1).await;
    assert_eq!(querier.replicas.store.stored_epoch(ShardId(0)), Epoch(2));
    std::fs::remove_dir(&staged).unwrap();

    // The response to a proposal has a configuration that is in no map yet.
    let handover = shard_map(3, &[2], &[1], 1, 1);
    querier.replicas.apply_shard_config(&handover.shards[0], 1).await;
    assert_eq!(persisted(), (1_000, 3));

    // A configuration that is still waiting is part of the next write.
    let handle = querier.replicas.shard(ShardId(0)).unwrap();
    let message_guard = handle.message_lock.lock().await;
    let waiting = shard_map(4, &[2], &[1], 1, 1);
    assert!(
        futures::FutureExt::now_or_never(querier.replicas.apply_shard_config(&waiting.shards[0], 1))
            .is_none()
    );
    querier.replicas.map_file.save();
    assert_eq!(persisted(), (1_000, 4));
    drop(message_guard);
    drop(handle);
    kill(&cluster, querier, 1).await;

    // A later map is saved by the time of the shutdown, but does not replace the newer configuration.
    let querier = start(&cluster, dir.path(), 1).await;
    assert!(cluster.set_map(ShardMap { version: 1_001, ..shard_map(1, &[1], &[], 1, 1) }));
    querier.stop().await.unwrap();
    wait_until(|| persisted() == (1_001, 4)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sole_replica_serves_after_restart() {
    let dir = TempDir::new().unwrap();
    let cluster = ClusterHandle::fixed(shard_map(1, &[1], &[], 1, 1));
    let querier = start(&cluster, dir.path(), 1).await;
    for serial in 0..20 {
        must_write(&cluster, 1, serial).await;
    }
    kill(&cluster, querier, 1).await;
    let querier = start(&cluster, dir.path(), 1).await;
    must_write(&cluster, 1, 20).await;
    assert_eq!(read(&cluster, 1).await, BTreeMap::from([(1, (0..21).collect())]));
    cluster.set_local(NodeId(1), dead_node());
    querier.stop().await.unwrap();
    let querier = start(&cluster, dir.path(), 1).await;
    assert_eq!(read(&cluster, 1).await, BTreeMap::from([(1, (0..21).collect())]), "after a flush too");
    querier.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_misdirected_and_malformed_requests() {
    let dir = TempDir::new().unwrap();
    let cluster = ClusterHandle::fixed(shard_map(1, &[1], &[], 1, 1));
    let querier = start(&cluster, dir.path(), 1).await;
    must_write(&cluster, 0, 0).await;
    let service = querier.service();
    let other_cluster =
        pb::WriteRequest { cluster_id: "01234567-secret".to_owned(), ..pb::WriteRequest::default() };
    let error = service.write(other_cluster).await.unwrap_err();
    assert!(error.kind == ErrorKind::Invalid && error.message.ends_with("not 01234567"), "{error}");
    let batch = Batch::default().encode();
    let stale = pb::WriteRequest {
        cluster_id: "test".to_owned(),
        tenant: "default".to_owned(),
        shards: vec![pb::ShardWrite { shard: 0, epoch: 7, batch: batch.into(), ..Default::default() }],
        ..pb::WriteRequest::default()
    };
    let response = service.write(stale).await.unwrap();
    assert_eq!(response.shards[0].failure.as_ref().unwrap().kind, "stale_epoch");
    let garbage = pb::ExecuteRequest {
        cluster_id: "test".to_owned(),
        tenant: "default".to_owned(),
        fragment: vec![9, 9].into(),
        ..pb::ExecuteRequest::default()
    };
    assert_eq!(service.execute(garbage).await.err().unwrap().kind, ErrorKind::Invalid);
    querier.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn joining_replica_gets_snapshot_after_wal_trim() {
    let dir = TempDir::new().unwrap();
    let cluster = ClusterHandle::fixed(shard_map(1, &[1], &[], 1, 1));
    let short_wal_config =
        Config { log_segment_bytes: ByteSize::kib(1), log_keep_segments: 0, ..Config::default() };
    let first = start_with(&cluster, dir.path(), 1, short_wal_config).await;
    for serial in 0..50 {
        for shard in 0..SHARDS {
            must_write(&cluster, shard, serial).await;
        }
    }
    first.service().flush(pb::FlushRequest::default()).await.unwrap();
    let store = first.replicas.store.clone();
    let trimmed = |shard| matches!(store.entries(ShardId(shard), tricord_model::Seq(0), 1 << 20), Ok(None));
    let started = Instant::now();
    while !(0..SHARDS).all(trimmed) {
        assert!(started.elapsed() < DEADLINE, "the WAL was not trimmed");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    for shard in 0..SHARDS {
        must_write(&cluster, shard, 50).await;
    }
    cluster.set_map(shard_map(100, &[1], &[2], 2, 1));
    let second = start(&cluster, dir.path(), 2).await;
    let joined = |map: &ShardMap| map.shards.iter().all(|config| config.in_sync.contains(&NodeId(2)));
    cluster.wait_for(DEADLINE, joined).await.unwrap();
    must_write(&cluster, 0, 51).await;
    let mut all = expected(0..51);
    all.entry(0).or_default().push(51);
    assert_eq!(read(&cluster, 1).await, all);
    assert_eq!(read(&cluster, 2).await, all);
    drop(store);
    for querier in [first, second] {
        querier.stop().await.unwrap();
    }
}
