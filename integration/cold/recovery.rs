//! Recovery of clusters with cold data: adding a node, losing a zone, and rebuilding from a backup.

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use tricord_testkit::{ClusterTopology, LocalCluster, SingleProcess, TestClient, eventually};

use super::batch::TestBatch;
use super::bucket::{FIRST_BUCKET, SECOND_BUCKET, TestObjectStorage};
use super::comparison::ServerComparison;
use super::s3_proxy::{S3Operation, S3Proxy};
use super::{BINARY, TIMEOUT, check_moved, data_node_clients, move_to_cold, three_replicas};
use crate::backup::{backup, restore, restore_error};
use crate::faults::check_healthy;
use crate::faults::oracle::{OracleWriter, check_readable, write_probe};

const SAMPLES_PER_S: f64 = 2_000.0;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MinIO"]
async fn new_node_shares_object_storage_and_losing_a_zone_loses_nothing() -> Result<()> {
    let storage = TestObjectStorage::start().await?;
    let topology = ClusterTopology { metadata: 3, ingesters: 2, proxies: 2, ..three_replicas(4) };
    let flags = ["--zone=a", "--metadata-service-calm-after=1s"];
    let mut cluster = storage.start_cluster(FIRST_BUCKET, topology, &flags).await?;
    let metadata = cluster.metadata_addresses();
    for (node, zone) in [("querier-2", "--zone=b"), ("querier-3", "--zone=c")] {
        cluster.kill(node).await?;
        cluster.restart_with(node, &[], &[zone]).await?;
    }
    eventually(TIMEOUT, || check_healthy(&metadata)).await?;
    let servers = ServerComparison::start(&storage.flags, cluster.ingester()?, cluster.proxy()?).await?;
    let batches = [TestBatch { bulk_records: 2_000, ..TestBatch::days_ago(11) }, TestBatch::days_ago(10)];
    servers.write(&batches[..1]).await?;
    let nodes = data_node_clients(&cluster);
    move_to_cold(&servers.reader, &nodes, 4).await?;
    let new_node = add_node_without_copying(&mut cluster, &storage.proxy).await?;

    // One writer uses the ingester that fails with the zone.
    let doomed_ingester = TestClient::new(&cluster.member("ingester-2")?.http);
    let mut writers = Vec::new();
    for (tenant, client) in [("first", servers.writer.clone()), ("second", doomed_ingester)] {
        writers.push((tenant, OracleWriter::with_rate(client.with_tenant(tenant), SAMPLES_PER_S).await?));
        eventually(TIMEOUT, || check_readable(servers.reader.clone().with_tenant(tenant))).await?;
    }
    servers.write(&batches[1..]).await?;
    for name in ["metadata-1", "querier-1", new_node.as_str(), "ingester-2", "proxy-2"] {
        cluster.process(name)?.signal(Signal::KILL)?;
    }
    eventually(TIMEOUT, || write_probe(&servers.writer)).await?;
    for (tenant, writer) in writers {
        let (ack_log, reader) = (writer.finish().await?, servers.reader.clone().with_tenant(tenant));
        eventually(TIMEOUT, || ack_log.check_stored(&reader)).await.context(tenant)?;
    }
    eventually(TIMEOUT, || servers.check(&batches)).await.context("without the zone")
}

/// Adds a data node, checks that it receives shards but not their cold data, and returns its name.
async fn add_node_without_copying(cluster: &mut LocalCluster, proxy: &S3Proxy) -> Result<String> {
    proxy.clear_requests();
    let name = cluster.add_node().await?;
    let (node, metadata) = (TestClient::new(&cluster.member(&name)?.http), cluster.metadata_addresses());
    eventually(TIMEOUT, || async {
        check_moved(std::slice::from_ref(&node), 1).await?;
        check_healthy(&metadata).await?;
        let cold_bytes = node.sum_metric("tricord_cold_bytes").await?;
        for metric in ["tricord_querier_disk_bytes", "tricord_cold_downloaded_bytes_total"] {
            let bytes = node.sum_metric(metric).await?;
            ensure!(bytes < cold_bytes / 4.0, "{metric} is {bytes}, with {cold_bytes} bytes of cold data");
        }
        Ok(())
    })
    .await?;
    ensure!(proxy.requests(S3Operation::Put).is_empty(), "moving a shard uploaded objects");
    Ok(name)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MinIO"]
async fn backup_rebuilds_a_cluster_in_other_object_storage() -> Result<()> {
    let storage = TestObjectStorage::start().await?;
    let mut source = storage.start_cluster(FIRST_BUCKET, three_replicas(2), &[]).await?;
    let mut servers = ServerComparison::start(&storage.flags, source.ingester()?, source.proxy()?).await?;
    let (older, newer, recent) = (TestBatch::days_ago(11), TestBatch::days_ago(10), TestBatch::recent(1));
    let old = [older, newer, older.for_archive()];
    servers.write(&old).await?;
    move_to_cold(&servers.reader, &data_node_clients(&source), 2 * old.len()).await?;
    servers.write(&[recent]).await?;
    let load = OracleWriter::with_rate(servers.writer.clone().with_tenant("load"), SAMPLES_PER_S).await?;
    eventually(TIMEOUT, || check_readable(servers.reader.clone().with_tenant("load"))).await?;

    let (metadata, backups) = (source.metadata_addresses(), storage.dir.path().join("backups"));
    for expected_downloads in [2 * old.len(), 0] {
        storage.proxy.clear_requests();
        backup(&metadata, &backups, &[]).await?;
        let requests = storage.proxy.requests(S3Operation::Get);
        ensure!(requests.len() == expected_downloads, "expected {expected_downloads} requests: {requests:?}");
    }
    // The last backup also has changes that the objects do not reflect yet.
    servers.write(&[newer.late_data()]).await?;
    servers.delete(&older, 1).await?;
    backup(&metadata, &backups, &[]).await?;
    load.finish().await?;
    source.kill_all().await?;
    let lost_bucket = storage.bucket(FIRST_BUCKET)?;
    for name in lost_bucket.list().await?.keys() {
        lost_bucket.location.remove(name).await?;
    }

    let builder = SingleProcess::builder(BINARY).flags(storage.flags.clone()).flags(["--shards=2"]);
    let without_cold_storage = builder.start().await?;
    let error = restore_error(without_cold_storage.rpc(), &backups).await?;
    ensure!(error.contains("set --cold-storage"), "{error}");

    let target = storage.start_cluster(SECOND_BUCKET, three_replicas(2), &[]).await?;
    restore(&target.metadata_addresses(), &backups).await?;
    (servers.writer, servers.reader) = (target.ingester()?, target.proxy()?);
    servers.check(&old).await.context("after the restore")?;
    servers.check(&[recent]).await.context("after the restore")?;
    check_readable(servers.reader.clone().with_tenant("load")).await?;
    ensure!(lost_bucket.list().await?.is_empty(), "the new cluster wrote to the old bucket");

    // The new cluster can rewrite the objects that it has inherited.
    servers.write(&[older.late_data()]).await?;
    move_to_cold(&servers.reader, &data_node_clients(&target), 2 * old.len()).await?;
    servers.check(&old).await.context("after moving late data in the new cluster")
}
