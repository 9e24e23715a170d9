//! Corrupt and missing SST files on a data node.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use tricord_testkit::{Client, LocalCluster, Shape, eventually};

use super::oracle::{Writer, written};
use super::{BINARY, LIMIT, faces, healthy};

fn sorted_files(node: &Path) -> Result<Vec<PathBuf>> {
    let files = std::fs::read_dir(node.join("store/rocks"))?.flatten().map(|entry| entry.path());
    Ok(files.filter(|path| path.extension().is_some_and(|end| end == "sst")).collect())
}

/// Flips bits in the first half of an SST file, which holds the samples and log records of several shards.
fn flip(path: &Path) -> Result<()> {
    let mut bytes = std::fs::read(path)?;
    let part = bytes.len() / 16;
    for at in 1..8 {
        *bytes.get_mut(at * part).context("an empty file")? ^= 0x40;
    }
    Ok(std::fs::write(path, bytes)?)
}

async fn metric(node: &Client, name: &str) -> Result<f64> {
    let text = node.get("/metrics", &[]).await?.success()?.text();
    let line = text.lines().find_map(|line| line.strip_prefix(name)).with_context(|| format!("no {name}"))?;
    Ok(line.trim().parse()?)
}

/// Other replicas serve the queries, and the corrupt node resyncs from them.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_flipped_bytes_serves_nothing_wrong_and_is_copied_again() -> Result<()> {
    let mut cluster = LocalCluster::start(BINARY, &Shape::default()).await?;
    let (ingester, proxy) = faces(&cluster)?;
    let metadata = cluster.metadata_addresses();
    let writer = Writer::start(ingester);
    eventually(LIMIT, || written(proxy.clone())).await?;
    let written = writer.finish().await?;
    // The flush moves all data that the oracle queries into SST files, and the compaction also flushes the
    // shard state.
    for what in ["flush", "merge"] {
        proxy.post(&format!("/api/v1/admin/{what}"), &[], Vec::new()).await?.success()?;
    }
    cluster.kill("querier-3").await?;
    let files = sorted_files(&cluster.data_dir().join("querier-3"))?;
    ensure!(!files.is_empty(), "nothing was written out");
    files.iter().try_for_each(|path| flip(path))?;
    cluster.start_again("querier-3", &[], &[])?;
    let node = Client::new(&cluster.member("querier-3")?.http);
    eventually(LIMIT, || written.check_kept(&proxy)).await?;
    let found = async || {
        // Every query must be correct. Eventually one reaches the corrupt replica, which then detects the
        // corruption.
        written.check_kept(&proxy).await?;
        let renewed = metric(&node, "tricord_replication_renewed_total ").await?;
        ensure!(renewed > 0.0, "nothing is copied again yet");
        Ok(())
    };
    eventually(LIMIT, found).await?;
    eventually(LIMIT, || healthy(&metadata)).await?;
    written.check_kept(&proxy).await
}

/// Missing SST files prevent neither a restart nor a resync. This includes the files that RocksDB flushes on
/// its own, which it never drops automatically.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_the_files_that_rocksdb_wrote_itself_is_copied_again() -> Result<()> {
    let mut cluster = LocalCluster::start(BINARY, &Shape::default()).await?;
    let (ingester, proxy) = faces(&cluster)?;
    let metadata = cluster.metadata_addresses();
    let writer = Writer::start(ingester);
    eventually(LIMIT, || written(proxy.clone())).await?;
    let written = writer.finish().await?;
    for what in ["flush", "merge"] {
        proxy.post(&format!("/api/v1/admin/{what}"), &[], Vec::new()).await?.success()?;
    }
    let dir = cluster.data_dir().join("querier-3");
    let mut kept: Vec<PathBuf> = Vec::new();
    // The first round deletes all SST files. The resync then writes tombstones for the old data, which
    // RocksDB flushes at the next start. The second round deletes only those new files.
    for round in 0..2 {
        cluster.kill("querier-3").await?;
        let lost: Vec<PathBuf> =
            sorted_files(&dir)?.into_iter().filter(|path| !kept.contains(path)).collect();
        ensure!(!lost.is_empty(), "nothing was written out in round {round}");
        lost.iter().try_for_each(std::fs::remove_file)?;
        cluster.start_again("querier-3", &[], &[])?;
        let node = Client::new(&cluster.member("querier-3")?.http);
        let copied = async || {
            written.check_kept(&proxy).await?;
            let renewed = metric(&node, "tricord_replication_renewed_total ").await?;
            ensure!(renewed > 0.0, "nothing is copied again yet in round {round}");
            Ok(())
        };
        eventually(LIMIT, copied).await?;
        eventually(LIMIT, || healthy(&metadata)).await?;
        kept = sorted_files(&dir)?;
        cluster.kill("querier-3").await?;
        cluster.restart("querier-3").await?;
        eventually(LIMIT, || healthy(&metadata)).await?;
    }
    written.check_kept(&proxy).await
}
