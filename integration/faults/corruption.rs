//! Corrupt and missing SST files on a data node.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use tricord_testkit::{ClusterTopology, LocalCluster, TestClient, eventually};

use super::oracle::{OracleWriter, check_readable};
use super::{BINARY, TIMEOUT, check_healthy, ingester_and_proxy};

fn sst_files(node: &Path) -> Result<Vec<PathBuf>> {
    let files = std::fs::read_dir(node.join("store/rocks"))?.flatten().map(|entry| entry.path());
    Ok(files.filter(|path| path.extension().is_some_and(|extension| extension == "sst")).collect())
}

/// Flips bits in the first half of an SST file, which holds the samples and log records of several shards.
fn flip_bits(path: &Path) -> Result<()> {
    let mut bytes = std::fs::read(path)?;
    let stride = bytes.len() / 16;
    for index in 1..8 {
        *bytes.get_mut(index * stride).context("the file is empty")? ^= 0x40;
    }
    Ok(std::fs::write(path, bytes)?)
}

/// Other replicas serve the queries, and the corrupt node resyncs from them.
#[tokio::test(flavor = "multi_thread")]
async fn node_with_corrupt_sst_files_never_serves_bad_data_and_resyncs() -> Result<()> {
    let mut cluster = LocalCluster::start(BINARY, &ClusterTopology::default()).await?;
    let (ingester, proxy) = ingester_and_proxy(&cluster)?;
    let metadata = cluster.metadata_addresses();
    let writer = OracleWriter::start(ingester).await?;
    eventually(TIMEOUT, || check_readable(proxy.clone())).await?;
    let ack_log = writer.finish().await?;
    // The flush moves all data that the oracle queries into SST files, and the compaction also flushes the
    // shard state.
    for operation in ["flush", "merge"] {
        proxy.post(&format!("/api/v1/admin/{operation}"), &[], Vec::new()).await?.success()?;
    }
    cluster.kill("querier-3").await?;
    let files = sst_files(&cluster.data_dir().join("querier-3"))?;
    ensure!(!files.is_empty(), "no SST file was written");
    files.iter().try_for_each(|path| flip_bits(path))?;
    cluster.respawn("querier-3", &[], &[])?;
    let node = TestClient::new(&cluster.member("querier-3")?.http);
    eventually(TIMEOUT, || ack_log.check_stored(&proxy)).await?;
    let check_resynced = async || {
        // Every query must be correct. Eventually one reaches the corrupt replica, which then detects the
        // corruption.
        ack_log.check_stored(&proxy).await?;
        let resyncs = node.metric_value("tricord_replication_renewed_total").await?;
        ensure!(resyncs > 0.0, "no shard has been resynced yet");
        Ok(())
    };
    eventually(TIMEOUT, check_resynced).await?;
    eventually(TIMEOUT, || check_healthy(&metadata)).await?;
    ack_log.check_stored_when_leased(&proxy).await
}

/// Missing SST files prevent neither a restart nor a resync. This includes the files that RocksDB flushes on
/// its own, which it never drops automatically.
#[tokio::test(flavor = "multi_thread")]
async fn node_with_missing_sst_files_starts_and_resyncs() -> Result<()> {
    let mut cluster = LocalCluster::start(BINARY, &ClusterTopology::default()).await?;
    let (ingester, proxy) = ingester_and_proxy(&cluster)?;
    let metadata = cluster.metadata_addresses();
    let writer = OracleWriter::start(ingester).await?;
    eventually(TIMEOUT, || check_readable(proxy.clone())).await?;
    let ack_log = writer.finish().await?;
    for operation in ["flush", "merge"] {
        proxy.post(&format!("/api/v1/admin/{operation}"), &[], Vec::new()).await?.success()?;
    }
    let dir = cluster.data_dir().join("querier-3");
    let mut retained: Vec<PathBuf> = Vec::new();
    // The first round deletes all SST files. The resync then writes tombstones for the old data, which
    // RocksDB flushes at the next start. The second round deletes only those new files.
    for round in 0..2 {
        cluster.kill("querier-3").await?;
        let lost: Vec<PathBuf> =
            sst_files(&dir)?.into_iter().filter(|path| !retained.contains(path)).collect();
        ensure!(!lost.is_empty(), "no new SST file was written in round {round}");
        lost.iter().try_for_each(std::fs::remove_file)?;
        cluster.respawn("querier-3", &[], &[])?;
        let node = TestClient::new(&cluster.member("querier-3")?.http);
        let check_resynced = async || {
            ack_log.check_stored(&proxy).await?;
            let resyncs = node.metric_value("tricord_replication_renewed_total").await?;
            ensure!(resyncs > 0.0, "no shard has been resynced yet in round {round}");
            Ok(())
        };
        eventually(TIMEOUT, check_resynced).await?;
        eventually(TIMEOUT, || check_healthy(&metadata)).await?;
        retained = sst_files(&dir)?;
        cluster.kill("querier-3").await?;
        cluster.restart("querier-3").await?;
        eventually(TIMEOUT, || check_healthy(&metadata)).await?;
    }
    ack_log.check_stored_when_leased(&proxy).await
}
