//! Wall clocks that jump by an hour while the cluster is under load.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use tricord_testkit::{LocalCluster, Shape, eventually};

use super::oracle::{Writer, acknowledges, written};
use super::{BINARY, LIMIT, faces, healthy, status};

/// Duration of each clock offset. It exceeds every lease and the timeout after which a node is considered
/// dead.
const OFF: Duration = Duration::from_secs(5);

/// Finds libfaketime, which changes the wall clock that a process sees.
fn library() -> Result<PathBuf> {
    let folders = std::fs::read_dir("/usr/lib")?.flatten().map(|entry| entry.path().join("faketime"));
    let found = folders.map(|folder| folder.join("libfaketimeMT.so.1")).find(|path| path.exists());
    found.context("libfaketime is missing: make test installs it (Debian's package faketime)")
}

async fn epochs(metadata: &str) -> Result<Vec<u64>> {
    let status = status(metadata).await?;
    let shards = status["shards"].as_array().context("no shards")?;
    shards.iter().map(|shard| shard["epoch"].as_u64().context("no epoch")).collect()
}

/// Leases and heartbeats use monotonic clocks, so no primary changes, queries keep working and no data is
/// lost. A primary whose clock lags rejects current samples as being in the future.
#[tokio::test(flavor = "multi_thread")]
async fn a_wall_clock_that_jumps_changes_no_lease() -> Result<()> {
    let library = library()?;
    let mut cluster = LocalCluster::start(BINARY, &Shape::default()).await?;
    let (ingester, proxy) = faces(&cluster)?;
    let metadata = cluster.metadata_addresses();
    let clock = cluster.data_dir().join("clock");
    std::fs::write(&clock, "+0\n")?;
    let by = [
        "env".to_owned(),
        format!("LD_PRELOAD={}", library.display()),
        format!("FAKETIME_TIMESTAMP_FILE={}", clock.display()),
        "FAKETIME_DONT_FAKE_MONOTONIC=1".to_owned(),
        "FAKETIME_NO_CACHE=1".to_owned(),
    ];
    let by: Vec<&str> = by.iter().map(String::as_str).collect();
    // The nodes that restart last hand their shards over to the node whose clock will jump.
    for (name, jumps) in
        [("metadata-1", true), ("querier-2", true), ("querier-3", false), ("querier-1", false)]
    {
        eventually(LIMIT, || healthy(&metadata)).await?;
        cluster.process(name)?.terminate(Duration::from_secs(60)).await?;
        cluster.restart_with(name, if jumps { &by } else { &[] }, &[]).await?;
    }
    eventually(LIMIT, || healthy(&metadata)).await?;
    let writer = Writer::start(ingester.clone());
    eventually(LIMIT, || written(proxy.clone())).await?;
    let before = epochs(&metadata).await?;
    for off in ["+3600", "-3600", "+0"] {
        std::fs::write(&clock, format!("{off}\n"))?;
        let began = Instant::now();
        while began.elapsed() < OFF {
            let asked = proxy.post_form("/api/v1/query", &[("query", "count(serial)")]).await?;
            let asked = asked.success().with_context(|| format!("{off} s"))?.json()?;
            ensure!(asked.get("warnings").is_none(), "{off} s: {asked}");
        }
        ensure!(epochs(&metadata).await? == before, "{off} s: shards have changed hands");
    }
    eventually(LIMIT, || acknowledges(&ingester)).await?;
    let written = writer.finish().await?;
    ensure!(!written.refusals.is_empty(), "the clock of a primary was never behind: it does not jump here");
    written.check_kept(&proxy).await
}
