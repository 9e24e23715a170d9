//! The costs of the cold tier: bytes in the bucket and on local disks, and requests per query.

use anyhow::{Result, ensure};
use tricord_testkit::{TestClient, eventually};

use super::batch::TestBatch;
use super::bucket::{FIRST_BUCKET, TestObjectStorage};
use super::comparison::ServerComparison;
use super::s3_proxy::{S3Operation, S3Proxy, S3Request};
use super::{SHORT_DELETE_DELAY_FLAG, TIMEOUT, data_node_clients, move_to_cold, three_replicas};

/// Makes each object larger than one read of a query.
const BULK_RECORDS: i64 = 2_000;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MinIO"]
async fn object_storage_holds_one_copy_and_gets_few_requests() -> Result<()> {
    let storage = TestObjectStorage::start().await?;
    let cluster = storage.start_cluster(FIRST_BUCKET, three_replicas(2), &[SHORT_DELETE_DELAY_FLAG]).await?;
    let nodes = data_node_clients(&cluster);
    let servers = ServerComparison::start(&storage.flags, cluster.ingester()?, cluster.proxy()?).await?;
    let batches =
        [12, 11, 10].map(|days| TestBatch { bulk_records: BULK_RECORDS, ..TestBatch::days_ago(days) });
    servers.write(&batches).await?;
    servers.reference.client().admin("merge").await?;
    move_to_cold(&servers.reader, &nodes, 2 * batches.len()).await?;

    // Each of these reads another day, so none of them finds its data in a cache.
    check_trace_lookup(&servers.reader, &storage.proxy, &batches[0].trace_id(0)).await?;
    check_trace_lookup(&servers.reader, &storage.proxy, &batches[1].trace_id(7)).await?;
    check_explain(&servers.reader, &storage.proxy, &batches[2]).await?;
    servers.check(&batches).await?;
    storage.proxy.clear_requests();
    servers.check(&batches).await?;
    let requests = storage.proxy.requests(S3Operation::Get);
    ensure!(requests.is_empty(), "repeated queries sent {requests:?}");

    let files = storage.bucket(FIRST_BUCKET)?.wait_until_no_orphans(&nodes).await?;
    let bucket_bytes = files.values().sum::<u64>() as f64;
    let replica_bytes = servers.reference.client().sum_metric("tricord_querier_disk_bytes").await?;
    ensure!(
        bucket_bytes <= 1.1 * replica_bytes,
        "{bucket_bytes} bytes in the bucket, {replica_bytes} in a replica"
    );
    for node in &nodes {
        eventually(TIMEOUT, || async {
            let local_bytes = node.sum_metric("tricord_querier_disk_bytes").await?;
            ensure!(
                local_bytes < 0.1 * replica_bytes,
                "{local_bytes} of {replica_bytes} bytes are still local"
            );
            Ok(())
        })
        .await?;
    }
    Ok(())
}

async fn check_trace_lookup(reader: &TestClient, proxy: &S3Proxy, trace_id: &str) -> Result<()> {
    for expected in [1..=3, 0..=0] {
        proxy.clear_requests();
        let trace = reader.get(&format!("/tempo/api/traces/{trace_id}"), &[]).await?.success()?.text();
        ensure!(trace.contains("checkout") && trace.contains("charge"), "{trace}");
        let requests = proxy.requests(S3Operation::Get);
        ensure!(expected.contains(&requests.len()), "trace {trace_id} needed {requests:?}, not {expected:?}");
    }
    Ok(())
}

/// Checks that `explain` reports exactly the requests that the bucket has received.
async fn check_explain(reader: &TestClient, proxy: &S3Proxy, batch: &TestBatch) -> Result<()> {
    let time = (batch.end_ms() / 1_000).to_string();
    let parameters = [("query", "sum(sum_over_time(temperature[12h]))"), ("time", time.as_str())];
    for is_cached in [false, true] {
        proxy.clear_requests();
        let explained = reader.api("/api/v1/explain", &parameters).await?;
        let (cold, requests) = (&explained["totals"]["cold"], proxy.requests(S3Operation::Get));
        let bytes: u64 = requests.iter().map(S3Request::requested_bytes).sum();
        ensure!(requests.is_empty() == is_cached, "{requests:?}: {explained}");
        // The object is omitted if the read cache in memory has all blocks.
        let reported = ["requests", "bytes"].map(|key| cold[key].as_u64().unwrap_or(0));
        ensure!(reported == [requests.len() as u64, bytes], "{requests:?}: {cold}");
    }
    Ok(())
}
