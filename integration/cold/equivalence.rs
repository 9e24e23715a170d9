//! Every replica returns the same bytes before and after tiering, with late data and deletes.

use anyhow::{Context, Result, ensure};
use tricord_testkit::eventually;

use super::batch::TestBatch;
use super::bucket::{FIRST_BUCKET, TestObjectStorage, is_archive_file, is_file_of_day};
use super::comparison::ServerComparison;
use super::s3_proxy::{FaultEffect, S3Fault, S3Operation};
use super::{
    SHORT_DELETE_DELAY_FLAG, SPAN_METRICS_FLAGS, TIMEOUT, check_moved, data_node_clients, move_to_cold,
    three_replicas,
};

/// Two shards, two days and two retention classes.
const OBJECTS: usize = 8;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MinIO"]
async fn responses_are_identical_after_moving_to_object_storage() -> Result<()> {
    let storage = TestObjectStorage::start().await?;
    let flags = [&SPAN_METRICS_FLAGS[..], &[SHORT_DELETE_DELAY_FLAG]].concat();
    let mut cluster = storage.start_cluster(FIRST_BUCKET, three_replicas(2), &flags).await?;
    // A proxy without the setting rotates the replicas, so repeating a query reaches all of them.
    cluster.kill("proxy-1").await?;
    cluster.restart_with("proxy-1", &[], &["--cold-storage="]).await?;
    let (bucket, nodes) = (storage.bucket(FIRST_BUCKET)?, data_node_clients(&cluster));
    let mut servers = ServerComparison::start(&storage.flags, cluster.ingester()?, cluster.proxy()?).await?;
    let (older, newer) = (TestBatch::days_ago(11), TestBatch::days_ago(10));
    let batches = [older, newer, older.for_archive(), newer.for_archive()];

    let hold_uploads = S3Fault {
        effect: FaultEffect::HoldRequest,
        applies_to: |request| request.operation == S3Operation::Put,
    };
    storage.proxy.set_fault(Some(hold_uploads));
    servers.write(&batches).await?;
    servers.delete(&older, 1).await?;
    servers.reader.flush().await?;
    servers.delete(&newer.for_archive(), 2).await?;
    servers.check(&batches).await.context("before tiering")?;
    storage.proxy.set_fault(None);
    eventually(TIMEOUT, || async {
        servers.reader.flush().await?;
        check_moved(&nodes, OBJECTS).await
    })
    .await
    .context("background tiering")?;
    move_to_cold(&servers.reader, &nodes, OBJECTS).await?;
    servers.repetitions = nodes.len();
    servers.check(&batches).await.context("after tiering")?;
    for node in &nodes {
        let cache_bytes = node.sum_metric("tricord_cold_cache_bytes").await?;
        ensure!(cache_bytes > 0.0, "{} has read no object", node.url(""));
    }

    // The reference does not get the retried batch or the conflicting samples, so they must change nothing.
    newer.write(&servers.writer).await?;
    TestBatch { seed: 77, ..newer }.write_floats(&servers.writer).await?;
    servers.write(&[older.late_data(), newer.for_archive().late_data()]).await?;
    servers.check(&batches).await.context("with late data")?;
    move_to_cold(&servers.reader, &nodes, OBJECTS).await?;
    let before = bucket.wait_until_no_orphans(&nodes).await?;
    ensure!(before.len() == OBJECTS, "{before:#?}");
    servers.check(&batches).await.context("after moving the late data")?;

    servers.delete(&newer, 3).await?;
    servers.check(&batches).await.context("after a delete")?;
    eventually(TIMEOUT, || servers.reader.admin("tsdb/clean_tombstones")).await?;
    let after = bucket.wait_until_no_orphans(&nodes).await?;
    let replaced: Vec<&String> = before.keys().filter(|name| !after.contains_key(*name)).collect();
    ensure!(
        !replaced.is_empty()
            && replaced.iter().all(|name| is_file_of_day(name, newer.day_ms()) && !is_archive_file(name)),
        "the cleanup replaced {replaced:#?}"
    );
    for node in &nodes {
        ensure!(
            node.sum_metric("tricord_querier_tombstones").await? == 0.0,
            "{} has tombstones",
            node.url("")
        );
    }
    servers.check(&batches).await.context("after the cleanup")
}
