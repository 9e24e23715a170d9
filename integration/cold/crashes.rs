//! Kills the primary at every step of an upload. Nothing may be lost, duplicated or left behind in the bucket.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tricord_testkit::{LocalCluster, TestClient, eventually};

use super::batch::TestBatch;
use super::bucket::{FIRST_BUCKET, TestObjectStorage};
use super::comparison::ServerComparison;
use super::s3_proxy::FaultEffect::{HoldRequest, HoldResponse};
use super::s3_proxy::{S3Fault, S3Operation, S3Proxy};
use super::{
    SHORT_DELETE_DELAY_FLAG, SPAN_METRICS_FLAGS, TIMEOUT, check_moved, data_node_clients, three_replicas,
};
use crate::faults::{check_healthy, cluster_status};

/// The size of an object's trailer, which replicas read first when they install a committed record.
const TRAILER_BYTES: u64 = 24;
const FLUSH_INTERVAL: Duration = Duration::from_millis(500);

const BEFORE_PUT: S3Fault =
    S3Fault { effect: HoldRequest, applies_to: |request| request.operation == S3Operation::Put };
const AFTER_PUT: S3Fault = S3Fault { effect: HoldResponse, ..BEFORE_PUT };
/// The first read of a new object is the primary's verification.
const AT_VERIFICATION: S3Fault =
    S3Fault { effect: HoldResponse, applies_to: |request| request.operation == S3Operation::Get };
const AFTER_RECORD: S3Fault =
    S3Fault { effect: HoldRequest, applies_to: |request| request.requested_bytes() == TRAILER_BYTES };

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MinIO"]
async fn killing_the_primary_during_uploads_to_object_storage_loses_nothing() -> Result<()> {
    let storage = TestObjectStorage::start().await?;
    // A held request must not time out before its sender is killed.
    let flags = [SPAN_METRICS_FLAGS, [SHORT_DELETE_DELAY_FLAG, "--querier-cold-timeout=60s"]].concat();
    let mut cluster = storage.start_cluster(FIRST_BUCKET, three_replicas(1), &flags).await?;
    let (bucket, nodes) = (storage.bucket(FIRST_BUCKET)?, data_node_clients(&cluster));
    let servers = ServerComparison::start(&storage.flags, cluster.ingester()?, cluster.proxy()?).await?;

    let mut batches = Vec::new();
    let steps = [
        (13, "before the PUT", BEFORE_PUT),
        (12, "after the PUT", AFTER_PUT),
        (11, "at the verification", AT_VERIFICATION),
        (10, "after the record", AFTER_RECORD),
    ];
    for (days, step, fault) in steps {
        let batch = TestBatch::days_ago(days);
        batches.push(batch);
        storage.proxy.set_fault(Some(fault));
        servers.write(&[batch]).await?;
        // A day moves only if all of its data is flushed, and processing its spans adds some after a delay.
        eventually(TIMEOUT, || async {
            servers.reader.flush().await?;
            tokio::time::sleep(FLUSH_INTERVAL).await;
            storage.proxy.check_held()
        })
        .await
        .context(step)?;
        crash_primary(&mut cluster, &storage.proxy, batches.len()).await.context(step)?;
        servers.check(&batches).await.context(step)?;
    }

    let before = bucket.wait_until_no_orphans(&nodes).await?;
    let steps =
        [(0, "after the PUT of a rewrite", AFTER_PUT), (1, "after the record of a rewrite", AFTER_RECORD)];
    for (index, step, fault) in steps {
        storage.proxy.set_fault(Some(fault));
        servers.delete(&batches[index], 1).await?;
        // This request fails, because the primary is killed while it runs.
        let reader = servers.reader.clone();
        let cleanup = tokio::spawn(async move { reader.admin("tsdb/clean_tombstones").await });
        crash_primary(&mut cluster, &storage.proxy, batches.len()).await.context(step)?;
        cleanup.abort();
        servers.check(&batches).await.context(step)?;
    }

    let after = bucket.wait_until_no_orphans(&nodes).await?;
    let replaced = before.keys().filter(|name| !after.contains_key(*name)).count();
    ensure!(
        after.len() == batches.len() && replaced >= steps.len(),
        "before: {before:#?}\nafter: {after:#?}"
    );
    servers.check(&batches).await.context("after the orphans were deleted")
}

/// Kills the primary as soon as the proxy holds a request. Waits until the other nodes have finished the move on
/// their own, and then until the restarted node has caught up.
async fn crash_primary(cluster: &mut LocalCluster, proxy: &S3Proxy, objects: usize) -> Result<()> {
    eventually(TIMEOUT, || async { proxy.check_held() }).await?;
    let metadata = cluster.metadata_addresses();
    let status = cluster_status(&metadata).await?;
    let (primary, followers): (Vec<_>, Vec<_>) = cluster
        .members()
        .filter(|member| member.role == "querier")
        .cloned()
        .partition(|member| status["shards"][0]["primary"] == member.id);
    let primary = primary.first().with_context(|| format!("no primary in {status}"))?;
    cluster.kill(&primary.name).await?;
    proxy.set_fault(None);

    let followers: Vec<TestClient> = followers.iter().map(|member| TestClient::new(&member.http)).collect();
    eventually(TIMEOUT, || check_moved(&followers, objects)).await.context("without the old primary")?;
    cluster.restart(&primary.name).await?;
    let nodes = data_node_clients(cluster);
    eventually(TIMEOUT, || check_healthy(&metadata)).await?;
    eventually(TIMEOUT, || check_moved(&nodes, objects)).await.context("after the restart")
}
